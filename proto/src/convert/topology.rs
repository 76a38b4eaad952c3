//! Converts topology records and audit events to and from protobuf.

use super::{
    ConvertError,
    field::{Field, not_empty},
    list, parse,
};
use crate::{
    query_rule::QueryRule,
    revocation::Revocation,
    topology::{
        AuditEvent, Cell, CellPolicy, Coordinator, Drain, Durability, Endpoint, FinishedEpoch,
        HISTORY_EPOCHS_MAX, Hold, Keyspace, Leaving, Phase, PreferredCell, Raising, ReplicaSet,
        SchemaChange, SchemaChangeStatus, Shard, Standing, Tablet, TabletKind, VschemaTable,
    },
    wire,
};

messages! {
    Endpoint { host with not_empty, port }
    Cell { name }
    CellPolicy { cell, is_drained, is_excluded, coordinators, region, is_lost }
    PreferredCell { replica_set as set, cell }
    Keyspace { name, online_ddl, transaction_mode }
    Shard { keyspace, range, replica_set }
    Tablet { alias, kind, replica_set, mysql, router }
    FinishedEpoch { epoch, primary, kept }
    Leaving { acker, silent }
    ReplicaSet {
        history with bounded, name, epoch, phase, primary, durability, ackers, start_gtid,
        restart_after, leaving, raising, locked_out, given_up, writer, stranded, forced_epoch,
        lossy_epoch,
    }
    VschemaTable { table with not_empty, keyspace, spec_json }
    Drain { tablet as alias }
    Coordinator { id, address, directory_id, standing, formats }
    Hold { replica_set as set, until_unix_ms, reason }
    Revocation { id, link_ends_unix_ms, holder, reason, revoked_unix_ms }
    QueryRule {
        id, statement, user, keyspace, comment, action, value, is_dry_run, until_unix_ms, reason,
    }
}

enumeration!(TabletKind { Replica, Rdonly } else "it is missing or not known");
enumeration!(Standing { Voter, Leaving, NonVoter } else "it is missing or not known");
unchanged!(Raising);
nested!(Durability, wire::Durability);
nested!(Phase, wire::Phase);
// Every `u16` field is a port number, so it is validated as one.
field!(u16, u32, u32::from, valid_port);

fn valid_port(field: &str, port: u32) -> Result<u16, ConvertError> {
    let port = u16::try_from(port).ok().filter(|port| *port > 0);
    port.ok_or_else(|| ConvertError::new(field, "it must be between 1 and 65535"))
}

fn bounded(
    field: &str,
    history: Vec<wire::FinishedEpoch>,
) -> Result<Vec<FinishedEpoch>, ConvertError> {
    if history.len() > HISTORY_EPOCHS_MAX {
        let reason = format!("it has more than {HISTORY_EPOCHS_MAX} entries");
        return Err(ConvertError::new(field, reason));
    }
    list(field, history)
}

impl From<Durability> for wire::Durability {
    fn from(durability: Durability) -> Self {
        let Durability::SemiSync { acks, cross_cell } = durability;
        let semi_sync = wire::SemiSync { acks, cross_cell };
        let policy = wire::durability::Policy::SemiSync(semi_sync);
        Self {
            policy: Some(policy),
        }
    }
}

impl TryFrom<wire::Durability> for Durability {
    type Error = ConvertError;

    fn try_from(durability: wire::Durability) -> Result<Self, ConvertError> {
        match durability.policy {
            None => Err(ConvertError::missing("policy")),
            Some(wire::durability::Policy::SemiSync(wire::SemiSync { acks: 0, .. })) => Err(
                ConvertError::new("policy.semi_sync.acks", "it must be at least 1"),
            ),
            Some(wire::durability::Policy::SemiSync(wire::SemiSync { acks, cross_cell })) => {
                Ok(Durability::SemiSync { acks, cross_cell })
            }
        }
    }
}

