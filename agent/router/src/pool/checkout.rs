//! Lends connections. A statement may have to wait three times, within one time limit: for the gate of an overloaded
//! server, for its keyspace's share of the pool, and for a connection.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};
use vt_wire::error_code::TOO_MANY_CONNECTIONS;

use super::Pool;
use super::connection::{ConnectError, Connection};
use super::limit::{Limit, Line, Slot};
use super::place::ServerPlace;
use crate::error::OverloadError;
use crate::overload::usage::{Share, Usage};
use crate::overload::work::Work;

/// A checkout fails at once if its estimated wait exceeds the limit by this factor, which allows for estimate errors.
const HOPELESS_FACTOR: u32 = 2;
/// A short wait for a pooled connection, long enough for another session's short statement to end.
const BRIEF_WAIT: Duration = Duration::from_millis(20);
const LOOK_AGAIN_MIN: Duration = Duration::from_millis(1);
const LOOK_AGAIN_MAX: Duration = Duration::from_millis(50);

/// Why no connection could be checked out.
#[derive(Debug)]
pub enum CheckoutError {
    Connect(ConnectError),
    /// All connections stayed in use for the whole wait time.
    Exhausted {
        size: usize,
    },
    /// The queue is so long that waiting would exceed the time limit.
    Hopeless {
        size: usize,
        waiting: usize,
        expected: Duration,
    },
    Overload(OverloadError),
}

/// Unless it is small, the work must leave the reserve of `limit`, which is its server's or its keyspace's, to other classes.
fn share_of(limit: &Limit, place: &ServerPlace, work: &Work) -> Share {
    match &place.bucket.limit.usage {
        Some(usage) if !limit.has_more_than_reserve() && !work.is_admitted() => {
            usage.share_of(work, limit.maximum())
        }
        _ => Share::Small,
    }
}

#[inline]
fn is_down_to_reserve(place: &ServerPlace) -> bool {
    !place.bucket.limit.has_more_than_reserve()
        || place
            .share
            .as_ref()
            .is_some_and(|it| !it.has_more_than_reserve())
}

#[inline]
fn seat(connection: &mut Connection, place: &ServerPlace, work: &Rc<Work>) {
    if let Some(usage) = &place.bucket.limit.usage {
        connection
            .seat
            .get_or_insert_with(|| usage.new_seat())
            .take(work, is_down_to_reserve(place));
        work.admit(&usage.ended);
    }
}

impl Pool {
    /// Lends a connection, not yet set to the session's state. With `is_brief` it waits for `BRIEF_WAIT` at most.
    pub async fn checkout(
        &self,
        place: &ServerPlace,
        (session, work): (u64, &Rc<Work>),
        is_brief: bool,
    ) -> Result<Box<Connection>, CheckoutError> {
        let mut deadline = is_brief.then(|| Instant::now() + BRIEF_WAIT);
        let limit = &place.bucket.limit;
        if let Some(usage) = &limit.usage {
            usage
                .server
                .replica_set
                .get_or_init(|| place.replica_set.clone());
        }
        let (mut share, mut has_waited) = (None, false);
        let mut connection = loop {
            let wanted_share = place.share.as_ref().filter(|_| share.is_none());
            let next = wanted_share.unwrap_or(limit);
            if let Some(usage) = limit.usage.as_ref().filter(|it| it.holds_back(work)) {
                if next.may_pass() {
                    next.wake_one();
                }
                (share, has_waited) = (None, false);
                let entered = Box::pin(self.enter_gate(usage, work, &mut deadline)).await;
                entered.map_err(CheckoutError::Overload)?;
                continue;
            }
            let held = self.is_short_of(next).then(|| share_of(next, place, work));
            // Hands on a connection that this waiter was offered.
            if held > Some(Share::Small) && has_waited && next.may_pass() {
                next.wake_one();
            }
            let line = if held == Some(Share::Enough) {
                has_waited = false;
                Box::pin(self.wait_for_own((limit, next), work, &mut deadline)).await?;
                continue;
            } else if held == Some(Share::Large) {
                Line::Heavy {
                    is_again: has_waited,
                }
            } else if !has_waited && !next.may_pass() {
                if work.is_admitted() {
                    Line::Front
                } else {
                    Line::Back
                }
            } else if let Some(wanted) = wanted_share {
                share = wanted.reserve();
                if share.is_some() {
                    has_waited = false;
                    continue;
                }
                Line::Front
            } else if let Some(connection) = self.take(place, session, work).await? {
                break connection;
            } else {
                Line::Front
            };
            Box::pin(self.wait_for_turn((limit, next), (work, line), &mut deadline)).await?;
            has_waited = true;
        };
        connection.share = share;
        seat(&mut connection, place, work);
        Ok(connection)
    }

