//! Decides whether a host may be stopped now. Playbooks, operators and reboot tools all use this check.

use std::collections::BTreeSet;

use vt_proto::topology::Phase;

use super::Sight;
use crate::consensus::member::Part;

/// Why not; empty if it may. None for a host that has no tablet and no coordinator.
pub fn objections_to_stop(sight: Sight<'_>, host: &str) -> Option<Vec<String>> {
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
        let others = sight
            .acknowledging(set)
            .filter(|it| !aliases.contains(it))
            .count();
        let needed = set.durability.acks() as usize;
        if set.phase != Phase::Stable {
            objections.push(format!(
                "{name} is changing its primary: wait until that has finished"
            ));
        } else if let Some(primary) = set.primary.as_ref().filter(|it| aliases.contains(it)) {
            objections.push(format!(
                "{primary} is the primary of {name}: run `vtctl host drain {host} --wait` first"
            ));
        } else if others < needed && set.ackers.iter().any(|it| aliases.contains(it)) {
            objections.push(format!("writes to {name} would wait: each write needs {needed} acknowledgements, and only {others} other replicas can acknowledge. Bring a replica back first"));
        }
    }
    let voters = members
        .iter()
        .filter(|it| it.part == Part::Voter && sight.hears(it));
    if voters.count() > sight.spare_coordinators() {
        objections.push(
            "the coordinators would lose their majority: start or add another one first".to_owned(),
        );
    }
    Some(objections)
}
