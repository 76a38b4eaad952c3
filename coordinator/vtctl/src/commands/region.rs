//! `vtctl region`: moves the primaries to a standby region, and takes a lost region back.

use std::time::{Duration, Instant};

use clap::Subcommand;
use vt_proto::audit::FindingId;
use vt_proto::wire::{
    ListReplicaSetsRequest, ListTornCommitsRequest, LossPreview, MoveToRegionRequest,
    PreviewLossRequest, RejoinRegionRequest, ReleaseTabletRequest, ReleasedTablet, ReplicaSet,
    TornCommits,
};

use super::cell::{self, fetch_cells};
use crate::{
    client::{AdminClient, Client, request_id},
    failure::{Failure, Kind},
    global::Global,
    output::{self, or_dash, table},
    progress::Progress,
    views::tablet::cell_of,
};

/// A standby may have a relay log to apply, and an agent gigabytes of binary logs to read.
const WORK_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Move all primaries to a region without losing a write; the other regions become standbys
    #[command(after_help = "Example:\n  vtctl region switchover --to west")]
    Switchover {
        /// The region
        #[arg(long, value_name = "REGION")]
        to: String,
    },
    /// Move all primaries to a standby region because theirs is lost, and lose the writes that had not arrived
    ///
    /// Without --accept-loss it only shows what may be lost. Stop the applications in the old region first: if it is
    /// only cut off, it goes on confirming their writes.
    #[command(
        after_help = "Example:\n  vtctl region failover --to west\n  vtctl region failover --to west --accept-loss"
    )]
    Failover {
        /// The region
        #[arg(long, value_name = "REGION")]
        to: String,
        /// Move; this says that no application writes in the old region any more
        #[arg(long)]
        accept_loss: bool,
    },
    /// List the transactions over several replica sets of which a failover to another region has kept only a part
    Torn,
    /// Make a lost region a standby: save the writes that only its tablets have, and replace their data
    Rejoin {
        /// The region
        region: String,
        /// Also replace the data of tablets whose writes cannot be saved
        #[arg(long)]
        accept_loss: bool,
    },
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let client = &mut global.client()?;
    match command {
        Command::Switchover { to } => {
            ask_move(client, &to, false).await?;
            for left in fetch_cells(client)
                .await?
                .iter()
                .filter(|it| it.region != to)
            {
                cell::wait_until_left(client, global, &left.name, true).await?;
            }
            cell::print(client, global).await
        }
        Command::Failover { to, accept_loss } => fail_over(client, global, to, accept_loss).await,
        Command::Torn => {
            let mut client = patient(global)?;
            let asking = client.call(ListTornCommitsRequest {}, AdminClient::list_torn_commits);
            let torn = Progress::during("reading the binary logs", asking).await?;
            output::print(global.output, &torn, torn_text)?;
            if torn.undecided_on.is_empty() {
                return Ok(());
            }
            let text = format!(
                "the list may be incomplete: a branch that {} had prepared has not ended within the time searched",
                torn.undecided_on
            );
            Err(Failure::new(Kind::Failed, text)
                .next("run the command again when `vtctl xa list` shows no branch")
                .into())
        }
        Command::Rejoin {
            region,
            accept_loss,
        } => rejoin(client, global, region, accept_loss).await,
    }
}

/// For the calls that read binary logs. The others must not wait that long for a leader that has hung.
fn patient(global: &Global) -> anyhow::Result<Client> {
    Ok(global.client()?.patient(global.timeout_or(WORK_TIMEOUT)))
}

async fn ask_move(client: &mut Client, region: &str, is_forced: bool) -> Result<(), Failure> {
    let (region, request_id) = (region.to_owned(), request_id());
    let request = MoveToRegionRequest {
        region,
        is_forced,
        request_id,
    };
    client
        .call(request, AdminClient::move_to_region)
        .await
        .map(drop)
}

/// Each replica set's record, whether it takes writes, and what it waits for.
async fn fetch_records(client: &mut Client) -> Result<Vec<(ReplicaSet, bool, String)>, Failure> {
    let listed = client.call(
        ListReplicaSetsRequest::default(),
        AdminClient::list_replica_sets,
    );
    let views = listed.await?.replica_sets.into_iter();
    Ok(views
        .filter_map(|it| Some((it.replica_set?, it.serving, it.blocked)))
        .collect())
}

