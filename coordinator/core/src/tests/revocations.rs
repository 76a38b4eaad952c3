//! Tests that certificate revocations reach the routers, and cannot lock out the caller or most coordinators.

use vt_proto::revocation::{Revocation, RevokedId};

use super::*;
use crate::intent::revocations::{Member, Request, reinstate, revoke};

const CALLER: u64 = 9;

fn id(number: u64) -> RevokedId {
    format!("{number:032x}").parse().unwrap()
}

/// A revocation request. The certificate id of each of the three coordinators is its number. Those in `down` are
/// unreachable.
fn request(target: u64, down: &[u64], force: bool) -> Request {
    let member = |number| Member {
        id: number,
        is_voter: true,
        certificate: (!down.contains(&number)).then(|| id(number)),
    };
    Request {
        revocation: Revocation {
            id: id(target),
            link_ends_unix_ms: None,
            holder: String::new(),
            reason: String::new(),
            revoked_unix_ms: 0,
        },
        force,
        caller: id(CALLER),
        members: (1..=3).map(member).collect(),
    }
}

impl Stage {
    fn revoke_certificate(&mut self, request: &Request) -> Result<Revision, Refusal> {
        let request_id = format!("revoke-{}", self.index);
        self.submit(revoke(self.core.state(), request, &request_id, self.now)?)
    }

    fn routed_revocations(&self) -> Vec<String> {
        self.core.publisher.last().unwrap().revoked.to_vec()
    }
}

#[test]
fn revoking_a_certificate_is_refused_if_it_locks_out_the_caller_or_a_coordinator_majority() {
    let mut stage = Stage::stable(1);
    for (target, down, force, refusal) in [
        (CALLER, &[][..], true, "that you are using"),
        (1, &[], false, "--force"),
        (1, &[2], true, "no majority"),
        (2, &[2, 3], true, "could cost their majority"),
        (7, &[3], false, ""),
        (7, &[], false, "revoked already"),
        (1, &[], true, ""),
        (2, &[], true, "no majority"),
    ] {
        match stage.revoke_certificate(&request(target, down, force)) {
            Ok(_) => assert_eq!(refusal, "", "{target}"),
            Err(why) => assert!(
                !refusal.is_empty() && why.to_string().contains(refusal),
                "{why}"
            ),
        }
    }
    let in_return = Request {
        caller: id(7),
        ..request(CALLER, &[], true)
    };
    assert!(stage.revoke_certificate(&in_return).is_err());
}

#[test]
fn routers_are_told_of_revoked_certificates_and_revocations_past_their_expiry_are_dropped() {
    let mut stage = Stage::stable(1);
    let mut link = request(8, &[], false);
    link.revocation.link_ends_unix_ms = Some(stage.now.unix_ms + 10);
    stage.revoke_certificate(&link).unwrap();
    stage.revoke_certificate(&request(6, &[], false)).unwrap();
    assert_eq!(stage.routed_revocations(), [id(6).to_string()]);
    assert_eq!(stage.core.state().revocations.len(), 2);

    stage.now.unix_ms += 11;
    stage.revoke_certificate(&request(7, &[], false)).unwrap();
    let stored = codec::decode_state(&codec::encode_backup(stage.core.state())).unwrap();
    assert_eq!(
        Vec::from_iter(stored.revocations.into_keys()),
        [id(6), id(7)]
    );

    let back = reinstate(stage.core.state(), &id(6), "back", stage.now);
    stage.submit(back.unwrap()).unwrap();
    assert_eq!(stage.routed_revocations(), [id(7).to_string()]);
}
