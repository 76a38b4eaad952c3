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

#[derive(Debug, Default)]
pub struct Alters(Mutex<SwitchedTables>);

#[derive(Debug, Default)]
struct SwitchedTables {
    /// The routing version of each table's last online ALTER, by keyspace and table. An empty name means all tables.
    switched: BTreeMap<(String, String), RoutingVersion>,
    held_since: BTreeMap<(String, String), Instant>,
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
        for keyspace in &now.keyspaces {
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

    /// The tables that an online ALTER may swap at any moment, even though transactions are open.
    pub fn imminent(&self) -> Vec<(String, String)> {
        let known = self.lock();
        let due = known.held_since.iter().filter(|it| it.1.elapsed() >= GRACE);
        due.map(|it| it.0.clone()).collect()
    }
}