async fn fail_over(
    client: &mut Client,
    global: &Global,
    region: String,
    accept_loss: bool,
) -> anyhow::Result<()> {
    let request = PreviewLossRequest {
        region: region.clone(),
    };
    let preview = patient(global)?
        .call(request, AdminClient::preview_loss)
        .await?;
    output::print(global.output, &preview, preview_text)?;
    if !accept_loss {
        output::note(
            "nothing was changed; stop the applications in the old region, and then add --accept-loss",
        );
        return Ok(());
    }
    ask_move(client, &region, true).await?;
    let cells = fetch_cells(client).await?;
    let is_home = |alias: &str| {
        cells
            .iter()
            .any(|it| it.name == cell_of(alias) && it.region == region)
    };
    let is_stuck = |set: &str| {
        preview
            .replica_sets
            .iter()
            .any(|it| it.replica_set == set && it.standby.is_empty())
    };
    let (deadline, mut progress) = (
        Instant::now() + global.timeout_or(WORK_TIMEOUT),
        Progress::quietly(),
    );
    loop {
        let mut sets = fetch_records(client).await?;
        sets.retain(|(set, serves, _)| {
            set.epoch > 0 && !is_stuck(&set.name) && !(*serves && is_home(&set.primary))
        });
        let Some((first, _, why)) = sets.first() else {
            break;
        };
        let text = format!(
            "{} replica sets have no primary in {region} yet; {}: {}",
            sets.len(),
            first.name,
            if why.is_empty() { "under way" } else { why }
        );
        if Instant::now() >= deadline {
            let next = "they move as soon as they can; `vtctl status` shows what they wait for";
            return Err(Failure::new(Kind::Failed, text).next(next).into());
        }
        progress.step(&text);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    drop(progress);
    note_next_steps(client).await;
    match preview.replica_sets.iter().find(|it| it.standby.is_empty()) {
        Some(it) => Err(Failure::new(
            Kind::Failed,
            format!("{} has not moved: {}", it.replica_set, it.obstacle),
        )
        .into()),
        None => Ok(()),
    }
}

async fn note_next_steps(client: &mut Client) {
    let asking = super::status::ask(client, None, true);
    // The move has succeeded even if this fails, and the coordinators compare the shards by themselves.
    let status = Progress::during("comparing the shards' tables", asking).await;
    for finding in status.iter().flat_map(|it| &it.findings) {
        if finding.id.as_str() == FindingId::ShardsDiffer {
            output::note(&finding.sentence);
        }
    }
    output::note(
        "next: `vtctl region torn` lists the transactions of which only a part was kept, and `vtctl doctor` the tables that differ between shards",
    );
}

fn time_text(unix_ms: u64) -> String {
    let time = chrono::DateTime::from_timestamp_millis(unix_ms as i64).filter(|_| unix_ms > 0);
    time.map_or("not known".to_owned(), |it| {
        it.format("%Y-%m-%d %H:%M:%S%.3f UTC").to_string()
    })
}

fn preview_text(preview: &LossPreview) -> String {
    let sets = &preview.replica_sets;
    if sets.is_empty() {
        return "No primary is outside the region.".to_owned();
    }
    let rows = sets.iter().map(|it| {
        [
            it.replica_set.clone(),
            or_dash(Some(it.standby.clone())),
            time_text(it.kept_until_unix_ms),
        ]
    });
    let mut text = table(
        ["REPLICA SET", "BEST STANDBY", "WRITES MAY BE LOST AFTER"],
        rows,
    ) + "\n";
    for it in sets {
        if !it.obstacle.is_empty() {
            text += &format!("\n{} cannot move: {}.", it.replica_set, it.obstacle);
        } else if !it.known_lost_gtids.is_empty() {
            text += &format!(
                "\n{} loses at least {}.",
                it.replica_set, it.known_lost_gtids
            );
        }
        if it.lacks_ackers {
            text += &format!(
                "\n{} will take no writes until its other standby runs, or its durability is lowered.",
                it.replica_set
            );
        }
    }
    for id in &preview.lost_switches {
        text += &format!(
            "\nThe standbys lack the switch of workflow {id}: its keyspace may also lose rows that are older than these times."
        );
    }
    for id in &preview.workflows {
        text += &format!(
            "\nWorkflow {id} may have copied rows that are lost: cancel it, or compare its copy. If the standbys lack the switch \
             of a schema change, it is taken back in all shards."
        );
    }
    text + "\nA schema change after these times may be lost in some shards, and kept in others."
        + "\nSequences skip a million ids. In unsharded keyspaces, the AUTO_INCREMENT values of lost rows are given out again."
}

fn torn_text(torn: &TornCommits) -> String {
    if torn.commits.is_empty() {
        return "No transaction is torn.".to_owned();
    }
    let rows = torn.commits.iter().flat_map(|it| {
        let row = |kept: &vt_proto::wire::KeptPart| {
            [
                time_text(it.committed_unix_ms),
                it.lost_on.join(", "),
                kept.replica_set.clone(),
                kept.gtid.clone(),
            ]
        };
        it.kept.iter().map(row)
    });
    let text = table(["COMMITTED", "LOST ON", "KEPT ON", "AS GTID"], rows);
    match torn.left_out {
        0 => text,
        more => format!("{text}\n\n{more} later ones are not shown."),
    }
}

async fn rejoin(
    client: &mut Client,
    global: &Global,
    region: String,
    accept_loss: bool,
) -> anyhow::Result<()> {
    let request = RejoinRegionRequest {
        region: region.clone(),
        request_id: request_id(),
    };
    client.call(request, AdminClient::rejoin_region).await?;
    let cells = fetch_cells(client).await?;
    let is_inside = |alias: &String| {
        cells
            .iter()
            .any(|it| it.name == cell_of(alias) && it.region == region)
    };
    let stranded = fetch_records(client)
        .await?
        .into_iter()
        .flat_map(|it| it.0.stranded);
    let (mut released, mut failures, mut progress) = (Vec::new(), Vec::new(), Progress::quietly());
    let mut client = patient(global)?;
    for tablet in stranded.filter(is_inside) {
        progress.step(&format!("saving the writes of {tablet}"));
        let request = ReleaseTabletRequest {
            tablet,
            accept_loss,
            request_id: request_id(),
        };
        match client.call(request, AdminClient::release_tablet).await {
            Ok(it) => released.push(it),
            Err(failure) => failures.push(failure.to_string()),
        }
    }
    drop(progress);
    let row = |it: &ReleasedTablet| [it.tablet.clone(), it.saved_transactions.to_string()];
    output::print(global.output, &released, |all| {
        if all.is_empty() && failures.is_empty() {
            return format!("No tablet of {region} is stranded.");
        }
        table(["TABLET", "SAVED TRANSACTIONS"], all.iter().map(row))
    })?;
    if failures.is_empty() {
        return Ok(());
    }
    let text = format!(
        "{} tablets stay fenced:\n{}",
        failures.len(),
        failures.join("\n")
    );
    Err(Failure::new(Kind::Failed, text)
        .next("run the command again when they are ready")
        .into())
}
