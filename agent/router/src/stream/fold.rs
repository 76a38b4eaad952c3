//! Rewrites the XA transactions in a binary log stream as plain transactions. Does no I/O.
//!
//! Change consumers ignore XA statements, so they would publish a branch that is later rolled back. Here XA PREPARE
//! becomes an empty transaction, and its rows are sent under the GTID of XA COMMIT. A GTID position then says exactly
//! which rows a client has, even if the position came from a snapshot.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use vt_proto::atomic_commit::Xid;
use vt_proto::gtid::GtidSource;
use vt_wire::Malformed;
use vt_wire::binlog::EventHeader;
use vt_wire::binlog::rows::is_xa_prepare;
use vt_wire::binlog::statement::{statement_event, statement_event_with, transaction_settings};
use vt_wire::binlog::stream::{Begin, Event, StreamReader};
use vt_wire::binlog::xa::{XaStatement, commit_event, rotation_at, with_length};

/// The most bytes buffered for all prepared branches of a stream. Other branches are read again at their commit.
const KEPT_BYTES_MAX: usize = 16 << 20;
/// The most prepared branches that are remembered. Others are searched for in the log at their commit.
const BRANCHES_MAX: usize = 10_000;

/// The GTID of one transaction: its source and its number.
pub type Gtid = (GtidSource, u64);

pub fn gtid_of(begin: &Begin) -> Result<Gtid, Malformed> {
    let source = GtidSource::from_bytes(begin.id.sid, &String::from_utf8_lossy(&begin.id.tag));
    let source = source.map_err(|_| Malformed("a GTID whose tag is not valid"))?;
    Ok((source, begin.id.gno))
}

/// The events between XA START and XA END.
#[derive(Debug, Clone)]
pub struct Branch {
    pub gtid: Gtid,
    pub prepared_us: u64,
    length: u64,
    has_checksums: bool,
    /// The session variables of its XA START.
    settings: Vec<u8>,
    /// `None` if the events were too large to buffer.
    pub events: Option<Vec<u8>>,
}

/// An XA branch whose commit was found in the binary log.
#[derive(Debug)]
pub struct Commit {
    pub xid: Vec<u8>,
    /// `None` if the branch was prepared before this stream began.
    pub branch: Option<Branch>,
    gtid_event: Bytes,
    last_event: Bytes,
    has_checksums: bool,
}

#[derive(Debug)]
pub enum Folded {
    Event(Bytes),
    Commit(Box<Commit>),
}

#[derive(Debug, Default)]
enum Position {
    #[default]
    Elsewhere,
    /// Just after a GTID event. The next event shows whether the transaction is an XA transaction.
    BehindGtid(Bytes, Gtid),
    InBranch(Bytes, Vec<u8>, Branch),
}

#[derive(Debug, Default)]
pub struct Folder {
    /// The events to send to the client, in order.
    pub output: VecDeque<Folded>,
    reader: StreamReader,
    position: Position,
    prepared: BTreeMap<Vec<u8>, Branch>,
    kept_bytes: usize,
    /// An XA transaction was rewritten since the last heartbeat, so the output may be longer than the source's log.
    has_folded: bool,
}

impl Commit {
    /// Whether it is a branch of one of Vitrail's own commits, and not an application's XA transaction.
    pub fn is_of_atomic_commit(&self) -> bool {
        Xid::of_logged(&self.xid).is_some()
    }

    pub fn time_us(&self) -> u64 {
        Begin::parse(&self.gtid_event).map_or(0, |it| it.time_us)
    }

    /// The GTID and BEGIN events to send before an XA branch's rows, and the commit event to send after them.
    pub fn frame(&self, branch: &Branch) -> Result<([Bytes; 2], Bytes), Malformed> {
        let sums = self.has_checksums;
        if branch.has_checksums != sums {
            return Err(Malformed(
                "binlog_checksum changed while an XA transaction was prepared",
            ));
        }
        let begin = statement_event_with(&self.last_event, &branch.settings, ("", "BEGIN"), sums);
        let end = commit_event(&self.last_event, sums);
        let length = branch.length + (begin.len() + end.len()) as u64;
        let gtid = with_length(&self.gtid_event, length, sums)?;
        Ok(([gtid.into(), begin.into()], end.into()))
    }
}

/// Whether an event of an XA transaction lies between XA START and XA END. `is_inside`: more events follow it.
pub fn is_of_branch(found: &Event<'_>, is_inside: bool) -> bool {
    match found {
        Event::Statement { text, .. } => XaStatement::parse(text).is_none(),
        Event::Table { .. } | Event::Inside => is_inside,
        _ => false,
    }
}

