//! A cache of a store's contents, so that a long-running reader does not list the entire archive at every poll. Restore
//! plans never use it, and nothing is deleted without a fresh listing.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use futures_util::{StreamExt, TryStreamExt, stream};

use crate::{
    archive::NEWEST_STREAMS,
    error::{Result, StoreError},
    history::Stretch,
    prefix::{Manifest, READS_AT_ONCE, StorePrefix},
    store::Store,
};

/// How many older archive streams (segment sequences) each poll lists again, in turn, to find lost segments cheaply.
const STREAMS_IN_TURN: usize = 3;

/// A cache of a store's contents. Clones share the same cache.
#[derive(Clone, Debug, Default)]
pub struct Catalog(Arc<Mutex<BTreeMap<StorePrefix, CachedListings>>>);

#[derive(Debug, Default)]
struct CachedListings {
    streams: Streams,
    /// The manifests by backup id, each with the size of its object.
    manifests: BTreeMap<String, (u64, Manifest)>,
}

type Streams = BTreeMap<String, Arc<Summary>>;

/// A summary of one stream (an archiver's sequence of binary log segments), of a size independent of its length.
#[derive(Debug)]
pub(crate) struct Summary {
    /// The stream's gapless ranges of segments. To save memory, each has only its total size in `sizes`, so it tells
    /// which transactions are archived but not in which segments.
    pub stretches: Vec<Stretch>,
    pub segments: u64,
    pub problems: Vec<String>,
    listed: Instant,
}

impl Catalog {
    pub fn clear(&self) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clear();
    }

    /// Drops this replica set from the cache, so that the next poll reads all of it again.
    pub fn forget(&self, set: &str) {
        let mut prefixes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        prefixes.retain(|prefix, _| prefix.set != set);
    }
}

/// The archive streams to list again: new ones, those that may still grow, those next in rotation, and those with a
/// problem, since a missing segment may have been put back or merely garbage-collected during the last read.
fn due(names: &[String], known: &Streams) -> BTreeSet<String> {
    let (older, newest) = names.split_at(names.len().saturating_sub(NEWEST_STREAMS));
    let mut due: BTreeSet<String> = newest.iter().cloned().collect();
    let mut by_age = Vec::new();
    for name in older {
        if let Some(summary) = known.get(name).filter(|it| it.problems.is_empty()) {
            by_age.push((summary.listed, name.clone()));
        } else {
            due.insert(name.clone());
        }
    }
    by_age.sort();
    due.extend(by_age.into_iter().take(STREAMS_IN_TURN).map(|it| it.1));
    due
}

/// The archive streams next to a gap in the GTIDs, unless listed after `since`. A late upload may have closed the gap.
fn beside_gaps(known: &Streams, since: Instant) -> BTreeSet<String> {
    let mut stretches = Vec::new();
    for (name, summary) in known {
        for stretch in &summary.stretches {
            stretches.push((name, summary.listed, stretch));
        }
    }
    let gaps = stretches
        .windows(2)
        .filter(|pair| !pair[0].2.after.contains(&pair[1].2.before));
    gaps.flatten()
        .filter(|it| it.1 < since)
        .map(|it| it.0.clone())
        .collect()
}

impl Store {
    /// Makes the store use this cache. Without one, every call reads the store again.
    #[must_use]
    pub fn with_catalog(mut self, catalog: &Catalog) -> Self {
        self.catalog = Some(catalog.clone());
        self
    }

    fn known<T>(
        &self,
        prefix: &StorePrefix,
        work: impl FnOnce(&mut CachedListings) -> T,
    ) -> Option<T> {
        let catalog = self.catalog.as_ref()?;
        let mut prefixes = catalog.0.lock().unwrap_or_else(PoisonError::into_inner);
        Some(work(prefixes.entry(prefix.clone()).or_default()))
    }

    /// The summary of each stream of binary log segments in the archive, oldest first.
    pub(crate) async fn summaries(&self, prefix: &StorePrefix) -> Result<Vec<Arc<Summary>>> {
        let began = Instant::now();
        let names = self.objects.folders(&prefix.name("log")?).await?;
        let remembered = self.known(prefix, |known| {
            known
                .streams
                .retain(|it, _| names.binary_search(it).is_ok());
            known.streams.clone()
        });
        let mut streams = remembered.unwrap_or_default();
        let wanted = due(&names, &streams);
        Box::pin(self.summarise(prefix, wanted, &mut streams)).await?;
        let wanted = beside_gaps(&streams, began);
        Box::pin(self.summarise(prefix, wanted, &mut streams)).await?;
        Ok(streams.into_values().collect())
    }

    /// Summarizes these archive streams. Each is cached at once, so that a poll that times out still makes progress.
    async fn summarise(
        &self,
        prefix: &StorePrefix,
        names: BTreeSet<String>,
        streams: &mut Streams,
    ) -> Result<()> {
        let read = |name: String| async move {
            let (listed, mut problems, mut segments) = (Instant::now(), Vec::new(), 0);
            let mut stretches = Box::pin(self.stretches_of(prefix, &name, &mut problems)).await?;
            for stretch in &mut stretches {
                segments += stretch.sizes.len() as u64;
                stretch.sizes = vec![stretch.sizes.iter().sum::<u64>()];
            }
            stretches.shrink_to_fit();
            let summary = Summary {
                stretches,
                segments,
                problems,
                listed,
            };
            Ok::<_, StoreError>((name, Arc::new(summary)))
        };
        let mut reads = stream::iter(names).map(read).buffered(READS_AT_ONCE);
        while let Some((name, summary)) = reads.try_next().await? {
            self.known(prefix, |it| {
                it.streams.insert(name.clone(), summary.clone())
            });
            streams.insert(name, summary);
        }
        Ok(())
    }

    /// Call this after deleting `object`. If it was an archive segment, the cached listing of its folder is dropped.
    pub(crate) fn forget_stream_of(&self, prefix: &StorePrefix, object: &str) {
        if let Some(stream) = object.rsplit('/').nth(1) {
            self.known(prefix, |it| it.streams.remove(stream));
        }
    }

    /// Forgets the manifests that are no longer `listed` with the same size.
    pub(crate) fn keep_manifests(&self, prefix: &StorePrefix, listed: &BTreeMap<String, u64>) {
        self.known(prefix, |known| {
            known
                .manifests
                .retain(|id, it| listed.get(id) == Some(&it.0));
        });
    }

    /// Returns a backup's manifest, from the cache if possible: it never changes. Only [`Store::check`] rereads it.
    pub(crate) async fn listed_manifest(
        &self,
        prefix: &StorePrefix,
        id: &str,
        size: u64,
    ) -> Result<Manifest> {
        let remembered = self.known(prefix, |it| it.manifests.get(id).cloned());
        if let Some((_, manifest)) = remembered.flatten() {
            return Ok(manifest);
        }
        let manifest = self.manifest(prefix, id).await?;
        let entry = (size, manifest.clone());
        self.known(prefix, |it| it.manifests.insert(id.to_owned(), entry));
        Ok(manifest)
    }
}
