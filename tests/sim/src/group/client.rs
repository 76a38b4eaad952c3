//! Simulated clients. Each sends one request at a time to any member, and retries with the same request id until it
//! gets a response or gives up. The requests and responses, with their true times, are the history that is checked at
//! the end.

use std::collections::BTreeMap;

use vt_coordinator_core::log::{
    command::{Change, RecordKey, RecordValue},
    refusal::Refusal,
    state::State,
};
use vt_proto::{
    epoch::Revision,
    topology::{Keyspace, VschemaTable},
};

use crate::{
    check::linearizable::{self, Answer, Call, OperationId},
    random::Random,
};

/// The keyspace that the test records belong to.
pub(super) const KEYSPACE: &str = "ks";
/// This many reads and writes must be answered after the faults end, to show that the group serves requests.
pub(super) const SERVED_ENOUGH: u64 = 3;

/// The operation that a client requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum What {
    /// Creates the keyspace for the test records. It is left out of the linearizability check.
    Prepare,
    Read(Vec<usize>),
    /// An atomic write. Each item is a record's index, its expected revision, and its new value.
    Write(Vec<(usize, u64, Option<String>)>),
}

/// A request in flight.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) client: usize,
    /// The number of the client's operation, so that late responses to earlier operations are ignored.
    pub(super) operation: u64,
    pub(super) request_id: String,
    pub(super) what: What,
}

/// A member's response to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// The records that were read, and the log index of the state that they were read from.
    Read(Vec<Option<(u64, String)>>, u64),
    Written(u64),
    Conflict(usize, u64),
    Refused,
    /// The request was not executed, or its outcome is unknown. Retry, at the leader if one is named.
    Again {
        leader: Option<usize>,
    },
}

/// A client's outstanding request.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) id: Option<OperationId>,
    pub(super) what: What,
    pub(super) attempts_left: u64,
    pub(super) since_heal: bool,
}

#[derive(Debug)]
pub(super) struct Client {
    pub(super) random: Random,
    pub(super) pending: Option<Pending>,
    pub(super) operation: u64,
    pub(super) attempt: u64,
    /// The member that answered last.
    pub(super) favourite: usize,
    /// The last revision of each record that this client has seen, by record index.
    pub(super) known: BTreeMap<usize, u64>,
    pub(super) patience_ms: u64,
    pub(super) attempts_max: u64,
    pub(super) pause_ms_max: u64,
    pub(super) write_percent: u64,
    pub(super) delete_percent: u64,
}

impl Client {
    pub(super) fn new(mut random: Random, index: usize) -> Self {
        Self {
            pending: None,
            operation: 0,
            attempt: 0,
            favourite: index,
            known: BTreeMap::new(),
            patience_ms: *random.pick(&[60, 200, 600]),
            attempts_max: *random.pick(&[2, 5, 12]),
            pause_ms_max: *random.pick(&[10, 40, 150]),
            write_percent: *random.pick(&[30, 50, 70]),
            delete_percent: *random.pick(&[6, 6, 40]),
            random,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_none()
    }

    /// Chooses the member to ask next, after member `by` has asked for a retry.
    pub(super) fn sent_away(&mut self, by: usize, leader: Option<usize>, members: u64) {
        if let Some(leader) = leader {
            self.favourite = leader;
        } else if self.favourite == by {
            self.favourite = self.random.between(0, members - 1) as usize;
        }
    }
}

/// The topology key of the test record with this index.
pub(super) fn key(record: usize) -> RecordKey {
    RecordKey::VschemaTable(KEYSPACE.parse().expect("a name"), name(record))
}

pub(super) fn name(record: usize) -> String {
    format!("t{record}")
}

/// Revision and value of a record, as a client sees them.
pub(super) fn found(state: &State, record: usize) -> Option<(u64, String)> {
    let key = key(record);
    match state.value_of(&key)? {
        RecordValue::VschemaTable(table) => Some((state.revision_of(&key).0, table.spec_json)),
        _ => None,
    }
}

/// The record changes that an operation requests; none for a read.
pub(super) fn changes(what: &What) -> Vec<Change> {
    match what {
        What::Read(_) => Vec::new(),
        What::Prepare => {
            let keyspace = Keyspace::new(KEYSPACE.parse().expect("a name"));
            vec![Change::put(Revision::ZERO, RecordValue::Keyspace(keyspace))]
        }
        What::Write(changes) => changes.iter().map(change).collect(),
    }
}

pub(super) fn change((record, expected, value): &(usize, u64, Option<String>)) -> Change {
    let expected = Revision(*expected);
    match value {
        Some(value) => {
            let table = VschemaTable {
                keyspace: KEYSPACE.parse().expect("a name"),
                table: name(*record),
                spec_json: value.clone(),
            };
            Change::put(expected, RecordValue::VschemaTable(table))
        }
        None => Change::delete(expected, key(*record)),
    }
}

/// Converts a refusal to the response that a client gets.
pub(super) fn told_refusal(refusal: &Refusal, records: usize) -> Reply {
    match refusal {
        Refusal::Conflict { key: at, found, .. } => {
            let record = (0..records).find(|record| key(*record) == *at);
            record.map_or(Reply::Refused, |record| Reply::Conflict(record, found.0))
        }
        Refusal::Invalid { .. } | Refusal::Missing { .. } | Refusal::Exists { .. } => {
            Reply::Refused
        }
    }
}

pub(super) fn call(what: &What) -> Option<Call> {
    match what {
        What::Prepare => None,
        What::Read(records) => Some(Call::Read {
            records: records.iter().map(|record| name(*record)).collect(),
        }),
        What::Write(changes) => {
            let changes = changes.iter();
            let changes = changes.map(|(record, expected, value)| linearizable::Change {
                record: name(*record),
                expected: *expected,
                value: value.clone(),
            });
            Some(Call::Write {
                changes: changes.collect(),
            })
        }
    }
}

pub(super) fn answer(told: &Reply) -> Answer {
    match told {
        Reply::Read(found, _) => Answer::Read {
            found: found.clone(),
        },
        Reply::Written(revision) => Answer::Written {
            revision: *revision,
        },
        Reply::Conflict(record, found) => Answer::Conflict {
            record: name(*record),
            found: *found,
        },
        Reply::Refused => Answer::Refused,
        Reply::Again { .. } => Answer::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::{Plan, world::World};

    /// A client that only picked members at random could miss the leader among many removed machines.
    #[test]
    fn a_client_retries_at_the_leader_that_a_member_named() {
        for seed in 0..100 {
            let mut world = World::new(&Plan::of(seed));
            let leader = world.hosts.len() - 1;
            world.client_turn(0);
            let client = &world.clients[0];
            let (operation, attempt) = (client.operation, client.attempt);
            let told = Reply::Again {
                leader: Some(leader),
            };
            world.answered(0, operation, 0, &told);
            // A late response arrives from another member, which knows no leader.
            world.answered(0, operation, 0, &Reply::Again { leader: None });
            while world.clients[0].attempt == attempt {
                world.go_on();
            }
            let client = &world.clients[0];
            assert_eq!(client.favourite, leader, "seed {seed}");
        }
    }
}
