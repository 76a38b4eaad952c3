//! Controls the replication channel and its threads. `relay_log_recovery` must stay off: transactions that are
//! acknowledged but not yet applied exist only in the relay log, which a full CHANGE REPLICATION SOURCE also discards.

use std::{path::Path, time::Duration};

use tokio::time::timeout;
use vt_proto::topology::Endpoint;

use super::quoted;
use crate::mysqld::admin_conn::{AdminConn, AdminError};

/// The timeout of STOP REPLICA: `rpl_stop_replica_timeout` (2 s) plus time for the answer.
const STOP_LIMIT: Duration = Duration::from_millis(2_400);
/// How long STOP REPLICA may take before its thread is killed. A responsive thread stops sooner, even while connecting.
const KILL_AFTER: Duration = Duration::from_millis(150);
const START_LIMIT: Duration = Duration::from_secs(5);
/// The timeout of RESET REPLICA, which may have to delete hundreds of gigabytes of relay logs.
const RESET_LIMIT: Duration = Duration::from_secs(600);
/// The source sends a heartbeat every 0.2 s on an idle stream, so that its failure is noticed quickly.
pub(super) const HEARTBEAT_PERIOD_S: &str = "0.2";
/// One retry per second for years: if the IO thread gave up, nothing would restart it.
pub(super) const RETRY_COUNT: u32 = 100_000_000;

/// Runs STOP REPLICA IO_THREAD, whatever state the thread shows. Success means that STOP has returned.
///
/// STOP wakes the thread only every two seconds, and a thread that waits for a hung source may miss that, so it is also
/// killed from `spare`. A partly received transaction was never acknowledged, and may be lost.
pub async fn stop_io_thread(conn: &mut AdminConn, spare: &mut AdminConn) -> Result<(), AdminError> {
    stop(
        conn,
        spare,
        "STOP REPLICA IO_THREAD",
        "'thread/sql/replica_io'",
    )
    .await
}

/// Runs a STOP statement and, if it is slow, kills the threads repeatedly until it returns.
async fn stop(
    conn: &mut AdminConn,
    spare: &mut AdminConn,
    statement: &str,
    threads: &str,
) -> Result<(), AdminError> {
    let stopping = conn.execute_within(statement, STOP_LIMIT);
    tokio::pin!(stopping);
    loop {
        match timeout(KILL_AFTER, &mut stopping).await {
            Ok(result) => return result,
            Err(_) => {
                if let Err(error) = kill_threads(spare, threads).await {
                    tracing::warn!(%error, "cannot kill a replication thread that does not stop");
                    return stopping.await;
                }
            }
        }
    }
}

async fn kill_threads(conn: &mut AdminConn, names: &str) -> Result<(), AdminError> {
    let query = format!(
        "SELECT processlist_id FROM performance_schema.threads \
         WHERE name IN ({names}) AND processlist_id IS NOT NULL"
    );
    let ids: Vec<u64> = conn.rows(&query).await?;
    for id in ids {
        match conn.execute(&format!("KILL {id}")).await {
            // The thread may have exited in the meantime.
            Err(error) if error.ends_connection() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Starts only the IO thread.
pub async fn start_io_thread(conn: &mut AdminConn) -> Result<(), AdminError> {
    conn.execute_within("START REPLICA IO_THREAD", START_LIMIT)
        .await
}

/// Starts only the applier (the SQL thread).
pub async fn start_sql_thread(conn: &mut AdminConn) -> Result<(), AdminError> {
    conn.execute_within("START REPLICA SQL_THREAD", START_LIMIT)
        .await
}

/// Stops both threads. An applier inside an incompletely received transaction would wait forever and keep its locks, so
/// it is killed, which rolls that transaction back.
pub async fn stop_threads(conn: &mut AdminConn, spare: &mut AdminConn) -> Result<(), AdminError> {
    let threads = "'thread/sql/replica_io', 'thread/sql/replica_sql', 'thread/sql/replica_worker'";
    stop(conn, spare, "STOP REPLICA", threads).await
}

/// Stops both threads and removes the channel and its relay log. All complete transactions must be applied first.
pub async fn reset(conn: &mut AdminConn, spare: &mut AdminConn) -> Result<(), AdminError> {
    stop_threads(conn, spare).await?;
    conn.execute_within("RESET REPLICA ALL", RESET_LIMIT).await
}

fn ca_text(ca: Option<&Path>) -> String {
    ca.map(|it| it.to_string_lossy().into_owned())
        .unwrap_or_default()
}

/// The TLS options of a channel. On each connect, mysqld reads the CA file and verifies the source before login.
fn trust(ca: Option<&Path>) -> String {
    format!(
        "SOURCE_SSL_CA = '{}', SOURCE_SSL_VERIFY_SERVER_CERT = {}",
        quoted(&ca_text(ca)),
        u8::from(ca.is_some())
    )
}

/// How a channel reaches its source.
#[derive(Clone, Copy, Debug, Default)]
pub struct Link<'a> {
    /// With it, the source's certificate is verified.
    pub ca: Option<&'a Path>,
    pub is_compressed: bool,
}

/// Whether the replication channel is configured with this password and CA file, and compresses if it should.
pub async fn logs_in_with(
    conn: &mut AdminConn,
    password: &str,
    Link { ca, is_compressed }: Link<'_>,
) -> Result<bool, AdminError> {
    let query = format!(
        "SELECT COALESCE(user_password, ''), COALESCE(ssl_ca, ''), ssl_verify_server_cert, \
         master_compression_algorithm LIKE '%zstd%' OR NOT {is_compressed} FROM mysql.slave_master_info WHERE channel_name = ''"
    );
    let rows: Vec<(String, String, bool, bool)> = conn.rows(&query).await?;
    Ok(rows == [(password.to_owned(), ca_text(ca), ca.is_some(), true)])
}

/// Creates the replication channel if `is_new`, or changes its source or account. For a change, the IO thread must be
/// stopped and the SQL thread running, which keeps the relay log.
pub async fn configure(
    conn: &mut AdminConn,
    source: &Endpoint,
    (user, password): (&str, &str),
    link: Link<'_>,
    is_new: bool,
) -> Result<(), AdminError> {
    // The heartbeat is always set, because each CHANGE resets it to half of `replica_net_timeout`.
    let mut statement = format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{}', SOURCE_PORT = {}, SOURCE_USER = '{}', SOURCE_PASSWORD = '{}', \
         {}, SOURCE_COMPRESSION_ALGORITHMS = '{}uncompressed', SOURCE_HEARTBEAT_PERIOD = {HEARTBEAT_PERIOD_S}",
        quoted(&source.host),
        source.port,
        quoted(user),
        quoted(password),
        trust(link.ca),
        if link.is_compressed { "zstd," } else { "" }
    );
    if is_new {
        // TLS is always available: every server has at least its generated certificate, and cannot turn TLS off.
        statement += ", SOURCE_AUTO_POSITION = 1, SOURCE_SSL = 1, GET_SOURCE_PUBLIC_KEY = 1";
        statement += &format!(", SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = {RETRY_COUNT}");
    }
    conn.execute_secret("CHANGE REPLICATION SOURCE", &statement, START_LIMIT)
        .await
}