    /// Prefers the session's last connection, then an unowned one, a new one, and the longest idle.
    async fn take(
        &self,
        place: &ServerPlace,
        session: u64,
        work: &Rc<Work>,
    ) -> Result<Option<Box<Connection>>, CheckoutError> {
        let bucket = &place.bucket;
        loop {
            if let Some(connection) = bucket.take_own(session).or_else(|| bucket.take_unowned()) {
                return Ok(Some(connection));
            }
            if let Some(slot) = bucket.limit.reserve() {
                match Box::pin(self.open(place, work, slot)).await? {
                    None => continue,
                    opened => return Ok(opened),
                }
            }
            if let Some(connection) = bucket.take_oldest() {
                return Ok(Some(connection));
            }
            if !self.close_idle_of_other_keys(&bucket.key.endpoint) {
                return Ok(None);
            }
        }
    }

    /// `None`: the server is full, and the pool has been made smaller.
    async fn open(
        &self,
        place: &ServerPlace,
        work: &Rc<Work>,
        slot: Slot,
    ) -> Result<Option<Box<Connection>>, CheckoutError> {
        let limit = &place.bucket.limit;
        let seat = limit.usage.as_ref().map(Usage::new_seat);
        seat.iter()
            .for_each(|it| it.take(work, is_down_to_reserve(place)));
        match (
            self.connect(&place.bucket, place.schema.as_ref(), slot)
                .await,
            &limit.usage,
        ) {
            (Ok(mut connection), _) => {
                connection.seat = seat;
                Ok(Some(connection))
            }
            (
                Err(
                    error @ ConnectError::Refused {
                        code: TOO_MANY_CONNECTIONS,
                        ..
                    },
                ),
                Some(usage),
            ) => {
                usage.server.note_full(std::time::Instant::now());
                // Another replica may have room.
                if !place.is_primary() && !limit.has_open() {
                    return Err(CheckoutError::Connect(error));
                }
                limit.note_full(Instant::now());
                Ok(None)
            }
            (Err(error), _) => Err(CheckoutError::Connect(error)),
        }
    }

    /// Like `checkout`, if the connection that it would choose is idle and `adopt` takes it.
    pub fn lend_at_once(
        &self,
        place: &ServerPlace,
        (session, work): (u64, &Rc<Work>),
        adopt: impl FnOnce(&mut Connection) -> bool,
    ) -> Option<Box<Connection>> {
        let (bucket, share) = (&place.bucket, place.share.as_ref());
        let limit = &*bucket.limit;
        let must_wait = |it: &Limit| {
            self.is_short_of(it) && (!it.may_pass() || share_of(it, place, work) > Share::Small)
        };
        if must_wait(limit)
            || share.is_some_and(|it| must_wait(it))
            || limit.usage.as_ref().is_some_and(|it| it.holds_back(work))
        {
            return None;
        }
        let mut connection = bucket.take_if(session, adopt)?;
        connection.share = share.and_then(Limit::reserve);
        seat(&mut connection, place, work);
        Some(connection)
    }

