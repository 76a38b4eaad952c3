//! Reads mysqld's status. The order of the queries matters: flags and thread states come first and GTID sets last, so
//! that the GTID sets reported for a read-only server or a stopped thread are final.

use std::time::Instant;

use mysql_async::{Row, from_row_opt, prelude::FromRow};
use vt_agent_core::{Channel, Foreign, Server};
use vt_proto::{gtid::GtidSet, report::ThreadState, topology::Endpoint};

use vt_proto::atomic_commit::Xid;

use super::{
    holders, old_server,
    receiver::Receiver,
    schemas::KeptSchemas,
    senders::{ACKER_THREADS, Senders},
};
use crate::mysqld::prepared;
use crate::mysqld::{
    IS_CLIENT,
    admin_conn::{AdminConn, AdminError},
    version::Version,
};

/// Which optional parts of mysqld's status to read. Each costs an extra query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interest {
    /// Whether to read the semi-sync replicas' connections, which is needed once commits have waited for long.
    pub ackers: bool,
    /// Schemas that should exist, and the schema changes that were recorded.
    pub schemas: Option<Vec<String>>,
}

/// Why mysqld's status could not be read.
#[derive(Debug, thiserror::Error)]
pub enum StatusError {
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error("cannot parse mysqld's answer: {0}")]
    Answer(String),
}

impl StatusError {
    fn answer(what: impl Into<String>) -> Self {
        Self::Answer(what.into())
    }
}

/// The age at which a heartbeat counts as late. They arrive every 200 ms.
const HEARTBEAT_LATE_MS: u64 = 400;

/// The first of the status queries, which are listed in the order in which they are sent in one round trip.
const FLAGS: &str = "SELECT @@global.server_uuid, @@global.read_only, @@global.super_read_only, @@global.offline_mode, \
     @@global.rpl_semi_sync_source_enabled, @@global.rpl_semi_sync_source_wait_for_replica_count, \
     @@global.rpl_semi_sync_replica_enabled, VERSION(), @@global.gtid_owned, @@global.max_connections";
const CHANNEL: &str = "SHOW REPLICA STATUS";
const COUNTERS: &str = "SELECT LOWER(variable_name), variable_value FROM performance_schema.global_status \
     WHERE variable_name IN ('Rpl_semi_sync_source_wait_sessions', 'Rpl_semi_sync_source_clients', 'Rpl_semi_sync_replica_status', \
     'Threads_connected')";
const EXECUTED: &str = "SELECT @@global.gtid_executed";

type Flags = (
    String,
    bool,
    bool,
    bool,
    bool,
    u32,
    bool,
    String,
    String,
    u32,
);

/// Selects open multi-statement transactions; `innodb_trx` could be 0.1 s stale and delay a demotion. Every status poll
/// runs this, because the first use of these tables is slow. Prepared XA transactions are excluded because they still
/// show as active after their commit; XA RECOVER counts those.
pub(super) const APP_TRANSACTIONS: &str = "performance_schema.events_transactions_current \
     JOIN performance_schema.threads USING (thread_id) WHERE state = 'ACTIVE' AND autocommit = 'NO' \
     AND NOT xa_state <=> 'PREPARED'";

/// The ages in microseconds of the last heartbeat, of the last event, and of the commit of the oldest transaction being
/// applied. MySQL's zero timestamp means never.
const AGES: &str = "SELECT \
     (SELECT TIMESTAMPDIFF(MICROSECOND, NULLIF(last_heartbeat_timestamp, 0), NOW(6)) \
        FROM performance_schema.replication_connection_status WHERE channel_name IN ('', 'old_server') LIMIT 1), \
     (SELECT TIMESTAMPDIFF(MICROSECOND, NULLIF(GREATEST(last_queued_transaction_end_queue_timestamp, \
        queueing_transaction_start_queue_timestamp), 0), NOW(6)) \
        FROM performance_schema.replication_connection_status WHERE channel_name IN ('', 'old_server') LIMIT 1), \
     (SELECT MAX(TIMESTAMPDIFF(MICROSECOND, NULLIF(applying_transaction_original_commit_timestamp, 0), NOW(6))) \
        FROM performance_schema.replication_applier_status_by_worker WHERE channel_name IN ('', 'old_server') LIMIT 1)";

