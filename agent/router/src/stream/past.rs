//! Reads transactions again that a stream has passed, from its server or from the archive.

use bytes::Bytes;
use vt_client::{BinlogStream, ConnectionError, within};
use vt_proto::gtid::GtidSet;
use vt_proto::ids::ReplicaSetName;
use vt_proto::topology::Endpoint;
use vt_wire::binlog::stream::{Event, StreamReader};

use super::fold::{Branch, Folder, gtid_of, is_of_branch};
use super::source::{ANSWER_TIME_MAX, ask_set, connect};
use super::{Stop, unreadable};
use crate::Shared;
use crate::archive::{Replay, ReplayError};
use crate::error::RouterError;
use crate::net::event_loop::share_thread;

/// How many of each server's newest transactions are searched for an XA PREPARE, in successive attempts.
const DEPTHS: [u64; 4] = [100, 10_000, 1_000_000, u64::MAX];
/// The read timeout. It is long, because a server first scans the file that has the wanted transactions.
const SILENCE_MAX: std::time::Duration = std::time::Duration::from_secs(120);

/// The replica set and server from which a stream's past transactions are read again.
pub struct Past<'a> {
    pub shared: &'a Shared,
    pub set: ReplicaSetName,
    pub server: Endpoint,
}

enum Source {
    Server(BinlogStream),
    Archive(Box<dyn Replay>),
}

/// The events of some transactions, and the format descriptions between them.
pub struct Events {
    source: Source,
    reader: StreamReader,
    remaining: GtidSet,
    is_wanted: bool,
}

fn of_archive(error: ReplayError) -> Stop {
    if error.lasts {
        not_found(&error.text)
    } else {
        Stop::Lost(format!("the archive cannot be read: {}", error.text))
    }
}

fn not_found(why: &str) -> Stop {
    Stop::Refused(RouterError::Stream(format!(
        "an XA transaction commits whose rows are in a purged binary log, and {why}; start again from a new copy of the data"
    )))
}

impl Past<'_> {
    /// Opens a reader for `wanted`, of which either all or none must be purged.
    pub async fn open(&self, wanted: GtidSet) -> Result<Events, Stop> {
        let mut server = connect(&self.shared.access, &self.server).await?;
        let purged = ask_set(&mut server, "SELECT @@GLOBAL.gtid_purged").await?;
        let source = if purged.contains(&wanted) {
            let archives = self.shared.archives.as_ref();
            let archives = archives.ok_or_else(|| {
                not_found("only a router on a tablet's host can read the archive")
            })?;
            let have = purged.subtract(&wanted);
            Source::Archive(
                archives
                    .open(self.set.as_str(), &have, &wanted)
                    .await
                    .map_err(of_archive)?,
            )
        } else {
            let executed = ask_set(&mut server, "SELECT @@GLOBAL.gtid_executed").await?;
            let have = executed.subtract(&wanted);
            let request = BinlogStream::request(server, &have, ANSWER_TIME_MAX, true);
            Source::Server(within(ANSWER_TIME_MAX, request).await?)
        };
        Ok(Events {
            source,
            reader: StreamReader::default(),
            remaining: wanted,
            is_wanted: false,
        })
    }

    /// The transactions of `have` that the server has in its log, and those that it has purged.
    pub async fn logged_and_archived(&self, have: &GtidSet) -> Result<(GtidSet, GtidSet), Stop> {
        let mut server = connect(&self.shared.access, &self.server).await?;
        let purged = ask_set(&mut server, "SELECT @@GLOBAL.gtid_purged").await?;
        let executed = ask_set(&mut server, "SELECT @@GLOBAL.gtid_executed").await?;
        // A keyspace stream's position includes GTIDs of other replica sets. Keep only those this server executed.
        let have = have.subtract(&have.subtract(&executed));
        let logged = have.subtract(&purged);
        let archived = have.subtract(&logged);
        Ok((logged, archived))
    }

    /// Finds the XA branch that was prepared at position `have`. Other prepared branches are added to `folder`.
    pub async fn find(
        &self,
        xid: &[u8],
        have: &GtidSet,
        folder: &mut Folder,
    ) -> Result<Branch, Stop> {
        let (logged, archived) = self.logged_and_archived(have).await?;
        for (part, is_newest) in [(logged, true), (archived, false)] {
            let mut depths = Vec::from(DEPTHS.map(|it| part.newest(it)));
            depths.dedup();
            for wanted in depths.into_iter().filter(|it| !it.is_empty()) {
                let (mut events, mut found) = (self.open(wanted).await?, Folder::default());
                while let Some((event, _)) = events.next().await? {
                    found.take(event).map_err(unreadable)?;
                    found.output.clear();
                }
                let Some(branch) = found.remove(xid) else {
                    continue;
                };
                if is_newest {
                    folder.learn_from(found);
                }
                return Ok(branch);
            }
        }
        Err(not_found("the archive does not have them"))
    }

    pub async fn read(&self, branch: &Branch) -> Result<Events, Stop> {
        let mut wanted = GtidSet::new();
        wanted.add(branch.gtid.0.clone(), branch.gtid.1, branch.gtid.1);
        self.open(wanted).await
    }
}

impl Events {
    /// The next event, and whether it lies between XA START and XA END if its transaction is a branch.
    pub async fn next(&mut self) -> Result<Option<(Bytes, bool)>, Stop> {
        while !self.remaining.is_empty() || self.reader.is_inside() {
            share_thread().await;
            let event = match &mut self.source {
                Source::Archive(replay) => replay.next().await.map_err(of_archive)?,
                Source::Server(stream) => match stream.next_event(SILENCE_MAX).await {
                    Err(ConnectionError::Refused { .. }) => None,
                    event => event?,
                },
            };
            let lacking = || Stop::Lost(format!("the binary log lacks {}", self.remaining));
            let event = event.ok_or_else(lacking)?;
            let found = self.reader.take(&event).map_err(unreadable)?;
            if let Event::Begin(begin) = &found {
                let (source, number) = gtid_of(begin).map_err(unreadable)?;
                self.is_wanted = self.remaining.has(&source, number);
                let mut seen = GtidSet::new();
                seen.add(source, number, number);
                self.remaining = self.remaining.subtract(&seen);
            }
            if self.is_wanted || found == Event::Format {
                let is_of_branch = is_of_branch(&found, self.reader.is_inside());
                return Ok(Some((event, is_of_branch)));
            }
        }
        Ok(None)
    }
}
