//! The check that the router makes before a DELETE from several tables, however the client sends it.

use std::collections::BTreeMap;

use vt_sql::Kind;

use crate::analysis::prepare::{Source, source};
use crate::analysis::statements_with_text;
use crate::backend::Failure;
use crate::definitions::{Inspector, QualifiedName, deleted_tables, may_delete_from_several};
use crate::execute::Executor;
use crate::rights::has;
use crate::state::State;

fn tables_of(state: &State, database: &str, sql: &[u8]) -> Vec<QualifiedName> {
    if !may_delete_from_several(sql, &state.common.lex) {
        return Vec::new();
    }
    let dialect = (&state.common.lex, state.modes());
    deleted_tables(sql, (database, &state.charset()), dialect)
}

/// Whether the router must see each execution of this statement, to check it with the foreign keys of that moment.
pub fn watches_delete(state: &State, sql: &[u8]) -> bool {
    tables_of(state, state.database_name(), sql).len() > 1
}

/// Refuses a query if one of its statements deletes from tables that a cascade connects, which replicas could not apply.
pub async fn check_deletes(executor: &mut Executor<'_>, sql: &[u8]) -> Result<(), Failure> {
    let state = &*executor.state;
    let are_off = !state.checks_foreign_keys();
    let mut deletes = Vec::new();
    for (statement, text) in statements_with_text(sql, &state.common.lex) {
        let prepared = source(&statement, sql, &state.common.lex);
        let (database, text) = match (&statement.kind, &prepared) {
            (Kind::Execute { name }, _) => {
                let key = name.name_of(sql).to_ascii_lowercase();
                let Some(named) = state.named_statements.get(&key) else {
                    continue;
                };
                (named.database.as_str(), &named.sql[..])
            }
            (_, Some(Source::Text(inner))) => (state.database_name(), &inner[..]),
            _ => (state.database_name(), text),
        };
        // Without foreign key checks nothing cascades, on replicas either. A SET or a SET_VAR hint can switch them on.
        if !are_off || [sql, text].iter().any(|it| has(it, b"foreign_key_checks")) {
            deletes.push(tables_of(state, database, text));
        }
    }
    for tables in deletes {
        check_tables(executor, tables).await?;
    }
    Ok(())
}

/// A foreign key can connect two keyspaces, but not two replica sets.
async fn check_tables(
    executor: &mut Executor<'_>,
    tables: Vec<QualifiedName>,
) -> Result<(), Failure> {
    let mut by_set = BTreeMap::<_, (String, Vec<QualifiedName>)>::new();
    for (keyspace, table) in tables {
        let snapshot = executor.worker.topology.load();
        let route = snapshot.keyspace(&keyspace);
        if let Some(shard) = route.and_then(|it| it.shards.first()) {
            let together = by_set.entry(shard.replica_set.clone());
            let name = (shard.schema.clone(), table);
            together.or_insert((keyspace, Vec::new())).1.push(name);
        }
    }
    for (keyspace, tables) in by_set.into_values().filter(|it| it.1.len() > 1) {
        let inspector = Inspector::new(executor.own_account(), &keyspace)?;
        inspector.check_deletion(&tables).await?;
    }
    Ok(())
}