type Ages = (Option<i64>, Option<i64>, Option<i64>);

/// The position read from the source, and when it last advanced. During a long transaction no heartbeat or commit
/// arrives, so only this shows that the source is alive.
#[derive(Debug, Default)]
pub struct Stream {
    read_to: Option<(String, String)>,
    moved: Option<Instant>,
}

impl Stream {
    /// The time since the read position was last seen to advance.
    fn moved_ms(&mut self, now: Instant, read_to: Option<(String, String)>) -> Option<u64> {
        if self.read_to != read_to {
            let known = self.read_to.is_some();
            self.moved = known.then_some(now);
            self.read_to = read_to;
        }
        let moved_ms = now.duration_since(self.moved?).as_millis();
        Some(u64::try_from(moved_ms).unwrap_or(u64::MAX))
    }
}

/// State that is carried from one poll of mysqld's status to the next.
#[derive(Debug, Default)]
pub struct PreviousPoll {
    stream: Stream,
    receiver: Receiver,
    pub senders: Senders,
    pub schemas: KeptSchemas,
    /// The number of open connections, and `max_connections`.
    pub connections: (u32, u32),
}

/// Counts the prepared branches of atomic commits on a writable server. Their routers end them within milliseconds, and
/// a demotion that did not wait for that would have to disconnect all sessions.
async fn committing_branches(conn: &mut AdminConn, is_closed: bool) -> Result<u32, AdminError> {
    if is_closed {
        return Ok(0);
    }
    let all = prepared::recover(conn).await?;
    Ok(all.iter().filter_map(Xid::of).count() as u32)
}

/// Reads mysqld's status. `user` is the account with which it replicates.
pub async fn observe(
    conn: &mut AdminConn,
    interest: &Interest,
    user: &str,
    known: &mut PreviousPoll,
) -> Result<Server, StatusError> {
    let transactions = format!("SELECT COUNT(*) FROM {APP_TRANSACTIONS} AND {IS_CLIENT}");
    let queries = [FLAGS, COUNTERS, CHANNEL, EXECUTED, AGES, &transactions].join("; ");
    let sets = conn.row_sets(&queries).await?;
    let [flags, counters, channel, executed, ages, transactions] = <[Vec<Row>; 6]>::try_from(sets)
        .map_err(|sets| StatusError::answer(format!("{} result sets for 6 queries", sets.len())))?;
    let flags: Flags = first(flags)?
        .ok_or_else(|| StatusError::answer("the query for server variables returned no row"))?;
    let counters = read_counters(counters)?;
    known.connections = (counters.3, flags.9);
    let executed: Option<(String,)> = first(executed)?;
    let executed = gtid_set(executed.as_ref().map_or("", |(text,)| text))?;
    let row = channel.into_iter().next();
    let mut channel = row
        .as_ref()
        .map(|row| read_channel(row, user))
        .transpose()?;
    let retrieved = row.as_ref().and_then(|row| text(row, "Retrieved_Gtid_Set"));
    let received = executed.union(&gtid_set(&retrieved.unwrap_or_default())?);
    if let (Some(channel), Some(row)) = (&mut channel, &row) {
        let ages: Ages = first(ages)?.unwrap_or_default();
        // A source without GTIDs has no GTID sets to compare, so also require that no transaction is being applied.
        let foreign = channel.foreign.as_ref();
        let is_counted = foreign.is_none_or(|it| it.applied.is_none());
        let is_caught_up = received == executed && (is_counted || ages.2.is_none());
        judge_ages(channel, ages, is_caught_up);
        let read_to = text(row, "Source_Log_File").zip(text(row, "Read_Source_Log_Pos"));
        let moved_ms = known.stream.moved_ms(Instant::now(), read_to);
        channel.heartbeat_age_ms = youngest(channel.heartbeat_age_ms, moved_ms);
        if channel.io == ThreadState::On && channel.heartbeat_age_ms > Some(HEARTBEAT_LATE_MS) {
            let received_ms = known.receiver.moved_ms(conn).await;
            channel.heartbeat_age_ms = youngest(channel.heartbeat_age_ms, received_ms);
        }
    }
    let waiting_at = (counters.0 > 0).then_some(&executed);
    known.senders.look(conn, waiting_at).await;
    let newest_acker = if interest.ackers {
        newest_acker(conn).await?
    } else {
        None
    };
    let schemas = known
        .schemas
        .look(conn, interest.schemas.as_deref(), Instant::now())
        .await?;
    Ok(Server {
        server_uuid: flags.0,
        version: flags.7.parse().ok().map(Version::number),
        committing: owned(&flags.8).ok(),
        read_only: flags.1,
        super_read_only: flags.2,
        offline_mode: flags.3,
        source_semi_sync: flags.4,
        wait_for_replica_count: flags.5,
        wait_sessions: counters.0,
        ackers: counters.1,
        newest_acker,
        replica_semi_sync: flags.6,
        replica_acknowledges: counters.2,
        channel,
        executed,
        received,
        app_transactions: first::<(u32,)>(transactions)?.map_or(0, |(count,)| count)
            + committing_branches(conn, flags.1).await?,
        holders: holders::look(conn, flags.1).await?,
        schemas,
    })
}

