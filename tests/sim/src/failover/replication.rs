//! Simulates the traffic between the modelled servers: binary log events, acknowledgements, applied transactions and
//! client writes.

use std::collections::BTreeSet;

use vt_coordinator_core::log::apply::apply;
use vt_proto::{
    epoch::Incarnation, gtid::GtidSet, report::ThreadState, routing::ServingState,
    topology::replication_user,
};

use super::{
    ackers,
    host::Life,
    mysqld::{Transaction, What},
    sabotage::Sabotage,
    world::{SimEvent, World, host_at, node},
};
use crate::check::Violation;

/// The interval at which an IO thread polls its source.
const IO_STEP_MS: u64 = 10;
/// An IO thread reconnects after receiving nothing from its source for this long (replica_net_timeout).
const NET_TIMEOUT_MS: u64 = 4_000;
/// The interval between a replica's attempts to connect to its source (SOURCE_CONNECT_RETRY).
const CONNECT_RETRY_MS: u64 = 1_000;
/// The most transactions that one poll fetches.
const BATCH: usize = 20;
/// The number of client sessions. Each waits for its OK before it writes again.
const SESSIONS_MAX: usize = 32;
/// MySQL's error for a replica that has transactions that its source lacks.
const AHEAD_ERROR: u32 = 1236;
/// MySQL's "access denied" error, for an account that the source does not have.
const DENIED_ERROR: u32 = 1045;
const LOCKED_ERROR: u32 = 3118;

impl World {
    pub(super) fn io_step(&mut self, host: usize) {
        self.after(IO_STEP_MS, SimEvent::IoStep { host });
        let waits = self.hosts[host].waits_since_ms(self.now_ms).is_some();
        if waits || !self.hosts[host].is_working(self.now_ms) {
            return;
        }
        let Some(replication) = &self.hosts[host].mysqld.replication else {
            return;
        };
        let (io, heard_ms, tried_ms) = (replication.io, replication.heard_ms, replication.tried_ms);
        let source = host_at(&replication.source);
        let reachable = self.network.connected(node(host), node(source));
        let refuses = reachable && !self.hosts[source].has_process();
        let sends = self.hosts[source].waits_since_ms(self.now_ms).is_none();
        let answers = reachable && sends && self.hosts[source].is_working(self.now_ms);
        let late = self.now_ms.saturating_sub(heard_ms) > NET_TIMEOUT_MS;
        match io {
            ThreadState::Off => {}
            ThreadState::On if refuses || (!answers && late) => self.disconnect(host),
            ThreadState::On if answers => self.fetch(host, source),
            ThreadState::On => {}
            ThreadState::Connecting if answers && self.now_ms >= tried_ms + CONNECT_RETRY_MS => {
                self.connect(host, source);
            }
            ThreadState::Connecting => {}
        }
    }

    fn disconnect(&mut self, host: usize) {
        let now_ms = self.now_ms;
        let mysqld = &mut self.hosts[host].mysqld;
        if let Some(replication) = &mut mysqld.replication {
            replication.io = ThreadState::Connecting;
            replication.tried_ms = now_ms;
        }
        mysqld.new_connection();
    }

    fn connect(&mut self, host: usize, source: usize) {
        let now_ms = self.now_ms;
        let theirs = &self.hosts[source].mysqld;
        let ahead = self.hosts[host]
            .mysqld
            .received
            .of_server(&theirs.uuid)
            .subtract(&theirs.logged);
        let source_uuid = theirs.uuid.clone();
        let refusal = self.refusal(host, source);
        let mysqld = &mut self.hosts[host].mysqld;
        let Some(replication) = &mut mysqld.replication else {
            return;
        };
        if let Some(error) = refusal {
            replication.tried_ms = now_ms;
            replication.io_error = Some(error.clone());
            self.note(|| format!("tablet {host}: tablet {source} refuses it: {}", error.1));
            return;
        }
        if !ahead.is_empty() {
            replication.io = ThreadState::Off;
            replication.io_error = Some((AHEAD_ERROR, format!("this replica is ahead: {ahead}")));
            self.note(|| format!("tablet {host}: tablet {source} refuses it: ahead by {ahead}"));
            return;
        }
        replication.io = ThreadState::On;
        replication.io_error = None;
        replication.source_uuid = Some(source_uuid);
        replication.heard_ms = now_ms;
        let acknowledges = replication.acknowledges;
        mysqld.new_connection();
        self.hosts[source].mysqld.run.connected(host, acknowledges);
        self.note(|| {
            format!("tablet {host}: replicates from tablet {source}, acknowledges: {acknowledges}")
        });
    }

