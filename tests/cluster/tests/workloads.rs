//! The judge's workloads on two replica sets, also under faults. They may show nothing that a plain server does not.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use futures_util::future::try_join_all;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Opts, Row};
use tokio::time::{sleep, timeout};
use vt_judge::generate::dice::Dice;
use vt_judge::workloads::append::{self, Append};
use vt_judge::workloads::keys::{self, Keys};
use vt_judge::workloads::{Outcome, Setup};
use vt_kit::faults::{kill_now, signal};
use vt_kit::{Mysqld, eventually};
use vt_tests::cluster::local::{LocalCluster, REPLICA_SET, SECOND_SET, Shape};
use vt_tests::cluster::shared::on_own_cluster;

use super::isolation::{primary_of, setting};
use super::sharding::create;

const LEVELS: [&str; 2] = ["READ-COMMITTED", "REPEATABLE-READ"];
const SETS: [&str; 2] = [REPLICA_SET, SECOND_SET];
/// The time for which a process is frozen. Three times as long passes between two faults.
const PAUSE: Duration = Duration::from_secs(4);

/// Both workloads at one isolation level.
struct Pair {
    level: &'static str,
    keys: Keys,
    append: Append,
}

impl Pair {
    /// `name` ends the names of its two databases.
    async fn create(setup: Setup, name: &str) -> anyhow::Result<Self> {
        let in_database = |kind: &str| Setup {
            database: format!("{kind}_{name}"),
            ..setup.clone()
        };
        Ok(Pair {
            level: setup.level,
            keys: Keys::create(in_database("keys")).await?,
            append: Append::create(in_database("append")).await?,
        })
    }

    async fn run(&self) -> anyhow::Result<(Outcome, Outcome)> {
        tokio::try_join!(self.keys.run(), self.append.run())
    }

    /// Returns the anomalies that the level allows, and fails if there are others.
    async fn check(
        &self,
        (mut keys, mut append): (Outcome, Outcome),
    ) -> anyhow::Result<BTreeSet<&str>> {
        self.keys.check(&mut keys).await?;
        self.append.check(&mut append).await?;
        println!("{}: keys {keys:?}\n{0}: append {append:?}", self.level);
        let is_allowed = |it: &&str| {
            append::OF_REPEATABLE_READ.contains(it)
                || *it == append::OUT_OF_ORDER
                || self.level == LEVELS[0] && append::OF_READ_COMMITTED.contains(it)
        };
        ensure!(keys.anomalies.is_empty() && append.anomalies.keys().all(is_allowed));
        for outcome in [&keys, &append] {
            ensure!(
                outcome.committed > outcome.errors.values().sum(),
                "too few operations commit"
            );
        }
        Ok(append.anomalies.into_keys().collect())
    }
}

/// Runs this many operations of each workload at each level.
async fn on_shards(
    cluster: &LocalCluster,
    operations: u64,
    has_faults: bool,
) -> anyhow::Result<()> {
    let (routers, mut pairs) = (cluster.routers().await?, Vec::new());
    for (number, level) in LEVELS.into_iter().enumerate() {
        let name = format!("{}{number}", if has_faults { "faults" } else { "calm" });
        create(cluster, &format!("keys_{name}"), &SETS, keys::VSCHEMA).await?;
        create(cluster, &format!("append_{name}"), &SETS, append::VSCHEMA).await?;
        let setup = Setup {
            // One on each replica set.
            servers: routers
                .iter()
                .step_by(2)
                .map(|it| it.options(None))
                .collect(),
            database: String::new(),
            is_sharded: true,
            seed: setting("VT_JUDGE_SEED", 1)?,
            level,
            operations,
        };
        pairs.push(Pair::create(setup, &name).await?);
    }
    let is_over = AtomicBool::new(false);
    let running = async {
        let outcomes = try_join_all(pairs.iter().map(Pair::run)).await;
        is_over.store(true, Ordering::Relaxed);
        outcomes
    };
    let meanwhile = async {
        if has_faults {
            let faults = inject_faults(cluster, &is_over);
            tokio::try_join!(faults, end_connections(cluster, &is_over)).map(drop)
        } else {
            compare_copies(cluster, &is_over).await
        }
    };
    let (outcomes, ()) = tokio::try_join!(running, meanwhile)?;
    for set in SETS {
        let primary = cluster.admin(&primary_of(cluster, set).await?, "mysql")?;
        let mut admin = Conn::new(primary).await?;
        let has_none = async || {
            anyhow::Ok(
                admin
                    .query::<Row, _>("XA RECOVER")
                    .await?
                    .is_empty()
                    .then_some(()),
            )
        };
        eventually("no commit stays prepared", has_none).await?;
    }
    for (pair, outcomes) in pairs.iter().zip(outcomes) {
        pair.check(outcomes).await?;
    }
    for set in SETS.iter().filter(|_| has_faults) {
        let check = ["replica-set", "check", set];
        cluster
            .vtctl_within(&check, Duration::from_secs(300))
            .await?;
    }
    Ok(())
}

