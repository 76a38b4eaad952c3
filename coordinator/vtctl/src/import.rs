//! Loads a dump into a keyspace through a router: tables, their rows, then everything that may depend on them.
//!
//! Each table is loaded by one session, in the dump's order and in whole transactions, so the table's row count shows
//! exactly where an interrupted import must resume. An empty marker table, named after the dump's fingerprint, shows
//! that the existing rows came from this dump.
//!
//! A dump whose result depends on the order of its statements is run by `ordered` instead.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use anyhow::Context as _;
use mysql_async::Row;
use vt_sql::ddl::{NameCase, ObjectKind};
use vt_vschema::CompiledKeyspace;

use crate::{
    dump::{Definition, Dump, Severity, Survey, quoted},
    progress::Progress,
};

mod batches;
mod fit;
mod link;
mod ordered;
mod replicas;
mod rows;

pub use fit::{Present, check_spellings, judge};
pub use link::Link;
use link::server_error;
pub use replicas::Replicas;

/// The name prefix of the table that marks an unfinished import. The dump's fingerprint follows it.
const MARK: &str = "_vt_import_";
/// MySQL's "already exists" errors for a table, routine, trigger or event.
const EXISTS: [u16; 4] = [1050, 1304, 1359, 1537];
/// The same for a column, key, primary or foreign key, or check. For a CREATE TABLE they mean that it has failed.
const PART_EXISTS: [u16; 5] = [1060, 1061, 1068, 1826, 3822];

/// MySQL's error codes for a syntax error, an unknown character set and an unknown collation.
const UNREADABLE: [u16; 3] = [1064, 1115, 1273];

/// The state of one import of a dump into a keyspace.
pub struct Import<'a> {
    pub dump: Arc<Dump>,
    pub survey: &'a mut Survey,
    pub present: Present,
    /// The keyspace's vschema, if it is sharded.
    pub vschema: Option<CompiledKeyspace>,
    pub link: Link,
    pub replicas: Replicas<'a>,
    pub threads: usize,
}

/// Asks whether the servers of the link's keyspace ignore the case of table names.
pub async fn name_case(link: &mut Link) -> anyhow::Result<NameCase> {
    let ignores_case = "SELECT 1 FROM DUAL WHERE @@lower_case_table_names > 0";
    Ok(if link.ask(ignores_case).await?.is_empty() {
        NameCase::Sensitive
    } else {
        NameCase::Insensitive
    })
}

/// Queries the keyspace for the current state of the tables that the dump names.
pub async fn look(link: &mut Link, survey: &Survey) -> anyhow::Result<Present> {
    let column = |rows: Vec<Row>, index: usize| -> Vec<String> {
        rows.iter()
            .filter_map(|row| row.get_opt(index)?.ok())
            .collect()
    };
    let mut present = Present {
        name_case: name_case(link).await?,
        ..Present::default()
    };
    let is_ordered = survey.order.reason.is_some();
    let defined: BTreeSet<&String> = survey.definitions.iter().map(|it| &it.name).collect();
    let tables = column(link.ask("SHOW TABLES").await?, 0);
    for table in fit::with_dump_spellings(tables, survey, present.name_case) {
        present.is_resumed |=
            !is_ordered && table.strip_prefix(MARK) == Some(&survey.fingerprint());
        // In an ordered import, a trigger or an UPDATE may write to any table that the dump names.
        let gets_rows = survey.contents.contains_key(&table)
            || (is_ordered && survey.order.names.contains(&table));
        let name = quoted(&table);
        if gets_rows
            && !link
                .ask(&format!("SELECT 1 FROM {name} LIMIT 1"))
                .await?
                .is_empty()
        {
            present.filled.insert(table.clone());
        }
        if gets_rows || defined.contains(&table) {
            let columns = link.ask(&format!("SHOW COLUMNS FROM {name}")).await?;
            let (names, extras) = (column(columns.clone(), 0), column(columns, 5));
            let numbered = fit::numbered(&names, &extras);
            present
                .numbered
                .extend(numbered.map(|it| (table.clone(), it)));
            present.tables.insert(table, names);
        }
    }
    let triggered = column(link.ask("SHOW TRIGGERS").await?, 2);
    present.triggered = fit::with_dump_spellings(triggered, survey, present.name_case);
    Ok(present)
}

/// Checks each CREATE TABLE with PREPARE, which creates nothing, to find syntax only MariaDB or an older MySQL accepts.
pub async fn check_syntax(link: &Link, survey: &mut Survey) {
    // The keyspace may not exist yet. MySQL reports syntax errors before it reports a missing database.
    let (mut link, mut obstacles) = (link.in_keyspace(""), Vec::new());
    for table in survey
        .definitions
        .iter()
        .filter(|it| it.thing == ObjectKind::Table)
    {
        let escapes = !table.settings.options().no_backslash_escapes;
        let mut sql = b"PREPARE vt_import FROM '".to_vec();
        for &byte in &table.sql {
            sql.extend((byte == b'\'' || (escapes && byte == b'\\')).then_some(byte));
            sql.push(byte);
        }
        sql.push(b'\'');
        let Err(error) = link.send_in_session(&table.settings, &sql).await else {
            continue;
        };
        if !link::is_refusal(&error) {
            break;
        }
        if server_error(&error).is_some_and(|it| UNREADABLE.contains(&it.code)) {
            let name = &table.name;
            obstacles.push(format!(
                "table {name}: MySQL rejects its definition; fix it in the dump: {error:#}"
            ));
        }
    }
    for message in obstacles {
        survey.remark(Severity::Obstacle, message);
    }
}

