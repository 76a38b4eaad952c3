//! Plans a restore: turns a point in time into an exact GTID set, and picks the backup and the archive segments that
//! reach it. It writes nothing.

mod excerpt;
mod pattern;
mod search;
mod writes;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use vt_proto::gtid::GtidSet;

pub use self::excerpt::Excerpt;
use crate::{
    error::{Result, StoreError, unless_lost},
    gtid_text,
    history::{History, Leg, Stretch, common},
    map::Map,
    prefix::{Manifest, StorePrefix},
    progress::now_ms,
    segment::Transaction,
    store::Store,
};

/// A target time further than this ahead of the host's clock is an error, often caused by a wrong time zone.
const CLOCK_DIFFERENCE_MAX_MS: u64 = 60_000;
/// How many segment indexes are read at once. Most are small, so round trips to the store dominate a search's time.
const INDEXES_AT_ONCE: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Moment {
    Latest,
    /// Restores only the base backup, without the binary log.
    Backup,
    Set(#[serde(with = "gtid_text")] GtidSet),
    /// Everything that was committed before this one transaction.
    Before(#[serde(with = "gtid_text")] GtidSet),
    /// Everything before the first transaction that was committed later.
    Time {
        unix_us: u64,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The backup history (lineage) of the replica set that contains the point to restore to.
    #[serde(rename = "shelf")]
    pub prefix: StorePrefix,
    pub base: Manifest,
    #[serde(with = "gtid_text")]
    pub target: GtidSet,
    /// Whether the restore ends exactly at `target`. If not, it restores only a base backup that has at least `target`.
    pub exact: bool,
    pub transactions: u64,
    pub log_bytes: u64,
    /// The last transaction that is applied.
    pub last: Option<Transaction>,
    /// The first transaction that is not applied.
    pub next: Option<Transaction>,
    /// Notices to show to the operator before the restore starts.
    pub notes: Vec<String>,
    pub legs: Vec<Leg>,
}

impl Plan {
    /// The time of the last restored transaction.
    pub fn end_us(&self) -> u64 {
        let last = self.last.as_ref();
        last.map_or(self.base.end_ms * 1000, |it| it.time_us)
    }

    /// The restore point that, together with the base backup's id, gives this same plan again.
    pub fn moment(&self) -> Moment {
        if self.exact {
            Moment::Set(self.target.clone())
        } else {
            Moment::Backup
        }
    }
}

fn unreachable<T>(text: String) -> Result<T> {
    Err(StoreError::Unreachable(text))
}

pub fn time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms)
        .ok()
        .and_then(chrono::DateTime::from_timestamp_millis);
    time.map_or("an invalid time".into(), |time| {
        time.format("%Y-%m-%d %H:%M:%S%.3f UTC").to_string()
    })
}

impl Store {
    /// Plans a restore to `moment`, from the named backup or the newest intact one. A moment before an earlier restore
    /// is looked up in the parent lineage.
    pub async fn plan(
        &self,
        prefix: &StorePrefix,
        moment: &Moment,
        backup: Option<&str>,
    ) -> Result<Plan> {
        let (mut prefix, mut seen, mut refusal) = (prefix.clone(), BTreeSet::new(), None);
        while seen.insert(prefix.clone()) {
            let origin = self.origin(&prefix).await?;
            let earlier = matches!((moment, &origin), (Moment::Time { unix_us }, Some(origin)) if unix_us / 1000 < origin.time_ms);
            if !earlier {
                let named = matches!(moment, Moment::Set(_) | Moment::Before(_))
                    || (*moment == Moment::Backup && backup.is_some());
                match Box::pin(self.plan_in(&prefix, moment, backup)).await {
                    Err(StoreError::Unreachable(text)) if named => refusal = refusal.or(Some(text)),
                    other => return other,
                }
            }
            prefix = origin.map_or(prefix, |origin| origin.parent);
        }
        unreachable(
            refusal.unwrap_or("no lineage of the replica set covers that point in time".into()),
        )
    }

    /// The lineage that contains a point in time: `prefix` or one of its ancestors.
    pub async fn prefix_at(&self, mut prefix: StorePrefix, moment: &Moment) -> Result<StorePrefix> {
        while let Some(origin) = self.origin(&prefix).await?
            && origin.parent < prefix
            && matches!(moment, Moment::Time { unix_us } if unix_us / 1000 < origin.time_ms)
        {
            prefix = origin.parent;
        }
        Ok(prefix)
    }

    /// The archive segments of a replica set's newest history that a reader with the GTIDs `have` needs for `wanted`.
    pub async fn legs(&self, set: &str, have: &GtidSet, wanted: &GtidSet) -> Result<Vec<Leg>> {
        let Some(prefix) = self.prefixes_of(set).await?.into_iter().max() else {
            return unreachable(format!("the store has no archive of replica set {set}"));
        };
        let (history, target) = (self.history(&prefix).await?, have.union(wanted));
        let mut breaks = history.breaks.iter().map(|it| &it.position);
        if let Some(end) = breaks.find(|it| !common(it, wanted).is_empty()) {
            return unreachable(format!(
                "the archive and the primary have diverged before {end}"
            ));
        }
        let route = match history.route(have, &target) {
            Ok(route) => route,
            Err(reached) => {
                let missing = history.missing(&target.subtract(&reached));
                return unreachable(format!("the archive lacks {missing}"));
            }
        };
        let mut plan = Plan::default();
        self.add_legs(route, &mut plan).await?;
        Ok(plan.legs)
    }

    async fn plan_in(
        &self,
        prefix: &StorePrefix,
        moment: &Moment,
        backup: Option<&str>,
    ) -> Result<Plan> {
        let mut history = self.history(prefix).await?;
        let mut plan = Plan {
            prefix: prefix.clone(),
            exact: true,
            notes: history.problems.clone(),
            ..Plan::default()
        };
        narrow(&mut history, prefix, backup)?;
        let oldest = time(history.backups[0].end_ms);
        self.aim(&mut history, moment, &mut plan).await?;
        // Prefer an exact plan. The base backup alone is enough if the archive has nothing newer.
        let exact = history
            .backups
            .iter()
            .rev()
            .filter(|base| *moment != Moment::Backup && plan.target.contains(&base.gtid_high));
        let alone = history.backups.iter().rev().filter(|base| {
            *moment == Moment::Backup
                || (*moment == Moment::Latest
                    && base.gtid_high.contains(&plan.target)
                    && base.gtid_high != plan.target)
        });
        let candidates: Vec<_> = exact
            .map(|base| (base, true))
            .chain(alone.map(|base| (base, false)))
            .collect();
        let mut refusals = Vec::new();
        for (base, exact) in candidates {
            let target = if exact { &plan.target } else { &base.gtid_low };
            let limit = history.short_of_breaks(base, target);
            if limit != *target {
                refusals.push(format!("the archive and the primary have diverged: take a new backup. Backup {} can be restored up to {limit}", base.id));
                continue;
            }
            let route = match history.route(&base.gtid_low, target) {
                Ok(route) => route,
                Err(reached) => {
                    let missing = history.missing(&target.subtract(&reached));
                    refusals.push(format!("{} transactions are not in the archive: {missing}. Backup {} can be restored up to {reached}", missing.count(), base.id));
                    continue;
                }
            };
            let mut lost = Vec::new();
            if unless_lost(self.require_whole(base, backup.is_some()).await, &mut lost)?.is_none() {
                let text = format!("backup {} cannot be used: {}", base.id, lost.join(", "));
                plan.notes.push(text.clone());
                refusals.push(text);
                continue;
            }
            (plan.target, plan.base, plan.exact) = (
                target.clone(),
                base.clone(),
                exact || base.gtid_low == base.gtid_high,
            );
            self.add_legs(route, &mut plan).await?;
            return Ok(plan);
        }
        refusals.truncate(3);
        if refusals.is_empty() {
            return unreachable(format!(
                "there is no backup from before that point in time: the oldest usable backup is from {oldest}"
            ));
        }
        unreachable(refusals.join("; "))
    }

    /// Fails unless the backup's packs are intact. A `named` backup is tried even if a pack is marked as damaged: it
    /// may have been repaired.
    async fn require_whole(&self, base: &Manifest, named: bool) -> Result<()> {
        let map = Map {
            packs: Box::pin(self.packs_of(base)).await?,
            files: Vec::new(),
        };
        let damaged = self.damaged_packs(&base.prefix).await?;
        if !named && let Some(pack) = map.packs.iter().find(|pack| damaged.contains(&pack.id)) {
            return Err(StoreError::Damaged(base.prefix.pack_name(&pack.id)?));
        }
        self.require_packs(&base.prefix, &map).await
    }

    /// Sets the GTID set at which the restore ends, from the requested point in time.
    async fn aim(&self, history: &mut History, moment: &Moment, plan: &mut Plan) -> Result<()> {
        match moment {
            Moment::Backup => {}
            Moment::Set(set) => plan.target = set.clone(),
            Moment::Latest => aim_at_latest(history, plan),
            Moment::Time { unix_us } => self.aim_at_time(history, *unix_us, plan).await?,
            Moment::Before(gtid) => {
                if gtid.count() != 1 {
                    return unreachable(format!(
                        "specify one transaction to stop before, as UUID:NUMBER; {gtid} contains {} transactions",
                        gtid.count()
                    ));
                }
                let absent = || {
                    StoreError::Unreachable(format!(
                        "the transaction {gtid} is not in the archive, or was discarded by a failover"
                    ))
                };
                let stretch = history
                    .stretches
                    .iter()
                    .find(|stretch| stretch.holds().contains(gtid))
                    .ok_or_else(absent)?;
                let number = self
                    .first_segment(stretch, |head| head.after.contains(gtid))
                    .await?;
                let (target, next) = self
                    .cut(stretch, number, |next| next.gtid == *gtid)
                    .await?
                    .ok_or_else(absent)?;
                (plan.target, plan.next) = (target, Some(next));
            }
        }
        Ok(())
    }

    async fn aim_at_time(
        &self,
        history: &mut History,
        unix_us: u64,
        plan: &mut Plan,
    ) -> Result<()> {
        let unix_ms = unix_us / 1000;
        if unix_ms > now_ms() + CLOCK_DIFFERENCE_MAX_MS {
            return unreachable(format!(
                "{} is in the future: check the time zone, or restore to the latest state",
                time(unix_ms)
            ));
        }
        let mut is_inside = false;
        for stretch in &history.stretches {
            if stretch.until_us <= unix_us
                || (plan.next.is_some() && stretch.before.contains(&plan.target))
            {
                continue;
            }
            let number = self
                .first_segment(stretch, |head| head.until_us > unix_us)
                .await?;
            if let Some((target, next)) = self
                .cut(stretch, number, |next| next.time_us > unix_us)
                .await?
                && (plan.next.is_none() || plan.target.contains(&target))
            {
                is_inside = !stretch.before.contains(&target);
                (plan.target, plan.next) = (target, Some(next));
            }
        }
        // The archive has no commit times for a target that lies before a gapless range of segments. So only a backup
        // that ended before the target is sure to have no later writes.
        if !is_inside {
            history.backups.retain(|backup| backup.end_ms <= unix_ms);
        }
        if plan.next.is_none() {
            aim_at_latest(history, plan);
            let until = time(history.coverage().until_ms.unwrap_or(0));
            plan.notes.push(format!("the archive has no transaction after that time; the restore ends with the state as of {until}"));
        }
        Ok(())
    }

    /// Finds a segment's first transaction that matches `stops` and survived failovers. Returns the GTID set before it,
    /// and the transaction.
    async fn cut(
        &self,
        stretch: &Stretch,
        number: u64,
        stops: impl Fn(&Transaction) -> bool,
    ) -> Result<Option<(GtidSet, Transaction)>> {
        let (head, transactions) = self.index(stretch.name(number)).await?;
        let left_out: Vec<_> = transactions
            .into_iter()
            .skip_while(|transaction| !stops(transaction))
            .collect();
        let target = left_out
            .iter()
            .fold(common(&head.after, &stretch.after), |rest, transaction| {
                rest.subtract(&transaction.gtid)
            });
        Ok(left_out
            .into_iter()
            .find(|next| stretch.after.contains(&next.gtid))
            .map(|next| (target, next)))
    }

    async fn add_legs(&self, route: Vec<(&Stretch, GtidSet)>, plan: &mut Plan) -> Result<()> {
        for (stretch, take) in route {
            let last = self
                .first_segment(stretch, |head| head.after.contains(&take))
                .await?
                .min(stretch.last());
            let behind_first = self
                .first_segment(stretch, |head| !common(&take, &head.before).is_empty())
                .await?;
            let first = behind_first.saturating_sub(1).clamp(stretch.first, last);
            plan.log_bytes += (first..=last)
                .map(|number| stretch.sizes[(number - stretch.first) as usize])
                .sum::<u64>();
            plan.transactions += take.count();
            plan.legs.push(Leg {
                stream: stretch.stream.clone(),
                first,
                last,
                take,
            });
        }
        if let Some(leg) = plan.legs.last()
            && let Some(name) = leg.segments().pop()
        {
            let (_, transactions) = self.index(name).await?;
            plan.last = transactions
                .into_iter()
                .rfind(|transaction| leg.take.contains(&transaction.gtid));
        }
        Ok(())
    }
}

fn aim_at_latest(history: &History, plan: &mut Plan) {
    plan.target = history.latest();
    let lacking = history.kept.subtract(&plan.target);
    if !lacking.is_empty() {
        plan.notes.push(format!(
            "{} later transactions did not reach the archive: {lacking}",
            lacking.count()
        ));
    }
}

/// Keeps only the backups that the restore may use, and fails if none is left.
fn narrow(history: &mut History, prefix: &StorePrefix, backup: Option<&str>) -> Result<()> {
    let wanted = |id: &str| backup.is_none_or(|named| named == id);
    history.backups.retain(|base| wanted(&base.id));
    if !history.backups.is_empty() {
        return Ok(());
    }
    let refusal = match (history.diverged.iter().rfind(|id| wanted(id)), backup) {
        (Some(id), _) => {
            format!("backup {id} may contain writes that a failover discarded: use another backup")
        }
        (None, Some(id)) => format!(
            "the store has no backup {id} of replica set {}: see `vtctl backup list`",
            prefix.set
        ),
        (None, None) => format!("the store has no backup of replica set {}", prefix.set),
    };
    unreachable([&[refusal], &history.problems[..]].concat().join("; "))
}
