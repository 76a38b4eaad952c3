//! Tests how schema changes and mysqld's state are reported.

use vt_proto::{
    epoch::{Epoch, Generation},
    gtid::GtidSet,
    topology::Endpoint,
};

use super::*;
use crate::{observed::Schemas, persisted::Record};

fn task(id: u64, schema: &str) -> SchemaTask {
    SchemaTask {
        id,
        schema: schema.into(),
        statements: Vec::new(),
    }
}

fn desired(goal: Goal) -> Desired {
    Desired {
        clone_base: Default::default(),
        forced_epoch: Default::default(),
        alias: "zone1-100".parse().unwrap(),
        replica_set: "main".parse().unwrap(),
        generation: Generation(1),
        epoch: Epoch(1),
        replicas: Vec::new(),
        follow: None,
        tasks: None,
        workflows: None,
        goal,
    }
}

fn primary(schema_tasks: Vec<SchemaTask>) -> Goal {
    Goal::Primary {
        start_gtid: GtidSet::new(),
        acks: 1,
        restart_after: None,
        schemas: Vec::new(),
        schema_tasks,
        confirm: false,
        locked_out: Vec::new(),
    }
}

fn server(states: &[(u64, &str, SchemaChangeState)]) -> Server {
    let changes = states
        .iter()
        .map(|(id, schema, state)| ((*id, (*schema).to_owned()), state.clone()));
    Server {
        server_uuid: String::new(),
        read_only: false,
        super_read_only: false,
        offline_mode: false,
        version: None,
        committing: None,
        source_semi_sync: true,
        wait_for_replica_count: 1,
        wait_sessions: 0,
        ackers: 0,
        newest_acker: None,
        replica_semi_sync: false,
        replica_acknowledges: false,
        channel: None,
        executed: GtidSet::new(),
        received: GtidSet::new(),
        app_transactions: 0,
        holders: Default::default(),
        schemas: Some(Schemas {
            changes: changes.collect(),
            ..Schemas::default()
        }),
    }
}

/// If it were reported as running, a refused replica would look healthy at each retry, and never count as lost.
#[test]
fn an_io_thread_that_the_source_refuses_is_not_reported_as_running() {
    use ThreadState::{Connecting, Off, On};
    for (io, refused, told) in [
        (On, false, On),
        (On, true, Connecting),
        (Connecting, true, Connecting),
        // A stopped thread is still reported as stopped, because a failover relies on that.
        (Off, true, Off),
    ] {
        let channel = Channel {
            io,
            source: Endpoint {
                host: "h".into(),
                port: 2,
            },
            own_account: true,
            source_uuid: None,
            sql: On,
            io_error: None,
            sql_error: None,
            source_executed: None,
            foreign: None,
            heartbeat_age_ms: None,
            lag_ms: None,
        };
        let memory = Memory {
            io_fatal_since_ms: refused.then_some(1),
            ..Memory::default()
        };
        assert_eq!(replication(&channel, &memory).io, told);
    }
}

/// A primary that always appeared to be starting would never be replaced.
#[test]
fn a_primary_without_a_data_directory_is_not_reported_as_starting() {
    let mut observed = Observed {
        boot_id: String::new(),
        process: Process::Absent,
        incarnation: Incarnation(3),
        fence_marker: None,
        role_marker: false,
        server: None,
        unresponsive_ms: None,
        disk_free_bytes: None,
        write_probe: None,
        disk_probe: None,
        lost: Default::default(),
        stop_asked: false,
        users: Default::default(),
        not_copied: Default::default(),
        starved: false,
        has_undone_rename: false,
        has_loaded_foreign_keys: true,
    };
    let state = |observed: &Observed, persisted: &Persisted, goal: Goal| {
        mysqld_state(observed, persisted, Some(&desired(goal)))
    };
    let is_held = |state: MysqldState| matches!(state, MysqldState::Held { .. });
    let mut persisted = Persisted::default();
    assert!(is_held(state(&observed, &persisted, primary(Vec::new()))));
    assert!(!is_held(state(&observed, &persisted, Goal::Standby)));
    observed.process = Process::Down { how: None };
    assert!(!is_held(state(&observed, &persisted, primary(Vec::new()))));
    observed.incarnation = Incarnation::ZERO;
    assert!(is_held(state(&observed, &persisted, primary(Vec::new()))));
    persisted.promised = Epoch(2);
    persisted.apply(&Record::PrimaryshipBegins {
        epoch: Epoch(2),
        server_uuid: "u".into(),
    });
    let state = state(&observed, &persisted, primary(Vec::new()));
    assert!(!is_held(state), "its guard alone has forgotten");
}

#[test]
fn a_schema_change_is_reported_only_when_it_has_finished_in_every_schema() {
    use SchemaChangeState::{Done, Failed, Started};
    let desired = desired(primary(vec![task(1, "a"), task(1, "b")]));
    let failed = Failed { error: "no".into() };
    for (states, expected) in [
        (vec![], None),
        (vec![(1, "a", Done)], None),
        (vec![(1, "a", Done), (1, "b", Done)], Some(None)),
        (
            vec![(1, "a", Done), (1, "b", failed.clone())],
            Some(Some("b: no")),
        ),
        (
            vec![(1, "a", Done), (1, "b", Started)],
            Some(Some("unknown")),
        ),
        (vec![(2, "a", Done), (2, "b", Done)], None),
    ] {
        let server = server(&states);
        let results = schema_results(Some(&server), &Memory::default(), Some(&desired));
        let found = results.first().map(|result| result.error.clone());
        match expected {
            Some(Some(text)) => {
                let error = found.flatten().unwrap_or_default();
                assert!(error.contains(text), "{states:?}: {error}");
            }
            other => assert_eq!(found, other.map(|_: Option<&str>| None), "{states:?}"),
        }
    }
    let memory = Memory {
        work: Some(Work::SchemaChange(task(1, "b"))),
        ..Memory::default()
    };
    let running = server(&[(1, "a", Done), (1, "b", Started)]);
    assert!(schema_results(Some(&running), &memory, Some(&desired)).is_empty());
}
