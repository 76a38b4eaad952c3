//! The route of one keyspace.

use vt_proto::{
    ids::KeyspaceName,
    routing::{KeyspaceRoute, ShardRoute},
    topology::SchemaChangeStatus,
};
use vt_sql::{
    LexOptions,
    ddl::{Action, DdlStatement},
};

use super::sequences;
use crate::{
    log::{state::State, vschema},
    workflow,
};

pub(crate) fn keyspace(state: &State, name: &KeyspaceName) -> KeyspaceRoute {
    KeyspaceRoute {
        name: name.clone(),
        shards: state
            .shards_in(name)
            .map(|shard| ShardRoute {
                range: shard.value.range.clone(),
                schema: shard.value.schema_name(),
                replica_set: shard.value.replica_set.clone(),
            })
            .collect(),
        vschema: vschema::document(state, name).map(|it| sequences::qualified(state, it)),
        routing_rules: workflow::routing_rules(state, name),
        workflows: workflow::routes(state, name),
        handovers: workflow::newest_handovers(state, name),
        layouts: workflow::newest_layouts(state, name),
        last_switch: workflow::last_switch(state, name),
        is_changing_columns: is_changing_columns(state, name),
        online_ddl: state
            .keyspaces
            .get(name)
            .is_some_and(|it| it.value.online_ddl),
        transaction_mode: state
            .keyspaces
            .get(name)
            .and_then(|it| it.value.transaction_mode),
    }
}

/// While a direct schema change alters columns, routers must not cache them.
fn is_changing_columns(state: &State, keyspace: &KeyspaceName) -> bool {
    let changes_columns = |sql: &String| {
        let ddl = DdlStatement::parse(sql.as_bytes(), &LexOptions::default());
        let mut actions = ddl.actions();
        actions.any(|it| {
            !it.columns().is_empty()
                || matches!(it, Action::DropColumn(_) | Action::RenameColumn(..))
        })
    };
    let all = state.schema_changes.values().map(|it| &it.value);
    let mut running =
        all.filter(|it| it.keyspace == *keyspace && it.status == SchemaChangeStatus::Pending);
    state.shards_in(keyspace).nth(1).is_some()
        && running.any(|it| it.statements.iter().any(changes_columns))
}
