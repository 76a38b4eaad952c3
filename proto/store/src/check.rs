//! Finds missing and damaged objects and gaps in the archive, without a MySQL server. It repairs nothing.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use crate::{
    error::{Result, StoreError, unless_lost},
    map::PackName,
    prefix::StorePrefix,
    progress::Progress,
    store::Store,
};

const OBJECTS_AT_ONCE: usize = 4;
const PROBLEMS_MAX: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checked {
    pub objects: u64,
    pub bytes: u64,
    pub problems: Vec<String>,
    /// The backups that cannot be restored.
    pub broken_backups: Vec<String>,
}

impl Store {
    /// Checks that every object exists with its full length. With `read_all`, also verifies every byte.
    pub async fn check(
        &self,
        prefix: &StorePrefix,
        read_all: bool,
        progress: &Progress,
    ) -> Result<Checked> {
        let mut checked = Checked::default();
        Box::pin(self.check_packs(prefix, read_all, progress, &mut checked)).await?;
        let archive = Box::pin(self.check_archive(prefix, read_all, progress, &mut checked)).await;
        unless_lost(archive, &mut checked.problems)?;
        for list in [&mut checked.problems, &mut checked.broken_backups] {
            list.sort();
            list.dedup();
        }
        if checked.problems.len() > PROBLEMS_MAX {
            let more = checked.problems.split_off(PROBLEMS_MAX).len();
            checked.problems.push(format!("and {more} more"));
        }
        Ok(checked)
    }

    /// The ids of the backups to check, including those of which only the page map is left.
    async fn ids_to_check(&self, prefix: &StorePrefix) -> Result<BTreeSet<String>> {
        let maps = self.objects.list(&prefix.name("maps")?).await?;
        let mut ids = BTreeSet::from_iter(self.backup_ids(prefix).await?);
        ids.extend(
            maps.keys()
                .filter_map(|name| Some(name.rsplit_once('-')?.0.to_owned()))
                .filter(|id| prefix.manifest_name(id).is_ok()),
        );
        Ok(ids)
    }

    /// Checks the backups' packs of pages, one backup at a time to bound memory use. A shared pack is checked once.
    async fn check_packs(
        &self,
        prefix: &StorePrefix,
        read_all: bool,
        progress: &Progress,
        checked: &mut Checked,
    ) -> Result<()> {
        let ids = self.ids_to_check(prefix).await?;
        let (present, damaged) = (
            &self.objects.list(&prefix.name("packs")?).await?,
            &self.damaged_packs(prefix).await?,
        );
        progress.begin("checking backups", present.values().sum());
        let check = |pack: PackName| async move {
            let (size, is_noted) = (present.get(&pack.id).copied(), damaged.contains(&pack.id));
            let outcome = Box::pin(self.check_pack(prefix, &pack, size, is_noted, read_all)).await;
            (outcome, pack)
        };
        let mut is_whole: BTreeMap<String, bool> = BTreeMap::new();
        for id in ids {
            checked.objects += 2;
            let read = Box::pin(async { self.packs_of(&self.manifest(prefix, &id).await?).await });
            let read = read.await;
            // Reading every byte takes hours, and a backup may have expired since the listing.
            let is_lost = read.as_ref().is_err_and(StoreError::is_loss);
            if is_lost && !Box::pin(self.ids_to_check(prefix)).await?.contains(&id) {
                continue;
            }
            let Some(mut packs) = unless_lost(read, &mut checked.problems)? else {
                checked.broken_backups.push(id);
                continue;
            };
            let mut is_broken = packs.iter().any(|it| is_whole.get(&it.id) == Some(&false));
            packs.retain(|it| !is_whole.contains_key(&it.id));
            let mut outcomes = stream::iter(packs).map(check).buffered(OBJECTS_AT_ONCE);
            while let Some((outcome, pack)) = outcomes.next().await {
                checked.objects += 1;
                checked.bytes += pack.bytes;
                progress.advance(pack.bytes);
                let is_lost = unless_lost(outcome, &mut checked.problems)?.is_none();
                is_broken |= is_lost;
                is_whole.insert(pack.id, !is_lost);
            }
            if is_broken {
                checked.broken_backups.push(id);
            }
        }
        Ok(())
    }

    /// Checks one pack. `size` is from the store's listing, and `is_noted` means that it was marked as damaged earlier.
    async fn check_pack(
        &self,
        prefix: &StorePrefix,
        pack: &PackName,
        size: Option<u64>,
        is_noted: bool,
        read_all: bool,
    ) -> Result<()> {
        let (name, slots) = (prefix.pack_name(&pack.id)?, pack.slots);
        match size {
            None => Err(StoreError::Missing(name)),
            Some(size) if size != pack.bytes || (!read_all && is_noted) => {
                Err(StoreError::Damaged(name))
            }
            Some(_) if !read_all => Ok(()),
            Some(_) => {
                self.read_pack(prefix, &pack.id, move |mut pack| {
                    (0..slots).try_for_each(|slot| pack.page(slot).map(drop))
                })
                .await?;
                if is_noted {
                    // The pack is intact again, so remove its damage note, unless the credentials may not delete.
                    let note = prefix.name(&format!("damaged/{}", pack.id))?;
                    let _ = self.objects.delete(&note).await;
                }
                Ok(())
            }
        }
    }

    async fn check_archive(
        &self,
        prefix: &StorePrefix,
        read_all: bool,
        progress: &Progress,
        checked: &mut Checked,
    ) -> Result<()> {
        self.origin(prefix).await?;
        let (history, segments) = Box::pin(self.own_summary(prefix)).await?;
        let coverage = history.coverage();
        let since_newest = history
            .backups
            .last()
            .map(|newest| coverage.archived.subtract(&newest.gtid_low));
        let gaps = coverage
            .gaps
            .union(&history.missing(&since_newest.unwrap_or_default()));
        if !gaps.is_empty() {
            checked.problems.push(format!(
                "{} transactions are not in the archive: {gaps}",
                gaps.count()
            ));
        }
        checked.problems.extend(history.problems);
        checked.bytes += coverage.log_bytes;
        progress.begin("checking the archive", coverage.log_bytes);
        checked.objects += segments;
        if !read_all {
            return Ok(());
        }
        for stretch in Box::pin(self.own_history(prefix)).await?.stretches {
            let reads = stream::iter(stretch.first..=stretch.last())
                .map(|number| self.segment(stretch.name(number)));
            let mut reads = reads
                .buffered(OBJECTS_AT_ONCE)
                .zip(stream::iter(stretch.sizes.clone()));
            while let Some((read, bytes)) = reads.next().await {
                unless_lost(read, &mut checked.problems)?;
                progress.advance(bytes);
            }
        }
        Ok(())
    }
}
