//! What moves of shards mean for a client that reads the log of one replica set. Pure.

use vt_proto::gtid::GtidSet;
use vt_proto::ids::ReplicaSetName;
use vt_proto::moves::Handover;
use vt_proto::routing::RoutingSnapshot;

use crate::router::error::RouterError;

/// A position without the servers from which this replica set was cloned. They have gone on writing, and it has lost nothing.
pub fn without_inherited(
    snapshot: &RoutingSnapshot,
    set: &ReplicaSetName,
    have: &GtidSet,
) -> GtidSet {
    let all = snapshot.keyspaces.iter().flat_map(|it| &it.handovers);
    let clones = all.filter(|it| it.is_clone && it.to == *set).take(1);
    let servers = clones.flat_map(|it| it.closed_at.sources());
    servers.fold(have.clone(), |own, it| {
        own.subtract(&have.of_server(it.uuid()))
    })
}

/// Ends a stream where shards of its keyspace leave or reach its replica set. The client would miss rows without noticing.
///
/// `start` is the position with which the client came, and `have` its present one.
pub fn check_moves(
    handovers: &[Handover],
    set: &ReplicaSetName,
    (start, have): (&GtidSet, &GtidSet),
    login: impl Fn() -> String,
) -> Result<(), RouterError> {
    let is_due = |it: &&Handover| {
        let (mark, is_new) = match set {
            _ if it.from == *set => (&it.closed_at, false),
            _ if it.to == *set => (&it.opened_at, it.are_first),
            _ => return false,
        };
        !start.contains(mark) && (is_new || have.contains(mark))
    };
    match handovers.iter().find(is_due) {
        Some(Handover { from, to, .. }) => Err(RouterError::Stream(format!(
            "shards have moved from {from} to {to}, so the log of one replica set does not have all their changes. Log in as '{}@keyspace', \
             and connect again with the same position",
            login()
        ))),
        None => Ok(()),
    }
}
