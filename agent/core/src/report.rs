//! Builds the agent's report from the observed state and the claims that it may make.

use std::collections::BTreeMap;

use vt_proto::{
    atomic_commit::MYSQL_VERSION_MIN,
    desired::{Desired, Goal, SchemaTask},
    epoch::Incarnation,
    report::{GtidPosition, MysqldState, Replication, Report, SchemaResult, ThreadState},
    topology::Tablet,
    wire::AtomicCommits,
};

use crate::{
    action::Work,
    claims::claims,
    converge::{NextStep, follow},
    memory::Memory,
    observed::{Channel, Observed, Process, SchemaChangeState, Server},
    persisted::Persisted,
};

/// Builds the current report. `step` is the result of [`crate::converge()`] for the same arguments.
pub fn report(
    tablet: &Tablet,
    observed: &Observed,
    persisted: &Persisted,
    memory: &Memory,
    desired: Option<&Desired>,
    step: &NextStep,
) -> Report {
    let server = observed.server.as_ref();
    let claims = claims(observed, persisted, memory, desired);
    let uuid = server.map(|server| server.server_uuid.clone());
    Report {
        tablet: tablet.clone(),
        boot_id: observed.boot_id.clone(),
        promised: persisted.promised,
        generation: memory.heard(persisted),
        mysqld: mysqld_state(observed, persisted, desired),
        incarnation: observed.incarnation,
        gtid: server.map(|server| GtidPosition {
            executed: server.executed.clone(),
            received: server.received.clone(),
        }),
        replication: observed
            .channel()
            .map(|channel| replication(channel, memory)),
        super_read_only: server.map(|server| server.super_read_only),
        semi_sync_source: server.map(|server| server.source_semi_sync),
        semi_sync_replica: server.map(|server| server.replica_acknowledges),
        revoked: claims.revoked,
        fenced: claims.fenced,
        demoted: claims.demoted,
        prepared: claims.prepared,
        serving: claims.serving,
        silent: claims.silent,
        confirmed: claims.confirmed,
        locked_out: claims.locked_out,
        amnesiac: persisted.is_amnesiac(&observed.boot_id, uuid.as_deref())
            || !memory.set_back.is_empty(),
        awaits_copy: persisted.clone_reason.is_some(),
        server_uuid: uuid,
        schema_results: schema_results(server, memory, desired),
        lacks_schemas: lacks_schemas(server, desired),
        blocked: step.blocked.clone(),
        disk_free_bytes: observed.disk_free_bytes,
        write_probe: observed.write_probe.clone(),
        disk_probe: observed.disk_probe.clone(),
        lost: observed.lost.kept.clone(),
        lost_left_out: observed.lost.left_out,
        stop_asked: observed.stop_asked,
        mysql_version: server.and_then(|server| server.version),
        committing: server.and_then(|server| server.committing.clone()),
        atomic_commits: match server.and_then(|server| server.version) {
            Some(version) if version < MYSQL_VERSION_MIN => AtomicCommits::Unsupported,
            // The task that checks the tables for atomic commits later changes this to `Ready`.
            _ => AtomicCommits::Unknown,
        },
        not_copied: observed.not_copied.tables.clone(),
        lacks_rows: observed.not_copied.lacks_rows,
        starved: observed.starved,
        load: Default::default(),
        lock_queue: None,
        differing_tables: Vec::new(),
        followed: follow::progress(observed, desired, step),
        tasks: None,
        workflows: None,
        quiet_ms: 0,
    }
}

fn mysqld_state(
    observed: &Observed,
    persisted: &Persisted,
    desired: Option<&Desired>,
) -> MysqldState {
    if let Some(why) = lost_primary(observed, persisted, desired) {
        return MysqldState::Held {
            why: why.to_owned(),
        };
    }
    match &observed.process {
        Process::Absent => MysqldState::Starting,
        Process::Down { how: Some(how) } => MysqldState::Exited { how: how.clone() },
        Process::Down { how: None } if observed.incarnation == Incarnation::ZERO => {
            MysqldState::Starting
        }
        Process::Down { how: None } => MysqldState::Exited {
            how: "it has not run since its guard started".to_owned(),
        },
        Process::Held { why } => MysqldState::Held { why: why.clone() },
        Process::Up => match (observed.unresponsive_ms, &observed.server) {
            (Some(since_ms), _) => MysqldState::Unresponsive { since_ms },
            (None, Some(_)) => MysqldState::Running,
            (None, None) => MysqldState::Starting,
        },
    }
}

