//! Serves the binary log to clients: checks their rights, and chooses the replica set and server. `log` reads the
//! events of one replica set, `fold` turns XA transactions into plain ones, `feed` selects what a client gets, and `serve`
//! sends it. `keyspace` merges the logs of several replica sets into one.
//!
//! Nothing that a client sends reaches the dump connection, so no client can acknowledge a write or end a tablet's
//! dump.

pub mod cascades;
pub mod feed;
mod fold;
pub mod keyspace;
mod log;
mod moved;
mod past;
pub mod serve;
mod source;
mod status;

use vt_proto::epoch::Epoch;
use vt_proto::ids::ReplicaSetName;
use vt_proto::routing::{RoutingSnapshot, ServingState};
use vt_proto::topology::{Endpoint, TabletKind};
use vt_proto::user::{Rights, User};

use super::backend::route::find_replica_set;
use super::error::RouterError;
use super::state::{Database, Role};

const STREAM: Rights = Rights {
    stream: true,
    ..Rights::NONE
};

/// Why a binary log stream stopped reading from its source.
#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    /// A transient failure: another server, or the same one later, can continue the stream.
    Lost(String),
    /// A permanent failure: the client gets this error, and does not retry.
    Refused(RouterError),
    /// The client has left or does not read.
    Gone,
}

impl From<RouterError> for Stop {
    fn from(error: RouterError) -> Self {
        Self::Refused(error)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Servers {
    pub epoch: Epoch,
    /// The primary, which is asked which transactions are acknowledged.
    pub primary: Endpoint,
    pub source: Endpoint,
}

/// Whether the user may see the changes of a keyspace; without one, of every schema.
#[must_use]
pub fn may_stream(user: &User, keyspace: Option<&str>) -> bool {
    let rights = keyspace.map_or(user.rights_everywhere(), |it| user.rights_in(it));
    rights.allow(STREAM)
}

#[must_use]
pub fn lacks_right(user: &User, place: &str) -> RouterError {
    RouterError::RightMissing {
        user: user.name.to_string(),
        lacking: "read,stream".to_owned(),
        place: place.to_owned(),
    }
}

/// The replica set whose binary log a session reads. The user needs the `stream` right in every keyspace on it.
pub fn replica_set(
    snapshot: &RoutingSnapshot,
    user: &User,
    database: Option<&Database>,
) -> Result<ReplicaSetName, RouterError> {
    let name = &find_replica_set(snapshot, database, &[])?.0.name;
    let lies_there = snapshot.keyspaces.iter().filter(|keyspace| {
        let mut shards = keyspace.shards.iter();
        shards.any(|it| it.replica_set == *name)
    });
    let lies_there: Vec<&str> = lies_there.map(|it| it.name.as_str()).collect();
    let is_clear = match database {
        Some(Database::Shard { .. }) => true,
        Some(Database::Keyspace { name: own, .. }) => {
            let mut shards = snapshot.keyspace(own).into_iter().flat_map(|it| &it.shards);
            shards.all(|it| it.replica_set == *name)
        }
        _ => snapshot.replica_sets.len() == 1,
    };
    if !is_clear {
        return Err(RouterError::Stream(format!(
            "each replica set has its own binary log; choose one by logging in as '{0}|KEYSPACE', or as '{0}|KEYSPACE:SHARD' if the keyspace spans several replica sets; '{0}|KEYSPACE@keyspace' reads all of its shards",
            user.name
        )));
    }
    match lies_there.iter().find(|it| !may_stream(user, Some(it))) {
        Some(keyspace) => Err(lacks_right(user, keyspace)),
        None if lies_there.is_empty() && !may_stream(user, None) => Err(lacks_right(user, "'*'")),
        None => Ok(name.clone()),
    }
}

/// Chooses a stream's servers, preferring `kept`. `None` while the primary changes, or no tablet of the role is usable.
#[must_use]
pub fn servers(
    snapshot: &RoutingSnapshot,
    (name, role): (&ReplicaSetName, Role),
    kept: Option<&Endpoint>,
    session: u64,
) -> Option<Servers> {
    let set = snapshot.replica_set(name)?;
    let is_open = set.state != ServingState::Moving;
    let (_, primary) = set.primary.as_ref().filter(|_| is_open)?;
    let kind = match role {
        Role::Primary | Role::Split => None,
        Role::Replica => Some(TabletKind::Replica),
        Role::Rdonly => Some(TabletKind::Rdonly),
    };
    let fit = set.replicas.iter();
    let fit = fit.filter(|it| Some(it.kind) == kind && it.healthy);
    let fit: Vec<&Endpoint> = fit.map(|it| &it.mysql).collect();
    let source = match (kind, kept) {
        (None, _) => primary,
        (_, Some(kept)) if fit.contains(&kept) => kept,
        _ => fit[session.checked_rem(fit.len() as u64)? as usize],
    };
    Some(Servers {
        epoch: set.epoch,
        primary: primary.clone(),
        source: source.clone(),
    })
}

/// Whether a logged statement only begins or ends a transaction or a part of one, and so is no DDL.
fn is_control(text: &[u8]) -> bool {
    let words: [&[u8]; 4] = [b"BEGIN", b"COMMIT", b"ROLLBACK", b"SAVEPOINT "];
    words.iter().any(|it| text.starts_with(it))
}

fn unreadable(error: vt_wire::Malformed) -> Stop {
    RouterError::Stream(format!("the binary log cannot be read: {}", error.0)).into()
}
