//! Table details that only few statements need: a view's query, whether rows exist outside the first shard, and
//! triggers. The router reads these with its own account, because a server hides triggers from users who may only write
//! rows.

use vt_sql::{
    IgnoreCase, LexOptions, Span, Traits, classify,
    ddl::DdlStatement,
    splice::{Splices, quoted},
    syntax::{
        Modes, NodeKind,
        names::{Names, Source, gathers},
        parse,
    },
};

/// The current database for reading views, so that SHOW CREATE VIEW qualifies every table with its schema.
pub const NEUTRAL_SCHEMA: &str = "information_schema";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Details {
    pub view: Option<View>,
    /// Whether the table is missing from the vschema, yet has rows outside the first shard.
    pub has_stray_rows: bool,
    /// Whether the table is missing from the vschema and empty, while the router may not have the newest vschema.
    pub may_have_entry: bool,
    pub triggers: Vec<Trigger>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Trigger {
    /// `INSERT`, `UPDATE` or `DELETE`.
    pub event: String,
    /// The columns that it assigns, in lower case.
    pub sets: Vec<String>,
    /// Whether it may write to other tables.
    pub writes_rows: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// The view's query, with each table qualified by the keyspace's name.
    pub query: Vec<u8>,
    /// Whether the view was created with its own list of column names, which `query` does not include.
    pub renames_columns: bool,
    /// The `collation_connection` with which it was created. Its strings keep that.
    pub collation: String,
    pub has_check_option: bool,
    /// Whether the view has ALGORITHM=TEMPTABLE, and so is not updatable.
    pub is_read_only: bool,
    /// Set if each view row comes from one row of this table in its keyspace. The view is then the union of the shards'
    /// views.
    pub only_table: Option<Vec<u8>>,
}

impl Details {
    pub const NONE: &'static Details = &Details {
        view: None,
        has_stray_rows: false,
        may_have_entry: false,
        triggers: Vec::new(),
    };

    pub fn has_triggers(&self) -> bool {
        !self.triggers.is_empty()
    }

    pub fn is_set_by_trigger(&self, column: &str) -> bool {
        let column = column.to_lower_name();
        self.triggers.iter().any(|it| it.sets.contains(&column))
    }
}

impl View {
    /// Parses the output of SHOW CREATE VIEW from the shard with this schema.
    pub fn read(sql: &[u8], schema: &str, keyspace: &str) -> Option<Self> {
        let ddl = DdlStatement::parse(sql, &LexOptions::default());
        let (words, items) = (ddl.words(), ddl.words().items);
        let keyword = words.find("AS")?;
        let has_check_option = words.is(items.len() - 1, "OPTION");
        // Leave out the four words of WITH CASCADED CHECK OPTION.
        let end = items.len() - if has_check_option { 4 } else { 0 };
        let query = items.get(keyword + 1..end)?;
        let mut splices = Splices::default();
        for (at, item) in query.iter().enumerate() {
            let is_dot = |offset: usize| query.get(at + offset).is_some_and(|it| it.symbol == b'.');
            // With `lower_case_table_names`, a server shows the schema in lower case.
            let is_shard = || {
                item.span
                    .name_of(sql)
                    .eq_ignore_ascii_case(schema.as_bytes())
            };
            if !item.kind.is_name() || !is_dot(1) || !is_shard() {
                continue;
            }
            if is_dot(3) {
                // In a column reference the table name is enough, so drop the schema.
                splices.replace(Span::new(item.span.start, query[at + 1].span.end), "")
            } else {
                splices.replace(item.span, quoted(keyspace.as_bytes()))
            }
        }
        let whole = Span::new(query.first()?.span.start, query.last()?.span.end);
        let query = splices.within(sql, whole).bytes;
        Some(View {
            only_table: only_table(&query, keyspace),
            query,
            collation: String::new(),
            renames_columns: items[..keyword].last()?.symbol == b')',
            has_check_option,
            is_read_only: words
                .find("TEMPTABLE")
                .is_some_and(|at| at < keyword && words.symbol(at - 1) == b'='),
        })
    }
}

fn only_table(query: &[u8], keyspace: &str) -> Option<Vec<u8>> {
    let options = LexOptions::default();
    let tree = parse(query, &options, Modes::default()).ok()?;
    let names = Names::of(&tree, query, &());
    let ([_], [table]) = (&names.blocks[..], &names.tables[..]) else {
        return None;
    };
    let Source::Stored { schema, name } = table.source else {
        return None;
    };
    let compares_rows = |node| {
        matches!(
            tree.kind(node),
            NodeKind::Select { distinct: true, .. } | NodeKind::OrderBy | NodeKind::Having
        )
    };
    let is_plain = *schema?.name_of(query) == *keyspace.as_bytes()
        && !gathers(&tree, tree.root())
        && !tree.descendants(tree.root()).any(compares_rows)
        && !classify(query, &options)
            .traits
            .contains(Traits::STORED_FUNCTION);
    is_plain.then(|| name.name_of(query).into_owned())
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
            collation: String::new(),
            renames_columns: true,
            has_check_option: true,
            is_read_only: false,
            only_table: Some(b"b".to_vec()),
        };
        assert_eq!(View::read(shown, "s$_10", "s"), Some(expected));
        let lowered = View::read(shown, "S$_10", "S").unwrap();
        assert_eq!(lowered.only_table, Some(b"b".to_vec()));
    }

    #[test]
    fn a_view_that_combines_rows_is_not_the_union_of_the_shards_views() {
        for query in [
            "select count(0) from s.b",
            "select distinct i from s.b",
            "select i from s.b order by i",
            "select i from s.b limit 1",
            "select rank() over (order by i) from s.b",
            "select i from s.b where i in (select i from s.b)",
            "select i from s.b join s.c",
            "select f(i) from s.b",
            "select i from other.b",
        ] {
            assert_eq!(only_table(query.as_bytes(), "s"), None, "{query}");
        }
    }
}