    /// The error with which the source refuses the replica's login, if any.
    fn refusal(&self, host: usize, source: usize) -> Option<(u32, String)> {
        let account = &self.hosts[host].account;
        match self.hosts[source].mysqld.accounts.get(account) {
            Some(false) => None,
            Some(true) => Some((LOCKED_ERROR, format!("{account} is locked"))),
            None => Some((DENIED_ERROR, format!("there is no {account}"))),
        }
    }

    /// Sets how many acknowledgements source semi-sync needs (`None`: off), which may release waiting commits.
    pub(super) fn switch_semi_sync(
        &mut self,
        host: usize,
        acks: Option<u32>,
    ) -> Result<(), String> {
        if self.hosts[host].life != Life::Up {
            return Err("mysqld does not answer".to_owned());
        }
        let mysqld = &mut self.hosts[host].mysqld;
        let released = match acks {
            Some(acks) => mysqld.wait_for(acks),
            None => mysqld.release_without_acknowledgement(),
        };
        self.all_committed(host, &released);
        Ok(())
    }

    /// Locks these replication accounts on `source`, and kills their connections.
    pub(super) fn lock_out(&mut self, source: usize, accounts: &[String]) -> Result<(), String> {
        if self.hosts[source].life != Life::Up {
            return Err("mysqld does not answer".to_owned());
        }
        if self.sabotage != Some(Sabotage::KillWithoutLock) {
            let locked = accounts.iter().map(|account| (account.clone(), true));
            self.hosts[source].mysqld.accounts.extend(locked);
        }
        if self.sabotage == Some(Sabotage::LockWithoutKill) {
            return Ok(());
        }
        for host in 0..self.hosts.len() {
            let replication = self.hosts[host].mysqld.replication.as_ref();
            let is_connected = replication.is_some_and(|it| {
                it.io == ThreadState::On
                    && host_at(&it.source) == source
                    && accounts.contains(&self.hosts[host].account)
            });
            if is_connected {
                self.note(|| format!("tablet {host}: tablet {source} ends its connection"));
                self.disconnect(host);
            }
        }
        Ok(())
    }

    /// Drops the accounts of deleted tablets. The real agent drops every account not in `open`; the model keeps those
    /// of locked-out tablets, so that the lock alone must keep them out.
    pub(super) fn drop_accounts(&mut self, source: usize, open: &[String]) -> Result<(), String> {
        if self.sabotage == Some(Sabotage::KeepAccounts) {
            return Ok(());
        }
        self.read_log();
        let known = self.hosts[source].mysqld.accounts.keys();
        let tablets = self.committed.tablets.values();
        let users: BTreeSet<String> = tablets
            .map(|tablet| replication_user(&tablet.value.alias, &tablet.value.mysql))
            .collect();
        let is_deleted = |account: &&String| !open.contains(account) && !users.contains(*account);
        let gone: Vec<String> = known.filter(is_deleted).cloned().collect();
        if !gone.is_empty() {
            self.lock_out(source, &gone)?;
            let accounts = &mut self.hosts[source].mysqld.accounts;
            accounts.retain(|account, _| !gone.contains(account));
        }
        Ok(())
    }

