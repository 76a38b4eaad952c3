//! The two sessions of one seed, each connected to the router and to one server, and the comparison of their results.

use std::collections::BTreeSet;

use anyhow::Result;
use mysql_async::{Conn, Value};

use crate::generate::dice::Dice;
use crate::report::Report;
use crate::statement_result::{Cells, StatementResult, run};

/// The session that writes, with or without a transaction.
pub const WRITER: usize = 0;
/// The index of the session that holds transaction snapshots. It writes only while no transaction is open.
pub const READER: usize = 1;
const TABLES: usize = 3;
const VIEWS: usize = 2;

pub struct Pair {
    pub whole: Conn,
    pub sharded: Conn,
    pub is_in_transaction: bool,
}

pub struct Run<'a> {
    pub dice: Dice,
    pub seed: u64,
    pub pairs: [Pair; 2],
    pub report: &'a mut Report,
    history: Vec<String>,
    pub has_failed: bool,
    /// The next unused row id. It is also used to generate names and unique values.
    pub next_number: u64,
}

pub fn literal(cell: &Option<Vec<u8>>) -> String {
    cell.clone().map_or(Value::NULL, Value::Bytes).as_sql(false)
}

/// Whether the router refused a statement: with error 1235, or 1146 for a table that has lost its vschema entry.
fn is_refusal(outcome: &StatementResult) -> bool {
    matches!(outcome, StatementResult::Failed { code, message } if *code == 1235 || *code == 1146 && message.contains("vschema"))
}

impl<'a> Run<'a> {
    pub fn new(dice: Dice, seed: u64, pairs: [Pair; 2], report: &'a mut Report) -> Self {
        Run {
            dice,
            seed,
            pairs,
            report,
            history: Vec::new(),
            has_failed: false,
            next_number: 1,
        }
    }

    pub fn history(&self) -> String {
        format!("--seed {}\n{}", self.seed, self.history.join("\n"))
    }

    pub fn number(&mut self) -> u64 {
        let number = self.next_number;
        self.next_number += self.dice.between(1, 3) as u64;
        number
    }

    pub fn any_table(&mut self) -> String {
        format!("t{}", self.dice.below(TABLES))
    }

    pub fn any_view(&mut self) -> String {
        format!("v{}", self.dice.below(VIEWS))
    }

    pub fn tables() -> impl Iterator<Item = String> {
        (0..TABLES).map(|it| format!("t{it}"))
    }

    /// Runs a statement at the router only.
    pub async fn at_router(&mut self, session: usize, sql: &str) -> Result<StatementResult> {
        let outcome = run(&mut self.pairs[session].sharded, sql.as_bytes()).await?;
        self.note(session, sql, &outcome);
        Ok(outcome)
    }

    pub fn note(&mut self, session: usize, sql: &str, outcome: &StatementResult) {
        let error = outcome
            .code()
            .map_or(String::new(), |code| format!(" -- {code}"));
        self.history.push(format!("{session}: {sql}{error}"));
    }

    pub async fn at_server(&mut self, session: usize, sql: &str) -> Result<StatementResult> {
        run(&mut self.pairs[session].whole, sql.as_bytes()).await
    }

    /// Runs a change at the router, and then at the server unless it was refused. Returns whether it has succeeded.
    pub async fn change(&mut self, session: usize, kind: &'static str, sql: &str) -> Result<bool> {
        let found = self.at_router(session, sql).await?;
        self.follow(session, kind, sql, &found).await
    }

    /// Runs on the unsharded server a change that the router has run with the result `found`, and compares the two.
    pub async fn follow(
        &mut self,
        session: usize,
        kind: &'static str,
        sql: &str,
        found: &StatementResult,
    ) -> Result<bool> {
        if is_refusal(found) {
            self.report.add_refused(kind, sql);
            return Ok(false);
        }
        let expected = self.at_server(session, sql).await?;
        self.report.changes += 1;
        self.report.failed += usize::from(expected.code().is_some());
        // The affected-row count of an ALTER depends on the server's algorithm, so it is not compared.
        if sql.starts_with("ALTER") && expected.code() == found.code() {
            self.report.compared += 1
        } else {
            self.compare(sql, &expected, found)
        }
        self.count(kind, found);
        Ok(found.code().is_none())
    }

    pub fn count(&mut self, kind: &'static str, outcome: &StatementResult) {
        if outcome.code().is_none() {
            *self.report.paths.entry(kind).or_default() += 1;
        }
    }

