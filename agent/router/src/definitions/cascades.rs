//! Refuses a DELETE from several tables of which one cascades to another.
//!
//! MySQL logs the child's rows as well as the parent's. A replica runs the cascade itself, misses the child's rows, and
//! stops with error 1032, as does a restore (MySQL bug 102586). Whether that happens depends on the optimizer's join order.

use std::collections::BTreeSet;

use vt_planner::vitess::Target;
use vt_sql::LexOptions;
use vt_sql::cursor::Cursor;
use vt_sql::ddl::{NameCase, decode};
use vt_sql::syntax::names::{Names, Source};
use vt_sql::syntax::{Modes, parse};
use vt_wire::error_code::{NOT_SUPPORTED_YET, sql_state};

use super::Inspector;
use crate::backend::Failure;
use crate::error::RouterError;

/// Whether `sql` is a DELETE with a comma before its WHERE. For other statements it reads only the first word.
pub fn may_delete_from_several(sql: &[u8], options: &LexOptions) -> bool {
    let is = |token: &[u8], word: &str| token.eq_ignore_ascii_case(word.as_bytes());
    let mut tokens = Cursor::new(sql, 0, options).map(|it| it.span.of(sql));
    let is_delete = match tokens.next() {
        Some(first) if is(first, "WITH") => tokens.any(|it| is(it, "DELETE")),
        first => first.is_some_and(|it| is(it, "DELETE")),
    };
    is_delete
        && tokens
            .take_while(|it| !is(it, "WHERE"))
            .any(|it| is(it, ","))
}

/// The keyspace and name of each table that a DELETE removes rows from. Empty if the statement cannot be parsed.
pub fn deleted_tables(
    sql: &[u8],
    (own, charset): (&str, &str),
    (options, modes): (&LexOptions, Modes),
) -> Vec<(String, String)> {
    // Copy only the tokens, which leaves out the markers of version comments.
    let (mut text, mut end) = (Vec::new(), 0);
    for item in Cursor::new(sql, 0, options).take_while(|it| it.span.of(sql) != b";") {
        text.extend((item.span.start > end).then_some(b' '));
        text.extend(item.span.of(sql));
        end = item.span.end;
    }
    let Ok(tree) = parse(&text, options, modes) else {
        return Vec::new();
    };
    let (names, mut found) = (Names::of(&tree, &text, &()), Vec::new());
    for table in names.tables.iter().filter(|it| it.changes) {
        if let Source::Stored { schema, name } = table.source {
            let keyspace = match schema.map(|it| it.name_of(&text)) {
                None => own.to_owned(),
                Some(it) => Target::of_shards(&it)
                    .map_or_else(|| decode(&it, charset).into_owned(), |it| it.keyspace),
            };
            found.push((keyspace, decode(&name.name_of(&text), charset).into_owned()));
        }
    }
    found
}

/// A foreign key through which deleting a parent changes rows that a replica then cannot find.
struct Key {
    parent: String,
    child: String,
    /// False for SET NULL, which goes no further than the child.
    deletes: bool,
}

/// Two of `tables` of which the first cascades to the second, directly or not.
fn cascading_pair<'a>(tables: &[&'a str], keys: &[Key], case: NameCase) -> Option<[&'a str; 2]> {
    for (at, parent) in tables.iter().enumerate() {
        let (mut changed, mut deleted, mut next) =
            (BTreeSet::new(), BTreeSet::new(), vec![*parent]);
        while let Some(table) = next.pop() {
            for key in keys.iter().filter(|it| case.same(table, &it.parent)) {
                changed.insert(case.key(&key.child));
                if key.deletes && deleted.insert(&key.child) {
                    next.push(&key.child);
                }
            }
        }
        for (other, child) in tables.iter().enumerate() {
            if other != at && changed.contains(&case.key(child)) {
                return Some([*parent, *child]);
            }
        }
    }
    None
}

