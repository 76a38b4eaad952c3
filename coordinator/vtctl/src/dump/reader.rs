//! Reads one file of a dump from start to end, and detects truncation.

use std::io::{BufRead, Read as _};

use anyhow::{Context as _, anyhow, bail, ensure};

use super::{
    Dump, Effect, Item, Part, Severity, files::Form, script::Script, session::Session,
    tabbed::Tabbed,
};
use crate::statements::Splitter;

/// The size limit of a statement. No MySQL server accepts a longer one.
const STATEMENT_BYTES_MAX: usize = 1 << 30;
/// How many bytes of rows from a MySQL Shell dump go into one item.
const ROWS_BYTES: usize = 256 << 10;

/// `vtctl backup export` writes this line at its start, and `-- Dump completed` at its end.
const EXPORT_START: &[u8] =
    b"SET time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO', foreign_key_checks = 0;";
const CUT_OFF: &str = "the file is truncated, make the dump again";

/// A callback for each item and its line number. Returning false stops the reading.
type Visit<'a> = &'a mut dyn FnMut(Item, usize) -> bool;

impl Dump {
    /// Passes the items of a file to `visit`, skipping the rows of tables that `wants` rejects.
    pub fn read(
        &self,
        part: &Part,
        wants: &mut dyn FnMut(&str) -> bool,
        visit: Visit<'_>,
    ) -> anyhow::Result<()> {
        let outcome = match &part.form {
            Form::Script { delimiter } => self.script(part, Splitter::new(delimiter), wants, visit),
            Form::Tabbed { table, bytes } => {
                let goes_on = visit(Item::Database(table.schema.clone()), 1);
                if goes_on && self.takes(Some(&table.schema)) && wants(&table.table) {
                    rows(part, table, *bytes, visit)
                } else {
                    Ok(())
                }
            }
            Form::Counts(counts) => {
                for count in counts.iter().filter(|it| self.takes(Some(&it.database))) {
                    visit(Item::Count(count.table.clone(), count.rows), 1);
                }
                Ok(())
            }
        };
        outcome.with_context(|| part.path.display().to_string())
    }

    fn script(
        &self,
        part: &Part,
        mut splitter: Splitter,
        wants: &mut dyn FnMut(&str) -> bool,
        visit: Visit<'_>,
    ) -> anyhow::Result<()> {
        let mut script = Script {
            dump: self,
            session: Session::default(),
            database: part.database.clone(),
            has_order: part.has_order,
            has_distinct_rows: !part.has_order,
        };
        script.session.settings = part.settings.clone();
        let (mut file, mut line, mut statements) = (part.open()?, Vec::new(), Vec::new());
        let refused = |why| vec![Item::Remark(Severity::Obstacle, why)];
        while next_line(&mut file, &mut line, splitter.held())? {
            if splitter.held() == 0 {
                read_mark(&mut script, &line)?;
            }
            splitter.push(&line, &mut statements);
            for statement in statements.drain(..) {
                let items = script.read(&statement.sql, wants).unwrap_or_else(refused);
                if !items.into_iter().all(|item| visit(item, statement.line)) {
                    return Ok(());
                }
                splitter.escapes = !script.session.settings.options().no_backslash_escapes;
            }
        }
        if let Some(last) = splitter
            .finish()
            .map_err(|error| anyhow!("{CUT_OFF}: {error}"))?
        {
            for item in script.read(&last.sql, wants).unwrap_or_else(refused) {
                let is_open = match &item {
                    Item::Step(step) => step.effect != Effect::Session,
                    item => matches!(item, Item::Rows(_) | Item::Remark(Severity::Obstacle, _)),
                };
                ensure!(
                    !is_open,
                    "{CUT_OFF}: no semicolon ends the statement of line {}",
                    last.line
                );
                if !visit(item, last.line) {
                    return Ok(());
                }
            }
        }
        if let Some(what) = script.session.missing() {
            bail!("{CUT_OFF}: {what}");
        }
        Ok(())
    }
}

/// Handles the marker lines with which tools begin and end a dump.
fn read_mark(script: &mut Script<'_>, line: &[u8]) -> anyhow::Result<()> {
    script.session.awaits_end |= line.trim_ascii_end() == EXPORT_START;
    if line.starts_with(b"-- MySQL dump ") || line.starts_with(b"-- MariaDB dump ") {
        ensure!(
            !(script.has_distinct_rows && script.session.awaits_end),
            "{CUT_OFF}: another dump begins before its end"
        );
        // Rows are assumed to have unique keys only if the import is one file that holds one dump.
        script.has_distinct_rows |= script.dump.parts.len() == 1 && script.database.is_none();
    } else if line.starts_with(b"-- Host: ") {
        let named = database_in(&String::from_utf8_lossy(line));
        script.database = named.or(script.database.take());
    } else if line.starts_with(b"-- Dump completed") {
        (script.session.awaits_end, script.session.is_locked) = (false, false);
        script.has_distinct_rows = !script.has_order;
    }
    Ok(())
}

/// The database name in a header line such as `-- Host: h    Database: d`.
fn database_in(comment: &str) -> Option<String> {
    let (_, rest) = comment.split_once("Database: ")?;
    let name = rest.split("    Table: ").next()?.trim();
    (!name.is_empty()).then(|| name.to_owned())
}

/// Reads a data file of MySQL Shell. It has no end marker, so only its size reveals missing rows.
fn rows(part: &Part, tabbed: &Tabbed, size: Option<u64>, visit: Visit<'_>) -> anyhow::Result<()> {
    let (mut file, mut line, mut number, mut bytes) = (part.open()?, Vec::new(), 0, 0);
    loop {
        let (mut rows, first) = (tabbed.empty(&part.settings), number + 1);
        while rows.values.len() < ROWS_BYTES && next_line(&mut file, &mut line, 0)? {
            number += 1;
            bytes += line.len() as u64;
            tabbed
                .add(&line, &mut rows)
                .map_err(|why| anyhow!("line {number}: {why}"))?;
        }
        if rows.count == 0 {
            break;
        }
        if !visit(Item::Rows(rows), first) {
            return Ok(());
        }
    }
    if let Some(size) = size {
        ensure!(
            bytes == size,
            "the file has {bytes} bytes, but MySQL Shell wrote {size}: copy it again, or correct its size in @.done.json if you edited it"
        );
    }
    Ok(())
}

/// Reads the next line. Returns false at the end of the file.
fn next_line(file: &mut impl BufRead, line: &mut Vec<u8>, held: usize) -> anyhow::Result<bool> {
    line.clear();
    let length = file
        .take(STATEMENT_BYTES_MAX as u64)
        .read_until(b'\n', line)
        .context("the file is damaged or truncated")?;
    ensure!(
        held + length < STATEMENT_BYTES_MAX,
        "a statement is longer than 1 GiB: the file is not a valid dump"
    );
    Ok(length > 0)
}
