//! `vtctl cell`: lists cells, and drains or excludes one.

use std::time::{Duration, Instant};

use clap::Subcommand;
use vt_proto::wire::{CellCoordinators, CellView, ChangeCellRequest, ListCellsRequest};

use super::coordinator::{change::transfer, group};
use crate::{
    client::{Client, OnCallClient, request_id},
    failure::{Failure, Kind},
    fetch::fetch_sets,
    global::Global,
    output::{self, or_dash, table},
    progress::Progress,
    views::{replica_set::ReplicaSet, tablet::cell_of},
};

/// A switchover takes seconds, but a replica may need to catch up, and ackers leave one at a time.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A coordinator that is silent for longer is not asked to lead.
const SILENT_MS: u64 = 1_000;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the cells, and what would stop if one were lost
    List,
    /// Move primaries, reads and the leading coordinator out of a cell
    ///
    /// Its ackers are replaced where other cells have a replica to spare, and its routers answer /router-ready with 503.
    /// Its tablets keep replicating. Only one cell can be drained at a time.
    #[command(after_help = "Example:\n  vtctl cell drain zone2")]
    Drain(Leave),
    /// End the drain of a cell; `vtctl cluster balance` brings primaries back
    Undrain {
        /// The cell
        cell: String,
    },
    /// Keep primaries and ackers out of a cell, also in a failover
    ///
    /// For a distant cell. Its tablets keep replicating, and serve the reads of its own routers.
    Exclude(Leave),
    /// Allow primaries and ackers in an excluded cell again
    Include {
        /// The cell
        cell: String,
    },
    /// Name a cell's region, or its coordinators; those on the hosts of its tablets need not be named
    #[command(
        after_help = "Examples:\n  vtctl cell set zone1 --region east\n  vtctl cell set zone1 --coordinator c1.example"
    )]
    Set {
        /// The cell
        cell: String,
        /// The coordinator's host, or host:port; repeat it for several
        #[arg(
            long = "coordinator",
            value_name = "HOST",
            required_unless_present_any = ["no_coordinator", "region"]
        )]
        addresses: Vec<String>,
        /// Forget the coordinators that were named for the cell
        #[arg(long, conflicts_with = "addresses")]
        no_coordinator: bool,
        /// The region that the cell is in; "" for none
        #[arg(long, value_name = "NAME")]
        region: Option<String>,
    },
}

#[derive(Debug, clap::Args)]
pub struct Leave {
    /// The cell
    cell: String,
    /// Return once the change is recorded; primaries still move, but the leading coordinator does not
    #[arg(long)]
    no_wait: bool,
}

pub async fn run(command: Command, global: &Global) -> anyhow::Result<()> {
    let mut client = global.client()?;
    let mut request = ChangeCellRequest {
        request_id: request_id(),
        ..Default::default()
    };
    let mut waits = false;
    match command {
        Command::List => return print(&mut client, global).await,
        Command::Drain(it) => {
            (request.cell, request.is_drained, waits) = (it.cell, Some(true), !it.no_wait)
        }
        Command::Undrain { cell } => (request.cell, request.is_drained) = (cell, Some(false)),
        Command::Exclude(it) => {
            (request.cell, request.is_excluded, waits) = (it.cell, Some(true), !it.no_wait)
        }
        Command::Include { cell } => (request.cell, request.is_excluded) = (cell, Some(false)),
        Command::Set {
            cell,
            addresses,
            no_coordinator,
            region,
        } => {
            let is_named = no_coordinator || !addresses.is_empty();
            request.coordinators = is_named.then_some(CellCoordinators { addresses });
            (request.cell, request.region) = (cell, region);
        }
    }
    let (cell, excludes) = (request.cell.clone(), request.is_excluded.is_some());
    client.call(request, OnCallClient::change_cell).await?;
    if waits {
        if !excludes {
            move_leader(&mut client, global, &cell).await?;
        }
        wait_until_left(&mut client, global, &cell, excludes).await?;
    }
    print(&mut client, global).await
}

pub(super) async fn fetch_cells(client: &mut Client) -> Result<Vec<CellView>, Failure> {
    let answer = client.call(ListCellsRequest {}, OnCallClient::list_cells);
    Ok(answer.await?.cells)
}

pub(super) async fn print(client: &mut Client, global: &Global) -> anyhow::Result<()> {
    output::print(global.output, &fetch_cells(client).await?, |it| text(it))
}

