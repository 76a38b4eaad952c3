//! `vtctl topology`: exports, validates and watches the records that the coordinators store.

use std::{path::PathBuf, time::Duration};

use anyhow::Context as _;
use clap::Subcommand;
use prost::Message as _;
use serde::Serialize;
use vt_proto::wire::{
    ReadRecordsRequest, Record, RecordsUpdate, WatchRecordsRequest, record_key::Key,
    records_client::RecordsClient,
};

use super::schema::read_up_to;
use crate::{
    client::Client,
    failure::{Failure, Kind},
    global::Global,
    output::{self, Format},
    topology::{
        Topology,
        check::{Mistake, check},
    },
};

/// The size limit for reading an export. It is large because an export contains the vschemas of all keyspaces.
const EXPORT_MIB_MAX: u64 = 64;
/// The pause after a watch stream breaks, before the watch resumes at another coordinator.
const RESUME_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Print every record as YAML, sorted so that two exports can be compared
    Export {
        /// Write to this file instead; it is replaced atomically
        #[arg(long, value_name = "FILE")]
        output_file: Option<PathBuf>,
    },
    /// Check the topology, or an export of it, for inconsistencies
    Validate {
        /// A file from `vtctl topology export`, or - for standard input [default: the live topology]
        file: Option<String>,
    },
    /// Print records as they change
    Watch {
        /// Only records of these kinds, as in keyspace,replica-set
        #[arg(long, value_delimiter = ',')]
        kinds: Vec<String>,
        /// Print only the changes after this revision, instead of starting with all records
        #[arg(long, value_name = "REVISION", default_value_t = 0)]
        after: u64,
    },
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    match command {
        Command::Export { output_file } => {
            let topology = live(global).await?;
            let text = match global.output {
                Format::Table => serde_saphyr::to_string(&topology)
                    .context("cannot format the topology as YAML")?,
                Format::Json => serde_json::to_string_pretty(&topology)
                    .context("cannot format the topology as JSON")?,
            };
            match output_file {
                None => output::print_text(&text),
                Some(path) => crate::disk::write(&path, 0o666, &text),
            }
        }
        Command::Validate { file } => validate(file, global).await,
        Command::Watch { kinds, after } => watch(kinds, after, global).await,
    }
}

async fn live(global: &Global) -> Result<Topology, anyhow::Error> {
    let mut client = global.client()?;
    let answer = client
        .call(ReadRecordsRequest::default(), RecordsClient::read)
        .await?;
    Ok(Topology::of(answer))
}

/// The result of `vtctl topology validate`.
#[derive(Debug, Serialize)]
struct Verdict {
    source: String,
    revision: u64,
    mistakes: Vec<Mistake>,
}

async fn validate(file: Option<String>, global: &Global) -> anyhow::Result<()> {
    let (source, topology) = match file {
        None => ("the live topology".to_owned(), live(global).await?),
        Some(file) => {
            let topology = read(&file)?;
            (file, topology)
        }
    };
    let verdict = Verdict {
        source,
        revision: topology.revision,
        mistakes: check(&topology),
    };
    output::print(global.output, &verdict, Verdict::text)?;
    if verdict.mistakes.is_empty() {
        return Ok(());
    }
    let count = verdict.mistakes.len();
    let message = format!("{} is invalid: {count} errors", verdict.source);
    Err(Failure::new(Kind::Refused, message).into())
}

fn read(file: &str) -> anyhow::Result<Topology> {
    let text = read_up_to(
        file,
        EXPORT_MIB_MAX,
        "check the live topology instead, without a file",
    )?;
    crate::topology::parse(&text).map_err(|error| {
        Failure::new(Kind::Usage, format!("{file}: {error}"))
            .next("use the format that `vtctl topology export` prints")
            .into()
    })
}

impl Verdict {
    fn text(&self) -> String {
        if self.mistakes.is_empty() {
            return format!("{} is valid at revision {}", self.source, self.revision);
        }
        let line = |mistake: &Mistake| format!("{}: {}", mistake.path, mistake.what);
        self.mistakes
            .iter()
            .map(line)
            .collect::<Vec<_>>()
            .join("\n")
    }
}

