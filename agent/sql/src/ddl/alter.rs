//! Reads DDL for what an online schema change needs: the tables that a statement changes, and the clauses of an ALTER
//! TABLE with the columns that they rename or drop.

use std::ops::Range;

use super::words::Words;
use crate::cursor::{Cursor, Item};
use crate::options::LexOptions;
use crate::splice::quoted_name;
use crate::token::TokenKind;
use crate::traits::Traits;

/// ALTER TABLE, or CREATE INDEX or DROP INDEX in the form of one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableChange {
    pub schema: Option<String>,
    pub table: String,
    /// Everything after the table's name.
    pub clauses: String,
    /// Old and new names of columns, in lower case.
    pub renamed: Vec<(String, String)>,
    /// Columns, in lower case.
    pub dropped: Vec<String>,
    /// Why the change cannot be made on a copy of the table.
    pub obstacle: Option<&'static str>,
}

/// Words after DROP that name something other than a column.
const NOT_COLUMNS: &str = "INDEX KEY PRIMARY FOREIGN CHECK CONSTRAINT PARTITION";

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn table_at(words: &Words<'_>, at: usize) -> (Option<String>, String) {
    let name = words.table_name(at);
    let schema = (name > at).then(|| text(&words.name(at)));
    (schema, text(&words.name(name)))
}

fn source(words: &Words<'_>, range: Range<usize>) -> Option<String> {
    let items = words.items.get(range)?;
    Some(text(
        &words.sql[items.first()?.span.start..items.last()?.span.end],
    ))
}

impl TableChange {
    /// None for any other statement, and for several statements.
    pub fn parse(sql: &str, options: &LexOptions) -> Option<Self> {
        let mut cursor = Cursor::new(sql.as_bytes(), 0, options);
        let mut items: Vec<Item> = cursor.by_ref().collect();
        let is_end = |it: &Item| it.kind == TokenKind::Semicolon;
        while items.pop_if(|it| is_end(it)).is_some() {}
        if items.iter().any(is_end) {
            return None;
        }
        let words = Words {
            sql: sql.as_bytes(),
            items: &items,
        };
        if !(words.is(0, "ALTER") && words.is(1, "TABLE")) {
            return Self::parse(&index_as_alter(&words)?, options);
        }
        let (schema, table) = table_at(&words, 2);
        let range = words.table_name(2) + 1..items.len();
        let mut change = Self {
            schema,
            table,
            clauses: source(&words, range.clone())?,
            ..Self::default()
        };
        for clause in words.split(range) {
            change.read_clause(&words, clause);
        }
        if sql.contains("/*!") || cursor.passed.intersects(Traits::UNCLEAR) {
            change.obstacle = Some("it contains a version comment");
        }
        Some(change)
    }

    fn read_clause(&mut self, words: &Words<'_>, clause: Range<usize>) {
        let at = clause.start;
        let column = at + 1 + usize::from(words.is(at + 1, "COLUMN"));
        let obstacle = if words.is_any(at, "ALGORITHM LOCK") {
            "it chooses ALGORITHM or LOCK itself"
        } else if words.is_any(at + 1, "PARTITION TABLESPACE") && !words.is_any(at, "CHANGE MODIFY")
        {
            "it works on partitions or tablespaces"
        } else if clause
            .clone()
            .any(|it| words.is_any(it, "FOREIGN REFERENCES"))
        {
            "it changes a foreign key"
        } else if words.is(at, "ORDER") {
            "it sorts the table"
        } else if words.is(at, "RENAME") && !words.is_any(at + 1, "COLUMN INDEX KEY") {
            "it renames the table"
        } else {
            if words.is(at, "CHANGE") {
                let names = (words.lowercase(column), words.lowercase(column + 1));
                self.renamed.push(names);
            } else if words.is(at, "RENAME") && words.is(at + 1, "COLUMN") {
                let names = (words.lowercase(column), words.lowercase(column + 2));
                self.renamed.push(names);
            } else if words.is(at, "DROP") && !words.is_any(at + 1, NOT_COLUMNS) {
                self.dropped.push(words.lowercase(column));
            }
            return;
        };
        self.obstacle = Some(obstacle);
    }

