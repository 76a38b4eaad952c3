//! Decides whether one MySQL server could have given what the routers gave. The proof is always a run on the plain server
//! that has the same results and leaves the same rows.

use std::collections::BTreeSet;

use anyhow::Result;

use super::play::{Event, History, Play};
use super::schedule::{Kind, Level, Schedule, Step};
use super::stage::Stage;
use crate::generate::dice::Dice;
use crate::statement_result::StatementResult;

const DEADLOCK: u16 = 1213;
/// The errors of a statement that has changed nothing because of a lock: timeout, deadlock and NOWAIT.
const OF_LOCKS: [u16; 3] = [1205, DEADLOCK, LOCKED];
const LOCKED: u16 = 3572;
pub const REFUSED: u16 = 1235;
/// The most orders that are tried for one schedule.
const ORDERS_MAX: usize = 1_500;

/// How the plain server came to the routers' results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Likeness {
    /// In the same order, with the same statements waiting.
    Same,
    /// In the same order, but other statements waited. Shards have other gaps between their rows, and other plans.
    OtherWaits,
    /// With each statement sent at some moment between its start and its end at the router.
    WithinItsTime,
    /// In another order of the sessions' statements. That is only tried if the plain server cannot keep the routers'
    /// order, because it makes a statement wait for a lock that the shards do not need.
    OtherOrder,
    /// On tables with descending indexes. Without gap locks, the order in which a statement visits rows decides whether it
    /// meets those that arrive while it waits, and SQL promises no such order.
    OtherScan,
    /// On tables whose primary keys include the sharding column. To an older snapshot, a row that has changed shards is
    /// one that was deleted and another that was inserted, as after a change of its primary key.
    OtherKey,
}

pub struct Verdict {
    /// `None` if the plain server cannot give these results.
    pub likeness: Option<Likeness>,
    /// Whether the routers gave more errors for locks than the plain server.
    pub has_extra_error: bool,
    /// The plain server's run in the routers' order.
    pub plain: History,
}

pub async fn judge(
    [plain, descending, wide]: &mut [Stage; 3],
    schedule: &Schedule,
    routed: &History,
) -> Result<Verdict> {
    let new_search = || Search {
        schedule,
        routed,
        dice: Dice::new(0),
        dead_ends: BTreeSet::new(),
        is_blocked: false,
        keeps_time: true,
    };
    let mut search = new_search();
    let history = search.in_the_same_order(plain).await?;
    let errors = |it: &History| it.events.iter().filter(|it| is_of_lock(it)).count();
    let pairs = || routed.events.iter().zip(&history.events);
    let likeness = if history.rows != routed.rows || !pairs().all(|it| are_alike(it.0, it.1)) {
        let mut steps = schedule.steps.iter().zip(&routed.events);
        let lacks_gaps =
            |step: &Step| schedule.sessions[step.session].level <= Level::ReadCommitted;
        let mut found = search.other_orders(plain).await?;
        if found.is_none() && steps.any(|(step, event)| event.has_waited() && lacks_gaps(step)) {
            found = new_search()
                .other_orders(descending)
                .await?
                .and(Some(Likeness::OtherScan));
        }
        let reads_snapshot = |step: &Step| {
            step.has_plain_read
                && step.kind == Kind::Read
                && schedule.sessions[step.session].level == Level::RepeatableRead
        };
        if found.is_none() && schedule.steps.iter().any(reads_snapshot) {
            found = new_search()
                .other_orders(wide)
                .await?
                .and(Some(Likeness::OtherKey));
        }
        found
    } else if pairs().all(|it| it.0.ended == it.1.ended) {
        Some(Likeness::Same)
    } else {
        Some(Likeness::OtherWaits)
    };
    Ok(Verdict {
        likeness,
        has_extra_error: errors(routed) > errors(&history),
        plain: history,
    })
}

fn is_of_lock(event: &Event) -> bool {
    event.code().is_some_and(|it| OF_LOCKS.contains(&it))
}

/// A statement that breaks several keys fails for the first that is checked, which depends on the order of rows and keys.
fn breaks_key(result: &StatementResult) -> bool {
    matches!(result.code(), Some(1062 | 1451 | 1452))
}

fn are_alike(routed: &Event, plain: &Event) -> bool {
    match (&routed.result, &plain.result) {
        (Some(routed), Some(plain)) => {
            routed.is_like(plain) || breaks_key(routed) && breaks_key(plain)
        }
        (_, plain) => plain.is_none(),
    }
}

struct Search<'a> {
    schedule: &'a Schedule,
    routed: &'a History,
    dice: Dice,
    /// The beginnings of orders that are known to give other results.
    dead_ends: BTreeSet<Vec<usize>>,
    /// Whether the plain server has held up a statement that the routers let pass.
    is_blocked: bool,
    /// Whether a statement must follow all those that had ended when it was sent to a router.
    keeps_time: bool,
}

