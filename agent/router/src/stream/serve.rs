//! Sends the binary log to one client. The connection survives failovers.
//!
//! A transient fault closes the connection without an error packet, because replicas and connectors retry after a
//! disconnect but not after an error.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use vt_proto::ids::ReplicaSetName;
use vt_proto::user::User;
use vt_sql::ddl::NameCase;

use super::feed::Feed;
use super::fold::Gtid;
use super::log::{Log, LogRequest, Next, OUTAGE_MAX};
use super::moved::{check_moves, check_old_copy, other_moves};
use super::{STREAM, Stop, lacks_right};
use crate::Shared;
use crate::account::renew_account;
use crate::backend::internal::error_of;
use crate::backend::own_account::OwnAccount;
use crate::backend::sink::write_within;
use crate::backend::{Failure, Worker};
use crate::definitions::{Inspector, cascading_keys};
use crate::error::RouterError;
use crate::net::socket::Channel;
use crate::state::{Database, State};

pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Servers send a heartbeat at least this often, even if the client asked for none.
const HEARTBEAT: Duration = Duration::from_secs(1);
const HEARTBEAT_MIN: Duration = Duration::from_millis(10);
/// How many bytes are collected for one write to the client while the source has more.
const WRITE_BYTES: usize = 256 << 10;

/// Which binary log a session reads: that of a replica set, or of a keyspace.
#[derive(Debug, Clone)]
pub enum Meant {
    ReplicaSet(ReplicaSetName),
    Keyspace(String),
}

pub struct Stream {
    pub meant: Meant,
    pub feed: Feed,
    /// The heartbeat period that the client asked for.
    pub period: Option<Duration>,
    /// The client wants the stream to stop at the current end of the log.
    pub ends: bool,
    /// How the servers compare table names. Needed if the user has rights on individual tables.
    pub name_case: NameCase,
}

/// The parts of a session that reading the binary log needs.
pub struct Streamer<'a> {
    pub worker: &'a Worker,
    pub shared: &'a Shared,
    pub client: &'a mut Channel,
    pub state: &'a mut State,
}

