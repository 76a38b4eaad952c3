//! Sessions on a primary and its replica, and the locking that lets both be read with the same state of some rows.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use vt_backup::{Server, executed_at_most, tables::NEUTRAL_SESSION};
use vt_client::Row;

use crate::{
    error::{Error, Result},
    frame::session::Session,
    plan::table::literal,
};

const LAG_SECONDS_MAX: u64 = 60;
/// The longest that a lock may block writers while the replica catches up.
pub const HOLD_TIME_MAX: Duration = Duration::from_secs(1);
const SETTINGS: &str = "NAMES utf8mb4, character_set_results = binary, lock_wait_timeout = 1, innodb_lock_wait_timeout = 1, \
    sql_big_selects = 1, completion_type = 0, max_sort_length = 65536";
const QUERY_TIMEOUT: u16 = 3024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Runs without pauses, because an operator is waiting.
    Fast,
    /// Works 10 % of the time, and aborts a long table scan, because DDL would have to wait for it.
    Slow,
}

pub struct Pair<'a> {
    pub primary: Session,
    pub replica: Session,
    primary_server: &'a Server,
    pace: Pace,
    worked: Duration,
}

/// A lock on the primary. It has its own connection, so dropping it releases it.
pub struct Hold(Session);

async fn open(server: &Server, settings: &str) -> Result<Session> {
    Session::with_settings(
        server,
        &format!("{NEUTRAL_SESSION}, {SETTINGS}, {settings}"),
    )
    .await
}

impl<'a> Pair<'a> {
    pub async fn open(primary: &'a Server, replica: &Server, pace: Pace) -> Result<Self> {
        let settings = match pace {
            Pace::Fast => "wait_timeout = 3600, max_execution_time = 3000000",
            Pace::Slow => "wait_timeout = 3600, max_execution_time = 30000",
        };
        Ok(Self {
            primary: open(primary, settings).await?,
            replica: open(replica, settings).await?,
            primary_server: primary,
            pace,
            worked: Duration::ZERO,
        })
    }

    /// Runs a query on both servers, and returns the primary's rows and the replica's.
    pub async fn both(&mut self, sql: &str) -> Result<[Vec<Row>; 2]> {
        let began = Instant::now();
        // Both answers are read even if one is an error, so that the sessions stay usable.
        let (primary, replica) = tokio::join!(self.primary.rows(sql), self.replica.rows(sql));
        self.worked += began.elapsed();
        let explain = |error: Error| match error.code() {
            Some(QUERY_TIMEOUT) => Error::Stop(
                "reading it takes too long: give it a primary key of integers".to_owned(),
            ),
            _ => error,
        };
        Ok([primary.map_err(explain)?, replica.map_err(explain)?])
    }

    pub async fn rest(&mut self) {
        let worked = std::mem::take(&mut self.worked);
        if self.pace == Pace::Slow {
            sleep(worked * 9).await;
        }
    }

    async fn wait_for_replica(&mut self, seconds: u64) -> Result<bool> {
        let position = executed_at_most(&mut self.primary.connection).await?;
        let sql = format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{position}', 1) = 0");
        for _ in 0..seconds {
            if self.replica.number(&sql).await? == 1 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Waits until the replica has applied the primary's current transactions, and returns how long that took.
    pub async fn catch_up(&mut self) -> Result<Duration> {
        let began = Instant::now();
        if self.wait_for_replica(LAG_SECONDS_MAX).await? {
            Ok(began.elapsed())
        } else {
            Err(Error::Temporary(format!(
                "the replica is more than {LAG_SECONDS_MAX} s behind its primary"
            )))
        }
    }

    /// Takes a lock on the primary with this statement, and waits for the replica to catch up. None: either timed out.
    ///
    /// Rows read under the lock are valid only if [`Self::release`] succeeds.
    pub async fn hold(&mut self, lock: &str) -> Result<Option<Hold>> {
        // With a short `wait_timeout`, the primary ends the session, and its lock, if this host hangs.
        let mut session = open(self.primary_server, "wait_timeout = 3").await?;
        session.run("BEGIN").await?;
        match session.run(lock).await {
            Err(error @ Error::Server { .. }) if error.is_temporary() => return Ok(None),
            other => other?,
        };
        Ok(self
            .wait_for_replica(HOLD_TIME_MAX.as_secs())
            .await?
            .then_some(Hold(session)))
    }

    /// Unlocks; false if the lock was lost. Fails if the replica does not replicate from the locked server.
    pub async fn release(&mut self, mut hold: Hold) -> Result<bool> {
        let Ok(uuid) = hold.0.column("SELECT @@server_uuid").await else {
            return Ok(false);
        };
        drop(hold);
        let sql = format!(
            "SELECT COUNT(*) FROM performance_schema.replication_connection_status WHERE service_state = 'ON' AND source_uuid = {}",
            literal(&uuid.concat())
        );
        match self.replica.number(&sql).await? {
            0 => Err(Error::Temporary(
                "the replica no longer replicates from the same primary".to_owned(),
            )),
            _ => Ok(true),
        }
    }
}
