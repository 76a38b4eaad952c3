//! Compares old and new tables in a snapshot that was opened while a switch kept both from changing.

use std::time::{Duration, Instant};

use vt_backup::Server;
use vt_proto::workflow::Pace;

use super::compare::{Cursor, Range, Reading};
use super::session::Session;
use crate::error::{LOCK_WAIT_TIMEOUT, Result};
use crate::plan::{
    flow::Flow,
    throttle::{Throttle, chunk_rows_min},
    verification::{Differences, unpaused},
};

const THROTTLE_PAUSE: Duration = Duration::from_millis(50);

pub struct Verifier {
    pub snapshot: Session,
    /// For a move: a snapshot of the old copy, on the other server.
    pub remote: Option<Session>,
    pub cursor: Cursor,
    pub differences: Differences,
    /// It follows a switch to tables that applications had used before.
    pub is_return: bool,
    rows_min: u64,
    throttle: Option<Throttle>,
    pub began: Instant,
    range_began: Instant,
}

impl Session {
    /// Needs REPEATABLE READ.
    pub async fn open_long_snapshot(&mut self) -> Result<()> {
        self.run("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
            .await?;
        self.run("SAVEPOINT unlocked").await.map(drop)
    }

    /// Keeps the snapshot. DDL would otherwise wait for the whole comparison, and applications behind it.
    async fn release_metadata_locks(&mut self) -> Result<()> {
        self.run("ROLLBACK TO unlocked").await.map(drop)
    }
}

impl Verifier {
    /// The caller opens the snapshot.
    pub async fn connect(server: &Server) -> Result<Self> {
        let mut snapshot = Session::open(server).await?;
        snapshot
            .run("SET SESSION transaction_isolation = 'REPEATABLE-READ'")
            .await?;
        Ok(Self {
            snapshot,
            remote: None,
            cursor: Cursor::default(),
            differences: Differences::default(),
            is_return: false,
            rows_min: 1,
            throttle: None,
            began: Instant::now(),
            range_began: Instant::now(),
        })
    }

    /// Reads the next range of the cursor's flow. None: it has yielded to applications.
    pub async fn read(&mut self, flow: &Flow, pace: Pace) -> Result<Option<(Range, Reading)>> {
        if !self.may_read(pace).await? {
            tokio::time::sleep(THROTTLE_PAUSE).await;
            return Ok(None);
        }
        self.range_began = Instant::now();
        let read = match self.read_range(flow).await {
            Err(error) if error.code() == Some(LOCK_WAIT_TIMEOUT) => None,
            other => Some(other?),
        };
        for session in self.remote.iter_mut().chain([&mut self.snapshot]) {
            session.release_metadata_locks().await?;
        }
        Ok(read)
    }

    pub fn record(&mut self, flow: &Flow, range: &Range, reading: &Reading) {
        self.differences.add(flow, &reading.different);
        self.cursor.advance(range, reading.rows, self.rows_min);
        if let Some(throttle) = &mut self.throttle {
            throttle.worked(self.began.elapsed(), self.range_began.elapsed());
        }
    }

    async fn read_range(&mut self, flow: &Flow) -> Result<(Range, Reading)> {
        let source = self.remote.as_mut().unwrap_or(&mut self.snapshot);
        let range = self.cursor.range(source, flow).await?;
        if range.from.is_none() && range.to.is_some() {
            let (rows, bytes) = source.size(&flow.sources[0]).await?;
            self.rows_min = chunk_rows_min(rows, bytes);
        }
        let reading = Reading::take(&mut self.snapshot, self.remote.as_mut(), flow, &range).await?;
        Ok((range, reading))
    }

    async fn may_read(&mut self, pace: Pace) -> Result<bool> {
        let throttle = match &mut self.throttle {
            Some(throttle) => throttle,
            none => none.insert(Throttle::new(self.snapshot.load().await?)),
        };
        let now = self.began.elapsed();
        if throttle.wants_load(now) {
            throttle.observe(now, self.snapshot.load().await?);
        }
        // It writes nothing, so the replicas' lag does not matter.
        Ok(throttle.permit(now, unpaused(pace), 0).0)
    }
}
