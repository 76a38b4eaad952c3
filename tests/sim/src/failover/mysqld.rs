//! A model of one mysqld: binary log, relay log, semi-synchronous waits, read-only flags, crashes and crash recovery.
//!
//! It models only what failover depends on: AFTER_SYNC (a commit is in the binary log and visible to replicas before it
//! is in the engine), acknowledgement by the IO thread after the relay log write, crash recovery that commits what the
//! binary log holds, and relay logs that survive a kill but not a power loss.

use std::collections::{BTreeMap, BTreeSet};

use vt_agent_core::{
    Action, Channel,
    locks::{Lock, Session},
};
use vt_proto::{
    epoch::Epoch,
    gtid::{GtidSet, GtidSource},
    report::ThreadState,
    topology::Endpoint,
};

/// What a transaction does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// A client's unique value.
    Write(u64),
    /// The row that a primary writes first in its epoch.
    TermRow,
    /// A further row that the primary writes to confirm the desired state of this generation.
    Confirm(u64),
    /// An extra row that the primary writes when a semi-sync replica has reconnected.
    Push,
    CreateSchema(String),
}

/// A transaction in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub source: GtidSource,
    pub number: u64,
    pub what: What,
}

impl Transaction {
    /// The transaction's GTID, as a set.
    pub fn gtid(&self) -> GtidSet {
        let mut set = GtidSet::new();
        set.add(self.source.clone(), self.number, self.number);
        set
    }
}

/// The replication channel's state in the server.
#[derive(Clone, Debug)]
pub struct Replication {
    pub source: Endpoint,
    /// The `server_uuid` of the source that the last connection reached.
    pub source_uuid: Option<String>,
    pub io: ThreadState,
    pub sql: ThreadState,
    /// The IO thread was started with semi-sync enabled, so it sends acknowledgements.
    pub acknowledges: bool,
    /// Increases with every connection. Data sent over an older connection is discarded.
    pub connection: u64,
    pub io_error: Option<(u32, String)>,
    pub sql_error: Option<(u32, String)>,
    /// The source's executed GTID set, as queried over this connection.
    pub source_executed: Option<GtidSet>,
    pub heard_ms: u64,
    /// The time of the last attempt to connect to the source.
    pub tried_ms: u64,
    /// The transactions in flight on this connection.
    pub sent: GtidSet,
    /// How many transactions were sent and read on this connection; they are read in order.
    pub sent_count: u64,
    pub read_count: u64,
}

/// A commit that is in the binary log and waits for acknowledgements.
#[derive(Clone, Debug)]
pub struct Waiter {
    pub transaction: Transaction,
    pub acknowledged_by: BTreeSet<usize>,
}

/// One modelled mysqld, including the state that survives a crash.
#[derive(Clone, Debug)]
pub struct Mysqld {
    pub uuid: String,
    pub binlog: Vec<Transaction>,
    pub logged: GtidSet,
    /// The transactions committed in the storage engine.
    pub executed: GtidSet,
    pub relay: Vec<Transaction>,
    /// The transactions that are in the relay log or executed.
    pub received: GtidSet,
    /// How many transactions of the relay log are synced to disk.
    pub relay_synced: usize,
    pub schemas: BTreeSet<String>,
    /// The data has diverged, so applying the next transaction fails.
    pub broken: bool,
    /// The tablets' replication accounts on this server, and whether each is locked.
    pub accounts: BTreeMap<String, bool>,
    pub replication: Option<Replication>,
    pub run: Run,
    pub connections: u64,
}

/// The in-memory state, which is lost when mysqld exits.
#[derive(Clone, Debug)]
pub struct Run {
    pub read_only: bool,
    pub super_read_only: bool,
    pub offline_mode: bool,
    pub source_semi_sync: bool,
    pub acks: u32,
    pub replica_semi_sync: bool,
    pub waiters: Vec<Waiter>,
    /// Counts replica connections. `ackers` maps each acknowledging replica to the number of its newest connection.
    pub connections: u64,
    pub ackers: BTreeMap<usize, u64>,
    /// A client's open transaction holds a lock that the next transaction of the relay log needs.
    pub has_idle_reader: bool,
}

impl Run {
    /// Records that a replica's IO thread has connected, with or without semi-sync.
    pub fn connected(&mut self, replica: usize, acknowledges: bool) {
        self.connections += 1;
        self.ackers.remove(&replica);
        if acknowledges {
            self.ackers.insert(replica, self.connections);
        }
    }

