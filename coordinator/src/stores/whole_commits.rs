//! Keeps the restore of a replica set consistent with all replica sets that share atomic commits with it, whether they
//! are restored in the same request, in another, or never. `vt_coordinator_core::backup::whole_commits` decides.

use std::collections::{BTreeMap, BTreeSet};

use vt_coordinator_core::backup::whole_commits::{
    Cut, Log, MARGIN_US, XaStep, cuts, earlier_start_us,
};
use vt_proto::{gtid::GtidSet, ids::ReplicaSetName};
use vt_store::{Excerpt, Moment, Plan, Store};

use super::{
    Ledger,
    marks::{Finder, may_be_mark},
    plan::Aim,
};

/// One replica set's restore plan, before it is adjusted for atomic commits.
#[derive(Clone)]
pub struct Draft {
    pub store: Store,
    pub plan: Plan,
    /// The binary log archiver has reported that all writes up to this time are archived. 0: unknown.
    pub fresh_us: u64,
}

/// The data with which a restore must be consistent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Consistent with the other shards of the restored keyspace.
    Keyspace,
    /// Consistent with the restores of all replica sets.
    Cluster,
    /// Like `Cluster`, but the restore must end exactly at the requested position.
    Exact,
}

pub struct Agreement {
    pub scope: Scope,
    /// The records of all replica sets that have backups.
    pub ledgers: Vec<Ledger>,
    pub accepts_partial_commits: bool,
}

/// The change to a restore plan that keeps it from restoring only a part of an atomic commit.
#[derive(Debug, Default)]
pub struct Adjustment {
    pub target: Option<GtidSet>,
    pub notes: Vec<String>,
}

impl Draft {
    /// The times of the last restored and the first omitted transaction. They are far apart if the primary was down.
    fn span_us(&self) -> (u64, u64) {
        let last = self.plan.end_us();
        (last, self.plan.next.as_ref().map_or(last, |it| it.time_us))
    }

    async fn marks(&self, excerpt: &Excerpt) -> anyhow::Result<(Vec<GtidSet>, Log)> {
        let mut finder = Finder::default();
        let take = |segment: &_, counted: &_| finder.take(segment, counted);
        Box::pin(excerpt.read(&self.store, take)).await?;
        let (gtids, marks): (Vec<_>, Vec<_>) = finder.finish()?.into_iter().unzip();
        let restored = gtids
            .iter()
            .take_while(|it| self.plan.target.contains(it))
            .count();
        let archived_until_us = excerpt.archived_until_us.max(self.fresh_us);
        Ok((
            gtids,
            Log {
                marks,
                restored,
                archived_until_us,
            },
        ))
    }

    /// The time from the end of the archive to the end of the base backup. 0 if the archive reaches further.
    fn unarchived_us(&self, excerpt: &Excerpt) -> u64 {
        let until_us = excerpt.archived_until_us.max(self.fresh_us);
        (self.plan.base.end_ms * 1000).saturating_sub(until_us)
    }

    async fn adjustment(
        &self,
        gtids: &[GtidSet],
        log: &Log,
        cut: &Cut,
    ) -> anyhow::Result<Adjustment> {
        let (mut target, mut notes) = (self.plan.target.clone(), Vec::new());
        if cut.restored < log.restored {
            let before = Moment::Before(gtids[cut.restored].clone());
            target = self
                .store
                .plan(&self.plan.prefix, &before, None)
                .await?
                .target;
            let ms = self
                .span_us()
                .0
                .saturating_sub(log.marks[cut.restored].time_us)
                / 1000;
            notes.push(format!(
                "the restore ends {ms} ms earlier, so that no transaction across replica sets is restored in part"
            ));
        }
        let target = cut
            .added
            .iter()
            .fold(target, |all, at| all.union(&gtids[*at]));
        // An XA PREPARE that is already in the backup cannot be left out. The agent later asks the replica set with the
        // commit decision whether to commit or roll back.
        let left_out = cut
            .left_out
            .iter()
            .map(|at| gtids[*at].subtract(&self.plan.base.gtid_high));
        let target = left_out.fold(target, |all, it| all.subtract(&it));
        Ok(Adjustment {
            target: Some(target).filter(|it| *it != self.plan.target),
            notes,
        })
    }
}

