//! `vtctl restore`: shows the plan, starts the restore, waits for it.

use chrono::Utc;
use clap::{Args, Subcommand};
use serde::Serialize;
use vt_proto::{
    gtid::GtidSet,
    wire::{
        self, CancelRestoreRequest, PlanRestoreRequest, RestorePlan, RestoreState, RestoreTarget,
        SideCopy, StartRestoreRequest, plan_restore_request::Moment, restore_target::What,
    },
};

use super::{
    Written,
    backup::{WAIT, fetch, follow},
};
use crate::{
    client::{BackupsClient, request_id},
    failure::{Failure, Kind},
    global::Global,
    keyspace_argument::{KeyspaceArgument, with_tables},
    output::{self, Format},
    progress::Progress,
    views::backup::{Restore, plan::Plan},
    when,
};

mod cluster;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Restore tables into a new keyspace beside the live one
    #[command(
        after_help = "Example:\n  vtctl restore table shop.orders --as rescue --find 'DROP TABLE orders'"
    )]
    Table {
        /// The tables to restore, all of one keyspace
        #[arg(required = true, value_name = "KEYSPACE.TABLE")]
        tables: Vec<String>,
        /// The keyspace of the tables; their names then need no KEYSPACE. prefix
        #[arg(long)]
        keyspace: Option<String>,
        #[command(flatten)]
        side: Side,
    },
    /// Restore all tables of a keyspace into a new keyspace beside it
    #[command(
        after_help = "Example:\n  vtctl restore keyspace shop --as shop_tuesday --to '2026-01-27 18:00'"
    )]
    Keyspace {
        #[command(flatten)]
        keyspace: KeyspaceArgument,
        #[command(flatten)]
        side: Side,
    },
    /// Restore a replica's data from the store; it then catches up with the primary
    Tablet(Tablet),
    /// Restore a whole replica set from the store
    #[command(
        after_help = "Example:\n  vtctl restore replica-set main --to '15m ago' --replace --dry-run"
    )]
    ReplicaSet {
        /// The replica set
        replica_set: String,
        /// Replace the tablets' current data, which is moved aside on their hosts; later writes are no longer served
        #[arg(long)]
        replace: bool,
        /// Delete the tablets that do not answer; power off their hosts first
        #[arg(long)]
        accept_loss: bool,
        /// Restore it although a keyspace also uses other replica sets; restore those to the same time next
        #[arg(long)]
        accept_partial_keyspaces: bool,
        #[command(flatten)]
        how: How,
    },
    /// Restore the topology and every replica set onto empty hosts
    Cluster(cluster::Arguments),
    /// List the recent restores
    List,
    /// Cancel a restore that is in progress
    Cancel {
        /// The restore's id, as `vtctl restore list` shows it
        id: String,
    },
}

#[derive(Debug, Args)]
pub struct Side {
    /// The name of the new keyspace
    #[arg(long = "as", value_name = "KEYSPACE")]
    into: String,
    #[command(flatten)]
    how: How,
}

#[derive(Debug, Args)]
pub struct Tablet {
    /// The tablet's alias, as in zone1-100
    alias: String,
    /// Replace the tablet's current data, which is moved aside on its host
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    how: How,
}

#[derive(Debug, Default, Args)]
pub struct How {
    /// The point to restore to: latest, a time in UTC ('2026-01-31 13:30:00', '15m ago'), a GTID set, or backup (apply
    /// no binary log) [default: latest; with --backup: backup]
    #[arg(long, group = "moment", value_name = "MOMENT", aliases = ["restore-to-pos", "restore-to-timestamp", "snapshot-timestamp"])]
    to: Option<String>,
    /// Stop before this transaction
    #[arg(long, group = "moment", value_name = "GTID")]
    before: Option<String>,
    /// Stop before the newest DDL statement that contains this text
    #[arg(long, group = "moment", value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    find: Option<String>,
    /// Start from this backup [default: the newest from which the target point can be reached]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Go on even if a transaction across replica sets may be restored only in part
    #[arg(long)]
    accept_partial_commits: bool,
    /// Show the plan, and restore nothing
    #[arg(long)]
    dry_run: bool,
    /// Return once the restore has started
    #[arg(long)]
    no_wait: bool,
    #[arg(skip)]
    with_all_replica_sets: bool,
}

