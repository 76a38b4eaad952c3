//! `vtctl host`: drains hosts for maintenance, and checks whether one can be stopped safely.

use std::time::{Duration, Instant};

use clap::{Subcommand, ValueEnum};
use serde::Serialize;
use vt_proto::wire::{HostPart, MayStopRequest, SetDrainedRequest};

use super::coordinator::group;
use crate::{
    client::{AdminClient, Client, OnCallClient, request_id},
    failure::{Failure, Kind},
    fetch::{fetch_set, fetch_tablets},
    global::Global,
    output,
    progress::Progress,
    views::{
        coordinator::{Group, Member},
        tablet::Tablet,
    },
};

/// How long to wait for primaries to leave a host. A switchover takes seconds, but a replica may need to catch up.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A coordinator that is silent for longer counts as down. The finding `coordinator-missing` uses the same limit.
const SILENT_MS: u64 = 3_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// Everything on the host
    Host,
    /// Only mysqld
    Mysqld,
    /// Only the agent, for a restart; mysqld keeps running
    Agent,
    /// Only the coordinator, for a restart
    Coordinator,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Move primaries off a host, and keep new ones away from it
    ///
    /// Each primary on the host switches over as soon as another tablet is eligible. Until then it stays primary, and
    /// `vtctl replica-set show` says what is missing. The host's tablets keep replicating and acknowledging writes. A
    /// failover promotes one of them only if there is no other candidate.
    #[command(after_help = "Example:\n  vtctl host drain db1.example --wait")]
    Drain {
        /// The host, as it appears in its tablets' addresses, or the alias of one tablet
        #[arg(value_name = "HOST|TABLET")]
        host: String,
        /// Wait until primaries on other hosts have taken over
        #[arg(long)]
        wait: bool,
        /// Refuse, with exit code 4, while this or another host of the same replica set is drained
        #[arg(long)]
        exclusive: bool,
    },
    /// Check whether a host can be stopped now without a failover and without stopping writes; exit code 4 if not
    ///
    /// The check reserves nothing. `vtctl host drain` does: with --what, the check does not count on other drained hosts.
    MayStop {
        /// What is to be stopped [default: the host, counting on other hosts even if they are drained]
        #[arg(long, value_enum)]
        what: Option<Part>,
        /// The host, as it appears in its tablets' addresses, or the alias of one tablet
        #[arg(value_name = "HOST|TABLET")]
        host: String,
    },
    /// Allow primaries on a host again
    Undrain {
        /// The host, as it appears in its tablets' addresses, or the alias of one tablet
        #[arg(value_name = "HOST|TABLET")]
        host: String,
    },
}

#[derive(Serialize)]
struct Drained {
    revision: u64,
    drained: bool,
    tablets: Vec<String>,
    /// The host's tablets that are still primary.
    primaries: Vec<String>,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let (host, drained, wait, exclusive) = match command {
        Command::Drain {
            host,
            wait,
            exclusive,
        } => (host, true, wait, exclusive),
        Command::MayStop { host, what } => return may_stop(&mut client, global, host, what).await,
        Command::Undrain { host } => (host, false, false, false),
    };
    let tablets = on_host(fetch_tablets(&mut client, String::new()).await?, &host);
    if tablets.is_empty() {
        let message = format!("{host} is neither the host nor the alias of any tablet");
        return Err(Failure::new(Kind::NotFound, message)
            .next("`vtctl tablet list -o json` shows the address of each tablet")
            .into());
    }
    let before = primaries(&mut client, &tablets).await?;
    let request = SetDrainedRequest {
        tablets: tablets.clone(),
        drained,
        exclusive,
        request_id: request_id(),
    };
    let written = client.call(request, AdminClient::set_drained).await?;
    let primaries = if wait {
        wait_until_moved(&mut client, global, &tablets, before).await?
    } else {
        primaries(&mut client, &tablets)
            .await?
            .into_iter()
            .map(|it| it.alias)
            .collect()
    };
    let answer = Drained {
        revision: written.revision,
        drained,
        tablets,
        primaries,
    };
    output::print(global.output, &answer, text)
}

/// The reason against stopping this host's coordinator.
fn objection_for_coordinator(group: &Group, host: &str) -> Result<Option<String>, Failure> {
    let is_own = |it: &Member| it.address.rsplit_once(':').is_some_and(|it| it.0 == host);
    if !group.members.iter().any(is_own) {
        return Err(
            Failure::new(Kind::NotFound, format!("no coordinator is on host {host}"))
                .next("`vtctl coordinator list` shows their addresses"),
        );
    }
    // A member that is being replaced still votes.
    let votes = |it: &&Member| matches!(it.part.as_str(), "voter" | "leaving");
    let voters = Vec::from_iter(group.members.iter().filter(votes));
    let is_up = |it: &Member| it.leader || it.last_heard_ms.is_some_and(|ms| ms <= SILENT_MS);
    let left = voters.iter().filter(|it| is_up(it) && !is_own(it)).count();
    let stops_one = voters.iter().any(|it| is_up(it) && is_own(it));
    // A group of one or two has no member to spare, so there is no better moment to wait for.
    let down = voters.iter().find(|it| !is_up(it));
    let down = down.filter(|_| stops_one && left <= voters.len() / 2);
    Ok(down.map(|it| {
        format!(
            "the coordinators would lose their majority: start or replace coordinator {} first",
            it.id
        )
    }))
}

