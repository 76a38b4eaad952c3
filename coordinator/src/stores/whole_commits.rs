//! Makes the restore of a replica set agree with those of all replica sets that it shares atomic commits with, whether
//! they are restored in the same request, in another, or never. `vt_coordinator_core::backup::whole_commits` decides.

use std::collections::BTreeMap;

use vt_coordinator_core::backup::whole_commits::{Cut, Log, MARGIN_US, cuts};
use vt_proto::{gtid::GtidSet, ids::ReplicaSetName};
use vt_store::{Moment, Plan, Store};

use super::{
    Ledger,
    marks::{Finder, may_be_mark},
    plan::Aim,
};

/// One replica set's restore before it is adjusted.
#[derive(Clone)]
pub struct Draft {
    pub store: Store,
    pub plan: Plan,
}

/// What a plan has to change.
#[derive(Debug, Default)]
pub struct Adjustment {
    pub target: Option<GtidSet>,
    pub notes: Vec<String>,
}

impl Draft {
    /// The times of its last transaction and of the first that it leaves out. A primary that is down leaves a gap between them.
    fn span_us(&self) -> (u64, u64) {
        let last = self
            .plan
            .last
            .as_ref()
            .map_or(self.plan.base.end_ms * 1000, |it| it.time_us);
        (last, self.plan.next.as_ref().map_or(last, |it| it.time_us))
    }

    async fn marks(&self, window: (u64, u64)) -> anyhow::Result<(Vec<GtidSet>, Log)> {
        let mut finder = Finder::default();
        let take = |segment: &_, counted: &_| finder.take(segment, counted);
        Box::pin(
            self.store
                .read_between(&self.plan.shelf, window, may_be_mark, take),
        )
        .await?;
        let (gtids, marks): (Vec<_>, Vec<_>) = finder.marks.into_iter().unzip();
        let restored = gtids
            .iter()
            .take_while(|it| self.plan.target.contains(it))
            .count();
        Ok((gtids, Log { marks, restored }))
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
                .plan(&self.plan.shelf, &before, None)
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
        // What the backup itself has prepared cannot be left out. Its agent will ask the decider.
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

/// `drafts` has the replica sets that were asked for, `ledgers` all that have backups.
pub async fn adjustments(
    mut drafts: BTreeMap<ReplicaSetName, Draft>,
    mut ledgers: BTreeMap<ReplicaSetName, Ledger>,
    aim: &Aim,
) -> BTreeMap<ReplicaSetName, Adjustment> {
    let asked = Vec::from_iter(drafts.keys().cloned());
    let (mut notes, mut missing) = (Vec::new(), Vec::new());
    let adjusted = async {
        loop {
            let spans = || drafts.values().map(Draft::span_us);
            let end_us = spans().map(|it| it.0).min().unwrap_or(0);
            let window = (
                end_us.saturating_sub(MARGIN_US),
                spans().map(|it| it.1).max().unwrap_or(0) + MARGIN_US,
            );
            let (mut gtids, mut logs) = (BTreeMap::new(), BTreeMap::new());
            for (set, draft) in &drafts {
                let (found, log) = draft.marks(window).await?;
                gtids.insert(set.clone(), found);
                logs.insert(set.clone(), log);
            }
            let known = drafts.len();
            for set in logs
                .values()
                .flat_map(|it| &it.marks)
                .flat_map(|it| it.sets())
            {
                if drafts.contains_key(set) || missing.contains(set) {
                    continue;
                }
                match Box::pin(related(ledgers.remove(set), aim, end_us)).await {
                    Ok(draft) => drop(drafts.insert(set.clone(), draft)),
                    Err(error) => {
                        notes.push(format!(
                            "transactions that also wrote to {set} may be restored in part: {error}"
                        ));
                        missing.push(set.clone());
                    }
                }
            }
            if drafts.len() > known {
                continue;
            }
            let (cuts, mut all) = (cuts(&logs, window.0), BTreeMap::new());
            for set in &asked {
                let adjustment = drafts[set]
                    .adjustment(&gtids[set], &logs[set], &cuts[set])
                    .await?;
                all.insert(set.clone(), adjustment);
            }
            return anyhow::Ok(all);
        }
    };
    // A damaged segment that the restore itself does not need must not prevent it.
    let mut all = Box::pin(adjusted).await.unwrap_or_else(|error| {
        notes.push(format!(
            "transactions across replica sets may be restored in part: {error}"
        ));
        BTreeMap::new()
    });
    for set in asked {
        all.entry(set).or_default().notes.extend_from_slice(&notes);
    }
    all
}

/// The restore of another replica set to the same moment. `end_us` finds its lineage, also if it has been restored since.
async fn related(ledger: Option<Ledger>, aim: &Aim, end_us: u64) -> anyhow::Result<Draft> {
    let ledger = ledger.ok_or_else(|| anyhow::anyhow!("it has no backups"))?;
    let at_time = match aim {
        Aim::At(time @ Moment::Time { .. }) => time.clone(),
        _ => Moment::Time { unix_us: end_us },
    };
    let (store, shelf) = ledger.newest_shelf().await?;
    let shelf = store.shelf_at(shelf, &at_time).await?;
    let moment = if matches!(aim, Aim::At(Moment::Latest)) {
        Moment::Latest
    } else {
        at_time
    };
    let plan = store.plan(&shelf, &moment, None).await?;
    let draft = Draft { store, plan };
    // Otherwise an archive that is stuck would take the other restores back with it.
    let is_stuck = draft.plan.next.is_none()
        && matches!(moment, Moment::Time { unix_us } if draft.span_us().0 + 2 * MARGIN_US < unix_us);
    anyhow::ensure!(!is_stuck, "its archive ends before that time");
    Ok(draft)
}
