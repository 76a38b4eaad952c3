//! Reads the transactions just before a client's position, to learn the rows that they have inserted. The client may
//! have stopped between the INSERT and the DELETE of a row that changed its replica set.

use vt_proto::gtid::GtidSet;
use vt_wire::binlog::EventHeader;
use vt_wire::binlog::request::DumpRequest;
use vt_wire::binlog::stream::{Begin, Event, StreamReader};

use super::column_switch::Change;
use super::recent::WINDOW_US;
use super::rewrite::Rewriter;
use crate::stream::feed::Feed;
use crate::stream::fold::{Folded, Folder, gtid_of, split};
use crate::stream::past::Past;
use crate::stream::{Stop, unreadable};

/// The numbers of recent transactions to try rereading. The largest that stays within the time window is used.
const DEPTHS: [u64; 5] = [10_000, 1_000, 100, 10, 1];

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

/// The transactions to read again, chosen by commit time: GTIDs do not tell which server was the primary last.
async fn newest(past: &Past<'_>, logged: &GtidSet) -> Result<GtidSet, Stop> {
    let mut servers = Vec::new();
    for source in logged.sources() {
        let own = logged.of_server(source.uuid());
        servers.push((first_time(past, &own.newest(1)).await?, own));
    }
    let since = servers
        .iter()
        .map(|it| it.0)
        .max()
        .unwrap_or(0)
        .saturating_sub(WINDOW_US);
    let mut wanted = GtidSet::new();
    for (_, own) in servers.iter().filter(|it| it.0 >= since) {
        for part in DEPTHS.map(|it| own.newest(it)) {
            if first_time(past, &part).await? >= since {
                wanted = wanted.union(&part);
                break;
            }
        }
    }
    Ok(wanted)
}

/// Passes events through a rewriter to learn their rows, and discards the output.
struct Learner {
    rewriter: Rewriter,
    reader: StreamReader,
    feed: Feed,
    skipped: GtidSet,
    /// The sequence number, in `RecentRows`, of the first row that this learner recorded.
    first: u64,
    last_switch: Option<Change>,
}

impl Learner {
    fn forget(&mut self) {
        if let Some(recent) = &mut self.rewriter.recent {
            recent.forget_since(self.first);
        }
    }

    fn take(&mut self, event: &[u8]) -> Result<(), Stop> {
        let has_gap = match self.reader.take(event).map_err(unreadable)? {
            Event::Begin(begin) => {
                let gtid = gtid_of(&begin).map_err(unreadable)?;
                let has_gap = self.skipped.has(&gtid.0, gtid.1 - 1);
                self.rewriter
                    .begin(event, (gtid, begin.time_us), self.reader.has_checksums());
                has_gap
            }
            found => {
                if let Some(switch) = self.rewriter.column_switch(&found) {
                    self.last_switch = Some(switch.change);
                }
                self.rewriter.take(&found, event, &mut self.feed).is_err()
            }
        };
        // After a gap, forget the rows learned so far, because the skipped transactions may have changed them.
        if has_gap {
            self.forget();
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
                let Some(mut branch) = commit.branch.take() else {
                    // Skip this XA branch: it has held its row locks since before the remembered rows were inserted.
                    continue;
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

/// Tells `rewriter` the recently inserted rows. `have` is the client's transactions since shards last moved.
/// Returns the last change of columns among them.
pub async fn learn_rows(
    past: &Past<'_>,
    have: &GtidSet,
    rewriter: &mut Rewriter,
) -> Result<Option<Change>, Stop> {
    let (logged, _) = past.logged_and_archived(have).await?;
    let wanted = newest(past, &logged).await?;
    if wanted.is_empty() {
        return Ok(None);
    }
    let mut learner = Learner {
        feed: Feed::new(&DumpRequest::default(), 0, false, false).map_err(unreadable)?,
        first: rewriter.recent.as_ref().map_or(0, |it| it.next),
        rewriter: rewriter.lend_recent(),
        reader: StreamReader::default(),
        skipped: logged.subtract(&wanted),
        last_switch: None,
    };
    let done = learner.read(past, wanted).await;
    if done.is_err() {
        learner.forget();
    }
    rewriter.recent = learner.rewriter.recent;
    done.map(|()| learner.last_switch)
}
