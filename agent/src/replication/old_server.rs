//! The replication channel to a server outside the cluster, and that server's status.
//!
//! The password is passed at each start of the channel, so that mysqld keeps it only in memory and no clone or backup
//! contains it.

use std::{
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use mysql_async::{Conn, Row, prelude::Queryable as _};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use vt_agent_core::OldServer;
use vt_proto::{
    follow::{CHANNEL_QUERIES, Follow, POSITION_QUERIES, Position},
    gtid::GtidSet,
};
use vt_sql::LexOptions;
use vt_sql::ddl::{DdlStatement, ObjectKind};

use super::{
    control::{HEARTBEAT_PERIOD_S, RETRY_COUNT},
    quoted,
    source::options,
    status::{StatusError, text},
};
use crate::{
    guard::write_durably,
    mysqld::{Layout, admin_conn::AdminConn},
};

/// The name of the channel to a server outside the cluster. A tablet has this or the default channel, never both.
pub(super) const CHANNEL: &str = "old_server";
/// A long statement timeout: STOP REPLICA waits for the current transaction, and repositioning deletes the relay logs.
const STATEMENT_LIMIT: Duration = Duration::from_secs(600);
const GAPS_PAUSE: Duration = Duration::from_millis(100);
/// After a statement was passed over, the next is awaited for this long, and they all for this long.
const RUN_GAP: Duration = Duration::from_millis(300);
const RUN_TIME_MAX: Duration = Duration::from_secs(3);
const ASK_LIMIT: Duration = Duration::from_secs(5);
const ASK_PAUSE: Duration = Duration::from_millis(500);
/// How long the outside server's last status is trusted. An older status does not prove that it is still read-only.
const ANSWER_LASTS: Duration = Duration::from_secs(3);
const SYNTAX_ERROR: u16 = 1064;

/// The position up to which a channel without GTIDs has applied, from its row of SHOW REPLICA STATUS.
pub(super) fn applied(row: &Row) -> Option<Position> {
    (text(row, "Auto_Position")? == "0").then(|| Position::File {
        name: text(row, "Relay_Source_Log_File").unwrap_or_default(),
        offset: number(row, "Exec_Source_Log_Pos"),
    })
}

fn number(row: &Row, column: &str) -> u64 {
    text(row, column)
        .and_then(|it| it.parse().ok())
        .unwrap_or(0)
}

/// Puts the CAs that verify the old server into a file for mysqld, if there are any.
pub fn write_ca(layout: &Layout, follow: &Follow) -> io::Result<Option<PathBuf>> {
    if follow.ca.is_empty() {
        return Ok(None);
    }
    let path = layout.old_server_ca();
    write_durably(&path, follow.ca.as_bytes())?;
    Ok(Some(path))
}

/// Starts the channel to the old server, and creates it first if it does not exist.
pub async fn follow(
    conn: &mut AdminConn,
    follow: &Follow,
    ca: Option<&Path>,
) -> Result<(), StatusError> {
    let status = conn.row("SHOW REPLICA STATUS").await?;
    let is_there = status.is_some();
    if is_there {
        run(conn, "STOP REPLICA").await?
    } else {
        configure(conn, follow).await?
    }
    // Replication filters do not survive a restart of mysqld.
    run(conn, &filter(follow)).await?;
    if is_there && matches!(follow.dump, Some(Position::File { .. })) {
        fetch_again(conn).await?;
    }
    let ca = ca.map(Path::to_string_lossy).unwrap_or_default();
    let known = status.and_then(|it| text(&it, "Source_SSL_CA_File"));
    if known.unwrap_or_default() != ca {
        let (file, verifies) = (quoted(&ca), u8::from(!ca.is_empty()));
        let change = format!(
            "CHANGE REPLICATION SOURCE TO SOURCE_SSL_CA = '{file}', SOURCE_SSL_VERIFY_SERVER_CERT = {verifies}"
        );
        run(conn, &change).await?;
    }
    let start = format!(
        "START REPLICA USER = '{}' PASSWORD = '{}' FOR CHANNEL '{CHANNEL}'",
        quoted(&follow.user),
        quoted(&follow.password.0)
    );
    let skipped = pass_foreign_program(conn, follow).await?;
    conn.execute_secret("START REPLICA", &start, STATEMENT_LIMIT)
        .await?;
    // Such statements come in runs, and the next start would only be in some seconds.
    let (began, mut last) = (Instant::now(), skipped.then(Instant::now));
    while last.is_some_and(|it| it.elapsed() < RUN_GAP) && began.elapsed() < RUN_TIME_MAX {
        sleep(GAPS_PAUSE / 5).await;
        if pass_foreign_program(conn, follow).await? {
            run(conn, "START REPLICA SQL_THREAD").await?;
            last = Some(Instant::now());
        }
    }
    Ok(())
}

/// Whether the applier's error message is of DDL for a routine or event in a database that is not followed.
fn is_of_foreign_program(message: &str, follow: &Follow) -> bool {
    let Some((default, sql)) = message
        .split_once("Default database: '")
        .and_then(|it| it.1.split_once("'. Query: '"))
    else {
        return false;
    };
    let ddl = DdlStatement::parse(
        sql.strip_suffix('\'').unwrap_or(sql).as_bytes(),
        &LexOptions::default(),
    );
    let is_program = matches!(
        ddl.object,
        ObjectKind::Procedure | ObjectKind::Function | ObjectKind::Event
    );
    is_program
        && ddl.names.first().is_some_and(|name| {
            let home = name.texts().0.unwrap_or_else(|| default.to_owned());
            let mut followed = follow.databases.iter();
            !followed.any(|it| it.as_str().eq_ignore_ascii_case(&home))
        })
}

/// MySQL's filters do not cover routines and events. If the applier has stopped at one, it is made to pass over it.
async fn pass_foreign_program(conn: &mut AdminConn, follow: &Follow) -> Result<bool, StatusError> {
    // Without a GTID only the next transaction could be skipped, which might be another one.
    if matches!(follow.dump, Some(Position::File { .. })) {
        return Ok(false);
    }
    let stopped = format!(
        "SELECT applying_transaction, last_error_message FROM performance_schema.replication_applier_status_by_worker \
         JOIN performance_schema.replication_applier_status AS applier USING (channel_name) \
         WHERE channel_name = '{CHANNEL}' AND applier.service_state = 'OFF' AND last_error_number <> 0"
    );
    let mut failed: Vec<(String, String)> = conn.rows(&stopped).await?;
    failed.retain(|it| is_of_foreign_program(&it.1, follow));
    for (gtid, _) in &failed {
        tracing::info!(
            gtid,
            "passing over DDL for a stored program of a database that is not followed"
        );
        let next = format!("SET gtid_next = '{}'", quoted(gtid));
        for statement in [&next, "BEGIN", "COMMIT", "SET gtid_next = 'AUTOMATIC'"] {
            conn.execute(statement).await?;
        }
    }
    Ok(!failed.is_empty())
}

async fn run(conn: &mut AdminConn, statement: &str) -> Result<(), StatusError> {
    let statement = format!("{statement} FOR CHANNEL '{CHANNEL}'");
    Ok(conn.execute_within(&statement, STATEMENT_LIMIT).await?)
}

fn place(name: &str, offset: u64) -> String {
    format!(
        "SOURCE_LOG_FILE = '{}', SOURCE_LOG_POS = {offset}",
        quoted(name)
    )
}

async fn configure(conn: &mut AdminConn, follow: &Follow) -> Result<(), StatusError> {
    if let Some(Position::Gtids(dumped)) = &follow.dump {
        let executed: Vec<String> = conn.rows("SELECT @@global.gtid_executed").await?;
        let executed = executed.concat().parse::<GtidSet>();
        let missing = dumped.subtract(&executed.map_err(|it| StatusError::Answer(it.to_string()))?);
        if !missing.is_empty() {
            let statement = format!("SET GLOBAL gtid_purged = '+{missing}'");
            conn.execute_within(&statement, STATEMENT_LIMIT).await?;
        }
    }
    let start = match &follow.dump {
        Some(Position::File { name, offset }) => format!(
            "{}, ASSIGN_GTIDS_TO_ANONYMOUS_TRANSACTIONS = '{}'",
            place(name, *offset),
            follow.id
        ),
        _ => "SOURCE_AUTO_POSITION = 1".to_owned(),
    };
    let statement = format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{}', SOURCE_PORT = {}, {start}, SOURCE_SSL = {}, GET_SOURCE_PUBLIC_KEY = 1, \
         SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = {RETRY_COUNT}, SOURCE_HEARTBEAT_PERIOD = {HEARTBEAT_PERIOD_S}",
        quoted(&follow.source.host),
        follow.source.port,
        u8::from(follow.tls)
    );
    run(conn, &statement).await
}

