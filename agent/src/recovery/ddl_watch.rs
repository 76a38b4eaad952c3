//! Notices DDL on the primary, and raises the version of its definitions. Routers do that themselves for what they send,
//! unless they die first.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use vt_proto::definition_version;

use super::Recovery;
use crate::mysqld::admin_conn::{AdminConn, AdminError};

const PERIOD: Duration = Duration::from_secs(1);
/// Temporary tables count as DDL too, and must not make routers read all definitions every second.
const PAUSE_AFTER_RISE: Duration = Duration::from_secs(5);
const STATEMENTS: &str = "create_table alter_table rename_table drop_table create_index drop_index drop_db create_view drop_view \
    create_trigger drop_trigger create_procedure drop_procedure create_function drop_function create_event alter_event";

/// A number that grows with each DDL statement. One that a client has sent as text counts again when it ends.
pub(super) async fn ddl_count(conn: &mut AdminConn) -> Result<u64, AdminError> {
    let names = |prefix: &str| {
        let each = STATEMENTS.split_whitespace();
        Vec::from_iter(each.map(|it| format!("'{prefix}{it}'"))).join(", ")
    };
    let begun = format!(
        "SHOW GLOBAL STATUS WHERE variable_name IN ({})",
        names("Com_")
    );
    let ended = format!(
        "SELECT event_name, count_star FROM performance_schema.events_statements_summary_global_by_event_name \
         WHERE event_name IN ({})",
        names("statement/sql/")
    );
    let mut count = 0;
    for sql in [begun, ended] {
        let rows = conn.rows::<(String, u64)>(&sql).await?;
        count += rows.iter().map(|it| it.1).sum::<u64>();
    }
    Ok(count)
}

struct Watch {
    conn: AdminConn,
    /// The count before the last rise, and the time of that.
    raised: Option<(u64, Instant)>,
}

pub(super) async fn keep(recovery: &Recovery) {
    let mut watch = None;
    loop {
        sleep(PERIOD).await;
        watch = if recovery.is_on_duty() && *recovery.is_ready.borrow() {
            look(recovery, watch)
                .await
                .inspect_err(|error| tracing::debug!(%error, "cannot look for DDL"))
                .ok()
        } else {
            None
        };
    }
}

async fn look(recovery: &Recovery, watch: Option<Watch>) -> Result<Watch, AdminError> {
    let Watch {
        mut conn,
        mut raised,
    } = match watch {
        Some(watch) => watch,
        None => Watch {
            conn: recovery.connect().await?,
            raised: None,
        },
    };
    if raised.is_none_or(|it| it.1.elapsed() >= PAUSE_AFTER_RISE) {
        let count = ddl_count(&mut conn).await?;
        if raised.is_none_or(|it| it.0 != count) {
            conn.execute(&definition_version::raise()).await?;
            raised = Some((count, Instant::now()));
        }
    }
    Ok(Watch { conn, raised })
}
