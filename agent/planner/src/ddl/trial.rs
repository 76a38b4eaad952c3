//! Tries an ALTER TABLE on a temporary copy of a shard's rows. MySQL cannot roll DDL back, so a row that does not fit
//! must be found before the first shard is changed.

use vt_sql::{
    LexOptions,
    ddl::{Action, Clause, DdlStatement, ItemKind, Operation, TableItem, Words},
    splice::{qualified, quoted},
};
use vt_vschema::CompiledTable;

use super::changes::Changes;
use super::check::{TableFacts, keeps_values};
use crate::sharding::ColumnKind;

/// The name of the temporary table.
pub const TRIAL_TABLE: &str = "vitrail_trial_of_alter";

/// The part of an ALTER TABLE that a temporary table can take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trial {
    clauses: Vec<u8>,
    /// Whether MySQL would run the statement in place. It copies a temporary table, and checks more on the way.
    pub is_in_place: bool,
}

/// The statements of a trial in one shard.
#[derive(Debug)]
pub struct TrialStatements {
    pub create: Vec<u8>,
    pub fill: Vec<u8>,
    pub alter: Vec<u8>,
    pub empty: Vec<u8>,
    /// MySQL cannot rebuild such a table in place.
    pub has_fulltext_index: bool,
}

/// The tokens without the comments between them, for a part of a statement may begin or end inside a version comment.
pub(super) fn plain_text(words: Words<'_>) -> Vec<u8> {
    let (mut text, mut end) = (Vec::new(), None);
    for item in words.items {
        text.extend(end.filter(|it| *it < item.span.start).map(|_| b' '));
        text.extend(item.span.of(words.sql));
        end = Some(item.span.end);
    }
    text
}

/// A temporary table can have neither a foreign key nor a FULLTEXT index.
fn fits_temporary_table(statement: &DdlStatement<'_>, item: &TableItem) -> bool {
    !matches!(item.kind, ItemKind::ForeignKey(_))
        && !statement.words().within(item.span).is(0, "FULLTEXT")
}

fn is_tried(statement: &DdlStatement<'_>, clause: &Clause) -> bool {
    match &clause.action {
        Action::Add(items) => items.iter().all(|it| fits_temporary_table(statement, it)),
        Action::Redefine(..)
        | Action::DropColumn(_)
        | Action::DropKey
        | Action::RenameColumn(..)
        | Action::Convert(_)
        | Action::SetDefaults(_) => true,
        _ => enforces_check(statement, clause),
    }
}

fn enforces_check(statement: &DdlStatement<'_>, clause: &Clause) -> bool {
    let words = statement.words().within(clause.span);
    words.is(0, "ALTER") && words.is(3, "ENFORCED")
}

/// Whether the clause forbids NULL in a column that may have it.
fn forbids_null(clause: &Clause, facts: &TableFacts) -> bool {
    match &clause.action {
        Action::Redefine(old_name, new) => {
            let old = facts.column(&old_name.as_ref().unwrap_or(&new.name).lowercase());
            new.is_required && old.is_some_and(|it| it.is_nullable)
        }
        Action::Add(items) => items.iter().any(|it| {
            matches!(
                it.kind,
                ItemKind::Index {
                    is_primary: true,
                    ..
                }
            )
        }),
        _ => false,
    }
}

/// Whether the clause computes or converts values, which may fail. In doubt it says yes, which only costs time.
fn depends_on_rows(statement: &DdlStatement<'_>, clause: &Clause, facts: &TableFacts) -> bool {
    match &clause.action {
        Action::Redefine(old_name, new) => {
            let name = old_name.as_ref().unwrap_or(&new.name).lowercase();
            let Some(old) = facts.column(&name) else {
                return false;
            };
            let plain = |text: &str| text.replace(' ', "").to_lowercase();
            let text = plain(&String::from_utf8_lossy(
                clause.span.of(statement.words().sql),
            ));
            // An ENUM or SET may get further members at its end.
            let is_repeated = match old.kind {
                ColumnKind::Named => text.contains(plain(&old.definition).trim_end_matches(')')),
                ColumnKind::Decimal => text.contains(&plain(&old.definition)) && !new.is_unsigned,
                _ => false,
            };
            new.is_generated
                || text.contains("check(")
                || statement.words().within(clause.span).find("SRID").is_some()
                || !is_repeated && !keeps_values(old, new, &facts.collation)
        }
        Action::Add(items) => items.iter().any(|item| match &item.kind {
            ItemKind::Column(new) => {
                let is_date = ["date", "datetime", "timestamp"];
                let gets_zero_date = new.is_required
                    && new.default.is_none()
                    && is_date.contains(&&*new.type_name.to_lowercase());
                let words = statement.words().within(item.span);
                let default = words.find("DEFAULT");
                let computes_default = default.is_some_and(|at| words.symbol(at + 1) == b'(');
                new.is_generated
                    || gets_zero_date
                    || computes_default
                    || words.find("CHECK").is_some()
            }
            ItemKind::Index { parts, .. } => parts.contains(&None),
            kind => *kind == ItemKind::Check,
        }),
        Action::Convert(_) => true,
        _ => enforces_check(statement, clause),
    }
}

