//! Tests of vschemas with thousands of tables: their limits, the size of their log commands, and the log format needed.

use vt_proto::{
    ids::KeyspaceName,
    topology::{Coordinator, Standing},
    workflow::{Kind, Sharding},
};
use vt_vschema::limits;

use super::*;
use crate::{
    intent::workflows,
    log::{apply::apply, command::RecordValue, vschema::BESIDES},
};

const NOW: Now = Now {
    monotonic_ms: 1,
    unix_ms: 1,
};

fn shop() -> KeyspaceName {
    "shop".parse().unwrap()
}

fn parts(tables: usize) -> Vec<(String, String)> {
    let spec = r#"{"column_vindexes":[{"column":"id","name":"hash"}]}"#;
    let besides = r#"{"sharded":true,"vindexes":{"hash":{"type":"hash"}}}"#;
    let tables = (0..tables).map(|it| (format!("t{it:063}"), spec.to_owned()));
    tables
        .chain([(BESIDES.to_owned(), besides.to_owned())])
        .collect()
}

/// A state with the unsharded keyspace `shop` and one coordinator, whose log format does not allow large commands.
fn state() -> State {
    let mut state = Stage::stable_in(format::WORKFLOWS).core.state().clone();
    let coordinator = Coordinator {
        id: 1,
        address: "h:1".to_owned(),
        directory_id: "d".to_owned(),
        standing: Standing::Voter,
        formats: format::WORKFLOWS,
    };
    state.put(Revision(1), RecordValue::Coordinator(coordinator));
    let created = intent::create_keyspace(&state, &shop(), None, "shop", NOW);
    commit(&mut state, created.unwrap(), format::WORKFLOWS).unwrap();
    state
}

/// Commits a command like the leader, with coordinators that know format `understood`. Returns the number of changes.
fn commit(state: &mut State, command: Command, understood: u32) -> Result<usize, Refusal> {
    let command = intent::within_format(state, &Default::default(), |_| Some(understood), command)?;
    let command = codec::command_from(&codec::encode_command(&command), understood).unwrap();
    let index = state.applied + 1;
    apply(state, index, &command).map(|_| command.changes.len())
}

#[test]
fn a_large_vschema_raises_the_log_format_and_is_then_altered_with_small_commands() {
    let mut state = state();
    let small = intent::apply_vschema(&state, &shop(), parts(100), "small", NOW).unwrap();
    commit(&mut state, small, format::NEWEST).unwrap();
    assert_eq!(state.format, format::WORKFLOWS);

    let large = intent::apply_vschema(&state, &shop(), parts(5_000), "large", NOW).unwrap();
    let index = state.applied + 1;
    assert!(apply(&mut state.clone(), index, &large).is_err());
    let refusal = commit(&mut state, large.clone(), format::WORKFLOWS).unwrap_err();
    assert!(refusal.to_string().contains("too old"), "{refusal}");
    commit(&mut state, large, format::NEWEST).unwrap();
    assert_eq!(
        (state.format, state.vschema_tables.len()),
        (format::LARGE_COMMANDS, 5_001)
    );

    let asked = ("ALTER VSCHEMA ON more ADD VINDEX hash(id)", "ann");
    let altered = intent::alter_vschema(&state, &shop(), asked, "alter", NOW).unwrap();
    assert_eq!(commit(&mut state, altered, format::NEWEST), Ok(2));
    let deleted = intent::delete_keyspace(&state, &shop(), "delete", NOW).unwrap();
    commit(&mut state, deleted, format::NEWEST).unwrap();
    assert!(state.vschema_tables.is_empty());
}

#[test]
fn starting_to_shard_raises_the_log_format_if_the_final_commit_will_be_large() {
    for (tables, expected) in [(100, format::WORKFLOWS), (700, format::LARGE_COMMANDS)] {
        let mut state = state();
        let kind = Kind::ShardKeyspace(Sharding {
            shards: 2,
            vschema: parts(tables),
            ..Sharding::default()
        });
        let workflow = workflows::draft(&state, &shop(), kind, NOW).unwrap();
        let started =
            workflows::start(&state, &Default::default(), workflow, "start", NOW).unwrap();
        assert!(codec::encode_command(&started).len() < command::PROPOSAL_BYTES_MAX);
        commit(&mut state, started, format::NEWEST).unwrap();
        assert_eq!(state.format, expected, "{tables} tables");
    }
}

#[test]
fn an_oversized_vschema_is_refused_with_the_exceeded_limit() {
    let state = state();
    let one = |spec: String| vec![("t".to_owned(), spec)];
    for (tables, limit) in [
        (parts(limits::TABLES_MAX + 1), "limit is 10000"),
        (one("x".repeat(limits::BYTES_MAX)), "4 MiB"),
        (one("[".repeat(limits::DEPTH_MAX - 1)), "32 levels"),
    ] {
        let kind = Kind::ShardKeyspace(Sharding {
            shards: 2,
            vschema: tables.clone(),
            ..Sharding::default()
        });
        for refusal in [
            workflows::draft(&state, &shop(), kind, NOW).unwrap_err(),
            intent::apply_vschema(&state, &shop(), tables, "x", NOW).unwrap_err(),
        ] {
            assert!(refusal.to_string().contains(limit), "{refusal}");
        }
    }
    let long = format!(
        "ALTER VSCHEMA ADD TABLE {}",
        "t".repeat(limits::STATEMENT_BYTES_MAX)
    );
    let refusal = intent::alter_vschema(&state, &shop(), (&long, "ann"), "x", NOW).unwrap_err();
    assert!(refusal.to_string().contains("1 MiB"), "{refusal}");
}

#[test]
fn a_vschema_with_the_text_vindex_needs_all_programs_upgraded() {
    let mut state = state();
    let besides = r#"{"sharded":true,"vindexes":{"words":{"type":"text_xxhash"}}}"#;
    let parts = vec![(BESIDES.to_owned(), besides.to_owned())];
    let command = intent::apply_vschema(&state, &shop(), parts, "text", NOW).unwrap();
    let old_agents = Stage::stable_in(format::WORKFLOWS);
    let (health, newest) = (old_agents.core.health(), |_| Some(format::NEWEST));
    let refusal = intent::within_format(&state, health, newest, command.clone()).unwrap_err();
    assert!(refusal.to_string().contains("too old for the vindex"));
    assert!(commit(&mut state, command.clone(), format::WORKFLOWS).is_err());
    commit(&mut state, command, format::NEWEST).unwrap();
    assert_eq!(state.format, format::TEXT_VINDEX);
}