/// Filters by table, because a database filter would skip an ALTER TABLE sent with another default database.
fn filter(follow: &Follow) -> String {
    let patterns = follow.databases.iter();
    let patterns =
        patterns.map(|name| format!("'{}.%'", quoted(&name.as_str().replace('_', "\\_"))));
    format!(
        "CHANGE REPLICATION FILTER REPLICATE_WILD_DO_TABLE = ({})",
        Vec::from_iter(patterns).join(", ")
    )
}

/// Makes a channel without GTIDs refetch its relay log. After a crash mysqld may not know how much it had received, and
/// would apply duplicates. So the applier first finishes what its workers had begun, and the rest is refetched.
async fn fetch_again(conn: &mut AdminConn) -> Result<(), StatusError> {
    run(conn, "START REPLICA SQL_THREAD UNTIL SQL_AFTER_MTS_GAPS").await?;
    loop {
        let row = conn.row("SHOW REPLICA STATUS").await?;
        let Some((row, Position::File { name, offset })) =
            row.as_ref().and_then(|it| Some((it, applied(it)?)))
        else {
            return Err(StatusError::Answer(
                "the replication channel has no binary log position".to_owned(),
            ));
        };
        if text(row, "Replica_SQL_Running").as_deref() == Some("No") {
            let statement = format!("CHANGE REPLICATION SOURCE TO {}", place(&name, offset));
            return run(conn, &statement).await;
        }
        // Stop an idle applier explicitly: it checks its UNTIL condition only before the next event, and none may come.
        let state = text(row, "Replica_SQL_Running_State").unwrap_or_default();
        if state.contains("has read all relay log") {
            run(conn, "STOP REPLICA SQL_THREAD").await?
        } else {
            sleep(GAPS_PAUSE).await
        }
    }
}

