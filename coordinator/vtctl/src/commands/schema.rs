//! `vtctl schema apply`: submits DDL to the coordinators, or starts workflows for it, and waits for the result.

use std::{
    fs, io,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use clap::Subcommand;
use serde::Serialize;
use vt_proto::{
    text::unmarked,
    wire::{
        self, AlterTable, ApplySchemaRequest, GetSchemaChangeRequest, SchemaChangeMethod as Method,
        StartWorkflowRequest, start_workflow_request,
    },
};
use vt_sql::{
    LexOptions, check_change, classify,
    ddl::{ALGORITHM_REFUSALS, AlterSettings},
    with_innodb,
};

use super::workflow;
use crate::{
    client::{AdminClient, Client, request_id},
    failure::{Failure, Kind},
    global::Global,
    output,
    progress::Progress,
    script,
    views::workflow::Workflow,
};

mod method;

/// How long to wait for a schema change. DDL on large tables takes minutes, and continues after this timeout.
const APPLY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The input size limit: more than a real schema needs, and small enough for one Raft log entry.
const INPUT_MIB_MAX: u64 = 1;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run DDL on the primaries of a keyspace, and wait for the result
    ///
    /// A large table is altered without blocking writes: by an instant change, or by a workflow that copies it.
    #[command(
        after_help = "Examples:\n  vtctl schema apply --keyspace commerce schema.sql\n  \
        vtctl schema apply --keyspace commerce --sql 'CREATE TABLE a (b INT PRIMARY KEY)'"
    )]
    Apply(Arguments),
}

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The keyspace
    #[arg(long)]
    keyspace: String,
    /// The statements to run, instead of a file
    #[arg(long, required_unless_present = "file", conflicts_with = "file")]
    sql: Option<String>,
    /// A file of statements, or - for standard input
    file: Option<String>,
    /// Return once the change is recorded, without waiting for it to finish. Needs --strategy online to copy a table
    #[arg(long)]
    no_wait: bool,
    /// How to alter large tables
    #[arg(long, value_enum, default_value_t = Strategy::Auto)]
    strategy: Strategy,
    /// Only show how each statement would run
    #[arg(long)]
    dry_run: bool,
    /// With --dry-run: show what would happen if each altered table had this many rows
    #[arg(long, value_name = "COUNT", requires = "dry_run")]
    rows: Option<u64>,
    /// Copy the table of a single ALTER TABLE, whatever its size, and leave the switch to `vtctl workflow switch`
    #[arg(long, conflicts_with_all = ["strategy", "dry_run"])]
    postpone: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Strategy {
    /// Without blocking writes where that is possible, otherwise with a warning
    Auto,
    /// Without blocking writes, or not at all
    Online,
    /// As MySQL does it
    Direct,
}

#[derive(Debug, Default, Serialize)]
struct Change {
    /// The id of the last schema change; 0 if only workflows ran.
    id: u64,
    keyspace: String,
    status: &'static str,
    statements: Vec<String>,
    error: Option<String>,
    /// The names of the workflows that copied tables.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    workflows: Vec<String>,
}

pub async fn run(Command::Apply(arguments): Command, global: &Global) -> anyhow::Result<()> {
    let text = match (&arguments.sql, &arguments.file) {
        (Some(sql), _) => sql.clone(),
        (None, Some(file)) => read_input(file)?,
        (None, None) => String::new(),
    };
    let statements = script::split(&text).map_err(|error| Failure::new(Kind::Usage, error))?;
    if statements.is_empty() {
        return Err(Failure::new(Kind::Usage, "there is no statement to apply").into());
    }
    let statements = Vec::from_iter(statements.into_iter().map(as_innodb));
    if arguments.dry_run {
        let mut plans = Vec::new();
        for (at, statement) in statements.iter().enumerate() {
            let (keyspace, before) = (&arguments.keyspace, &statements[..at]);
            plans.push(method::plan(global, keyspace, before, statement, arguments.rows).await?);
        }
        return output::print(global.output, &plans, |it| method::table(it));
    }
    let mut run = Run {
        client: global.client()?,
        global,
        arguments: &arguments,
        waiting: Vec::new(),
        settings: 0,
        change: Change {
            keyspace: arguments.keyspace.clone(),
            status: "done",
            ..Change::default()
        },
    };
    run.all(&statements).await?;
    if !arguments.no_wait && !arguments.postpone {
        // After this, even a router that is cut off from the coordinators uses the new definitions.
        tokio::time::sleep(vt_proto::definition_version::LEASE).await;
    }
    let change = Change {
        statements,
        ..run.change
    };
    output::print(global.output, &change, |it| {
        let (id, keyspace, count) = (it.id, &it.keyspace, it.statements.len());
        let id = if id > 0 {
            format!(" {id}")
        } else {
            String::new()
        };
        format!(
            "schema change{id} of {keyspace}: {} ({count} statements)",
            it.status
        )
    })?;
    match change.error {
        Some(error) => Err(Failure::new(
            Kind::Failed,
            format!("schema change {} of {} failed: {error}", change.id, change.keyspace),
        )
        .next(
            "fix the statement and apply again; if earlier statements ran, leave them out, because they stay applied",
        )
        .into()),
        None => Ok(()),
    }
}

