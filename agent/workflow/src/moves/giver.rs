//! The primary that serves the shards. They are closed during a switch, and open under every other order.
//!
//! It never opens them by itself, because it cannot know whether the coordinator has switched.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use vt_proto::wire::WorkflowStep as Step;

use super::{
    control::{Control, SETTINGS},
    job::Job,
    mover::Mover,
    parking,
    verification::verify,
};
use crate::error::{LOCK_WAIT_TIMEOUT, Result};
use crate::plan::table::list;
use crate::run::{
    session::{IS_APPLICATION, Session},
    switch::{blocked_by, kill},
};

/// Closing a schema waits for its own commit, so several run at once.
const SESSIONS_MAX: usize = 8;
/// Routers get the order to hold statements at about the same time.
const HOLD_TIME: Duration = Duration::from_millis(10);
/// Open transactions get so long to end, and so long if the switch may kill them.
const DRAIN_TIME: Duration = Duration::from_millis(600);
const DRAIN_TIME_FORCED: Duration = Duration::from_millis(200);
const DRAIN_POLL: Duration = Duration::from_millis(3);

pub async fn give(mover: &mut Mover<'_>, mut job: Job) -> Result<()> {
    let mut control = Control::open(mover.server, &job).await?;
    control.session.create_counters(&job).await?;
    let mut sessions = Vec::new();
    for number in 0..job.schemas.len().min(SESSIONS_MAX) {
        let mut session = Session::with_settings(mover.server, SETTINGS).await?;
        session
            .claim(&format!("{}#{number}", job.control_schema()))
            .await?;
        sessions.push(session);
    }
    let mut rename_ms = parking::rename_ms(&mut control.session, &job).await?;
    loop {
        mover.report.diff = job.workflow.diff;
        if job.is_switching() {
            let began = Instant::now();
            mover.report.remaining_ms = Some(rename_ms);
            mover.publish();
            control.note_switch(&job).await?;
            match close(&mut control.session, &mut sessions, &job).await? {
                Some(failure) => mover.report.switch_failure = failure,
                None => mover.report.closed_at = control.session.executed().await?.to_string(),
            }
            mover.report.locked_ms = began.elapsed().as_millis() as u64;
        } else {
            parking::set_closed(&mut sessions, &job, false).await?;
            rename_ms = parking::rename_ms(&mut control.session, &job).await?;
        }
        let may_go_on = Box::pin(verify(mover, &job, &mut control)).await?;
        if job.is_cleaning() && may_go_on {
            mover.begin(Step::Cleaning);
            control.remove(&job).await?;
            mover.begin(Step::Cleaned);
            mover.wait_for_order().await;
            return Ok(());
        }
        mover.begin(Step::Following);
        mover.wait_for_order().await;
        if !mover.renew(&mut job)? {
            return Ok(());
        }
    }
}

/// Closes the shards, or says who prevents that.
///
/// It first waits until nobody uses them. Otherwise a transaction could find its second shard closed while it holds its first.
async fn close(
    helper: &mut Session,
    sessions: &mut [Session],
    job: &Job,
) -> Result<Option<String>> {
    let query = format!(
        "SELECT DISTINCT processlist_id, processlist_user, processlist_time FROM performance_schema.metadata_locks \
         JOIN performance_schema.threads ON thread_id = owner_thread_id \
         WHERE object_type = 'TABLE' AND lock_status = 'GRANTED' AND object_schema IN ({}) AND {} \
         AND processlist_user {IS_APPLICATION} ORDER BY 3 DESC",
        list(&job.schemas),
        job.has_table("object_name")
    );
    let (began, force) = (Instant::now(), job.workflow.force);
    sleep(HOLD_TIME).await;
    loop {
        let users = helper.texts::<3>(&query).await?;
        if users.is_empty() {
            break;
        } else if force && began.elapsed() >= DRAIN_TIME_FORCED {
            kill(helper, &users).await;
            break;
        } else if began.elapsed() >= DRAIN_TIME {
            return Ok(Some(blocked_by(&users)));
        }
        sleep(DRAIN_POLL).await;
    }
    match parking::set_closed(sessions, job, true).await {
        Err(error) if error.code() == Some(LOCK_WAIT_TIMEOUT) => {
            Ok(Some(blocked_by(&helper.texts(&query).await?)))
        }
        closed => closed.map(|()| None),
    }
}
