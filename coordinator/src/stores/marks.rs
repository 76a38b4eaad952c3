//! Finds the prepares, decisions and commits of atomic commits in archived events.

use vt_coordinator_core::backup::whole_commits::{Mark, Step};
use vt_proto::{
    atomic_commit::{CommitId, DECISIONS, SCHEMA, Xid, participants},
    gtid::GtidSet,
};
use vt_store::{Segment, Transaction};
use vt_wire::{
    Malformed,
    binlog::{
        EventHeader,
        rows::{Rows, TableMap, is_insert, is_xa_prepare},
        stream::{Event, StreamReader},
        xa::XaStatement,
    },
};

/// Whether the index shows a decision, or what may be the end of a branch. A prepare matters only together with one of them.
pub fn may_be_mark(transaction: &Transaction) -> bool {
    let is_decisions = |name: &String| name.split_once('.') == Some((SCHEMA, DECISIONS));
    transaction.tables.iter().any(is_decisions)
        || transaction.tables.is_empty() && transaction.statement.is_empty()
}

/// Takes the segments of one replica set in order.
#[derive(Default)]
pub struct Finder {
    pub marks: Vec<(GtidSet, Mark)>,
    seen: GtidSet,
    reader: StreamReader,
    /// The transaction whose first events were read and whose last are still to come.
    open: GtidSet,
    branch: Option<Xid>,
    decisions: Option<TableMap>,
    found: Option<(CommitId, Step)>,
}

impl Finder {
    pub fn take(&mut self, segment: &Segment, counted: &GtidSet) {
        let mut rest = &segment.events[..];
        for entry in &segment.entries {
            let (events, transaction) = (rest.split_off(..entry.length), &entry.transaction);
            if self.open != transaction.gtid || starts_transaction(events) {
                (self.reader, self.branch, self.decisions, self.found) = Default::default();
                drop(self.reader.take(&segment.format));
            }
            // That fails for a transaction that began before the first segment. It is too old to matter.
            let is_read = self.read(events.unwrap_or_default()).is_ok();
            self.open = if is_read && !entry.ends {
                transaction.gtid.clone()
            } else {
                GtidSet::new()
            };
            let gtid = &transaction.gtid;
            if is_read
                && entry.ends
                && let Some((id, step)) = self.found.take()
                && counted.contains(gtid)
                && !self.seen.contains(gtid)
            {
                let time_us = transaction.time_us;
                self.marks.push((gtid.clone(), Mark { id, step, time_us }));
            }
            // Two archivers may have stored the same transactions.
            if entry.ends && counted.contains(gtid) {
                self.seen = self.seen.union(gtid);
            }
        }
    }

    fn read(&mut self, mut events: &[u8]) -> Result<(), Malformed> {
        while !events.is_empty() {
            let length = EventHeader::parse(events)?.length as usize;
            let event = events
                .split_off(..length)
                .ok_or(Malformed("event cut short"))?;
            let sums = self.reader.has_checksums();
            match self.reader.take(event)? {
                Event::Statement { text, .. } => match XaStatement::parse(text) {
                    Some(XaStatement::Start(name)) => self.branch = Xid::of_logged(name),
                    Some(XaStatement::Rollback(name)) => {
                        self.found = Xid::of_logged(name).map(|it| (it.id, Step::Rollback));
                    }
                    Some(XaStatement::Commit(name)) => {
                        self.found = Xid::of_logged(name).map(|it| {
                            (
                                it.id,
                                Step::Commit {
                                    decider: it.decider,
                                },
                            )
                        });
                    }
                    _ => {}
                },
                Event::Table { schema, table }
                    if (schema, table) == (SCHEMA.as_bytes(), DECISIONS.as_bytes()) =>
                {
                    self.decisions = Some(TableMap::parse(event, sums)?);
                }
                Event::Inside if is_xa_prepare(event) => {
                    self.found = self.branch.take().map(|it| {
                        (
                            it.id,
                            Step::Prepare {
                                decider: it.decider,
                            },
                        )
                    });
                }
                Event::Inside if is_insert(event) => self.read_decision(event)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn read_decision(&mut self, event: &[u8]) -> Result<(), Malformed> {
        let Some(table) = &self.decisions else {
            return Ok(());
        };
        let Some(rows) =
            Rows::parse(event, self.reader.has_checksums())?.filter(|it| it.table_id == table.id)
        else {
            return Ok(());
        };
        rows.each_image(table, |row| {
            // Agents insert rows without participants, for transactions that are rolled back.
            if let [Some(id), Some(sets), ..] = row
                && !sets.is_empty()
            {
                let participants = participants(sets);
                self.found = CommitId::parse(id).map(|id| (id, Step::Decision { participants }));
            }
            Ok(())
        })
    }
}

/// A new archiver repeats a transaction from its beginning.
fn starts_transaction(events: Option<&[u8]>) -> bool {
    events.is_some_and(|it| vt_wire::binlog::stream::Begin::parse(it).is_ok())
}
