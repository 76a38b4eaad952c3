//! Keeps a query from seeing a part of an atomic commit, in a READ COMMITTED transaction that has locked or changed rows.
//!
//! Each statement there has its own snapshot, in which no other can read the sums of commit marks. So they are read before and
//! after the query, which is repeated if they have changed. Its last attempt stops the commits.

use tokio::time::sleep;
use vt_agent_core::snapshots::{Reader, Servers, Step, Sums};

use crate::backend::own_account::OwnAccount;
use crate::backend::{Failure, Target, Worker, settle};
use crate::error::CommitError;
use crate::state::State;
use crate::transaction::{Gate, Reading, WHOLE};

pub(super) struct CommitWatch {
    targets: Vec<Target>,
    before: Sums,
    gate: Option<Gate>,
}

impl CommitWatch {
    /// Call [`Self::begin`] next, and [`Self::end`] whatever fails.
    pub fn new(targets: Vec<Target>) -> Self {
        Self {
            targets,
            before: Sums::default(),
            gate: None,
        }
    }

    async fn read(&self, worker: &Worker, own: &State) -> Result<Sums, Failure> {
        let mut states = Vec::from_iter(
            self.targets
                .iter()
                .map(|_| OwnAccount::of(worker, own).session()),
        );
        let pool = worker.side();
        let reading = Reading::of(pool, &mut states, &self.targets).await;
        states.iter_mut().for_each(|it| settle::release(pool, it));
        let reading = reading?;
        Ok(if reading.is_partial {
            Sums::default()
        } else {
            reading.sums
        })
    }

    pub async fn begin(
        &mut self,
        worker: &Worker,
        own: &State,
        is_last: bool,
    ) -> Result<(), Failure> {
        if is_last {
            return Ok(self
                .gate
                .insert(Gate::new(worker, own, self.targets.clone()))
                .close(worker, WHOLE)
                .await?);
        }
        for differed in 0.. {
            let reader = Reader {
                differed,
                joins_late: false,
                can_reopen: true,
                servers: Servers::Primaries,
            };
            let Step::Open(pause) = reader.next() else {
                break;
            };
            if !pause.is_zero() {
                sleep(pause).await;
            }
            self.before = self.read(worker, own).await?;
            if self.before.differences(|_| true).is_empty() {
                return Ok(());
            }
        }
        Err(CommitError::Overtaken.into())
    }

    /// Fails if the query may have seen a part of a commit.
    pub async fn check(&mut self, worker: &Worker, own: &State) -> Result<(), Failure> {
        let is_whole = match &mut self.gate {
            Some(gate) => gate.open(worker).await.is_ok(),
            None => self.read(worker, own).await? == self.before,
        };
        is_whole.then_some(()).ok_or(CommitError::Overtaken.into())
    }

    pub fn end(self, worker: &Worker) {
        if let Some(gate) = self.gate {
            gate.release(worker);
        }
    }
}
