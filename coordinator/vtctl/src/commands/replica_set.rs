//! `vtctl replica-set`: shows replica sets, and runs switchovers and changes of the durability policy.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::Subcommand;
use serde::Serialize;
use vt_proto::wire::{SetDurabilityRequest, SetPreferredCellRequest, SwitchoverRequest};

use crate::{
    client::{AdminClient, Client, OnCallClient, request_id},
    failure::{Failure, Kind},
    fetch::{fetch_set, fetch_sets},
    global::Global,
    output::{self, duration_text},
    progress::Progress,
    views::replica_set::{ReplicaSet, summary},
};

mod check;
mod delete;
mod follow;
mod old_server;
mod way_back;

/// How long to wait for a switchover. It normally takes seconds, and a failed one is rolled back before this time.
const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for a new durability policy. The replicas that are to acknowledge must catch up first.
const DURABILITY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the replica sets
    List,
    /// Show a replica set: its epoch, phase, primary, and the state of each tablet
    Show {
        /// The replica set
        name: String,
        /// Also ask the old server of a way back for its lag, with the password in this file's first line
        #[arg(long, value_name = "FILE")]
        source_password_file: Option<PathBuf>,
        /// Verify the source server's certificate and host name by the CAs in this PEM file
        #[arg(long, value_name = "FILE", requires = "source_password_file")]
        source_ca: Option<PathBuf>,
    },
    /// Compare the rows of every replica with the primary's, while applications keep writing
    ///
    /// Exits with 1 if rows differ or could not be compared. The agents do the work, and go on if this command is
    /// interrupted. They also check by themselves, slowly, about once a week.
    Check(check::Arguments),
    /// Make a new replica set replicate from an existing MySQL server, starting from a CLONE or a dump
    ///
    /// Each database becomes a keyspace, which applications cannot use until `vtctl replica-set open`. After an
    /// interruption, run the same command again. An ordinary replica set needs no command: it exists as soon as its
    /// agents run.
    Create(Box<follow::Arguments>),
    /// Finish a migration: catch up with the source server, which must be read-only, then serve its databases
    Open(way_back::OpenArguments),
    /// Go back to the source server of a migration, without a lost write; needs `open --replicate-back`
    ///
    /// Makes the keyspaces read-only, waits until the old server has their last transaction, and prints the statements
    /// that make it writable.
    Return(way_back::ReturnArguments),
    /// Give up the way back to the source server of a migration, which then gets no more changes
    Stay {
        /// The replica set
        name: String,
    },
    /// Cancel a migration, before `open` or after `return`: remove its keyspaces from the topology; the source server is
    /// not changed
    Forget {
        /// The replica set
        name: String,
    },
    /// Remove a replica set that has no shards, with its tablets
    ///
    /// Stop its agents first, unless their hosts are gone. Its backups are kept, so keyspaces can still be restored to
    /// the times when it had their shards.
    #[command(after_help = "Example:\n  vtctl replica-set delete old")]
    Delete {
        /// The replica set
        name: String,
    },
    /// Make another tablet the primary; no write is lost, and statements are held briefly
    ///
    /// Waits for the result. A switchover that cannot finish is rolled back, and the old primary accepts writes again.
    #[command(after_help = "Example:\n  vtctl replica-set switchover main --to zone1-101")]
    Switchover {
        /// The replica set
        name: String,
        /// The new primary [default: the best replica]
        #[arg(long, value_name = "ALIAS")]
        to: Option<String>,
        /// Return once the switchover has started
        #[arg(long)]
        no_wait: bool,
    },
    /// Set the cell in which the primary should be; `vtctl cluster balance` moves it there
    #[command(after_help = "Example:\n  vtctl replica-set set main --prefer-cell zone1")]
    Set {
        /// The replica set
        name: String,
        /// Switchovers and failovers choose a tablet in this cell if they can
        #[arg(long, value_name = "CELL", required_unless_present = "no_preferred_cell", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        prefer_cell: Option<String>,
        /// Prefer no cell
        #[arg(long, conflicts_with = "prefer_cell")]
        no_preferred_cell: bool,
    },
    /// Set how many replicas must acknowledge each write, and from which cells
    ///
    /// A lower number takes effect at once. A higher number takes effect as soon as that many replicas have
    /// acknowledged a write; the command waits for that.
    #[command(
        after_help = "Examples:\n  vtctl replica-set durability main --acks 2\n  vtctl replica-set durability main --cross-cell"
    )]
    Durability {
        /// The replica set
        name: String,
        /// The number of replicas that must receive each write before the client gets its OK
        #[arg(long, value_name = "N", required_unless_present_any = ["cross_cell", "any_cell"])]
        acks: Option<u32>,
        /// Only replicas outside the primary's cell may acknowledge writes
        #[arg(long, conflicts_with = "any_cell")]
        cross_cell: bool,
        /// Replicas in any cell may acknowledge writes
        #[arg(long)]
        any_cell: bool,
        /// Return once the change is recorded, without waiting for it to take effect
        #[arg(long)]
        no_wait: bool,
    },
}

