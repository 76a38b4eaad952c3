//! Tests of vschemas with thousands of tables: their limits, and the size of their log commands.

use vt_proto::{
    ids::KeyspaceName,
    workflow::{Kind, Sharding},
};
use vt_vschema::limits;

use super::*;
use crate::{
    intent::workflows,
    log::{apply::apply, vschema::BESIDES},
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

/// A state with the unsharded keyspace `shop`.
fn state() -> State {
    let mut state = Stage::stable(1).core.state().clone();
    let created = intent::create_keyspace(&state, &shop(), None, "shop", NOW);
    commit(&mut state, &created.unwrap()).unwrap();
    state
}

/// Returns the number of changes.
fn commit(state: &mut State, command: &Command) -> Result<usize, Refusal> {
    let command = codec::decode_command(&codec::encode_command(command)).unwrap();
    let index = state.applied + 1;
    apply(state, index, &command).map(|_| command.changes.len())
}

#[test]
fn a_large_vschema_is_stored_at_once_and_is_then_altered_with_small_commands() {
    let mut state = state();
    let large = intent::apply_vschema(&state, &shop(), parts(5_000), "large", NOW).unwrap();
    let mut of_stored_log = state.clone();
    of_stored_log.format = format::LARGE_COMMANDS - 1;
    assert!(commit(&mut of_stored_log, &large).is_err());
    commit(&mut state, &large).unwrap();
    assert_eq!(state.vschema_tables.len(), 5_001);

    let asked = ("ALTER VSCHEMA ON more ADD VINDEX hash(id)", "ann");
    let altered = intent::alter_vschema(&state, &shop(), asked, "alter", NOW).unwrap();
    assert_eq!(commit(&mut state, &altered), Ok(2));
    let deleted = intent::delete_keyspace(&state, &shop(), "delete", NOW).unwrap();
    commit(&mut state, &deleted).unwrap();
    assert!(state.vschema_tables.is_empty());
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
