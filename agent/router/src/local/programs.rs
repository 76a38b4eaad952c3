//! The statements of a stored program do not pass the router when they run. So it checks them when the program is created,
//! and when a table changes in a way that they depend on.

use vt_sql::ddl::{DdlStatement, decode, settings_of_expressions, settings_of_program};
use vt_sql::{Kind, LexOptions, classify};

use crate::backend::Failure;
use crate::definitions::{Inspector, may_end_keys};
use crate::execute::Executor;
use crate::rights::has;
use crate::state::State;

/// A quick test that is true for all DDL which [`check`] may refuse or prepare.
pub(super) fn may_need_check(sql: &[u8]) -> bool {
    let is_of_setting = || {
        let lex = LexOptions::default();
        !settings_of_program(sql).is_empty()
            || !settings_of_expressions(&DdlStatement::parse(sql, &lex)).is_empty()
    };
    has(sql, b"delete")
        || may_end_keys(sql)
        || has(sql, b"references")
        || has(sql, b"trigger")
        || has(sql, b"drop") && has(sql, b"primary")
        || is_of_setting()
}

fn keyspace_of(state: &State, sql: &[u8]) -> String {
    let text = decode(sql, &state.charset());
    let ddl = DdlStatement::parse(text.as_bytes(), &state.common.lex.for_utf8());
    let named = ddl.names.first().and_then(|it| it.texts().0);
    named.unwrap_or_else(|| state.database_name().to_owned())
}

pub(super) async fn check(executor: &Executor<'_>, sql: &[u8]) -> Result<(), Failure> {
    let state = &*executor.state;
    if classify(sql, &state.common.lex).kind != Kind::Ddl || !may_need_check(sql) {
        return Ok(());
    }
    let keyspace = keyspace_of(state, sql);
    if executor
        .worker
        .topology
        .load()
        .keyspace(&keyspace)
        .is_none()
    {
        return Ok(());
    }
    let inspector = Inspector::new(executor.own_account(), &keyspace)?;
    inspector.check_for_programs(sql, &state.common.lex).await
}
