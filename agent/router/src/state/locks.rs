//! Counts the GET_LOCK() locks that a session may hold. A session that has released them all no longer needs its
//! connection, and so loses nothing when the primary changes.
//!
//! The counts are never too low: an attempt counts even if it may have timed out, and only plain statements count as
//! releases.

use std::collections::BTreeMap;

use vt_sql::{LexOptions, Lexer, TokenKind, string_value};

/// A session with more lock names than this keeps its connection until it is reset.
const NAMES_MAX: usize = 64;
/// A statement with one of these words may call GET_LOCK() more than once.
const REPEATS: [&str; 9] = [
    "get_lock", "select", "from", "where", "group", "having", "order", "union", ";",
];

/// A statement's effect on the session's GET_LOCK() locks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LockChange {
    Get(Vec<u8>),
    Release(Vec<u8>),
    ReleaseAll,
}

type Word<'a> = (TokenKind, &'a [u8]);

fn is(word: &Word<'_>, text: &str) -> bool {
    word.1.eq_ignore_ascii_case(text.as_bytes())
}

/// Whether `words` is empty or only a column alias.
fn is_alias(words: &[Word<'_>]) -> bool {
    match words {
        [] => true,
        [name] => name.0.is_name(),
        [word, name] => is(word, "as") && (name.0.is_name() || name.0 == TokenKind::Text),
        _ => false,
    }
}

impl LockChange {
    /// Parses a SELECT or DO of one lock function with a constant name. GET_LOCK() may be inside IF(), as in MediaWiki.
    #[must_use]
    pub fn of(sql: &[u8], options: &LexOptions) -> Option<Self> {
        let tokens = Lexer::new(sql, options).filter(|it| !it.kind.is_trivia());
        let mut words: Vec<Word<'_>> = tokens.map(|it| (it.kind, it.span.of(sql))).collect();
        words.pop_if(|it| it.0 == TokenKind::Semicolon);
        let (verb, rest) = words.split_first()?;
        let (is_condition, rest) = match rest {
            [word, open, rest @ ..] if is(word, "if") && is(open, "(") => (true, rest),
            _ => (false, rest),
        };
        let [function, open, rest @ ..] = rest else {
            return None;
        };
        let (arguments, behind) = rest.split_at(rest.iter().position(|it| is(it, ")"))?);
        let behind = &behind[1..];
        let is_once = if is_condition {
            is(function, "get_lock")
                && behind.first().is_some_and(|it| is(it, ","))
                && !behind
                    .iter()
                    .any(|it| REPEATS.iter().any(|word| is(it, word)))
        } else {
            is_alias(behind)
        };
        if !(is_once && is(open, "(") && (is(verb, "select") || is(verb, "do"))) {
            return None;
        }
        // Count only ASCII lock names: another name may mean a different lock once the character set has changed.
        let name = |word: &Word<'_>| {
            let is_plain = word.0 == TokenKind::Text && word.1.is_ascii();
            is_plain.then(|| string_value(word.1, options).into_owned())
        };
        match arguments {
            [] if is(function, "release_all_locks") => Some(Self::ReleaseAll),
            [lock] if is(function, "release_lock") => name(lock).map(Self::Release),
            [lock, comma, timeout @ ..] if is(function, "get_lock") && is(comma, ",") => {
                let is_constant = !timeout.iter().any(|it| is(it, "("));
                name(lock).filter(|_| is_constant).map(Self::Get)
            }
            _ => None,
        }
    }
}

/// How many times the session may hold each lock: MySQL counts each GET_LOCK() of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Locks(BTreeMap<Vec<u8>, u64>);

impl Locks {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records a lock change. `has_run`: the server surely called the function. Returns false if it cannot be counted.
    pub fn note(&mut self, change: &LockChange, has_run: bool) -> bool {
        match change {
            LockChange::Get(_) if self.0.len() >= NAMES_MAX => return false,
            LockChange::Get(name) => *self.0.entry(name.clone()).or_default() += 1,
            _ if !has_run => {}
            LockChange::Release(name) => {
                if let Some(count) = self.0.remove(name).filter(|it| *it > 1) {
                    self.0.insert(name.clone(), count - 1);
                }
            }
            LockChange::ReleaseAll => self.0.clear(),
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn get_lock_and_release_lock_are_tracked_only_if_the_call_runs_exactly_once() {
        let get = Some(LockChange::Get(b"a".to_vec()));
        let release = Some(LockChange::Release(b"a".to_vec()));
        for (sql, expected) in [
            ("DO GET_LOCK('a', -1);", get.clone()),
            (
                "SELECT /* page */ IF(GET_LOCK('a',5),UNIX_TIMESTAMP(SYSDATE(6)),NULL) AS acquired",
                get,
            ),
            ("select release_lock('a') AS released", release),
            ("DO RELEASE_ALL_LOCKS()", Some(LockChange::ReleaseAll)),
            ("SELECT GET_LOCK('a', 0) FROM t", None),
            ("SELECT IF(GET_LOCK('a', 0), GET_LOCK('b', 0), 0)", None),
            ("SELECT IF(GET_LOCK('a', 0), 1, 0) FROM t", None),
            ("SELECT GET_LOCK('a', GET_LOCK('b', 0))", None),
            ("SELECT GET_LOCK(CONCAT('a', 'b'), 0)", None),
            ("SELECT GET_LOCK('a' 'b', 0)", None),
            ("SELECT RELEASE_LOCK('a') LIMIT 0", None),
            ("DO GET_LOCK('a', 0); DO GET_LOCK('a', 0)", None),
        ] {
            let found = LockChange::of(sql.as_bytes(), &LexOptions::default());
            assert_eq!(found, expected, "{sql}");
        }
    }

    #[test]
    fn a_lock_is_held_until_it_is_released_as_often_as_it_was_taken() {
        let (get, release) = (LockChange::Get(vec![1]), LockChange::Release(vec![1]));
        let mut locks = Locks::default();
        for (change, has_run, is_held) in [
            (&get, true, true),
            (&get, false, true),
            (&release, true, true),
            (&release, false, true),
            (&release, true, false),
            (&release, true, false),
        ] {
            assert!(locks.note(change, has_run));
            assert_eq!(!locks.is_empty(), is_held);
        }
        let counted = (0..=u8::MAX).filter(|it| locks.note(&LockChange::Get(vec![*it]), true));
        assert_eq!(counted.count(), NAMES_MAX);
    }
}