impl How {
    /// The point to restore to, from the options. `None` means the latest state.
    fn moment(&self) -> Result<Option<Moment>, Failure> {
        let Some(to) = self.to.as_deref() else {
            let alone = self.backup.as_ref().map(|_| Moment::BackupAlone(true));
            return Ok(self
                .before
                .clone()
                .map(Moment::BeforeGtid)
                .or(self.find.clone().map(Moment::Find))
                .or(alone));
        };
        // Vitess prefixes a GTID position with `MySQL56/`, so that prefix is accepted.
        let gtids = to.trim_start_matches("MySQL56/").parse::<GtidSet>();
        match (to, when::moment_us(to, Utc::now()), gtids) {
            ("latest", ..) => Ok(None),
            ("backup", ..) => Ok(Some(Moment::BackupAlone(true))),
            (_, Some(time_us), _) => Ok(Some(Moment::TimeUs(time_us))),
            (.., Ok(set)) if set.count() > 1 => Ok(Some(Moment::GtidSet(set.to_string()))),
            _ => Err(Failure::new(Kind::Usage, format!("--to '{to}' is neither a time nor a GTID set"))
                .next("write '2026-01-31 13:30:00' (UTC), '2026-01-31 14:30:00 +0100', '15m ago' or UUID:1-500; for one GTID use --before")),
        }
    }
}

#[derive(Debug, Default, Serialize)]
struct RestoreSummary {
    plans: Vec<Plan>,
    restores: Vec<Restore>,
}

impl Command {
    fn accepts_partial_keyspaces(&self) -> bool {
        matches!(
            self,
            Self::ReplicaSet {
                accept_partial_keyspaces: true,
                ..
            }
        )
    }
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let accept_partial_keyspaces = command.accepts_partial_keyspaces();
    let target = |what, replace, accept_loss| RestoreTarget {
        what: Some(what),
        replace,
        accept_loss,
        accept_partial_keyspaces,
    };
    let beside = |(keyspace, tables), side: Side| {
        (
            target(
                What::Side(SideCopy {
                    keyspace,
                    into: side.into,
                    tables,
                }),
                false,
                false,
            ),
            side.how,
        )
    };
    let (target, how) = match command {
        Command::Table {
            tables,
            keyspace,
            side,
        } => beside(with_tables(&tables, keyspace)?, side),
        Command::Keyspace { keyspace, side } => beside((keyspace.name()?, Vec::new()), side),
        Command::Tablet(it) if !matches!(it.how.moment()?, None | Some(Moment::BackupAlone(_))) => {
            let failure = Failure::new(
                Kind::Usage,
                "a tablet always catches up with its primary, so it cannot be restored to an earlier point in time",
            );
            return Err(failure
                .next("use `vtctl restore keyspace NAME --as NEW --to MOMENT` to read earlier data")
                .into());
        }
        Command::Tablet(it) => (target(What::Tablet(it.alias), it.replace, false), it.how),
        Command::ReplicaSet {
            replica_set,
            replace,
            accept_loss,
            how,
            ..
        } => (
            target(What::ReplicaSet(replica_set), replace, accept_loss),
            how,
        ),
        Command::Cluster(arguments) => return Box::pin(cluster::run(arguments, global)).await,
        Command::List => return list(global).await,
        Command::Cancel { id } => return cancel(id, global).await,
    };
    let plans = Progress::during(
        "searching the binary log archive",
        plan(&target, &how, global),
    )
    .await?;
    let mut outcome = RestoreSummary::default();
    outcome.show(&plans, global)?;
    if !how.dry_run {
        let id = start(target, plans, global).await?;
        outcome.follow(&id, !how.no_wait, global).await?;
    }
    output::print(global.output, &outcome, RestoreSummary::text)
}

