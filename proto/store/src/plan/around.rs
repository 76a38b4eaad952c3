//! Reads the archive around the end of a plan, for restores that have to agree with those of other replica sets.

use futures_util::{StreamExt, TryStreamExt, stream};
use vt_proto::gtid::GtidSet;

use super::{INDEXES_AT_ONCE, unreachable};
use crate::{
    error::Result,
    segment::{Segment, Transaction},
    shelf::Shelf,
    store::Store,
};

/// About five hours of a busy replica set.
const SEGMENTS_MAX: usize = 20_000;
/// Each may have 8 MiB.
const SEGMENTS_AT_ONCE: usize = 4;

impl Store {
    /// Gives `take` the segments from `from_us` to `until_us` in order, each with the transactions of its stream that
    /// count. It gives none unless `is_of_interest` accepts one of their transactions.
    pub async fn read_between(
        &self,
        shelf: &Shelf,
        (from_us, until_us): (u64, u64),
        is_of_interest: impl Fn(&Transaction) -> bool,
        mut take: impl FnMut(&Segment, &GtidSet),
    ) -> Result<()> {
        let (history, mut names) = (self.history(shelf).await?, Vec::new());
        let counted = Vec::from_iter(history.stretches.iter().map(|it| it.holds()));
        for (index, stretch) in history.stretches.iter().enumerate() {
            if stretch.until_us < from_us {
                continue;
            }
            let first = self
                .first_segment(stretch, |head| head.until_us >= from_us)
                .await?;
            let last = self
                .first_segment(stretch, |head| head.until_us > until_us)
                .await?;
            names.extend((first..=last.min(stretch.last())).map(|it| (stretch.name(it), index)));
        }
        if names.len() > SEGMENTS_MAX {
            return unreachable(format!(
                "more than {SEGMENTS_MAX} archive segments of {} would have to be read",
                shelf.set
            ));
        }
        let indexes = stream::iter(names.clone()).map(|(name, _)| Box::pin(self.index(name)));
        let mut indexes = indexes.buffered(INDEXES_AT_ONCE);
        loop {
            match indexes.try_next().await? {
                Some((_, transactions)) if transactions.iter().any(&is_of_interest) => break,
                Some(_) => {}
                None => return Ok(()),
            }
        }
        let read =
            |(name, index)| async move { Box::pin(self.segment(name)).await.map(|it| (it, index)) };
        let mut segments = stream::iter(names).map(read).buffered(SEGMENTS_AT_ONCE);
        while let Some((segment, index)) = segments.try_next().await? {
            let index: usize = index;
            take(&segment, &counted[index]);
        }
        Ok(())
    }
}
