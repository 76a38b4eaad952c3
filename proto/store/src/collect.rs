//! Garbage collection: deletes objects that neither a backup nor the point-in-time recovery window needs. One run marks
//! an object and only a later run deletes it. Manifests are never deleted here.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use vt_proto::gtid::GtidSet;

use crate::{
    error::{Result, StoreError, unless_lost},
    history::{common, counted},
    pack::pack_time,
    prefix::{READS_AT_ONCE, StorePrefix},
    sealed::encode,
    segment::Head,
    store::Store,
};

/// The clock skew allowed between the host that put its time in a pack's name and another whose backup uses the pack.
const CLOCK_DIFFERENCE_MAX_MS: u64 = 3_600_000;

#[derive(Clone, Copy, Debug)]
pub struct Collect {
    pub now_ms: u64,
    /// How long an object stays marked before it is deleted.
    pub grace_ms: u64,
    /// The start of the point-in-time recovery window. Every later moment must stay restorable.
    pub log_from_ms: u64,
    /// Only count the objects, without marking or deleting any.
    pub dry_run: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collected {
    /// The number of marked objects whose grace period has not ended yet.
    pub marked: u64,
    pub deleted: u64,
    pub bytes_deleted: u64,
    /// The number of objects that the store refused to delete. The next run tries again.
    pub locked: u64,
}

/// For each object that no backup or restore needs, the time at which it was marked for deletion.
type Marks = BTreeMap<String, u64>;

/// Names of objects, with their sizes.
type Unneeded = Vec<(String, u64)>;

fn marks_name(prefix: &StorePrefix, number: u64) -> Result<String> {
    prefix.name(&format!("marks/{number:020}"))
}

impl Store {
    /// Reads the newest deletion marks. If they are lost, the grace period simply starts again.
    pub(crate) async fn marks(&self, prefix: &StorePrefix) -> Result<Marks> {
        let Some(newest) = self.numbers(&prefix.name("marks")?).await?.pop() else {
            return Ok(Marks::new());
        };
        Ok(unless_lost(
            self.document(&marks_name(prefix, newest)?).await,
            &mut Vec::new(),
        )?
        .unwrap_or_default())
    }

    pub async fn collect(&self, prefix: &StorePrefix, order: &Collect) -> Result<Collected> {
        let before = self.marks(prefix).await?;
        let (mut unneeded, broken) = Box::pin(self.unneeded_packs(prefix)).await?;
        unneeded
            .extend(Box::pin(self.unneeded_segments(prefix, order.log_from_ms, &broken)).await?);
        let (mut marks, mut collected) = (Marks::new(), Collected::default());
        let mut due = Vec::new();
        for (name, bytes) in unneeded {
            match before.get(&name).copied() {
                Some(since) if order.now_ms >= since.saturating_add(order.grace_ms) => {
                    due.push((name, bytes, since));
                }
                since => {
                    collected.marked += 1;
                    marks.insert(name, since.unwrap_or(order.now_ms));
                }
            }
        }
        let delete = |(name, bytes, since): (String, u64, u64)| async move {
            let is_gone = order.dry_run || self.delete_unless_locked(&name).await?;
            Ok::<_, StoreError>((is_gone, name, bytes, since))
        };
        let mut deletions = stream::iter(due).map(delete).buffered(READS_AT_ONCE);
        while let Some((is_gone, name, bytes, since)) = deletions.try_next().await? {
            if is_gone {
                self.forget_stream_of(prefix, &name);
                collected.deleted += 1;
                collected.bytes_deleted += bytes;
            } else {
                collected.locked += 1;
                marks.insert(name, since);
            }
        }
        if !order.dry_run && marks != before {
            let older = self.numbers(&prefix.name("marks")?).await?;
            let next = older.last().map_or(1, |number| number.saturating_add(1));
            self.put_head(&marks_name(prefix, next)?, encode(&marks))
                .await?;
            for number in older {
                self.delete_unless_locked(&marks_name(prefix, number)?)
                    .await?;
            }
        }
        Ok(collected)
    }

    async fn delete_unless_locked(&self, name: &str) -> Result<bool> {
        match self.objects.delete(name).await {
            Err(StoreError::Refused { .. }) => Ok(false),
            other => other.map(|()| true),
        }
    }