    #[inline]
    fn is_short_of(&self, limit: &Limit) -> bool {
        let is_short = !limit.has_plenty();
        if is_short {
            self.is_crowded.set(true);
        }
        is_short
    }

    /// Waits until the server's gate lets this slow work run.
    pub async fn enter_gate(
        &self,
        usage: &Usage,
        work: &Work,
        deadline: &mut Option<Instant>,
    ) -> Result<(), OverloadError> {
        let began = Instant::now();
        let until = *deadline.get_or_insert(began + self.limits.wait);
        let mut pass = usage.server.gate.join(work.class());
        let _shown = work
            .process
            .show_state("Held back: the server is overloaded");
        let turn = async {
            tokio::select! {
                () = pass.turn() => {}
                () = work.admitted_elsewhere() => {}
            }
        };
        let outcome = timeout_at(until, turn).await;
        self.count_wait(began);
        outcome.map_err(|_| OverloadError::HeldBack {
            server: usage.server.name(),
            id: work
                .class()
                .map(|it| it.digest.statement)
                .unwrap_or_default(),
        })?;
        pass.force();
        work.keep(pass);
        Ok(())
    }

    /// Gives another transaction of the same class time to end. In a line, the work would stand behind the slow class.
    async fn wait_for_own(
        &self,
        (server, limit): (&Limit, &Limit),
        work: &Work,
        deadline: &mut Option<Instant>,
    ) -> Result<(), CheckoutError> {
        let began = Instant::now();
        let left = deadline
            .get_or_insert(began + self.limits.wait)
            .saturating_duration_since(began);
        if left.is_zero() {
            return Err(CheckoutError::Exhausted {
                size: limit.maximum(),
            });
        }
        let known = server.usage.as_ref().zip(work.class());
        let _queued = known.map(|(usage, class)| usage.queue(class));
        // The longer it has waited, the less often it looks.
        sleep((self.limits.wait.saturating_sub(left) / 4).clamp(LOOK_AGAIN_MIN, LOOK_AGAIN_MAX))
            .await;
        self.count_wait(began);
        Ok(())
    }

    /// `limit` is that of the `server`, or of a keyspace on it.
    async fn wait_for_turn(
        &self,
        (server, limit): (&Limit, &Rc<Limit>),
        (work, line): (&Work, Line),
        deadline: &mut Option<Instant>,
    ) -> Result<(), CheckoutError> {
        let failed = |error| match server.usage.as_ref().filter(|_| server.was_full()) {
            Some(usage) => CheckoutError::Overload(OverloadError::ServerFull {
                server: usage.server.name(),
            }),
            None => error,
        };
        let until = match *deadline {
            Some(until) => until,
            None => *deadline.insert(self.may_wait_until(limit, line).map_err(failed)?),
        };
        let known = server.usage.as_ref().zip(work.class());
        let _queued = known.map(|(usage, class)| usage.queue(class));
        let (mut waiter, began) = (limit.wait(line), Instant::now());
        let turn = timeout_at(until, waiter.turn()).await;
        self.count_wait(began);
        let size = limit.maximum();
        turn.map_err(|_| failed(CheckoutError::Exhausted { size }))
    }

    fn count_wait(&self, began: Instant) {
        let waited = began.elapsed().as_secs_f64();
        self.metrics.pool_wait_seconds.inc_by(waited);
    }

    /// The deadline for a wait that starts now. Fails at once if the expected wait is far too long.
    fn may_wait_until(&self, limit: &Limit, line: Line) -> Result<Instant, CheckoutError> {
        let (now, wait) = (Instant::now(), self.limits.wait);
        let (waiting, expected) = match line {
            Line::Front => (0, None),
            Line::Back => limit.light_queue(now),
            Line::Heavy { .. } => limit.queue(now),
        };
        match expected.filter(|expected| *expected > wait * HOPELESS_FACTOR) {
            Some(expected) => Err(CheckoutError::Hopeless {
                size: limit.maximum(),
                waiting,
                expected,
            }),
            None => Ok(now + wait),
        }
    }
}
