//! Invariant 3: epochs and generations never decrease at agents and routers. (The cores assert this for the log.)

use std::collections::BTreeMap;

use vt_proto::{
    epoch::{Epoch, Generation},
    ids::ReplicaSetName,
    routing::RoutingSnapshot,
};

use super::Violation;

/// The highest epochs and generations seen at each agent and router.
#[derive(Debug, Default)]
pub struct Epochs {
    agents: BTreeMap<usize, (Epoch, Generation)>,
    routers: BTreeMap<(usize, ReplicaSetName), Epoch>,
}

impl Epochs {
    /// Checks that the epoch and generation on an agent's disk have not decreased.
    pub fn agent(
        &mut self,
        host: usize,
        promised: Epoch,
        generation: Generation,
    ) -> Result<(), Violation> {
        let before = self.agents.insert(host, (promised, generation));
        match before {
            Some((epoch, older)) if promised < epoch || generation < older => Err(format!(
                "agent {host} went from epoch {epoch}, generation {older} back to epoch {promised}, generation {generation}"
            )),
            _ => Ok(()),
        }
    }

    /// Forgets the highest epoch and generation seen at an agent, because it has lost its disk.
    pub fn forgotten(&mut self, host: usize) {
        self.agents.remove(&host);
    }

    /// Checks that no epoch decreases when a router accepts a newer routing snapshot.
    pub fn router(&mut self, host: usize, snapshot: &RoutingSnapshot) -> Result<(), Violation> {
        for set in &snapshot.replica_sets {
            let key = (host, set.name.clone());
            match self.routers.insert(key, set.epoch) {
                Some(before) if set.epoch < before => {
                    return Err(format!(
                        "router {host} went from epoch {before} of {} back to {}",
                        set.name, set.epoch
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
