//! Compares old and new tables in a snapshot that was opened while a workflow's switch blocked writes to both.

use std::time::Instant;

use vt_backup::Server;
use vt_proto::workflow::Pace;

use super::compare::{Cursor, Range, Reading};
use super::session::Session;
use super::throttle::{Pacer, THROTTLE_PAUSE};
use crate::error::{Error, LOCK_WAIT_TIMEOUT, Result};
use crate::plan::{
    flow::Flow,
    throttle::chunk_rows_min,
    verification::{Differences, unpaused},
};

pub struct Verifier {
    pub snapshot: Session,
    /// For a move: a snapshot of the old copy, on the other server.
    pub remote: Option<Session>,
    pub cursor: Cursor,
    pub differences: Differences,
    /// Whether the switch went back to tables that applications had used before.
    pub is_return: bool,
    rows_min: u64,
    pacer: Option<Pacer>,
    pub began: Instant,
    range_began: Instant,
}

impl Session {
    /// Opens a read-only snapshot for a long comparison. The session must use REPEATABLE READ.
    pub async fn open_long_snapshot(&mut self) -> Result<()> {
        self.run("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
            .await?;
        self.run("SAVEPOINT unlocked").await.map(drop)
    }

    /// Releases metadata locks but keeps the snapshot, so that DDL, and queries queued behind it, need not wait.
    async fn release_metadata_locks(&mut self) -> Result<()> {
        self.run("ROLLBACK TO unlocked").await.map(drop)
    }
}

impl Verifier {
    /// Connects the verifier's session. The caller opens the snapshot later.
    pub async fn connect(server: &Server) -> Result<Box<Self>> {
        let mut snapshot = Session::open(server).await?;
        snapshot
            .run("SET SESSION transaction_isolation = 'REPEATABLE-READ'")
            .await?;
        Ok(Box::new(Self {
            snapshot,
            remote: None,
            cursor: Cursor::default(),
            differences: Differences::default(),
            is_return: false,
            rows_min: 1,
            pacer: None,
            began: Instant::now(),
            range_began: Instant::now(),
        }))
    }

    /// Reads the next range of the cursor's flow. None: the read was put off because of throttling or a lock timeout.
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
        if let Some(pacer) = &mut self.pacer {
            pacer.worked_since(self.range_began);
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
        let pacer = match &mut self.pacer {
            Some(pacer) => pacer,
            none => none.insert(Pacer::new(&mut self.snapshot, self.began).await?),
        };
        pacer.measure(&mut self.snapshot).await?;
        // The verifier writes nothing, so the replicas' lag does not matter.
        Ok(pacer.permit(unpaused(pace), false).0)
    }
}

pub fn log_interruption(workflow: u64, error: &Error) {
    let code = error.code();
    tracing::warn!(
        workflow,
        code,
        "the verification of the switch was interrupted"
    );
}
