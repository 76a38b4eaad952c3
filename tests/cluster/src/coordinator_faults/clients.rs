//! Clients that continuously read and write a few hot records through any member. A write with an unknown outcome is
//! retried on another member with the same request id until a timeout; its outcome then stays unknown. The clients
//! record responses and check nothing.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use vt_sim::{
    check::linearizable::{Answer, Call, Change},
    random::Random,
};

use super::{
    MEMBERS,
    diary::Diary,
    recorder::Recorder,
    register::{Failure, Register},
};

/// The number of concurrent clients.
pub const CLIENTS: usize = 12;
/// The number of records. Adjacent pairs are sometimes read and written together.
pub const RECORDS: usize = 6;
/// The range of a client's request timeout in milliseconds, from shorter to longer than an election.
const ANSWER_MS: (u64, u64) = (100, 2_000);
/// How long most clients retry to learn the outcome of a write: longer than any fault lasts.
const PATIENCE: Duration = Duration::from_secs(30);
/// The percentage of writes that are given up after the first missing response.
const IMPATIENT_PERCENT: u64 = 10;
/// The percentage of writes that delete their record.
const DELETES_PERCENT: u64 = 10;
/// The pause between two operations of a client, in milliseconds.
const THINK_MS: (u64, u64) = (0, 15);
/// The pause before a request is retried.
const AGAIN: Duration = Duration::from_millis(30);

/// What all clients share.
#[derive(Clone)]
pub struct Stage {
    pub recorder: Arc<Recorder>,
    pub diary: Arc<Diary>,
    /// Tells the clients to finish their current operations and start no new ones.
    pub stop: Arc<AtomicBool>,
}

/// One client that reads and writes records.
pub struct Client {
    number: u64,
    random: Random,
    register: Register,
    stage: Stage,
    /// Revisions as far as this client knows; zero for a record that does not exist.
    known: BTreeMap<String, u64>,
    writes: u64,
    /// The member that this client used last, and keeps using while it answers.
    member: usize,
}

pub fn record(number: usize) -> String {
    format!("k{number}")
}

impl Client {
    pub fn new(number: u64, random: Random, register: Register, stage: Stage) -> Self {
        Self {
            number,
            random,
            register,
            stage,
            known: BTreeMap::new(),
            writes: 0,
            member: number as usize % MEMBERS,
        }
    }

    /// Reads and writes at random until `stop` is set.
    pub async fn run(mut self) {
        while !self.stage.stop.load(Ordering::Relaxed) {
            if self.random.chance(45) {
                self.read().await;
            } else {
                self.write().await;
            }
            let pause = self.random.between(THINK_MS.0, THINK_MS.1);
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
    }

    fn pick_member(&mut self) -> usize {
        self.member = self.random.between(0, MEMBERS as u64 - 1) as usize;
        self.member
    }

    fn limit(&mut self) -> Duration {
        Duration::from_millis(self.random.between(ANSWER_MS.0, ANSWER_MS.1))
    }

    /// Chooses one record or a pair at random.
    fn records(&mut self) -> Vec<String> {
        let number = self.random.between(0, RECORDS as u64 - 1) as usize;
        if self.random.chance(20) {
            let first = number / 2 * 2;
            return vec![record(first), record(first + 1)];
        }
        vec![record(number)]
    }

    async fn read(&mut self) {
        let records = self.records();
        let member = self.pick_member();
        self.read_at(member, records).await;
    }

    async fn read_at(&mut self, member: usize, records: Vec<String>) {
        let limit = self.limit();
        let call = Call::Read {
            records: records.clone(),
        };
        let id = self.stage.recorder.call(self.number, call);
        match self.register.read(member, &records, limit).await {
            Ok((index, answer)) => {
                self.learn(&records, &answer);
                self.stage.recorder.answer(id, answer, Some(index));
            }
            Err(Failure::Elsewhere(Some(leader))) => self.member = leader,
            Err(failure) => self.complain(failure),
        }
    }

    fn learn(&mut self, records: &[String], answer: &Answer) {
        if let Answer::Read { found } = answer {
            for (record, found) in records.iter().zip(found) {
                let revision = found.as_ref().map_or(0, |(revision, _)| *revision);
                self.known.insert(record.clone(), revision);
            }
        }
    }

    fn complain(&self, failure: Failure) {
        if let Failure::Unforeseen(text) = failure {
            let number = self.number;
            self.stage
                .diary
                .find(format!("client {number} was told: {text}"));
        }
    }

    async fn write(&mut self) {
        let records = self.records();
        // Half of the writes use the revisions that the client remembers, without reading first.
        if self.random.chance(50) {
            let member = self.pick_member();
            self.read_at(member, records.clone()).await;
        }
        self.writes += 1;
        let request_id = format!("client-{}-{}", self.number, self.writes);
        let deletes = self.random.chance(DELETES_PERCENT);
        let change = |record: &String| {
            let expected = self.known.get(record).copied().unwrap_or(0);
            Change {
                record: record.clone(),
                expected,
                value: (expected == 0 || !deletes).then(|| request_id.clone()),
            }
        };
        let changes: Vec<_> = records.iter().map(change).collect();
        let call = Call::Write {
            changes: changes.clone(),
        };
        let id = self.stage.recorder.call(self.number, call);
        let Some(answer) = self.insist(&request_id, &changes).await else {
            return;
        };
        match &answer {
            Answer::Written { revision } => {
                for change in &changes {
                    let known = if change.value.is_some() { *revision } else { 0 };
                    self.known.insert(change.record.clone(), known);
                }
            }
            Answer::Conflict { record, found } => {
                self.known.insert(record.clone(), *found);
            }
            _ => {}
        }
        self.stage.recorder.answer(id, answer, None);
    }

    /// Sends a write again and again, with the same request id, until its outcome is known or the client gives up.
    async fn insist(&mut self, request_id: &str, changes: &[Change]) -> Option<Answer> {
        let patience = if self.random.chance(IMPATIENT_PERCENT) {
            Duration::ZERO
        } else {
            PATIENCE
        };
        let deadline = Instant::now() + patience;
        let mut member = if self.random.chance(50) {
            self.member
        } else {
            self.pick_member()
        };
        loop {
            let limit = self.limit();
            let answer = self
                .register
                .write(member, request_id, changes, limit)
                .await;
            match answer {
                Ok(answer) => return Some(answer),
                // The request was not executed, so a retry at the leader does not count against the client's timeout.
                Err(Failure::Elsewhere(Some(leader))) => {
                    member = leader;
                    self.member = leader;
                }
                Err(failure @ Failure::Unforeseen(_)) => {
                    self.complain(failure);
                    return None;
                }
                Err(_) => member = self.pick_member(),
            }
            if Instant::now() > deadline {
                return None;
            }
            tokio::time::sleep(AGAIN).await;
        }
    }
}
