//! Converts reports and desired states to and from protobuf.

use super::{ConvertError, MISSING, field::Field, list, parse, required};
use crate::{
    desired::{Desired, Goal},
    epoch::{Epoch, Incarnation},
    report::{
        DiskProbe, DiskState, GtidPosition, LockQueue, LostTransactions, MysqldState, Replication,
        Report, SchemaResult, ThreadState, WriteCause, WriteFailure, WriteProbe,
    },
    topology::REPLICATION_USERS,
    wire,
};

/// The highest valid epoch. At one epoch per millisecond, it would take 8,900 years to reach.
const EPOCH_MAX: u64 = 1 << 48;

messages! {
    Report {
        tablet, boot_id, promised with promise, generation, mysqld, incarnation, server_uuid, gtid,
        replication, super_read_only, semi_sync_source, semi_sync_replica, revoked, fenced, demoted,
        prepared, serving, amnesiac, awaits_copy, schema_results, lacks_schemas, blocked, disk_free_bytes, silent,
        confirmed, locked_out, write_probe, disk_probe, lost, lost_left_out, stop_asked,
        mysql_version, committing, atomic_commits, not_copied,
        lacks_rows, starved, load, lock_queue, differing_tables, followed, tasks with understood,
        workflows, quiet_ms,
    } + [knows_users, has_keyspace_accounts]
    Replication {
        io, sql, source, heartbeat_age_ms, lag_ms, error, source_uuid, stuck, applier_error,
    }
    GtidPosition { executed, received }
    WriteProbe { success_age_ms, failure }
    WriteFailure { since_ms, cause, detail }
    DiskProbe { state, success_age_ms, detail }
    LostTransactions { epoch, gtids, transactions, bytes, cut_at, directory, readable }
    Desired {
        alias, replica_set, generation, epoch, replicas with accounts, goal, follow,
        tasks with understood, clone_base, workflows, forced_epoch,
    }
}

// An unset replication thread state is an error, because an unknown state must never count as stopped.
enumeration!(ThreadState { Off, Connecting, On } else MISSING);
enumeration!(DiskState { Good, Stalled, Full, Failed } else MISSING);
unchanged!(
    LockQueue,
    SchemaResult,
    wire::WorkflowOrders,
    wire::WorkflowReports
);
nested!(MysqldState, wire::MysqldState);
nested!(Goal, wire::desired::Goal);

/// Validates the highest epoch that an agent reports. New epochs are chosen above it, so a huge one would use up all.
fn promise(field: &str, epoch: u64) -> Result<Epoch, ConvertError> {
    if epoch > EPOCH_MAX {
        let reason = format!("{epoch} exceeds the maximum epoch, {EPOCH_MAX}");
        return Err(ConvertError::new(field, reason));
    }
    Ok(Epoch(epoch))
}

/// Converts backup tasks, or drops them if they need a newer version: a failover needs the rest of the message.
fn understood<W, D: Field<W>>(field: &str, tasks: Option<W>) -> Result<Option<D>, ConvertError> {
    Ok(tasks.and_then(|it| D::from_wire(field, it).ok()))
}

/// Validates replication account names, so that they are safe to put into SQL without escaping.
fn accounts(field: &str, names: Vec<String>) -> Result<Vec<String>, ConvertError> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || it == '_' || it == '-';
    let is_account =
        |name: &&String| name.starts_with(REPLICATION_USERS) && name.chars().all(is_plain);
    match names.iter().find(|name| !is_account(name)) {
        Some(name) => Err(ConvertError::new(
            field,
            format!("'{name}' is not a replication account"),
        )),
        None => Ok(names),
    }
}

impl Field<i32> for WriteCause {
    fn into_wire(self) -> i32 {
        i32::from(match self {
            Self::Unknown => wire::WriteCause::Unspecified,
            Self::Acknowledgements => wire::WriteCause::Acknowledgements,
            Self::DiskSpace => wire::WriteCause::DiskSpace,
            Self::Refused => wire::WriteCause::Refused,
        })
    }