/// Polls the old server's status in the background, and holds its latest answer.
#[derive(Debug, Default)]
pub struct Asking {
    asking: JoinSet<Result<OldServer, String>>,
    asked: Option<Instant>,
    said: Option<(Instant, Result<OldServer, String>)>,
}

impl Asking {
    /// Returns the latest answer without waiting, and starts the next query in the background if it is due.
    pub fn look(&mut self, follow: &Follow, layout: &Layout) -> Option<Result<OldServer, String>> {
        if let Some(Ok(said)) = self.asking.try_join_next() {
            self.said = self.asked.map(|at| (at, said));
        }
        if self.asking.is_empty() && self.asked.is_none_or(|at| at.elapsed() >= ASK_PAUSE) {
            self.asked = Some(Instant::now());
            // The channel has been started by now, so the file exists.
            let ca = (!follow.ca.is_empty()).then(|| layout.old_server_ca());
            let follow = follow.clone();
            self.asking.spawn(async move {
                let answer = timeout(ASK_LIMIT, ask(&follow, ca.as_deref())).await;
                let answer = answer.map_err(|_| "the old server does not answer".to_owned())?;
                answer.map_err(|error| {
                    format!("cannot read the old server's binary log position: {error}")
                })
            });
        }
        let (at, said) = self.said.as_ref()?;
        (said.is_err() || at.elapsed() < ANSWER_LASTS).then(|| said.clone())
    }
}

async fn ask(follow: &Follow, ca: Option<&Path>) -> anyhow::Result<OldServer> {
    let options = options(&follow.source, (&follow.user, &follow.password.0));
    let mut conn = Conn::new(options.ssl_opts(follow.tls.then(|| super::source::tls(ca)))).await?;
    let modes = conn.query_first("SELECT @@global.read_only, @@global.super_read_only");
    let (read_only, super_read_only) = modes.await?.unwrap_or_default();
    let channels = either(&mut conn, CHANNEL_QUERIES).await?;
    let applies = |row: &Row| {
        let state = text(row, "Replica_SQL_Running").or_else(|| text(row, "Slave_SQL_Running"));
        state.as_deref() == Some("Yes")
    };
    let logs = either(&mut conn, POSITION_QUERIES).await?;
    conn.disconnect().await?;
    let log = logs
        .first()
        .ok_or_else(|| anyhow::anyhow!("its binary log is off"))?;
    let position = match follow.dump {
        Some(Position::File { .. }) => Position::File {
            name: text(log, "File").unwrap_or_default(),
            offset: number(log, "Position"),
        },
        _ => Position::Gtids(text(log, "Executed_Gtid_Set").unwrap_or_default().parse()?),
    };
    Ok(OldServer {
        read_only,
        super_read_only,
        replicates: channels.iter().any(applies),
        position,
    })
}

async fn either(conn: &mut Conn, [new, old]: [&str; 2]) -> mysql_async::Result<Vec<Row>> {
    match conn.query(new).await {
        Err(mysql_async::Error::Server(error)) if error.code == SYNTAX_ERROR => {
            conn.query(old).await
        }
        answer => answer,
    }
}