/// Parses `gtid_owned`, such as `uuid:5#33:6#34`, and drops the thread id after each number.
fn owned(text: &str) -> Result<GtidSet, StatusError> {
    let mut parts = text.split('#');
    let mut numbers = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        numbers.push_str(part.trim_start_matches(|it: char| it.is_ascii_digit()));
    }
    gtid_set(&numbers)
}

fn first<T: FromRow>(rows: Vec<Row>) -> Result<Option<T>, StatusError> {
    let row = rows.into_iter().next();
    row.map(|row| from_row_opt(row).map_err(|error| StatusError::answer(error.to_string())))
        .transpose()
}

/// Returns the waiting commits, the connected semi-sync replicas, whether this replica acks, and the connection count.
fn read_counters(rows: Vec<Row>) -> Result<(u32, u32, bool, u32), StatusError> {
    let mut counters = (0, 0, false, 0);
    for row in rows {
        let (name, value): (String, String) =
            from_row_opt(row).map_err(|error| StatusError::answer(error.to_string()))?;
        match name.as_str() {
            "rpl_semi_sync_source_wait_sessions" => counters.0 = value.parse().unwrap_or(0),
            "rpl_semi_sync_source_clients" => counters.1 = value.parse().unwrap_or(0),
            "threads_connected" => counters.3 = value.parse().unwrap_or(0),
            _ => counters.2 = value == "ON",
        }
    }
    Ok(counters)
}

fn gtid_set(text: &str) -> Result<GtidSet, StatusError> {
    text.parse()
        .map_err(|error| StatusError::answer(format!("GTID set: {error}")))
}

pub(super) fn text(row: &Row, column: &str) -> Option<String> {
    row.get_opt::<Option<String>, &str>(column)?
        .unwrap_or_default()
}

fn read_channel(row: &Row, user: &str) -> Result<Channel, StatusError> {
    let need = |column: &str| {
        text(row, column)
            .ok_or_else(|| StatusError::answer(format!("SHOW REPLICA STATUS lacks {column}")))
    };
    let port = need("Source_Port")?;
    let source = Endpoint {
        host: need("Source_Host")?,
        port: port
            .parse()
            .map_err(|_| StatusError::answer(format!("'{port}' is not a port")))?,
    };
    let error = |code: &str, words: &str| {
        let code: u32 = text(row, code)?.parse().ok()?;
        (code != 0).then(|| (code, text(row, words).unwrap_or_default()))
    };
    Ok(Channel {
        source,
        own_account: need("Source_User")? == user,
        source_uuid: text(row, "Source_UUID").filter(|uuid| !uuid.is_empty()),
        io: thread_state(&need("Replica_IO_Running")?),
        sql: thread_state(&need("Replica_SQL_Running")?),
        io_error: error("Last_IO_Errno", "Last_IO_Error"),
        sql_error: error("Last_SQL_Errno", "Last_SQL_Error"),
        source_executed: None,
        heartbeat_age_ms: None,
        lag_ms: None,
        foreign: (need("Channel_Name")? == old_server::CHANNEL).then(|| {
            Box::new(Foreign {
                applied: old_server::applied(row),
                said: None,
            })
        }),
    })
}

