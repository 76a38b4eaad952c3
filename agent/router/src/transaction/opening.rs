//! Opens the snapshots of a transaction so that they have the same atomic commits. `vt_agent_core::snapshots` decides what
//! follows if they differ.

mod comparing;

use std::cell::RefCell;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use vt_agent_core::notes::Touches;
use vt_agent_core::snapshots::{Reader, Servers, Step};

use super::branches::roll_back_alone;
use super::participants::{Joining, Participant, join};
use super::sums::Reading;
use super::together::finish;
use super::view::{Wanted, has_set};
use super::{ROLLBACK, Transaction};
use crate::backend::sink::Sink;
use crate::backend::{Failure, Request, Target, Worker, internal, settle};
use crate::error::{CommitError, RouterError};
use crate::state::{Broken, Role, State};

/// A replica set that no statement needs yet may hold a read up for this long.
const SPARE_TIME_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    /// The transaction's view has this snapshot already.
    InView,
    Needed,
    Spare,
}

/// One of the snapshots.
struct Seat {
    target: Target,
    need: Need,
    /// No statement has used the transaction's connection there.
    is_standby: bool,
}

/// One check of a transaction's snapshots.
pub struct Opening<'a> {
    transaction: &'a mut Transaction,
    worker: &'a Worker,
    own: &'a mut State,
    seats: Vec<Seat>,
    /// The statements that begin the session's own part again.
    beginning: Vec<Vec<u8>>,
    /// What later reads are likely to ask of any replica set. `None` if no commit may be excused.
    expected: Option<Touches>,
}

fn is_at(state: &State, target: &Target) -> bool {
    state
        .lease
        .as_ref()
        .is_some_and(|it| it.place.replica_set == *target.replica_set)
}

fn is_for(participant: &Participant, target: &Target) -> bool {
    participant.replica_set == target.replica_set && !participant.is_side_connection
}

impl<'a> Opening<'a> {
    /// Makes the snapshots that these requests are about to read part of the transaction's view.
    pub(super) async fn before(
        transaction: &'a mut Transaction,
        worker: &'a Worker,
        own: &'a mut State,
        requests: &[Request],
    ) -> Result<(), Failure> {
        match transaction.wanted_for(worker, own, requests) {
            Some(wanted) => Self::add(transaction, worker, own, wanted).await,
            None => Ok(()),
        }
    }

    pub(super) async fn add(
        transaction: &'a mut Transaction,
        worker: &'a Worker,
        own: &'a mut State,
        wanted: Wanted,
    ) -> Result<(), Failure> {
        Box::pin(async {
            Self::new(transaction, worker, own, wanted)
                .await?
                .run(false)
                .await
        })
        .await
    }

    /// Opens the spares after a statement that has opened the first snapshot itself. Its client has had its answer.
    pub async fn catch_up(
        transaction: &'a mut Transaction,
        worker: &'a Worker,
        own: &'a mut State,
    ) {
        transaction.tend_view(worker, own);
        let wanted = Wanted {
            needed: Vec::new(),
            spare: std::mem::take(&mut transaction.view.due),
        };
        // A further query would take the place of the statement's warnings.
        if wanted.spare.is_empty() || own.pins.diagnostics || !own.is_in_transaction() {
            return;
        }
        let replica_set = super::first_name(own);
        let opened = async {
            Self::new(&mut *transaction, worker, &mut *own, wanted)
                .await?
                .run(false)
                .await
        };
        if opened.await.is_err() && !own.is_in_transaction() {
            own.broken.get_or_insert(Broken::Replaced { replica_set });
        }
        // No connection knows the statement's row count any more.
        own.answered += 1;
    }

    /// For WITH CONSISTENT SNAPSHOT, in a transaction that has read nothing. On primaries it does not rely on marks, which
    /// routers of release 0.4.0 do not write.
    pub async fn at_once(
        transaction: &'a mut Transaction,
        worker: &'a Worker,
        own: &'a mut State,
        needed: Vec<Target>,
    ) -> Result<(), Failure> {
        transaction.end_view(worker, own);
        transaction.view.reads.begin();
        let wanted = Wanted {
            needed,
            spare: Vec::new(),
        };
        Self::new(transaction, worker, own, wanted)
            .await?
            .run(true)
            .await?;
        transaction.start.note_snapshot();
        Ok(())
    }

