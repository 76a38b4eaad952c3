//! Benchmarks coordinators with many tablets: how soon all are served, what that costs, and how failovers go when the
//! leader or a whole cell is lost. Tablets and routers are simulated, each with its own connections and with TLS.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use anyhow::{Context, bail};
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;
use vt_proto::{
    ids::TabletAlias,
    wire::{self, admin_client::AdminClient},
};

use super::{
    agents::{self, TABLETS_PER_SET},
    group::Group,
    ours::Ours,
    process,
    report::{Figure, Goal, median},
    run::{Plan, say},
};

mod fleet;
mod router;

use fleet::Fleet;
use router::Routers;

/// The agents have opened their connections to the followers after this long.
const SETTLE: Duration = Duration::from_secs(95);
/// A false failover that a fault has caused would have begun within this time.
const AFTERMATH: Duration = Duration::from_secs(15);
/// The pause between two switchovers.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a switchover may take to begin and to end.
const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// So many of the newest audit events are summed up.
const EVENTS_READ: u32 = 2_000;
const REASONS_SHOWN: usize = 12;
const POLL: Duration = Duration::from_millis(10);
const CORE: &str = "% of a core";

/// The parameters of the scale benchmark.
#[derive(Clone, Debug)]
pub struct Size {
    pub tablets: usize,
    pub routers: usize,
    pub switchovers: usize,
    /// How long CPU time is measured.
    pub window: Duration,
}

struct Trial {
    group: Group,
    fleet: Fleet,
    routers: Routers,
    sets: usize,
    figures: Vec<Figure>,
}

/// Runs the scale benchmark on a new group that no other benchmark has used.
pub async fn run(plan: &Plan) -> anyhow::Result<Vec<Figure>> {
    let size = &plan.scale;
    let sets = size.tablets.div_ceil(TABLETS_PER_SET);
    let tablets = sets * TABLETS_PER_SET;
    say(&format!("{tablets} tablets in {sets} replica sets"));
    let group = Group::ours(&plan.coordinator, &plan.directory.join("scale"), true)?;
    let term = view(&mut leader(&group).await?.1).await?.term;
    let began = Instant::now();
    let fleet = Fleet::start(
        &plan.coordinator.with_file_name("bench_fleet"),
        &group,
        tablets,
    )?;
    let routers = Routers::start(&group.doors(), size.routers);
    let mut trial = Trial {
        group,
        fleet,
        routers,
        sets,
        figures: Vec::new(),
    };
    let routers = &trial.routers;
    let served = trial.fleet.seconds_until(began, |it| {
        (it.connected, it.primaries) == (tablets, sets) && routers.are_served()
    });
    let served = served.await?;
    trial.note(
        "start until all tablets and routers are served",
        "s",
        served,
        Goal::AtMost(30.0),
    );
    sleep(SETTLE).await;
    trial.measure_rest(size.window).await?;
    trial.measure_switchovers(size).await?;
    let elections = view(&mut leader(&trial.group).await?.1).await?.term - term;
    trial.note(
        "changes of the leader until then",
        "",
        elections as f64,
        Goal::AtMost(0.0),
    );
    trial.kill_leader().await?;
    trial.lose_cell().await?;
    for (count, message) in told(leader(&trial.group).await?.1).await? {
        say(&format!("{count} times: {message}"));
    }
    for figure in &mut trial.figures {
        figure.metric = format!("{} tablets: {}", size.tablets, figure.metric);
    }
    Ok(trial.figures)
}

impl Trial {
    fn note(&mut self, what: &str, unit: &'static str, ours: f64, goal: Goal) {
        say(&format!("{what}: {ours:.1} {unit}"));
        let (metric, peer) = (what.to_owned(), None);
        self.figures.push(Figure {
            metric,
            unit,
            ours,
            peer,
            goal,
        });
    }