    /// Returns the unneeded packs, and the ids of backups whose manifest or map is lost. Every pack that such a backup
    /// may use is kept, because the lost object may be put back.
    async fn unneeded_packs(&self, prefix: &StorePrefix) -> Result<(Unneeded, Vec<String>)> {
        let mut packs = self.objects.list(&prefix.name("packs")?).await?;
        packs.retain(|id, _| pack_time(id).is_some());
        let mut others = BTreeMap::new();
        for folder in ["maps", "packlists"] {
            for (id, bytes) in self.objects.list(&prefix.name(folder)?).await? {
                others.insert(prefix.name(&format!("{folder}/{id}"))?, bytes);
            }
        }
        let mut broken = Vec::new();
        for id in self.backup_ids(prefix).await? {
            let Some(manifest) = unless_lost(self.manifest(prefix, &id).await, &mut Vec::new())?
            else {
                packs.clear();
                others.clear();
                broken.push(id);
                continue;
            };
            others.remove(&manifest.map_name()?);
            others.remove(&manifest.pack_list_name()?);
            let read = Box::pin(self.packs_of(&manifest)).await;
            let Some(used) = unless_lost(read, &mut Vec::new())? else {
                let limit = manifest.end_ms.saturating_add(CLOCK_DIFFERENCE_MAX_MS);
                packs.retain(|pack, _| pack_time(pack) > Some(limit));
                broken.push(id);
                continue;
            };
            for pack in used {
                packs.remove(&pack.id);
            }
        }
        let mut unneeded = Vec::from_iter(others);
        for (id, bytes) in packs {
            unneeded.push((prefix.pack_name(&id)?, bytes));
        }
        Ok((unneeded, broken))
    }

    async fn unneeded_segments(
        &self,
        prefix: &StorePrefix,
        from_ms: u64,
        broken: &[String],
    ) -> Result<Unneeded> {
        let mut history = self.summary(prefix).await?;
        // Ignore broken backups: restoring to their times needs the previous backup and the log from there on.
        history.backups.retain(|it| !broken.contains(&it.id));
        // Find the newest backup before `from_ms`, which covers the start of the recovery window. The binary log since
        // the two newest backups is always kept, in case one of them is bad.
        let serving = history
            .backups
            .iter()
            .rposition(|backup| backup.end_ms <= from_ms);
        // Keep all segments: a broken backup may be the only one before the recovery window, and may be repaired.
        if serving.is_none() && !broken.is_empty() {
            return Ok(Vec::new());
        }
        let serving = serving.unwrap_or(0);
        let backups = &history.backups[serving.min(history.backups.len().saturating_sub(2))..];
        let in_all = backups
            .iter()
            .map(|backup| backup.gtid_low.clone())
            .reduce(|all, set| common(&all, &set));
        let follows_copy = |before: &GtidSet, after: &GtidSet| {
            in_all
                .as_ref()
                .is_some_and(|all| !all.contains(&common(before, after)))
        };
        // Only archive streams that begin before the backups that must stay restorable can have unneeded segments.
        let (own, mut streams) = (prefix.name("log/")?, BTreeSet::new());
        for stretch in &history.stretches {
            if let Some(stream) = stretch.stream.strip_prefix(own.as_str())
                && !follows_copy(&stretch.before, &stretch.after)
            {
                streams.insert(stream.to_owned());
            }
        }
        let mut stretches = Vec::new();
        for stream in streams {
            let mut lost = Vec::new();
            stretches.extend(Box::pin(self.stretches_of(prefix, &stream, &mut lost)).await?);
        }
        let ends = self.epoch_ends(prefix).await?;
        let (archived, mut unneeded) = (history.archived(), Vec::new());
        for mut stretch in stretches {
            stretch.after = counted(&stretch.after, stretch.epoch, &ends);
            let stretch = &stretch;
            // Find the first needed segment. Testing its starting GTIDs keeps a long transaction's segments together.
            let needed = |head: &Head| {
                head.until_us / 1000 >= from_ms || follows_copy(&head.before, &stretch.after)
            };
            let found = self.first_segment(stretch, needed).await?;
            let is_spent = found > stretch.last()
                && !stretch.after.contains(&archived)
                && in_all
                    .as_ref()
                    .is_none_or(|all| all.contains(&stretch.after));
            let end = if is_spent {
                found
            } else {
                found.saturating_sub(1)
            };
            unneeded.extend(
                (stretch.first..end)
                    .zip(&stretch.sizes)
                    .map(|(number, bytes)| (stretch.name(number), *bytes)),
            );
        }
        Ok(unneeded)
    }
}
