//! Slows a copy or comparison down for applications: measures their load and passes it to [`Throttle`].

use std::time::{Duration, Instant};

use vt_proto::workflow::Pace;

use super::session::{IS_APPLICATION, Session, number};
use crate::error::Result;
use crate::plan::throttle::{Load, Throttle};

/// How long to wait before asking the throttle again after it has refused more work.
pub const THROTTLE_PAUSE: Duration = Duration::from_millis(50);

pub struct Pacer {
    throttle: Throttle,
    pub began: Instant,
}

impl Pacer {
    pub async fn new(session: &mut Session, began: Instant) -> Result<Self> {
        let throttle = Throttle::new(load(session).await?);
        Ok(Self { throttle, began })
    }

    pub async fn measure(&mut self, session: &mut Session) -> Result<()> {
        if self.throttle.wants_load(self.began.elapsed()) {
            let load = load(session).await?;
            self.throttle.observe(self.began.elapsed(), load);
        }
        Ok(())
    }

    pub fn permit(&self, pace: Pace, is_behind: bool) -> (bool, Option<String>) {
        self.throttle.permit(self.began.elapsed(), pace, is_behind)
    }

    /// The agent runs on mysqld's host, so its own cores are the server's.
    pub fn workers(&self, pace: Pace) -> usize {
        let cores = std::thread::available_parallelism();
        self.throttle.workers(pace, cores.map_or(1, usize::from))
    }

    pub fn chunk_time(&self, pace: Pace) -> Duration {
        self.throttle.chunk_time(pace)
    }

    pub fn worked_since(&mut self, began: Instant) {
        self.throttle.worked(self.began.elapsed(), began.elapsed());
    }
}

async fn load(session: &mut Session) -> Result<Load> {
    let sql = format!(
        "SELECT SUM(count_star), SUM(sum_timer_wait) DIV 1000000 \
             FROM performance_schema.events_statements_summary_by_user_by_event_name \
             WHERE user {IS_APPLICATION} AND event_name IN ('statement/com/Execute', 'statement/sql/select', \
             'statement/sql/insert', 'statement/sql/update', 'statement/sql/delete', 'statement/sql/commit')"
    );
    let [statements, micros] = session.texts(&sql).await?.pop().unwrap_or_default();
    Ok(Load {
        statements: number(&statements),
        micros: number(&micros),
    })
}