fn thread_state(text: &str) -> ThreadState {
    match text {
        "No" => ThreadState::Off,
        "Yes" => ThreadState::On,
        _ => ThreadState::Connecting,
    }
}

/// Derives the channel's heartbeat age and replication lag from the measured ages.
fn judge_ages(channel: &mut Channel, ages: Ages, all_applied: bool) {
    let ms = |age: Option<i64>| age.map(|age_us| u64::try_from(age_us / 1_000).unwrap_or(0));
    let (heartbeat, event, applying) = (ms(ages.0), ms(ages.1), ms(ages.2));
    channel.heartbeat_age_ms = youngest(heartbeat, event);
    channel.lag_ms = match (channel.io, all_applied, applying) {
        (ThreadState::On, true, _) => Some(0),
        (_, false, Some(age_ms)) => Some(age_ms),
        _ => None,
    };
}

fn youngest(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.into_iter().chain(other).min()
}

/// The connection id of the semi-sync replica that connected last.
async fn newest_acker(conn: &mut AdminConn) -> Result<Option<u64>, StatusError> {
    let query = format!("SELECT MAX(processlist_id) FROM {ACKER_THREADS}");
    let rows: Vec<Option<u64>> = conn.rows(&query).await?;
    Ok(rows.into_iter().next().flatten())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn gtid_owned_is_parsed_without_its_thread_ids() {
        let uuid = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
        assert_eq!(owned("").unwrap(), GtidSet::new());
        let expected: GtidSet = format!("{uuid}:5-6:9").parse().unwrap();
        assert_eq!(owned(&format!("{uuid}:5#12:6#13:9#7")).unwrap(), expected);
    }

    fn channel(io: ThreadState) -> Channel {
        Channel {
            source: Endpoint {
                host: "h".into(),
                port: 1,
            },
            own_account: true,
            source_uuid: None,
            io,
            sql: ThreadState::On,
            io_error: None,
            sql_error: None,
            source_executed: None,
            foreign: None,
            heartbeat_age_ms: None,
            lag_ms: None,
        }
    }

    #[test]
    fn heartbeat_age_and_lag_are_derived_from_the_measured_ages() {
        use ThreadState::{Connecting, On};
        let ms = |ms: i64| Some(ms * 1_000);
        for (name, io, ages, applied, age, lag) in [
            (
                "quiet",
                On,
                (ms(80), ms(9_000), None),
                true,
                Some(80),
                Some(0),
            ),
            (
                "busy",
                On,
                (ms(9_000), ms(3), ms(7)),
                false,
                Some(3),
                Some(7),
            ),
            (
                "connecting",
                Connecting,
                (ms(80), None, None),
                true,
                Some(80),
                None,
            ),
            ("never", On, (None, None, None), true, None, Some(0)),
        ] {
            let mut channel = channel(io);
            judge_ages(&mut channel, ages, applied);
            let judged = (channel.heartbeat_age_ms, channel.lag_ms);
            assert_eq!(judged, (age, lag), "{name}");
        }
    }

    #[test]
    fn an_advancing_read_position_counts_as_hearing_from_the_source() {
        let (mut stream, began) = (Stream::default(), Instant::now());
        let looks = [(0, 4), (700, 4), (1_400, 900), (2_100, 900), (2_800, 1_800)];
        let seen = looks.map(|(at_ms, position)| {
            let read_to = ("binlog.000001".to_owned(), position.to_string());
            stream.moved_ms(began + Duration::from_millis(at_ms), Some(read_to))
        });
        // The first observation has no earlier position to compare with.
        assert_eq!(seen, [None, None, Some(0), Some(700), Some(0)]);
    }
}
