//! Tells whether a statement reads a table without locks, and so from its transaction's snapshot.

use vt_sql::syntax::names::{Names, Source};
use vt_sql::syntax::{Modes, parse};
use vt_sql::{Kind, LexOptions, Statement, Traits, cursor::Cursor, keyword::Keyword};

pub(super) fn reads_snapshot(statement: &Statement, sql: &[u8], options: &LexOptions) -> bool {
    if statement.kind != Kind::Select {
        return false;
    }
    if statement.traits.intersects(Traits::LOCKING_READ) {
        return has_unlocked_table(statement.span.of(sql), options);
    }
    // For each open parenthesis, whether it has a query. FROM also stands among the arguments of some functions.
    let (mut blocks, mut follows_from) = (vec![false], false);
    for item in Cursor::new(statement.span.of(sql), 0, options) {
        let word = item.span.of(statement.span.of(sql));
        if follows_from && !word.eq_ignore_ascii_case(b"DUAL") || item.keyword == Keyword::Table {
            return true;
        }
        follows_from = item.keyword == Keyword::From && blocks.last() == Some(&true);
        match (item.symbol, blocks.last_mut()) {
            (b'(', _) => blocks.push(false),
            (b')', _) => drop(blocks.pop()),
            (_, Some(has_query)) => *has_query |= item.keyword == Keyword::Select,
            _ => {}
        }
    }
    false
}

/// A locking clause covers only the tables of its own block, or those of them that it names.
fn has_unlocked_table(sql: &[u8], options: &LexOptions) -> bool {
    let is_sign =
        |word: &[u8]| word.eq_ignore_ascii_case(b"SELECT") || word.eq_ignore_ascii_case(b"OF");
    if Cursor::new(sql, 0, options)
        .filter(|it| is_sign(it.span.of(sql)))
        .count()
        < 2
    {
        return false;
    }
    let Ok(tree) = parse(sql, options, Modes::default()) else {
        return false;
    };
    let names = Names::of(&tree, sql, &());
    names.blocks.iter().any(|block| {
        let is_stored = |it: &&_| matches!(names.table(**it).source, Source::Stored { .. });
        let named = block.locks.iter().map(|it| tree.children(*it).count());
        let locked: usize = named
            .map(|it| if it == 0 { block.tables.len() } else { it })
            .sum();
        block.tables.iter().filter(is_stored).count() > locked
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_table_without_a_lock_opens_the_snapshot() {
        for (sql, opens) in [
            ("SELECT a FROM t", true),
            ("SELECT 1 FROM DUAL WHERE EXISTS (TABLE t)", true),
            ("SELECT EXTRACT(DAY FROM NOW()), 'FROM t' FROM DUAL", false),
            ("SELECT a FROM t, u FOR UPDATE", false),
            ("SELECT a FROM t FOR UPDATE OF t", false),
            ("SELECT a FROM t, u FOR UPDATE OF t", true),
            (
                "SELECT a FROM t WHERE a IN (SELECT a FROM u) FOR UPDATE",
                true,
            ),
            (
                "SELECT a FROM t WHERE a IN (SELECT a FROM u FOR SHARE) FOR UPDATE",
                false,
            ),
            ("INSERT INTO t SELECT a FROM u", false),
        ] {
            let (sql, options) = (sql.as_bytes(), LexOptions::default());
            let statement = vt_sql::classify(sql, &options);
            assert_eq!(
                reads_snapshot(&statement, sql, &options),
                opens,
                "{}",
                sql.escape_ascii()
            );
        }
    }
}
