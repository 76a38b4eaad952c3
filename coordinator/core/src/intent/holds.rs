//! Requests to start and end a hold: a pause of failovers that expires automatically.

use vt_proto::{
    audit::EventKind, backups::DAY_MS, ids::ReplicaSetName, text::duration_text, topology::Hold,
};

use super::{command, event, missing, refuse, the_set};
use crate::{
    event::Now,
    log::{
        command::{Change, Command, RecordKey, RecordValue},
        refusal::Refusal,
        state::State,
    },
};

const REASON_BYTES_MAX: usize = 500;

/// Pauses a replica set's failovers for `duration_ms`. Zero ends the pause.
pub fn set_hold(
    state: &State,
    set: &ReplicaSetName,
    (duration_ms, reason): (u64, &str),
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    the_set(state, Some(set))?;
    let key = RecordKey::Hold(set.clone());
    let revision = state.revision_of(&key);
    let (change, kind, message) = match duration_ms {
        0 if !state.holds.contains_key(set) => {
            return missing(format!("failovers of {set} are not on hold"));
        }
        0 => (
            Change::delete(revision, key),
            EventKind::HoldEnded,
            "the hold has ended: the replica set may fail over again".to_owned(),
        ),
        _ if duration_ms > DAY_MS => {
            return refuse("a hold lasts at most 24 hours: renew it then".to_owned());
        }
        _ if reason.trim().is_empty() || reason.len() > REASON_BYTES_MAX => {
            return refuse(format!(
                "give a reason of at most {REASON_BYTES_MAX} bytes, for the operator on call"
            ));
        }
        _ => {
            let hold = Hold {
                set: set.clone(),
                until_unix_ms: now.unix_ms + duration_ms,
                reason: reason.to_owned(),
            };
            let message = format!(
                "failovers are on hold for {}: {reason}",
                duration_text(duration_ms)
            );
            (
                Change::put(revision, RecordValue::Hold(hold)),
                EventKind::HoldBegun,
                message,
            )
        }
    };
    Ok(command(
        request_id,
        vec![change],
        event(now, kind, &RecordKey::ReplicaSet(set.clone()), message),
    ))
}
