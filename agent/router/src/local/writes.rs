//! The checks that the router makes before a write, however the client sends it: of a DELETE from several tables, of a
//! write to a shard that the session has chosen by its name, of one with settings that replicas lack, and of a CALL in a
//! transaction on several replica sets.

use std::collections::{BTreeMap, BTreeSet};

use vt_interpreter::check_for_shard;
use vt_planner::ddl::Program;
use vt_sql::ddl::Divergence;
use vt_sql::{Kind, Statement, Traits, classify};
use vt_wire::error_code::{NOT_SUPPORTED_YET, sql_state};

use super::time_zone;
use crate::analysis::prepare::{Source, source};
use crate::analysis::statements_with_text;
use crate::backend::Failure;
use crate::catalog::is_sharded;
use crate::definitions::{Inspector, QualifiedName, changed_tables, may_delete_from_several};
use crate::error::RouterError;
use crate::execute::Executor;
use crate::rights::has;
use crate::state::State;
use crate::transaction::Transaction;

fn tables_of(state: &State, database: &str, sql: &[u8]) -> Vec<QualifiedName> {
    if !may_delete_from_several(sql, &state.common.lex) {
        return Vec::new();
    }
    let dialect = (&state.common.lex, state.modes());
    changed_tables(sql, (database, &state.charset()), dialect)
}

/// Those that the statement names, and the session's.
fn keyspaces_of(statement: &Statement, database: &str, sql: &[u8]) -> Vec<String> {
    let named = statement
        .schemas
        .iter()
        .map(|it| String::from_utf8_lossy(&it.name_of(sql)).into_owned());
    Vec::from_iter(named.chain([database.to_owned()]))
}

fn is_set(state: &State, variable: &str) -> bool {
    state.common.settings.contains_key(variable.as_bytes())
}

/// Whether the session's settings make every write subject to a check.
pub fn checks_each_write(state: &State) -> bool {
    let mut settings = state.common.settings.keys();
    state.guarded_shard().is_some() || settings.any(|it| Divergence::is_unreplicated(it))
}

pub(super) fn divergence_error(divergence: &Divergence) -> Failure {
    let (code, message) = (
        NOT_SUPPORTED_YET,
        format!("vitrail: {}", divergence.refusal()),
    );
    RouterError::of_server(code, sql_state(code), message).into()
}

/// A quick test that is true for every write which [`check_writes`] may refuse.
pub fn may_need_check(state: &State, sql: &[u8]) -> bool {
    checks_each_write(state) || may_delete_from_several(sql, &state.common.lex)
}

/// A quick test that is true for every CALL which might end only a part of the transaction.
pub fn may_end_part(transaction: &Transaction, sql: &[u8]) -> bool {
    transaction.is_distributed() && (has(sql, b"call") || has(sql, b"execute"))
}

/// Whether the router must see each execution of this statement, to check it with the keys of that moment.
pub fn watches_write(state: &State, sql: &[u8]) -> bool {
    checks_each_write(state) || tables_of(state, state.database_name(), sql).len() > 1
}

