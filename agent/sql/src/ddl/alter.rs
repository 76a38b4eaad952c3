//! An ALTER TABLE as an online schema change needs it: its clauses, and the columns that they rename or drop.

use super::clause::Action;
use super::statement::{DdlStatement, ObjectKind, Operation};
use crate::cursor::{Cursor, Item};
use crate::options::LexOptions;
use crate::splice::quoted_name;
use crate::token::{Span, TokenKind};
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
    /// The names of the dropped columns, in lower case.
    pub dropped: Vec<String>,
    /// Why the change cannot be made on a copy of the table, if it cannot.
    pub obstacle: Option<&'static str>,
}

impl TableChange {
    /// Parses ALTER TABLE, CREATE INDEX or DROP INDEX. `None` for any other statement, and for several statements.
    pub fn parse(sql: &str, options: &LexOptions) -> Option<Self> {
        let mut cursor = Cursor::new(sql.as_bytes(), 0, options);
        let items: Vec<Item> = cursor.by_ref().collect();
        let is_end = |it: &Item| it.kind == TokenKind::Semicolon;
        if !items.iter().skip_while(|it| !is_end(it)).all(is_end) {
            return None;
        }
        let statement = DdlStatement::of_tokens(sql.as_bytes(), items);
        let mut change =
            if statement.operation == Operation::Alter && statement.words().is(1, "TABLE") {
                let (schema, table) = statement.names.first()?.texts();
                let mut change = Self {
                    schema,
                    table,
                    clauses: text(&statement, statement.body().span()),
                    ..Self::default()
                };
                statement.actions().for_each(|it| change.follow(it));
                change
            } else {
                Self::parse(&index_as_alter(&statement)?, options)?
            };
        if sql.contains("/*!") || cursor.passed.intersects(Traits::UNCLEAR) {
            change.obstacle = Some("it contains a version comment");
        }
        (!change.clauses.is_empty()).then_some(change)
    }

    fn follow(&mut self, action: &Action) {
        self.obstacle = Some(match action {
            Action::Algorithm(_) | Action::Lock => "it chooses ALGORITHM or LOCK itself",
            Action::AddPartition
            | Action::DropPartition
            | Action::TruncatePartition
            | Action::ExchangePartition(_)
            | Action::MaintainStorage => "it works on partitions or tablespaces",
            _ if matches!(action, Action::DropForeignKey(_))
                || !action.foreign_keys().is_empty() =>
            {
                "it changes a foreign key"
            }
            Action::OrderBy => "it sorts the table",
            Action::RenameTable(_) => "it renames the table",
            Action::Redefine(Some(from), to) => {
                return self.renamed.push((from.lowercase(), to.name.lowercase()));
            }
            Action::RenameColumn(from, to) => {
                return self.renamed.push((from.lowercase(), to.lowercase()));
            }
            Action::DropColumn(name) => return self.dropped.push(name.lowercase()),
            _ => return,
        });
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

/// Rewrites `CREATE [UNIQUE] INDEX name ON table (columns)` or `DROP INDEX name ON table` as an ALTER TABLE.
fn index_as_alter(statement: &DdlStatement<'_>) -> Option<String> {
    let verb = match (statement.operation, statement.object) {
        (Operation::Create, ObjectKind::Index) => "ADD",
        (Operation::Drop, ObjectKind::Index) => "DROP",
        _ => return None,
    };
    let (table, words) = (statement.on.as_ref()?, statement.words());
    let start = table.schema.as_ref().unwrap_or(&table.name).span.start;
    let on = words.within(Span::new(0, start)).items.len() - 1;
    // This placeholder marks an explicit ALGORITHM or LOCK. Such a statement is run as the client wrote it.
    let choice = statement
        .clauses
        .get(1)
        .map_or("", |_| ", ALGORITHM=DEFAULT");
    Some(format!(
        "ALTER TABLE {} {verb} {} {}{choice}",
        text(statement, Span::new(start, table.name.span.end)),
        text(statement, words.part(1..on).span()),
        text(statement, statement.clauses.first()?.span)
    ))
}

fn text(statement: &DdlStatement<'_>, span: Span) -> String {
    String::from_utf8_lossy(span.of(statement.words().sql)).into_owned()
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
    fn alters_that_cannot_run_on_a_shadow_table_are_detected() {
        for sql in [
            "ALTER TABLE t DROP PARTITION p0",
            "ALTER TABLE t ADD a INT, RENAME TO u",
            "ALTER TABLE t ADD a INT, ALGORITHM=COPY",
            "CREATE INDEX i ON t (a) LOCK=NONE",
            "ALTER TABLE t ADD CONSTRAINT f FOREIGN KEY (a) REFERENCES u (a)",
            "ALTER TABLE t /*!80000 DROP a */",
            "CREATE INDEX i ON t (a) /*!90000 INVISIBLE */",
        ] {
            assert!(parse(sql).unwrap().obstacle.is_some(), "{sql}");
        }
        let partitioned = parse("ALTER TABLE t PARTITION BY HASH (id) PARTITIONS 4");
        assert_eq!(partitioned.unwrap().obstacle, None);
    }
}
