//! Sends the binary log to one client. The connection survives failovers, and starts from the archive if the servers
//! have purged transactions that the client lacks.
//!
//! A transient fault closes the connection without an error packet, because replicas and connectors retry after a
//! disconnect but not after an error.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use vt_backup::connection::{Connection, within};
use vt_proto::gtid::GtidSet;
use vt_proto::ids::ReplicaSetName;
use vt_wire::binlog::{EventHeader, EventType};
use vt_wire::response::{EOF_BYTE, ErrPacket, OK_BYTE};

use super::feed::Feed;
use super::fold::{Commit, Folded, Folder, split};
use super::past::Past;
use super::source::{ANSWER_TIME_MAX, Witness, ask_set, connect};
use super::{Servers, Stop, unreadable};
use crate::router::Shared;
use crate::router::account::renew_account;
use crate::router::backend::Worker;
use crate::router::backend::sink::write_within;
use crate::router::error::RouterError;
use crate::router::net::socket::Channel;
use crate::router::state::State;
use crate::router::users::Known;

/// A stream without a source for so long loses its connection.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Servers send a heartbeat at least so often, also for a client that wants none.
const HEARTBEAT: Duration = Duration::from_secs(1);
const HEARTBEAT_MIN: Duration = Duration::from_millis(10);
/// One event may have a gigabyte; between transactions the heartbeats come.
const SILENCE_MAX: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(120)];
/// So much is gathered for one write while the source has more.
const WRITE_BYTES: usize = 256 << 10;
/// MySQL's ER_SOURCE_FATAL_ERROR_READING_BINLOG.
const LOG_UNREADABLE: u16 = 1236;

pub struct Stream {
    pub set: ReplicaSetName,
    folder: Folder,
    pub feed: Feed,
    heartbeat: Duration,
    ends: bool,
    servers: Option<Servers>,
    /// When a source gave something last.
    heard: Instant,
}

impl Stream {
    /// `period` is the client's own for heartbeats. `ends`: it wants nothing behind the present end of the log.
    #[must_use]
    pub fn new(set: ReplicaSetName, feed: Feed, period: Option<Duration>, ends: bool) -> Self {
        Self {
            set,
            folder: Folder::default(),
            feed,
            heartbeat: period.map_or(HEARTBEAT, |it| it.clamp(HEARTBEAT_MIN, HEARTBEAT)),
            ends,
            servers: None,
            heard: Instant::now(),
        }
    }
}

/// The parts of a session that reading the binary log needs.
pub struct Streamer<'a> {
    pub worker: &'a Worker,
    pub shared: &'a Shared,
    pub client: &'a mut Channel,
    pub state: &'a mut State,
}