    fn from_wire(_: &str, cause: i32) -> Result<Self, ConvertError> {
        // A cause that only a newer agent knows becomes `Unknown`.
        Ok(
            match wire::WriteCause::try_from(cause).unwrap_or_default() {
                wire::WriteCause::Unspecified => Self::Unknown,
                wire::WriteCause::Acknowledgements => Self::Acknowledgements,
                wire::WriteCause::DiskSpace => Self::DiskSpace,
                wire::WriteCause::Refused => Self::Refused,
            },
        )
    }
}

impl From<MysqldState> for wire::MysqldState {
    fn from(state: MysqldState) -> Self {
        use wire::mysqld_state::State;
        let state = match state {
            MysqldState::Starting => State::Starting(wire::Starting {}),
            MysqldState::Running => State::Running(wire::Running {}),
            MysqldState::Unresponsive { since_ms } => {
                State::Unresponsive(wire::Unresponsive { since_ms })
            }
            MysqldState::Exited { how } => State::Exited(wire::Exited { how }),
            MysqldState::Held { why } => State::Held(wire::Held { why }),
        };
        Self { state: Some(state) }
    }
}

impl TryFrom<wire::MysqldState> for MysqldState {
    type Error = ConvertError;

    fn try_from(state: wire::MysqldState) -> Result<Self, ConvertError> {
        use wire::mysqld_state::State;
        Ok(
            match state.state.ok_or_else(|| ConvertError::missing("state"))? {
                State::Starting(_) => Self::Starting,
                State::Running(_) => Self::Running,
                State::Unresponsive(wire::Unresponsive { since_ms }) => {
                    Self::Unresponsive { since_ms }
                }
                State::Exited(wire::Exited { how }) => Self::Exited { how },
                State::Held(wire::Held { why }) => Self::Held { why },
            },
        )
    }
}

impl From<Goal> for wire::desired::Goal {
    fn from(goal: Goal) -> Self {
        match goal {
            Goal::Standby => Self::Standby(wire::Standby {}),
            Goal::Primary {
                start_gtid,
                acks,
                restart_after,
                schemas,
                schema_tasks,
                confirm,
                locked_out,
            } => Self::Primary(wire::Primary {
                start_gtid: start_gtid.to_string(),
                acks,
                restart_after: restart_after.map(|incarnation| incarnation.0),
                schemas,
                schema_tasks,
                confirm,
                locked_out,
            }),
            Goal::Demote { grace_ms } => Self::Demote(wire::Demote { grace_ms }),
            Goal::Revoke => Self::Revoke(wire::Revoke {}),
            Goal::Fence => Self::Fence(wire::Fence {}),
            Goal::Reveal { restart_after } => Self::Reveal(wire::Reveal {
                restart_after: restart_after.0,
            }),
            Goal::Replica {
                source,
                source_alias,
                acker,
                history,
                candidacy,
            } => Self::Replica(wire::Replica {
                source: Some(source.into()),
                source_alias: source_alias.to_string(),
                acker,
                history: history.into_iter().map(Into::into).collect(),
                candidacy: candidacy.into(),
            }),
        }
    }
}

impl TryFrom<wire::desired::Goal> for Goal {
    type Error = ConvertError;

    fn try_from(goal: wire::desired::Goal) -> Result<Self, ConvertError> {
        use wire::desired::Goal as Wire;
        Ok(match goal {
            Wire::Standby(_) => Self::Standby,
            Wire::Primary(primary) => Self::Primary {
                start_gtid: parse("start_gtid", &primary.start_gtid)?,
                acks: primary.acks,
                restart_after: primary.restart_after.map(Incarnation),
                schemas: primary.schemas,
                schema_tasks: primary.schema_tasks,
                confirm: primary.confirm,
                locked_out: accounts("locked_out", primary.locked_out)?,
            },
            Wire::Demote(wire::Demote { grace_ms }) => Self::Demote { grace_ms },
            Wire::Revoke(_) => Self::Revoke,
            Wire::Fence(_) => Self::Fence,
            Wire::Reveal(wire::Reveal { restart_after }) => Self::Reveal {
                restart_after: Incarnation(restart_after),
            },
            Wire::Replica(replica) => Self::Replica {
                candidacy: replica.candidacy(),
                source: required("source", replica.source)?,
                source_alias: parse("source_alias", &replica.source_alias)?,
                acker: replica.acker,
                history: list("history", replica.history)?,
            },
        })
    }
}

#[cfg(test)]
mod tests;