/// Splits [`Branch::events`] into single events.
pub fn split(events: Vec<u8>) -> impl Iterator<Item = Bytes> {
    let mut rest = Bytes::from(events);
    std::iter::from_fn(move || {
        let length = EventHeader::parse(&rest).ok()?.length;
        Some(rest.split_to(length as usize))
    })
}

impl Folder {
    /// Resets for a new source, which resends whatever the client lacks. Prepared branches are kept.
    pub fn change_source(&mut self) {
        (self.reader, self.position) = Default::default();
        self.output.clear();
    }

    #[must_use]
    pub fn is_inside(&self) -> bool {
        self.reader.is_inside()
    }

    pub fn take(&mut self, event: Bytes) -> Result<(), Malformed> {
        let found = self.reader.take(&event)?;
        match (std::mem::take(&mut self.position), &found) {
            (position, Event::Heartbeat) => {
                // Rewriting XA may lengthen the log, so reset the client's position with a rotate event: a replica adds
                // up event lengths, and stops at a heartbeat that names an earlier position.
                if !self.is_inside() && std::mem::take(&mut self.has_folded) {
                    let rotation = rotation_at(&event, self.reader.has_checksums());
                    self.output
                        .extend(rotation.map(|it| Folded::Event(it.into())));
                }
                self.position = position;
                self.output.push_back(Folded::Event(event));
            }
            (_, Event::Begin(begin)) if self.is_inside() => {
                self.position = Position::BehindGtid(event.clone(), gtid_of(begin)?);
            }
            (Position::BehindGtid(gtid_event, gtid), _) => {
                let statement = match &found {
                    Event::Statement { text, .. } => XaStatement::parse(text),
                    _ => None,
                };
                self.take_first(statement, (gtid_event, gtid), event.clone())?;
            }
            (Position::InBranch(gtid_event, xid, mut branch), _) if self.is_inside() => {
                if is_of_branch(&found, true) {
                    branch.length += event.len() as u64;
                    let fits =
                        |it: &Vec<u8>| self.kept_bytes + it.len() + event.len() <= KEPT_BYTES_MAX;
                    branch.events = branch.events.filter(fits);
                    branch
                        .events
                        .iter_mut()
                        .for_each(|it| it.extend_from_slice(&event));
                }
                self.position = Position::InBranch(gtid_event, xid, branch);
            }
            (Position::InBranch(gtid_event, xid, branch), _) if is_xa_prepare(&event) => {
                self.keep(xid, branch);
                self.put_empty(&gtid_event, &event)?;
            }
            (Position::InBranch(gtid_event, xid, branch), _) => {
                self.put_commit(xid, Some(branch), (gtid_event, event));
            }
            (Position::Elsewhere, _) => self.output.push_back(Folded::Event(event)),
        }
        Ok(())
    }

    fn take_first(
        &mut self,
        statement: Option<XaStatement<'_>>,
        (gtid_event, gtid): (Bytes, Gtid),
        event: Bytes,
    ) -> Result<(), Malformed> {
        match statement {
            Some(XaStatement::Start(xid)) => {
                let branch = Branch {
                    gtid,
                    prepared_us: Begin::parse(&gtid_event)?.time_us,
                    length: 0,
                    has_checksums: self.reader.has_checksums(),
                    settings: transaction_settings(&event)?.to_vec(),
                    events: Some(Vec::new()),
                };
                self.position = Position::InBranch(gtid_event, xid.to_vec(), branch);
            }
            Some(XaStatement::Commit(xid)) => {
                let branch = self.remove(xid);
                self.put_commit(xid.to_vec(), branch, (gtid_event, event));
            }
            Some(XaStatement::Rollback(xid)) => {
                self.remove(xid);
                self.put_empty(&gtid_event, &event)?;
            }
            Some(XaStatement::End) | None => {
                self.output.extend([gtid_event, event].map(Folded::Event));
            }
        }
        Ok(())
    }

    fn keep(&mut self, xid: Vec<u8>, mut branch: Branch) {
        self.remove(&xid);
        branch
            .events
            .take_if(|it| self.kept_bytes + it.len() > KEPT_BYTES_MAX);
        if self.prepared.len() < BRANCHES_MAX {
            self.kept_bytes += branch.events.as_ref().map_or(0, Vec::len);
            self.prepared.insert(xid, branch);
        }
    }

