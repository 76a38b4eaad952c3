//! Refuses the writes of a session with its own time zone, if a table of the server stores values that depend on the zone.
//! Replicas compute those in the last zone that the binary log has named, for whichever keyspace.

use vt_proto::epoch::Revision;
use vt_sql::ddl::ONE_TIME_ZONE;
use vt_sql::{Kind, Statement, Traits};
use vt_wire::error_code::{NOT_SUPPORTED_YET, sql_state};

use crate::backend::Failure;
use crate::definitions::{Inspector, table_with_local_times};
use crate::error::RouterError;
use crate::execute::Executor;
use crate::state::State;

/// The query has a row if the session's clock differs from the server's, now or in another season.
fn is_other_zone() -> String {
    let differs = [0, 4, 8].map(|months| {
        let local = |zone| {
            format!("CONVERT_TZ(UTC_TIMESTAMP() - INTERVAL {months} MONTH, '+00:00', @@{zone})")
        };
        format!("{} <> {}", local("time_zone"), local("GLOBAL.time_zone"))
    });
    format!("SELECT 1 FROM DUAL WHERE {} LIMIT 1", differs.join(" OR "))
}

fn own_zone(state: &State) -> Option<(&[u8], Revision)> {
    let zone = state.common.settings.get(&b"time_zone"[..])?;
    Some((
        zone,
        state.common.account.as_ref()?.snapshot.version.revision,
    ))
}

/// Whether a write of the session needs [`check`]. `names_schemas`: it may write outside the session's database.
#[inline]
pub fn needs_check(state: &State, names_schemas: bool) -> bool {
    own_zone(state).is_some_and(|(zone, revision)| {
        let checked = state.checked_zone.as_ref().filter(|_| !names_schemas);
        !checked.is_some_and(|it| it.0 == zone && it.1 == state.database_name() && it.2 == revision)
    })
}

pub fn may_log_zone(statement: &Statement) -> bool {
    matches!(
        statement.kind,
        Kind::Insert
            | Kind::Replace
            | Kind::Update
            | Kind::Delete
            | Kind::LoadData { .. }
            | Kind::Call
            | Kind::Ddl
    ) || statement.traits.contains(Traits::STORED_FUNCTION)
}

pub async fn check(executor: &mut Executor<'_>, keyspace: &str) -> Result<(), Failure> {
    let Some((zone, revision)) = own_zone(executor.state).map(|it| (it.0.to_vec(), it.1)) else {
        return Ok(());
    };
    let Ok(inspector) = Inspector::new(executor.own_account(), keyspace) else {
        return Ok(());
    };
    let table = table_with_local_times(&inspector).await?;
    if let Some(table) = table
        && !executor
            .result_of(&executor.here(is_other_zone()))
            .await?
            .rows
            .is_empty()
    {
        let message = format!(
            "vitrail: table {table} stores a value that it computes from the local time of a TIMESTAMP, and after a write in this \
             session's time_zone the replicas would compute another. Write in the server's zone, or change that expression to \
             CAST(column AT TIME ZONE '+00:00' AS DATETIME); if all sessions use this zone, give it COMMENT '{ONE_TIME_ZONE}'"
        );
        return Err(RouterError::of_server(
            NOT_SUPPORTED_YET,
            sql_state(NOT_SUPPORTED_YET),
            message,
        )
        .into());
    }
    if keyspace == executor.state.database_name() {
        executor.state.checked_zone = Some((zone, keyspace.to_owned(), revision));
    }
    Ok(())
}
