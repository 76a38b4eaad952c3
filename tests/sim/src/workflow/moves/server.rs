//! A model of a replica set that takes part in a move: its copy of one table, its binary log and its control table.

use std::collections::BTreeMap;

use vt_proto::gtid::{GtidSet, GtidSource};

/// The version of each row, by its key.
pub type Rows = BTreeMap<u8, u64>;

/// A binary log row event: the row's version before and after, where `None` means that the row does not exist.
#[derive(Clone, Copy, Debug)]
pub struct RowChange {
    pub key: u8,
    pub before: Option<u64>,
    pub after: Option<u64>,
}

impl RowChange {
    /// Applies the row event. Returns false if the row did not match the event's before image.
    pub fn apply(&self, rows: &mut Rows) -> bool {
        let found = rows.remove(&self.key);
        rows.extend(self.after.map(|it| (self.key, it)));
        found == self.before
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Transaction {
    /// The sequence number in the transaction's GTID.
    pub number: u64,
    pub change: Option<RowChange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Open,
    ReadOnly,
    Parked,
}

#[derive(Debug)]
pub struct Server {
    pub source: GtidSource,
    pub executed: GtidSet,
    pub log: Vec<Transaction>,
    /// A logged transaction that waits for a replica's ack until the given time. A failover may lose it.
    pub waiting: Option<(Transaction, u64)>,
    /// The GTID numbers of transactions lost in failovers. They are never reused: a new primary has its own UUID.
    pub lost: Vec<u64>,
    pub copy: Option<Rows>,
    pub access: Access,
    /// The control table: the other replica set's GTIDs that were applied here, by number of cut-overs so far.
    pub positions: BTreeMap<usize, GtidSet>,
    /// Until this time, a client's open transaction prevents blocking writes to the table for a cut-over.
    pub blocked_until_ms: u64,
    last_number: u64,
}

impl Server {
    pub fn new(set: u8, copy: Option<Rows>) -> Self {
        let mut server = Self {
            source: GtidSource::from_bytes([set + 1; 16], "").expect("an empty tag"),
            executed: GtidSet::new(),
            log: Vec::new(),
            waiting: None,
            lost: Vec::new(),
            copy,
            access: Access::Open,
            positions: BTreeMap::new(),
            blocked_until_ms: 0,
            last_number: 0,
        };
        server.run(None);
        server
    }

    pub fn next_transaction(&mut self, change: Option<RowChange>) -> Transaction {
        self.last_number += 1;
        Transaction {
            number: self.last_number,
            change,
        }
    }

    /// Commits the transaction. Returns false if its row event does not match the table's current row.
    pub fn commit(&mut self, transaction: Transaction) -> bool {
        let Transaction { number, change } = transaction;
        self.executed.add(self.source.clone(), number, number);
        self.log.push(transaction);
        change.is_none_or(|change| self.copy.as_mut().is_some_and(|it| change.apply(it)))
    }

    /// Commits a statement of the move's own process.
    pub fn run(&mut self, change: Option<RowChange>) -> bool {
        let transaction = self.next_transaction(change);
        let fits = self.commit(transaction);
        // Events on parked (renamed) tables match no table in use on the other server. So a process that missed the
        // cut-over and still reads this log cannot apply them back; model that by dropping the change.
        if let Some(last) = self
            .log
            .last_mut()
            .filter(|_| self.access == Access::Parked)
        {
            last.change = None;
        }
        fits
    }

    pub fn set_access(&mut self, access: Access) {
        if std::mem::replace(&mut self.access, access) != access {
            self.run(None);
        }
    }

    /// What a reader of the binary log gets at this index, acknowledged or not.
    pub fn logged(&self, index: usize) -> Option<Transaction> {
        let waiting = self.waiting.filter(|_| index == self.log.len());
        self.log.get(index).copied().or(waiting.map(|it| it.0))
    }

    pub fn has_lost_some_of(&self, set: &GtidSet) -> bool {
        self.lost.iter().any(|it| set.has(&self.source, *it))
    }
}
