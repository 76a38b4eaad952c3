//! The check that the router makes before a DELETE from several tables, however the client sends it.

use std::collections::BTreeMap;

use crate::analysis::statements_with_text;
use crate::backend::Failure;
use crate::definitions::{Inspector, deleted_tables, may_delete_from_several};
use crate::execute::Executor;
use crate::rights::has;
use crate::state::State;

fn tables_of(state: &State, sql: &[u8]) -> Vec<(String, String)> {
    if !may_delete_from_several(sql, &state.common.lex) {
        return Vec::new();
    }
    let dialect = (&state.common.lex, state.modes());
    deleted_tables(sql, (state.database_name(), &state.charset()), dialect)
}

/// Whether the router must see each execution of this statement, to check it with the foreign keys of that moment.
pub fn watches_delete(state: &State, sql: &[u8]) -> bool {
    tables_of(state, sql).len() > 1
}

/// Checks all statements of a query that the router does not split.
pub async fn check_deletes(executor: &mut Executor<'_>, sql: &[u8]) -> Result<(), Failure> {
    let options = executor.state.common.lex;
    for text in Vec::from_iter(statements_with_text(sql, &options).map(|it| it.1)) {
        check_delete(executor, text).await?;
    }
    Ok(())
}

/// Refuses a DELETE from tables that a cascade connects, which replicas could not apply.
pub async fn check_delete(executor: &mut Executor<'_>, sql: &[u8]) -> Result<(), Failure> {
    // Without foreign key checks nothing cascades, on replicas either. A SET_VAR hint can switch them on.
    let checks = executor.state.setting(b"foreign_key_checks");
    let are_off = checks.is_some_and(|it| it.eq_ignore_ascii_case(b"OFF") || it == b"0");
    if are_off && !has(sql, b"foreign_key_checks") {
        return Ok(());
    }
    let tables = tables_of(executor.state, sql);
    let mut by_keyspace = BTreeMap::<&str, Vec<&str>>::new();
    for (keyspace, table) in &tables {
        by_keyspace.entry(keyspace).or_default().push(table);
    }
    for (keyspace, tables) in by_keyspace {
        if tables.len() > 1 && executor.worker.topology.load().keyspace(keyspace).is_some() {
            let inspector = Inspector::new(executor.own_account(), keyspace)?;
            inspector.check_deletion(&tables).await?;
        }
    }
    Ok(())
}