    fn fetch(&mut self, host: usize, source: usize) {
        let now_ms = self.now_ms;
        let mysqld = &self.hosts[host].mysqld;
        let Some(replication) = &mysqld.replication else {
            return;
        };
        let have = mysqld.received.union(&replication.sent);
        let transactions = self.hosts[source].mysqld.to_send(&have, BATCH);
        let connection = replication.connection;
        let (from, to) = (node(source), node(host));
        let (mut sent, mut order) = (replication.sent.clone(), replication.sent_count);
        for transaction in &transactions {
            let Some(at_ms) = self.network.connection_arrival(now_ms, from, to) else {
                self.disconnect(host);
                return;
            };
            let at_ms = at_ms + self.delay_ms();
            sent = sent.union(&transaction.gtid());
            let transaction = transaction.clone();
            self.at(
                at_ms,
                SimEvent::Relay {
                    host,
                    source,
                    connection,
                    order,
                    transaction,
                },
            );
            order += 1;
        }
        let executed = match self.sabotage {
            Some(Sabotage::TrustHeartbeats) => GtidSet::new(),
            _ => self.hosts[source].mysqld.executed.clone(),
        };
        if let Some(replication) = &mut self.hosts[host].mysqld.replication {
            replication.sent = sent;
            replication.sent_count = order;
            replication.heard_ms = now_ms;
            replication.source_executed.get_or_insert(executed);
        }
    }

    /// The extra delay of a large transaction on a slow link. Its packets keep the connection alive meanwhile.
    fn delay_ms(&mut self) -> u64 {
        if self.now_ms < self.network.slow_until_ms {
            self.client_random.between(500, 4_000)
        } else {
            0
        }
    }

    pub(super) fn relay_arrives(
        &mut self,
        host: usize,
        source: usize,
        (connection, order): (u64, u64),
        transaction: Transaction,
    ) {
        let host_state = &self.hosts[host];
        let replication = host_state.mysqld.replication.as_ref();
        let Some(current) =
            replication.filter(|r| r.connection == connection && r.io == ThreadState::On)
        else {
            return;
        };
        let in_turn = current.read_count == order;
        if !in_turn || !host_state.is_working(self.now_ms) || host_state.troubles.has_bad_disk() {
            // The data stays in the socket buffer until the replica reads it.
            self.after(
                20,
                SimEvent::Relay {
                    host,
                    source,
                    connection,
                    order,
                    transaction,
                },
            );
            return;
        }
        if !self.network.passes(node(source), node(host)) {
            self.disconnect(host);
            return;
        }
        let mysqld = &mut self.hosts[host].mysqld;
        mysqld.receive(transaction.clone());
        if let Some(replication) = &mut mysqld.replication {
            replication.read_count += 1;
        }
        if mysqld.replication.as_ref().is_some_and(|r| r.acknowledges) {
            self.send_ack(host, source, transaction);
        }
    }

    fn send_ack(&mut self, replica: usize, source: usize, transaction: Transaction) {
        let (from, to) = (node(replica), node(source));
        let incarnation = self.hosts[source].incarnation;
        let connection = self.connection_of(replica);
        self.acknowledgements.gave(replica, &transaction.gtid());
        match self.network.connection_arrival(self.now_ms, from, to) {
            Some(at_ms) => self.at(
                at_ms,
                SimEvent::Ack {
                    source,
                    incarnation,
                    replica,
                    connection,
                    transaction,
                },
            ),
            None => self.disconnect(replica),
        }
    }

    fn connection_of(&self, replica: usize) -> Option<u64> {
        let replication = self.hosts[replica].mysqld.replication.as_ref();
        replication.map(|replication| replication.connection)
    }

    /// Delivers a replica's semi-sync ack for everything up to a transaction. Acks are never resent, and an ack whose
    /// connection has broken is lost half of the time.
    pub(super) fn ack_arrives(
        &mut self,
        source: usize,
        incarnation: Incarnation,
        replica: usize,
        connection: Option<u64>,
        transaction: Transaction,
    ) {
        let is_current = connection == self.connection_of(replica);
        let is_broken = !is_current || !self.network.passes(node(replica), node(source));
        if is_broken && self.random.chance(50) {
            self.note(|| {
                format!(
                    "tablet {source}: what tablet {replica} acknowledged is lost: {}",
                    transaction.gtid()
                )
            });
            // TCP loses data only together with its connection.
            if is_current {
                self.disconnect(replica);
            }
            return;
        }
        let host_state = &mut self.hosts[source];
        if host_state.incarnation != incarnation || !host_state.has_process() {
            return;
        }
        if !host_state.is_working(self.now_ms) {
            self.after(
                20,
                SimEvent::Ack {
                    source,
                    incarnation,
                    replica,
                    connection,
                    transaction,
                },
            );
            return;
        }
        let done = host_state
            .mysqld
            .acknowledge(replica, &transaction.source, transaction.number);
        self.all_committed(source, &done);
    }

