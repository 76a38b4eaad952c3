//! Rolls a scratch server forward by acting as its replication source. It sends only the planned transactions, so the
//! server needs no stop condition.

mod definers;
mod login;

use std::{collections::VecDeque, convert::Infallible, time::Duration};

use futures_util::TryStreamExt;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep},
};
use vt_client::Connection;
use vt_proto::gtid::GtidSet;
use vt_store::{Plan, Progress, Store};

use self::{
    definers::{Definers, Lookahead, Name},
    login::ReplicaLogin,
};
use crate::{
    error::{BackupError, Result},
    foreign_keys,
    replay::Player,
    server::{Queries as _, SCAN_TIME_MAX},
};

/// The limit on bytes sent but not yet applied, which sit in the relay log. A single transaction may exceed it.
const AHEAD_BYTES_MAX: usize = 128 << 20;
const FAILURES: &str = "SELECT last_error_message FROM performance_schema.replication_applier_status_by_worker WHERE last_error_number \
    UNION ALL SELECT last_error_message FROM performance_schema.replication_applier_status_by_coordinator WHERE last_error_number \
    UNION ALL SELECT last_error_message FROM performance_schema.replication_connection_status WHERE last_error_number";

/// The DEFINER accounts first seen in an archive segment. The segment is sent once the `Sender` is dropped.
type Announcement = (Vec<Name>, oneshot::Sender<()>);

/// Replays the archive on the server up to the plan's target, and then removes the replication channel.
pub(crate) async fn roll_forward(
    store: &Store,
    plan: &Plan,
    server: &mut Connection,
    progress: &Progress,
) -> Result<()> {
    // A backup taken from a replica still has its replication channel.
    server.run("RESET REPLICA ALL").await?;
    let have = server.executed().await?;
    if have.contains(&plan.target) {
        return Ok(());
    }
    progress.begin("rolling forward", plan.target.subtract(&have).count());
    foreign_keys::load(server).await?;
    let mut definers = Definers::default();
    definers.equip(server).await?;
    let login = ReplicaLogin::open(&server.version).await?;
    server.run(&login.statement()).await?;
    server.run("START REPLICA").await?;
    let (applied, seen) = watch::channel(have);
    let (announce, announced) = mpsc::channel(1);
    {
        let mut feeding = Box::pin(feed(store, plan, login, seen, announce));
        tokio::select! {
            Err(error) = &mut feeding => return Err(error),
            outcome = wait_until_applied(server, &plan.target, &applied, (&mut definers, announced), progress) => outcome?,
        }
        server.run("STOP REPLICA").await?;
    }
    definers.finish(server).await?;
    server.run("RESET REPLICA ALL").await
}

async fn wait_until_applied(
    server: &mut Connection,
    target: &GtidSet,
    applied: &watch::Sender<GtidSet>,
    (definers, mut announced): (&mut Definers, mpsc::Receiver<Announcement>),
    progress: &Progress,
) -> Result<()> {
    let mut moved = Instant::now();
    loop {
        if let Ok((names, done)) = announced.try_recv() {
            definers.add(server, names).await?;
            drop(done);
        }
        let executed = server.executed().await?;
        let more = executed
            .subtract(&applied.send_replace(executed.clone()))
            .count();
        progress.advance(more);
        if executed.contains(target) {
            return Ok(());
        }
        if more > 0 {
            moved = Instant::now();
        } else if let Some(failure) = server.column(FAILURES).await?.into_iter().next() {
            if !definers.equip(server).await? {
                return Err(BackupError::Apply(failure));
            }
            // The replica's other applier threads may still be finishing their transactions.
            server
                .query("STOP REPLICA SQL_THREAD", SCAN_TIME_MAX)
                .await?;
            server.run("START REPLICA SQL_THREAD").await?;
        } else if moved.elapsed() > SCAN_TIME_MAX {
            return Err(BackupError::Apply(format!(
                "it has applied nothing for a day, and still lacks {}",
                target.subtract(&executed)
            )));
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Sends the planned transactions. Returns only on error, so the connection stays open until all are applied.
async fn feed(
    store: &Store,
    plan: &Plan,
    login: ReplicaLogin,
    mut applied: watch::Receiver<GtidSet>,
    announce: mpsc::Sender<Announcement>,
) -> Result<Infallible> {
    let have = applied.borrow().clone();
    let (mut replica, mut player) = (login.admit().await?, Player::new(have.clone()));
    let (mut ahead, mut ahead_bytes) = (VecDeque::new(), 0);
    let mut lookahead = Lookahead::default();
    for leg in &plan.legs {
        let (take, mut segments) = (leg.take.subtract(&have), player.begin(store, leg));
        while let Some(segment) = segments.try_next().await? {
            let all = segment.entries.iter().map(|it| &it.transaction);
            let statements = all.filter(|it| !it.statement.is_empty() && take.contains(&it.gtid));
            let names =
                Vec::from_iter(statements.filter_map(|it| lookahead.new_definer(&it.statement)));
            let (done, created) = oneshot::channel();
            if !names.is_empty() && announce.send((names, done)).await.is_ok() {
                created.await.ok();
            }
            player.play(&segment, &take, &mut |event| replica.put_event(event))?;
            if let Err(error) = replica.flush().await {
                // If the server disconnected, give `wait_until_applied` time to read the real error.
                sleep(Duration::from_secs(5)).await;
                return Err(error.into());
            }
            let weight = segment.events.len().max(16 << 10);
            ahead.push_back((player.sent.clone(), weight));
            ahead_bytes += weight;
            while ahead_bytes > AHEAD_BYTES_MAX
                && let Some((set, weight)) = ahead.pop_front()
            {
                drop(applied.wait_for(|applied| applied.contains(&set)).await);
                ahead_bytes -= weight;
            }
        }
    }
    let lacking = plan.target.subtract(&player.sent);
    if !lacking.is_empty() {
        return Err(BackupError::Apply(format!(
            "the planned segments lack the transactions {lacking}"
        )));
    }
    std::future::pending().await
}
