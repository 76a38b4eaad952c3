//! Reads the binary log for the keys of changed rows, and for events that invalidate a copy: DDL on its tables, and
//! writes to it by anybody but the engine.

use std::collections::{BTreeMap, BTreeSet};

use vt_planner::sharding::COUNTER_TABLE;
use vt_proto::gtid::{GtidSet, GtidSource};
use vt_proto::workflow::Mark;
use vt_sql::{Kind, ddl::NameCase};
use vt_wire::Malformed;
use vt_wire::binlog::rows::{Rows, TableMap, is_insert, is_xa_prepare};
use vt_wire::binlog::stream::{Event, StreamReader};

use super::cascades::graph::Graph;
use super::logged::Logged;
use super::places::Places;
use super::table::Name;
use super::work::{KeySet, Plan, Readers};
use crate::error::{Error, Result};

/// The event type of a LOAD DATA that is logged as a statement, and the offset of the type in an event.
const EXECUTE_LOAD_QUERY: u8 = 18;
const TYPE_OFFSET: usize = 4;

fn logged_as_statement(gtid: &GtidSet) -> Error {
    Error::Stop(format!(
        "transaction {gtid} was logged with binlog_format = STATEMENT, so the binary log lacks the rows that it changed: cancel or complete the workflow"
    ))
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
    /// The source and parent tables, by their ids in this transaction.
    tables: BTreeMap<u64, (Readers, TableMap)>,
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
    /// The readers of each source and parent table. None for a target. Names are as in [`Name::key`].
    tables: BTreeMap<Name, Option<Readers>>,
    /// The tables that a switch exchanges.
    exchanged: BTreeSet<Name>,
    case: NameCase,
}

impl<K: KeySet> Changes<K> {
    pub fn new(places: &Places, plan: &Plan, case: NameCase, seen: GtidSet, keys: K) -> Self {
        let (mut sources, mut exchanged) = (BTreeMap::<_, Readers>::new(), BTreeSet::new());
        for (number, flow) in plan.flows.iter().enumerate() {
            for source in &flow.sources {
                sources
                    .entry(source.key(case))
                    .or_default()
                    .flows
                    .push(number);
            }
            let own = flow.sources.iter().chain(&flow.targets);
            exchanged.extend(own.filter(|_| flow.link.is_none()).map(|it| it.key(case)));
        }
        for (number, cascade) in plan.cascades.iter().enumerate() {
            for parent in &cascade.parents {
                sources
                    .entry(parent.key(case))
                    .or_default()
                    .cascades
                    .push(number);
            }
        }
        let targets = plan.flows.iter().flat_map(|it| &it.targets);
        let mut tables = BTreeMap::from_iter(targets.map(|it| (it.key(case), None)));
        tables.extend(
            sources
                .into_iter()
                .map(|(name, readers)| (name, Some(readers))),
        );
        Self {
            exchanged,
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

    pub fn take(&mut self, event: &[u8], plan: &Plan) -> Result<()> {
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
                self.statement(&schemas, &Logged::new(event, text), plan)?
            }
            Event::Inside => self.rows(event, plan)?,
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
        let Some(readers) = self.tables.get(&name.key(self.case)) else {
            return Ok(());
        };
        let map = TableMap::parse(event, self.reader.has_checksums())?;
        match readers {
            Some(readers) => drop(open.tables.insert(map.id, (readers.clone(), map))),
            None => drop(open.targets.insert(map.id, name)),
        }
        Ok(())
    }

    fn rows(&mut self, event: &[u8], plan: &Plan) -> Result<()> {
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
        let Some((readers, map)) = open.tables.get(&rows.table_id) else {
            return Ok(());
        };
        let keys = open.xa.as_mut().map_or(&mut self.keys, |(_, keys)| keys);
        let (is_update, is_new, mut before) = (rows.is_update, is_insert(event), None);
        rows.each_image(map, |image| match before.take() {
            None if is_update => {
                before = Some(image.to_vec());
                Ok(())
            }
            None if !is_new => plan.note(readers, [Some(image), None], keys),
            before => plan.note(readers, [before.as_deref(), Some(image)], keys),
        })
    }

    fn statement(&mut self, schemas: &[&[u8]], logged: &Logged<'_>, plan: &Plan) -> Result<()> {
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
            if let Some(table) = self.changed_table(schemas, logged, plan) {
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
    fn changed_table(&self, schemas: &[&[u8]], logged: &Logged<'_>, plan: &Plan) -> Option<String> {
        let same = |name: &str, written: &str| self.case.may_mean(written, name);
        let find = |names: Vec<(Option<String>, String)>, is_ours: &dyn Fn(&str, &str) -> bool| {
            let is_found = |(schema, name): &(Option<String>, String)| match schema {
                Some(schema) => is_ours(schema, name),
                None => schemas
                    .iter()
                    .any(|it| is_ours(&String::from_utf8_lossy(it), name)),
            };
            names.into_iter().find(is_found).map(|it| it.1)
        };
        let is = |name: &Name, schema: &str, table: &str| {
            same(&name.schema, schema) && same(&name.table, table)
        };
        let is_home = |schema: &str| {
            let mut homes = self.places.old_homes.iter().chain(&self.places.new_homes);
            homes.any(|it| same(it, schema))
        };
        let is_exchanged = |schema: &str, table: &str| {
            self.places.is_sharding() && table != COUNTER_TABLE && is_home(schema)
                || self.exchanged.iter().any(|it| is(it, schema, table))
        };
        // Another workflow's switch alters its children, but leaves their columns and keys as they were.
        let keeps_definition =
            matches!(Mark::of(logged.text), Some((_, Mark::Internal))) && logged.is_alter();
        let is_related = |schema: &str, table: &str| {
            !keeps_definition && plan.related.iter().any(|it| is(it, schema, table))
        };
        let trigger = |name: &str| {
            plan.ties
                .triggers
                .iter()
                .find(|it| NameCase::Insensitive.may_mean(name, &it.name))
        };
        let dropped = || {
            find(logged.dropped_triggers(), &|schema, name| {
                is_home(schema) && trigger(name).is_some()
            })
        };
        let is_carried = |schema: &str, name: &str| {
            let mut programs = plan.ties.programs.iter();
            is_home(schema) && programs.any(|it| NameCase::Insensitive.may_mean(name, &it.name))
        };
        // TRUNCATE logs no rows, so nothing would show the orphans that it makes.
        let is_emptied_parent = |schema: &str, table: &str| {
            is_home(schema)
                && logged.redefined_tables().is_empty()
                && Graph::new(&plan.ties).is_unenforced_parent(|it| same(it, table))
        };
        find(logged.changed_tables(), &is_exchanged)
            .or_else(|| find(logged.changed_tables(), &is_emptied_parent))
            .or_else(|| find(logged.redefined_tables(), &is_related))
            .or_else(|| Some(trigger(&dropped()?)?.table.clone()))
            .or_else(|| find(logged.changed_programs(), &is_carried))
    }
}

#[cfg(test)]
mod tests;
