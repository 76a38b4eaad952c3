//! CREATE and ALTER EVENT. Replicas forget whether an event is enabled, so the primary's agent records that for the next
//! primary. The client gets its OK only then.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use vt_planner::sharding::Part;
use vt_proto::routing::ShardRoute;
use vt_sql::ddl::{DdlStatement, ObjectKind, Operation};
use vt_sql::value::string;

use super::LocalReply;
use crate::backend::Failure;
use crate::backend::own_account::if_table_exists;
use crate::error::RouterError;
use crate::execute::{Executor, run_yielding};
use crate::state::State;

const RECORD_TIME_MAX: Duration = Duration::from_secs(10);
/// MySQL's ER_TABLEACCESS_DENIED_ERROR.
const TABLE_DENIED: u16 = 1142;
const POLL: Duration = Duration::from_millis(50);

/// The keyspace of a statement that enables or disables an event. A new event needs no record to be enabled.
pub(super) fn keyspace_of(state: &State, sql: &[u8]) -> Option<String> {
    let ddl = DdlStatement::parse(sql, &state.common.lex);
    let words = match (ddl.operation, ddl.object) {
        (Operation::Create, ObjectKind::Event) => "DISABLE",
        (Operation::Alter, ObjectKind::Event) => "DISABLE ENABLE RENAME",
        _ => return None,
    };
    ddl.words().find(words)?;
    let (schema, _) = ddl.names.first()?.texts();
    Some(schema.unwrap_or_else(|| state.database_name().to_owned()))
}

/// `None` if the statement is none of these.
pub(super) async fn answer(
    executor: &mut Executor<'_>,
    sql: &[u8],
) -> Result<Option<LocalReply>, Failure> {
    let before = executor.worker.topology.load();
    let name = keyspace_of(executor.state, sql).filter(|_| executor.state.broken.is_none());
    let Some(keyspace) = name.and_then(|it| before.keyspace(&it)) else {
        return Ok(None);
    };
    let Some(home) = keyspace.shards.first() else {
        return Ok(None);
    };
    let reply = run_yielding(executor, keyspace.name.as_str(), sql).await?;
    let begun = Instant::now();
    while !is_recorded(executor, home).await? && begun.elapsed() < RECORD_TIME_MAX {
        sleep(POLL).await;
    }
    let epochs = [&before, &executor.worker.topology.load()]
        .map(|it| it.replica_set(&home.replica_set).map(|it| it.epoch));
    if begun.elapsed() >= RECORD_TIME_MAX || epochs[0] != epochs[1] {
        return Err(RouterError::Keyspace {
            keyspace: keyspace.name.to_string(),
            reason: "the event may not keep its status on another primary: send ALTER EVENT with ENABLE or DISABLE again".to_owned(),
        }
        .into());
    }
    Ok(Some(reply.into()))
}

async fn is_recorded(executor: &Executor<'_>, home: &ShardRoute) -> Result<bool, Failure> {
    let sql = format!(
        "SELECT 1 FROM information_schema.events e LEFT JOIN vitrail.events r ON r.schema_name = e.event_schema AND r.name = e.event_name \
         WHERE e.event_schema = {} AND e.status IN ('ENABLED', 'DISABLED') AND (e.status = 'ENABLED') <> IFNULL(r.is_enabled, TRUE) LIMIT 1",
        string("utf8mb4", home.schema.as_bytes())
    );
    let set = executor.worker.catalog.number(&home.replica_set);
    let part = Part::new(set, home.schema.clone(), sql);
    match if_table_exists(executor.own_account().catalog_rows(&part).await) {
        // The agent of the release before does not let routers read the records.
        Err(Failure::Answer(error)) if error.code() == TABLE_DENIED => Ok(true),
        differing => Ok(differing?.is_some_and(|it| it.is_empty())),
    }
}
