//! Checks the stored functions that a query in a sharded keyspace calls. The router also checks CREATE FUNCTION, but a
//! function may have been created by `vtctl schema apply`, or by a session that targets one shard.

use std::collections::BTreeSet;
use std::rc::Rc;

use vt_planner::ddl::{called_functions, unusable_functions};
use vt_planner::sharding::{NEUTRAL_SCHEMA, Part, Refusal};
use vt_sql::value::hex;

use super::Executor;
use crate::analysis::Analysis;
use crate::backend::own_account::OwnAccount;
use crate::backend::{Failure, Worker};
use crate::catalog::StatementCatalog;
use crate::state::State;

impl Executor<'_> {
    pub(super) async fn check_functions(
        &mut self,
        catalog: &StatementCatalog,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<(), Failure> {
        let own = self.state.database_name();
        let calls = called_functions(sql, &self.state.common.lex);
        // Allow calls only within the session's keyspace: MySQL looks a function up in the connection's default schema.
        let is_at_home = catalog.home().is_some_and(|it| it.keyspace == own)
            && analysis.schemas.iter().all(|it| it == own);
        if !is_at_home || calls.iter().any(|it| it.1) {
            let what = "stored functions outside the session's keyspace, or qualified with a keyspace name; USE the function's \
                        keyspace, call it by its name alone, and read only tables of that keyspace";
            return Err(Refusal::Construct(what.to_owned()).into());
        }
        let unusable = read_unusable(self.worker, self.state, catalog).await?;
        if let Some((name, _)) = calls.iter().find(|it| unusable.contains(&it.0)) {
            return Err(Refusal::Construct(format!(
                "the stored function {name}, which uses tables or the session's state and would see only one shard; put its expression \
                 into the statement"
            ))
            .into());
        }
        self.context.has_checked_functions = true;
        Ok(())
    }
}

async fn read_unusable(
    worker: &Worker,
    state: &State,
    catalog: &StatementCatalog,
) -> Result<Rc<BTreeSet<String>>, Failure> {
    let known = catalog.unusable_functions().ok_or(Refusal::Confused)?;
    if let Some(known) = known.get() {
        return Ok(Rc::clone(known));
    }
    let shard = catalog.any_shard(state.database_name(), &worker.topology.load());
    let shard = shard.ok_or(Refusal::Confused)?;
    let sql = format!(
        "SELECT routine_name, routine_definition FROM information_schema.routines WHERE routine_type = 'FUNCTION' AND routine_schema = 0x{}",
        hex(shard.schema.as_bytes())
    );
    let rows = OwnAccount::of(worker, state)
        .catalog_rows(&Part::new(shard.set, NEUTRAL_SCHEMA.to_owned(), sql))
        .await?;
    let all = rows.into_iter().filter_map(|row| {
        let [name, body] = <[_; 2]>::try_from(row).ok()?;
        Some((String::from_utf8_lossy(&name?).into_owned(), body))
    });
    Ok(Rc::clone(known.get_or_init(|| {
        Rc::new(unusable_functions(&Vec::from_iter(all)))
    })))
}