async fn list(global: &Global) -> anyhow::Result<()> {
    let sets = fetch(&mut global.client()?, None).await?.sets;
    let restores = sets.into_iter().flat_map(|it| it.restores);
    let all: Vec<Restore> = restores.map(Into::into).collect();
    output::print(global.output, &all, |all| Restore::table(all))
}

async fn cancel(id: String, global: &Global) -> anyhow::Result<()> {
    let request = CancelRestoreRequest {
        request_id: request_id(),
        id: id.clone(),
    };
    let revision = global
        .client()?
        .call(request, BackupsClient::cancel_restore)
        .await?
        .revision;
    output::print(global.output, &Written { revision }, |_| {
        format!("{id} is cancelled")
    })
}

async fn plan(
    target: &RestoreTarget,
    how: &How,
    global: &Global,
) -> anyhow::Result<Vec<RestorePlan>> {
    let request = PlanRestoreRequest {
        target: Some(target.clone()),
        moment: how.moment()?,
        backup: how.backup.clone().unwrap_or_default(),
        with_all_replica_sets: how.with_all_replica_sets,
        accept_partial_commits: how.accept_partial_commits,
    };
    let mut client = global.client()?.patient(global.timeout_or(WAIT));
    Ok(client
        .call(request, BackupsClient::plan_restore)
        .await?
        .plans)
}

async fn start(
    target: RestoreTarget,
    plans: Vec<RestorePlan>,
    global: &Global,
) -> anyhow::Result<String> {
    let request = StartRestoreRequest {
        request_id: request_id(),
        target: Some(target),
        plans,
    };
    let mut client = global.client()?.patient(global.timeout_or(WAIT));
    Ok(client.call(request, BackupsClient::start_restore).await?.id)
}

impl RestoreSummary {
    /// Prints the plans now for table output, before the restore begins. JSON output includes them at the end.
    fn show(&mut self, plans: &[RestorePlan], global: &Global) -> anyhow::Result<()> {
        let mut plans: Vec<Plan> = plans.iter().cloned().map(Plan::of).collect();
        if global.output == Format::Table {
            output::print_text(&output::paragraphs(&plans, Plan::text))?;
        }
        self.plans.append(&mut plans);
        Ok(())
    }

    async fn follow(&mut self, id: &str, waits: bool, global: &Global) -> anyhow::Result<()> {
        let is_awaited = |it: &wire::Restore| {
            waits
                && it.id == id
                && matches!(it.state(), RestoreState::Running | RestoreState::Installing)
        };
        let sets = follow(id, global, |set| set.restores.iter().any(is_awaited)).await?;
        for restore in sets
            .into_iter()
            .flat_map(|it| it.restores)
            .filter(|it| it.id == id)
        {
            if let Some(error) = &restore.error {
                let next = restore.side.map(|it| format!("try again, or remove the new keyspace with `vtctl keyspace delete {} --force`", it.into));
                return Err(
                    Failure::new(Kind::Failed, format!("{id} has failed: {error}"))
                        .next(next.unwrap_or_default())
                        .into(),
                );
            }
            self.restores.push(restore.into());
        }
        Ok(())
    }

    fn text(&self) -> String {
        let line = |it: &Restore| match (&it.restored, it.kind.as_str()) {
            (None, _) => format!(
                "{} has started on replica set {}: see `vtctl restore list`",
                it.id, it.replica_set
            ),
            (Some(found), "keyspace") => format!(
                "restored {} rows into {}, from replica set {}",
                found.rows,
                it.target(),
                it.replica_set
            ),
            (Some(_), _) => format!(
                "restored {}; the previous data directories are kept as *.before-{}",
                it.target(),
                it.id
            ),
        };
        if self.restores.is_empty() {
            "nothing was restored".to_owned()
        } else {
            self.restores
                .iter()
                .map(line)
                .collect::<Vec<_>>()
                .join("\n")
        }
    }
}