    /// The change as an ALTER TABLE without a schema, with options such as `ALGORITHM=INSTANT` if there are any.
    pub fn statement(&self, options: &str) -> String {
        let comma = if options.is_empty() { "" } else { ", " };
        let table = quoted_name(&self.table);
        format!("ALTER TABLE {table} {options}{comma}{}", self.clauses)
    }

    /// The name that a column has afterwards, in lower case. None: it is dropped.
    pub fn new_name(&self, column: &str) -> Option<String> {
        let column = column.to_lowercase();
        let renamed = self.renamed.iter().find(|(old, _)| *old == column);
        let name = renamed.map_or(&column, |(_, new)| new);
        (!self.dropped.contains(&column)).then(|| name.clone())
    }
}

/// `CREATE [UNIQUE] INDEX name ON table (columns)` or `DROP INDEX name ON table`.
fn index_as_alter(words: &Words<'_>) -> Option<String> {
    let index = 1 + usize::from(words.is_any(1, "UNIQUE FULLTEXT SPATIAL"));
    if !words.is_any(0, "CREATE DROP") || !words.is(index, "INDEX") {
        return None;
    }
    let end = words.items.len();
    let on = (index + 2..end).find(|it| words.is(*it, "ON"))?;
    let rest = words.table_name(on + 1) + 1;
    let mut outside = words.outermost(rest..end);
    let chosen = outside.find(|it| words.is_any(*it, "ALGORITHM LOCK"));
    // As in ALTER TABLE, so that the choice is seen. Such a statement is run in its own words.
    let choice = chosen.map_or("", |_| ", ALGORITHM=DEFAULT");
    let verb = if words.is(0, "DROP") { "DROP" } else { "ADD" };
    Some(format!(
        "ALTER TABLE {} {verb} {} {}{choice}",
        source(words, on + 1..rest)?,
        source(words, 1..on)?,
        source(words, rest..chosen.unwrap_or(end)).unwrap_or_default()
    ))
}

/// The tables whose definition or rows a DDL statement may change, and those that it makes parents of a foreign key,
/// each with its schema if one is named. Temporary tables are left out.
pub fn changed_tables(sql: &[u8], options: &LexOptions) -> Vec<(Option<String>, String)> {
    let items: Vec<Item> = Cursor::new(sql, 0, options).collect();
    let words = Words { sql, items: &items };
    let is_ddl = words.is_any(0, "ALTER CREATE DROP RENAME TRUNCATE");
    if !is_ddl || words.is(1, "TEMPORARY") {
        return Vec::new();
    }
    let is_list = words.is_any(0, "DROP RENAME") && words.is_any(1, "TABLE TABLES");
    let is_of_table = words.is_any(1, "TABLE TABLES") || words.is(0, "TRUNCATE");
    // An index or a trigger names its table after the first ON.
    let mut all = 0..items.len();
    let subject = all.find(|it| words.is_any(*it, "INDEX TRIGGER VIEW PROCEDURE FUNCTION EVENT"));
    let on = subject
        .filter(|it| !is_of_table && words.is_any(*it, "INDEX TRIGGER"))
        .and_then(|_| all.find(|it| words.is(*it, "ON")));
    let precedes_table = |at: &usize| {
        Some(*at) == on
            || is_of_table && words.is_any(*at, "TABLE TABLES TRUNCATE EXISTS REFERENCES")
            || is_list && (words.symbol(*at) == b',' || words.is(*at, "TO"))
            || is_of_table && !is_list && precedes_new_name(&words, *at)
    };
    let found = (0..items.len()).filter(precedes_table).map(|it| it + 1);
    found
        .filter(|at| items.get(*at).is_some_and(|it| it.kind.is_name()))
        .filter(|at| !words.is_any(*at, "TABLE IF"))
        .map(|at| table_at(&words, at))
        .collect()
}

