//! When MySQL copies a table for an ALTER, it moves each TIMESTAMP of the second of two hours with one local time into the
//! first. Such an ALTER is refused.

use vt_planner::ddl::Changes;
use vt_planner::sharding::may_change_offset;
use vt_sql::ddl::TableChange;

use crate::backend::Failure;
use crate::definitions::Inspector;
use crate::error::RouterError;
use crate::execute::Executor;

/// `change` is the statement, which alters a permanent table of `keyspace`.
pub(super) async fn check(
    executor: &mut Executor<'_>,
    keyspace: &str,
    change: &TableChange,
    sql: &[u8],
) -> Result<(), Failure> {
    let changes = Changes::read(sql, &executor.state.common.lex);
    if change.allows_writes || !changes.may_copy_rows() {
        return Ok(());
    }
    let zone = executor.here(format!(
        "SELECT CAST(@@time_zone AS BINARY) FROM DUAL WHERE {} LIMIT 1",
        may_change_offset("SESSION")
    ));
    let Some(zone) = executor
        .result_of(&zone)
        .await?
        .rows
        .into_iter()
        .flatten()
        .flatten()
        .next()
    else {
        return Ok(());
    };
    let inspector = Inspector::new(executor.own_account(), keyspace)?;
    match inspector.moved_timestamp(change.table.as_bytes(), &zone).await? {
        None => Ok(()),
        Some(column) => Err(RouterError::of_server(
            vt_wire::error_code::NOT_SUPPORTED_YET,
            b"42000",
            format!(
                "vitrail: in this time zone, MySQL may move values of {}.{column} by an hour while it alters the table; send \
                 SET time_zone = '+00:00' first, or use `vtctl schema apply`",
                change.table
            ),
        )
        .into()),
    }
}
