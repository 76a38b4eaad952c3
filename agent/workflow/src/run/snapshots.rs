//! Finds the transactions that would read the copy of a schema change as it was before it had caught up.
//!
//! After MySQL's own ALTER TABLE they get error 1412, but after a RENAME TABLE InnoDB shows them the old rows. In a
//! sharding, routers end all open transactions instead.

use std::time::Duration;

use super::copier::Copier;
use super::session::{IS_APPLICATION, Session};
use crate::error::Result;
use crate::plan::table::list;

impl Copier {
    /// Those that began before the last change was copied: id, user, and age in seconds.
    pub async fn old_snapshots(&self, helper: &mut Session) -> Result<Vec<[String; 3]>> {
        match self.places.is_sharding() {
            true => Ok(Vec::new()),
            false => {
                self.snapshots(
                    helper,
                    self.complete_since
                        .map(|it| it.elapsed())
                        .unwrap_or_default(),
                )
                .await
            }
        }
    }

    /// The open transactions of at least this age that may have a snapshot, and may use it for the table.
    pub async fn snapshots(&self, helper: &mut Session, age: Duration) -> Result<Vec<[String; 3]>> {
        let homes = list(&self.places.old_homes);
        // Routers do not hold the sessions of other keyspaces, so some are always open. They count if they have used
        // a table, and wait for one here. Routers end the others when they come.
        let arriving = format!(
            "SELECT owner_thread_id FROM performance_schema.metadata_locks WHERE object_type = 'TABLE' GROUP BY owner_thread_id \
             HAVING SUM(lock_status = 'GRANTED') > 0 AND SUM(lock_status = 'PENDING' AND object_schema IN ({homes})) > 0"
        );
        // A prepared XA transaction reads no more, but is shown as active until its session begins another, even after XA COMMIT.
        let sql = format!(
            "SELECT processlist_id, processlist_user, timer_wait DIV 1000000000000 \
             FROM performance_schema.events_transactions_current JOIN performance_schema.threads USING (thread_id) \
             WHERE state = 'ACTIVE' AND NOT xa_state <=> 'PREPARED' AND autocommit = 'NO' \
             AND isolation_level = 'REPEATABLE READ' AND timer_wait DIV 1000000 >= {} AND processlist_user {IS_APPLICATION} \
             AND (COALESCE(processlist_db IN ({homes}), timer_wait > 1000000000000) OR thread_id IN ({arriving})) ORDER BY 3 DESC",
            age.as_micros()
        );
        helper.texts(&sql).await
    }
}
