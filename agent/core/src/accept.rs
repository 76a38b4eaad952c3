//! Decides whether the agent may accept a desired state, received or saved on disk. It never acts on one.

use vt_proto::{
    cluster::{Kinship, kinship},
    desired::Desired,
    epoch::{Epoch, Generation},
    ids::TabletAlias,
    topology::Tablet,
};

use crate::{
    memory::Memory,
    persisted::{Persisted, Record},
};

/// Why the agent rejects a desired state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(
        "the coordinator belongs to cluster {theirs}, but this tablet belongs to {ours}: check the `coordinators` setting, or empty the agent's data directory to move the tablet to that cluster"
    )]
    ForeignCluster { ours: String, theirs: String },
    #[error(
        "the coordinator belongs to the group {theirs}, which the group {ours} has replaced: stop that coordinator permanently"
    )]
    OlderGroup { ours: String, theirs: String },
    #[error(
        "the desired state is for tablet {theirs}, but this tablet is {ours}: two agents use the same alias"
    )]
    OtherTablet {
        ours: TabletAlias,
        theirs: TabletAlias,
    },
    #[error(
        "the desired state has generation {theirs}, but this tablet has already seen generation {ours}"
    )]
    OlderGeneration {
        ours: Generation,
        theirs: Generation,
    },
    #[error(
        "the desired state has epoch {theirs}, but this tablet has already promised epoch {ours}"
    )]
    OlderEpoch { ours: Epoch, theirs: Epoch },
}

/// Accepts or rejects a desired state. On first contact, or if a newer coordinator group has replaced the known one, it
/// returns a record that must be persisted before the state is followed.
pub fn accept(
    persisted: &Persisted,
    memory: &Memory,
    alias: &TabletAlias,
    cluster_id: &str,
    desired: &Desired,
) -> Result<Option<Record>, Refusal> {
    let known = persisted.cluster_id.as_deref();
    let relation = known.map_or(Kinship::Newer, |ours| kinship(cluster_id, ours));
    let (ours, theirs) = (known.unwrap_or_default().to_owned(), cluster_id.to_owned());
    match relation {
        Kinship::Same | Kinship::Newer => {}
        Kinship::Older => return Err(Refusal::OlderGroup { ours, theirs }),
        Kinship::Foreign => return Err(Refusal::ForeignCluster { ours, theirs }),
    }
    if desired.alias != *alias {
        return Err(Refusal::OtherTablet {
            ours: alias.clone(),
            theirs: desired.alias.clone(),
        });
    }
    let heard = memory.heard(persisted);
    if desired.generation < heard {
        return Err(Refusal::OlderGeneration {
            ours: heard,
            theirs: desired.generation,
        });
    }
    if desired.epoch < persisted.promised {
        return Err(Refusal::OlderEpoch {
            ours: persisted.promised,
            theirs: desired.epoch,
        });
    }
    Ok((relation == Kinship::Newer).then_some(Record::Joined { cluster_id: theirs }))
}

/// Why a desired state saved on disk cannot be resumed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutOfDate {
    #[error("it is for cluster {kept}, but this tablet belongs to {}", ours.as_deref().unwrap_or("none"))]
    Cluster { kept: String, ours: Option<String> },
    #[error("it is for {kept}, but this tablet is {ours}")]
    Tablet { kept: String, ours: String },
    #[error("it is for epoch {kept}, but this tablet has promised epoch {promised}")]
    Epoch { kept: Epoch, promised: Epoch },
    #[error("it has generation {kept}, but this tablet has acted on generation {known}")]
    Generation { kept: Generation, known: Generation },
}

/// Checks whether a desired state saved before the agent restarted may be resumed. It must be the last one acted on.
pub fn recall(
    persisted: &Persisted,
    tablet: &Tablet,
    cluster_id: &str,
    kept: &Desired,
) -> Result<(), OutOfDate> {
    if persisted.cluster_id.as_deref() != Some(cluster_id) {
        return Err(OutOfDate::Cluster {
            kept: cluster_id.to_owned(),
            ours: persisted.cluster_id.clone(),
        });
    }
    if (&kept.alias, &kept.replica_set) != (&tablet.alias, &tablet.replica_set) {
        return Err(OutOfDate::Tablet {
            kept: format!("{} of {}", kept.alias, kept.replica_set),
            ours: format!("{} of {}", tablet.alias, tablet.replica_set),
        });
    }
    // If the promised epoch is newer, the saved state is obsolete. If it is older, the promise was lost from disk.
    if kept.epoch != persisted.promised {
        return Err(OutOfDate::Epoch {
            kept: kept.epoch,
            promised: persisted.promised,
        });
    }
    if kept.generation != persisted.generation {
        return Err(OutOfDate::Generation {
            kept: kept.generation,
            known: persisted.generation,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use vt_proto::desired::Goal;

    use super::*;

    #[test]
    fn desired_states_that_are_outdated_or_for_another_cluster_or_tablet_are_refused() {
        let alias: TabletAlias = "zone1-100".parse().unwrap();
        let persisted = Persisted {
            cluster_id: Some("a.3".into()),
            promised: Epoch(5),
            generation: Generation(9),
            ..Persisted::default()
        };
        for (name, cluster_id, to, generation, epoch, accepted) in [
            ("same", "a.3", "zone1-100", 9, 5, true),
            ("newer", "a.3", "zone1-100", 10, 6, true),
            ("newer group", "a.4", "zone1-100", 10, 6, true),
            ("older group", "a", "zone1-100", 10, 6, false),
            ("foreign", "b", "zone1-100", 10, 6, false),
            ("other tablet", "a.3", "zone1-101", 10, 6, false),
            ("older generation", "a.3", "zone1-100", 8, 6, false),
            (
                "older epoch of a newer group",
                "a.4",
                "zone1-100",
                10,
                4,
                false,
            ),
            ("older epoch", "a.3", "zone1-100", 10, 4, false),
        ] {
            let desired = Desired {
                clone_base: Default::default(),
                forced_epoch: Default::default(),
                alias: to.parse().unwrap(),
                replica_set: "main".parse().unwrap(),
                generation: Generation(generation),
                epoch: Epoch(epoch),
                replicas: Vec::new(),
                follow: None,
                tasks: None,
                workflows: None,
                goal: Goal::Standby,
            };
            let answer = accept(&persisted, &Memory::default(), &alias, cluster_id, &desired);
            assert_eq!(answer.is_ok(), accepted, "{name}");
            let first = accept(
                &Persisted::default(),
                &Memory::default(),
                &alias,
                cluster_id,
                &desired,
            );
            assert_eq!(
                matches!(first, Ok(Some(Record::Joined { .. }))),
                to == "zone1-100",
                "{name}: first contact joins"
            );
        }
    }
}
