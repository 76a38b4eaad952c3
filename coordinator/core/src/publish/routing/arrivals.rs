//! Finds the replicas that have not yet applied all rows that a move copied in. Reads there would miss rows.

use vt_proto::{
    gtid::GtidSet,
    ids::{ReplicaSetName, TabletAlias},
};

use super::Sources;

pub fn incomplete<'a>(sources: Sources<'a>, set: &ReplicaSetName) -> Vec<&'a TabletAlias> {
    let workflows = sources.state.workflows.values().map(|it| &it.value);
    let arrivals = workflows
        .filter(|it| !it.switches.is_empty())
        .filter_map(|it| {
            it.as_move()
                .filter(|moved| moved.sides(it.switched).0 == set)
        });
    let copies = arrivals.fold(GtidSet::new(), |all, it| all.union(&it.clone_gtids));
    if copies.is_empty() {
        return Vec::new();
    }
    let lacking = |alias: &'a TabletAlias| {
        let position = sources.health.get(alias)?.report.gtid.as_ref()?;
        Some((alias, copies.subtract(&position.executed)))
    };
    let all = Vec::from_iter(sources.members.of_set(set).filter_map(lacking));
    // GTIDs that all tablets lack are ignored: they are from the move's other replica set, or a restore dropped them.
    let behind = all
        .iter()
        .filter(|own| all.iter().any(|other| !other.1.contains(&own.1)));
    behind.map(|it| it.0).collect()
}