#[derive(Serialize)]
struct Durability {
    replica_set: String,
    durability: String,
    acks: u32,
}

#[derive(Serialize)]
pub(super) struct Switched {
    replica_set: String,
    from: Option<String>,
    to: Option<String>,
    epoch: u64,
    duration_ms: u64,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    match command {
        Command::List => {
            let mut sets = fetch_sets(&mut client, "").await?;
            super::status::add_findings(&mut client, &mut sets).await;
            output::print(global.output, &sets, |sets| summary(sets))
        }
        Command::Show {
            name,
            source_password_file,
            source_ca,
        } => {
            let mut set = fetch_set(&mut client, &name).await?;
            if let Some((way, file)) = set.way_back.as_mut().zip(source_password_file) {
                way_back::add_lag(way, file, source_ca).await?;
            }
            set.findings = super::status::beside(&mut client, Some(name)).await;
            output::print(global.output, &set, ReplicaSet::text)
        }
        Command::Check(arguments) => check::run(&arguments, &mut client, global).await,
        Command::Create(arguments) => follow::create(&arguments, &mut client, global).await,
        Command::Open(arguments) => way_back::open(&arguments, &mut client, global).await,
        Command::Return(arguments) => way_back::go_back(&arguments, &mut client, global).await,
        Command::Stay { name } => way_back::stay(&name, &mut client, global).await,
        Command::Forget { name } => follow::forget(&name, &mut client, global).await,
        Command::Delete { name } => delete::run(name, &mut client, global).await,
        Command::Switchover { name, to, no_wait } => {
            switchover(&mut client, global, name, to, no_wait).await
        }
        Command::Set {
            name, prefer_cell, ..
        } => prefer(&mut client, global, name, prefer_cell).await,
        Command::Durability {
            name,
            acks,
            cross_cell,
            any_cell,
            no_wait,
        } => {
            let request = SetDurabilityRequest {
                replica_set: name,
                acks,
                cross_cell: (cross_cell || any_cell).then_some(cross_cell),
                request_id: request_id(),
            };
            durability(&mut client, global, request, no_wait).await
        }
    }
}

async fn prefer(
    client: &mut Client,
    global: &Global,
    name: String,
    cell: Option<String>,
) -> anyhow::Result<()> {
    let request = SetPreferredCellRequest {
        replica_set: name.clone(),
        cell: cell.clone().unwrap_or_default(),
        request_id: request_id(),
    };
    let revision = client
        .call(request, OnCallClient::set_preferred_cell)
        .await?
        .revision;
    output::print(
        global.output,
        &super::Written { revision },
        |_| match &cell {
            Some(cell) => format!(
                "{name} prefers cell {cell}; `vtctl cluster balance` moves its primary there"
            ),
            None => format!("{name} prefers no cell"),
        },
    )
}

async fn switchover(
    client: &mut Client,
    global: &Global,
    name: String,
    to: Option<String>,
    no_wait: bool,
) -> anyhow::Result<()> {
    if no_wait {
        let (_, revision) = begin_switchover(client, &name, to).await?;
        return output::print(global.output, &super::Written { revision }, |_| {
            format!("the switchover of {name} has started")
        });
    }
    let switched = switch_over(client, global, &name, to).await?;
    output::print(global.output, &switched, |it| {
        let to = output::or_dash(it.to.as_ref());
        format!(
            "primary of {} is {to}, epoch {}, after {}",
            it.replica_set,
            it.epoch,
            duration_text(it.duration_ms)
        )
    })
}

/// Returns the replica set as it was before, and the revision of the request.
async fn begin_switchover(
    client: &mut Client,
    name: &str,
    to: Option<String>,
) -> Result<(ReplicaSet, u64), Failure> {
    let before = fetch_set(client, name).await?;
    let request = SwitchoverRequest {
        replica_set: name.to_owned(),
        candidate: to.unwrap_or_default(),
        request_id: request_id(),
    };
    let written = client.call(request, AdminClient::switchover).await?;
    Ok((before, written.revision))
}

