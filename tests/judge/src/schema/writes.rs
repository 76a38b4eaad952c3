//! Generated writes and transactions. They give two rows the same unique value only where the manual says that the
//! duplicate is detected across shards.

use anyhow::Result;

use super::sessions::{READER, Run, WRITER, literal};
use crate::statement_result::{StatementResult, run};

/// The maximum number of rows in a test table. More would only make each check slower.
const ROWS_MAX: usize = 8;
const COLUMNS: &str = "(id, tenant, code, tag, n)";

/// A row's values as SQL literals, in the order of [`COLUMNS`].
type Row = Vec<String>;

impl Run<'_> {
    fn tag(&mut self) -> &'static str {
        self.dice
            .word(&["'red'", "'RED'", "'blue'", "'grün'", "NULL"])
    }

    /// Generates a value for the column `code`. Some need a wider column, and some are equal only under a
    /// case-insensitive collation.
    fn code(&mut self) -> String {
        let prefix = self
            .dice
            .word(&["c", "c", "c", "C", "é", "é", "a code that is long "]);
        format!("'{prefix}{}'", self.number())
    }

    fn new_row(&mut self) -> Row {
        let (id, tenant) = (self.number(), self.dice.between(1, 6));
        vec![
            id.to_string(),
            tenant.to_string(),
            self.code(),
            self.tag().to_owned(),
            "0".to_owned(),
        ]
    }

    async fn rows(&mut self, table: &str) -> Result<Vec<Row>> {
        let sql = format!("SELECT id, tenant, code, tag, n FROM {table} ORDER BY id");
        let rows = self.at_server(WRITER, &sql).await?.into_rows();
        let literals = |row: &Vec<_>| {
            let mut row: Row = row.iter().map(literal).collect();
            row[..2]
                .iter_mut()
                .for_each(|it| *it = it.replace('\'', ""));
            row
        };
        Ok(rows.iter().map(literals).collect())
    }

    pub(super) async fn insert(&mut self, table: &str) -> Result<()> {
        let rows = (0..self.dice.between(1, 3)).map(|_| format!("({})", self.new_row().join(", ")));
        let sql = format!(
            "INSERT INTO {table} {COLUMNS} VALUES {}",
            Vec::from_iter(rows).join(", ")
        );
        self.change(WRITER, "INSERT", &sql).await.map(drop)
    }

    /// Inserts a row with a generated id. Generated ids may have gaps, so the unsharded server is given the id that the
    /// router chose. A duplicate id then fails there, and shows as a mismatch.
    async fn insert_without_id(&mut self, table: &str) -> Result<()> {
        let mut row = self.new_row();
        row[0] = "NULL".to_owned();
        let sql = |row: &Row| format!("INSERT INTO {table} {COLUMNS} VALUES ({})", row.join(", "));
        let found = self.at_router(WRITER, &sql(&row)).await?;
        if let (None, Some(id)) = (found.code(), self.pairs[WRITER].sharded.last_insert_id()) {
            row[0] = id.to_string();
            self.next_number = self.next_number.max(id + 1);
            let expected = self.at_server(WRITER, &sql(&row)).await?;
            self.compare(&sql(&row), &expected, &found);
            self.count("INSERT with a generated id", &found);
        }
        Ok(())
    }

    async fn has_unique_lookup(&mut self, table: &str) -> Result<bool> {
        let sql = format!("SHOW VSCHEMA VINDEXES ON {table}");
        let rows = run(&mut self.pairs[WRITER].sharded, sql.as_bytes())
            .await?
            .into_rows();
        Ok(rows
            .iter()
            .flatten()
            .flatten()
            .any(|it| it.ends_with(b"lookup_unique")))
    }

    pub(super) async fn write(&mut self, table: &str) -> Result<()> {
        let rows = self.rows(table).await?;
        if rows.is_empty() || rows.len() < ROWS_MAX && self.dice.chance(25) {
            if self.dice.chance(60) {
                self.insert(table).await?
            } else {
                self.insert_without_id(table).await?
            }
            return self.check(table).await;
        }
        let (old, mut new) = (self.dice.pick(&rows).clone(), self.new_row());
        let key = self.dice.below(4);
        let found = format!("{} = {}", ["id", "tenant", "code", "tag"][key], old[key]);
        let one = format!("code = {}", old[2]);
        let (kind, sql) = match self.dice.below(10) {
            0 => ("DELETE", format!("DELETE FROM {table} WHERE {found}")),
            1 => (
                "UPDATE",
                format!(
                    "UPDATE {table} SET tag = {}, n = n + 1 WHERE {found}",
                    new[3]
                ),
            ),
            2 => (
                "UPDATE of a key",
                format!("UPDATE {table} SET tenant = {} WHERE {found}", new[1]),
            ),
            3 => (
                "UPDATE of a key",
                format!("UPDATE {table} SET id = {} WHERE {one}", new[0]),
            ),
            4 => (
                "UPDATE of a key",
                format!("UPDATE {table} SET code = {} WHERE {one}", new[2]),
            ),
            5 => (
                "REPLACE",
                format!(
                    "REPLACE INTO {table} {COLUMNS} VALUES ({}, {}, 7)",
                    old[..3].join(", "),
                    new[3]
                ),
            ),
            6 | 7 if self.has_unique_lookup(table).await? => {
                new[2] = if self.dice.chance(50) {
                    old[2].to_uppercase()
                } else {
                    old[2].clone()
                };
                let (verb, tail) = *self.dice.pick(&[
                    ("INSERT", ""),
                    ("INSERT IGNORE", ""),
                    ("REPLACE", ""),
                    ("INSERT", " ON DUPLICATE KEY UPDATE n = n + 1"),
                ]);
                (
                    "a taken unique value",
                    format!(
                        "{verb} INTO {table} {COLUMNS} VALUES ({}){tail}",
                        new.join(", ")
                    ),
                )
            }
            _ => return self.pass_value(table, &old, new).await,
        };
        self.change(WRITER, kind, &sql).await?;
        self.check(table).await
    }

    /// In one transaction, frees a row's unique value and gives it to a new row.
    async fn pass_value(&mut self, table: &str, old: &Row, mut new: Row) -> Result<()> {
        let is_own = !self.pairs[WRITER].is_in_transaction;
        if is_own {
            self.toggle_transaction().await?;
        }
        let sql = if self.dice.chance(50) {
            format!("DELETE FROM {table} WHERE id = {}", old[0])
        } else {
            format!("UPDATE {table} SET code = {} WHERE id = {}", new[2], old[0])
        };
        self.change(WRITER, "SAVEPOINT", "SAVEPOINT here").await?;
        if self
            .change(WRITER, "giving up a unique value", &sql)
            .await?
        {
            new[2].clone_from(&old[2]);
            let sql = format!("INSERT INTO {table} {COLUMNS} VALUES ({})", new.join(", "));
            self.change(WRITER, "passing on a unique value", &sql)
                .await?;
        }
        if self.dice.chance(20) {
            self.change(WRITER, "SAVEPOINT", "ROLLBACK TO here").await?;
        }
        self.check(table).await?;
        if is_own {
            self.toggle_transaction().await?;
        }
        Ok(())
    }

    /// Both sessions send the same upsert concurrently. The result does not depend on which one runs first.
    pub(super) async fn write_at_once(&mut self, table: &str) -> Result<()> {
        self.end_transactions().await?;
        let sql = format!(
            "INSERT INTO {table} {COLUMNS} VALUES ({}) ON DUPLICATE KEY UPDATE n = n + 1",
            self.new_row().join(", ")
        );
        let [one, other] = &mut self.pairs;
        let (first, second) = tokio::try_join!(
            run(&mut one.sharded, sql.as_bytes()),
            run(&mut other.sharded, sql.as_bytes())
        )?;
        let mut both = [first, second];
        both.sort_by_key(|it| !matches!(it, StatementResult::Changed(1)));
        for found in both {
            self.note(WRITER, &sql, &found);
            self.follow(WRITER, "upserts at the same time", &sql, &found)
                .await?;
        }
        self.check(table).await
    }

    pub(super) async fn toggle_transaction(&mut self) -> Result<()> {
        let was_open = self.pairs[WRITER].is_in_transaction;
        let sql = if was_open {
            self.dice.word(&["COMMIT", "COMMIT", "COMMIT", "ROLLBACK"])
        } else {
            "BEGIN"
        };
        self.change(WRITER, sql, sql).await?;
        self.pairs[WRITER].is_in_transaction = !was_open;
        if was_open {
            for table in Self::tables() {
                self.check(&table).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn toggle_snapshot(&mut self) -> Result<()> {
        let was_open = self.pairs[READER].is_in_transaction;
        let sql = if was_open {
            "COMMIT"
        } else {
            "START TRANSACTION WITH CONSISTENT SNAPSHOT"
        };
        self.change(READER, sql, sql).await?;
        self.pairs[READER].is_in_transaction = !was_open;
        Ok(())
    }

    pub(super) async fn end_transactions(&mut self) -> Result<()> {
        if self.pairs[WRITER].is_in_transaction {
            self.toggle_transaction().await?;
        }
        if self.pairs[READER].is_in_transaction {
            self.toggle_snapshot().await?;
        }
        Ok(())
    }
}
