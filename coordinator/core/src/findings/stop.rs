//! Decides whether a host may be stopped now. Playbooks, operators and reboot tools all use this check.

use std::collections::BTreeSet;

use vt_proto::{
    ids::TabletAlias,
    report::MysqldState,
    topology::{Phase, ReplicaSet},
    wire::HostPart,
};

use super::ClusterView;
use crate::consensus::member::Part;

/// The reasons against stopping a host; empty if it may stop. None for a host with no tablet and no coordinator.
pub fn objections_to_stop(
    sight: ClusterView<'_>,
    host: &str,
    part: HostPart,
) -> Option<Vec<String>> {
    let (aliases, sets): (BTreeSet<_>, BTreeSet<_>) = sight
        .tablets_on(host)
        .map(|it| (&it.alias, &it.replica_set))
        .unzip();
    let members = sight.status.members.iter();
    let members: Vec<_> = members
        .filter(|it| {
            it.address
                .rsplit_once(':')
                .is_some_and(|(at, _)| at == host)
        })
        .collect();
    if aliases.is_empty() && members.is_empty() {
        return None;
    }
    let mut objections = Vec::new();
    for name in sets {
        let set = &sight.core.state().replica_sets.get(name)?.value;
        objections.extend(match part {
            HostPart::Agent => objection_for_agent(sight, set, &aliases),
            HostPart::Unspecified => objection_for_mysqld(sight, set, &aliases, host),
            HostPart::All | HostPart::Mysqld => objection_for_mysqld(sight, set, &aliases, host)
                .or_else(|| objection_for_drains(sight, set, &aliases)),
        });
    }
    let is_whole_host = matches!(part, HostPart::All | HostPart::Unspecified);
    let voters = members
        .iter()
        .filter(|it| is_whole_host && it.part == Part::Voter && sight.hears(it));
    if voters.count() > sight.spare_coordinators() {
        objections.push(
            "the coordinators would lose their majority: start or add another one first".to_owned(),
        );
    }
    Some(objections)
}

fn changing(set: &ReplicaSet) -> String {
    format!(
        "{} is changing its primary: wait until that has finished",
        set.name
    )
}

fn objection_for_mysqld(
    sight: ClusterView<'_>,
    set: &ReplicaSet,
    own: &BTreeSet<&TabletAlias>,
    host: &str,
) -> Option<String> {
    let (name, needed) = (&set.name, set.durability.acks() as usize);
    if set.phase != Phase::Stable {
        return Some(changing(set));
    }
    if let Some(primary) = set.primary.as_ref().filter(|it| own.contains(it)) {
        return Some(format!(
            "{primary} is the primary of {name}: run `vtctl host drain {host} --wait` first"
        ));
    }
    let count = sight
        .acknowledging(set)
        .filter(|it| !own.contains(it))
        .count();
    (count < needed && set.ackers.iter().any(|it| own.contains(it))).then(|| {
        format!("writes to {name} would wait: each write needs {needed} acknowledgements, and only {count} other replicas can acknowledge. Bring a replica back first")
    })
}

/// Refuses to stop a host if too few ackers would remain, allowing for drained tablets that may stop at any time.
fn objection_for_drains(
    sight: ClusterView<'_>,
    set: &ReplicaSet,
    own: &BTreeSet<&TabletAlias>,
) -> Option<String> {
    let others = || sight.acknowledging(set).filter(|it| !own.contains(it));
    let is_drained = |it: &&TabletAlias| sight.core.state().drains.contains_key(*it);
    let drained = Vec::from_iter(others().chain(&set.primary).filter(is_drained));
    let is_short = others().count() < set.durability.acks() as usize + drained.len();
    let first = drained
        .first()
        .filter(|_| is_short && set.ackers.iter().any(|it| own.contains(it)))?;
    Some(format!(
        "{first} is drained too, and {} cannot do without both: finish the work there, and run `vtctl host undrain {first}`",
        set.name
    ))
}

/// The reason against stopping only the agent. mysqld would keep serving, but a failover needs the agent, so the
/// replica set must be stable and able to do without any tablets that are down.
fn objection_for_agent(
    sight: ClusterView<'_>,
    set: &ReplicaSet,
    own: &BTreeSet<&TabletAlias>,
) -> Option<String> {
    let is_up = |alias| {
        sight
            .report(alias)
            .is_some_and(|it| it.mysqld == MysqldState::Running)
    };
    let tablets = sight.tablets(&set.name).map(|it| &it.alias);
    let (own, others): (Vec<_>, Vec<_>) = tablets.partition(|it| own.contains(it));
    // A replica set that is still forming serves no clients, and a broken tablet may need the restart.
    if set.phase == Phase::Forming || !own.into_iter().any(is_up) {
        return None;
    }
    if set.phase != Phase::Stable {
        return Some(changing(set));
    }
    let has_spare = sight.acknowledging(set).count() > set.durability.acks() as usize;
    let is_needed = |it: &TabletAlias| !has_spare || set.primary.as_ref() == Some(it);
    let down = others.into_iter().find(|it| !is_up(it) && is_needed(it))?;
    Some(format!(
        "{down} is down, so {} could not fail over without this agent: bring that tablet back, or delete it",
        set.name
    ))
}
