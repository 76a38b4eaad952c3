//! Copies tables to another replica set, and replays their row events there. The primary of each runs [`work`]. The one
//! that serves the tables is the *giver*, and the other is the *taker*; a switch exchanges the roles.

mod check;
mod control;
mod copy;
mod fence;
mod follower;
mod giver;
pub mod job;
mod large_rows;
pub mod parking;
mod programs;
mod schemas;
mod taker;
pub mod usage;
mod verification;

use std::time::Duration;

use vt_proto::wire::{WorkflowInput, WorkflowStep};

pub use self::check::check;
use self::job::{Job, MoveKind};
use crate::error::{Error, Result};
use crate::frame::process::{Process, peer_address};
use crate::frame::session::Session;

const RETRY_PAUSE: Duration = Duration::from_millis(300);

pub async fn work(process: &mut Process, kind: &impl MoveKind) -> Result<()> {
    process.retry_pause = RETRY_PAUSE;
    match Box::pin(give_or_take(process, kind)).await {
        // Retry every error during clean-up: after `complete` or `cancel`, no later order would resume the work.
        Err(error) if process.report.step() == WorkflowStep::Cleaning => {
            let message = error.message(&process.report, &process.inputs.borrow());
            Err(Error::Temporary(message))
        }
        ended => ended,
    }
}

/// Works as the move's source (giver) or destination (taker), and returns when a switch reverses the roles.
async fn give_or_take(process: &mut Process, kind: &impl MoveKind) -> Result<()> {
    // Take the coordinator's current order first, so that any error is reported for that order.
    Job::take(process, Default::default())?;
    let case = Session::open(&process.server).await?.name_case().await?;
    let job = Job::take(process, case)?;
    if job.is_giver {
        return giver::give(process, kind, job).await;
    }
    // Stop when the other primary is replaced, because connections to the old one may hang for long.
    let mut inputs = process.inputs.clone();
    let known = peer_address(&inputs.borrow());
    let is_replaced = |it: &WorkflowInput| {
        known.is_some() && peer_address(it).is_some_and(|it| Some(it) != known)
    };
    tokio::select! {
        ended = Box::pin(taker::take(process, kind, job)) => ended,
        _ = async { inputs.wait_for(is_replaced).await.is_ok() } => Ok(()),
    }
}