impl Streamer<'_> {
    fn known_user(&self) -> Option<&Arc<User>> {
        self.state.known_user()
    }

    pub(super) fn user(&self) -> Result<Arc<User>, RouterError> {
        let user = self.known_user().cloned();
        user.ok_or_else(|| RouterError::UserDropped(self.state.user.clone()))
    }

    /// The binary log that the session reads. Fails unless the user may read it.
    pub fn log_meant(&self) -> Result<Meant, RouterError> {
        let (snapshot, user) = (self.worker.topology.load(), self.user()?);
        match &self.state.common.database {
            Some(Database::Keyspace { name, .. }) if self.state.reads_keyspace_log => {
                if user.rights_within(name).allow(STREAM) {
                    Ok(Meant::Keyspace(name.clone()))
                } else {
                    Err(lacks_right(&user, name))
                }
            }
            database => {
                super::replica_set(&snapshot, &user, database.as_ref()).map(Meant::ReplicaSet)
            }
        }
    }

    /// Streams the log, changing sources as needed. Returns `Ok` only at its end, if the client asked to stop there.
    pub async fn follow_sources(&mut self, stream: &mut Stream) -> Result<(), Stop> {
        let reader = LogRequest {
            worker: self.worker,
            shared: self.shared,
            role: self.state.role(),
            session: self.state.id,
            heartbeat: stream
                .period
                .map_or(HEARTBEAT, |it| it.clamp(HEARTBEAT_MIN, HEARTBEAT)),
            ends: stream.ends,
            keyspace: match &stream.meant {
                Meant::Keyspace(name) => Some(name),
                Meant::ReplicaSet(_) => None,
            },
        };
        match &stream.meant {
            Meant::ReplicaSet(set) => {
                Box::pin(self.follow_set(Log::new(reader, set.clone()), &mut stream.feed)).await
            }
            Meant::Keyspace(name) => {
                Box::pin(self.follow_keyspace(reader, (name, stream.name_case), &mut stream.feed))
                    .await
            }
        }
    }

    async fn follow_set(&mut self, mut log: Log<'_>, feed: &mut Feed) -> Result<(), Stop> {
        let start = feed.have.clone();
        let (mut version, mut others) = (None, Vec::new());
        loop {
            if !feed.is_inside() {
                let (snapshot, name) = (self.worker.topology.load(), self.state.database_name());
                let handovers = snapshot.keyspace(name).map_or(&[][..], |it| &it.handovers);
                let login = || format!("{}|{name}", self.state.user);
                check_moves(handovers, &log.set, (&start, &feed.have), login)?;
                if version.replace(snapshot.version) != Some(snapshot.version) {
                    others = other_moves(&snapshot, (&log.set, name), &start, &*self.user()?);
                }
                if let Some((_, error)) = others.iter().find(|it| feed.have.contains(&it.0)) {
                    return Err(error.clone().into());
                }
            }
            let lost = match self.pull(&mut feed.ready, log.next(&feed.have)).await? {
                Ok(Next::Event(event)) => {
                    self.check_user()?;
                    feed.take(event, &*self.user()?, |schema, gtid| {
                        self.check_old_copy(&log.set, schema, gtid)
                    })?;
                    match self.check_cascades(feed, |_, _| true).await {
                        Ok(()) => continue,
                        Err(Stop::Lost(why)) => Some(why),
                        Err(stop) => return Err(stop),
                    }
                }
                Ok(Next::End) => return Ok(()),
                Ok(Next::NewSource) => None,
                Err(Stop::Lost(why)) => Some(why),
                Err(stop) => return Err(stop),
            };
            self.flush(&mut feed.ready).await?;
            let may_go_on = feed.change_source() & log.change_source();
            match lost {
                Some(_) if may_go_on => self.listen(sleep(RETRY_PAUSE)).await?,
                Some(why) => return Err(Stop::Lost(why)),
                None => {}
            }
        }
    }

    /// Ends the stream if the last event may have cascaded to a table for which `is_sent` holds.
    pub(super) async fn check_cascades(
        &mut self,
        feed: &mut Feed,
        is_sent: impl Fn(&str, &str) -> bool,
    ) -> Result<(), Stop> {
        let cascades = feed.cascades.as_mut();
        let Some((change, cascades)) = cascades.and_then(|it| Some((it.unchecked.take()?, it)))
        else {
            return Ok(());
        };
        if !cascades.known.contains_key(&change.keyspace) {
            let reached = cascades.reached;
            let read = async |it: &Inspector<'_>| cascading_keys(it, reached).await;
            let all = Box::pin(self.inspect(&change.keyspace, &mut feed.ready, read)).await?;
            cascades.known.insert(change.keyspace.clone(), all);
        }
        Ok(change.check(&cascades.known[&change.keyspace].all, is_sent)?)
    }

    /// Reads something about the tables of a keyspace, which may be gone. It tries again until `read` has an answer.
    pub(super) async fn inspect<T: Default>(
        &mut self,
        keyspace: &str,
        ready: &mut Vec<u8>,
        read: impl AsyncFn(&Inspector<'_>) -> Result<Option<T>, Failure>,
    ) -> Result<T, Stop> {
        let (worker, process) = (self.worker, &Arc::clone(&self.state.process));
        let reading = async {
            loop {
                let snapshot = worker.topology.load();
                // A server may log the name in lower case.
                let mut names = snapshot.keyspaces.iter().map(|it| it.name.as_str());
                let name = names.find(|it| it.eq_ignore_ascii_case(keyspace));
                let Some(Ok(inspector)) =
                    name.map(|it| Inspector::new(OwnAccount { worker, process }, it))
                else {
                    return T::default();
                };
                match read(&inspector).await.map_err(error_of) {
                    Ok(Some(found)) => return found,
                    Ok(None) => {}
                    Err(error) => {
                        tracing::debug!(%error, keyspace, "a stream cannot read the keys of tables")
                    }
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        let found = self.pull(ready, timeout(OUTAGE_MAX, reading)).await?;
        found.map_err(|_| {
            Stop::Lost(format!(
                "the keys of the tables of {keyspace} cannot be read"
            ))
        })
    }

    pub(super) fn check_old_copy(
        &self,
        set: &ReplicaSetName,
        schema: &str,
        gtid: &Gtid,
    ) -> Result<(), RouterError> {
        let snapshot = self.worker.topology.load();
        let (is_of_keyspace, own) = (self.state.reads_keyspace_log, self.state.database_name());
        let mut read = snapshot
            .keyspaces
            .iter()
            .filter(|it| !is_of_keyspace || it.name.as_str() == own);
        read.try_for_each(|it| check_old_copy(it, set, schema, gtid))
    }

    /// Checks that the user still exists and may still read the log.
    pub(super) fn check_user(&mut self) -> Result<(), Stop> {
        let before = self.known_user().map(Arc::as_ptr);
        renew_account(self.worker, self.shared, self.client, self.state)?;
        if before != self.known_user().map(Arc::as_ptr) {
            self.log_meant()?;
        }
        Ok(())
    }

    /// Awaits `work`, a binary log read. First sends the `ready` packets if it would block or the buffer is full.
    pub(super) async fn pull<T>(
        &mut self,
        ready: &mut Vec<u8>,
        work: impl Future<Output = T>,
    ) -> Result<T, Stop> {
        let mut work = std::pin::pin!(work);
        if ready.len() < WRITE_BYTES {
            tokio::select! {
                biased;
                done = &mut work => return Ok(done),
                () = std::future::ready(()) => {}
            }
        }
        self.flush(ready).await?;
        self.listen(work).await
    }

    /// Awaits `work`, unless the client disconnects. Client input meanwhile, such as pings, is ignored, as MySQL does.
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

    /// Sends the ready packets. A slow client also stops the router's reading, so no events pile up in memory.
    pub async fn flush(&mut self, ready: &mut Vec<u8>) -> Result<(), Stop> {
        for part in std::mem::take(ready).chunks(WRITE_BYTES) {
            let limit = self.shared.client_write_time_max;
            let written = write_within(self.client, &self.state.process, limit, part);
            written.await.map_err(|_| Stop::Gone)?;
        }
        Ok(())
    }
}