impl From<Phase> for wire::Phase {
    fn from(phase: Phase) -> Self {
        use wire::phase::Phase as Wire;
        let phase = match phase {
            Phase::Forming => Wire::Forming(wire::Forming {}),
            Phase::Stable => Wire::Stable(wire::Stable {}),
            Phase::Switching { candidate, holds } => Wire::Switching(wire::Switching {
                candidate: candidate.to_string(),
                holds,
            }),
            Phase::Revoking { previous, reason } => Wire::Revoking(wire::Revoking {
                previous: previous.to_string(),
                reason: reason.to_string(),
            }),
            Phase::Establishing => Wire::Establishing(wire::Establishing {}),
        };
        Self { phase: Some(phase) }
    }
}

impl TryFrom<wire::Phase> for Phase {
    type Error = ConvertError;

    fn try_from(phase: wire::Phase) -> Result<Self, ConvertError> {
        use wire::phase::Phase as Wire;
        let phase = phase.phase.ok_or_else(|| ConvertError::missing("phase"))?;
        Ok(match phase {
            Wire::Forming(wire::Forming {}) => Phase::Forming,
            Wire::Stable(wire::Stable {}) => Phase::Stable,
            Wire::Switching(wire::Switching { candidate, holds }) => Phase::Switching {
                candidate: parse("switching.candidate", &candidate)?,
                holds,
            },
            Wire::Revoking(wire::Revoking { previous, reason }) => Phase::Revoking {
                previous: parse("revoking.previous", &previous)?,
                reason: reason.into(),
            },
            Wire::Establishing(wire::Establishing {}) => Phase::Establishing,
        })
    }
}

impl From<SchemaChange> for wire::SchemaChange {
    fn from(change: SchemaChange) -> Self {
        let (status, error) = match change.status {
            SchemaChangeStatus::Pending => (wire::SchemaChangeStatus::Pending, String::new()),
            SchemaChangeStatus::Done => (wire::SchemaChangeStatus::Done, String::new()),
            SchemaChangeStatus::Failed { error } => (wire::SchemaChangeStatus::Failed, error),
        };
        Self {
            id: change.id,
            keyspace: change.keyspace.to_string(),
            statements: change.statements,
            status: status.into(),
            error,
        }
    }
}

impl TryFrom<wire::SchemaChange> for SchemaChange {
    type Error = ConvertError;

    fn try_from(change: wire::SchemaChange) -> Result<Self, ConvertError> {
        let status = match wire::SchemaChangeStatus::try_from(change.status) {
            Ok(wire::SchemaChangeStatus::Pending) => SchemaChangeStatus::Pending,
            Ok(wire::SchemaChangeStatus::Done) => SchemaChangeStatus::Done,
            Ok(wire::SchemaChangeStatus::Failed) => SchemaChangeStatus::Failed {
                error: change.error,
            },
            Ok(wire::SchemaChangeStatus::Unspecified) => {
                return Err(ConvertError::missing("status"));
            }
            Err(_) => {
                let reason = format!("{} is not known", change.status);
                return Err(ConvertError::new("status", reason));
            }
        };
        Ok(Self {
            id: change.id,
            keyspace: parse("keyspace", &change.keyspace)?,
            statements: change.statements,
            status,
        })
    }
}

impl From<AuditEvent> for wire::AuditEvent {
    fn from(event: AuditEvent) -> Self {
        let evidence = event.evidence.into_iter();
        Self {
            time_unix_ms: event.time_unix_ms,
            kind: event.kind,
            subject: event.subject,
            message: event.message,
            evidence: evidence
                .map(|(name, value)| wire::Evidence { name, value })
                .collect(),
        }
    }
}

