//! Matches the pattern of `SHOW .. LIKE` against rows that the router produces itself.

use std::fmt;

/// A LIKE pattern: `%` matches any text and `_` any byte. It is case-insensitive, as in MySQL's SHOW.
#[derive(Clone, PartialEq, Eq)]
pub struct Like(Vec<u8>);

impl Like {
    /// Takes the string's decoded value, in which a backslash may still escape a wildcard.
    pub fn new(pattern: impl Into<Vec<u8>>) -> Self {
        Like(pattern.into())
    }

    pub fn matches(&self, text: &[u8]) -> bool {
        let pattern = &self.0;
        let (mut at, mut next) = (0, 0);
        // Where to backtrack to: the positions in pattern and text at the last `%`. Each retry skips one more byte.
        let mut again = None;
        while at < text.len() {
            let literal = match pattern.get(next..) {
                Some([b'\\', byte, ..]) => Some((byte, 2)),
                Some([byte, ..]) => Some((byte, 1)),
                _ => None,
            };
            match (pattern.get(next), literal) {
                (Some(b'%'), _) => {
                    next += 1;
                    again = Some((next, at));
                }
                (Some(b'_'), _) => {
                    next += 1;
                    at += 1;
                }
                (_, Some((byte, length))) if byte.eq_ignore_ascii_case(&text[at]) => {
                    next += length;
                    at += 1;
                }
                _ => {
                    let Some((behind, from)) = again else {
                        return false;
                    };
                    again = Some((behind, from + 1));
                    (next, at) = (behind, from + 1);
                }
            }
        }
        let mut rest = pattern[next..].iter();
        rest.all(|byte| *byte == b'%')
    }
}

impl fmt::Debug for Like {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Like({})", self.0.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::Like;

    #[test]
    fn like_matches_sql_wildcards_and_escapes() {
        for (pattern, text, matches) in [
            ("shop/%", "shop/-80", true),
            ("%HOP%", "shop/-80", true),
            ("shop", "shop/-80", false),
            ("sh_p%0", "shop/-80", true),
            ("sh\\_p%", "shop", false),
            ("a\\%", "a%", true),
            ("%ab%ab", "aabbabab", true),
            ("%ab%abc", "aabbabab", false),
            ("", "", true),
            ("%", "", true),
            ("a", "", false),
        ] {
            let like = Like::new(pattern);
            assert_eq!(like.matches(text.as_bytes()), matches, "{pattern} {text}");
        }
    }

    #[test]
    fn backtracking_finds_every_match_and_is_not_exponential() {
        let cases = [
            ("shop", "shop", true),
            ("shop", "s%", true),
            ("shop", "s_op", true),
            ("shop", "%x%", false),
            ("a_b", "a\\_b", true),
            ("axb", "a\\_b", false),
            ("", "%", true),
            ("", "_", false),
            ("shop", "", false),
            ("shop", "%%", true),
            ("shop", "%o%", true),
            ("shop", "sh%x", false),
            ("ababac", "%abac", true),
            ("ababac", "a%a_a%c", true),
            ("a%b", "a\\%b", true),
            ("a\\", "a\\", true),
            // Many `%` must not cause exponential backtracking.
            (
                "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
                "%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%a%b",
                false,
            ),
        ];
        for (text, pattern, expected) in cases {
            assert_eq!(
                Like::new(pattern).matches(text.as_bytes()),
                expected,
                "{text} {pattern}"
            );
        }
        assert!(Like::new(vec![b'%'; 1 << 20]).matches(b"shop"));
    }
}