/// The check of reference tables must not take a write that is under way for a difference.
async fn compare_copies(cluster: &LocalCluster, is_over: &AtomicBool) -> anyhow::Result<()> {
    while !is_over.load(Ordering::Relaxed) {
        sleep(PAUSE / 2).await;
        let check = ["vschema", "check-references", "keys_calm0"];
        cluster.vtctl(&check).await?;
    }
    Ok(())
}

/// Ends connections that hold locks while their router is busy elsewhere. A failover does that too, but too seldom to meet
/// each step of a statement.
async fn end_connections(cluster: &LocalCluster, is_over: &AtomicBool) -> anyhow::Result<()> {
    const IDLE_HOLDER: &str = "SELECT processlist_id FROM performance_schema.data_locks JOIN performance_schema.threads \
        USING (thread_id) WHERE object_schema LIKE '%faults%' AND processlist_command = 'Sleep' \
        AND processlist_user <> 'vt_admin' ORDER BY RAND() LIMIT 1";
    let (overview, mut count) = (cluster.overview().await?, 0);
    let servers = overview
        .agents()
        .filter_map(|it| Some(cluster.admin(it.tablet.as_ref()?, "mysql")));
    for server in servers.collect::<Result<Vec<_>, _>>()?.iter().cycle() {
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        let end_one = async {
            let mut admin = Conn::new(server.clone()).await.ok()?;
            let id: u64 = admin.query_first(IDLE_HOLDER).await.ok()??;
            admin.query_drop(format!("KILL {id}")).await.ok()
        };
        // The server may be down or frozen.
        count += usize::from(timeout(PAUSE / 8, end_one).await == Ok(Some(())));
        sleep(Duration::from_millis(25)).await;
    }
    println!("{count} connections ended");
    ensure!(count > 0, "no connection was ended");
    Ok(())
}

async fn inject_faults(cluster: &LocalCluster, is_over: &AtomicBool) -> anyhow::Result<()> {
    let (mut dice, mut count) = (Dice::new(setting("VT_JUDGE_SEED", 1)?), 0);
    while !is_over.load(Ordering::Relaxed) {
        sleep(3 * PAUSE).await;
        let (set, overview) = (dice.word(&SETS), cluster.overview().await?);
        let primary = overview.agent(&primary_of(cluster, set).await?);
        let agents = Vec::from_iter(overview.agents());
        let leader = overview
            .coordinators()
            .nth(cluster.cluster().await?.leader_id as usize - 1);
        let victim = match count % 7 {
            0 | 1 => primary.mysqld_pid,
            2 | 3 => dice.pick(&agents).pid,
            _ => leader.and_then(|it| it.pid),
        };
        match count % 7 {
            0 | 2 | 4 => kill_now(victim)?,
            6 => drop(cluster.vtctl(&["replica-set", "switchover", set]).await),
            _ => {
                signal(victim, "STOP")?;
                sleep(PAUSE).await;
                // Its agent may have killed a frozen mysqld.
                drop(signal(victim, "CONT"));
            }
        }
        sleep(PAUSE / 2).await;
        cluster.heal().await?;
        count += 1;
    }
    println!("{count} faults");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=workloads"]
async fn workloads_show_nothing_else_on_shards_even_under_faults() -> anyhow::Result<()> {
    let operations = setting("VT_OPERATIONS", 20_000)?;
    on_own_cluster(Shape::TwoSets, async |cluster| {
        on_shards(cluster, operations / 2, false).await?;
        on_shards(cluster, operations / 2, true).await
    })
    .await
}

/// The anomalies that the checks allow are just those that MySQL itself shows.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=workloads"]
async fn workloads_show_the_allowed_anomalies_on_a_plain_server() -> anyhow::Result<()> {
    let server = Mysqld::start(&[]).await?;
    for (number, level) in LEVELS.into_iter().enumerate() {
        let databases = format!("CREATE DATABASE keys_{number}; CREATE DATABASE append_{number}");
        server.root().await?.query_drop(databases).await?;
        let setup = Setup {
            servers: vec![Opts::from(server.root_options())],
            database: String::new(),
            is_sharded: false,
            seed: setting("VT_JUDGE_SEED", 1)?,
            level,
            operations: 10_000,
        };
        let pair = Pair::create(setup, &number.to_string()).await?;
        let mut allowed = BTreeSet::from(append::OF_REPEATABLE_READ);
        allowed.extend(append::OF_READ_COMMITTED.iter().filter(|_| number == 0));
        let mut found = pair.check(pair.run().await?).await?;
        // On one server it is an ordinary read skew.
        found.retain(|it| number > 0 || *it != append::OUT_OF_ORDER);
        ensure!(found == allowed);
    }
    Ok(())
}
