//! A move's source primary (the giver). It blocks writes to the shards while traffic is switched, and only then.
//!
//! It unblocks them only on a new order, because it cannot know whether the coordinator has completed the switch.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use vt_proto::wire::WorkflowStep as Step;

use super::{
    control::{Control, SETTINGS},
    fence::not_confirmed_by,
    job::{Job, MoveKind},
    parking,
    verification::verify,
};
use crate::error::{LOCK_WAIT_TIMEOUT, Result};
use crate::frame::blockers::{blocked_by, blockers_query, kill};
use crate::frame::process::Process;
use crate::frame::{session::Session, state::state_schema};

/// How many sessions make schemas read-only in parallel. Each schema's statement waits for its own commit.
const SESSIONS_MAX: usize = 8;
/// How long to wait before a switch for routers to start holding back statements. They get their order at about the
/// same time as this primary, and those of release 0.4.0 do not confirm it.
const HOLD_TIME: Duration = Duration::from_millis(10);
/// How long open transactions get to finish before traffic is switched. A switch that may kill them waits less.
const DRAIN_TIME: Duration = Duration::from_millis(600);
const DRAIN_TIME_FORCED: Duration = Duration::from_millis(200);
/// How long routers get to confirm an attempt.
const CONFIRM_TIME: Duration = Duration::from_millis(600);
const DRAIN_POLL: Duration = Duration::from_millis(3);

pub async fn give(process: &mut Process, kind: &impl MoveKind, mut job: Job) -> Result<()> {
    let mut control = Control::open(&process.server, &job).await?;
    control.session.create_counters(&job).await?;
    let mut sessions = Vec::new();
    for number in 0..job.schemas.len().min(SESSIONS_MAX) {
        let mut session = Session::with_settings(&process.server, SETTINGS).await?;
        session
            .claim(&format!("{}#{number}", state_schema(job.workflow.id)))
            .await?;
        sessions.push(session);
    }
    let mut rename_ms = parking::rename_ms(&mut control.session, &job).await?;
    loop {
        process.report.diff = job.workflow.diff;
        if job.is_switching() {
            let began = Instant::now();
            process.report.remaining_ms = Some(rename_ms);
            process.publish();
            control.note_switch(&job).await?;
            match close(kind, &mut control.session, &mut sessions, &job).await? {
                Some(failure) => process.report.switch_failure = failure,
                None => process.report.closed_at = control.session.executed().await?.to_string(),
            }
            process.report.locked_ms = began.elapsed().as_millis() as u64;
        } else {
            kind.set_closed(&mut sessions, &job, false).await?;
            rename_ms = parking::rename_ms(&mut control.session, &job).await?;
        }
        let may_go_on = Box::pin(verify(process, &job, &mut control)).await?;
        if job.is_cleaning() && may_go_on {
            process.begin(Step::Cleaning);
            control.session.drop_state(job.workflow.id).await?;
            drop(control);
            process.begin(Step::Cleaned);
            process.wait_for_order().await;
            return Ok(());
        }
        process.begin(Step::Following);
        process.wait_for_order().await;
        if !job.renew(process)? {
            return Ok(());
        }
    }
}

/// Closes the shards for writes, or returns a description of the sessions that prevent it.
///
/// It first waits until all routers know of the attempt, and no session uses the shards. Otherwise a transaction could
/// hold one shard and find the next closed.
async fn close(
    kind: &impl MoveKind,
    helper: &mut Session,
    sessions: &mut [Session],
    job: &Job,
) -> Result<Option<String>> {
    let query = blockers_query(&job.schemas, &job.has_table("object_name"));
    let (began, force) = (Instant::now(), job.workflow.force);
    helper.raise_fence(job).await?;
    sleep(HOLD_TIME.saturating_sub(began.elapsed())).await;
    if let Some(failure) = await_routers(helper, job).await? {
        return Ok(Some(failure));
    }
    let began = Instant::now();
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
    match kind.set_closed(sessions, job, true).await {
        Err(error) if error.code() == Some(LOCK_WAIT_TIMEOUT) => {
            Ok(Some(blocked_by(&helper.texts(&query).await?)))
        }
        closed => closed.map(|()| None),
    }
}

/// Waits for the routers with connections to confirm the attempt, or describes one that does not.
///
/// Ending its connections also ends the transactions of other keyspaces, so a slow router gets a second attempt.
async fn await_routers(helper: &mut Session, job: &Job) -> Result<Option<String>> {
    let began = Instant::now();
    loop {
        let stragglers = helper.stragglers(job.attempt).await?;
        match stragglers.first() {
            None => return Ok(None),
            Some(_) if began.elapsed() < CONFIRM_TIME => sleep(DRAIN_POLL).await,
            Some(first) if job.workflow.failed_switches == 0 && !job.workflow.force => {
                return Ok(Some(not_confirmed_by(first)));
            }
            Some(_) => {
                kill(helper, &stragglers).await;
                return Ok(None);
            }
        }
    }
}
