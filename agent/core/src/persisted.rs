//! State that must survive a restart of the agent. It is written and fsynced before any action that depends on it.

use vt_proto::{
    cluster::{Kinship, kinship},
    epoch::{Epoch, Generation, Incarnation},
    gtid::GtidSet,
};

/// The record that this tablet is, or was, the primary of an epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Primaryship {
    pub epoch: Epoch,
    /// The uuid that it wrote under as primary. It identifies the transactions that a failover did not keep.
    pub server_uuid: String,
    /// The mysqld run in which the primary is open, that is, in which its first row of the epoch was acknowledged.
    pub opened: Option<Incarnation>,
    /// Whether its transactions that the failover did not keep have been cut from the binary log.
    pub tail_cut: bool,
}

/// The host boot and server uuid under which the tablet acknowledged writes. A change of either may lose some.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acking {
    pub boot_id: String,
    pub server_uuid: String,
}

/// The agent's state that survives its restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Persisted {
    /// The id of the tablet's cluster and coordinator group, set at first contact. An older group is never rejoined.
    pub cluster_id: Option<String>,
    /// The highest epoch that the tablet has promised. It takes no part in older epochs.
    pub promised: Epoch,
    /// The highest generation of desired state that the agent has acted on. It is persisted before the agent claims to
    /// have stopped being primary, and otherwise when the agent is idle.
    pub generation: Generation,
    pub primaryship: Option<Primaryship>,
    pub acking: Option<Acking>,
    /// The tablet may lack writes that it acknowledged: since it last caught up with a primary, its data were fully or
    /// partly replaced or its relay log was at risk, or the agent has no saved state.
    pub replaced: bool,
    /// If set, the reason why only a clone can make this tablet a replica again.
    pub clone_reason: Option<String>,
}

/// One change to the agent's persisted state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    Joined {
        cluster_id: String,
    },
    Promise {
        epoch: Epoch,
        generation: Generation,
    },
    /// Promises an epoch and begins being its primary in one record, as a switchover waits for each disk write.
    PromiseAsPrimary {
        epoch: Epoch,
        generation: Generation,
        server_uuid: String,
    },
    /// Written before the primary can make its first write of the epoch.
    PrimaryshipBegins {
        epoch: Epoch,
        server_uuid: String,
    },
    /// Written after the epoch's first row was acknowledged, so that a restarted agent need not write another.
    Opened {
        incarnation: Incarnation,
    },
    TailCut,
    /// The former primary no longer has any transaction that the failover or switchover did not keep.
    PrimaryshipOver,
    /// The replica set has never had a primary, so this tablet cannot have lost acknowledged writes.
    NothingAcknowledged,
    /// The tablet has caught up with a primary, so it has every write that it acknowledged.
    Acks {
        boot_id: String,
        server_uuid: String,
    },
    /// Written before a change of source, which discards the relay log if the applier has just stopped with an error.
    RelayLogAtRisk {
        received: GtidSet,
    },
    /// Acknowledged writes may be lost: the data are gone, or the disk rejects writes and may lose unsynced data.
    InDoubt,
    CloneNeeded {
        reason: String,
    },
    /// Written before a clone starts, as an interrupted clone destroys the old data and the evidence that it was due.
    CloneBegins {
        reason: String,
    },
    Cloned,
}

impl Persisted {
    /// The state for a tablet without a state file. It may be new, or a reinstalled host that once acknowledged writes.
    /// Failovers ignore it until it has caught up, or until it is known that there was nothing to acknowledge.
    pub fn unknown() -> Self {
        Self {
            replaced: true,
            ..Self::default()
        }
    }

    /// Applies one record. The epoch and the generation never decrease.
    pub fn apply(&mut self, record: &Record) {
        match record {
            Record::Joined { cluster_id } => {
                let stays = |ours: &String| {
                    matches!(kinship(cluster_id, ours), Kinship::Same | Kinship::Newer)
                };
                assert!(
                    self.cluster_id.as_ref().is_none_or(stays),
                    "a tablet never changes its cluster, and never goes back to an older group of it"
                );
                self.cluster_id = Some(cluster_id.clone());
            }
            Record::Promise { epoch, generation } => self.promise(*epoch, *generation),
            Record::PromiseAsPrimary {
                epoch,
                generation,
                server_uuid,
            } => {
                self.promise(*epoch, *generation);
                self.begin(*epoch, server_uuid);
            }
            Record::PrimaryshipBegins { epoch, server_uuid } => self.begin(*epoch, server_uuid),
            // A primary that opens has applied every write that it ever acknowledged.
            Record::Opened { incarnation } => {
                self.replaced = false;
                self.acking = None;
                if let Some(primaryship) = &mut self.primaryship {
                    primaryship.opened = Some(*incarnation);
                }
            }
            Record::TailCut => {
                if let Some(primaryship) = &mut self.primaryship {
                    primaryship.tail_cut = true;
                }
            }
            Record::PrimaryshipOver => self.primaryship = None,
            Record::NothingAcknowledged => {
                self.replaced = false;
                self.acking = None;
            }
            Record::Acks {
                boot_id,
                server_uuid,
            } => {
                self.replaced = false;
                self.acking = Some(Acking {
                    boot_id: boot_id.clone(),
                    server_uuid: server_uuid.clone(),
                });
            }
            Record::RelayLogAtRisk { .. } | Record::InDoubt => self.replaced = true,
            Record::CloneNeeded { reason } => self.clone_reason = Some(reason.clone()),
            Record::CloneBegins { reason } => {
                self.clone_reason = Some(reason.clone());
                self.replaced = true;
            }
            Record::Cloned => {
                self.clone_reason = None;
                self.primaryship = None;
                self.replaced = true;
            }
        }
    }

    fn promise(&mut self, epoch: Epoch, generation: Generation) {
        assert!(epoch >= self.promised, "a promise is never taken back");
        assert!(generation >= self.generation, "generations only grow");
        self.promised = epoch;
        self.generation = generation;
    }

    fn begin(&mut self, epoch: Epoch, server_uuid: &str) {
        assert!(epoch == self.promised, "primary only of the promised epoch");
        self.primaryship = Some(Primaryship {
            epoch,
            server_uuid: server_uuid.to_owned(),
            opened: None,
            tail_cut: false,
        });
    }

    /// Whether the tablet may have lost acknowledged writes by a reboot or data replacement since it last caught up.
    pub fn is_amnesiac(&self, boot_id: &str, server_uuid: Option<&str>) -> bool {
        let elsewhere = |acking: &Acking| {
            acking.boot_id != boot_id || server_uuid.is_some_and(|uuid| uuid != acking.server_uuid)
        };
        self.replaced || self.acking.as_ref().is_some_and(elsewhere)
    }
}
