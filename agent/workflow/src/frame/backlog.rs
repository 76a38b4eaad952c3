//! Asks the replicas which of the primary's transactions they have applied.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use tokio::time::timeout;
use vt_proto::gtid::GtidSet;

use super::{process::Process, session::Session};
use crate::error::Result;
use crate::plan::backlog::Positions;

/// The time limit for asking all replicas, during which no changed row is copied.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);
/// How long the reported lag is used after a replica has not answered.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

pub struct Backlog {
    began: Instant,
    positions: Positions,
    /// By host and port.
    replicas: BTreeMap<(String, u32), Session>,
    failed_at: Option<Instant>,
}

impl Backlog {
    pub fn new() -> Self {
        Self {
            began: Instant::now(),
            positions: Positions::default(),
            replicas: BTreeMap::new(),
            failed_at: None,
        }
    }

    /// Whether the copy must wait for a replica. `primary` is a session on this server.
    pub async fn is_behind(&mut self, process: &Process, primary: &mut Session) -> Result<bool> {
        let executed = primary.executed().await?;
        let now = self.began.elapsed();
        self.positions.add(now, executed);
        self.failed_at.take_if(|it| it.elapsed() >= RETRY_PAUSE);
        let mut applied = None;
        if self.failed_at.is_none() {
            if !self.positions.are_due(now) {
                return Ok(false);
            }
            let asked = timeout(ANSWER_TIME_MAX, self.ask(process)).await;
            applied = asked.ok().and_then(Result::ok);
            if applied.is_none() {
                (self.replicas, self.failed_at) = (BTreeMap::new(), Some(Instant::now()));
            }
        }
        let reported = process.inputs.borrow().replica_lag_ms;
        Ok(self.positions.is_behind(now, applied.as_deref(), reported))
    }

    async fn ask(&mut self, process: &Process) -> Result<Vec<GtidSet>> {
        let endpoints = process.inputs.borrow().replicas.clone();
        let (mut known, mut applied) = (std::mem::take(&mut self.replicas), Vec::new());
        for endpoint in endpoints {
            let key = (endpoint.host, endpoint.port);
            let mut session = match known.remove(&key) {
                Some(session) => session,
                None => Session::with_settings(&process.tablet(&key.0, key.1), "DO 0").await?,
            };
            let executed = session.column("SELECT @@GLOBAL.gtid_executed").await?;
            applied.push(executed.concat().parse().unwrap_or_default());
            self.replicas.insert(key, session);
        }
        Ok(applied)
    }
}