impl Inspector<'_> {
    /// Fails if one statement must not delete from all these tables of the keyspace.
    pub async fn check_deletion(&self, tables: &[&str]) -> Result<(), Failure> {
        let shard = &self.keyspace().shards[0];
        let schema = vt_sql::value::string("utf8mb4", shard.schema.as_bytes());
        // After SET NULL a replica still finds the child's row if it has a primary key to search by.
        let sql = format!(
            "SELECT referenced_table_name, table_name, delete_rule FROM information_schema.referential_constraints k \
             WHERE constraint_schema = {schema} AND unique_constraint_schema = {schema} \
             AND (delete_rule = 'CASCADE' OR delete_rule = 'SET NULL' AND NOT EXISTS (SELECT 1 FROM information_schema.columns c \
             WHERE c.table_schema = {schema} AND c.table_name = k.table_name AND c.column_key = 'PRI'))"
        );
        let mut keys = Vec::new();
        for row in self.catalog_at(shard, sql).await? {
            let mut fields = row.into_iter().map(Option::unwrap_or_default);
            let mut field =
                || String::from_utf8_lossy(&fields.next().unwrap_or_default()).into_owned();
            keys.push(Key {
                parent: field(),
                child: field(),
                deletes: field() == "CASCADE",
            });
        }
        // This saves asking for the servers' setting in the common case.
        if cascading_pair(tables, &keys, NameCase::Insensitive).is_none() {
            return Ok(());
        }
        let Some([parent, child]) = cascading_pair(tables, &keys, self.name_case().await?) else {
            return Ok(());
        };
        let message = format!(
            "vitrail: a DELETE from both {parent} and {child} would stop the replicas, because a foreign key \
             cascades from {parent} to {child}; delete from each in a statement of its own"
        );
        let code = NOT_SUPPORTED_YET;
        Err(RouterError::of_server(code, sql_state(code), message).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deleted(sql: &str) -> String {
        let options = LexOptions::default();
        if !may_delete_from_several(sql.as_bytes(), &options) {
            return "not parsed".to_owned();
        }
        let dialect = (&options, Modes::default());
        let tables = deleted_tables(sql.as_bytes(), ("own", "utf8mb4"), dialect);
        Vec::from_iter(tables.iter().map(|it| format!("{}.{}", it.0, it.1))).join(" ")
    }

    #[test]
    fn the_tables_of_a_delete_are_found_in_each_of_its_forms() {
        for (sql, tables) in [
            (
                "DELETE p, c FROM p JOIN c USING (id) WHERE id = ?;",
                "own.p own.c",
            ),
            (
                "/* x */ delete a.*, b FROM k.p a, `c` b, other",
                "k.p own.c",
            ),
            (
                "DELETE FROM p, c USING p LEFT JOIN c ON p.id = c.id",
                "own.p own.c",
            ),
            ("DELETE /*!50000 p, c */ FROM p, c", "own.p own.c"),
            (
                "WITH w AS (SELECT 1 WHERE 1) DELETE p, c FROM p, c, w",
                "own.p own.c",
            ),
            ("DELETE p FROM p, c", "own.p"),
            ("DELETE FROM p WHERE id IN (1, 2)", "not parsed"),
            ("INSERT INTO p VALUES (1, 2)", "not parsed"),
        ] {
            assert_eq!(deleted(sql), tables, "{sql}");
        }
    }

    #[test]
    fn only_tables_that_a_cascade_connects_are_a_pair() {
        let keys = [
            ("a", "b", true),
            ("b", "c", true),
            ("a", "d", true),
            ("tree", "tree", true),
            ("c", "nulled", false),
            ("nulled", "e", true),
        ];
        let keys = keys.map(|(parent, child, deletes)| Key {
            parent: parent.to_owned(),
            child: child.to_owned(),
            deletes,
        });
        assert_eq!(
            cascading_pair(&["a", "C"], &keys, NameCase::Sensitive),
            None
        );
        for (tables, pair) in [
            (&["b", "a"][..], Some(["a", "b"])),
            (&["x", "A", "C"], Some(["A", "C"])),
            (&["tree", "tree"], Some(["tree", "tree"])),
            (&["tree", "a"], None),
            (&["a", "nulled"], Some(["a", "nulled"])),
            (&["a", "e"], None),
            (&["b", "d"], None),
            (&["a", "a"], None),
        ] {
            assert_eq!(
                cascading_pair(tables, &keys, NameCase::Insensitive),
                pair,
                "{tables:?}"
            );
        }
    }
}
