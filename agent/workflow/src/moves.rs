//! Moves shards between two replica sets. The primary of each runs [`run`]. The one that serves the shards is the *giver*,
//! and the other is the *taker*; a switch exchanges the roles.

mod check;
mod control;
mod copy;
mod follower;
mod giver;
mod job;
mod large_rows;
mod mover;
mod parking;
mod programs;
mod schemas;
mod taker;
mod usage;
mod verification;

use std::time::Duration;

use tokio::{sync::watch, time::sleep};
use vt_backup::Server;
use vt_proto::wire::{WorkflowInput, WorkflowOrder, WorkflowReport, WorkflowStep, workflow::Kind};

use self::mover::Mover;
pub use self::{check::check, job::Peer, usage::Meter};
use crate::error::Result;
use crate::run::session::Session;

const RETRY_PAUSE: Duration = Duration::from_millis(300);

pub fn is_move(order: &WorkflowOrder) -> bool {
    let kind = order.workflow.as_ref().and_then(|it| it.kind.as_ref());
    matches!(kind, Some(Kind::MoveShards(_)))
}

/// Runs until `inputs` is closed. It keeps nothing that a restart would need.
pub async fn run(
    server: &Server,
    peer: &Peer,
    inputs: watch::Receiver<WorkflowInput>,
    reports: &watch::Sender<WorkflowReport>,
) {
    let mut mover = Mover::new(server, peer, inputs, reports);
    while mover.inputs.has_changed().is_ok() {
        let Err(error) = Box::pin(work(&mut mover)).await else {
            continue;
        };
        let (workflow, message) = (
            mover.report.id,
            error.message(&mover.report, &mover.inputs.borrow()),
        );
        // No order follows `complete` or `cancel`, so nothing could resume them.
        if error.is_temporary() || mover.report.step() == WorkflowStep::Cleaning {
            if mover.report.waits_for != message {
                tracing::info!(workflow, error = message, "the workflow waits");
            }
            mover.report.waits_for = message;
            mover.publish();
            sleep(RETRY_PAUSE).await;
        } else {
            // The message may quote a row, so it goes only to the coordinator.
            tracing::warn!(
                workflow,
                "the workflow has stopped: see `vtctl workflow show`"
            );
            (mover.report.error, mover.verifier) = (message, None);
            mover.wait_for_order().await;
        }
    }
}

/// Returns when the role changes.
async fn work(mover: &mut Mover<'_>) -> Result<()> {
    // An error must be reported under the present order.
    mover.job()?;
    mover.case = Session::open(mover.server).await?.name_case().await?;
    let job = mover.job()?;
    if job.is_giver {
        return giver::give(mover, job).await;
    }
    // The connections to a primary that was replaced may hang for long.
    let (mut inputs, known) = (mover.inputs.clone(), mover.peer_address());
    let is_replaced = |it: &WorkflowInput| {
        known.is_some() && Peer::address(it).is_some_and(|it| Some(it) != known)
    };
    tokio::select! {
        ended = Box::pin(taker::take(mover, job)) => ended,
        _ = async { inputs.wait_for(is_replaced).await.is_ok() } => Ok(()),
    }
}