    pub fn remove(&mut self, xid: &[u8]) -> Option<Branch> {
        let branch = self.prepared.remove(xid)?;
        self.kept_bytes -= branch.events.as_ref().map_or(0, Vec::len);
        Some(branch)
    }

    /// Adds the prepared branches that another `Folder` has found at the same position.
    pub fn learn_from(&mut self, other: Self) {
        for (xid, branch) in other.prepared {
            self.keep(xid, branch);
        }
    }

    fn put_commit(&mut self, xid: Vec<u8>, branch: Option<Branch>, events: (Bytes, Bytes)) {
        self.has_folded = true;
        self.output.push_back(Folded::Commit(Box::new(Commit {
            xid,
            branch,
            gtid_event: events.0,
            last_event: events.1,
            has_checksums: self.reader.has_checksums(),
        })));
    }

    /// Emits an empty transaction under this GTID, so that the client's position has no gap.
    fn put_empty(&mut self, gtid_event: &[u8], like: &[u8]) -> Result<(), Malformed> {
        let sums = self.reader.has_checksums();
        let [begin, commit] = ["BEGIN", "COMMIT"].map(|it| statement_event(like, "", it, sums));
        let gtid = with_length(gtid_event, (begin.len() + commit.len()) as u64, sums)?;
        self.output
            .extend([gtid, begin, commit].map(|it| Folded::Event(it.into())));
        self.has_folded = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::feed::tests::{event, table, with_gtid};
    use super::*;

    fn xa(verb: &str, name: &str) -> Bytes {
        statement_event(&event(2, &[]), "", &format!("XA {verb} {name}"), false).into()
    }

    fn branch(number: u64, name: &str, rows: usize, is_one_phase: bool) -> Vec<Bytes> {
        let end = event(38, &[is_one_phase.into()]);
        let rows = event(30, &vec![7; rows]);
        with_gtid(
            number,
            vec![xa("START", name), table("shop"), rows, xa("END", name), end],
        )
    }

    /// Describes each output transaction by its number and its event types. A `StreamReader` checks their lengths.
    fn folded(transactions: &[Vec<Bytes>]) -> Vec<String> {
        let (mut folder, mut reader) = (Folder::default(), StreamReader::default());
        transactions
            .concat()
            .into_iter()
            .for_each(|it| folder.take(it).unwrap());
        let mut seen = Vec::new();
        for next in folder.output {
            let events = match next {
                Folded::Event(event) => vec![event],
                Folded::Commit(commit) => match &commit.branch {
                    Some(
                        branch @ Branch {
                            events: Some(events),
                            ..
                        },
                    ) => {
                        let (head, end) = commit.frame(branch).unwrap();
                        head.into_iter()
                            .chain(split(events.clone()))
                            .chain([end])
                            .collect()
                    }
                    other => {
                        seen.push(format!("read {:?}", other.as_ref().map(|it| it.gtid.1)));
                        continue;
                    }
                },
            };
            for event in events {
                match reader.take(&event).unwrap() {
                    Event::Begin(begin) => seen.push(format!("{}:", begin.id.gno)),
                    _ => seen.last_mut().unwrap().push_str(&format!(" {}", event[4])),
                }
            }
        }
        assert!(!reader.is_inside());
        seen
    }

    #[test]
    fn the_rows_of_an_xa_transaction_are_sent_only_at_its_commit() {
        let log = [
            branch(1, "a", 300, false),
            branch(2, "b", 10, false),
            with_gtid(3, vec![xa("ROLLBACK", "b")]),
            with_gtid(4, vec![table("shop"), event(30, &[7]), event(16, &[0; 8])]),
            with_gtid(5, vec![xa("COMMIT", "a")]),
            branch(6, "a", 10, true),
        ];
        let expected = [
            "1: 2 2",
            "2: 2 2",
            "3: 2 2",
            "4: 19 30 16",
            "5: 2 19 30 16",
            "6: 2 19 30 16",
        ];
        assert_eq!(folded(&log), expected);
    }

    #[test]
    fn an_xa_transaction_that_is_not_buffered_at_its_commit_is_read_from_the_binlog_again() {
        let log = [
            branch(7, "large", KEPT_BYTES_MAX, false),
            with_gtid(8, vec![xa("COMMIT", "earlier")]),
            with_gtid(9, vec![xa("COMMIT", "large")]),
        ];
        assert_eq!(folded(&log), ["7: 2 2", "read None", "read Some(7)"]);
    }
}
