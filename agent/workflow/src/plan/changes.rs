//! Reads the binary log for the keys of changed rows, and for events that invalidate a copy: DDL on its tables, and
//! writes to it by anybody but the engine.

use std::collections::BTreeMap;

use vt_planner::sharding::COUNTER_TABLE;
use vt_proto::gtid::{GtidSet, GtidSource};
use vt_proto::workflow::Mark;
use vt_sql::{Kind, ddl::NameCase};
use vt_wire::Malformed;
use vt_wire::binlog::rows::{Rows, TableMap, is_xa_prepare};
use vt_wire::binlog::stream::{Event, StreamReader};

use super::flow::Flow;
use super::key::RowKey;
use super::logged::Logged;
use super::places::Places;
use super::table::Name;
use crate::error::{Error, Result};

/// The event type of a LOAD DATA that is logged as a statement, and the offset of the type in an event.
const EXECUTE_LOAD_QUERY: u8 = 18;
const TYPE_OFFSET: usize = 4;

fn logged_as_statement(gtid: &GtidSet) -> Error {
    Error::Stop(format!(
        "transaction {gtid} was logged with binlog_format = STATEMENT, so the binary log lacks the rows that it changed: cancel or complete the workflow"
    ))
}

/// A set of changed row keys, each with its flow's number. If the target has extra columns, a key whose row was deleted
/// or replaced is also stored under `flow + number of flows`, so that a new row does not inherit them.
pub trait KeySet: Sized {
    fn empty(&self) -> Self;
    fn is_empty(&self) -> bool;
    fn add(&mut self, flow: usize, key: RowKey) -> Result<()>;
    fn append(&mut self, other: Self) -> Result<()>;
}

#[derive(Debug)]
struct Transaction<K> {
    gtid: GtidSet,
    /// Whether this is the engine's own transaction, which begins by changing its state table. Under LOCK TABLES, table
    /// maps for all locked tables come first, so only row events show who wrote where.
    is_own: bool,
    has_rows: bool,
    /// The copy's target tables that have a table map event in this transaction, by table id.
    targets: BTreeMap<u64, Name>,
    /// The source tables, by their ids in this transaction, each with its flow.
    tables: BTreeMap<u64, (usize, TableMap)>,
    /// The XID and the keys of an XA transaction.
    xa: Option<(Vec<u8>, K)>,
}

#[derive(Debug)]
pub struct Changes<K> {
    /// The rows to copy again.
    pub keys: K,
    /// The GTIDs of all completely read transactions, and of all before the start position.
    pub seen: GtidSet,
    /// The GTID of the workflow's last switch among the transactions in `seen`.
    pub switch: Option<GtidSet>,
    /// The GTID and keys of prepared transactions, by XID. Rows are logged at XA PREPARE but visible only at XA COMMIT.
    prepared: BTreeMap<Vec<u8>, (GtidSet, K)>,
    open: Option<Transaction<K>>,
    reader: StreamReader,
    places: Places,
    /// The flow of each source table. None for a target. Names are as in [`Name::key`].
    tables: BTreeMap<Name, Option<usize>>,
    case: NameCase,
}

impl<K: KeySet> Changes<K> {
    pub fn new(places: &Places, flows: &[Flow], case: NameCase, seen: GtidSet, keys: K) -> Self {
        let mut tables = BTreeMap::new();
        for (number, flow) in flows.iter().enumerate() {
            tables.extend(flow.sources.iter().map(|it| (it.key(case), Some(number))));
            tables.extend(flow.targets.iter().map(|it| (it.key(case), None)));
        }
        Self {
            keys,
            seen,
            switch: None,
            prepared: BTreeMap::new(),
            open: None,
            reader: StreamReader::default(),
            places: places.clone(),
            tables,
            case,
        }
    }

    pub fn is_inside(&self) -> bool {
        self.open.is_some()
    }

    /// The GTIDs that need not be read again once `keys` have been copied.
    pub fn position(&self) -> GtidSet {
        let open = self.prepared.values();
        open.fold(self.seen.clone(), |position, (gtid, _)| {
            position.subtract(gtid)
        })
    }

    pub fn take(&mut self, event: &[u8], flows: &[Flow]) -> Result<()> {
        match self.reader.take(event)? {
            Event::Begin(begin) => {
                let tag = String::from_utf8_lossy(&begin.id.tag);
                let source = GtidSource::from_bytes(begin.id.sid, &tag);
                let mut gtid = GtidSet::new();
                gtid.add(
                    source.map_err(|_| Malformed("GTID with an invalid tag"))?,
                    begin.id.gno,
                    begin.id.gno,
                );
                self.open = Some(Transaction {
                    gtid,
                    is_own: false,
                    has_rows: false,
                    targets: BTreeMap::new(),
                    tables: BTreeMap::new(),
                    xa: None,
                });
            }
            Event::Table { schema, table } => self.table(schema, table, event)?,
            Event::Statement { schemas, text } => {
                self.statement(&schemas, &Logged::new(event, text))?
            }
            Event::Inside => self.rows(event, flows)?,
            Event::Format | Event::Heartbeat | Event::Between => {}
        }
        let is_whole = !self.reader.is_inside();
        if let Some(whole) = self.open.take_if(|_| is_whole) {
            self.seen = self.seen.union(&whole.gtid);
            match whole.xa.filter(|(_, keys)| !keys.is_empty()) {
                Some((xid, keys)) if is_xa_prepare(event) => {
                    drop(self.prepared.insert(xid, (whole.gtid, keys)))
                }
                Some((_, keys)) => self.keys.append(keys)?,
                None => {}
            }
        }
        Ok(())
    }