    /// The state after a start: read-only, without replication or semi-sync.
    fn fresh() -> Self {
        Self {
            read_only: true,
            super_read_only: true,
            offline_mode: false,
            source_semi_sync: false,
            acks: 1,
            replica_semi_sync: false,
            waiters: Vec::new(),
            connections: 0,
            ackers: BTreeMap::new(),
            has_idle_reader: false,
        }
    }
}

/// A `server_uuid` that is unique within the simulation.
pub fn uuid(host: usize, generation: u64) -> String {
    format!("{host:08x}-0000-0000-0000-{generation:012x}")
}

impl Mysqld {
    pub fn new(uuid: String) -> Self {
        Self {
            uuid,
            binlog: Vec::new(),
            logged: GtidSet::new(),
            executed: GtidSet::new(),
            relay: Vec::new(),
            received: GtidSet::new(),
            relay_synced: 0,
            schemas: BTreeSet::new(),
            broken: false,
            accounts: BTreeMap::new(),
            replication: None,
            run: Run::fresh(),
            connections: 0,
        }
    }

    fn own_source(&self) -> GtidSource {
        GtidSource::new(&self.uuid, "").expect("a simulated uuid is one")
    }

    /// Whether the transaction originated on this server.
    pub fn is_own(&self, transaction: &Transaction) -> bool {
        transaction.source == self.own_source()
    }

    /// Ends the process. Commits that waited for acknowledgements remain in the binary log, but are not in the engine.
    pub fn die(&mut self) {
        self.run = Run::fresh();
        if let Some(replication) = &mut self.replication {
            replication.io = ThreadState::Off;
            replication.sql = ThreadState::Off;
            replication.acknowledges = false;
            replication.io_error = None;
            replication.sql_error = None;
        }
        self.new_connection();
    }

    /// Simulates a power loss: of the unsynced relay log, only the first `keep` transactions survive.
    pub fn lose_power(&mut self, keep: usize) {
        self.die();
        let kept = (self.relay_synced + keep).min(self.relay.len());
        self.relay.truncate(kept);
        self.relay_synced = kept;
        self.received = self.executed.clone();
        for transaction in &self.relay {
            self.received = self.received.union(&transaction.gtid());
        }
    }

    /// Crash recovery: whatever the binary log holds is committed.
    pub fn recover(&mut self) {
        self.run = Run::fresh();
        let waiting = self.to_send(&self.executed, usize::MAX);
        for transaction in waiting {
            self.commit(&transaction);
        }
    }

    fn log(&mut self, transaction: &Transaction) {
        self.logged.add(
            transaction.source.clone(),
            transaction.number,
            transaction.number,
        );
        self.binlog.push(transaction.clone());
    }

    fn commit(&mut self, transaction: &Transaction) {
        for set in [&mut self.executed, &mut self.received] {
            set.add(
                transaction.source.clone(),
                transaction.number,
                transaction.number,
            );
        }
        if let What::CreateSchema(name) = &transaction.what {
            self.schemas.insert(name.clone());
        }
    }

    /// Writes a local transaction. Returns it if it commits at once because semi-sync is off.
    pub fn write(&mut self, what: What) -> Option<Transaction> {
        let source = self.own_source();
        let number = 1 + self.logged.of_server(&self.uuid).count();
        let transaction = Transaction {
            source,
            number,
            what,
        };
        self.log(&transaction);
        self.commit_or_wait(transaction)
    }

    /// Queues a logged transaction to wait for acknowledgements. With semi-sync off, commits and returns it.
    fn commit_or_wait(&mut self, transaction: Transaction) -> Option<Transaction> {
        if !self.run.source_semi_sync {
            self.commit(&transaction);
            return Some(transaction);
        }
        self.run.waiters.push(Waiter {
            transaction,
            acknowledged_by: BTreeSet::new(),
        });
        None
    }

    /// Records an ack from `replica` for all transactions up to this one. Returns those that can now commit.
    pub fn acknowledge(
        &mut self,
        replica: usize,
        source: &GtidSource,
        number: u64,
    ) -> Vec<Transaction> {
        let same = |waiter: &Waiter| {
            waiter.transaction.source == *source && waiter.transaction.number == number
        };
        if let Some(position) = self.run.waiters.iter().position(same) {
            for waiter in &mut self.run.waiters[..=position] {
                waiter.acknowledged_by.insert(replica);
            }
        }
        self.release()
    }

    fn release(&mut self) -> Vec<Transaction> {
        let acks = self.run.acks as usize;
        let enough = |waiter: &Waiter| waiter.acknowledged_by.len() >= acks;
        let count = self.run.waiters.iter().take_while(|w| enough(w)).count();
        let done: Vec<Transaction> = self
            .run
            .waiters
            .drain(..count)
            .map(|waiter| waiter.transaction)
            .collect();
        for transaction in &done {
            self.commit(transaction);
        }
        done
    }

