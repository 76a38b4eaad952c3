//! The checks that the router makes before a write, however the client sends it: of a DELETE from several tables, and of
//! a write to a shard that the session has chosen by its name.

use std::collections::BTreeMap;

use vt_interpreter::check_for_shard;
use vt_sql::{Kind, classify};

use crate::analysis::prepare::{Source, source};
use crate::analysis::statements_with_text;
use crate::backend::Failure;
use crate::definitions::{Inspector, QualifiedName, deleted_tables, may_delete_from_several};
use crate::error::RouterError;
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

/// A quick test that is true for every write which [`check_writes`] may refuse.
pub fn may_need_check(state: &State, sql: &[u8]) -> bool {
    state.guarded_shard().is_some() || may_delete_from_several(sql, &state.common.lex)
}

/// Whether the router must see each execution of this statement, to check it with the keys of that moment.
pub fn watches_write(state: &State, sql: &[u8]) -> bool {
    state.guarded_shard().is_some() || tables_of(state, state.database_name(), sql).len() > 1
}

/// Refuses a query if one of its statements is not fit for the chosen shard, or deletes from tables that a cascade connects,
/// which replicas could not apply.
pub async fn check_writes(executor: &mut Executor<'_>, sql: &[u8]) -> Result<(), Failure> {
    let state = &*executor.state;
    let are_off = !state.checks_foreign_keys();
    let (mut deletes, mut in_shard) = (Vec::new(), Vec::new());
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
        in_shard.extend(
            state
                .guarded_shard()
                .map(|it| (it.to_owned(), text.to_vec())),
        );
        // Without foreign key checks nothing cascades, on replicas either. A SET or a SET_VAR hint can switch them on.
        if !are_off || [sql, text].iter().any(|it| has(it, b"foreign_key_checks")) {
            deletes.push(tables_of(state, database, text));
        }
    }
    for (keyspace, text) in in_shard {
        check_in_shard(executor, &keyspace, &text).await?;
    }
    for tables in deletes {
        check_tables(executor, tables).await?;
    }
    Ok(())
}

/// The router does nothing for such a write, so it must not hide a row or break a key.
async fn check_in_shard(
    executor: &mut Executor<'_>,
    keyspace: &str,
    sql: &[u8],
) -> Result<(), Failure> {
    match classify(sql, &executor.state.common.lex).kind {
        Kind::Insert | Kind::Replace | Kind::LoadData { .. } => Err(RouterError::construct(
            "INSERT into one shard by its name, where the keyspace might not find the row; \
             select the keyspace without the shard, or SET vitrail_targeted_writes = 1",
        )
        .into()),
        Kind::Update | Kind::Delete => {
            let worker = executor.worker;
            let mut whole =
                worker
                    .catalog
                    .for_statement(&worker.topology.load(), Some(keyspace), &[]);
            executor.complete(&mut whole);
            check_for_shard(executor, &mut whole, sql).await
        }
        _ => Ok(()),
    }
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