/// Runs statements in order, as one schema change. A statement that needs a table copy splits the change into parts.
struct Run<'a> {
    client: Client,
    global: &'a Global,
    arguments: &'a Arguments,
    /// The statements collected for the next schema change.
    waiting: Vec<String>,
    /// How many of `waiting` are SETs from earlier schema changes, repeated because each change has its own session.
    settings: usize,
    change: Change,
}

impl Run<'_> {
    async fn all(&mut self, statements: &[String]) -> anyhow::Result<()> {
        let Arguments {
            keyspace,
            strategy,
            no_wait,
            postpone,
            ..
        } = self.arguments;
        let is_online = *postpone || *no_wait && *strategy == Strategy::Online;
        let Some((last, before)) = statements.split_last() else {
            return Ok(());
        };
        if is_online && !before.iter().all(|it| is_setting(it)) {
            return Err(Failure::new(
                Kind::Usage,
                "a copy that is not waited for must be the only statement, except for SETs before it",
            )
            .into());
        }
        if *postpone {
            let settings = AlterSettings::after(before)
                .map_err(|it| Failure::new(Kind::Usage, method::unknown_setting(it)))?;
            return self.copy(&settings.attach(last)).await;
        }
        // If the coordinators will refuse the file, it is submitted whole, so that no part of it runs.
        let is_valid = check_change(statements.iter().map(String::as_str), keyspace).is_ok();
        for (at, statement) in statements.iter().enumerate() {
            if *strategy == Strategy::Direct || !is_valid {
                self.waiting.push(statement.clone());
                continue;
            }
            let before = &statements[..at];
            let mut plan = method::plan(self.global, keyspace, before, statement, None).await?;
            if *no_wait && !is_online {
                plan.warn_without_waiting();
                self.waiting.push(statement.clone());
                continue;
            }
            if plan.method != Method::Direct && !self.waiting.iter().all(|it| is_setting(it)) {
                // How this statement can run depends on the earlier statements, so those are run first.
                if !self.submit().await? {
                    return Ok(());
                }
                plan = method::plan(self.global, keyspace, before, statement, None).await?;
            }
            plan.check_blocking(*strategy == Strategy::Online)?;
            if !self.one(&plan).await? {
                return Ok(());
            }
        }
        if self.waiting.len() > self.settings {
            self.submit().await?;
        }
        Ok(())
    }

    /// Runs a statement by its method, or collects it for the next schema change. Returns false if it failed.
    async fn one(&mut self, plan: &method::Plan) -> anyhow::Result<bool> {
        if plan.method != Method::Online {
            self.waiting.push(plan.statement_for_mysql());
            let is_of_metadata = matches!(plan.method, Method::Instant | Method::Inplace);
            if !is_of_metadata || self.arguments.no_wait || self.submit().await? {
                return Ok(true);
            }
            let is_of_algorithm = |error: &mut String| {
                let mut codes = ALGORITHM_REFUSALS.iter();
                codes.any(|it| error.contains(&format!(": error {it}: ")))
            };
            let Some(error) = self.change.error.take_if(is_of_algorithm) else {
                return Ok(false);
            };
            output::note(&format!("MySQL cannot change only the metadata: {error}"));
            self.change.status = "done";
        }
        self.copy(&plan.for_workflow).await?;
        self.settings = self.waiting.len();
        Ok(true)
    }

    /// Submits the collected statements as one schema change. Returns false if the change failed.
    async fn submit(&mut self) -> anyhow::Result<bool> {
        let request = ApplySchemaRequest {
            keyspace: self.arguments.keyspace.clone(),
            statements: self.waiting.clone(),
            request_id: request_id(),
        };
        let mut client = self.global.client()?.patient(workflow::CHECK_PATIENCE);
        let call = client.call(request, AdminClient::apply_schema);
        let wire::ApplySchemaResponse { id, warnings, .. } =
            Progress::during("checking the tables", call).await?;
        for warning in warnings {
            output::note(&format!("warning: {warning}"));
        }
        let change = if self.arguments.no_wait {
            fetch(&mut self.client, id).await?
        } else {
            wait(&mut self.client, id, self.global.timeout_or(APPLY_TIMEOUT)).await?
        };
        (self.change.id, self.change.status, self.change.error) =
            (change.id, change.status, change.error);
        self.waiting.retain(|it| is_setting(it));
        self.settings = self.waiting.len();
        Ok(self.change.error.is_none())
    }

    async fn copy(&mut self, statement: &str) -> anyhow::Result<()> {
        let Arguments {
            keyspace,
            no_wait,
            postpone,
            ..
        } = self.arguments;
        let request = StartWorkflowRequest {
            label: String::new(),
            keyspace: keyspace.clone(),
            kind: Some(start_workflow_request::Kind::AlterTable(AlterTable::of(
                statement,
            ))),
            switch_wanted: !postpone,
            dry_run: false,
            request_id: request_id(),
        };
        let id = workflow::start(self.global, request).await?.id.to_string();
        let name = workflow::fetch(&mut self.client, &id).await?.name;
        output::note(&format!(
            "workflow {name} copies the table; `vtctl workflow cancel {name}` cancels the change"
        ));
        let is_done = |it: &Workflow| *no_wait || it.record.switched || *postpone && it.is_ready();
        if workflow::wait_settled(&mut self.client, self.global, &id, is_done)
            .await?
            .record
            .switched
        {
            // Waits until the copied rows are verified: the next statement could change the table and prevent that.
            workflow::verified(&mut self.client, self.global, &id).await?;
            output::note(&format!(
                "{name} has been altered; for a day, `vtctl workflow back {name}` reverts that"
            ));
        } else {
            self.change.status = "pending"
        }
        self.change.workflows.push(name);
        Ok(())
    }
}