    /// The next transactions for a replica that has `received`.
    pub fn to_send(&self, received: &GtidSet, limit: usize) -> Vec<Transaction> {
        let missing = self.logged.subtract(received);
        let mut left = missing.count();
        let newest_first = self.binlog.iter().rev().take_while(|transaction| {
            let wanted = left > 0;
            left -= u64::from(wanted && missing.has(&transaction.source, transaction.number));
            wanted
        });
        let mut found: Vec<Transaction> = newest_first
            .filter(|transaction| missing.has(&transaction.source, transaction.number))
            .cloned()
            .collect();
        found.reverse();
        found.truncate(limit);
        found
    }

    /// Appends a transaction to the relay log, as the IO thread does, unless it was already received.
    pub fn receive(&mut self, transaction: Transaction) {
        if self.received.has(&transaction.source, transaction.number) {
            return;
        }
        self.received.add(
            transaction.source.clone(),
            transaction.number,
            transaction.number,
        );
        self.relay.push(transaction);
    }

    /// Whether the SQL thread runs and has a transaction to begin.
    fn has_next(&self) -> bool {
        let applying = self
            .replication
            .as_ref()
            .is_some_and(|replication| replication.sql == ThreadState::On);
        applying && self.run.waiters.is_empty() && !self.relay.is_empty()
    }

    /// The locks that a session is waiting for, as the agent reads them.
    pub fn contended_locks(&self) -> Vec<Lock> {
        let lock = |mode: &str, is_client: bool| Lock {
            object: "table t".to_owned(),
            mode: mode.to_owned(),
            is_granted: is_client,
            event: self.executed.count(),
            session: Session {
                id: u64::from(is_client),
                user: String::new(),
                is_applier: !is_client,
                is_client,
                idle_ms: is_client.then_some(0),
            },
        };
        if self.run.has_idle_reader && self.has_next() {
            vec![lock("SHARED_READ", true), lock("EXCLUSIVE", false)]
        } else {
            Vec::new()
        }
    }

    /// The SQL thread applies the next transaction. With source-side semi-sync on it waits for ackers of its own, like any commit.
    pub fn apply_one(&mut self) {
        if !self.has_next() || self.run.has_idle_reader {
            return;
        }
        if self.broken {
            if let Some(replication) = &mut self.replication {
                replication.sql = ThreadState::Off;
                replication.sql_error = Some((1032, "the row to change is not here".to_owned()));
            }
            return;
        }
        let transaction = self.relay.remove(0);
        self.relay_synced = self.relay_synced.saturating_sub(1);
        if !self.executed.has(&transaction.source, transaction.number) {
            self.log(&transaction);
            self.commit_or_wait(transaction);
        }
    }

    /// Starts a new connection to the source, which discards the data in flight on the old one.
    pub fn new_connection(&mut self) {
        self.connections += 1;
        if let Some(replication) = &mut self.replication {
            replication.connection = self.connections;
            replication.sent = GtidSet::new();
            replication.sent_count = 0;
            replication.read_count = 0;
            replication.source_executed = None;
        }
    }

    /// Reconfigures the whole channel. This requires both threads to be stopped, and discards the unapplied relay log.
    pub fn configure(&mut self, source: Endpoint, now_ms: u64) -> Result<(), String> {
        let is_off = |it: &Replication| it.io == ThreadState::Off && it.sql == ThreadState::Off;
        if !self.replication.as_ref().is_none_or(is_off) {
            return Err("replication threads run".to_owned());
        }
        self.lose_relay_log();
        let same = self.replication.take().filter(|it| it.source == source);
        self.replication = Some(Replication {
            source,
            source_uuid: same.and_then(|it| it.source_uuid),
            io: ThreadState::Off,
            sql: ThreadState::Off,
            acknowledges: false,
            connection: 0,
            io_error: None,
            sql_error: None,
            source_executed: None,
            heard_ms: now_ms,
            tried_ms: 0,
            sent: GtidSet::new(),
            sent_count: 0,
            read_count: 0,
        });
        self.new_connection();
        Ok(())
    }