    async fn measure_rest(&mut self, length: Duration) -> anyhow::Result<()> {
        let leader = leader(&self.group).await?.0;
        let shares = window(&self.group, length).await?;
        let measured = [
            ("processor time", CORE, shares, 50.0),
            ("resident memory", "MiB", self.group.resident_mib()?, 300.0),
        ];
        for (what, unit, mut values, goal) in measured {
            self.note(
                &format!("{what} of the leader"),
                unit,
                values.remove(leader),
                Goal::AtMost(goal),
            );
            self.note(
                &format!("{what} of a follower"),
                unit,
                values.into_iter().fold(0.0, f64::max),
                Goal::None,
            );
        }
        Ok(())
    }

    async fn measure_switchovers(&mut self, size: &Size) -> anyhow::Result<()> {
        let (mut admin, mut news_ms) = (leader(&self.group).await?.1, Vec::new());
        for turn in 0..size.switchovers {
            let one = self.switchover(&mut admin, (turn * 97) % self.sets).await;
            news_ms.push(one.with_context(|| format!("switchover {turn}"))?);
            sleep(PAUSE).await;
        }
        let news = format!(
            "a primary's last report until the last of {} routers has the new epoch",
            size.routers
        );
        let longest = news_ms.iter().copied().fold(0.0, f64::max);
        self.note(&format!("{news}, p50"), "ms", median(news_ms), Goal::None);
        self.note(&format!("{news}, longest"), "ms", longest, Goal::None);
        Ok(())
    }

    /// Returns the milliseconds from the old primary's read-only report, which triggers the new epoch, until the last
    /// router has that epoch.
    async fn switchover(
        &mut self,
        admin: &mut AdminClient<Channel>,
        set: usize,
    ) -> anyhow::Result<f64> {
        let name = agents::replica_set(set * TABLETS_PER_SET);
        let before = one(admin, &name).await?.replica_set;
        self.routers.expect(
            &name,
            before.context("a view without its record")?.epoch + 1,
        );
        let request = wire::SwitchoverRequest {
            replica_set: name.clone(),
            ..wire::SwitchoverRequest::default()
        };
        admin.switchover(request).await?;
        self.routers.all().await?;
        let (last_us, began) = (
            SystemTime::UNIX_EPOCH.elapsed()?.as_micros() as f64,
            Instant::now(),
        );
        while !one(admin, &name).await?.serving {
            if began.elapsed() > SWITCHOVER_TIMEOUT {
                bail!("{name} is not stable after its switchover");
            }
            sleep(POLL).await;
        }
        Ok((last_us - self.fleet.tell("count").await?.demoted_unix_us as f64) / 1e3)
    }

    /// A primary's host dies at the same moment. It is in the cell that is lost next, so that its replica set survives that.
    async fn kill_leader(&mut self) -> anyhow::Result<()> {
        let (leader, mut admin) = leader(&self.group).await?;
        let mut victim = None;
        for set in (0..self.sets).rev() {
            let record = one(&mut admin, &agents::replica_set(set * TABLETS_PER_SET))
                .await?
                .replica_set;
            let primary: TabletAlias = record
                .context("a view without its record")?
                .primary
                .parse()?;
            victim = Some(primary.uid() as usize - 1).filter(|it| it % TABLETS_PER_SET == 0);
            if victim.is_some() {
                break;
            }
        }
        let (sets, began) = (self.sets, Instant::now());
        self.group.kill(leader)?;
        self.fleet
            .tell(&format!(
                "dead {}",
                victim.context("no primary is in the first cell")?
            ))
            .await?;
        self.fleet
            .seconds_until(began, |it| it.primaries < sets)
            .await?;
        let replaced = self
            .fleet
            .seconds_until(began, |it| it.primaries == sets)
            .await?;
        self.note(
            "the leader and a primary die, until that is replaced",
            "s",
            replaced,
            Goal::AtMost(3.0),
        );
        let back = self
            .fleet
            .seconds_until(began, |it| it.connected == sets * TABLETS_PER_SET - 1)
            .await?;
        self.note(
            "the same, until all tablets report to the new leader",
            "s",
            back,
            Goal::None,
        );
        sleep(AFTERMATH).await;
        self.group.start(leader)?;
        sleep(AFTERMATH).await;
        Ok(())
    }

