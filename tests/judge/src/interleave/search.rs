//! Searches for an order of a schedule's steps in which the plain server gives the routers' results.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;

use super::play::{Event, History, Play};
use super::schedule::{Kind, Schedule};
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
/// The same for each set of rows that statements pass over, because there are many such sets.
const ORDERS_PER_SET_MAX: usize = 12;

/// The kind of order that was found.
#[derive(Clone, Copy)]
pub enum Order {
    /// Each statement follows all those that had ended when it was sent to a router.
    KeepsTime,
    Any,
}

/// What the plain server may be told besides the schedule.
#[derive(Default)]
pub struct Leeway {
    /// Another text for these steps. With `None`, the step is left out.
    pub texts: BTreeMap<usize, Option<String>>,
    /// A step that has waited without gap locks passes over the rows with these keys, unless they matched when it began.
    pub passed: Vec<u32>,
}

pub fn is_of_lock(event: &Event) -> bool {
    event.code().is_some_and(|it| OF_LOCKS.contains(&it))
}

/// A statement that breaks several keys fails for the first that is checked, which depends on the order of rows and keys.
fn breaks_key(result: &StatementResult) -> bool {
    matches!(result.code(), Some(1062 | 1451 | 1452))
}

pub fn are_alike(routed: &Event, plain: &Event) -> bool {
    match (&routed.result, &plain.result) {
        (Some(routed), Some(plain)) => {
            routed.is_like(plain) || breaks_key(routed) && breaks_key(plain)
        }
        (_, plain) => plain.is_none(),
    }
}

pub struct Search<'a> {
    schedule: &'a Schedule,
    routed: &'a History,
    leeway: Leeway,
    dice: Dice,
    /// The beginnings of orders that are known to give other results.
    dead_ends: BTreeSet<Vec<usize>>,
    /// Whether the plain server has held up a statement that the routers let pass.
    is_blocked: bool,
    /// Whether a statement must follow all those that had ended when it was sent to a router.
    keeps_time: bool,
}

impl<'a> Search<'a> {
    pub fn new(schedule: &'a Schedule, routed: &'a History, leeway: Leeway) -> Self {
        Search {
            dice: Dice::new(0),
            dead_ends: BTreeSet::new(),
            is_blocked: false,
            keeps_time: true,
            schedule,
            routed,
            leeway,
        }
    }

    pub async fn in_the_same_order(&mut self, plain: &mut Stage) -> Result<History> {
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

    pub async fn other_orders(&mut self, plain: &mut Stage) -> Result<Option<Order>> {
        let passes_rows = !self.leeway.passed.is_empty();
        let orders_max = if passes_rows {
            ORDERS_PER_SET_MAX
        } else {
            ORDERS_MAX
        };
        for order in [Order::KeepsTime, Order::Any] {
            for attempt in 0..orders_max {
                if self.dead_ends.contains(&Vec::new()) {
                    break;
                }
                if self.try_an_order(plain, attempt).await? {
                    return Ok(Some(order));
                }
                // The wider search includes this one, and is usually quicker to succeed.
                if self.keeps_time && self.is_blocked && attempt > 20 {
                    break;
                }
            }
            if !self.is_blocked || passes_rows {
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
        let mut texts = self.leeway.texts.clone();
        loop {
            let sendable = play.sendable().await?;
            self.pass_over_rows(&mut play, &order, &mut texts).await?;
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
            let own = texts.get(&next).map_or(own, Option::as_deref);
            play.send(next, self.substitute(next).unwrap_or(own))
                .await?;
            if !self.has_choices_left(&order) {
                self.dead_ends.insert(order.clone());
            }
        }
    }

    /// Words each waiting step that could begin now so that it passes over those of the leeway's rows that do not match now.
    async fn pass_over_rows(
        &self,
        play: &mut Play<'_>,
        order: &[usize],
        texts: &mut BTreeMap<usize, Option<String>>,
    ) -> Result<()> {
        for (at, step) in self.schedule.steps.iter().enumerate() {
            let has_waited = self.routed.events[at].has_waited() && self.schedule.lacks_gaps(step);
            let may_begin = self.has_turn(order, at) && !texts.contains_key(&at);
            if self.leeway.passed.is_empty() || !has_waited || !may_begin {
                continue;
            }
            let mut sql = step.sql.clone();
            for scan in step.scans.iter().rev() {
                let matching = play.stage.matching(scan).await?;
                let last_id = play.stage.last_generated_id(scan).await?;
                let passed = self.leeway.passed.iter().filter_map(|key| {
                    if matching.contains(key) {
                        Some(scan.without_later(*key, last_id?))
                    } else {
                        Some(scan.without(*key))
                    }
                });
                sql.insert_str(scan.end, &String::from_iter(passed));
            }
            texts.insert(at, Some(sql));
        }
        Ok(())
    }

    /// Whether any step could still follow this beginning. It spares playing a beginning only to find that none does.
    fn has_choices_left(&self, order: &[usize]) -> bool {
        order.len() == self.schedule.steps.len()
            || (0..self.schedule.steps.len()).any(|it| self.may_follow(order, it))
    }

    fn may_follow(&self, order: &[usize], step: usize) -> bool {
        self.has_turn(order, step) && !self.dead_ends.contains(&[order, &[step]].concat())
    }

    fn has_turn(&self, order: &[usize], step: usize) -> bool {
        let (events, steps) = (&self.routed.events, &self.schedule.steps);
        let is_due = |other: usize| {
            other < step && steps[other].session == steps[step].session
                || self.keeps_time && events[other].precedes(&events[step])
        };
        !order.contains(&step) && (0..steps.len()).all(|it| order.contains(&it) || !is_due(it))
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
