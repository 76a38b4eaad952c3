//! Decides in which cells a replica set's primary and ackers should be, and what the loss of a cell would do to it.
//!
//! Safety depends on none of this: a failover counts the recorded ackers, wherever they are.

use vt_proto::{
    ids::{CellName, ReplicaSetName, TabletAlias},
    topology::{CellPolicy, Durability, ReplicaSet, TabletKind},
};

use super::{Situation, durability::answers_needed};
use crate::log::{set_members::SetMembers, state::State};

fn policy<'a>(state: &'a State, alias: &TabletAlias) -> Option<&'a CellPolicy> {
    state.cell_policies.get(alias.cell()).map(|it| &it.value)
}

pub fn is_in_drained_cell(state: &State, alias: &TabletAlias) -> bool {
    policy(state, alias).is_some_and(|it| it.is_drained)
}

pub fn is_in_excluded_cell(state: &State, alias: &TabletAlias) -> bool {
    policy(state, alias).is_some_and(|it| it.is_excluded)
}

pub fn is_in_lost_cell(state: &State, alias: &TabletAlias) -> bool {
    policy(state, alias).is_some_and(|it| it.is_lost)
}

/// Empty if the tablet's cell is in none.
pub fn region_of<'a>(state: &'a State, alias: &TabletAlias) -> &'a str {
    policy(state, alias).map_or("", |it| &it.region)
}

/// Whether the tablet is in a region whose cells are all excluded.
pub fn is_in_standby_region(state: &State, alias: &TabletAlias) -> bool {
    let region = region_of(state, alias);
    let mut cells = state.cell_policies.values().map(|it| &it.value);
    !region.is_empty() && cells.all(|it| it.region != region || it.is_excluded)
}

/// False for all tablets of a replica set that prefers no cell.
pub fn is_in_preferred_cell(situation: &Situation<'_>, alias: &TabletAlias) -> bool {
    let preferred = situation
        .state
        .preferred_cells
        .get(&situation.record().name);
    preferred.is_some_and(|it| it.value.cell == *alias.cell())
}

/// Whether the durability policy and the policy of its cell allow a tablet to acknowledge this primary's writes.
pub fn allows(situation: &Situation<'_>, primary: &TabletAlias, acker: &TabletAlias) -> bool {
    situation.record().durability.allows(primary, acker)
        && !is_in_excluded_cell(situation.state, acker)
}

/// Whether a failover may consider the tablet. One in an excluded cell counts only until its role there has ended,
/// because until then it may be the only one that has an acknowledged write.
pub fn may_promote(situation: &Situation<'_>, previous: &TabletAlias, alias: &TabletAlias) -> bool {
    !is_in_excluded_cell(situation.state, alias)
        || alias == previous
        || situation.record().ackers.contains(alias)
}

/// The best next primary where nothing is urgent: in the preferred cell, or else in that with the fewest primaries.
pub fn best_primary<'a>(
    situation: &Situation<'_>,
    tablets: impl Iterator<Item = &'a TabletAlias>,
) -> Option<&'a TabletAlias> {
    let (state, members, record) = (situation.state, situation.members, situation.record());
    let closed = |it: &TabletAlias| {
        (
            is_in_excluded_cell(state, it),
            is_in_drained_cell(state, it),
        )
    };
    let rank = |it: &'a TabletAlias| {
        let primaries = members.primaries_in(it.cell(), &record.name);
        (
            (closed(it), !is_in_preferred_cell(situation, it)),
            primaries,
            it,
        )
    };
    let mut ranked = Vec::from_iter(tablets.map(rank));
    // The primaries of a cell leave it together, before the log has the choices of the others. So those are guessed.
    if let Some(primary) = record
        .primary
        .as_ref()
        .filter(|it| closed(it) != (false, false))
    {
        for _ in 0..members.primaries_before(primary.cell(), &record.name) {
            ranked.iter_mut().min()?.1 += 1;
        }
    }
    ranked.into_iter().min().map(|it| it.2)
}