impl Streamer<'_> {
    fn known_user(&self) -> Option<&Arc<Known>> {
        self.state.account.as_ref().map(|account| &account.user)
    }

    fn user(&self) -> Result<Arc<Known>, RouterError> {
        let user = self.known_user().cloned();
        user.ok_or_else(|| RouterError::UserDropped(self.state.user.clone()))
    }

    /// The replica set whose log the session means, if its user may read that.
    pub fn log_meant(&self) -> Result<ReplicaSetName, RouterError> {
        let snapshot = self.worker.topology.load();
        super::replica_set(&snapshot, &*self.user()?, self.state.database.as_ref())
    }

    fn servers(&self, set: &ReplicaSetName, kept: Option<&Servers>) -> Option<Servers> {
        let (snapshot, kept) = (self.worker.topology.load(), kept.map(|it| &it.source));
        super::servers(&snapshot, (set, self.state.role()), kept, self.state.id)
    }

    /// Returns well only at the end of the log, for a client that wants no more.
    pub async fn follow_sources(&mut self, stream: &mut Stream) -> Result<(), Stop> {
        loop {
            let why = match self.follow_source(stream).await {
                Ok(true) => return Ok(()),
                Ok(false) => None,
                Err(Stop::Lost(why)) => Some(why),
                Err(stop) => return Err(stop),
            };
            self.flush(&mut stream.feed).await?;
            stream.folder.change_source();
            let may_go_on = stream.feed.change_source() && stream.heard.elapsed() < OUTAGE_MAX;
            match why {
                Some(_) if may_go_on => self.listen(sleep(RETRY_PAUSE)).await?,
                Some(why) => return Err(Stop::Lost(why)),
                None => {}
            }
        }
    }

    /// Reads the archive or one server. True at the end of the log.
    async fn follow_source(&mut self, stream: &mut Stream) -> Result<bool, Stop> {
        stream.servers = self.servers(&stream.set, stream.servers.as_ref());
        let servers = stream.servers.clone().ok_or_else(no_server)?;
        let mut witness = Witness::open(&self.shared.access, &servers.primary).await?;
        match witness.check_position(&stream.feed.have) {
            // A position that was read at a replica may be a moment ahead of the primary's commits.
            Err(error) if stream.heard.elapsed() < ANSWER_TIME_MAX => {
                return Err(Stop::Lost(error.to_string()));
            }
            checked => checked?,
        }
        let mut source = connect(&self.shared.access, &servers.source).await?;
        let purged = ask_set(&mut source, "SELECT @@GLOBAL.gtid_purged").await?;
        let purged = purged.subtract(&stream.feed.have);
        if !purged.is_empty() {
            drop(source);
            return self.follow_archive(stream, &purged).await.map(|()| false);
        }
        let dump = source.dump(&stream.feed.have, stream.heartbeat, stream.ends);
        within(ANSWER_TIME_MAX, dump).await?;
        loop {
            let payload = self.next_payload(stream, &mut source).await?;
            match payload.first() {
                Some(&OK_BYTE) => {}
                Some(&EOF_BYTE) if stream.ends => return Ok(true),
                _ => return Err(ended_by(&payload)),
            }
            self.take(stream, payload.slice(1..), Some(&mut witness))
                .await?;
            if is_heartbeat(&payload) {
                stream.heard = Instant::now();
            }
        }
    }

    /// Takes the next event of a source. Without a `witness` its transaction is known to be acknowledged.
    async fn take(
        &mut self,
        stream: &mut Stream,
        event: Bytes,
        mut witness: Option<&mut Witness>,
    ) -> Result<(), Stop> {
        stream.folder.take(event).map_err(unreadable)?;
        while let Some(next) = stream.folder.output.pop_front() {
            let witness = witness.as_deref_mut();
            match next {
                Folded::Event(event) => self.pass(stream, event, witness).await?,
                Folded::Commit(commit) => {
                    Box::pin(self.pass_commit(stream, *commit, witness)).await?
                }
            }
        }
        Ok(())
    }

    async fn pass(
        &mut self,
        stream: &mut Stream,
        event: Bytes,
        witness: Option<&mut Witness>,
    ) -> Result<(), Stop> {
        let Some(gtid) = stream.feed.take(event, &*self.user()?)? else {
            return Ok(());
        };
        if let Some(witness) = witness {
            while !witness.knows(&gtid) {
                self.flush(&mut stream.feed).await?;
                self.check_stream(stream)?;
                self.listen(witness.ask(&gtid)).await??;
            }
        }
        // Not for other events: every source sends a few at its start, also one that fails behind them each time.
        stream.heard = Instant::now();
        Ok(())
    }

    /// Sends the rows of an XA transaction that has committed.
    async fn pass_commit(
        &mut self,
        stream: &mut Stream,
        mut commit: Commit,
        mut witness: Option<&mut Witness>,
    ) -> Result<(), Stop> {
        let past = Past {
            shared: self.shared,
            set: stream.set.clone(),
            server: stream
                .servers
                .as_ref()
                .ok_or_else(no_server)?
                .source
                .clone(),
        };
        let mut branch = match commit.branch.take() {
            Some(branch) => branch,
            None => {
                self.flush(&mut stream.feed).await?;
                self.listen(past.find(&commit.xid, &stream.feed.have, &mut stream.folder))
                    .await??
            }
        };
        let (head, end) = commit.frame(&branch).map_err(unreadable)?;
        for event in head {
            self.pass(stream, event, witness.as_deref_mut()).await?;
        }
        if let Some(events) = branch.events.take() {
            for event in split(events) {
                self.pass(stream, event, None).await?;
            }
        } else {
            let mut events = self.listen(past.read(&branch)).await??;
            while let Some((event, is_of_branch)) = self.listen(events.next()).await?? {
                if is_of_branch {
                    self.pass(stream, event, None).await?;
                }
                if stream.feed.ready.len() >= WRITE_BYTES {
                    self.flush(&mut stream.feed).await?;
                }
            }
        }
        self.pass(stream, end, None).await
    }

    async fn next_payload(
        &mut self,
        stream: &mut Stream,
        source: &mut Connection,
    ) -> Result<Bytes, Stop> {
        self.check_stream(stream)?;
        if stream.feed.ready.len() < WRITE_BYTES {
            tokio::select! {
                biased;
                payload = source.payload() => return Ok(payload?),
                () = std::future::ready(()) => {}
            }
        }
        self.flush(&mut stream.feed).await?;
        let limit = SILENCE_MAX[usize::from(stream.folder.is_inside())];
        let (began, mut changes) = (Instant::now(), self.worker.topology.subscribe());
        loop {
            self.check_stream(stream)?;
            let next = async {
                tokio::select! {
                    payload = within(limit.saturating_sub(began.elapsed()), source.payload()) => Some(payload),
                    _ = changes.changed() => None,
                }
            };
            if let Some(payload) = self.listen(next).await? {
                return Ok(payload?);
            }
        }
    }

    /// What a server has purged was committed long ago, so nobody needs to confirm it.
    async fn follow_archive(&mut self, stream: &mut Stream, purged: &GtidSet) -> Result<(), Stop> {
        let stop = |why: &str, lasts| match lasts {
            true => Stop::Refused(RouterError::Stream(format!(
                "the server has purged transactions that you lack, and {why}; start again from a new copy of the data. Purged GTIDs: {purged}"
            ))),
            false => Stop::Lost(format!("the archive cannot be read: {why}")),
        };
        let archives = self.shared.archives.clone();
        let archives = archives.ok_or_else(|| {
            stop(
                "only a router on a tablet's host can read the archive",
                true,
            )
        })?;
        let opened = archives.open(stream.set.as_str(), &stream.feed.have, purged);
        let mut replay = opened.await.map_err(|it| stop(&it.text, it.lasts))?;
        loop {
            let next = self.listen(replay.next()).await?;
            let Some(event) = next.map_err(|it| stop(&it.text, it.lasts))? else {
                return Ok(());
            };
            renew_account(self.worker, self.shared, self.client, self.state)?;
            self.take(stream, event, None).await?;
            if stream.feed.ready.len() >= WRITE_BYTES {
                self.flush(&mut stream.feed).await?;
            }
            stream.heard = Instant::now();
        }
    }

    /// Whether the user still may, and the servers are still the right ones.
    fn check_stream(&mut self, stream: &Stream) -> Result<(), Stop> {
        let before = self.known_user().map(Arc::as_ptr);
        renew_account(self.worker, self.shared, self.client, self.state)?;
        if before != self.known_user().map(Arc::as_ptr) {
            self.log_meant()?;
        }
        match self.servers(&stream.set, stream.servers.as_ref()) == stream.servers {
            true => Ok(()),
            false => Err(no_server()),
        }
    }

    /// Waits for something, unless the client leaves. What it sends meanwhile, such as pings, gets no answer, as at a server.
    async fn listen<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Stop> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return Ok(done),
                read = self.client.fill() => match read {
                    Ok(1..) => self.client.consume(self.client.input().len()),
                    _ => return Err(Stop::Gone),
                },
            }
        }
    }

    /// While a client takes nothing, the router reads nothing: the server's binary log is the buffer.
    pub async fn flush(&mut self, feed: &mut Feed) -> Result<(), Stop> {
        for part in std::mem::take(&mut feed.ready).chunks(WRITE_BYTES) {
            let limit = self.shared.client_write_time_max;
            let written = write_within(self.client, &self.state.process, limit, part);
            written.await.map_err(|_| Stop::Gone)?;
        }
        Ok(())
    }
}

pub(super) fn no_server() -> Stop {
    Stop::Lost("the primary is changing, or no tablet of the requested kind is healthy".to_owned())
}

fn is_heartbeat(payload: &[u8]) -> bool {
    EventHeader::parse(&payload[1..])
        .is_ok_and(|it| matches!(it.kind, EventType::HEARTBEAT | EventType::HEARTBEAT_V2))
}

/// A file that was purged a moment ago is in the archive at the next attempt. Any other file that cannot be read stays so.
fn ended_by(payload: &[u8]) -> Stop {
    let Ok(error) = ErrPacket::parse(payload) else {
        return Stop::Lost("the server ended the binary log stream".to_owned());
    };
    let text = String::from_utf8_lossy(error.message);
    match error.code == LOG_UNREADABLE && !text.contains("purged") {
        true => Stop::Refused(error.into()),
        false => Stop::Lost(text.into_owned()),
    }
}