/// Whether the table's new name follows, in ALTER TABLE.
fn precedes_new_name(words: &Words<'_>, at: usize) -> bool {
    words.is(at, "RENAME") && !words.is_any(at + 1, "TO AS COLUMN INDEX KEY")
        || words.is_any(at, "TO AS") && words.is(at.saturating_sub(1), "RENAME")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(sql: &str) -> Option<TableChange> {
        TableChange::parse(sql, &LexOptions::default())
    }

    #[test]
    fn columns_are_followed_through_renames_and_drops() {
        let sql = "alter table shop.`t``1` CHANGE a B INT, RENAME COLUMN b TO a, DROP c, ADD c INT, \
                   DROP INDEX d, MODIFY e ENUM('x,y', 'DROP e'); -- end";
        let change = parse(sql).unwrap();
        assert_eq!(change.schema.as_deref(), Some("shop"));
        assert_eq!((change.table.as_str(), change.obstacle), ("t`1", None));
        let names = ["A", "b", "c", "d", "e"].map(|it| change.new_name(it).unwrap_or_default());
        assert_eq!(names, ["b", "a", "", "d", "e"]);
        assert!(change.statement("").ends_with("'DROP e')"));
    }

    #[test]
    fn index_statements_become_alter_table() {
        for (sql, clauses) in [
            (
                "CREATE UNIQUE INDEX i ON t (a, b)",
                "ADD UNIQUE INDEX i (a, b)",
            ),
            ("DROP INDEX `on` ON s.t", "DROP INDEX `on`"),
        ] {
            assert_eq!(parse(sql).unwrap().clauses, clauses);
        }
        for other in [
            "CREATE TABLE t (a INT)",
            "ALTER TABLE t",
            "ALTER TABLE t FORCE; DO 0",
        ] {
            assert_eq!(parse(other), None, "{other}");
        }
    }

    #[test]
    fn what_a_copy_cannot_do_is_named() {
        for sql in [
            "ALTER TABLE t DROP PARTITION p0",
            "ALTER TABLE t ADD a INT, RENAME TO u",
            "ALTER TABLE t ADD a INT, ALGORITHM=COPY",
            "CREATE INDEX i ON t (a) LOCK=NONE",
            "ALTER TABLE t ADD CONSTRAINT f FOREIGN KEY (a) REFERENCES u (a)",
            "ALTER TABLE t /*!80000 DROP a */",
        ] {
            assert!(parse(sql).unwrap().obstacle.is_some(), "{sql}");
        }
        let partitioned = parse("ALTER TABLE t PARTITION BY HASH (id) PARTITIONS 4");
        assert_eq!(partitioned.unwrap().obstacle, None);
    }

    #[test]
    fn changed_tables_are_found() {
        for (sql, tables) in [
            ("TRUNCATE t", "t"),
            ("TRUNCATE TABLE s.t", "s.t"),
            (
                "DROP TABLE IF EXISTS a, `b` /* generated by server */",
                "a b",
            ),
            ("RENAME TABLE a TO b, c TO d", "a b c d"),
            ("ALTER TABLE a ADD orders INT, ADD INDEX (x)", "a"),
            ("ALTER TABLE a EXCHANGE PARTITION p WITH TABLE b", "a b"),
            (
                "CREATE TABLE IF NOT EXISTS a (x INT REFERENCES b (x) ON DELETE CASCADE)",
                "a b",
            ),
            ("ALTER TABLE a RENAME KEY x TO y, RENAME TO s.b", "a s.b"),
            ("CREATE TABLE a LIKE b", "a"),
            (
                "CREATE DEFINER=`u`@`%` TRIGGER g AFTER INSERT ON a FOR EACH ROW DO 0",
                "a",
            ),
            ("CREATE INDEX i ON a (x)", "a"),
            ("CREATE VIEW v AS SELECT 1 FROM a JOIN b ON c", ""),
            ("DROP TEMPORARY TABLE a", ""),
            ("ANALYZE TABLE a", ""),
        ] {
            let found = changed_tables(sql.as_bytes(), &LexOptions::default()).into_iter();
            let names = found.map(|(schema, table)| match schema {
                Some(schema) => format!("{schema}.{table}"),
                None => table,
            });
            assert_eq!(Vec::from_iter(names).join(" "), tables, "{sql}");
        }
    }
}
