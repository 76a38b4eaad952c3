//! Reads the binary log of one replica set, from a server or from the archive. It gives only acknowledged transactions,
//! and XA transactions as plain ones.

use std::collections::BTreeSet;
use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use vt_client::{BinlogStream, ConnectionError, within};
use vt_proto::gtid::GtidSet;
use vt_proto::ids::ReplicaSetName;
use vt_wire::binlog::stream::Begin;
use vt_wire::binlog::{EventHeader, EventType};

use super::fold::{Commit, Folded, Folder, gtid_of, split};
use super::moved::without_inherited;
use super::past::{Events, Past};
use super::source::{ANSWER_TIME_MAX, Witness, ask_set, connect};
use super::{Servers, Stop, unreadable};
use crate::Shared;
use crate::archive::{Replay, ReplayError};
use crate::backend::Worker;
use crate::error::RouterError;
use crate::net::event_loop::share_thread;
use crate::state::Role;

/// If a log has no source for this long, the client's connection is closed.
pub(super) const OUTAGE_MAX: Duration = Duration::from_secs(30);
/// Read timeouts: between transactions, when heartbeats arrive, and inside one, where an event may be a gigabyte.
const SILENCE_MAX: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(120)];
/// MySQL's ER_SOURCE_FATAL_ERROR_READING_BINLOG.
const LOG_UNREADABLE: u16 = 1236;

/// The parameters of a client's stream that are the same for all replica sets.
#[derive(Clone, Copy)]
pub struct LogRequest<'a> {
    pub worker: &'a Worker,
    pub shared: &'a Shared,
    pub role: Role,
    pub session: u64,
    pub heartbeat: Duration,
    /// The client wants the stream to stop at the current end of the log.
    pub ends: bool,
    /// The keyspace whose log is read. None: that of a replica set.
    pub keyspace: Option<&'a str>,
}

pub enum Next {
    Event(Bytes),
    /// The binary log archive has been read to its end, and the next event comes from a live server.
    NewSource,
    End,
}

enum Source {
    Server(Box<BinlogStream>, Witness),
    /// The binary log archive, and the GTIDs that the server purged: old enough to need no check with the primary.
    Archive(Box<dyn Replay>, GtidSet),
}

pub struct Log<'a> {
    reader: LogRequest<'a>,
    pub set: ReplicaSetName,
    servers: Option<Servers>,
    source: Option<Source>,
    folder: Folder,
    /// For a committed XA transaction: the events ready to send, the rows being read again, and its last event.
    queue: VecDeque<Bytes>,
    again: Option<(Events, Bytes)>,
    /// If the current transaction is a branch of an atomic commit: when it was prepared.
    pub prepared_us: Option<u64>,
    /// When a source last delivered a transaction or a heartbeat.
    pub heard: Instant,
}

impl<'a> Log<'a> {
    pub fn new(reader: LogRequest<'a>, set: ReplicaSetName) -> Self {
        Self {
            reader,
            set,
            servers: None,
            source: None,
            folder: Folder::default(),
            queue: VecDeque::new(),
            again: None,
            prepared_us: None,
            heard: Instant::now(),
        }
    }

    /// Drops the source, so that the next read opens another. False if the log has had no source for too long.
    pub fn change_source(&mut self) -> bool {
        (self.source, self.again) = (None, None);
        self.queue.clear();
        self.folder.change_source();
        self.heard.elapsed() < OUTAGE_MAX
    }

    /// Reads the next event. `have` is the client's position, including every complete transaction returned so far.
    pub async fn next(&mut self, have: &GtidSet) -> Result<Next, Stop> {
        loop {
            share_thread().await;
            let event = match self.queue.pop_front() {
                Some(event) => event,
                None if self.again.is_some() => Box::pin(self.read_again()).await?,
                None => match self.folder.output.pop_front() {
                    Some(Folded::Event(event)) => {
                        self.prepared_us = None;
                        event
                    }
                    Some(Folded::Commit(commit)) => {
                        Box::pin(self.unfold(*commit, have)).await?;
                        continue;
                    }
                    None => match self.read(have).await? {
                        Next::Event(event) => {
                            self.folder.take(event).map_err(unreadable)?;
                            continue;
                        }
                        other => return Ok(other),
                    },
                },
            };
            let kind = EventHeader::parse(&event).map_err(unreadable)?.kind;
            if kind.is_gtid() {
                self.confirm(&event).await?;
            }
            // Only GTIDs and heartbeats count as progress: even a source that always fails sends a few events first.
            if kind.is_gtid() || matches!(kind, EventType::HEARTBEAT | EventType::HEARTBEAT_V2) {
                self.heard = Instant::now();
            }
            return Ok(Next::Event(event));
        }
    }

