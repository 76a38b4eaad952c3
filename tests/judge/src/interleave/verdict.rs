//! Decides whether one MySQL server could have given what the routers gave. The proof is always a run on the plain server
//! that has the same results and leaves the same rows.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;

use super::play::History;
use super::schedule::{Kind, Level, Schedule, Step};
use super::search::{Leeway, Order, Search, are_alike, is_of_lock};
use super::stage::Stage;
use super::tables::ROWS;
use crate::statement_result::Cells;

/// MySQL's ER_ROW_IS_REFERENCED_2.
const HAS_CHILDREN: u16 = 1451;
/// The most changed rows of which each subset is tried for [`Likeness::LateRows`].
const LATE_ROWS_MAX: usize = 7;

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
    /// With a statement that has waited passing over some of the rows that began to match after it was sent. Without gap
    /// locks, a server misses such a row if it arrives behind the scan, and SQL promises no order of that scan.
    LateRows,
    /// Without the locks that MySQL takes for foreign keys although no key needs them: on the unchanged parent of a row
    /// that gets a new id, and on whatever a cascade has reached before it fails.
    FewerLocks,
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
    stages: &mut [Stage; 3],
    schedule: &Schedule,
    routed: &History,
) -> Result<Verdict> {
    let mut search = Search::new(schedule, routed, Leeway::default());
    let plain = search.in_the_same_order(&mut stages[0]).await?;
    let errors = |it: &History| it.events.iter().filter(|it| is_of_lock(it)).count();
    let pairs = || routed.events.iter().zip(&plain.events);
    let likeness = if plain.rows != routed.rows || !pairs().all(|it| are_alike(it.0, it.1)) {
        match search.other_orders(&mut stages[0]).await? {
            Some(Order::KeepsTime) => Some(Likeness::WithinItsTime),
            Some(Order::Any) => Some(Likeness::OtherOrder),
            None => with_leeway(stages, schedule, (routed, &plain)).await?,
        }
    } else if pairs().all(|it| it.0.ended == it.1.ended) {
        Some(Likeness::Same)
    } else {
        Some(Likeness::OtherWaits)
    };
    Ok(Verdict {
        likeness,
        has_extra_error: errors(routed) > errors(&plain),
        plain,
    })
}

/// Tries the reasons for which the routers may rightly differ from every order on the usual tables.
async fn with_leeway(
    stages: &mut [Stage; 3],
    schedule: &Schedule,
    (routed, plain): (&History, &History),
) -> Result<Option<Likeness>> {
    let mut steps = schedule.steps.iter().zip(&routed.events);
    let has_waited = steps.any(|(step, event)| event.has_waited() && schedule.lacks_gaps(step));
    let reads_snapshot = |step: &Step| {
        step.has_plain_read
            && step.kind == Kind::Read
            && schedule.sessions[step.session].level == Level::RepeatableRead
    };
    let mut reasons = Vec::new();
    if has_waited {
        reasons.push((Likeness::OtherScan, Leeway::default()));
    }
    if schedule.steps.iter().any(reads_snapshot) {
        reasons.push((Likeness::OtherKey, Leeway::default()));
    }
    let texts = with_fewer_locks(schedule, (routed, plain));
    // A step without key checks does not cascade either, so each is also tried alone.
    let alone = texts
        .clone()
        .into_iter()
        .filter(|_| texts.len() > 1)
        .map(|it| BTreeMap::from([it]));
    for texts in [texts.clone()]
        .into_iter()
        .chain(alone)
        .filter(|it| !it.is_empty())
    {
        reasons.push((
            Likeness::FewerLocks,
            Leeway {
                texts,
                ..Leeway::default()
            },
        ));
    }
    if has_waited {
        let sets = sets_of_changed_rows([routed, plain]).into_iter();
        reasons.extend(sets.map(|passed| {
            (
                Likeness::LateRows,
                Leeway {
                    passed,
                    ..Leeway::default()
                },
            )
        }));
    }
    let [usual, descending, wide] = stages;
    for (likeness, leeway) in reasons {
        let stage = match likeness {
            Likeness::OtherScan => &mut *descending,
            Likeness::OtherKey => &mut *wide,
            _ => &mut *usual,
        };
        if Search::new(schedule, routed, leeway)
            .other_orders(stage)
            .await?
            .is_some()
        {
            return Ok(Some(likeness));
        }
    }
    Ok(None)
}

/// The texts for [`Likeness::FewerLocks`]. A step is only left out if it has failed on the plain server too. One that runs
/// without key checks could hide an orphan, but those are looked for anyway.
fn with_fewer_locks(
    schedule: &Schedule,
    (routed, plain): (&History, &History),
) -> BTreeMap<usize, Option<String>> {
    let text =
        |(at, step): (usize, &Step)| match (routed.events[at].code(), plain.events[at].code()) {
            (Some(HAS_CHILDREN), Some(HAS_CHILDREN)) => Some((at, None)),
            (None, _) if step.sql.contains(" SET id = ") => {
                let unchecked = "UPDATE /*+ SET_VAR(foreign_key_checks = OFF) */";
                Some((at, Some(step.sql.replacen("UPDATE", unchecked, 1))))
            }
            _ => None,
        };
    schedule.steps.iter().enumerate().filter_map(text).collect()
}

/// The keys of the rows that either run has added or changed, in all subsets, the smallest first.
fn sets_of_changed_rows(runs: [&History; 2]) -> Vec<Vec<u32>> {
    let number = |it: &Option<Vec<u8>>| str::from_utf8(it.as_ref()?).ok()?.parse::<u32>().ok();
    let is_old = |row: &Cells| {
        let row = Vec::from_iter(row.iter().map(number));
        ROWS.iter().any(|it| it.map(Some).ends_with(&row))
    };
    let tables = runs.iter().flat_map(|it| &it.rows);
    let changed = tables.flatten().filter(|it| !is_old(it));
    let keys = BTreeSet::from_iter(changed.filter_map(|it| number(&it[0])));
    let keys = Vec::from_iter(keys.into_iter().take(LATE_ROWS_MAX));
    let subset = |bits: u32| {
        let chosen = (0..).zip(&keys).filter(|(at, _)| bits >> at & 1 == 1);
        Vec::from_iter(chosen.map(|it| *it.1))
    };
    let mut sets = Vec::from_iter((1..1 << keys.len()).map(subset));
    sets.sort_by_key(Vec::len);
    sets
}