type BySet<T> = BTreeMap<ReplicaSetName, T>;

/// The steps of atomic commits found in the archives around the points at which the planned restores end.
#[derive(Default)]
struct Reading {
    logs: BySet<Log>,
    /// The GTID of each atomic commit step in `logs`.
    gtids: BySet<Vec<GtidSet>>,
}

struct Search<'a> {
    aim: &'a Aim,
    scope: Scope,
    /// The restore plans of the requested replica sets, and of those that share atomic commits with them.
    drafts: BySet<Draft>,
    ledgers: BySet<Ledger>,
    /// The reasons why an atomic commit may be restored on only some of its replica sets.
    doubts: BTreeSet<String>,
    unavailable: BySet<String>,
}

/// Adjusts the restore plans in `drafts` so that each atomic commit is restored everywhere or nowhere. Fails if one may
/// be restored in part, unless the operator accepts that.
pub async fn adjustments(
    drafts: BySet<Draft>,
    agreement: Agreement,
    aim: &Aim,
) -> anyhow::Result<BySet<Adjustment>> {
    let asked = Vec::from_iter(drafts.keys().cloned());
    let ledgers = agreement.ledgers.into_iter();
    let mut search = Search {
        aim,
        scope: agreement.scope,
        drafts,
        ledgers: ledgers.map(|it| (it.policy.set.clone(), it)).collect(),
        doubts: BTreeSet::new(),
        unavailable: BySet::new(),
    };
    let adjusted = Box::pin(search.adjust(&asked)).await;
    let mut doubts = Vec::from_iter(search.doubts);
    doubts.extend(adjusted.as_ref().err().map(ToString::to_string));
    let mut all = adjusted.unwrap_or_default();
    if !doubts.is_empty() {
        let note = format!(
            "transactions across replica sets may be restored in part: {}",
            doubts.join("; ")
        );
        anyhow::ensure!(
            agreement.accepts_partial_commits,
            "{note}. Choose another time with --to, or add --accept-partial-commits"
        );
        for set in asked {
            all.entry(set).or_default().notes.push(note.clone());
        }
    }
    Ok(all)
}

