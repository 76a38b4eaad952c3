//! ALTER VSCHEMA: the leading coordinator changes the vschema, and the statement returns once this router has received
//! the change.

use vt_interpreter::Changes;
use vt_planner::ddl::lookup_table;
use vt_planner::sharding::Refusal;
use vt_proto::routing::RoutingSnapshot;
use vt_sql::LexOptions;
use vt_vschema::{AlterVschema, CompiledKeyspace, Keyspace, VschemaChange, limits};

use crate::admission::Admission;
use crate::backend::{Failure, Worker};
use crate::catalog::is_sharded;
use crate::definitions::{Inspector, send_change};
use crate::error::RouterError;

use crate::execute::{Executor, check_name_charset, run_own_ddl};
use crate::rights;
use crate::state::{Database, State};
use crate::users::Needs;

/// Runs ALTER VSCHEMA.
pub async fn alter_vschema(
    executor: &mut Executor<'_>,
    change: &AlterVschema,
    sql: &[u8],
) -> Result<Changes, Failure> {
    let (worker, state) = (executor.worker, &*executor.state);
    check_name_charset(state, sql)?;
    let own = match state.database() {
        Some(Database::Keyspace { name, .. }) => Some(name.clone()),
        _ => None,
    };
    let keyspace = change.keyspace.clone().or(own);
    let keyspace = keyspace.ok_or(RouterError::NoDatabase)?;
    limits::check_statement(sql).map_err(|error| RouterError::VschemaUnchanged {
        keyspace: keyspace.clone(),
        reason: error.to_string(),
    })?;
    Admission::new(worker, state).check_rights(Needs::DDL, std::slice::from_ref(&keyspace), sql)?;
    let statement = String::from_utf8_lossy(sql).into_owned();
    check_targets(worker, state, &statement, &keyspace)?;
    if let Some((before, after)) = vschemas(worker, change, &keyspace) {
        let inspector = Inspector::new(executor.own_account(), &keyspace)?;
        inspector.check_vschema(&before, &after).await?;
        if let Some((table, vindex)) = change.change.own_lookup() {
            let owner = inspector.facts(table.as_bytes()).await?;
            let mut vindexes = after
                .table(table.as_bytes())
                .into_iter()
                .flat_map(|it| &it.vindexes);
            let Some(create) = vindexes
                .find(|it| it.name == vindex)
                .and_then(|it| lookup_table(&keyspace, &owner, it))
            else {
                let reason = format!(
                    "the lookup table of {vindex} takes its column types from {table}; create {table} first"
                );
                return Err(Refusal::Definition(reason).into());
            };
            run_own_ddl(executor, &create).await?;
        }
    }
    let user = &executor.state.user;
    send_change(worker, executor.shared, user, &keyspace, &statement).await?;
    Ok(Changes::default())
}

/// The vschema before and after the change. None: the keyspace is not sharded, or the coordinator will refuse the change.
fn vschemas(
    worker: &Worker,
    change: &AlterVschema,
    keyspace: &str,
) -> Option<(CompiledKeyspace, CompiledKeyspace)> {
    let snapshot = worker.topology.load();
    let before = Keyspace::parse(snapshot.keyspace(keyspace)?.vschema.as_deref()?)
        .ok()?
        .document;
    let after = change.apply(keyspace, &before).ok()?;
    Some((before.compile().ok()?, after.compile().ok()?))
}

/// Requires read and write rights on a lookup or sequence table, as all the keyspace's users gain access to it.
fn check_targets(
    worker: &Worker,
    state: &State,
    statement: &str,
    keyspace: &str,
) -> Result<(), RouterError> {
    // Parse as the coordinator will, without the session's sql_mode and charset. It refuses what fails to parse.
    let parsed = AlterVschema::parse(statement.as_bytes(), &LexOptions::default());
    let Ok(Some(AlterVschema { change, .. })) = parsed else {
        return Ok(());
    };
    let dropped = || RouterError::UserDropped(state.user.clone());
    let user = state.known_user().ok_or_else(dropped)?;
    let mut named = targets(&change, &worker.topology.load());
    named.retain(|it| it != keyspace);
    if named.is_empty() {
        return Ok(());
    }
    rights::check(user, Needs::READ_AND_WRITE, None, &named, b"")
}

/// The keyspaces that may hold the lookup table or sequence that a statement defines.
fn targets(change: &VschemaChange, snapshot: &RoutingSnapshot) -> Vec<String> {
    let unsharded = snapshot.keyspaces.iter().filter(|it| !is_sharded(it));
    change.opened_keyspaces(unsharded.map(|it| it.name.to_string()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use vt_proto::routing::KeyspaceRoute;

    use super::*;

    #[test]
    fn a_vschemas_dependencies_include_the_keyspaces_of_its_lookup_tables_and_sequences() {
        let unsharded = |name: &str| {
            Arc::new(KeyspaceRoute {
                name: name.parse().unwrap(),
                shards: Vec::new(),
                vschema: None,
                routing_rules: None,
                last_switch: None,
                online_ddl: false,
                is_changing_columns: false,
                transaction_mode: None,
                handovers: Vec::new(),
                layouts: Vec::new(),
                workflows: Vec::new(),
            })
        };
        let snapshot = RoutingSnapshot {
            keyspaces: vec![unsharded("ids"), unsharded("payroll")],
            ..RoutingSnapshot::default()
        };
        for (text, expected) in [
            ("ON t ADD VINDEX hash(id) USING hash", ""),
            ("ON t ADD VINDEX l(name)", ""),
            (
                "ON t ADD VINDEX l(name) USING lookup WITH table=staff, from=name, to=pin",
                "",
            ),
            (
                "ON t ADD VINDEX l(name) USING lookup WITH table=`payroll.staff`, from=name, to=pin",
                "payroll",
            ),
            (
                "CREATE VINDEX l USING lookup WITH table=`payroll.staff`, from=name, to=pin",
                "payroll",
            ),
            ("ON t ADD AUTO_INCREMENT id USING ids.numbers", "ids"),
            ("ON t ADD AUTO_INCREMENT id USING numbers", "ids payroll"),
        ] {
            let sql = format!("ALTER VSCHEMA {text}");
            let parsed = AlterVschema::parse(sql.as_bytes(), &LexOptions::default());
            let change = parsed.unwrap().unwrap().change;
            assert_eq!(targets(&change, &snapshot).join(" "), expected, "{text}");
        }
    }
}