fn text(cells: &[CellView]) -> String {
    let row = |it: &CellView| {
        let states = [
            (it.is_drained, "drained"),
            (it.is_excluded && !it.is_lost, "excluded"),
            (it.is_lost, "lost"),
        ];
        let states = Vec::from_iter(states.iter().filter(|it| it.0).map(|it| it.1));
        let coordinators = Vec::from_iter(it.coordinators.iter().map(u64::to_string));
        [
            it.name.clone(),
            or_dash(Some(it.region.clone())),
            or_dash(Some(states.join(", "))),
            it.tablets.to_string(),
            it.primaries.to_string(),
            it.ackers.to_string(),
            or_dash(Some(coordinators.join(", "))),
            if it.if_lost.is_empty() { "yes" } else { "no" }.to_owned(),
        ]
    };
    let headers = [
        "CELL",
        "REGION",
        "STATE",
        "TABLETS",
        "PRIMARIES",
        "ACKERS",
        "COORDINATORS",
        "CAN BE LOST",
    ];
    let mut text = table(headers, cells.iter().map(row));
    for (position, it) in cells.iter().filter(|it| !it.if_lost.is_empty()).enumerate() {
        let gap = if position == 0 { "\n\n" } else { "\n" };
        text += &format!("{gap}Without {}, {}.", it.name, it.if_lost.join("; "));
    }
    text
}

async fn move_leader(client: &mut Client, global: &Global, cell: &str) -> anyhow::Result<()> {
    let cells = fetch_cells(client).await?;
    let is_inside = |id| {
        cells
            .iter()
            .any(|it| it.name == cell && it.coordinators.contains(&id))
    };
    let group = group(client, false).await?;
    let outside = group
        .members
        .iter()
        .filter(|it| it.part == "voter" && !is_inside(it.id));
    let heard = outside.filter(|it| it.last_heard_ms.is_some_and(|ms| ms <= SILENT_MS));
    let is_excluded = |id| {
        cells
            .iter()
            .any(|it| it.is_excluded && it.coordinators.contains(&id))
    };
    match heard.min_by_key(|it| is_excluded(it.id)) {
        _ if !group.leader_id.is_some_and(is_inside) => {}
        Some(next) => drop(transfer(global, Some(next.id)).await?),
        None => output::note(
            "the leading coordinator stays in the cell, because no other answers from outside",
        ),
    }
    Ok(())
}

/// Why the replica set still depends on the cell. One that has no tablet elsewhere cannot leave, and is not waited for.
fn remainder(set: &ReplicaSet, cell: &str, counts_ackers: bool) -> Option<String> {
    let is_inside = |alias: &&String| cell_of(alias) == cell;
    let promotable = || {
        set.tablets
            .iter()
            .filter(|it| it.kind == "replica")
            .map(|it| &it.alias)
    };
    if promotable().all(|it| is_inside(&it))
        || !promotable().any(|it| is_inside(&it))
        || set.phase == "forming"
    {
        return None;
    }
    let why = if let Some(primary) = set.primary.as_ref().filter(is_inside) {
        format!("{primary} is still primary")
    } else if set.phase != "stable" {
        "the new primary does not accept writes yet".to_owned()
    } else {
        let acker = set
            .ackers
            .iter()
            .find(is_inside)
            .filter(|_| counts_ackers)?;
        format!("{acker} is still an acker")
    };
    Some(format!(
        "{}: {}",
        set.name,
        set.blocked.as_ref().unwrap_or(&why)
    ))
}

pub(super) async fn wait_until_left(
    client: &mut Client,
    global: &Global,
    cell: &str,
    counts_ackers: bool,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + global.timeout_or(MOVE_TIMEOUT);
    let mut progress = Progress::quietly();
    loop {
        let sets = fetch_sets(client, "").await?;
        let left = Vec::from_iter(
            sets.iter()
                .filter_map(|it| remainder(it, cell, counts_ackers)),
        );
        let Some(first) = left.first() else {
            drop(progress);
            for set in sets
                .iter()
                .filter(|it| it.primary.as_ref().is_some_and(|it| cell_of(it) == cell))
            {
                output::note(&format!(
                    "{} stays in {cell}: it has no promotable tablet elsewhere",
                    set.name
                ));
            }
            return Ok(());
        };
        let text = format!(
            "{} replica sets have yet to leave {cell}; {first}",
            left.len()
        );
        if Instant::now() >= deadline {
            let next = "they leave as soon as they can; run the command again to go on waiting";
            return Err(Failure::new(Kind::Failed, text).next(next).into());
        }
        progress.step(&text);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