/// One output line of `vtctl topology watch`.
#[derive(Debug, Serialize)]
struct Change {
    revision: u64,
    /// Whether the line shows a record of the initial state, or a later change or deletion.
    what: &'static str,
    key: String,
}

async fn watch(kinds: Vec<String>, after: u64, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let mut request = WatchRecordsRequest {
        cluster_id: String::new(),
        after_revision: after,
        kinds,
    };
    loop {
        let broken = follow(&mut client, &mut request, global.output).await?;
        output::note(&format!(
            "the watch was interrupted; reconnecting: {broken}"
        ));
        tokio::time::sleep(RESUME_PAUSE).await;
    }
}

/// Prints updates until the stream breaks. It keeps the last revision in `request`, so that the watch can resume.
async fn follow(
    client: &mut Client,
    request: &mut WatchRecordsRequest,
    format: Format,
) -> anyhow::Result<String> {
    let mut updates = client.call(request.clone(), RecordsClient::watch).await?;
    loop {
        match updates.message().await {
            Ok(Some(update)) => {
                print(&update, format)?;
                // The revision advances only when the last part of a full state has arrived.
                if !update.more {
                    request.after_revision = update.revision;
                }
            }
            Ok(None) => return Ok("the coordinator closed the stream".to_owned()),
            Err(status) => return Ok(status.message().to_owned()),
        }
    }
}

fn print(update: &RecordsUpdate, format: Format) -> anyhow::Result<()> {
    for bytes in &update.changes {
        let record = Record::decode(bytes.clone())
            .context("cannot decode an update from the coordinator")?;
        let change = Change {
            revision: record.revision,
            what: match (&record.value, update.full) {
                (None, _) => "deleted",
                (Some(_), true) => "is",
                (Some(_), false) => "changed",
            },
            key: key_text(record.key.and_then(|key| key.key)),
        };
        match format {
            Format::Table => output::print_text(&format!(
                "{:>8}  {:7}  {}",
                change.revision, change.what, change.key
            ))?,
            // One JSON object per line, because the output never ends.
            Format::Json => output::print_text(&serde_json::to_string(&change)?)?,
        }
    }
    Ok(())
}

fn key_text(key: Option<Key>) -> String {
    match key {
        None => "a record of a kind that this version does not know".to_owned(),
        Some(Key::Cell(name)) => format!("cell/{name}"),
        Some(Key::Keyspace(name)) => format!("keyspace/{name}"),
        Some(Key::Shard(key)) => format!("shard/{}/{}", key.keyspace, key.range),
        Some(Key::ReplicaSet(name)) => format!("replica-set/{name}"),
        Some(Key::Tablet(alias)) => format!("tablet/{alias}"),
        Some(Key::VschemaTable(key)) => format!("vschema/{}/{}", key.keyspace, key.table),
        Some(Key::SchemaChange(id)) => format!("schema-change/{id}"),
        Some(Key::Coordinator(id)) => format!("coordinator/{id}"),
        Some(Key::Drain(tablet)) => format!("drain/{tablet}"),
        Some(Key::Hold(set)) => format!("hold/{set}"),
        Some(Key::Workflow(id)) => format!("workflow/{id}"),
        Some(Key::WayBack(set)) => format!("way-back/{set}"),
        Some(Key::Revocation(id)) => format!("revocation/{id}"),
        Some(Key::QueryRule(id)) => format!("query-rule/{id}"),
        Some(Key::CellPolicy(cell)) => format!("cell-policy/{cell}"),
        Some(Key::PreferredCell(set)) => format!("preferred-cell/{set}"),
        Some(Key::Follow(set)) => format!("follow/{set}"),
        Some(Key::User(name)) => format!("user/{name}"),
        Some(Key::Store(name)) => format!("store/{name}"),
        Some(Key::BackupPolicy(set)) => format!("backup-policy/{set}"),
        Some(Key::Backup(key)) => format!("backup/{}/{}", key.replica_set, key.id),
        Some(Key::Restore(key)) => format!("restore/{}/{}", key.replica_set, key.id),
    }
}
