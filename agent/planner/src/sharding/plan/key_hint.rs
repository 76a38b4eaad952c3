//! The optimizer hint that turns MySQL's foreign key checks off for one statement. Replicas then apply its rows
//! without checks too.

use vt_sql::{LexOptions, Lexer, TokenKind};

use super::Part;

pub const HINT: &str = "SET_VAR(foreign_key_checks=OFF)";

impl Part {
    /// Adds the hint to a write. It goes first into an existing hint comment, because MySQL reads only one, and uses the
    /// first of two values.
    pub(crate) fn skip_key_checks(&mut self, options: &LexOptions) {
        let write = &mut self.text;
        const VERBS: [&[u8]; 4] = [b"INSERT", b"REPLACE", b"UPDATE", b"DELETE"];
        let (sql, mut depth) = (&write.bytes, 0_usize);
        let verb = Lexer::new(sql, options).find(|token| {
            let text = token.span.of(sql);
            match text {
                b"(" => depth += 1,
                b")" => depth = depth.saturating_sub(1),
                _ => {}
            }
            depth == 0
                && token.kind == TokenKind::Word
                && VERBS.iter().any(|it| it.eq_ignore_ascii_case(text))
        });
        let Some(end) = verb.map(|it| it.span.end) else {
            return;
        };
        match sql[end..].trim_ascii_start().strip_prefix(b"/*+") {
            Some(rest) if rest.trim_ascii_start().starts_with(HINT.as_bytes()) => {}
            Some(rest) => write.insert(sql.len() - rest.len(), format!(" {HINT} ").as_bytes()),
            None => write.insert(end, format!(" /*+ {HINT} */").as_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_follows_the_verb_of_the_write() {
        for (sql, expected) in [
            (
                "/* DELETE */ delete FROM t",
                "/* DELETE */ delete /*+ H */ FROM t",
            ),
            ("UPDATE /*+ BKA(t) */ t", "UPDATE /*+ H  BKA(t) */ t"),
            (
                "WITH c AS (SELECT REPLACE(a, b, c)) UPDATE t",
                "WITH c AS (SELECT REPLACE(a, b, c)) UPDATE /*+ H */ t",
            ),
        ] {
            let mut part = Part::new(0, String::new(), sql);
            part.skip_key_checks(&LexOptions::default());
            part.skip_key_checks(&LexOptions::default());
            let found = String::from_utf8(part.text.bytes).unwrap();
            assert_eq!(found.replace(HINT, "H"), expected);
        }
    }
}
