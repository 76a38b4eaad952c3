//! A per-thread cache of analyses for statements that differ only in their literals, so that each is lexed once instead
//! of three times.

use std::cell::RefCell;
use std::collections::HashMap;

use foldhash::fast::RandomState;
use vt_planner::sharding::Skeleton;
use vt_sql::{LexOptions, Span, Statement, Traits, append_key, classify};

use super::is_query;

/// The cache is cleared when it reaches this many entries.
const ENTRIES_MAX: usize = 2_000;

#[derive(Debug, Default)]
pub struct StatementCache {
    entries: RefCell<HashMap<Box<[u8]>, Entry, RandomState>>,
}

#[derive(Debug)]
struct Entry {
    options: LexOptions,
    first: Statement,
    /// The number of bytes after the statement, such as a semicolon. Its end offset varies with its literals.
    trailing: usize,
    digest_key: Box<[u8]>,
}

impl StatementCache {
    /// Classifies the first statement of a text. A cache hit does not allocate.
    pub fn classify(&self, skeleton: &mut Skeleton, sql: &[u8], options: &LexOptions) -> Statement {
        if !skeleton.read(sql, options) || skeleton.has_comment() {
            return classify(sql, options);
        }
        let mut entries = self.entries.borrow_mut();
        let known = entries.get(&skeleton.key[..]);
        if let Some(entry) = known.filter(|it| it.options == *options) {
            return Statement {
                span: Span::new(entry.first.span.start, sql.len() - entry.trailing),
                ..entry.first.clone()
            };
        }
        let first = classify(sql, options);
        if is_plain(&first) {
            if entries.len() >= ENTRIES_MAX {
                entries.clear();
            }
            let mut digest_key = Vec::new();
            append_key(sql, options, &mut digest_key);
            let entry = Entry {
                options: *options,
                first: first.clone(),
                trailing: sql.len() - first.span.end,
                digest_key: digest_key.into(),
            };
            entries.insert(skeleton.key[..].into(), entry);
        }
        first
    }

    /// Appends the text without its literals, as [`append_key`] does.
    pub fn append_key(
        &self,
        skeleton: &mut Skeleton,
        sql: &[u8],
        options: &LexOptions,
        key: &mut Vec<u8>,
    ) {
        let entries = self.entries.borrow();
        let is_read = skeleton.read(sql, options);
        let known = is_read.then(|| entries.get(&skeleton.key[..])).flatten();
        match known.filter(|it| it.options == *options) {
            Some(entry) => key.extend_from_slice(&entry.digest_key),
            None => append_key(sql, options, key),
        }
    }
}

/// Whether the classification can be cached: it must not depend on a literal, or on an offset after one.
fn is_plain(first: &Statement) -> bool {
    is_query(&first.kind)
        && [Traits::NONE, Traits::LOCKING_READ, Traits::SLEEPS].contains(&first.traits)
        && first.schemas.is_empty()
        && first.rest.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_statement_is_classified_like_an_uncached_one() {
        let (cache, mut skeleton) = (StatementCache::default(), Skeleton::default());
        let ansi = LexOptions::default().with_sql_mode(b"ANSI_QUOTES");
        for options in [LexOptions::default(), ansi] {
            for sql in [
                " SELECT a FROM t WHERE id = 1 ;",
                " SELECT a FROM t WHERE id = 1000 ;",
                "SELECT a FROM t WHERE b IN ('x', 'y') FOR UPDATE",
                "SELECT a FROM t WHERE b IN ('; DROP TABLE t', '') FOR UPDATE",
                "SELECT NEXT \0\x02 VALUES FROM ids",
                "SELECT NEXT 5 VALUES FROM ids",
                "SELECT 1, a FROM shop.t",
                "SELECT 100, a FROM shop.t",
                "SELECT \"shop\".t.a FROM t",
                "UPDATE t SET a = 'x'; DELETE FROM t",
                "UPDATE t SET a = 'xyz'; DELETE FROM t",
            ] {
                let found = cache.classify(&mut skeleton, sql.as_bytes(), &options);
                assert_eq!(found, classify(sql.as_bytes(), &options), "{sql}");
                let (mut key, mut expected) = (Vec::new(), Vec::new());
                cache.append_key(&mut skeleton, sql.as_bytes(), &options, &mut key);
                append_key(sql.as_bytes(), &options, &mut expected);
                assert_eq!(key, expected, "{sql}");
            }
        }
        assert!(cache.entries.borrow().len() >= 2);
    }
}
