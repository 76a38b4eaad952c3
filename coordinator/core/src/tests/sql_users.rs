//! Tests of which requests a router may make on behalf of which SQL user.

use vt_proto::{
    user::{PasswordHashes, User},
    wire::{self, agent_request::What, start_workflow_request, workflow_question},
    workflow::{Kind, Sharding, Workflow},
};

use super::*;
use crate::{
    intent::sql_users::{SqlUser, check},
    log::command::RecordValue,
};

fn user(grants: &[(&str, &str)]) -> SqlUser {
    let parsed = |it: &(&str, &str)| (it.0.parse().unwrap(), it.1.parse().unwrap());
    SqlUser::Recorded(User {
        name: "ann".parse().unwrap(),
        password: PasswordHashes::HIDDEN,
        grants: grants.iter().map(parsed).collect(),
        connections_max: None,
        statements_per_second_max: None,
        certificate: None,
    })
}

/// A state with the sharded keyspace `shop`, its workflows 1 (schema change) and 2 (sharding), and the unsharded `ids`.
fn state() -> State {
    let mut stage = Stage::stable(1);
    let [shop, ids] = ["shop", "ids"].map(|it| it.parse().unwrap());
    let created =
        intent::create_sharded_keyspace(stage.core.state(), &shop, 2, &[], "1", stage.now);
    stage.submit(created.unwrap()).unwrap();
    let created = intent::create_keyspace(stage.core.state(), &ids, None, "2", stage.now);
    stage.submit(created.unwrap()).unwrap();
    let mut state = stage.core.state().clone();
    let altering = Kind::AlterTable(vt_proto::workflow::AlterTable {
        table: "t".to_owned(),
        statement: String::new(),
        ..Default::default()
    });
    for (id, kind) in [(1, altering), (2, Kind::ShardKeyspace(Sharding::default()))] {
        state.put(
            Revision(1),
            RecordValue::Workflow(Workflow::new(id, shop.clone(), kind, 0)),
        );
    }
    state
}

fn alter(statement: &str) -> What {
    What::AlterVschema(wire::AlterVschema {
        keyspace: "shop".to_owned(),
        statement: format!("ALTER VSCHEMA {statement}"),
    })
}

fn drop_keyspace(name: &str) -> What {
    What::ChangeKeyspace(wire::ChangeKeyspace {
        keyspace: name.to_owned(),
        replica_set: String::new(),
    })
}

fn workflow(what: workflow_question::What) -> What {
    What::Workflow(wire::WorkflowQuestion { what: Some(what) })
}

fn start(kind: start_workflow_request::Kind) -> What {
    workflow(workflow_question::What::Start(wire::StartWorkflowRequest {
        keyspace: "shop".to_owned(),
        kind: Some(kind),
        ..Default::default()
    }))
}

fn change(name: &str) -> What {
    workflow(workflow_question::What::Change(
        wire::ChangeWorkflowRequest {
            name: name.to_owned(),
            ..Default::default()
        },
    ))
}

#[test]
fn each_admin_request_needs_the_same_privileges_as_the_equivalent_sql_statement() {
    use start_workflow_request::Kind as Asked;
    let users = [
        user(&[("shop", "read,write"), ("ids", "admin")]),
        user(&[("shop", "ddl")]),
        user(&[("shop", "ddl"), ("ids", "read,write")]),
        user(&[("*", "ddl")]),
        SqlUser::Administrator,
    ];
    let list = wire::ListWorkflowsRequest {
        name: "#1".to_owned(),
    };
    let state = state();
    for (what, expected) in [
        (alter("ADD TABLE t"), "-++++"),
        (
            alter("ON t ADD AUTO_INCREMENT id USING ids.numbers"),
            "--+-+",
        ),
        (alter("ON t ADD AUTO_INCREMENT id USING numbers"), "--+-+"),
        (drop_keyspace("ids"), "---++"),
        (drop_keyspace("shop"), "-----"),
        (start(Asked::AlterTable(Default::default())), "-++++"),
        (start(Asked::ShardKeyspace(Default::default())), "-----"),
        (start(Asked::MoveShards(Default::default())), "-----"),
        (change("#1"), "-++++"),
        (change("#2"), "-----"),
        (workflow(workflow_question::What::List(list)), "-++++"),
        (What::Inspect(Default::default()), "-----"),
    ] {
        let may = |user| {
            if check(&state, user, &what).is_ok() {
                '+'
            } else {
                '-'
            }
        };
        assert_eq!(
            String::from_iter(users.iter().map(may)),
            expected,
            "{what:?}"
        );
    }
    assert_eq!(
        users.map(|it| it.is_administrator()),
        [false, false, false, false, true]
    );
}