    fn table(&mut self, schema: &[u8], table: &[u8], event: &[u8]) -> Result<()> {
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        open.is_own |= !open.has_rows && schema == self.places.control().as_bytes();
        if open.is_own {
            return Ok(());
        }
        let name = Name::new(
            &String::from_utf8_lossy(schema),
            &String::from_utf8_lossy(table),
        );
        let Some(flow) = self.tables.get(&name.key(self.case)) else {
            return Ok(());
        };
        let map = TableMap::parse(event, self.reader.has_checksums())?;
        match flow {
            Some(flow) => drop(open.tables.insert(map.id, (*flow, map))),
            None => drop(open.targets.insert(map.id, name)),
        }
        Ok(())
    }

    fn rows(&mut self, event: &[u8], flows: &[Flow]) -> Result<()> {
        if let (Some(&EXECUTE_LOAD_QUERY), Some(open)) = (event.get(TYPE_OFFSET), &self.open) {
            return Err(logged_as_statement(&open.gtid));
        }
        let Some(rows) = Rows::parse(event, self.reader.has_checksums())? else {
            return Ok(());
        };
        let Some(open) = self.open.as_mut().filter(|it| !it.is_own) else {
            return Ok(());
        };
        open.has_rows = true;
        if let Some(name) = open.targets.get(&rows.table_id) {
            return Err(Error::Stop(format!(
                "transaction {} wrote to {name}, which is the workflow's copy: cancel or complete the workflow",
                open.gtid
            )));
        }
        let Some((flow, map)) = open.tables.get(&rows.table_id) else {
            return Ok(());
        };
        let keys = open.xa.as_mut().map_or(&mut self.keys, |(_, keys)| keys);
        let (own, is_update, mut before) = (&flows[*flow], rows.is_update, None);
        rows.each_image(map, |image| {
            let key = own.source_key.of_image(image, own.utc_offset())?;
            if !own.extra().is_empty() {
                let replaced = match before.take() {
                    Some(before) => (before != key).then_some(before),
                    None if is_update => {
                        before = Some(key.clone());
                        None
                    }
                    None => Some(key.clone()),
                };
                if let Some(key) = replaced {
                    keys.add(flows.len() + flow, key)?;
                }
            }
            keys.add(*flow, key)
        })
    }

    fn statement(&mut self, schemas: &[&[u8]], logged: &Logged<'_>) -> Result<()> {
        let text = logged.text;
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        if let Some(xid) = text.strip_prefix(b"XA START ") {
            open.xa = Some((xid.to_vec(), self.keys.empty()));
        } else if let Some(xid) = text.strip_prefix(b"XA COMMIT ") {
            if let Some((_, keys)) = self.prepared.remove(xid) {
                self.keys.append(keys)?;
            }
        } else if let Some(xid) = text.strip_prefix(b"XA ROLLBACK ") {
            self.prepared.remove(xid);
        } else if let Some((_, mark)) = Mark::of(text).filter(|it| it.0 == self.places.id) {
            if mark != Mark::Internal {
                self.switch = Some(open.gtid.clone());
            }
        } else if text != b"BEGIN" && !logged.is_harmless() {
            let gtid = open.gtid.clone();
            if self.may_change_rows(schemas, logged) {
                return Err(logged_as_statement(&gtid));
            }
            if let Some(table) = self.changed_table(schemas, logged) {
                return Err(Error::TableChanged(format!(
                    "DDL in transaction {gtid} changed table {table}, so its copy no longer matches: cancel or complete the workflow"
                )));
            }
        }
        Ok(())
    }

    /// Whether a logged statement may change rows of the copied tables. Only its schemas are checked, because a view,
    /// trigger or function can change a table that the statement does not name.
    fn may_change_rows(&self, schemas: &[&[u8]], logged: &Logged<'_>) -> bool {
        let is_ours = |schema: &&[u8]| {
            let schema = self.case.key(&String::from_utf8_lossy(schema));
            self.tables.keys().any(|it| it.schema == schema)
        };
        schemas.iter().any(is_ours)
            && matches!(
                logged.kind(),
                Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete | Kind::Select
            )
    }

    /// A table of the workflow that the statement changes. While a keyspace is being sharded, a new table counts too.
    fn changed_table(&self, schemas: &[&[u8]], logged: &Logged<'_>) -> Option<String> {
        let same = |name: &str, written: &str| self.case.may_mean(written, name);
        let is_ours = |schema: &str, table: &str| {
            let mut homes = self.places.old_homes.iter().chain(&self.places.new_homes);
            let mut tables = self.tables.keys();
            self.places.is_sharding() && table != COUNTER_TABLE && homes.any(|it| same(it, schema))
                || tables.any(|it| same(&it.schema, schema) && same(&it.table, table))
        };
        let found = logged
            .changed_tables()
            .into_iter()
            .find(|(schema, table)| match schema {
                Some(schema) => is_ours(schema, table),
                None => schemas
                    .iter()
                    .any(|it| is_ours(&String::from_utf8_lossy(it), table)),
            });
        found.map(|(_, table)| table)
    }
}

#[cfg(test)]
mod tests;
