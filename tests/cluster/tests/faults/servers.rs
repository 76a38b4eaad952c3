//! Faults of mysqld and of replication, and deliberate operator actions.

use std::fs;

use anyhow::{Context as _, ensure};
use mysql_async::prelude::Queryable as _;
use tokio::{task::JoinSet, time::sleep};
use vt_kit::faults::{kill_now, signal};
use vt_tests::testbed::shell::run_with;

use super::{Done, Stage};
use crate::{ASK_AGAIN, failed_over, failover::hand_over, lost_rows::lose_and_return};

const WRITE: &str = "INSERT INTO t VALUES ()";
/// A lock that blocks a replica's applier.
const LOCK: &str = "LOCK TABLES t READ";

/// Planned maintenance must not page anyone.
pub async fn planned_work(stage: &mut Stage) -> Done {
    hand_over(&stage.cluster).await?;
    stage.settle().await?;
    stage
        .vtctl(&format!("host drain {} --wait", stage.primary()))
        .await?;
    stage.vtctl("hold main --for 1h --reason switches").await?;
    let told = stage.is_told().await;
    stage.vtctl("hold main --end").await?;
    stage
        .vtctl(&format!("host undrain {}", stage.primary()))
        .await?;
    told
}

pub async fn nobody_to_hand_over_to(stage: &mut Stage) -> Done {
    stage.vtctl("host drain 127.0.0.1").await?;
    let told = stage.is_told().await;
    stage.vtctl("host undrain 127.0.0.1").await?;
    told
}

pub async fn other_engine(stage: &mut Stage) -> Done {
    let table = "CREATE TABLE old (id INT PRIMARY KEY) ENGINE = MyISAM";
    let mut primary = stage.at(&stage.primary(), table).await?;
    let told = stage.is_told().await;
    primary
        .query_drop("ALTER TABLE old ENGINE = InnoDB")
        .await?;
    told
}

pub async fn lag(stage: &mut Stage) -> Done {
    let replica = stage.replica();
    let _locked = stage.at(&replica, LOCK).await?;
    stage.sql(WRITE).await?;
    let moved = stage
        .vtctl(&format!("replica-set switchover main --to {replica}"))
        .await;
    ensure!(
        moved
            .as_ref()
            .is_err_and(|it| it.to_string().contains("was rolled back")),
        "{moved:?}"
    );
    stage.is_told().await
}

/// More slow queries than the router's pool has connections, and a rule that does not stop them.
pub async fn flood_of_slow_queries(stage: &mut Stage) -> Done {
    let mut clients = JoinSet::new();
    for _ in 0..200 {
        let mut client = stage.client(&stage.primary()).await?;
        clients.spawn(async move {
            loop {
                // Those that wait too long get an error.
                drop(
                    client
                        .query_drop("DO SLEEP(1) + (SELECT COUNT(*) FROM t)")
                        .await,
                );
                sleep(ASK_AGAIN).await;
            }
        });
    }
    stage.vtctl("queries block ffffffffffffffff").await?;
    let told = stage.is_told().await;
    stage.vtctl("queries unblock ffffffffffffffff").await?;
    told
}

/// Drops the packets of a replica's connection to the primary, and of all new ones.
pub async fn replica_cut_off(stage: &mut Stage) -> Done {
    let (primary, dumps) = (
        stage.primary(),
        "SELECT host FROM performance_schema.processlist WHERE command LIKE 'Binlog Dump%'",
    );
    let from: Option<String> = stage.at(&primary, "DO 1").await?.query_first(dumps).await?;
    let port = |address: Option<&str>| Some(address?.rsplit_once(':')?.1.to_owned());
    let ports = port(from.as_deref()).zip(port(stage.agent(&primary).mysqld.as_deref()));
    let (from, to) = ports.context("the ports of replication")?;
    let rules = format!("tcp dport {from} drop; tcp dport {to} tcp flags syn drop;");
    run_with(
        "nft",
        [format!(
            "table ip cut {{ chain input {{ type filter hook input priority 0; {rules} }}; }}"
        )],
    )?;
    let told = stage.is_told().await;
    run_with("nft", ["delete table ip cut"])?;
    told
}

pub async fn mysqld_cannot_start(stage: &mut Stage) -> Done {
    let (replica, data) = (stage.replica(), stage.cluster.dir().join("data"));
    let [place, aside] = ["mysql", "aside"].map(|name| data.join(&replica).join(name));
    signal(stage.agent(&replica).pid, "STOP")?;
    kill_now(stage.agent(&replica).mysqld_pid)?;
    fs::rename(&place, &aside)?;
    signal(stage.agent(&replica).pid, "CONT")?;
    let told = stage.is_told().await;
    fs::rename(&aside, &place)?;
    told
}

pub async fn replicas_hang(stage: &mut Stage) -> Done {
    for replica in stage.replicas() {
        signal(stage.agent(&replica).mysqld_pid, "STOP")?;
    }
    stage.is_told().await
}

pub async fn semi_sync_off(stage: &mut Stage) -> Done {
    let off = format!("SET GLOBAL rpl_semi_sync_source_enabled = OFF; {WRITE}");
    stage.at(&stage.primary(), &off).await?;
    stage.is_told().await
}

pub async fn primary_dies_under_a_write(stage: &mut Stage) -> Done {
    let mut client = stage.client(&stage.replica()).await?;
    let writing =
        tokio::spawn(async move { client.query_drop("INSERT INTO t SELECT SLEEP(600)").await });
    let mut primary = stage.at(&stage.primary(), "DO 1").await?;
    let running =
        "SELECT id FROM performance_schema.processlist WHERE info LIKE 'INSERT INTO t SELECT%'";
    while !writing.is_finished() && primary.query_first::<u64, _>(running).await?.is_none() {
        sleep(ASK_AGAIN).await;
    }
    kill_now(stage.agent(&stage.primary()).mysqld_pid)?;
    ensure!(writing.await?.is_err(), "the write ends with its server");
    stage.is_told().await
}

pub async fn primary_dies_again_and_again(stage: &mut Stage) -> Done {
    for _ in 0..4 {
        kill_now(stage.agent(&stage.primary()).mysqld_pid)?;
        failed_over(&stage.cluster, stage.before.epoch()).await?;
        stage.settle().await?;
    }
    stage.is_told().await
}

pub async fn unacknowledged_writes(stage: &mut Stage) -> Done {
    // `lose_and_return` pauses all agents for a while, so discard the metrics scraped during that time.
    lose_and_return(&stage.cluster).await?;
    stage.begin_anew().await?;
    stage.is_told().await
}