    /// Executes an action that starts or stops a replication thread, or changes the channel's source.
    pub fn replication_statement(&mut self, action: &Action) -> Result<(), String> {
        let loses_relay_log = {
            let acknowledges = self.run.replica_semi_sync;
            let Some(replication) = &mut self.replication else {
                // Without a channel, STOP REPLICA succeeds and every other statement fails.
                return match action {
                    Action::StopIoThread => Ok(()),
                    _ => Err("there is no channel".to_owned()),
                };
            };
            match action {
                Action::StopIoThread => {
                    replication.io = ThreadState::Off;
                    replication.acknowledges = false;
                    false
                }
                Action::StartIoThread => {
                    replication.io = ThreadState::Connecting;
                    replication.io_error = None;
                    replication.acknowledges = acknowledges;
                    replication.tried_ms = 0;
                    false
                }
                Action::StartSqlThread => {
                    replication.sql = ThreadState::On;
                    replication.sql_error = None;
                    return Ok(());
                }
                Action::RepointChannel { source } => {
                    if replication.io != ThreadState::Off {
                        return Err("the IO thread runs".to_owned());
                    }
                    // The source's uuid is forgotten only if its host or port changes.
                    if replication.source != *source {
                        replication.source = source.clone();
                        replication.source_uuid = None;
                    }
                    replication.io_error = None;
                    replication.sql == ThreadState::Off
                }
                other => return Err(format!("{} is not modelled", other.name())),
            }
        };
        if loses_relay_log {
            self.lose_relay_log();
        }
        self.new_connection();
        Ok(())
    }

    fn lose_relay_log(&mut self) {
        self.relay.clear();
        self.relay_synced = 0;
        self.received = self.executed.clone();
    }

    /// RESET REPLICA ALL: removes the channel and discards the unapplied relay log.
    pub fn forget_channel(&mut self) {
        self.replication = None;
        self.lose_relay_log();
    }

    /// Makes semi-sync require `acks` acks, also for waiting commits. Returns the commits that this releases.
    pub fn wait_for(&mut self, acks: u32) -> Vec<Transaction> {
        self.run.source_semi_sync = true;
        self.run.acks = acks;
        self.release()
    }

    /// Disables source semi-sync: waiting commits complete and return OK, although no replica acknowledged them.
    pub fn release_without_acknowledgement(&mut self) -> Vec<Transaction> {
        self.run.source_semi_sync = false;
        let waiters = std::mem::take(&mut self.run.waiters);
        let released: Vec<Transaction> = waiters.into_iter().map(|it| it.transaction).collect();
        for transaction in &released {
            self.commit(transaction);
        }
        released
    }

    /// Truncates a stopped server's own uncommitted transactions that are not in `kept`, and sets a new uuid.
    pub fn cut_tail(&mut self, kept: &GtidSet, _epoch: Epoch, uuid: String) {
        let tail = self.logged.of_server(&self.uuid).subtract(kept);
        let executed = self.executed.clone();
        self.binlog.retain(|transaction| {
            !tail.has(&transaction.source, transaction.number)
                || executed.has(&transaction.source, transaction.number)
        });
        self.logged = self
            .binlog
            .iter()
            .fold(GtidSet::new(), |mut set, transaction| {
                set.add(
                    transaction.source.clone(),
                    transaction.number,
                    transaction.number,
                );
                set
            });
        self.uuid = uuid;
    }

    /// Replaces the data by what the donor has committed, and takes a new `server_uuid`.
    pub fn clone_from_donor(&mut self, donor: &Mysqld, uuid: String) {
        self.uuid = uuid;
        self.executed = donor.executed.clone();
        self.received = donor.executed.clone();
        self.binlog = donor
            .binlog
            .iter()
            .filter(|transaction| donor.executed.has(&transaction.source, transaction.number))
            .cloned()
            .collect();
        self.logged = self.executed.clone();
        self.schemas = donor.schemas.clone();
        // The donor's data is consistent with its binary log, so the applier works again.
        self.broken = false;
        self.accounts = donor.accounts.clone();
        self.relay.clear();
        self.relay_synced = 0;
        self.replication = None;
        self.die();
    }

    /// The channel as the agent sees it.
    pub fn channel(&self, now_ms: u64, lag_ms: u64) -> Option<Channel> {
        self.replication.as_ref().map(|replication| Channel {
            source: replication.source.clone(),
            own_account: true,
            source_uuid: replication.source_uuid.clone(),
            io: replication.io,
            sql: replication.sql,
            io_error: replication.io_error.clone(),
            sql_error: replication.sql_error.clone(),
            source_executed: replication.source_executed.clone(),
            heartbeat_age_ms: Some(now_ms.saturating_sub(replication.heard_ms)),
            lag_ms: Some(lag_ms),
            foreign: None,
        })
    }

    /// How many times each client value is committed in the engine.
    pub fn values(&self) -> BTreeMap<u64, u32> {
        let mut values = BTreeMap::new();
        for transaction in &self.binlog {
            if let What::Write(value) = transaction.what
                && self.executed.has(&transaction.source, transaction.number)
            {
                *values.entry(value).or_default() += 1;
            }
        }
        values
    }
}