    fn present_servers(&self) -> Option<Servers> {
        let LogRequest {
            worker,
            role,
            session,
            ..
        } = self.reader;
        let kept = self.servers.as_ref().map(|it| &it.source);
        super::servers(&worker.topology.load(), (&self.set, role), kept, session)
    }

    fn check_servers(&self) -> Result<(), Stop> {
        if self.present_servers() == self.servers {
            Ok(())
        } else {
            Err(no_server())
        }
    }

    async fn confirm(&mut self, gtid_event: &[u8]) -> Result<(), Stop> {
        let gtid = Begin::parse(gtid_event)
            .and_then(|it| gtid_of(&it))
            .map_err(unreadable)?;
        while let Some(Source::Server(_, witness)) = &mut self.source
            && !witness.knows(&gtid)
        {
            Box::pin(witness.ask(&gtid)).await?;
            if !witness.knows(&gtid) {
                self.check_servers()?;
            }
        }
        Ok(())
    }

    /// The transactions of the keyspace's other replica sets. This one may be a clone of one of them, made for a move
    /// that routers no longer know of, and then has the same servers in its GTID set.
    async fn committed_elsewhere(&self) -> Result<GtidSet, Stop> {
        let snapshot = self.reader.worker.topology.load();
        let keyspace = self.reader.keyspace.and_then(|it| snapshot.keyspace(it));
        let present = keyspace
            .iter()
            .flat_map(|it| &it.shards)
            .map(|it| &it.replica_set);
        let former = keyspace
            .iter()
            .flat_map(|it| &it.handovers)
            .map(|it| &it.from);
        let others = BTreeSet::from_iter(present.chain(former).filter(|it| **it != self.set));
        let mut all = GtidSet::new();
        for set in others.into_iter().filter_map(|it| snapshot.replica_set(it)) {
            let (_, primary) = set.primary.as_ref().ok_or_else(no_server)?;
            all = all.union(
                &Witness::open(&self.reader.shared.access, primary)
                    .await?
                    .committed,
            );
        }
        Ok(all)
    }

    async fn open(&mut self, have: &GtidSet) -> Result<Source, Stop> {
        let LogRequest {
            worker,
            shared,
            heartbeat,
            ends,
            ..
        } = self.reader;
        self.servers = self.present_servers();
        let servers = self.servers.as_ref().ok_or_else(no_server)?;
        let witness = Witness::open(&shared.access, &servers.primary).await?;
        let mut own = without_inherited(&worker.topology.load(), &self.set, have);
        if witness.check_position(&own).is_err() {
            own = own.subtract(&Box::pin(self.committed_elsewhere()).await?);
        }
        match witness.check_position(&own) {
            // Retry: a client position taken from a replica may be a moment ahead of the primary's commits.
            Err(error) if self.heard.elapsed() < ANSWER_TIME_MAX => {
                return Err(Stop::Lost(error.to_string()));
            }
            checked => checked?,
        }
        let mut server = connect(&shared.access, &servers.source).await?;
        let purged = ask_set(&mut server, "SELECT @@GLOBAL.gtid_purged")
            .await?
            .subtract(have);
        if purged.is_empty() {
            let request = BinlogStream::request(server, have, heartbeat, ends);
            let stream = within(ANSWER_TIME_MAX, request).await?;
            return Ok(Source::Server(Box::new(stream), witness));
        }
        drop(server);
        let Some(archives) = &shared.archives else {
            let text = "only a router on a tablet's host can read the archive".to_owned();
            return Err(of_archive(ReplayError { text, lasts: true }, &purged));
        };
        let opened = archives.open(self.set.as_str(), have, &purged).await;
        Ok(Source::Archive(
            opened.map_err(|it| of_archive(it, &purged))?,
            purged,
        ))
    }