    async fn lose_cell(&mut self) -> anyhow::Result<()> {
        let (sets, before) = (self.sets, self.fleet.tell("count").await?.false_failovers);
        self.note(
            "false failovers until then",
            "",
            before as f64,
            Goal::AtMost(0.0),
        );
        let began = Instant::now();
        self.fleet.freeze(0).await?;
        let before = self.fleet.tell("count").await?.false_failovers;
        let replaced = self
            .fleet
            .seconds_until(began, |it| it.primaries == sets)
            .await?;
        self.note(
            "a cell falls silent, until all replica sets have a primary",
            "s",
            replaced,
            Goal::AtMost(10.0),
        );
        sleep(AFTERMATH).await;
        let more = self.fleet.tell("count").await?.false_failovers - before;
        self.note(
            "false failovers in the other cells",
            "",
            more as f64,
            Goal::AtMost(0.0),
        );
        Ok(())
    }
}

/// The leader's position, and a client of it.
async fn leader(group: &Group) -> anyhow::Result<(usize, AdminClient<Channel>)> {
    let leader = group.leader::<Ours>().await?;
    Ok((
        leader,
        AdminClient::new(group.doors()[leader].connect().await?),
    ))
}

async fn view(admin: &mut AdminClient<Channel>) -> anyhow::Result<wire::ClusterView> {
    let request = wire::GetClusterRequest { stale: true };
    Ok(admin.get_cluster(request).await?.into_inner())
}

/// Processor time of each member, in percent of a core.
async fn window(group: &Group, length: Duration) -> anyhow::Result<Vec<f64>> {
    let read = || {
        let each = group.pids().into_iter();
        let each = each.map(|pid| process::cpu_seconds(&[pid]));
        each.collect::<anyhow::Result<Vec<f64>>>()
    };
    let began = Instant::now();
    let before = read()?;
    sleep(length).await;
    let after = read()?;
    let seconds = began.elapsed().as_secs_f64();
    let each = before.iter().zip(&after);
    Ok(each
        .map(|(before, after)| (after - before) * 100.0 / seconds)
        .collect())
}

/// Counts the group's event messages, most frequent first. Messages that differ only in numbered names count as one.
async fn told(admin: AdminClient<Channel>) -> anyhow::Result<Vec<(usize, String)>> {
    let request = wire::ListEventsRequest {
        limit: EVENTS_READ,
        ..wire::ListEventsRequest::default()
    };
    let mut admin = admin.max_decoding_message_size(usize::MAX);
    let events = admin.list_events(request).await?.into_inner().events;
    let mut counts = BTreeMap::<String, usize>::new();
    for event in events.into_iter().filter_map(|view| view.event) {
        let words = event.message.split(' ');
        let words = words.map(|word| {
            if word.contains(|letter: char| letter.is_ascii_digit()) {
                ".."
            } else {
                word
            }
        });
        let message = words.collect::<Vec<_>>().join(" ");
        *counts
            .entry(format!("{}: {message}", event.kind))
            .or_default() += 1;
    }
    let mut counts: Vec<_> = counts
        .into_iter()
        .map(|(message, count)| (count, message))
        .collect();
    counts.sort_by_key(|(count, _)| std::cmp::Reverse(*count));
    counts.truncate(REASONS_SHOWN);
    Ok(counts)
}

async fn one(admin: &mut AdminClient<Channel>, name: &str) -> anyhow::Result<wire::ReplicaSetView> {
    let request = wire::ListReplicaSetsRequest {
        stale: true,
        name: name.to_owned(),
    };
    let found = admin.list_replica_sets(request).await?.into_inner();
    found
        .replica_sets
        .into_iter()
        .next()
        .with_context(|| format!("no replica set {name}"))
}