/// Returns when the new primary accepts writes.
pub(super) async fn switch_over(
    client: &mut Client,
    global: &Global,
    name: &str,
    to: Option<String>,
) -> Result<Switched, Failure> {
    let began = Instant::now();
    let (before, revision) = begin_switchover(client, name, to).await?;
    let deadline = began + global.timeout_or(SWITCHOVER_TIMEOUT);
    let mut progress = Progress::quietly();
    let after = loop {
        let set = fetch_set(client, name).await?;
        match outcome(&before, &set, revision) {
            SwitchoverState::Done => break set,
            SwitchoverState::Waiting(text) => progress.step(&text),
            SwitchoverState::TakenBack(why) => {
                return Err(Failure::new(Kind::Refused, why).next(format!(
                    "`vtctl events --subject replica-set/{name}` says why"
                )));
            }
        }
        if Instant::now() >= deadline {
            return Err(Failure::new(
                Kind::Failed,
                format!("timed out waiting for the switchover of {name}; it is still in progress"),
            )
            .next(format!("`vtctl replica-set show {name}` shows the cause")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    Ok(Switched {
        replica_set: name.to_owned(),
        from: before.primary,
        to: after.primary,
        epoch: after.epoch,
        duration_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
    })
}

/// Requests a durability policy and reports the outcome. The coordinators abandon a stricter one that cannot be met.
async fn durability(
    client: &mut Client,
    global: &Global,
    request: SetDurabilityRequest,
    no_wait: bool,
) -> anyhow::Result<()> {
    let name = request.replica_set.clone();
    let wanted = request.acks;
    let began = Instant::now();
    client.call(request, AdminClient::set_durability).await?;
    let deadline = began + global.timeout_or(DURABILITY_TIMEOUT);
    let mut progress = Progress::quietly();
    let set = loop {
        let set = fetch_set(client, &name).await?;
        if no_wait || set.raising.is_none() {
            break set;
        }
        let next = format!("`vtctl replica-set show {name}` shows the cause");
        if Instant::now() >= deadline {
            let what = format!(
                "timed out waiting for the durability policy of {name} to take effect: {}",
                set.durability
            );
            return Err(Failure::new(Kind::Failed, what).next(next).into());
        }
        progress.step(set.blocked.as_deref().unwrap_or(&set.durability));
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    drop(progress);
    if wanted.is_some_and(|wanted| wanted != set.acks) && !no_wait {
        let what = format!(
            "the durability policy of {name} was not changed: {}",
            set.durability
        );
        let next = format!("`vtctl events --subject replica-set/{name}` says why");
        return Err(Failure::new(Kind::Refused, what).next(next).into());
    }
    let kept = Durability {
        replica_set: name,
        durability: set.durability,
        acks: set.acks,
    };
    output::print(global.output, &kept, |it| {
        format!("durability of {} is {}", it.replica_set, it.durability)
    })
}

#[derive(Debug, PartialEq, Eq)]
enum SwitchoverState {
    Done,
    Waiting(String),
    TakenBack(String),
}

fn outcome(before: &ReplicaSet, now: &ReplicaSet, written_at: u64) -> SwitchoverState {
    let primary = output::or_dash(now.primary.as_ref());
    let stable = now.phase == "stable";
    if now.epoch > before.epoch && stable && now.serving {
        return SwitchoverState::Done;
    }
    if now.epoch == before.epoch && stable && now.revision > written_at {
        return SwitchoverState::TakenBack(format!(
            "the switchover of {} was rolled back; {primary} is still the primary",
            now.name
        ));
    }
    let why = now
        .blocked
        .as_ref()
        .map_or_else(String::new, |why| format!(": {why}"));
    SwitchoverState::Waiting(format!(
        "epoch {}, {}, primary {primary}{why}",
        now.epoch, now.phase
    ))
}

#[cfg(test)]
mod tests {
    use vt_proto::wire;

    use super::*;

    fn set(epoch: u64, phase: wire::phase::Phase, serving: bool, revision: u64) -> ReplicaSet {
        ReplicaSet::from(wire::ReplicaSetView {
            replica_set: Some(wire::ReplicaSet {
                name: "main".to_owned(),
                epoch,
                phase: Some(wire::Phase { phase: Some(phase) }),
                ..wire::ReplicaSet::default()
            }),
            revision,
            serving,
            ..wire::ReplicaSetView::default()
        })
    }

    #[test]
    fn the_outcome_of_a_switchover_is_derived_from_the_replica_sets_record() {
        use wire::phase::Phase;
        let stable = || Phase::Stable(wire::Stable {});
        let switching = Phase::Switching(wire::Switching {
            candidate: "zone1-1".to_owned(),
            holds: true,
        });
        let establishing = Phase::Establishing(wire::Establishing {});
        let before = set(3, stable(), true, 10);
        let verdict = |now: ReplicaSet| match outcome(&before, &now, 11) {
            SwitchoverState::Done => "done",
            SwitchoverState::Waiting(_) => "waiting",
            SwitchoverState::TakenBack(_) => "taken back",
        };
        assert_eq!(verdict(set(3, switching, true, 11)), "waiting");
        assert_eq!(verdict(set(4, establishing, false, 12)), "waiting");
        assert_eq!(verdict(set(4, stable(), false, 13)), "waiting");
        assert_eq!(verdict(set(4, stable(), true, 13)), "done");
        assert_eq!(verdict(set(3, stable(), true, 12)), "taken back");
    }
}
