//! Remembers which tables an online ALTER has swapped, because routing snapshots list a table only during the swap.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot, RoutingVersion};

/// Beyond this many remembered tables, an online ALTER's cut-over is recorded for the whole keyspace.
const TABLES_MAX: usize = 4_096;
/// A little less than the time that the copy engine gives open transactions before it locks the table.
const GRACE: Duration = Duration::from_millis(250);
/// How long after a switch a lagging replica may still be in the middle of it.
const REPLICA_DELAY_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct Alters(Mutex<SwitchedTables>);

#[derive(Debug, Default)]
struct SwitchedTables {
    /// The routing version of each table's last online ALTER, by keyspace and table. An empty name means all tables.
    switched: BTreeMap<(String, String), RoutingVersion>,
    held_since: BTreeMap<(String, String), Instant>,
    /// The tables that have another name during their switch, each with the time at which its workflow's route ended.
    hidden: BTreeMap<(String, String), Option<Instant>>,
}

fn switching(keyspace: &KeyspaceRoute) -> impl Iterator<Item = (String, String)> {
    let all = keyspace.workflows.iter();
    let held = all.filter(|it| it.holds && !it.table.is_empty() && it.table_switches.is_none());
    held.map(|it| (keyspace.name.to_string(), it.table.clone()))
}

impl Alters {
    fn lock(&self) -> MutexGuard<'_, SwitchedTables> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note(&self, before: &RoutingSnapshot, now: &RoutingSnapshot) {
        let (mut known, mut held_since) = (self.lock(), BTreeMap::new());
        known.switched.retain(|it, _| now.keyspace(&it.0).is_some());
        known.hidden.retain(|_, ended| {
            ended.get_or_insert_with(Instant::now).elapsed() < REPLICA_DELAY_MAX
        });
        for keyspace in &now.keyspaces {
            for route in keyspace.workflows.iter().filter(|it| it.hides_table) {
                let table = (keyspace.name.to_string(), route.table.clone());
                known.hidden.insert(table, None);
            }
            for table in switching(keyspace) {
                let since = known.held_since.get(&table).copied();
                held_since.insert(table, since.unwrap_or_else(Instant::now));
            }
            let old = before.keyspace(keyspace.name.as_str());
            if let Some(old) = old.filter(|it| {
                keyspace.last_switch.is_some() && it.last_switch != keyspace.last_switch
            }) {
                let mut tables = Vec::from_iter(switching(old));
                if tables.is_empty() || known.switched.len() >= TABLES_MAX {
                    tables = vec![(keyspace.name.to_string(), String::new())];
                }
                known
                    .switched
                    .extend(tables.into_iter().map(|it| (it, now.version)));
            }
        }
        known.held_since = held_since;
    }

    /// The (keyspace, table) pairs that an online ALTER swapped between the two routing snapshots.
    pub fn between(
        &self,
        before: &RoutingSnapshot,
        now: &RoutingSnapshot,
    ) -> Vec<(String, String)> {
        let known = self.lock();
        let newer = known
            .switched
            .iter()
            .filter(|it| *it.1 > before.version && now.version > before.version);
        newer.map(|it| it.0.clone()).collect()
    }

    /// The (keyspace, table) pairs that a primary, or a replica, may lack for a moment because of a switch.
    pub fn hidden(&self, is_replica: bool) -> Vec<(String, String)> {
        let known = self.lock();
        let is_due = |ended: &Option<Instant>| {
            ended.is_none_or(|it| is_replica && it.elapsed() < REPLICA_DELAY_MAX)
        };
        let due = known.hidden.iter().filter(|it| is_due(it.1));
        due.map(|it| it.0.clone()).collect()
    }

    /// The tables that an online ALTER may swap at any moment, even though transactions are open.
    pub fn imminent(&self) -> Vec<(String, String)> {
        let known = self.lock();
        let due = known.held_since.iter().filter(|it| it.1.elapsed() >= GRACE);
        due.map(|it| it.0.clone()).collect()
    }
}