    pub fn compare(&mut self, sql: &str, expected: &StatementResult, found: &StatementResult) {
        self.report.compared += 1;
        if !expected.is_like(found) && !self.has_failed {
            self.has_failed = true;
            self.report.wrong += 1;
            println!(
                "WRONG {}\n{sql}\n{}",
                self.history(),
                expected.beside(found)
            );
        }
    }

    /// Compares a query's sharded and unsharded results. Returns the unsharded one, or `None` if the router refuses.
    async fn read(&mut self, session: usize, sql: &str) -> Result<Option<StatementResult>> {
        let expected = self.at_server(session, sql).await?;
        let found = run(&mut self.pairs[session].sharded, sql.as_bytes()).await?;
        if is_refusal(&found) {
            return Ok(None);
        }
        // A documented difference: a view whose table was dropped fails with the error for that table.
        if expected.code() == Some(1356) && found.code() == Some(1146) {
            return Ok(None);
        }
        self.compare(&format!("{session}: {sql}"), &expected, &found);
        Ok(Some(expected))
    }

    /// The column names of a table; empty if the table does not exist.
    pub async fn columns(&mut self, table: &str) -> Result<Vec<String>> {
        let rows = self
            .at_server(WRITER, &format!("SHOW COLUMNS FROM {table}"))
            .await?
            .into_rows();
        let names = rows.into_iter().filter_map(|row| row.into_iter().next()?);
        Ok(names
            .map(|it| String::from_utf8_lossy(&it).into_owned())
            .collect())
    }

    /// Reads the whole table, and then looks for each value of each column.
    pub async fn find_rows(&mut self, session: usize, table: &str) -> Result<()> {
        let Some(StatementResult::Rows { columns, rows }) = self
            .read(session, &format!("SELECT * FROM {table}"))
            .await?
        else {
            return Ok(());
        };
        for (at, column) in columns.iter().enumerate().filter(|it| it.1.name != "n") {
            let is_number = column.shape.contains("LONG");
            let values = rows
                .iter()
                .filter(|it| it[at].is_some())
                .map(|row: &Cells| literal(&row[at]));
            for value in values.collect::<BTreeSet<_>>() {
                let value = if is_number {
                    value.trim_matches('\'')
                } else {
                    &value
                };
                self.read(
                    session,
                    &format!("SELECT * FROM {table} WHERE {} = {value}", column.name),
                )
                .await?;
            }
        }
        Ok(())
    }

    /// Checks that the writing session finds the table's rows. The reading session is checked only if a transaction is
    /// open, since it otherwise sees the same rows.
    pub async fn check(&mut self, table: &str) -> Result<()> {
        self.find_rows(WRITER, table).await?;
        if self.pairs.iter().any(|it| it.is_in_transaction) {
            self.find_rows(READER, table).await?;
        }
        Ok(())
    }

    pub async fn check_everything(&mut self) -> Result<()> {
        for table in Self::tables() {
            self.find_rows(READER, &table).await?;
        }
        for view in 0..VIEWS {
            self.read(READER, &format!("SELECT * FROM v{view}")).await?;
        }
        Ok(())
    }

    /// Removes all tables, views and vschema entries from the keyspace.
    pub async fn clear(&mut self) -> Result<()> {
        for session in [WRITER, READER] {
            self.at_router(session, "ROLLBACK").await?;
            self.at_server(session, "ROLLBACK").await?;
        }
        let views = (0..VIEWS).map(|it| format!("DROP VIEW IF EXISTS v{it}"));
        let tables = Self::tables()
            .chain(["spare".to_owned()])
            .map(|it| format!("DROP TABLE IF EXISTS {it}"));
        for sql in views.chain(tables) {
            self.at_router(WRITER, &sql).await?;
            self.at_server(WRITER, &sql).await?;
        }
        for (list, drop) in [
            ("SHOW TABLES", "DROP TABLE"),
            ("SHOW VSCHEMA TABLES", "ALTER VSCHEMA DROP TABLE"),
        ] {
            for name in self
                .at_router(WRITER, list)
                .await?
                .into_rows()
                .into_iter()
                .flatten()
                .flatten()
            {
                self.at_router(
                    WRITER,
                    &format!("{drop} {}", String::from_utf8_lossy(&name)),
                )
                .await?;
            }
        }
        self.history.clear();
        Ok(())
    }
}