fn is_setting(statement: &str) -> bool {
    matches!(
        classify(statement.as_bytes(), &LexOptions::default()).kind,
        vt_sql::Kind::Set(_)
    )
}

/// Replaces MyISAM with InnoDB in a statement, as a router does, and prints a warning.
fn as_innodb(statement: String) -> String {
    let Some(text) = with_innodb(statement.as_bytes(), &LexOptions::default()) else {
        return statement;
    };
    output::note(
        "warning: using storage engine InnoDB in place of MyISAM, whose rows would be missing from clones and backups",
    );
    String::from_utf8_lossy(&text).into_owned()
}

/// Sets the default collation of a keyspace's schemas.
pub async fn set_collation(
    client: &mut Client,
    keyspace: &str,
    collation: &str,
) -> anyhow::Result<()> {
    let request = ApplySchemaRequest {
        keyspace: keyspace.to_owned(),
        statements: vec![format!(
            "ALTER DATABASE COLLATE `{}`",
            collation.replace('`', "``")
        )],
        request_id: request_id(),
    };
    let id = client.call(request, AdminClient::apply_schema).await?.id;
    match wait(client, id, APPLY_TIMEOUT).await?.error {
        Some(error) => anyhow::bail!("{keyspace} cannot get the collation {collation}: {error}"),
        None => Ok(()),
    }
}

async fn wait(client: &mut Client, id: u64, limit: Duration) -> anyhow::Result<Change> {
    let began = Instant::now();
    let mut progress = Progress::quietly();
    loop {
        let change = fetch(client, id).await?;
        if change.status != "pending" {
            return Ok(change);
        }
        progress.step(&format!("schema change {id} is running"));
        if began.elapsed() >= limit {
            return Err(Failure::new(
                Kind::Failed,
                format!("timed out waiting for schema change {id}; it is still running"),
            )
            .next(format!(
                "`vtctl events --subject schema-change/{id}` shows when it has finished"
            ))
            .into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn fetch(client: &mut Client, id: u64) -> Result<Change, Failure> {
    let request = GetSchemaChangeRequest { id };
    let view = client.call(request, AdminClient::get_schema_change).await?;
    let change = view.change.unwrap_or_default();
    let status = match change.status() {
        wire::SchemaChangeStatus::Pending => "pending",
        wire::SchemaChangeStatus::Done => "done",
        wire::SchemaChangeStatus::Failed => "failed",
        wire::SchemaChangeStatus::Unspecified => "unknown",
    };
    Ok(Change {
        id: change.id,
        keyspace: change.keyspace,
        status,
        statements: change.statements,
        error: (status == "failed").then_some(change.error),
        workflows: Vec::new(),
    })
}

/// Reads a file, or standard input for `-`, up to the default size limit.
pub fn read_input(file: &str) -> anyhow::Result<String> {
    read_up_to(
        file,
        INPUT_MIB_MAX,
        "apply it in parts; `vtctl keyspace import` loads a dump",
    )
}

/// Reads a file or standard input, up to `mib_max` MiB. `advice` tells the user what to do with a larger input.
pub fn read_up_to(file: &str, mib_max: u64, advice: &str) -> anyhow::Result<String> {
    let mut text = String::new();
    let read = |reader: &mut dyn io::Read, text: &mut String| {
        io::Read::read_to_string(&mut io::Read::take(reader, (mib_max << 20) + 1), text)
    };
    let outcome = if file == "-" {
        read(&mut io::stdin(), &mut text)
    } else {
        fs::File::open(file).and_then(|mut opened| read(&mut opened, &mut text))
    };
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(Failure::new(Kind::Usage, format!("there is no file {file}")).into());
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            let failure = Failure::new(Kind::Usage, format!("{file} is not UTF-8"));
            return Err(failure
                .next("save it as UTF-8; `vtctl keyspace import` loads a dump")
                .into());
        }
        other => other.with_context(|| format!("cannot read {file}"))?,
    };
    if text.len() as u64 > mib_max << 20 {
        return Err(
            Failure::new(Kind::Usage, format!("{file} is larger than {mib_max} MiB"))
                .next(advice)
                .into(),
        );
    }
    Ok(unmarked(&text).to_owned())
}
