//! Injects the soak test's faults: kills connections between routers and servers, connects as a misbehaving client, and
//! switches the primary.

use std::time::Duration;

use anyhow::Context;
use mysql_async::{Conn, prelude::Queryable};
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    time::{Instant, sleep},
};
use vt_sim::random::Random;

use super::Log;
use crate::cluster::{
    local::{LocalCluster, REPLICA_SET},
    login::Login,
};

const PAUSE_MS: (u64, u64) = (50, 500);
/// The interval between two switchovers.
const MOVE_INTERVAL: Duration = Duration::from_secs(45);
/// How long a misbehaving client stays connected, in milliseconds.
const STRANGER_MS: (u64, u64) = (0, 3_000);
/// Picks a random router connection to kill, whether it is idle or running a statement.
const PICK: &str = "SELECT id FROM performance_schema.processlist WHERE user IN ('app', 'vt_app') ORDER BY RAND() LIMIT 1";
/// The start of a handshake response, whose header announces more bytes than follow.
const HALF_ANSWER: &[u8] = b"\x54\x00\x00\x01\x85\xa6\xff\x01";
const NOT_MYSQL: &[u8] = b"GET / HTTP/1.1\r\nHost: router\r\n\r\n";

/// Injects faults until the future is dropped.
pub async fn rage(
    seed: u64,
    cluster: &LocalCluster,
    logins: &[Login],
    log: &Log,
) -> anyhow::Result<()> {
    let mut random = Random::new(seed).fork("vandal");
    let overview = cluster.overview().await?;
    let tablets: Vec<_> = overview
        .agents()
        .filter_map(|agent| agent.tablet.clone())
        .collect();
    let mut moves_at = Instant::now() + MOVE_INTERVAL;
    loop {
        sleep(Duration::from_millis(
            random.between(PAUSE_MS.0, PAUSE_MS.1),
        ))
        .await;
        if Instant::now() >= moves_at {
            // A refused switchover is only counted, not a failure: the candidate may not be ready yet.
            let words = ["replica-set", "switchover", REPLICA_SET];
            log.count(match cluster.vtctl(&words).await {
                Ok(_) => "switchover",
                Err(_) => "switchover refused",
            });
            moves_at = Instant::now() + MOVE_INTERVAL;
        } else if random.chance(50) {
            let tablet: &String = random.pick(&tablets);
            // The tablet's server may be down: on an overloaded machine a primary can be replaced and restarted.
            if cut(cluster, tablet, log).await.is_err() {
                log.count("server not reached");
            }
        } else {
            let address = (logins[0].host.clone(), random.pick(logins).port);
            let stay = Duration::from_millis(random.between(STRANGER_MS.0, STRANGER_MS.1));
            let words = *random.pick(&[&b""[..], HALF_ANSWER, NOT_MYSQL]);
            log.count("stranger");
            tokio::spawn(async move {
                let mut stream = TcpStream::connect(address).await?;
                stream.write_all(words).await?;
                sleep(stay).await;
                std::io::Result::Ok(())
            });
        }
    }
}

async fn cut(cluster: &LocalCluster, tablet: &str, log: &Log) -> anyhow::Result<()> {
    let mut session = Conn::new(cluster.admin(tablet, "vitrail")?)
        .await
        .with_context(|| format!("connect to the mysqld of {tablet}"))?;
    let found: Option<u64> = session.query_first(PICK).await?;
    if let Some(id) = found {
        // The connection may have closed meanwhile.
        if session.query_drop(format!("KILL {id}")).await.is_ok() {
            log.count("server connection killed");
        }
    }
    session.disconnect().await?;
    Ok(())
}
