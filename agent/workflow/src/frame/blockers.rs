//! Finds, names and kills the sessions that keep a switch from locking or closing its tables.

use super::session::{IS_APPLICATION, Session};
use crate::plan::table::{joined, list};

const BLOCKERS_NAMED_MAX: usize = 3;

/// For a row of `performance_schema.threads`: how long its session has been idle, or in its statement.
///
/// `processlist_time` counts from the session's `SET timestamp`, so it serves only where statements are not timed. The
/// timers count picoseconds and wrap after 213 days. The added minute allows for statements that began after this query.
pub const SECONDS_IN_STATE: &str = "CAST(GREATEST(0, COALESCE((SELECT MIN(\
     (POW(2, 64) + 60e12 + own.timer_start - IF(s.end_event_id IS NULL, s.timer_start, s.timer_end)) % POW(2, 64)) DIV 1e12 - 60 \
     FROM performance_schema.events_statements_current own, performance_schema.events_statements_current s \
     WHERE own.thread_id = PS_CURRENT_THREAD_ID() AND s.thread_id = threads.thread_id AND s.nesting_event_level = 0), \
     processlist_time, 0)) AS UNSIGNED)";

/// The sessions of applications that have a table of these schemas open, and meet the condition: id, user, and seconds in
/// their present state.
pub fn blockers_query(schemas: &[String], condition: &str) -> String {
    format!(
        "SELECT DISTINCT processlist_id, processlist_user, {SECONDS_IN_STATE} FROM performance_schema.metadata_locks \
         JOIN performance_schema.threads ON thread_id = owner_thread_id \
         WHERE object_type = 'TABLE' AND lock_status = 'GRANTED' AND object_schema IN ({}) AND {condition} \
         AND processlist_user {IS_APPLICATION} ORDER BY 3 DESC",
        list(schemas)
    )
}

pub async fn kill(helper: &mut Session, blockers: &[[String; 3]]) {
    for [connection, user, _] in blockers {
        tracing::warn!(connection, user, "killing a session that blocks a switch");
        // An error is ignored: the connection may have ended already.
        let _ = helper.run(&format!("KILL {connection}")).await;
    }
}

pub fn blocked_by(blockers: &[[String; 3]]) -> String {
    if blockers.is_empty() {
        return "the tables could not be locked in time; the server may be overloaded, or a backup or a prepared XA transaction may hold them".to_owned();
    }
    format!("the tables are in use by {}", named(blockers))
}

pub fn named(blockers: &[[String; 3]]) -> String {
    let first = blockers.iter().take(BLOCKERS_NAMED_MAX);
    let each =
        first.map(|[id, user, seconds]| format!("connection {id} of user {user} ({seconds} s)"));
    format!("{}; --force kills such sessions", joined(each, ", "))
}