/// Whether the error says that what the definition creates is there already.
fn exists(definition: &Definition, error: &anyhow::Error) -> bool {
    let is_part = definition.thing == ObjectKind::Index;
    server_error(error)
        .is_some_and(|it| EXISTS.contains(&it.code) || is_part && PART_EXISTS.contains(&it.code))
}

impl Import<'_> {
    pub async fn run(mut self) -> anyhow::Result<()> {
        let mark = format!("{MARK}{}", self.survey.fingerprint());
        let comment = "vtctl keyspace import has not finished";
        let defaults = &self.survey.defaults;
        if self.present.tables.is_empty() && !defaults.is_empty() {
            self.link.ask(&format!("ALTER DATABASE{defaults}")).await?;
        }
        self.link
            .ask(&format!(
                "CREATE TABLE IF NOT EXISTS {mark} (id INT PRIMARY KEY) COMMENT '{comment}'"
            ))
            .await?;
        if self.survey.order.reason.is_some() {
            self.run_in_order().await?
        } else {
            self.run_in_parallel().await?
        }
        self.raise_sequences().await?;
        self.replicas.wait_for_all(self.survey).await?;
        self.link
            .ask(&format!("DROP TABLE IF EXISTS {mark}"))
            .await
            .map(drop)
    }

    async fn run_in_parallel(&mut self) -> anyhow::Result<()> {
        let definitions = self.survey.definitions.clone();
        let (tables, later): (Vec<_>, Vec<_>) = definitions
            .iter()
            .partition(|it| it.thing == ObjectKind::Table);
        let mut progress = Progress::quietly();
        for table in tables {
            progress.count("creating the tables");
            self.define(table).await?;
        }
        drop(progress);
        self.load_rows().await?;
        self.define_later(later).await
    }

    async fn define(&mut self, definition: &Definition) -> anyhow::Result<()> {
        let what = format!("{} {}", definition.thing.word(), definition.name);
        match self
            .link
            .repeat(&definition.settings, &definition.sql)
            .await
        {
            Err(error) if exists(definition, &error) => {
                if !self.present.is_resumed {
                    self.survey
                        .remark(Severity::Different, fit::skipped(definition, &error));
                }
                Ok(())
            }
            outcome => outcome.map(drop).context(what),
        }
    }

    /// Creates the remaining definitions. Views may depend on each other, so failures are retried while others succeed.
    async fn define_later(&mut self, mut waiting: Vec<&Definition>) -> anyhow::Result<()> {
        let mut progress = Progress::quietly();
        loop {
            let mut failed = Vec::new();
            for definition in &waiting {
                progress.count("creating indexes, routines, views, triggers and events");
                match self.define(definition).await {
                    Err(error) if link::is_refusal(&error) => failed.push((*definition, error)),
                    outcome => outcome?,
                }
            }
            if failed.len() == waiting.len() {
                for (_, error) in failed {
                    self.survey.remark(Severity::LeftOut, format!("{error:#}"));
                }
                return Ok(());
            }
            waiting = failed
                .into_iter()
                .map(|(definition, _)| definition)
                .collect();
        }
    }

    /// Raises each sequence above the ids the source table used. An empty table's sequence also needs its first row.
    async fn raise_sequences(&mut self) -> anyhow::Result<()> {
        let mut by_hand = Vec::new();
        let mut tables = BTreeMap::from_iter(self.survey.contents.keys().map(|it| (it, 1_u64)));
        for definition in &self.survey.definitions {
            if definition.thing <= ObjectKind::Index {
                let first = tables.entry(&definition.name).or_insert(1);
                *first = definition.next_id.max(*first);
            }
        }
        for (table, first) in tables {
            let known = self
                .vschema
                .as_ref()
                .and_then(|it| it.table(table.as_bytes()));
            let Some(numbered) = known.and_then(|it| it.auto_increment.as_ref()) else {
                continue;
            };
            let highest = format!(
                "SELECT MAX({}) FROM {}",
                quoted(&numbered.column),
                quoted(table)
            );
            let rows = self.link.ask(&highest).await?;
            // MAX() returns NULL for an empty table.
            let highest: Option<u64> = rows.first().and_then(|row| row.get_opt(0)?.ok());
            let next = highest.unwrap_or(0).saturating_add(1).max(first);
            let sequence = &numbered.sequence;
            let name: Vec<String> = sequence
                .keyspace
                .iter()
                .chain([&sequence.table])
                .map(|it| quoted(it))
                .collect();
            let raise = format!(
                "INSERT INTO {} (id, next_id, cache) VALUES (0, {next}, 1000) ON DUPLICATE KEY UPDATE next_id = GREATEST(next_id, {next})",
                name.join(".")
            );
            if let Err(error) = self.link.ask(&raise).await {
                by_hand.push(format!(
                    "sequence {sequence}: set its next_id to at least {next} ({error:#})"
                ));
            }
        }
        for message in by_hand {
            self.survey.remark(Severity::LeftOut, message);
        }
        Ok(())
    }
}
