//! Drives the simulated clients: sends their requests, retries them, and records the responses.

use super::client::*;
use super::{
    network::{CLIENTS, MS},
    sabotage::Sabotage,
    world::{SimEvent, World},
};

impl World {
    /// Starts the client's next operation, if it is idle.
    pub(super) fn client_turn(&mut self, index: usize) {
        let enough = self.served_reads.min(self.served_writes) >= SERVED_ENOUGH;
        if self.healed_us.is_some() && enough {
            return;
        }
        if !self.clients[index].is_idle() {
            return;
        }
        let what = if self.prepared {
            self.next_what(index)
        } else if index == 0 {
            What::Prepare
        } else {
            self.after(20 * MS, SimEvent::ClientTurn { client: index });
            return;
        };
        let id = call(&what).map(|call| {
            let moment = self.moment();
            self.history.call(index as u64, moment, call)
        });
        let healed = self.healed_us.is_some();
        let members = self.hosts.len() as u64;
        let client = &mut self.clients[index];
        if client.random.chance(15) || client.favourite >= members as usize {
            client.favourite = client.random.between(0, members - 1) as usize;
        }
        client.operation += 1;
        client.pending = Some(Pending {
            id,
            what,
            attempts_left: client.attempts_max + if healed { 40 } else { 0 },
            since_heal: healed,
        });
        self.attempt(index);
    }

    fn next_what(&mut self, index: usize) -> What {
        let records = self.records as u64 - 1;
        let client = &mut self.clients[index];
        let random = &mut client.random;
        let first = random.between(0, records) as usize;
        let mut touched = vec![first];
        if random.chance(15) {
            let second = random.between(0, records) as usize;
            touched.extend((second != first).then_some(second));
        }
        if !random.chance(client.write_percent) {
            return What::Read(touched);
        }
        let value = format!("c{index}-{}", client.operation + 1);
        let changes = touched.into_iter().map(|record| {
            let known = client.known.get(&record).copied().unwrap_or(0);
            let stale = random.chance(4);
            let expected = if stale && random.chance(50) {
                0
            } else if stale {
                random.between(0, known)
            } else {
                known
            };
            let delete = random.chance(client.delete_percent);
            (record, expected, (!delete).then(|| value.clone()))
        });
        What::Write(changes.collect())
    }

    fn attempt(&mut self, index: usize) {
        let forget = self.sabotage == Some(Sabotage::ForgetDedupe);
        let client = &mut self.clients[index];
        let Some(pending) = &mut client.pending else {
            return;
        };
        pending.attempts_left = pending.attempts_left.saturating_sub(1);
        client.attempt += 1;
        let host = client.favourite;
        let again = if forget {
            format!("-{}", client.attempt)
        } else {
            String::new()
        };
        let request = Request {
            client: index,
            operation: client.operation,
            request_id: format!("c{index}-{}{again}", client.operation),
            what: pending.what.clone(),
        };
        let (attempt, patience_us) = (client.attempt, client.patience_ms * MS);
        self.after(
            patience_us,
            SimEvent::ClientPatience {
                client: index,
                attempt,
            },
        );
        for at_us in self
            .network
            .arrivals(self.now_us, CLIENTS, self.hosts[host].id)
        {
            let request = Box::new(request.clone());
            self.at(at_us, SimEvent::Request { host, request });
        }
    }

    /// Handles a client's timeout: it retries at a random member.
    pub(super) fn client_patience(&mut self, index: usize, attempt: u64) {
        let members = self.hosts.len() as u64;
        let client = &mut self.clients[index];
        if client.attempt == attempt && !client.is_idle() {
            client.favourite = client.random.between(0, members - 1) as usize;
            self.client_asks_again(index, attempt);
        }
    }

    /// Retries the client's request, unless it has already been retried.
    pub(super) fn client_asks_again(&mut self, index: usize, attempt: u64) {
        let client = &self.clients[index];
        let Some(pending) = client
            .pending
            .as_ref()
            .filter(|_| client.attempt == attempt)
        else {
            return;
        };
        if pending.attempts_left == 0 && pending.id.is_some() {
            self.finish(index, &Reply::Again { leader: None });
        } else {
            self.attempt(index);
        }
    }

    /// Handles a member's response to a client.
    pub(super) fn answered(&mut self, index: usize, operation: u64, host: usize, told: &Reply) {
        let members = self.hosts.len() as u64;
        let client = &mut self.clients[index];
        if client.is_idle() || client.operation != operation {
            return;
        }
        if let Reply::Again { leader } = told {
            client.sent_away(host, *leader, members);
            // Retry after a short delay, and not concurrently with another attempt.
            let (attempt, wait_us) = (client.attempt, client.random.between(1, 40) * MS);
            self.after(
                wait_us,
                SimEvent::ClientAsksAgain {
                    client: index,
                    attempt,
                },
            );
            return;
        }
        self.finish(index, told);
    }

    fn finish(&mut self, index: usize, told: &Reply) {
        let moment = self.moment();
        let client = &mut self.clients[index];
        let Some(pending) = client.pending.take() else {
            return;
        };
        match (&pending.what, told) {
            (What::Prepare, Reply::Again { .. }) => {}
            (What::Prepare, _) => self.prepared = true,
            (What::Read(records), Reply::Read(found, _)) => {
                let revisions = found.iter().map(|found| found.as_ref().map_or(0, |f| f.0));
                client.known.extend(records.iter().copied().zip(revisions));
            }
            (What::Write(changes), Reply::Written(revision)) => {
                let revisions = changes.iter();
                let revisions = revisions.map(|(record, _, value)| {
                    (*record, if value.is_some() { *revision } else { 0 })
                });
                client.known.extend(revisions);
            }
            (_, Reply::Conflict(record, found)) => drop(client.known.insert(*record, *found)),
            _ => {}
        }
        let wait_us = client.random.between(1, client.pause_ms_max) * MS;
        let request_id = format!("c{index}-{}", client.operation);
        if let Some(id) = pending.id {
            self.history.answer(id, moment, answer(told));
            self.note(|| format!("client {index}: {:?} -> {told:?}", pending.what));
        }
        match told {
            Reply::Read(..) if pending.since_heal => self.served_reads += 1,
            Reply::Written(_) if pending.since_heal => self.served_writes += 1,
            _ => {}
        }
        if let (What::Write(_), Reply::Conflict(..) | Reply::Refused) = (&pending.what, told) {
            let refused = self.judge.refused(&request_id);
            self.check(refused);
        }
        if let (Some(id), Reply::Written(index) | Reply::Read(_, index)) = (pending.id, told) {
            self.judge.answered(&self.history, id, *index, &request_id);
        }
        self.after(wait_us, SimEvent::ClientTurn { client: index });
    }
}
