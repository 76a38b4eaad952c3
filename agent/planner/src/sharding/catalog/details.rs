//! Table details that only few statements need: a view's query, whether rows exist outside the first shard, and
//! triggers. The router reads these with its own account, because a server hides triggers from users who may only write
//! rows.

use vt_sql::{
    LexOptions, Span, TokenKind,
    cursor::{Cursor, Item},
    splice::{Splices, quoted},
};

/// Queries run in this schema, so that SHOW CREATE VIEW writes each table with its own.
pub const NEUTRAL_SCHEMA: &str = "information_schema";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Details {
    pub view: Option<View>,
    /// The vschema does not name the table, and not all its rows are in the first shard.
    pub has_stray_rows: bool,
    pub has_triggers: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// With the keyspace's name before each table.
    pub query: Vec<u8>,
    /// It was created with a list of column names, which its query does not have.
    pub renames_columns: bool,
    pub has_check_option: bool,
    /// ALGORITHM=TEMPTABLE
    pub is_read_only: bool,
}

impl Details {
    pub const NONE: &'static Details = &Details {
        view: None,
        has_stray_rows: false,
        has_triggers: false,
    };
}

impl View {
    /// Reads the CREATE VIEW statement that the shard with this schema shows.
    pub fn read(sql: &[u8], schema: &str, keyspace: &str) -> Option<Self> {
        let items: Vec<Item> = Cursor::new(sql, 0, &LexOptions::default()).collect();
        let is_word =
            |item: &Item, word: &[u8]| item.kind == TokenKind::Word && item.span.of(sql) == word;
        let keyword = items.iter().position(|it| is_word(it, b"AS"))?;
        let has_check_option = is_word(items.last()?, b"OPTION");
        // WITH CASCADED CHECK OPTION
        let end = items.len() - if has_check_option { 4 } else { 0 };
        let query = items.get(keyword + 1..end)?;
        let mut splices = Splices::default();
        for (at, item) in query.iter().enumerate() {
            let is_dot = |offset: usize| query.get(at + offset).is_some_and(|it| it.symbol == b'.');
            if !item.kind.is_name() || !is_dot(1) || *item.span.name_of(sql) != *schema.as_bytes() {
                continue;
            }
            match is_dot(3) {
                // A column is found by its table alone.
                true => splices.replace(Span::new(item.span.start, query[at + 1].span.end), ""),
                false => splices.replace(item.span, quoted(keyspace.as_bytes())),
            }
        }
        let whole = Span::new(query.first()?.span.start, query.last()?.span.end);
        Some(View {
            query: splices.within(sql, whole).bytes,
            renames_columns: items[..keyword].last()?.symbol == b')',
            has_check_option,
            is_read_only: items[..keyword].iter().any(|it| is_word(it, b"TEMPTABLE")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_views_query_names_the_keyspace_in_place_of_the_shard() {
        let shown = b"CREATE ALGORITHM=UNDEFINED DEFINER=`a`@`%` SQL SECURITY DEFINER VIEW `s$_10`.`v` (`x`) AS \
            select `s$_10`.`b`.`i` AS `i` from `s$_10`.`b` where (`s$_10`.`b`.`i` > '`s$_10`.') WITH CASCADED CHECK OPTION";
        let expected = View {
            query: b"select `b`.`i` AS `i` from `s`.`b` where (`b`.`i` > '`s$_10`.')".to_vec(),
            renames_columns: true,
            has_check_option: true,
            is_read_only: false,
        };
        assert_eq!(View::read(shown, "s$_10", "s"), Some(expected));
    }
}