/// Refuses a query if one of its statements is not fit for the chosen shard, or deletes from tables that a cascade connects,
/// which replicas could not apply.
pub async fn check_writes(executor: &mut Executor<'_>, sql: &[u8]) -> Result<(), Failure> {
    let state = &*executor.state;
    let are_off = !state.checks_foreign_keys();
    let (mut deletes, mut in_shard, mut written) = (Vec::new(), Vec::new(), Vec::new());
    let (mut calls, mut zoned) = (Vec::new(), BTreeSet::new());
    for (statement, text) in statements_with_text(sql, &state.common.lex) {
        let prepared = source(&statement, sql, &state.common.lex);
        let (database, text) = match (&statement.kind, &prepared) {
            (Kind::Execute { name }, _) => {
                let key = name.name_of(sql).to_ascii_lowercase();
                let Some(named) = state.named_statements.get(&key) else {
                    // Only a server knows the statement.
                    zoned.extend(state.prepared_keyspaces.iter().cloned());
                    zoned.insert(state.database_name().to_owned());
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
        if checks_each_write(state) {
            written.extend(divergences(state, database, text));
        }
        if time_zone::needs_check(state, true) {
            let statement = classify(text, &state.common.lex);
            if time_zone::may_log_zone(&statement) {
                zoned.extend(keyspaces_of(&statement, database, text));
            }
        }
        if may_end_part(executor.transaction, text) {
            calls.push((database.to_owned(), text.to_vec()));
        }
        // Without foreign key checks nothing cascades, on replicas either. A SET or a SET_VAR hint can switch them on.
        if !are_off || [sql, text].iter().any(|it| has(it, b"foreign_key_checks")) {
            deletes.push(tables_of(state, database, text));
        }
    }
    for keyspace in zoned {
        time_zone::check(executor, &keyspace).await?;
    }
    for (database, text) in calls {
        check_call(executor, database, &text).await?;
    }
    for (keyspace, text) in in_shard {
        check_in_shard(executor, &keyspace, &text).await?;
    }
    for (keyspace, divergence) in written {
        check_divergence(executor, &keyspace, &divergence).await?;
    }
    for tables in deletes {
        check_tables(executor, tables).await?;
    }
    Ok(())
}

/// Refuses a procedure of an unsharded keyspace that may commit or roll back, which only its own server would do.
async fn check_call(executor: &Executor<'_>, database: String, sql: &[u8]) -> Result<(), Failure> {
    let statement = classify(sql, &executor.state.common.lex);
    if statement.kind != Kind::Call || !executor.transaction.has_open_part(executor.state) {
        return Ok(());
    }
    let snapshot = executor.worker.topology.load();
    for name in keyspaces_of(&statement, &database, sql) {
        if snapshot.keyspace(&name).is_some_and(|it| !is_sharded(it)) {
            let programs = Inspector::new(executor.own_account(), &name)?
                .programs()
                .await?;
            if programs
                .reach(&Program::of_statement(sql))
                .uses
                .may_end_transaction
            {
                return Err(RouterError::construct(
                    "a procedure that may commit or roll back, in a transaction on several replica sets; end the transaction before the CALL",
                )
                .into());
            }
        }
    }
    Ok(())
}

/// The ways in which the session's settings could make replicas differ after a statement, each with its keyspace.
fn divergences(state: &State, database: &str, sql: &[u8]) -> Vec<(String, Divergence)> {
    let statement = classify(sql, &state.common.lex);
    let of_write = |table| Divergence::of_write(table, |it| is_set(state, it));
    let mut anywhere = Vec::new();
    if matches!(statement.kind, Kind::Call | Kind::LoadData { .. })
        || statement.traits.contains(Traits::STORED_FUNCTION)
    {
        anywhere = of_write(None);
    }
    if statement.kind == Kind::Call || statement.kind == Kind::Maintenance && has(sql, b"optimize")
    {
        anywhere.push(Divergence::of_any_rebuild());
    }
    let mut found = Vec::new();
    for keyspace in keyspaces_of(&statement, database, sql) {
        found.extend(anywhere.iter().map(|it| (keyspace.clone(), it.clone())));
    }
    if matches!(statement.kind, Kind::Insert | Kind::Replace | Kind::Update) {
        let dialect = (&state.common.lex, state.modes());
        let tables = changed_tables(sql, (database, &state.charset()), dialect);
        for (keyspace, table) in &tables {
            found.extend(
                of_write(Some(table))
                    .into_iter()
                    .map(|it| (keyspace.clone(), it)),
            );
        }
    }
    found
}

/// Replicas compute generated columns and build indexes again, with their own settings.
async fn check_divergence(
    executor: &mut Executor<'_>,
    keyspace: &str,
    divergence: &Divergence,
) -> Result<(), Failure> {
    if executor.worker.topology.load().keyspace(keyspace).is_none() {
        return Ok(());
    }
    let inspector = Inspector::new(executor.own_account(), keyspace)?;
    if inspector.would_diverge(divergence).await? {
        let question = executor.here(divergence.session_query().unwrap_or_default());
        if !executor.result_of(&question).await?.rows.is_empty() {
            return Err(divergence_error(divergence));
        }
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
