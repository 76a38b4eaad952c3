//! Finds out which segments and transactions the archive contains. It reads segment heads and indexes, never events.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use vt_proto::gtid::GtidSet;

use crate::{
    error::{Result, StoreError, unless_lost},
    history::{Break, Coverage, History, Stretch, common, counted},
    prefix::{Manifest, READS_AT_ONCE, StorePrefix, epoch_of},
    progress::now_ms,
    sealed::encode,
    segment::{Head, Transaction},
    store::Store,
};

/// How many of the newest segment sequences (streams) are read to find the archive's end. Two archivers with different
/// clocks may have written at once. Missing the furthest stream only causes duplicates.
pub(crate) const NEWEST_STREAMS: usize = 3;

/// The position at which an archiver resumes.
#[derive(Clone, Debug, Default)]
pub struct ArchiveEnd {
    /// The archived GTID set, or `None` if the store has nothing of this backup history (lineage).
    pub position: Option<GtidSet>,
    /// The last archived transactions, to be compared with those in the source server's binary log.
    pub recent: Vec<Transaction>,
}

impl Store {
    pub(crate) async fn stretches_of(
        &self,
        prefix: &StorePrefix,
        stream: &str,
        problems: &mut Vec<String>,
    ) -> Result<Vec<Stretch>> {
        let Some(epoch) = epoch_of(stream) else {
            return Ok(Vec::new());
        };
        let stream = prefix.name(&format!("log/{stream}"))?;
        let mut listed: Vec<Stretch> = Vec::new();
        for (name, size) in self.objects.list(&stream).await? {
            match (name.parse::<u32>().map(u64::from), listed.last_mut()) {
                (Ok(number), Some(stretch)) if stretch.last() + 1 == number => {
                    stretch.sizes.push(size)
                }
                (Ok(first), _) => listed.push(Stretch {
                    stream: stream.clone(),
                    epoch,
                    first,
                    sizes: vec![size],
                    ..Stretch::default()
                }),
                (Err(_), _) => {}
            }
        }
        let mut stretches = Vec::new();
        for mut stretch in listed {
            while let Some(&last_size) = stretch.sizes.last() {
                let Some(first) = unless_lost(
                    self.whole_head(stretch.name(stretch.first), stretch.sizes[0])
                        .await,
                    problems,
                )?
                else {
                    stretch.first += 1;
                    stretch.sizes.remove(0);
                    continue;
                };
                if let Some(last) = unless_lost(
                    self.whole_head(stretch.name(stretch.last()), last_size)
                        .await,
                    problems,
                )? {
                    stretches.push(Stretch {
                        before: first.before,
                        after: last.after,
                        until_us: last.until_us,
                        ..stretch
                    });
                    break;
                }
                stretch.sizes.pop();
            }
        }
        Ok(stretches)
    }

    /// Reads the backups and archive of one backup history (lineage), without those inherited from its ancestors.
    pub(crate) async fn own_history(&self, prefix: &StorePrefix) -> Result<History> {
        let read = |stream: String| async move {
            let mut problems = Vec::new();
            Ok::<_, StoreError>((
                self.stretches_of(prefix, &stream, &mut problems).await?,
                problems,
            ))
        };
        let (mut stretches, mut problems) = (Vec::new(), Vec::new());
        let backups = self.readable_backups(prefix, &mut problems).await?;
        let streams = self.objects.folders(&prefix.name("log")?).await?;
        let mut reads = stream::iter(streams).map(read).buffered(READS_AT_ONCE);
        while let Some((found, lost)) = reads.try_next().await? {
            stretches.extend(found);
            problems.extend(lost);
        }
        self.history_of(prefix, stretches, backups, problems).await
    }

    /// Reads a lineage's own backups and archived GTID ranges, without segment lists. Also returns the segment count.
    pub(crate) async fn own_summary(&self, prefix: &StorePrefix) -> Result<(History, u64)> {
        let (mut stretches, mut problems, mut segments) = (Vec::new(), Vec::new(), 0);
        let backups = self.readable_backups(prefix, &mut problems).await?;
        for summary in self.summaries(prefix).await? {
            stretches.extend_from_slice(&summary.stretches);
            problems.extend_from_slice(&summary.problems);
            segments += summary.segments;
        }
        let history = self
            .history_of(prefix, stretches, backups, problems)
            .await?;
        Ok((history, segments))
    }

    async fn history_of(
        &self,
        prefix: &StorePrefix,
        stretches: Vec<Stretch>,
        backups: Vec<Manifest>,
        problems: Vec<String>,
    ) -> Result<History> {
        let ends = self.epoch_ends(prefix).await?;
        let mut history = History::new(stretches, backups, &ends);
        history.breaks = self.breaks(prefix, &ends).await?;
        history.problems.extend(problems);
        Ok(history)
    }

