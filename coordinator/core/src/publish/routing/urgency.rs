//! Decides how soon routers must hear of a change in a replica set's route.

use vt_proto::routing::ReplicaSetRoute;

use crate::health::lag_step;

/// How soon a change in routing must be published.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// Nothing has changed, or a replica's lag has changed only within the same lag bucket.
    None,
    /// A replica became usable, or its lag moved to another lag bucket.
    Soon,
    Now,
}

pub(super) fn urgency(old: Option<&ReplicaSetRoute>, new: Option<&ReplicaSetRoute>) -> Urgency {
    let (old, new) = match (old, new) {
        (None, None) => return Urgency::None,
        (Some(old), Some(new)) => (old, new),
        _ => return Urgency::Now,
    };
    let same = old.epoch == new.epoch
        && old.state == new.state
        && old.primary == new.primary
        && old.candidate == new.candidate
        && old.lineage == new.lineage
        && old.atomic_commits == new.atomic_commits
        && old.busy == new.busy
        && old.replicas.len() == new.replicas.len();
    if !same {
        return Urgency::Now;
    }
    let pairs = old.replicas.iter().zip(&new.replicas);
    let each = pairs.map(|(old, new)| {
        let same = old.alias == new.alias && old.kind == new.kind && old.mysql == new.mysql;
        if !same
            || (old.healthy && !new.healthy)
            || old.has_differing_rows != new.has_differing_rows
        {
            Urgency::Now
        } else if old.healthy != new.healthy || lag_step(old.lag_ms) != lag_step(new.lag_ms) {
            Urgency::Soon
        } else {
            Urgency::None
        }
    });
    each.max().unwrap_or(Urgency::None)
}
