//! Decides what happens to one attempt of a request: it gets the stored outcome, is proposed, or is refused.

use vt_proto::epoch::Revision;

use crate::log::{apply::remembered, command::Command, refusal::Refusal, state::State};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub request_id: String,
    /// The caller chose the request id, so an earlier attempt with the same id may still be in flight.
    pub named: bool,
    /// The group has confirmed that this leader's state is the newest. Without that, a refusal could rest on stale
    /// state, and must not be stored for good.
    pub confirmed: bool,
}

/// How to handle one attempt of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// The same request was answered before, with this outcome.
    Done(Result<Revision, Refusal>),
    /// Propose this command. It may be a refusal that is to be stored.
    Propose(Command),
    /// Return this refusal to the caller, once the Raft group has confirmed that the leader's state is current.
    Refuse(Refusal),
}

/// Decides how to handle an attempt, from the leader's state. `make` builds the request's command.
pub fn plan(
    state: &State,
    attempt: &Attempt,
    make: impl FnOnce() -> Result<Command, Refusal>,
) -> Plan {
    if let Some(outcome) = remembered(state, &attempt.request_id) {
        return Plan::Done(outcome);
    }
    let refusal = match make() {
        Ok(command) => return Plan::Propose(command),
        Err(refusal) => refusal,
    };
    // A stored refusal keeps a delayed earlier attempt from taking effect after the caller was told that it failed.
    if attempt.named && attempt.confirmed {
        Plan::Propose(Command::refusal(attempt.request_id.clone(), refusal))
    } else {
        Plan::Refuse(refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::apply::apply;

    #[test]
    fn a_rejection_is_stored_only_if_the_caller_chose_the_request_id_and_the_state_is_up_to_date() {
        for (named, confirmed, stands) in [
            (true, true, true),
            (true, false, false),
            (false, true, false),
        ] {
            let state = State::default();
            let attempt = Attempt {
                request_id: "r".to_owned(),
                named,
                confirmed,
            };
            let no = Refusal::invalid("no");
            let expected = if stands {
                Plan::Propose(Command::refusal("r".to_owned(), no.clone()))
            } else {
                Plan::Refuse(no.clone())
            };
            let planned = plan(&state, &attempt, || Err(no));
            assert_eq!(planned, expected, "{named} {confirmed}");
        }
    }

    #[test]
    fn a_repeated_request_gets_its_stored_outcome_and_is_not_evaluated_again() {
        let mut state = State::default();
        let no = Refusal::invalid("no");
        let refusal = Command::refusal("r".to_owned(), no.clone());
        assert_eq!(apply(&mut state, 1, &refusal), Err(no.clone()));
        let attempt = Attempt {
            request_id: "r".to_owned(),
            named: true,
            confirmed: false,
        };
        let planned = plan(&state, &attempt, || panic!("it was answered"));
        assert_eq!(planned, Plan::Done(Err(no)));
    }
}