impl Search<'_> {
    async fn adjust(&mut self, asked: &[ReplicaSetName]) -> anyhow::Result<BySet<Adjustment>> {
        let (mut start_us, mut all) = (u64::MAX, BySet::new());
        let (reading, cuts) = loop {
            let (ends, nexts): (Vec<_>, Vec<_>) = self.drafts.values().map(Draft::span_us).unzip();
            let end_us = ends.into_iter().min().unwrap_or(0);
            start_us = start_us.min(end_us.saturating_sub(MARGIN_US));
            let window = (start_us, nexts.into_iter().max().unwrap_or(0) + MARGIN_US);
            let Some(reading) = Box::pin(self.read(window)).await? else {
                return Ok(all);
            };
            if self.add_related(&reading, end_us).await {
                continue;
            }
            let cuts = cuts(&reading.logs, start_us);
            match earlier_start_us(&reading.logs, &cuts, start_us) {
                Some(earlier_us) => start_us = earlier_us,
                None => break (reading, cuts),
            }
        };
        for set in asked {
            let (gtids, log) = (&reading.gtids[set], &reading.logs[set]);
            let adjustment = self.drafts[set].adjustment(gtids, log, &cuts[set]).await?;
            // An exact restore also splits an atomic commit if any other replica set's restore had to end earlier.
            let is_amid = adjustment.target.is_some()
                || cuts
                    .iter()
                    .any(|(set, cut)| cut.restored < reading.logs[set].restored);
            anyhow::ensure!(
                !is_amid || self.scope != Scope::Exact,
                "the restore of {set} would end in the middle of one"
            );
            all.insert(set.clone(), adjustment);
        }
        Ok(all)
    }

    /// Reads the steps of atomic commits in this time window. None if the archives have none there.
    async fn read(&mut self, window: (u64, u64)) -> anyhow::Result<Option<Reading>> {
        let (mut excerpts, mut may_have_marks) = (BySet::new(), false);
        for (set, draft) in &self.drafts {
            let excerpt = Excerpt::find(&draft.store, &draft.plan.prefix, window).await?;
            may_have_marks = may_have_marks || excerpt.has(&draft.store, may_be_mark).await?;
            excerpts.insert(set.clone(), excerpt);
        }
        // All archives are read or none, because an archive's index does not reveal every XA PREPARE.
        let mut reading = Reading::default();
        if may_have_marks {
            for (set, draft) in &self.drafts {
                let (gtids, log) = draft.marks(&excerpts[set]).await?;
                reading.gtids.insert(set.clone(), gtids);
                reading.logs.insert(set.clone(), log);
            }
        }
        let has_marks = reading.logs.values().any(|it| !it.marks.is_empty());
        for (set, draft) in &self.drafts {
            let (excerpt, backup) = (&excerpts[set], &draft.plan.base.id);
            if has_marks && !excerpt.missing.is_empty() {
                self.doubts
                    .insert(format!("the archive of {set} lacks {}", excerpt.missing));
            }
            // How long before the backup the archive may end. No gap is allowed if atomic commits were found.
            let allowed_us = match self.scope {
                _ if has_marks => 0,
                Scope::Exact => u64::MAX,
                Scope::Keyspace | Scope::Cluster => 2 * MARGIN_US,
            };
            if draft.unarchived_us(excerpt) > allowed_us {
                self.doubts.insert(format!(
                    "the binary log of {set} is not archived up to backup {backup}"
                ));
            }
        }
        Ok(has_marks.then_some(reading))
    }

    /// Plans restores for the other replica sets that take part in the commits found. Returns whether any was added.
    async fn add_related(&mut self, reading: &Reading, end_us: u64) -> bool {
        let known = self.drafts.len();
        let marks = Vec::from_iter(reading.logs.values().flat_map(|it| &it.marks));
        for mark in marks {
            for set in mark.sets() {
                if !self.drafts.contains_key(set) && !self.unavailable.contains_key(set) {
                    match Box::pin(related(self.ledgers.remove(set), self.aim, end_us)).await {
                        Ok(draft) => drop(self.drafts.insert(set.clone(), draft)),
                        Err(error) => drop(self.unavailable.insert(set.clone(), error.to_string())),
                    }
                }
                // A keyspace's restore needs no participants outside the keyspace, but it needs the commit decisions.
                let is_outside =
                    self.scope == Scope::Keyspace && matches!(mark.step, XaStep::Decision { .. });
                if let Some(why) = self.unavailable.get(set).filter(|_| !is_outside) {
                    self.doubts
                        .insert(format!("some also wrote to {set}, but {why}"));
                }
            }
        }
        self.drafts.len() > known
    }
}

/// Drafts the restore of another replica set to the same moment. `end_us` selects its lineage, even if it was restored
/// since.
async fn related(ledger: Option<Ledger>, aim: &Aim, end_us: u64) -> anyhow::Result<Draft> {
    let ledger = ledger.ok_or_else(|| anyhow::anyhow!("it has no backups"))?;
    let at_time = match aim {
        Aim::At(time @ Moment::Time { .. }) => time.clone(),
        _ => Moment::Time { unix_us: end_us },
    };
    let (store, prefix) = ledger.newest_prefix().await?;
    let prefix = store.prefix_at(prefix, &at_time).await?;
    let moment = if matches!(aim, Aim::At(Moment::Latest)) {
        Moment::Latest
    } else {
        at_time
    };
    let plan = store.plan(&prefix, &moment, None).await?;
    let draft = ledger.drafted(store, plan);
    // A stalled archive is an error; otherwise the other replica sets would be restored only up to its end.
    let is_stuck = draft.plan.next.is_none()
        && matches!(moment, Moment::Time { unix_us } if draft.span_us().0 + 2 * MARGIN_US < unix_us);
    anyhow::ensure!(!is_stuck, "its archive ends before that time");
    Ok(draft)
}