    async fn new<'b>(
        transaction: &'b mut Transaction,
        worker: &'b Worker,
        own: &'b mut State,
        wanted: Wanted,
    ) -> Result<Opening<'b>, Failure> {
        if !own.is_in_transaction() && !own.pins.has_table_locks {
            let mut begin = internal::request(b"START TRANSACTION", own)?;
            begin.target = own
                .lease_target()
                .filter(|_| own.is_bound())
                .or(wanted.needed.first().cloned());
            let mut answer = Vec::new();
            let summary =
                Box::pin(transaction.run(worker, own, &mut Sink::Kept(&mut answer), &mut begin))
                    .await?;
            internal::without_error((summary, answer))?;
        }
        let (view, others) = (&mut transaction.view, &transaction.others);
        let kinds = [
            (view.sets.clone(), Need::InView),
            (wanted.needed, Need::Needed),
            (wanted.spare, Need::Spare),
        ];
        let mut seats = Vec::new();
        for (targets, need) in kinds {
            seats.extend(targets.into_iter().map(|target| {
                Seat {
                    is_standby: need != Need::Needed
                        && !others
                            .iter()
                            .any(|it| is_for(it, &target) && it.state.is_in_transaction()),
                    target,
                    need,
                }
            }));
        }
        transaction.others.append(&mut view.standby);
        let beginning = transaction.beginning(own);
        Ok(Opening {
            transaction,
            worker,
            own,
            seats,
            beginning,
            expected: None,
        })
    }

    async fn run(mut self, begins_at_gate: bool) -> Result<(), Failure> {
        if !begins_at_gate {
            self.expect_reads();
        }
        let outcome = self.agree(begins_at_gate).await;
        // Snapshots that were not checked must not be read. Where others cannot be had, the transaction is over.
        let is_undone = outcome.is_ok()
            || self.reader(0, Instant::now()).can_reopen
                && !self.has_lost_part()
                && self.undo().await;
        let (transaction, worker, own) = (self.transaction, self.worker, self.own);
        transaction.last = None;
        self.seats
            .retain(|it| outcome.is_ok() || it.need == Need::InView);
        for seat in self.seats.iter().filter(|it| it.is_standby) {
            let unused = transaction
                .others
                .extract_if(.., |it| is_for(it, &seat.target));
            transaction.view.standby.extend(unused);
        }
        transaction.view.sets = Vec::from_iter(self.seats.into_iter().map(|it| it.target));
        own.has_view = true;
        let Err(failure) = outcome else {
            return Ok(());
        };
        transaction.spread_loss(worker, own, None).await;
        let is_conflict = matches!(
            failure,
            Failure::Answer(RouterError::Commit(CommitError::SnapshotConflict))
        );
        let ends = own.broken.is_none() && (is_conflict || !is_undone);
        if ends {
            transaction.roll_back_victim(worker, own).await;
        }
        if ends || transaction.view.sets.is_empty() {
            transaction.end_view(worker, own);
        }
        Err(match failure {
            Failure::Answer(error) if ends && !is_conflict && !transaction.is_implicit => {
                CommitError::NoSnapshot(error.to_string()).into()
            }
            other => other,
        })
    }

    /// Gives up the new snapshots. False if the session's own connection may still have one.
    async fn undo(&mut self) -> bool {
        let new = |it: &Participant| {
            self.seats
                .iter()
                .any(|seat| seat.need != Need::InView && is_for(it, &seat.target))
        };
        for mut participant in self.transaction.others.extract_if(.., |it| new(it)) {
            settle::release(self.worker, &mut participant.state);
        }
        // The router ends its own transaction with the statement.
        if self.transaction.is_implicit {
            return true;
        }
        self.own.stop_interrupts();
        self.begin_own_again(Duration::ZERO).await.is_ok()
    }

    /// A connection that has lost its transaction no longer knows that it had written, so it must not begin again.
    fn has_lost_part(&self) -> bool {
        let mut used = self.seats.iter().filter(|it| !it.is_standby);
        self.own.broken.is_some()
            || used.any(|seat| self.state_of(seat).is_some_and(|it| it.broken.is_some()))
    }

    fn state_of(&self, seat: &Seat) -> Option<&State> {
        let other = self
            .transaction
            .others
            .iter()
            .find(|it| is_for(it, &seat.target));
        other
            .map(|it| &it.state)
            .or(Some(&*self.own).filter(|it| is_at(it, &seat.target)))
    }

    fn reader(&self, differed: usize, began: Instant) -> Reader {
        let (own, mut states) = (
            &*self.own,
            self.seats.iter().filter_map(|it| self.state_of(it)),
        );
        let servers = if states.all(|it| it.lease.as_ref().is_none_or(|it| it.place.is_primary())) {
            Servers::Primaries
        } else {
            Servers::Replicas {
                patience: own
                    .common
                    .variables
                    .read_wait(&self.worker.reads)
                    .saturating_sub(began.elapsed()),
                may_leave: own.role() != Role::Rdonly
                    && !own.pins.has_state()
                    && !own.common.prefers_primaries,
            }
        };
        let mut new = self
            .seats
            .iter()
            .filter(|it| it.need != Need::InView)
            .filter_map(|it| self.state_of(it));
        Reader {
            differed,
            joins_late: self.seats.iter().any(|it| it.need == Need::InView),
            can_reopen: !self.transaction.has_savepoints()
                && !own.pins.has_table_locks
                && new.all(|it| !it.has_written && !it.has_locked),
            servers,
        }
    }

    async fn agree(&mut self, begins_at_gate: bool) -> Result<(), Failure> {
        let (began, mut differed) = (Instant::now(), 0);
        self.worker.metrics.snapshot_checks.inc();
        let (reads, snapshot) = (&self.transaction.view.reads, self.worker.topology.load());
        if !begins_at_gate && reads.is_torn(&snapshot.cluster_id) {
            self.worker.metrics.snapshot_failures.inc();
            return Err(CommitError::SnapshotConflict.into());
        }
        loop {
            // Nobody may wait for a connection behind the gate, because the commits that it stops hold theirs.
            self.on_each(false).await?;
            let reader = self.reader(differed, began);
            let step = match reader.next() {
                Step::Open(_)
                    if begins_at_gate && reader.servers == Servers::Primaries && differed == 0 =>
                {
                    Step::Gate
                }
                step => step,
            };
            match step {
                _ if self.seats.len() < 2 => return Ok(()),
                Step::Open(pause) => {
                    if differed > 0 {
                        self.worker.metrics.snapshot_retries.inc();
                        self.reopen(pause).await?;
                    }
                    if self.differences(reader.reads_notes()).await?.is_empty() {
                        return Ok(());
                    }
                    // Replicas that lag differ by many commits, so their notes are read only once.
                    self.expected
                        .take_if(|_| reader.servers != Servers::Primaries);
                    differed += 1;
                }
                Step::Gate => {
                    if differed > 0 {
                        self.reopen(Duration::ZERO).await?;
                    }
                    return match self.behind_gate(begins_at_gate).await {
                        Err(Failure::Answer(error)) => self.do_without_spares(error),
                        done => done,
                    };
                }
                Step::Primaries => {
                    (self.own.common.prefers_primaries, differed) = (true, 0);
                    self.own.forget_places();
                    if !begins_at_gate {
                        self.expect_reads();
                    }
                    self.reopen(Duration::ZERO).await?;
                }
                Step::Conflict => {
                    return self.do_without_spares(CommitError::SnapshotConflict.into());
                }
                Step::GiveUp => return self.do_without_spares(CommitError::ReplicasDiffer.into()),
            }
        }
    }

    /// One snapshot needs no check.
    fn do_without_spares(&mut self, error: RouterError) -> Result<(), Failure> {
        if self
            .seats
            .iter()
            .filter(|it| it.need != Need::Spare)
            .count()
            > 1
            || self.has_lost_part()
        {
            self.worker.metrics.snapshot_failures.inc();
            return Err(error.into());
        }
        let spares = Vec::from_iter(
            self.seats
                .iter()
                .filter(|it| it.need == Need::Spare)
                .map(|it| it.target.clone()),
        );
        self.give_up(&spares);
        Ok(())
    }

    fn give_up(&mut self, spares: &[Target]) {
        for seat in self
            .seats
            .extract_if(.., |it| has_set(spares, &it.target))
            .filter(|it| it.is_standby)
        {
            for mut participant in self
                .transaction
                .others
                .extract_if(.., |it| is_for(it, &seat.target))
            {
                settle::release(self.worker, &mut participant.state);
            }
        }
    }

    /// Ends the snapshots that nothing has read, and after the pause begins their transactions again.
    async fn reopen(&mut self, pause: Duration) -> Result<(), Failure> {
        let worker = self.worker;
        let is_new = |it: &Participant| {
            self.seats
                .iter()
                .any(|seat| seat.need != Need::InView && is_for(it, &seat.target))
        };
        let mut ended = Vec::from_iter(self.transaction.others.extract_if(.., |it| is_new(it)));
        let rollbacks = ended.iter_mut().map(|it| {
            Box::pin(async move {
                // A failure leaves the connection to be reset.
                roll_back_alone(worker, &mut it.state).await.ok();
                settle::release(worker, &mut it.state);
            })
        });
        tokio::join!(
            finish(rollbacks.collect(), false),
            self.begin_own_again(pause)
        )
        .1?;
        self.own.check_interrupt()?;
        self.on_each(false).await.map(drop)
    }

    async fn begin_own_again(&mut self, pause: Duration) -> Result<(), Failure> {
        let (worker, own) = (self.worker, &mut *self.own);
        let seat = self
            .seats
            .iter()
            .find(|it| it.need != Need::InView && is_at(own, &it.target));
        let target = seat.map(|it| own.lease_target().unwrap_or_else(|| it.target.clone()));
        if target.is_some() {
            internal::run_here(worker, own, ROLLBACK.as_bytes()).await?;
        }
        if !pause.is_zero() {
            sleep(pause).await;
        }
        if let Some(target) = target {
            let begun = join(
                worker,
                own,
                Some(&target),
                &Joining::of(self.beginning.clone()),
            )
            .await;
            // The client believes that its transaction is open.
            let replica_set = target.replica_set.to_string();
            begun.inspect_err(|_| own.end_transaction(Broken::Replaced { replica_set }))?;
        }
        Ok(())
    }

    /// Begins the transaction wherever it has not begun, and reads the sums if asked to. Spares that fail are given up.
    async fn on_each(&mut self, reads: bool) -> Result<Reading, Failure> {
        let (transaction, worker, own) = (&mut *self.transaction, self.worker, &mut *self.own);
        let (id, first) = (
            transaction.commit_id(),
            own.lease.as_ref().map(|it| it.place.replica_set.clone()),
        );
        let mut places = Vec::new();
        for seat in &self.seats {
            let index =
                (!is_at(own, &seat.target)).then(|| transaction.participant_at(own, &seat.target));
            let absent = index.filter(|it| !transaction.others[*it].state.is_in_transaction());
            let joining = absent.map(|it| {
                transaction.joining(worker, own, (id, first.as_ref()), (it, Some(&seat.target)))
            });
            absent.inspect(|it| transaction.others[*it].state.follow(own));
            places.push((seat, index, joining));
        }
        let sets = &Vec::from_iter(self.seats.iter().map(|it| &*it.target.replica_set));
        let (reading, failures) = (&RefCell::default(), &RefCell::new(Vec::new()));
        let others = transaction.others.iter_mut().map(|it| &mut it.state);
        let mut states = Vec::from_iter([own].into_iter().chain(others).map(Some));
        let visits = places.into_iter().filter_map(|(seat, index, joining)| {
            let state = states[index.map_or(0, |it| it + 1)].take()?;
            let is_optional = seat.need == Need::Spare && seat.is_standby && index.is_some();
            Some(Box::pin(async move {
                state.waits_briefly = is_optional;
                let visit = async {
                    if let Some(joining) = &joining {
                        join(worker, state, Some(&seat.target), joining).await?;
                    }
                    if reads && sets.len() > 1 {
                        Reading::add(reading, worker, (state, &seat.target), sets).await?;
                    }
                    Ok(())
                };
                let limit = if is_optional {
                    SPARE_TIME_MAX
                } else {
                    Duration::MAX
                };
                let done = timeout(limit, visit)
                    .await
                    .unwrap_or(Err(RouterError::Interrupted.into()));
                state.waits_briefly = false;
                failures
                    .borrow_mut()
                    .extend(done.err().map(|it| (seat.target.clone(), is_optional, it)));
            }))
        });
        finish(visits.collect(), false).await;
        let (optional, fatal): (Vec<_>, Vec<_>) = failures.take().into_iter().partition(|it| it.1);
        self.give_up(&Vec::from_iter(optional.into_iter().map(|it| it.0)));
        fatal
            .into_iter()
            .next()
            .map_or_else(|| Ok(reading.take()), |it| Err(it.2))
    }
}
