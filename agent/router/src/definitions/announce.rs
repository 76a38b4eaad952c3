//! Makes sure that no router uses the definitions from before a DDL statement, once its client has the answer.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use tokio::time::sleep;
use vt_proto::definition_version::{self, LEASE};
use vt_proto::layouts::{ROUTER_ATTRIBUTE, RouterTag};
use vt_proto::topology::Endpoint;
use vt_proto::wire::agent_request::What;
use vt_proto::wire::{AgentRequest, TablesChanged};
use vt_sql::LexOptions;
use vt_sql::ddl::{DdlStatement, ObjectKind, Operation};

use super::Inspector;
use super::facts::literal;
use crate::Shared;
use crate::backend::{Failure, Worker};
use crate::catalog::{TIME_WITHOUT_VERSION, is_sharded};

/// Whether this DDL, which goes to one server unplanned, may change what a router has cached. A dropped table needs no
/// notice: statements for it fail until a CREATE or RENAME, which has one.
pub fn may_outdate(worker: &Worker, sql: &[u8], lex: &LexOptions) -> bool {
    let snapshot = worker.topology.load();
    let has_plans =
        snapshot.replica_sets.len() > 1 || snapshot.keyspaces.iter().any(|it| is_sharded(it));
    has_plans && {
        let ddl = DdlStatement::parse(sql, lex);
        match ddl.operation {
            Operation::Create | Operation::Alter | Operation::Rename => !ddl.is_temporary,
            Operation::Drop => ddl.object != ObjectKind::Table,
            Operation::Truncate | Operation::Other => false,
        }
    }
}

/// Whether a procedure or event of the keyspace, or one that names it, may run DDL. No router would hear of that.
pub async fn may_be_changed_by_programs(inspector: &Inspector<'_>) -> Result<bool, Failure> {
    let schema = literal(inspector.first.schema.as_bytes());
    let sql = format!(
        "SELECT 1 FROM (SELECT routine_schema, routine_definition FROM information_schema.routines WHERE routine_type = 'PROCEDURE' \
         UNION ALL SELECT event_schema, event_definition FROM information_schema.events) AS programs (home, body) \
         WHERE (home = {schema} OR LOCATE(LOWER(CONVERT({schema} USING utf8mb4)), LOWER(CONVERT(body USING utf8mb4)))) \
         AND REGEXP_LIKE(body, '\\\\b(alter|rename|prepare|create(?!\\\\s+temporary))\\\\b', 'i') LIMIT 1"
    );
    Ok(!inspector
        .catalog_at(&inspector.first, sql)
        .await?
        .is_empty())
}

/// Tells all routers of DDL in these keyspaces. If one that uses their primaries does not confirm that, it waits until that
/// router must have seen their new version.
pub async fn announce_ddl(worker: &Worker, shared: &Shared, keyspaces: Vec<String>) {
    shared.notices.add(&keyspaces);
    let snapshot = worker.topology.load();
    let routes = keyspaces.iter().filter_map(|it| snapshot.keyspace(it));
    let sets = routes
        .flat_map(|it| &it.shards)
        .filter_map(|it| snapshot.replica_set(&it.replica_set));
    let primaries = BTreeSet::from_iter(sets.filter_map(|it| Some(&it.primary.as_ref()?.1)));
    let raised = join_all(primaries.into_iter().map(|it| raise_version(worker, it)));
    let (raised, mut told) = tokio::join!(raised, tell_routers(shared, keyspaces));
    told.insert(worker.topology.fence().tag(&snapshot).router);
    let waits = raised.into_iter().map(|it| match it {
        Some((_, users)) if users.is_subset(&told) => None,
        Some((true, _)) => Some(LEASE),
        Some((false, _)) => Some(TIME_WITHOUT_VERSION),
        // The primary is gone, or it is as slow for the others.
        None => Some(LEASE),
    });
    if let Some(wait) = waits.max().flatten() {
        sleep(wait).await;
    }
}

/// Returns whether the version has risen, and the routers that may have read an earlier one lately.
async fn raise_version(worker: &Worker, primary: &Endpoint) -> Option<(bool, BTreeSet<u64>)> {
    let users = format!(
        "SELECT DISTINCT attr_value FROM performance_schema.session_connect_attrs JOIN performance_schema.threads \
         USING (processlist_id) WHERE attr_name = '{ROUTER_ATTRIBUTE}' AND processlist_time <= {}",
        TIME_WITHOUT_VERSION.as_secs() + 1
    );
    let statements = vec![definition_version::raise(), users];
    let [raised, users] =
        <[_; 2]>::try_from(worker.pool.try_each(primary, statements).await?).ok()?;
    let tags = users?
        .into_iter()
        .flatten()
        .filter_map(|it| RouterTag::parse(&it));
    Some((raised.is_some(), tags.map(|it| it.router).collect()))
}

/// Returns the routers that have dropped their definitions.
async fn tell_routers(shared: &Shared, keyspaces: Vec<String>) -> BTreeSet<u64> {
    let Some(others) = &shared.elsewhere else {
        return BTreeSet::new();
    };
    let question = AgentRequest {
        what: Some(What::TablesChanged(TablesChanged { keyspaces })),
        ..AgentRequest::default()
    };
    let answers = others.ask(question).await.unwrap_or_default().answers;
    answers
        .into_iter()
        .filter_map(|it| Some(it.answer?.router))
        .collect()
}