async fn may_stop(
    client: &mut Client,
    global: &Global,
    host: String,
    what: Option<Part>,
) -> anyhow::Result<()> {
    let part = match what {
        None => Some(HostPart::Unspecified),
        Some(Part::Host) => Some(HostPart::All),
        Some(Part::Mysqld) => Some(HostPart::Mysqld),
        Some(Part::Agent) => Some(HostPart::Agent),
        Some(Part::Coordinator) => None,
    };
    let objections = match part {
        Some(part) => {
            let request = MayStopRequest {
                host: host.clone(),
                part: part.into(),
            };
            let call = client.call(request, OnCallClient::may_stop);
            call.await?.objections
        }
        None => Vec::from_iter(objection_for_coordinator(
            &group(client, false).await?,
            &host,
        )?),
    };
    let may = objections.is_empty();
    let answer = serde_json::json!({ "host": host, "may_stop": may, "objections": objections });
    output::print(global.output, &answer, |_| {
        if may {
            format!("yes: {host} may stop")
        } else {
            format!("no: {}", objections.join("\nno: "))
        }
    })?;
    anyhow::ensure!(
        may,
        Failure::new(Kind::Refused, format!("{host} must not stop now"))
    );
    Ok(())
}

fn text(answer: &Drained) -> String {
    let tablets = answer.tablets.join(", ");
    match (answer.drained, answer.primaries.is_empty()) {
        (false, _) => format!("{tablets}: no longer drained"),
        (true, true) => format!("{tablets}: drained, none is primary"),
        (true, false) => format!(
            "{tablets}: drained; still primary: {}, see `vtctl replica-set show`",
            answer.primaries.join(", ")
        ),
    }
}

/// The aliases of the tablets on a host. `host` may also be the alias of a single tablet.
fn on_host(tablets: Vec<Tablet>, host: &str) -> Vec<String> {
    let is_there = |tablet: &Tablet| {
        let address = tablet.mysql.as_deref();
        let at = address.and_then(|address| address.rsplit_once(':'));
        tablet.alias == host || at.is_some_and(|(at, _)| at == host)
    };
    let there = tablets.into_iter().filter(is_there);
    there.map(|tablet| tablet.alias).collect()
}

async fn primaries(client: &mut Client, aliases: &[String]) -> Result<Vec<Tablet>, Failure> {
    let mut tablets = fetch_tablets(client, String::new()).await?;
    tablets.retain(|tablet| tablet.role == "primary" && aliases.contains(&tablet.alias));
    Ok(tablets)
}

/// Waits until none of these tablets is primary, showing what is in the way. On success the returned list is empty.
async fn wait_until_moved(
    client: &mut Client,
    global: &Global,
    aliases: &[String],
    mut left: Vec<Tablet>,
) -> anyhow::Result<Vec<String>> {
    let deadline = Instant::now() + global.timeout_or(DRAIN_TIMEOUT);
    let mut progress = Progress::quietly();
    loop {
        if left.is_empty() {
            left = primaries(client, aliases).await?;
        }
        let Some(first) = left.last() else {
            return Ok(Vec::new());
        };
        let set = fetch_set(client, &first.replica_set).await?;
        if set.serving && set.primary.as_ref().is_some_and(|it| !aliases.contains(it)) {
            left.pop();
            continue;
        }
        let why = set.blocked.unwrap_or_else(|| set.phase.to_owned());
        let text = format!(
            "{} of {} tablets are still primary; {}: {why}",
            left.len(),
            aliases.len(),
            first.alias
        );
        if Instant::now() >= deadline {
            return Err(Failure::new(Kind::Failed, text)
                .next("the host stays drained, and its primaries switch over as soon as possible; `vtctl host undrain` cancels the drain")
                .into());
        }
        progress.step(&text);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::tablet::tests::replica;

    #[test]
    fn a_host_is_selected_by_its_name_or_by_the_alias_of_a_tablet() {
        let at = |alias: &str, host: &str| {
            let mut view = replica(alias);
            let mysql = view.tablet.as_mut().unwrap().mysql.as_mut().unwrap();
            mysql.host = host.to_owned();
            Tablet::from(view)
        };
        let tablets = || {
            vec![
                at("zone1-100", "db1"),
                at("zone1-101", "db1"),
                at("zone1-102", "db10"),
            ]
        };
        assert_eq!(on_host(tablets(), "db1"), ["zone1-100", "zone1-101"]);
        assert_eq!(on_host(tablets(), "zone1-102"), ["zone1-102"]);
        assert!(on_host(tablets(), "db").is_empty());
    }

    #[test]
    fn a_coordinator_may_restart_unless_that_costs_the_majority() {
        let may = |silences_ms: &[u64]| {
            let member = |(index, ms): (usize, &u64)| Member {
                address: format!("c{index}:1"),
                part: "voter".to_owned(),
                last_heard_ms: Some(*ms),
                ..Member::default()
            };
            let members = silences_ms.iter().enumerate().map(member).collect();
            let group = Group {
                members,
                ..Group::default()
            };
            assert!(objection_for_coordinator(&group, "elsewhere").is_err());
            let may = |it: &usize| objection_for_coordinator(&group, &format!("c{it}")) == Ok(None);
            Vec::from_iter((0..silences_ms.len()).filter(may))
        };
        assert_eq!(
            [may(&[0]), may(&[0, 0, 0]), may(&[0, 0, 9_000])],
            [vec![0], vec![0, 1, 2], vec![2]]
        );
        assert_eq!(may(&[0, 0, 0, 0, 9_000]).len(), 5);
    }
}
