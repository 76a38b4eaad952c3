//! Finds transactions whose snapshots would show the new table of a schema change before it had caught up.
//!
//! After MySQL's own ALTER TABLE they get error 1412, but after RENAME TABLE InnoDB shows them outdated rows. Routers
//! end such a transaction when it uses the table, so the engine only has to find those already past a router.

use std::time::{Duration, Instant};

use super::copier::Copier;
use crate::error::Result;
use crate::frame::session::{IS_APPLICATION, Session};
use crate::plan::table::list;

impl Copier {
    /// Lists the transactions that wait for the altered table and began before its last change was copied: id, user,
    /// and age in seconds. Before the first switch, also those that began during the initial copy, which may be dumps.
    pub async fn old_snapshots(&self, helper: &mut Session) -> Result<Vec<[String; 3]>> {
        if self.places.is_sharding() {
            return Ok(Vec::new());
        }
        let age = |since: Option<Instant>| since.map(|it| it.elapsed()).unwrap_or_default();
        let idle_age = if self.state.switch_gtid.is_empty() {
            age(self.filled_since)
        } else {
            Duration::MAX
        };
        self.transactions(helper, age(self.complete_since), idle_age)
            .await
    }

    /// Lists the open transactions, at least `age` old, that may read the altered table from an old snapshot.
    pub async fn snapshots(&self, helper: &mut Session, age: Duration) -> Result<Vec<[String; 3]>> {
        self.transactions(helper, age, age).await
    }

    /// `idle_age` is the minimum age for transactions that are not waiting for a table of the keyspace.
    async fn transactions(
        &self,
        helper: &mut Session,
        age: Duration,
        idle_age: Duration,
    ) -> Result<Vec<[String; 3]>> {
        let (homes, idle_age) = (list(&self.places.old_homes), idle_age.as_micros());
        let locks = "SELECT owner_thread_id FROM performance_schema.metadata_locks WHERE object_type = 'TABLE' AND lock_status";
        // Routers do not pause sessions of other keyspaces, so those count only if they have already used a table.
        let arriving = format!(
            "thread_id IN ({locks} = 'PENDING' AND object_schema IN ({homes})) AND (processlist_db IN ({homes}) OR thread_id IN ({locks} = 'GRANTED'))"
        );
        // Leave out prepared XA transactions: they read nothing more, but MySQL shows them as active, even after XA
        // COMMIT, until their session begins another transaction.
        let sql = format!(
            "SELECT processlist_id, processlist_user, timer_wait DIV 1000000000000 \
             FROM performance_schema.events_transactions_current JOIN performance_schema.threads USING (thread_id) \
             WHERE state = 'ACTIVE' AND NOT xa_state <=> 'PREPARED' AND autocommit = 'NO' \
             AND isolation_level = 'REPEATABLE READ' AND timer_wait DIV 1000000 >= {} AND processlist_user {IS_APPLICATION} \
             AND (COALESCE(processlist_db IN ({homes}), timer_wait > 1000000000000) AND timer_wait DIV 1000000 >= {idle_age} OR {arriving}) ORDER BY 3 DESC",
            age.as_micros()
        );
        helper.texts(&sql).await
    }
}