impl Trial {
    /// `None` if no row can make the statement fail, or if the router's search for duplicates finds each such row.
    pub fn of(
        (sql, options): (&[u8], &LexOptions),
        changes: &Changes,
        facts: &TableFacts,
        entry: &CompiledTable,
    ) -> Option<Self> {
        let statement = DdlStatement::parse(sql, options);
        let is_within_shard = |key: &Vec<Option<vt_sql::ddl::KeyPart>>| {
            let has = |name: &String| key.iter().flatten().any(|it| it.column == *name);
            facts.filled_shards.len() < 2 || entry.sharding_columns().iter().all(has)
        };
        let mut clauses = statement.clauses.iter();
        let is_in_place = !clauses
            .clone()
            .any(|it| depends_on_rows(&statement, it, facts));
        if is_in_place
            && !changes.unique_keys.iter().any(is_within_shard)
            && !clauses.any(|it| forbids_null(it, facts))
        {
            return None;
        }
        if statement.operation == Operation::Create {
            // This is CREATE INDEX, whose list of columns follows the table's name.
            let list = &sql[statement.on.as_ref()?.name.span.end..];
            let words = statement.words();
            let kind = words.find("UNIQUE").map_or("INDEX", |_| "UNIQUE");
            let open = words.outermost().find(|it| words.symbol(*it) == b'(')?;
            let end = sql.len() - words.part(open..words.after(open)).span().end;
            let name = quoted(&statement.names.first()?.name.bytes);
            let list = list.get(..list.len().checked_sub(end)?)?;
            let clauses = [b"ADD ", kind.as_bytes(), b" ", &name, list].concat();
            return Some(Self {
                clauses,
                is_in_place,
            });
        }
        let tried = statement.clauses.iter();
        let tried = tried.filter(|it| is_tried(&statement, it));
        let clauses = Vec::from_iter(tried.map(|it| plain_text(statement.words().within(it.span))))
            .join(&b", "[..]);
        Some(Self {
            clauses,
            is_in_place,
        })
    }

    /// `definition` is the table's SHOW CREATE TABLE in the shard with this schema.
    pub fn statements(
        &self,
        (definition, options): (&[u8], &LexOptions),
        schema: &str,
        facts: &TableFacts,
    ) -> TrialStatements {
        let statement = DdlStatement::parse(definition, options);
        let mut items = Vec::new();
        for action in statement.actions() {
            if let Action::Add(all) = action {
                let kept = all.iter().filter(|it| fits_temporary_table(&statement, it));
                items.extend(kept.map(|it| plain_text(statement.words().within(it.span))));
            }
        }
        let stored = facts.columns.iter().filter(|it| !it.is_generated);
        let columns = Vec::from_iter(stored.map(|it| quoted(it.name.as_bytes()))).join(&b", "[..]);
        let (own, table) = (
            qualified(schema, TRIAL_TABLE.as_bytes()),
            qualified(schema, &facts.name),
        );
        let join = |parts: &[&[u8]]| parts.join(&b' ');
        let (items, collation) = (items.join(&b", "[..]), quoted(facts.collation.as_bytes()));
        // The copy must have the rows as they are stored, whatever the session's sql_mode says.
        let insert =
            b"INSERT /*+ SET_VAR(sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES') */ INTO";
        TrialStatements {
            create: join(&[
                b"CREATE TEMPORARY TABLE",
                &own,
                b"(",
                &items,
                b") COLLATE",
                &collation,
            ]),
            fill: join(&[
                insert,
                &own,
                b"(",
                &columns,
                b") SELECT",
                &columns,
                b"FROM",
                &table,
            ]),
            alter: join(&[b"ALTER TABLE", &own, &self.clauses]),
            empty: join(&[b"TRUNCATE", &own]),
            has_fulltext_index: statement.words().find("FULLTEXT").is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sharding::Column;

    #[test]
    fn only_an_alter_that_a_row_can_break_is_tried() {
        let column = |name, kind, definition| Column {
            is_nullable: true,
            ..Column::of_type(name, kind, definition)
        };
        let facts = TableFacts {
            name: b"t".to_vec(),
            columns: vec![
                column("n", "int", "int"),
                column("e", "enum", "enum('a','b')"),
                column("d", "decimal", "decimal(9,2)"),
            ],
            filled_shards: vec![1],
            ..TableFacts::default()
        };
        for (sql, expected) in [
            (
                "ALTER TABLE t MODIFY n BIGINT, ADD m INT NOT NULL, ADD KEY (n)",
                "",
            ),
            (
                "ALTER TABLE t MODIFY e ENUM('a', 'b', 'c'), CHANGE d f DECIMAL(9, 2)",
                "",
            ),
            ("ALTER TABLE t MODIFY e ENUM('a')", "MODIFY e ENUM('a')"),
            (
                "ALTER TABLE t MODIFY n INT NOT NULL, ALGORITHM = COPY",
                "MODIFY n INT NOT NULL",
            ),
            (
                "ALTER TABLE t ADD FOREIGN KEY (n) REFERENCES p (id), DROP d, ADD CHECK (n > 0)",
                "DROP d, ADD CHECK (n > 0)",
            ),
            (
                "ALTER TABLE t ALTER CHECK c ENFORCED",
                "ALTER CHECK c ENFORCED",
            ),
            (
                "ALTER TABLE t ADD w INT DEFAULT (n) /*!80023 INVISIBLE */",
                "ADD w INT DEFAULT (n) INVISIBLE",
            ),
            (
                "CREATE UNIQUE INDEX u ON t (n, e) LOCK = NONE",
                "ADD UNIQUE `u` (n, e)",
            ),
        ] {
            let (text, options) = (sql.as_bytes(), LexOptions::default());
            let (changes, entry) = (Changes::read(text, &options), CompiledTable::scattered());
            let trial = Trial::of((text, &options), &changes, &facts, entry);
            let clauses = trial.map(|it| it.clauses).unwrap_or_default();
            assert_eq!(String::from_utf8_lossy(&clauses), expected, "{sql}");
        }
    }
}