    async fn read(&mut self, have: &GtidSet) -> Result<Next, Stop> {
        let (limit, mut began) = (SILENCE_MAX[usize::from(self.folder.is_inside())], None);
        loop {
            let mut changes = self.reader.worker.topology.subscribe();
            if matches!(self.source, Some(Source::Server(..))) {
                self.check_servers()?;
            }
            let event = match &mut self.source {
                None => {
                    self.source = Some(Box::pin(self.open(have)).await?);
                    continue;
                }
                Some(Source::Archive(replay, purged)) => {
                    let event = replay.next().await.map_err(|it| of_archive(it, purged))?;
                    self.heard = Instant::now();
                    if event.is_none() {
                        self.change_source();
                    }
                    return Ok(event.map_or(Next::NewSource, Next::Event));
                }
                Some(Source::Server(server, _)) => {
                    let left =
                        limit.saturating_sub(began.get_or_insert_with(Instant::now).elapsed());
                    tokio::select! {
                        biased;
                        event = server.next_event(left) => event.map_err(ended_by)?,
                        _ = changes.changed() => continue,
                    }
                }
            };
            return match event {
                Some(event) => Ok(Next::Event(event)),
                None if self.reader.ends => Ok(Next::End),
                None => Err(Stop::Lost(
                    "the server ended the binary log stream".to_owned(),
                )),
            };
        }
    }

    /// A reader of past transactions on the primary, because a replica may lack the client's newest ones.
    pub fn past_at_primary(&self) -> Result<Past<'a>, Stop> {
        Ok(Past {
            shared: self.reader.shared,
            set: self.set.clone(),
            server: self.present_servers().ok_or_else(no_server)?.primary,
        })
    }

    /// Queues the rows of an XA transaction that has committed.
    async fn unfold(&mut self, mut commit: Commit, have: &GtidSet) -> Result<(), Stop> {
        let past = Past {
            shared: self.reader.shared,
            set: self.set.clone(),
            server: self.servers.as_ref().ok_or_else(no_server)?.source.clone(),
        };
        let mut branch = match commit.branch.take() {
            Some(branch) => branch,
            None => past.find(&commit.xid, have, &mut self.folder).await?,
        };
        let (head, end) = commit.frame(&branch).map_err(unreadable)?;
        self.prepared_us = commit.is_of_atomic_commit().then_some(branch.prepared_us);
        self.queue.extend(head);
        match branch.events.take() {
            Some(events) => self.queue.extend(split(events).chain([end])),
            None => self.again = Some((past.read(&branch).await?, end)),
        }
        Ok(())
    }

    async fn read_again(&mut self) -> Result<Bytes, Stop> {
        let (mut events, end) = self.again.take().ok_or_else(no_server)?;
        while let Some((event, is_of_branch)) = events.next().await? {
            if is_of_branch {
                self.again = Some((events, end));
                return Ok(event);
            }
        }
        Ok(end)
    }
}

pub(super) fn no_server() -> Stop {
    Stop::Lost("the primary is changing, or no tablet of the requested kind is healthy".to_owned())
}

fn of_archive(ReplayError { text, lasts }: ReplayError, purged: &GtidSet) -> Stop {
    if lasts {
        Stop::Refused(RouterError::Stream(format!(
            "the server has purged transactions that you lack, and {text}; start again from a new copy of the data. Purged GTIDs: {purged}"
        )))
    } else {
        Stop::Lost(format!("the archive cannot be read: {text}"))
    }
}

/// Classifies the error that ended a dump. A purged file is retried from the archive; other unreadable files are fatal.
fn ended_by(error: ConnectionError) -> Stop {
    let ConnectionError::Refused { code, message } = error else {
        return error.into();
    };
    if code != LOG_UNREADABLE || message.contains("purged") {
        return Stop::Lost(message);
    }
    Stop::Refused(RouterError::OfServer {
        code,
        sql_state: *b"HY000",
        message,
    })
}
