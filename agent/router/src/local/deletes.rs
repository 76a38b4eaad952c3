//! The check that the router makes before a DELETE from several tables, however the client sends it.

use std::collections::BTreeMap;

use vt_sql::{Kind, LexOptions, Statement};

use crate::analysis::prepare::{Source, source};
use crate::backend::Failure;
use crate::definitions::{Inspector, deleted_tables, may_delete_from_several};
use crate::execute::Executor;

/// The text of the DELETE that a statement is or prepares, if that may name several tables.
pub fn joined_delete(statement: &Statement, sql: &[u8], options: &LexOptions) -> Option<Vec<u8>> {
    let checked = |text: &[u8]| may_delete_from_several(text, options).then(|| text.to_vec());
    match statement.kind {
        Kind::Delete => checked(sql),
        Kind::Prepare { .. } => match source(statement, sql, options)? {
            Source::Text(text) => checked(&text),
            Source::Variable(_) => None,
        },
        _ => None,
    }
}

/// Refuses a DELETE from tables that a cascade connects, which replicas could not apply.
pub async fn check_delete(executor: &mut Executor<'_>, sql: &[u8]) -> Result<(), Failure> {
    let state = &executor.state;
    // Without foreign key checks nothing cascades, on replicas either.
    let checks = state.setting(b"foreign_key_checks");
    if checks.is_some_and(|it| it.eq_ignore_ascii_case(b"OFF") || it.eq_ignore_ascii_case(b"0")) {
        return Ok(());
    }
    let dialect = (&state.common.lex, state.modes());
    let tables = deleted_tables(sql, (state.database_name(), &state.charset()), dialect);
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
