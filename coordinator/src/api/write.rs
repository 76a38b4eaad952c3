//! Carries out a write: plans it from this member's state, proposes it, and returns the outcome. Compare-and-set
//! catches plans made from stale state.
//!
//! A refused write is planned again from state that the group has confirmed. If the caller gave a request id, the
//! refusal is then proposed too, so that it is final for that id. Retries with the same request id are applied once.

use tonic::{Response, Status};
use vt_coordinator_core::{
    Core,
    event::Now,
    intent::{self, Attempt, Plan},
    log::{apply::REQUEST_ID_LENGTH_MAX, command::Command, refusal::Refusal},
};
use vt_proto::{epoch::Revision, wire};

use super::{
    admission::deadline_ms,
    caller::{Call, current, signed},
    error,
};
use crate::node::{Handle, NodeStatus, WriteError};

/// How often a write is attempted when its records are changed concurrently. Then the operator gets the conflict.
pub(super) const CONFLICTS_MAX: usize = 3;
/// One attempt, for a write whose caller supplied the revisions and must see any conflict.
pub(super) const ONCE: usize = 1;

/// The result of a write. `command` is None if an earlier try of the request had applied it.
pub(super) struct Written {
    pub revision: u64,
    pub command: Option<Command>,
}

pub(super) fn answer(written: Written) -> Result<Response<wire::WriteResponse>, Status> {
    let revision = written.revision;
    Ok(Response::new(wire::WriteResponse {
        revision,
        warnings: Vec::new(),
    }))
}

/// Builds a command from the newest state and proposes it. Conflicts are retried, up to `attempts` tries in all.
pub(super) async fn write<F>(
    node: &Handle,
    request_id: String,
    attempts: usize,
    make: F,
) -> Result<Written, Status>
where
    F: Fn(&Core, &str, Now) -> Result<Command, Refusal> + Clone + Send + 'static,
{
    let named = !request_id.is_empty();
    let request_id = if named {
        request_id
    } else {
        format!("api-{:032x}", rand::random::<u128>())
    };
    // The outcome of a request with too long an id cannot be stored, so it is refused before the state is read.
    let longest = attempt_id(&request_id, attempts.saturating_sub(1)).len();
    if longest > REQUEST_ID_LENGTH_MAX {
        let excess = longest - REQUEST_ID_LENGTH_MAX;
        let message = format!("the request id is {excess} bytes too long");
        return Err(Status::invalid_argument(message));
    }
    claim(node, &request_id).await?;
    let mut conflict = None;
    for number in 0..attempts {
        let attempt = Attempt {
            request_id: attempt_id(&request_id, number),
            named,
            confirmed: false,
        };
        let mut made = propose(node, attempt.clone(), make.clone()).await?;
        if matches!(made.0, Plan::Refuse(_)) {
            // The refusal may rest on stale state, so the write is planned again from a linearizable read.
            made = propose_confirmed(node, attempt, make.clone()).await?;
        }
        let (outcome, command) = match made {
            (Plan::Refuse(refusal), _) => return Err(error::of_refusal(&refusal)),
            (Plan::Done(outcome), _) => (outcome.map_err(WriteError::Refused), None),
            (Plan::Propose(command), outcome) => {
                (outcome.unwrap_or(Err(WriteError::Unknown)), Some(command))
            }
        };
        match outcome {
            Ok(Revision(revision)) => return Ok(Written { revision, command }),
            Err(WriteError::Refused(refusal @ Refusal::Conflict { .. })) => {
                conflict = Some(refusal);
            }
            Err(other) => return Err(error::of_write(other)),
        }
    }
    let message = "the records kept changing during the write: try again";
    Err(conflict.map_or_else(
        || Status::aborted(message),
        |refusal| error::of_refusal(&refusal),
    ))
}

/// Refuses a request whose id belongs to another, which would otherwise be reported as done. The group remembers the
/// checksum of a request as the id of a second one, which changes nothing.
pub(super) async fn claim(node: &Handle, request_id: &str) -> Result<(), Status> {
    let Some(checksum) = current().and_then(|it| it.checksum.get().copied()) else {
        return Ok(());
    };
    let prefix = format!("checksum-{:08x}-", crc32fast::hash(request_id.as_bytes()));
    let (id, own) = (request_id.to_owned(), format!("{prefix}{checksum:08x}"));
    let attempt = Attempt {
        request_id: own.clone(),
        named: true,
        confirmed: true,
    };
    let is_taken = move |core: &Core, _: &NodeStatus| {
        let known = &core.state().requests;
        known.get(&id).is_some()
            && known.get(&own).is_none()
            && known.iter().any(|it| it.0.starts_with(&prefix))
    };
    if node.read(false, is_taken).await.map_err(error::of_read)? {
        let message =
            format!("the request id {request_id} belongs to another request: use a new one");
        return Err(Status::invalid_argument(message));
    }
    let nothing = |_: &Core, _: &str, _| {
        Err(Refusal::Invalid {
            reason: "this id only stores a checksum".to_owned(),
        })
    };
    propose(node, attempt, nothing).await.map(drop)
}

/// The plan for a write, and the outcome of its command if that was proposed to the log.
type Proposed = (Plan, Option<Result<Revision, WriteError>>);

/// Plans a write from this member's local state, and proposes it in the same iteration of the main loop.
async fn propose<F>(node: &Handle, attempt: Attempt, make: F) -> Result<Proposed, Status>
where
    F: Fn(&Core, &str, Now) -> Result<Command, Refusal> + Send + 'static,
{
    let call = current();
    let plan = move |core: &Core, status: &NodeStatus| {
        let plan = plan(core, status, &attempt, make, call.as_deref());
        let command = match &plan {
            Ok(Plan::Propose(command)) => Some(command.clone()),
            _ => None,
        };
        (plan, command)
    };
    let proposed = node.plan(deadline_ms(), plan).await;
    let (plan, outcome) = proposed.map_err(error::of_read)?;
    Ok((plan?, outcome))
}

/// Plans a write from a linearizable read of the state, then proposes it.
async fn propose_confirmed<F>(
    node: &Handle,
    mut attempt: Attempt,
    make: F,
) -> Result<Proposed, Status>
where
    F: Fn(&Core, &str, Now) -> Result<Command, Refusal> + Send + 'static,
{
    attempt.confirmed = true;
    let call = current();
    let look =
        move |core: &Core, status: &NodeStatus| plan(core, status, &attempt, make, call.as_deref());
    let plan = node.read(true, look).await.map_err(error::of_read)??;
    let outcome = match &plan {
        Plan::Propose(command) => Some(node.propose_until(command.clone(), deadline_ms()).await),
        Plan::Done(_) | Plan::Refuse(_) => None,
    };
    Ok((plan, outcome))
}

/// Plans one attempt of a write. Fails if this member is not the leader.
fn plan<F>(
    core: &Core,
    status: &NodeStatus,
    attempt: &Attempt,
    make: F,
    call: Option<&Call>,
) -> Result<Plan, Status>
where
    F: Fn(&Core, &str, Now) -> Result<Command, Refusal>,
{
    super::require_leader(status)?;
    let make = || make(core, &attempt.request_id, status.now).map(|it| signed(it, call));
    Ok(intent::plan(core.state(), attempt, make))
}

/// The request id for one attempt. Each needs its own, because a retry with the same id gets the stored conflict.
fn attempt_id(request_id: &str, attempt: usize) -> String {
    match attempt {
        0 => request_id.to_owned(),
        _ => format!("{request_id}#{attempt}"),
    }
}
