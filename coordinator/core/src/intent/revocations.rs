//! Requests to revoke a certificate or a console link, and to take that back. They refuse what would lock out the
//! operator who asks, or the majority of the coordinators.

use vt_proto::{
    epoch::Revision,
    revocation::{Revocation, RevokedId},
    topology::AuditEvent,
};

use super::{command, missing, refuse};
use crate::{
    event::Now,
    log::{
        command::{Change, Command, RecordKey, RecordValue},
        refusal::Refusal,
        state::State,
    },
};

/// The maximum number of revocations. It is limited because every routing snapshot contains the list.
const REVOCATIONS_MAX: usize = 10_000;
const TEXT_BYTES_MAX: usize = 500;
/// The maximum number of records of expired links that one command deletes.
const DROPPED_MAX: usize = 100;

/// A coordinator and its certificate, as the leader has just checked them.
#[derive(Clone, Debug)]
pub struct Member {
    pub id: u64,
    pub is_voter: bool,
    /// The certificate that the coordinator presents now. None: it cannot be reached.
    pub certificate: Option<RevokedId>,
}

#[derive(Clone, Debug)]
pub struct Request {
    pub revocation: Revocation,
    pub force: bool,
    /// The certificate of the operator who asks.
    pub caller: RevokedId,
    pub members: Vec<Member>,
}

pub fn revoke(
    state: &State,
    request: &Request,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let revocation = &request.revocation;
    if let Some(known) = state.revocations.get(&revocation.id) {
        let reason = format!("{} is revoked already", known.value);
        return Err(Refusal::Exists { reason });
    }
    let is_plain = |text: &String| text.len() <= TEXT_BYTES_MAX && !text.contains(char::is_control);
    if !is_plain(&revocation.reason) || !is_plain(&revocation.holder) {
        return refuse(format!(
            "the reason and the holder must each be one line of at most {TEXT_BYTES_MAX} bytes"
        ));
    }
    check_lockout(state, request)?;
    let all = state.revocations.values();
    let expired = all.filter(|it| {
        it.value
            .link_ends_unix_ms
            .is_some_and(|ms| ms < now.unix_ms)
    });
    let mut changes: Vec<Change> = expired
        .take(DROPPED_MAX)
        .map(|it| Change::delete(it.revision, RecordKey::Revocation(it.value.id.clone())))
        .collect();
    if state.revocations.len() - changes.len() >= REVOCATIONS_MAX {
        return refuse(format!(
            "the limit of {REVOCATIONS_MAX} revocations is reached: reinstate certificates that have expired, or replace the CA"
        ));
    }
    let message = match revocation.reason.as_str() {
        "" => format!("{revocation} was revoked"),
        reason => format!("{revocation} was revoked: {reason}"),
    };
    let record = Revocation {
        revoked_unix_ms: now.unix_ms,
        ..revocation.clone()
    };
    changes.push(Change::put(Revision::ZERO, RecordValue::Revocation(record)));
    Ok(command(
        request_id,
        changes,
        event(&revocation.id, "created", message, now),
    ))
}

/// Refuses to lock out the caller or the majority. A link's id is checked too: it may be a certificate's by mistake.
fn check_lockout(state: &State, request: &Request) -> Result<(), Refusal> {
    let id = &request.revocation.id;
    if *id == request.caller {
        return refuse(
            "this is the certificate that you are using: create another with `vtctl pki issue operator NAME`, and revoke this one with that"
                .to_owned(),
        );
    }
    if state.revocations.contains_key(&request.caller) {
        return refuse("your own certificate has just been revoked".to_owned());
    }
    // A member that did not answer may have this very certificate, so it does not count towards the majority.
    let remains = |member: &&Member| {
        let certificate = member.certificate.as_ref();
        certificate.is_some_and(|it| it != id && !state.revocations.contains_key(it))
    };
    let voters = request.members.iter().filter(|it| it.is_voter);
    let (left, all) = (voters.clone().filter(remains).count(), voters.count());
    let holder = request
        .members
        .iter()
        .find(|it| it.certificate.as_ref() == Some(id));
    let renew = "give it a new certificate first, with `vtctl pki rotate`";
    match holder.map(|it| it.id) {
        Some(holder) if left <= all / 2 => refuse(format!(
            "coordinator {holder} uses this certificate, and without it {left} of {all} coordinators are no majority: {renew}"
        )),
        Some(holder) if !request.force => refuse(format!(
            "coordinator {holder} uses this certificate: {renew}, or add --force to cut it off"
        )),
        None if left <= all / 2 => refuse(format!(
            "only {left} of {all} coordinators showed their certificates, so this could cost their majority: try again"
        )),
        _ => Ok(()),
    }
}

pub fn reinstate(
    state: &State,
    id: &RevokedId,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let Some(record) = state.revocations.get(id) else {
        return missing(format!("{id} is not revoked: see `vtctl certificate list`"));
    };
    let change = Change::delete(record.revision, RecordKey::Revocation(id.clone()));
    let message = format!("{} is accepted again", record.value);
    Ok(command(
        request_id,
        vec![change],
        event(id, "deleted", message, now),
    ))
}

fn event(id: &RevokedId, what: &str, message: String, now: Now) -> AuditEvent {
    let key = RecordKey::Revocation(id.clone());
    AuditEvent {
        time_unix_ms: now.unix_ms,
        kind: format!("{}.{what}", key.kind()),
        subject: key.to_string(),
        message,
        evidence: Vec::new(),
    }
}
