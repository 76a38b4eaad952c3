//! Finds, names and kills the sessions that keep a switch from locking or closing its tables.

use super::session::{IS_APPLICATION, Session};
use crate::plan::table::{joined, list};

const BLOCKERS_NAMED_MAX: usize = 3;

/// The sessions of applications that have a table of these schemas open, and meet the condition: id, user, and seconds in
/// their present state.
pub fn blockers_query(schemas: &[String], condition: &str) -> String {
    format!(
        "SELECT DISTINCT processlist_id, processlist_user, processlist_time FROM performance_schema.metadata_locks \
         JOIN performance_schema.threads ON thread_id = owner_thread_id \
         WHERE object_type = 'TABLE' AND lock_status = 'GRANTED' AND object_schema IN ({}) AND {condition} \
         AND processlist_user {IS_APPLICATION} ORDER BY 3 DESC",
        list(schemas)
    )
}

pub async fn kill(helper: &mut Session, blockers: &[[String; 3]]) {
    for [connection, user, _] in blockers {
        tracing::warn!(
            connection,
            user,
            "killing a session that blocks a forced switch"
        );
        // An error is ignored: the connection may have ended already.
        let _ = helper.run(&format!("KILL {connection}")).await;
    }
}

pub fn blocked_by(blockers: &[[String; 3]]) -> String {
    if blockers.is_empty() {
        return "the tables could not be locked in time; a backup or a prepared XA transaction may hold them".to_owned();
    }
    format!("the tables are in use by {}", named(blockers))
}

pub fn named(blockers: &[[String; 3]]) -> String {
    let first = blockers.iter().take(BLOCKERS_NAMED_MAX);
    let each =
        first.map(|[id, user, seconds]| format!("connection {id} of user {user} ({seconds} s)"));
    format!("{}; --force kills such sessions", joined(each, ", "))
}