/// Detects a primary whose data directory is missing or blank. Starting mysqld cannot bring such a primary back.
fn lost_primary(
    observed: &Observed,
    persisted: &Persisted,
    desired: Option<&Desired>,
) -> Option<&'static str> {
    let is_primary = |it: &Desired| matches!(it.goal, Goal::Primary { .. } | Goal::Demote { .. });
    let is_blank = match observed.process {
        Process::Absent => true,
        Process::Down { .. } => {
            observed.incarnation == Incarnation::ZERO && persisted.primaryship.is_none()
        }
        Process::Held { .. } | Process::Up => false,
    };
    (is_blank && desired.is_some_and(is_primary)).then_some("the data it had as primary is gone")
}

fn replication(channel: &Channel, memory: &Memory) -> Replication {
    let text = |error: &(u32, String)| format!("{} (error {})", error.1, error.0);
    Replication {
        source: channel.source.clone(),
        io: match channel.io {
            // The source refuses this replica. After each restart the IO thread runs briefly, but receives nothing.
            ThreadState::On if memory.io_fatal_since_ms.is_some() => ThreadState::Connecting,
            io => io,
        },
        sql: channel.sql,
        heartbeat_age_ms: channel.heartbeat_age_ms,
        lag_ms: channel.lag_ms,
        error: channel
            .sql_error
            .as_ref()
            .or(channel.io_error.as_ref())
            .map(text),
        source_uuid: channel.source_uuid.clone(),
        stuck: memory.is_stuck(),
        applier_error: channel.sql_error.as_ref().map(text),
    }
}

fn lacks_schemas(server: Option<&Server>, desired: Option<&Desired>) -> bool {
    let Some(Goal::Primary { schemas, .. }) = desired.map(|it| &it.goal) else {
        return false;
    };
    let known = server.and_then(|it| it.schemas.as_ref());
    !schemas
        .iter()
        .all(|name| known.is_some_and(|it| it.present.contains(name)))
}

/// The outcome of each requested schema change that has finished in all its schemas on this server.
fn schema_results(
    server: Option<&Server>,
    memory: &Memory,
    desired: Option<&Desired>,
) -> Vec<SchemaResult> {
    let (Some(server), Some(Goal::Primary { schema_tasks, .. })) =
        (server, desired.map(|desired| &desired.goal))
    else {
        return Vec::new();
    };
    let mut results: BTreeMap<u64, Option<SchemaResult>> = BTreeMap::new();
    for task in schema_tasks {
        let outcome = outcome(server, memory, task);
        let all = results.entry(task.id).or_insert(Some(SchemaResult {
            id: task.id,
            error: None,
        }));
        *all = match (all.take(), outcome) {
            (Some(before), Some(error)) => Some(SchemaResult {
                id: task.id,
                error: before.error.or(error),
            }),
            _ => None,
        };
    }
    results.into_values().flatten().collect()
}

/// A task's outcome: `None` if unfinished, `Some(None)` on success, or `Some(Some(error))`.
fn outcome(server: &Server, memory: &Memory, task: &SchemaTask) -> Option<Option<String>> {
    let key = (task.id, task.schema.clone());
    let running = memory.work == Some(Work::SchemaChange(task.clone()));
    match server.schemas.as_ref()?.changes.get(&key)? {
        SchemaChangeState::Done => Some(None),
        SchemaChangeState::Failed { error } => Some(Some(format!("{}: {error}", task.schema))),
        SchemaChangeState::Started if running => None,
        SchemaChangeState::Started => Some(Some(format!(
            "{}: the outcome is unknown, because mysqld or its agent stopped while the statements ran; check the tables, then apply what is missing",
            task.schema
        ))),
    }
}

#[cfg(test)]
mod tests;