impl Search<'_> {
    async fn in_the_same_order(&mut self, plain: &mut Stage) -> Result<History> {
        let mut play = Play::begin(plain, self.schedule).await?;
        let events = &self.routed.events;
        while let Some(next) =
            (play.sendable().await?.into_iter()).min_by_key(|it| events[*it].sent)
        {
            let has_run = events[next].result.is_some() && events[next].code() != Some(REFUSED);
            let sql = &self.schedule.steps[next].sql;
            play.send(next, has_run.then_some(sql)).await?;
        }
        self.note_blocking(&play.events);
        play.end().await
    }

    async fn other_orders(&mut self, plain: &mut Stage) -> Result<Option<Likeness>> {
        for likeness in [Likeness::WithinItsTime, Likeness::OtherOrder] {
            for attempt in 0..ORDERS_MAX {
                if self.dead_ends.contains(&Vec::new()) {
                    break;
                }
                if self.try_an_order(plain, attempt).await? {
                    return Ok(Some(likeness));
                }
                // The wider search includes this one, and is usually quicker to succeed.
                if self.keeps_time && self.is_blocked && attempt > 20 {
                    break;
                }
            }
            if !self.is_blocked {
                break;
            }
            self.keeps_time = false;
            self.dead_ends.clear();
        }
        Ok(None)
    }

    fn note_blocking(&mut self, plain: &[Event]) {
        let pairs = || self.routed.events.iter().zip(plain);
        self.is_blocked |= pairs().any(|(routed, plain)| {
            let is_overtaken = |later: (&Event, &Event)| {
                routed.precedes(later.0) && later.1.sent > plain.sent && !plain.precedes(later.1)
            };
            plain.sent.is_some() && pairs().any(is_overtaken)
                || is_of_lock(plain) && !is_of_lock(routed)
        });
    }

    /// What the plain server gets for a step, if the router has given up on it: a deadlock ends its transaction, and the
    /// other errors change nothing.
    fn substitute(&self, step: usize) -> Option<Option<&'static str>> {
        let event = &self.routed.events[step];
        match event.code() {
            Some(DEADLOCK) => Some(Some("ROLLBACK")),
            Some(REFUSED) => Some(None),
            _ => (is_of_lock(event) || event.result.is_none()).then_some(None),
        }
    }

    /// Plays an order that is not known to fail, until its first other result.
    async fn try_an_order(&mut self, plain: &mut Stage, attempt: usize) -> Result<bool> {
        let (mut play, mut order) = (Play::begin(plain, self.schedule).await?, Vec::new());
        loop {
            let sendable = play.sendable().await?;
            let differs = |(step, event): (usize, &Event)| {
                event.result.is_some()
                    && self.substitute(step).is_none()
                    && !are_alike(&self.routed.events[step], event)
            };
            let has_failed = play.events.iter().enumerate().any(differs);
            if self.keeps_time {
                self.note_blocking(&play.events);
            }
            if sendable.is_empty() && !has_failed {
                self.dead_ends.insert(order);
                return Ok(play.end().await?.rows == self.routed.rows);
            }
            let next = self.choose(sendable, &order, attempt);
            let Some(next) = next.filter(|_| !has_failed) else {
                self.dead_ends.insert(order);
                return play.abandon().await.map(|()| false);
            };
            order.push(next);
            let own = Some(&*self.schedule.steps[next].sql);
            play.send(next, self.substitute(next).unwrap_or(own))
                .await?;
            if !self.has_choices_left(&order) {
                self.dead_ends.insert(order.clone());
            }
        }
    }

    /// Whether any step could still follow this beginning. It spares playing a beginning only to find that none does.
    fn has_choices_left(&self, order: &[usize]) -> bool {
        order.len() == self.schedule.steps.len()
            || (0..self.schedule.steps.len()).any(|it| self.may_follow(order, it))
    }

    fn may_follow(&self, order: &[usize], step: usize) -> bool {
        let (events, steps) = (&self.routed.events, &self.schedule.steps);
        let is_due = |other: usize| {
            other < step && steps[other].session == steps[step].session
                || self.keeps_time && events[other].precedes(&events[step])
        };
        !order.contains(&step)
            && (0..steps.len()).all(|it| order.contains(&it) || !is_due(it))
            && !self.dead_ends.contains(&[order, &[step]].concat())
    }

    fn choose(&mut self, mut all: Vec<usize>, order: &[usize], attempt: usize) -> Option<usize> {
        let (events, steps) = (&self.routed.events, &self.schedule.steps);
        if let Some(private) = (all.iter()).find(|it| steps[**it].kind == Kind::Private)
            && !self.keeps_time
        {
            all = vec![*private];
        }
        all.retain(|it| self.may_follow(order, *it));
        let last = order.last().map(|it| steps[*it].session);
        let same = all
            .iter()
            .copied()
            .find(|it| Some(steps[*it].session) == last);
        let as_ended = |it: &usize| (events[*it].ended, events[*it].has_waited());
        match attempt % 3 {
            _ if all.is_empty() => None,
            _ if attempt == 0 => all.into_iter().min_by_key(as_ended),
            0 if self.dice.chance(75) => all.into_iter().min_by_key(as_ended),
            1 if same.is_some() => same,
            2 if same.is_some() && self.dice.chance(65) => same,
            _ => Some(*self.dice.pick(&all)),
        }
    }
}
