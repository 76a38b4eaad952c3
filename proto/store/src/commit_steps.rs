//! Recognises the prepares, decisions and commits of atomic commits in the events of a binary log or of the archive.

use vt_proto::atomic_commit::{
    CommitId, DECISIONS, SCHEMA, XaStep, Xid, has_receipts, participants,
};
use vt_wire::{
    Malformed,
    binlog::{
        EventHeader,
        rows::{Rows, TableMap, is_insert, is_xa_prepare},
        stream::{Event, Payload, StreamReader},
        xa::XaStatement,
    },
};

/// Reads one transaction.
#[derive(Default)]
pub struct StepReader {
    reader: StreamReader,
    branch: Option<Xid>,
    decisions: Option<TableMap>,
    found: Option<(CommitId, XaStep)>,
}

impl StepReader {
    /// `format` is the format description event of the transaction's file.
    #[must_use]
    pub fn new(format: &[u8]) -> Self {
        let mut steps = Self::default();
        drop(steps.reader.take(format));
        steps
    }

    /// What the transaction does for an atomic commit, once all of it has been read.
    pub fn take_found(&mut self) -> Option<(CommitId, XaStep)> {
        self.found.take()
    }

    /// Takes whole events, in order.
    pub fn read(&mut self, mut events: &[u8]) -> Result<(), Malformed> {
        while !events.is_empty() {
            let length = EventHeader::parse(events)?.length as usize;
            let event = events
                .split_off(..length)
                .ok_or(Malformed("event cut short"))?;
            let sums = self.reader.has_checksums();
            let found = self.reader.take(event)?;
            self.note(&found, event, sums)?;
            if let Some(mut payload) = Payload::open(event, sums)? {
                while let Some((found, event)) = payload.next_event()? {
                    self.note(&found, event, false)?;
                }
            }
        }
        Ok(())
    }

    fn note(&mut self, found: &Event<'_>, event: &[u8], sums: bool) -> Result<(), Malformed> {
        match *found {
            Event::Statement { text, .. } => match XaStatement::parse(text) {
                Some(XaStatement::Start(name)) => self.branch = Xid::of_logged(name),
                Some(XaStatement::Rollback(name)) => {
                    self.found = Xid::of_logged(name).map(|it| (it.id, XaStep::Rollback));
                }
                Some(XaStatement::Commit(name)) => {
                    self.found = Xid::of_logged(name).map(|it| {
                        (
                            it.id,
                            XaStep::Commit {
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
                        XaStep::Prepare {
                            decider: it.decider,
                        },
                    )
                });
            }
            Event::Inside if is_insert(event) => self.read_decision(event, sums)?,
            _ => {}
        }
        Ok(())
    }

    fn read_decision(&mut self, event: &[u8], sums: bool) -> Result<(), Malformed> {
        let Some(table) = &self.decisions else {
            return Ok(());
        };
        let Some(rows) = Rows::parse(event, sums)?.filter(|it| it.table_id == table.id) else {
            return Ok(());
        };
        rows.each_partial_image(table, |row| {
            // Rows without participants are no commit decisions (they note a branch or a rollback).
            if let [Some(id), Some(sets), ..] = row
                && !sets.is_empty()
            {
                let step = XaStep::Decision {
                    participants: participants(sets),
                    has_receipts: has_receipts(sets),
                };
                self.found = CommitId::parse(id).map(|id| (id, step));
            }
            Ok(())
        })
    }
}