    pub(super) fn apply_step(&mut self, host: usize) {
        let wait_ms = self.random.between(1, 25);
        self.after(wait_ms, SimEvent::ApplyStep { host });
        let synced = self.random.chance(5);
        let host_state = &mut self.hosts[host];
        if host_state.is_working(self.now_ms) {
            if !host_state.applier_stalled && !host_state.troubles.has_bad_disk() {
                host_state.mysqld.apply_one();
            }
            if synced {
                host_state.mysqld.relay_synced = host_state.mysqld.relay.len();
            }
        }
    }

    /// Simulates a client's write, to the primary that a router chooses or, bypassing routers, to any tablet.
    pub(super) fn client(&mut self) {
        let wait_ms = self.client_random.between(5, 60);
        self.after(wait_ms, SimEvent::Client);
        let hosts = self.first_set_size() as u64;
        let anywhere = self.client_random.between(0, hosts - 1) as usize;
        let routed = self.routers[anywhere]
            .replica_set(&self.set)
            .and_then(|set| {
                let serving = set.state == ServingState::Serving;
                set.primary
                    .as_ref()
                    .filter(|_| serving)
                    .map(|(alias, _)| alias.clone())
            });
        let target = match routed.and_then(|alias| self.host_of(&alias)) {
            Some(host) if self.client_random.chance(50) => host,
            _ => anywhere,
        };
        if !self.hosts[target].accepts_clients(self.now_ms)
            || self.hosts[target].mysqld.run.waiters.len() >= SESSIONS_MAX
        {
            return;
        }
        if self.is_lost_in_the_crowd(target) {
            return;
        }
        self.next_value += 1;
        let what = What::Write(self.next_value);
        if self.hosts[target].hang(&what) {
            return;
        }
        if let Some(transaction) = self.hosts[target].mysqld.write(what) {
            self.note(|| format!("tablet {target}: OK without waiting for acknowledgements"));
            self.committed(target, &transaction);
        }
    }

    /// The tablets that could acknowledge a client's write now: writable, and with enough ackers connected.
    pub(super) fn able_to_acknowledge(&self) -> Vec<usize> {
        (0..self.first_set_size())
            .filter(|host| {
                let state = &self.hosts[*host];
                let run = &state.mysqld.run;
                let ackers = ackers::ackers_of(&self.hosts, *host);
                let enough = !run.source_semi_sync || ackers >= run.acks as usize;
                state.has_process() && !run.read_only && enough
            })
            .collect()
    }

    /// Applies all remaining log entries to `committed`.
    fn read_log(&mut self) {
        while let Some((index, command)) = self.log.after(self.committed.applied) {
            // Ignore the result: a refused command matters only to the caller that proposed it.
            let _ = apply(&mut self.committed, index, &command);
        }
    }

    /// Checks that each replica that sends acks to the primary, or would on reconnect, is recorded as an acker.
    pub(super) fn recorded_acknowledge(&mut self) -> Result<(), Violation> {
        self.read_log();
        let Some(set) = self.committed.replica_sets.get(&self.set) else {
            return Ok(());
        };
        let record = &set.value;
        let Some(primary) = record.primary.as_ref().and_then(|it| self.host_of(it)) else {
            return Ok(());
        };
        let begun = &self.hosts[primary].persisted.primaryship;
        if begun.as_ref().is_none_or(|it| it.epoch != record.epoch) {
            return Ok(());
        }
        let unknown = self.hosts.iter().find(|host| {
            !record.ackers.contains(&host.tablet.alias)
                && (ackers::acknowledges(host, primary, ThreadState::On)
                    || (ackers::acknowledges(host, primary, ThreadState::Connecting)
                        && !ackers::is_locked_out(host, &self.hosts[primary])))
        });
        match unknown {
            Some(host) => Err(format!(
                "tablet {} acknowledges to tablet {primary} in epoch {} and is not recorded",
                host.index, record.epoch
            )),
            None => Ok(()),
        }
    }
}
