//! Finds the prepares, decisions and commits of atomic commits in archived events.

use vt_coordinator_core::backup::whole_commits::Mark;
use vt_proto::{
    atomic_commit::{DECISIONS, SCHEMA},
    gtid::GtidSet,
};
use vt_store::{Segment, StepReader, Transaction};
use vt_wire::Malformed;

/// Whether an archived transaction may be a step of an atomic commit: its index entry names the decisions table, or may
/// be incomplete. XA COMMIT, XA ROLLBACK and compressed transactions have no tables in the index.
pub fn may_be_mark(transaction: &Transaction) -> bool {
    let is_decisions = |name: &String| name.split_once('.') == Some((SCHEMA, DECISIONS));
    transaction.tables.iter().any(is_decisions)
        || transaction.tables.len() >= Transaction::TABLES_MAX
        || transaction.tables.is_empty() && transaction.statement.is_empty()
}

/// Finds the steps of atomic commits in one replica set's archived segments, which must be given in order.
#[derive(Default)]
pub struct Finder {
    marks: Vec<(GtidSet, Mark)>,
    /// The first transaction that could not be read. It may be a step of an atomic commit.
    unreadable: Option<(GtidSet, Malformed)>,
    seen: GtidSet,
    steps: StepReader,
    /// The transaction that is partly read, and continues in the next segment.
    open: GtidSet,
}

impl Finder {
    pub fn take(&mut self, segment: &Segment, counted: &GtidSet) {
        let mut rest = &segment.events[..];
        for entry in &segment.entries {
            let (events, transaction) = (rest.split_off(..entry.length), &entry.transaction);
            if starts_transaction(events) {
                self.steps = StepReader::new(&segment.format);
            } else if self.open != transaction.gtid {
                // The transaction began before the first segment, so it is too old to matter.
                continue;
            }
            let events = events.ok_or(Malformed("segment shorter than its index says"));
            let read = events.and_then(|it| self.steps.read(it));
            let is_read = read.is_ok();
            if let Err(error) = read
                && counted.contains(&transaction.gtid)
            {
                self.unreadable
                    .get_or_insert((transaction.gtid.clone(), error));
            }
            self.open = if is_read && !entry.ends {
                transaction.gtid.clone()
            } else {
                GtidSet::new()
            };
            let gtid = &transaction.gtid;
            if is_read
                && entry.ends
                && let Some((id, step)) = self.steps.take_found()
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

    pub fn finish(self) -> anyhow::Result<Vec<(GtidSet, Mark)>> {
        match self.unreadable {
            Some((gtid, error)) => {
                anyhow::bail!("the archived transaction {gtid} cannot be read: {error}")
            }
            None => Ok(self.marks),
        }
    }
}

/// Whether these events start a transaction. A new archiver repeats a transaction from its beginning.
fn starts_transaction(events: Option<&[u8]>) -> bool {
    events.is_some_and(|it| vt_wire::binlog::stream::Begin::parse(it).is_ok())
}

#[cfg(test)]
mod tests {
    use vt_proto::atomic_commit::{XaStep, participants};
    use vt_store::Entry;
    use vt_wire::binlog::{
        EventHeader, MAGIC,
        stream::{Event, StreamReader},
    };

    use super::*;

    /// A binary log of MySQL 9.7 with the XA PREPARE, decision row and XA COMMIT of each of four atomic commits. Their
    /// row images are FULL, MINIMAL, NOBLOB and MINIMAL, and the last two are compressed.
    const LOG: &[u8] = include_bytes!("marks/commits.binlog");

    fn gtids(numbers: impl std::fmt::Display) -> GtidSet {
        let text = format!("1e11fa47-71ca-11e1-9e33-c80aa9429562:{numbers}");
        text.parse().unwrap()
    }

    /// Splits the log into segments of one event each, so that every transaction spans segments.
    fn segments() -> Vec<Segment> {
        let (mut rest, mut reader) = (&LOG[MAGIC.len()..], StreamReader::default());
        let (mut format, mut transaction, mut all) =
            (Vec::new(), Transaction::default(), Vec::new());
        while let Ok(header) = EventHeader::parse(rest) {
            let length = header.length as usize;
            let event = rest.split_off(..length).unwrap();
            match reader.take(event).unwrap() {
                Event::Format => format = event.to_vec(),
                Event::Between => {}
                found => {
                    if let Event::Begin(begin) = found {
                        transaction.gtid = gtids(begin.id.gno);
                    }
                    let (transaction, ends) = (transaction.clone(), !reader.is_inside());
                    let entries = vec![Entry {
                        transaction,
                        length,
                        ends,
                    }];
                    all.push(Segment {
                        format: format.clone(),
                        entries,
                        events: event.to_vec(),
                    });
                }
            }
        }
        all
    }

    fn marks(segments: &[Segment]) -> anyhow::Result<Vec<(u128, XaStep)>> {
        let mut finder = Finder::default();
        for segment in segments {
            finder.take(segment, &gtids("1-1000"));
        }
        let found = finder.finish()?.into_iter();
        Ok(found.map(|(_, it)| (it.id.0, it.step)).collect())
    }

    #[test]
    fn atomic_commit_steps_are_found_with_any_row_image_and_in_compressed_transactions() {
        let steps = [
            XaStep::Prepare {
                decider: "a".parse().unwrap(),
            },
            XaStep::Decision {
                participants: participants(b"b"),
                has_receipts: false,
            },
            XaStep::Commit {
                decider: "a".parse().unwrap(),
            },
        ];
        let expected = Vec::from_iter((1..=4).flat_map(|id| steps.clone().map(|it| (id, it))));
        assert_eq!(marks(&segments()).unwrap(), expected);
        assert_eq!(marks(&segments()[2..]).unwrap(), expected[1..]);
    }

    #[test]
    fn a_transaction_that_cannot_be_read_is_an_error() {
        let mut segments = segments();
        segments[3].events[25] ^= 1;
        assert!(marks(&segments).is_err());
    }

    #[test]
    fn a_transaction_with_a_truncated_table_list_is_treated_as_a_possible_xa_commit_decision() {
        for (count, expected) in [(1, false), (Transaction::TABLES_MAX, true)] {
            let tables = vec!["shop.t".to_owned(); count];
            assert_eq!(
                may_be_mark(&Transaction {
                    tables,
                    ..Transaction::default()
                }),
                expected
            );
        }
    }
}