/// Ranks a tablet as an acker beside `others`, which may include it. The lowest is best. An acker in the preferred cell
/// matters because only an acker can take over in a switchover.
pub fn acker_rank(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    others: &[&TabletAlias],
    alias: &TabletAlias,
) -> impl Ord + use<> {
    let is_neighbour = |it: &&&TabletAlias| **it != alias && it.cell() == alias.cell();
    (
        is_in_drained_cell(situation.state, alias),
        alias.cell() == primary.cell(),
        others.iter().filter(is_neighbour).count(),
        !is_in_preferred_cell(situation, alias),
    )
}

/// The acker to do without if there is one too many.
pub fn worst_acker<'a>(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    ackers: &[&'a TabletAlias],
) -> Option<&'a TabletAlias> {
    let rank = |it: &&TabletAlias| acker_rank(situation, primary, ackers, it);
    ackers.iter().copied().max_by_key(rank)
}

/// Whether the tablet would be a better acker than the worst one. Each such exchange lowers the sum of the ranks, so
/// exchanges come to an end.
pub fn is_better_acker(
    situation: &Situation<'_>,
    primary: &TabletAlias,
    ackers: &[&TabletAlias],
    alias: &TabletAlias,
) -> bool {
    worst_acker(situation, primary, ackers).is_some_and(|worst| {
        let others = Vec::from_iter(ackers.iter().copied().filter(|it| *it != worst));
        let rank = |it| acker_rank(situation, primary, &others, it);
        rank(alias) < rank(worst)
    })
}

/// The promotable tablets of a replica set that are outside excluded cells.
pub fn eligible<'a>(
    state: &'a State,
    members: &'a SetMembers,
    set: &ReplicaSetName,
) -> impl Iterator<Item = &'a TabletAlias> {
    members.of_set(set).filter(|alias| {
        let kind = state.tablets.get(*alias).map(|it| it.value.kind);
        kind == Some(TabletKind::Replica) && !is_in_excluded_cell(state, alias)
    })
}

/// Whether enough of `tablets` may acknowledge the writes of `primary`.
pub fn has_ackers(durability: Durability, tablets: &[&TabletAlias], primary: &TabletAlias) -> bool {
    let allowed = |it: &&&TabletAlias| **it != primary && durability.allows(primary, it);
    tablets.iter().filter(allowed).count() >= durability.acks() as usize
}

/// What the loss of a cell does to a replica set that does not survive it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outage {
    /// Acknowledged writes may exist only in the lost cell, so a failover waits for it.
    NoFailover,
    /// Too few tablets remain that may acknowledge writes.
    WritesWait,
}

/// Takes all [`eligible`] tablets to be running.
pub fn outage(set: &ReplicaSet, eligible: &[&TabletAlias], lost: &CellName) -> Option<Outage> {
    let remains = |it: &&TabletAlias| it.cell() != lost;
    let left = Vec::from_iter(eligible.iter().copied().filter(remains));
    let can_open = |it: &TabletAlias| has_ackers(set.durability, &left, it);
    let primary = set.primary.as_ref()?;
    if remains(&primary) {
        return (!can_open(primary)).then_some(Outage::WritesWait);
    }
    let needed = answers_needed(set.ackers.len(), set.given_up, set.durability.acks());
    if set.ackers.iter().filter(remains).count() < needed {
        return Some(Outage::NoFailover);
    }
    (!set.ackers.iter().filter(remains).any(can_open)).then_some(Outage::WritesWait)
}

/// Whether `named`, a host or host:port, means the coordinator at this address.
pub fn names_coordinator(named: &str, address: &str) -> bool {
    named == address
        || address
            .rsplit_once(':')
            .is_some_and(|(host, _)| host == named)
}

/// The cell that lists the coordinator, or else that of all the tablets on its host.
pub fn cell_of_coordinator<'a>(state: &'a State, address: &str) -> Option<&'a CellName> {
    let mut policies = state.cell_policies.values().map(|it| &it.value);
    let lists = |it: &&CellPolicy| {
        it.coordinators
            .iter()
            .any(|it| names_coordinator(it, address))
    };
    if let Some(policy) = policies.find(lists) {
        return Some(&policy.cell);
    }
    let tablets = state.tablets.values().map(|it| &it.value);
    let beside = tablets.filter(|it| names_coordinator(&it.mysql.host, address));
    let mut cells = beside.map(|it| it.alias.cell());
    let first = cells.next()?;
    cells.all(|it| it == first).then_some(first)
}
