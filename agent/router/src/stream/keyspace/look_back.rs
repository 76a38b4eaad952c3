//! Reads the transactions just before a client's position, to learn the values of unique keys that they have taken. The
//! client may have stopped between the change that takes a value and the one that releases it on another replica set.

use vt_proto::gtid::GtidSet;
use vt_wire::binlog::EventHeader;
use vt_wire::binlog::request::DumpRequest;
use vt_wire::binlog::stream::{Begin, Event, StreamReader};

use super::column_switch::Change;
use super::holds::WINDOW_US;
use super::recent::{RecentRows, Times};
use super::rewrite::Rewriter;
use crate::stream::feed::Feed;
use crate::stream::fold::{Folded, Folder, gtid_of, split};
use crate::stream::past::Past;
use crate::stream::{Stop, unreadable};

/// How many transactions are read again if the needed ones are fewer, as far as they lie within the time window.
const USUAL_DEPTH: u64 = 10_000;

/// The commit time of the oldest transaction in `gtids`.
async fn first_time(past: &Past<'_>, gtids: &GtidSet) -> Result<u64, Stop> {
    let mut events = past.open(gtids.clone()).await?;
    while let Some((event, _)) = events.next().await? {
        if EventHeader::parse(&event).is_ok_and(|it| it.kind.is_gtid()) {
            return Ok(Begin::parse(&event).map_err(unreadable)?.time_us);
        }
    }
    Ok(0)
}

/// The transactions to read again, chosen by commit time: GTIDs do not tell which server was the primary last. They
/// include all since `needed_us`. Also returns a time since which they are complete.
async fn newest(past: &Past<'_>, logged: &GtidSet, needed_us: u64) -> Result<(GtidSet, u64), Stop> {
    let mut servers = Vec::new();
    for source in logged.sources() {
        let own = logged.of_server(source.uuid());
        servers.push((first_time(past, &own.newest(1)).await?, own));
    }
    let last_us = servers.iter().map(|it| it.0).max().unwrap_or(0);
    let since_us = last_us.saturating_sub(WINDOW_US).min(needed_us);
    let mut oldest_us = servers.iter().map(|it| it.0).min().unwrap_or(u64::MAX);
    let mut wanted = GtidSet::new();
    for (last_us, own) in servers.iter().filter(|it| it.0 >= since_us) {
        let (mut depth, mut first_us) = (1, *last_us);
        while depth < own.count() && (depth < USUAL_DEPTH || first_us >= needed_us) {
            let time_us = first_time(past, &own.newest(depth * 10)).await?;
            if time_us < since_us && first_us < needed_us {
                break;
            }
            (depth, first_us) = (depth * 10, time_us);
        }
        wanted = wanted.union(&own.newest(depth));
        oldest_us = oldest_us.min(first_us);
    }
    Ok((wanted, oldest_us))
}

/// Passes events through a rewriter to learn their rows, and discards the output.
struct Learner {
    rewriter: Rewriter,
    reader: StreamReader,
    feed: Feed,
    skipped: GtidSet,
    /// The client's transactions before those that are read again.
    earlier: GtidSet,
    needed_us: u64,
    time_us: u64,
    /// What the log has changed before this time is not known.
    unknown_us: u64,
    last_switch: Option<Change>,
}

impl Learner {
    fn take(&mut self, event: &[u8]) -> Result<(), Stop> {
        let has_gap = match self.reader.take(event).map_err(unreadable)? {
            Event::Begin(begin) => {
                let gtid = gtid_of(&begin).map_err(unreadable)?;
                let has_gap = self.skipped.has(&gtid.0, gtid.1 - 1);
                self.time_us = begin.time_us;
                let times = Times::of(begin.time_us, None);
                self.rewriter
                    .begin(event, (gtid, times), self.reader.has_checksums());
                has_gap
            }
            found => {
                if let Some(switch) = self.rewriter.column_switch(&found) {
                    self.last_switch = Some(switch.change);
                }
                let has_failed = self.rewriter.take(&found, event, &mut self.feed).is_err();
                if has_failed {
                    self.unknown_us = self.unknown_us.max(self.time_us);
                }
                has_failed
            }
        };
        // After a gap, forget the rows learned so far, because the skipped transactions may have changed them.
        if has_gap {
            self.rewriter
                .recent
                .iter_mut()
                .for_each(RecentRows::unlearn);
        }
        self.feed.ready.clear();
        Ok(())
    }

    async fn read(&mut self, past: &Past<'_>, wanted: GtidSet) -> Result<(), Stop> {
        let (mut events, mut folder) = (past.open(wanted).await?, Folder::default());
        while let Some((event, _)) = events.next().await? {
            folder.take(event).map_err(unreadable)?;
            while let Some(folded) = folder.output.pop_front() {
                let mut commit = match folded {
                    Folded::Event(event) => {
                        self.take(&event)?;
                        continue;
                    }
                    Folded::Commit(commit) => commit,
                };
                let mut branch = match commit.branch.take() {
                    Some(branch) => branch,
                    // Its rows were locked while the remembered ones were written, but a later part may need them.
                    None if commit.time_us() >= self.needed_us && commit.is_of_atomic_commit() => {
                        match past
                            .find(&commit.xid, &self.earlier, &mut Folder::default())
                            .await
                        {
                            Err(Stop::Refused(_)) => {
                                self.unknown_us = self.unknown_us.max(commit.time_us());
                                continue;
                            }
                            found => found?,
                        }
                    }
                    None => continue,
                };
                let (head, end) = commit.frame(&branch).map_err(unreadable)?;
                head.iter().try_for_each(|it| self.take(it))?;
                if let Some(kept) = branch.events.take() {
                    split(kept).try_for_each(|it| self.take(&it))?;
                } else {
                    let mut again = past.read(&branch).await?;
                    while let Some((event, is_of_branch)) = again.next().await? {
                        if is_of_branch {
                            self.take(&event)?;
                        }
                    }
                }
                self.take(&end)?;
            }
        }
        Ok(())
    }
}

/// Tells `rewriter` the recently written rows, so that it can send the transaction with these `times`. `have` is the
/// client's transactions since shards last moved. Returns the last change of columns among them.
pub async fn learn_rows(
    past: &Past<'_>,
    (have, times): (&GtidSet, Times),
    rewriter: &mut Rewriter,
) -> Result<Option<Change>, Stop> {
    let (logged, archived) = past.logged_and_archived(have).await?;
    let (wanted, oldest_us) = newest(past, &logged, times.needed_us()).await?;
    let mut learner = Learner {
        feed: Feed::new(&DumpRequest::default(), 0, false, false).map_err(unreadable)?,
        rewriter: rewriter.lend_recent(),
        reader: StreamReader::default(),
        skipped: logged.subtract(&wanted),
        earlier: have.subtract(&wanted),
        needed_us: times.needed_us(),
        time_us: 0,
        unknown_us: if archived.is_empty() {
            0
        } else {
            oldest_us.min(times.commit_us)
        },
        last_switch: None,
    };
    learner
        .rewriter
        .recent
        .iter_mut()
        .for_each(RecentRows::start_learning);
    let done = if wanted.is_empty() {
        Ok(())
    } else {
        learner.read(past, wanted).await
    };
    rewriter.recent = learner.rewriter.recent;
    if let Some(recent) = &mut rewriter.recent {
        recent.end_learning(learner.unknown_us);
    }
    done.map(|()| learner.last_switch)
}
