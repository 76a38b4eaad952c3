//! A model of a primary with one table: its schemas, binary log, table lock, and the copy engine's state table.

use std::collections::{BTreeMap, BTreeSet};

use vt_workflow::{Noted, Places, Side};

pub type Key = u8;
pub const KEYS: Key = 12;
pub const TABLE: &str = "t";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub sharding_key: u8,
    /// A column with a unique key.
    pub unique: u8,
    pub version: u64,
}

pub type Rows = BTreeMap<Key, Row>;

#[derive(Clone, Debug, Default)]
pub struct State {
    pub noted: Noted,
    /// How many transactions of the log have been copied, and the id of the last of them.
    pub position: (usize, u64),
    /// All keys below this one have been copied.
    pub copied_to: Key,
    pub diff: u32,
}

/// An application's transaction: the new row for each key, where `None` deletes the row.
#[derive(Clone, Debug)]
pub struct Write {
    pub id: u64,
    pub rows: BTreeMap<Key, Option<Row>>,
}

#[derive(Debug)]
pub struct Server {
    pub places: Places,
    /// The schemas by name, each with its table's rows if the table exists.
    pub schemas: BTreeMap<String, Option<Rows>>,
    pub state: Option<State>,
    pub log: Vec<Write>,
    /// The log's last transaction awaits a replica's acknowledgement. It is not visible yet; a failover may lose it.
    pub has_unacknowledged: bool,
    pub is_locked: bool,
    /// Until this time, a client's open transaction prevents locking the tables for the cut-over.
    pub blocked_until_ms: u64,
    /// The expected rows: the result of all acknowledged writes.
    pub truth: Rows,
}

pub fn shard_of(row: &Row, shards: usize) -> usize {
    usize::from(row.sharding_key) % shards
}

impl Server {
    pub fn new(places: Places, rows: Rows) -> Self {
        let homes = places.old_homes.iter().enumerate();
        let schemas = homes.map(|(shard, schema)| {
            let mut own = rows.clone();
            own.retain(|_, row| shard_of(row, places.old_homes.len()) == shard);
            (schema.clone(), Some(own))
        });
        Self {
            schemas: schemas.collect(),
            places,
            state: None,
            log: Vec::new(),
            has_unacknowledged: false,
            is_locked: false,
            blocked_until_ms: 0,
            truth: rows,
        }
    }

    pub fn table(&self, schema: &str) -> Option<&Rows> {
        self.schemas.get(schema)?.as_ref()
    }

    pub fn table_mut(&mut self, schema: &str) -> &mut Rows {
        let table = self.schemas.get_mut(schema).and_then(Option::as_mut);
        table.unwrap_or_else(|| panic!("there is no table in {schema}"))
    }

    pub fn side(&self) -> Side {
        let is_parked = |schemas: Vec<String>| self.table(&schemas[0]).is_some();
        match (
            is_parked(self.places.parked_old()),
            is_parked(self.places.parked_new()),
        ) {
            (true, _) => Side::New,
            (false, false) if self.places.is_sharding() => Side::OldBesideShards,
            (false, _) => Side::Old,
        }
    }

    /// The schemas of the tables in use, and of their copies.
    pub fn direction(&self) -> (Vec<String>, Vec<String>) {
        let side = self.side();
        let (old, new) = (self.places.old_schemas(side), self.places.new_schemas(side));
        if side == Side::New {
            (new, old)
        } else {
            (old, new)
        }
    }

    pub fn find(&self, schemas: &[String], key: Key) -> Option<Row> {
        schemas
            .iter()
            .find_map(|it| self.table(it)?.get(&key).copied())
    }

    /// The log position after `count` transactions.
    pub fn position(&self, count: usize) -> (usize, u64) {
        (
            count,
            count
                .checked_sub(1)
                .and_then(|it| self.log.get(it))
                .map_or(0, |it| it.id),
        )
    }

    pub fn acknowledged(&self) -> usize {
        self.log.len() - usize::from(self.has_unacknowledged)
    }

    pub fn changed_keys(&self, from: usize, to: usize) -> BTreeSet<Key> {
        let writes = self.log.get(from..to).unwrap_or_default();
        writes
            .iter()
            .flat_map(|it| it.rows.keys().copied())
            .collect()
    }

    /// Makes the log's last transaction visible in these schemas.
    pub fn acknowledge(&mut self, schemas: &[String]) {
        let Some(write) = self.log.last().cloned() else {
            return;
        };
        self.has_unacknowledged = false;
        for (key, row) in write.rows {
            self.truth.remove(&key);
            self.truth.extend(row.map(|it| (key, it)));
            for (shard, schema) in schemas.iter().enumerate() {
                let table = self.table_mut(schema);
                table.remove(&key);
                table.extend(
                    row.filter(|it| shard_of(it, schemas.len()) == shard)
                        .map(|it| (key, it)),
                );
            }
        }
    }

    /// Executes the RENAME TABLE with which the production copy engine swaps the old and new tables.
    pub fn rename(&mut self) {
        let tables = |homes: &[String]| vec![vec![TABLE.to_owned()]; homes.len()];
        let (old, new) = (&self.places.old_homes, &self.places.new_homes);
        let sql = self
            .places
            .switch(self.side(), [&tables(old), &tables(new)], str::to_owned);
        let schemas = Vec::from_iter(sql.split('`').skip(1).step_by(4));
        for pair in schemas.chunks(2) {
            let table = self.schemas.get_mut(pair[0]).and_then(Option::take);
            let place = self
                .schemas
                .get_mut(pair[1])
                .filter(|it| it.is_none() && table.is_some());
            *place.unwrap_or_else(|| panic!("{sql} fails at {pair:?}")) = table;
        }
    }
}
