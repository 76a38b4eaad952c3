//! Reads the binary log archive around a restore's end point, for restores that must agree across replica sets.

use futures_util::{StreamExt, TryStreamExt, stream};
use vt_proto::gtid::GtidSet;

use super::{INDEXES_AT_ONCE, unreachable};
use crate::{
    error::Result,
    prefix::StorePrefix,
    segment::{Segment, Transaction},
    store::Store,
};

/// The maximum number of segments in an excerpt: about five hours of a busy replica set.
const SEGMENTS_MAX: usize = 20_000;
/// How many segments are read concurrently. Each can be 8 MiB.
const SEGMENTS_AT_ONCE: usize = 4;

/// The part of an archive between two times.
#[derive(Debug, Default)]
pub struct Excerpt {
    /// The time of the newest transaction in the whole archive.
    pub archived_until_us: u64,
    /// Transactions that may lie in the excerpt's time range, and that the archive lacks.
    pub missing: GtidSet,
    /// Each segment's name, with the index in `counted` of the GTIDs of its stream that survived failovers.
    names: Vec<(String, usize)>,
    counted: Vec<GtidSet>,
}

impl Excerpt {
    pub async fn find(
        store: &Store,
        prefix: &StorePrefix,
        (from_us, until_us): (u64, u64),
    ) -> Result<Excerpt> {
        let history = store.history(prefix).await?;
        let stretches = || history.stretches.iter();
        let mut excerpt = Excerpt {
            archived_until_us: stretches().map(|it| it.until_us).max().unwrap_or(0),
            counted: stretches().map(|it| it.holds()).collect(),
            ..Excerpt::default()
        };
        let mut reached = GtidSet::new();
        for (index, stretch) in stretches().enumerate() {
            let skipped = stretch.before.subtract(&reached);
            reached = reached.union(&stretch.after);
            if stretch.until_us < from_us {
                continue;
            }
            let first = store
                .first_segment(stretch, |head| head.until_us >= from_us)
                .await?;
            let last = store
                .first_segment(stretch, |head| head.until_us > until_us)
                .await?;
            if index > 0 && first == stretch.first {
                excerpt.missing = excerpt.missing.union(&skipped);
            }
            let numbers = first..=last.min(stretch.last());
            excerpt
                .names
                .extend(numbers.map(|it| (stretch.name(it), index)));
            if stretch.until_us > until_us {
                break;
            }
        }
        if excerpt.names.len() > SEGMENTS_MAX {
            return unreachable(format!(
                "more than {SEGMENTS_MAX} archive segments of {} would have to be read",
                prefix.set
            ));
        }
        Ok(excerpt)
    }

    /// Whether `is_wanted` accepts any transaction of the excerpt. Only the indexes are read.
    pub async fn has(
        &self,
        store: &Store,
        is_wanted: impl Fn(&Transaction) -> bool,
    ) -> Result<bool> {
        let indexes = stream::iter(self.names.clone()).map(|(name, _)| Box::pin(store.index(name)));
        let mut indexes = indexes.buffered(INDEXES_AT_ONCE);
        while let Some((_, transactions)) = indexes.try_next().await? {
            if transactions.iter().any(&is_wanted) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Calls `take` for each segment in order, with the transactions of its stream that no failover has discarded.
    pub async fn read(
        &self,
        store: &Store,
        mut take: impl FnMut(&Segment, &GtidSet),
    ) -> Result<()> {
        let read = |(name, index)| async move {
            Box::pin(store.segment(name)).await.map(|it| (it, index))
        };
        let mut segments = stream::iter(self.names.clone())
            .map(read)
            .buffered(SEGMENTS_AT_ONCE);
        while let Some((segment, index)) = segments.try_next().await? {
            let index: usize = index;
            take(&segment, &self.counted[index]);
        }
        Ok(())
    }
}