    /// The backup histories that this one branched from, parent first, each with the GTIDs that can be inherited.
    async fn ancestors(&self, prefix: &StorePrefix) -> Result<Vec<(StorePrefix, GtidSet)>> {
        let mut ancestors: Vec<(StorePrefix, GtidSet)> = Vec::new();
        let (mut child, mut seen) = (prefix.clone(), BTreeSet::from([prefix.clone()]));
        while let Some(origin) = self.origin(&child).await?
            && seen.insert(origin.parent.clone())
        {
            let limit = ancestors.last().map_or(&origin.start, |it| &it.1);
            let start = common(limit, &origin.start);
            child = origin.parent;
            ancestors.push((child.clone(), start));
        }
        Ok(ancestors)
    }

    /// Reads the backups and archive of one backup history (lineage), including those inherited from its ancestors.
    pub(crate) async fn history(&self, prefix: &StorePrefix) -> Result<History> {
        let mut history = Box::pin(self.own_history(prefix)).await?;
        for (ancestor, start) in self.ancestors(prefix).await? {
            history.inherit(Box::pin(self.own_history(&ancestor)).await?, &start);
        }
        Ok(history)
    }

    /// Reads a lineage's backups and archived GTID ranges, inherited ones included, without listing the segments.
    pub(crate) async fn summary(&self, prefix: &StorePrefix) -> Result<History> {
        let (mut history, _) = Box::pin(self.own_summary(prefix)).await?;
        for (ancestor, start) in self.ancestors(prefix).await? {
            history.inherit(Box::pin(self.own_summary(&ancestor)).await?.0, &start);
        }
        Ok(history)
    }

    pub async fn coverage(&self, prefix: &StorePrefix) -> Result<Coverage> {
        Ok(self.summary(prefix).await?.coverage())
    }

    /// Records that the primary has diverged from the archive, which ends at `position`. The next archiver resumes
    /// there, and a restore to a later time needs a later backup.
    pub async fn note_break(
        &self,
        prefix: &StorePrefix,
        epoch: u64,
        position: GtidSet,
    ) -> Result<()> {
        let time_ms = now_ms();
        self.put_head(
            &break_name(prefix, time_ms)?,
            encode(&Break {
                epoch,
                position,
                time_ms,
            }),
        )
        .await
    }

    async fn breaks(
        &self,
        prefix: &StorePrefix,
        ends: &BTreeMap<u64, GtidSet>,
    ) -> Result<Vec<Break>> {
        let mut breaks = Vec::new();
        for time_ms in self.numbers(&prefix.name("breaks")?).await? {
            let found: Break = self.document(&break_name(prefix, time_ms)?).await?;
            breaks.push(Break {
                position: counted(&found.position, found.epoch, ends),
                ..found
            });
        }
        Ok(breaks)
    }

    pub async fn archive_end(&self, prefix: &StorePrefix) -> Result<ArchiveEnd> {
        let ends = self.epoch_ends(prefix).await?;
        let mut newest = Vec::new();
        for stream in self
            .objects
            .folders(&prefix.name("log")?)
            .await?
            .into_iter()
            .rev()
        {
            newest.extend(
                self.stretches_of(prefix, &stream, &mut Vec::new())
                    .await?
                    .pop(),
            );
            if newest.len() == NEWEST_STREAMS {
                break;
            }
        }
        let positions = newest.iter().map(|stretch| {
            (
                counted(&stretch.after, stretch.epoch, &ends),
                stretch.name(stretch.last()),
            )
        });
        let furthest = positions.max_by_key(|(position, _)| position.count());
        if let Some((position, name)) = furthest {
            let index = unless_lost(self.index(name).await, &mut Vec::new())?;
            let mut recent = index
                .map(|(_, transactions)| transactions)
                .unwrap_or_default();
            let breaks = self.breaks(prefix, &ends).await?;
            let trusted = breaks
                .iter()
                .fold(position.clone(), |rest, each| rest.subtract(&each.position));
            recent.retain(|transaction| trusted.contains(&transaction.gtid));
            return Ok(ArchiveEnd {
                position: Some(position),
                recent,
            });
        }
        let position = match self.origin(prefix).await? {
            Some(origin) => Some(origin.start),
            None => self
                .backups(prefix)
                .await?
                .pop()
                .map(|backup| counted(&backup.gtid_low, backup.epoch, &ends)),
        };
        Ok(ArchiveEnd {
            position,
            recent: Vec::new(),
        })
    }

    /// Binary search for the first segment for which `reached` is true. Returns one past the last if there is none.
    pub(crate) async fn first_segment(
        &self,
        stretch: &Stretch,
        reached: impl Fn(&Head) -> bool,
    ) -> Result<u64> {
        let (mut low, mut high) = (stretch.first, stretch.last() + 1);
        while low < high {
            let middle = low.midpoint(high);
            // A damaged segment must not stop a search whose answer lies elsewhere.
            let mut others = (middle + 1..high).chain((low..middle).rev());
            let mut number = middle;
            let head = loop {
                match self.document(&stretch.name(number)).await {
                    Err(error) if error.is_loss() => number = others.next().ok_or(error)?,
                    read => break read?,
                }
            };
            if reached(&head) {
                high = number
            } else {
                low = number + 1
            }
        }
        Ok(low)
    }
}

fn break_name(prefix: &StorePrefix, time_ms: u64) -> Result<String> {
    prefix.name(&format!("breaks/{time_ms:020}"))
}