impl From<wire::AuditEvent> for AuditEvent {
    fn from(event: wire::AuditEvent) -> Self {
        let evidence = event.evidence.into_iter();
        Self {
            time_unix_ms: event.time_unix_ms,
            kind: event.kind,
            subject: event.subject,
            message: event.message,
            evidence: evidence.map(|item| (item.name, item.value)).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::epoch::{Epoch, Incarnation};

    fn replica_set() -> ReplicaSet {
        ReplicaSet {
            name: "main".parse().unwrap(),
            epoch: Epoch(3),
            phase: Phase::Switching {
                candidate: "zone1-101".parse().unwrap(),
                holds: true,
            },
            primary: Some("zone1-100".parse().unwrap()),
            durability: Durability::SemiSync {
                acks: 1,
                cross_cell: false,
            },
            ackers: ["zone1-101".parse().unwrap()].into(),
            start_gtid: "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5".parse().unwrap(),
            restart_after: Some(Incarnation(4)),
            leaving: Some(Leaving {
                acker: "zone1-101".parse().unwrap(),
                silent: true,
            }),
            raising: Some(Raising {
                acks: 2,
                ordered: true,
            }),
            locked_out: ["zone1-102".parse().unwrap()].into(),
            given_up: 1,
            writer: Some("3e11fa47-71ca-11e1-9e33-c80aa9429562".to_owned()),
            stranded: ["zone2-103".parse().unwrap()].into(),
            forced_epoch: Epoch(2),
            lossy_epoch: Epoch(3),
            history: vec![FinishedEpoch {
                epoch: Epoch(2),
                primary: "zone1-101".parse().unwrap(),
                kept: "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-4".parse().unwrap(),
            }],
        }
    }

    #[test]
    fn replica_sets_round_trip_in_every_phase() {
        let alias = || "zone1-100".parse().unwrap();
        for phase in [
            Phase::Forming,
            Phase::Stable,
            Phase::Switching {
                candidate: alias(),
                holds: false,
            },
            Phase::Revoking {
                previous: alias(),
                reason: "exited".to_owned().into(),
            },
            Phase::Establishing,
        ] {
            let set = ReplicaSet {
                phase,
                ..replica_set()
            };
            let wire: wire::ReplicaSet = set.clone().into();
            assert_eq!(ReplicaSet::try_from(wire), Ok(set));
        }
    }

    #[test]
    fn an_invalid_replica_set_gives_an_error_that_names_the_field() {
        let good: wire::ReplicaSet = replica_set().into();
        type Spoil = fn(&mut wire::ReplicaSet);
        let cases: &[(&str, Spoil)] = &[
            ("name", |set| set.name = "No".to_owned()),
            ("phase", |set| set.phase = None),
            ("phase.phase", |set| {
                set.phase = Some(wire::Phase { phase: None })
            }),
            ("primary", |set| set.primary = "x".to_owned()),
            ("durability", |set| set.durability = None),
            ("ackers", |set| set.ackers.push(String::new())),
            ("locked_out", |set| set.locked_out.push(String::new())),
            ("start_gtid", |set| set.start_gtid = "nonsense".to_owned()),
            ("history[0].kept", |set| {
                set.history[0].kept = "-".to_owned()
            }),
        ];
        for (field, spoil) in cases {
            let mut bad = good.clone();
            spoil(&mut bad);
            let error = ReplicaSet::try_from(bad).unwrap_err();
            assert_eq!(error.field, *field);
        }
    }

    #[test]
    fn invalid_enum_values_and_ports_in_a_tablet_message_are_rejected() {
        let tablet = |kind| wire::Tablet {
            alias: "zone1-100".to_owned(),
            kind,
            replica_set: "main".to_owned(),
            mysql: Some(wire::Endpoint {
                host: "db".to_owned(),
                port: 3306,
            }),
            router: None,
        };
        assert!(Tablet::try_from(tablet(1)).is_ok());
        assert!(Tablet::try_from(tablet(0)).is_err());
        assert!(Tablet::try_from(tablet(77)).is_err());
        for port in [0, 65_536] {
            let endpoint = wire::Endpoint {
                host: "db".to_owned(),
                port,
            };
            assert!(Endpoint::try_from(endpoint).is_err(), "{port}");
        }
    }
}
