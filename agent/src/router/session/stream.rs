//! A session that reads the binary log: the commands of replicas, and the stream itself.
//!
//! One connection goes on through failovers, and begins in the archive where the servers have purged what the client lacks. What may
//! pass ends by closing the connection and never by an error, because replicas and connectors try again only after the former.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep};
use vt_backup::connection::{Connection, within};
use vt_proto::gtid::GtidSet;
use vt_proto::ids::ReplicaSetName;
use vt_proto::topology::Endpoint;
use vt_wire::binlog::request::DumpRequest;
use vt_wire::binlog::{EventHeader, EventType};
use vt_wire::command::CommandByte;
use vt_wire::response::{EOF_BYTE, ErrPacket, OK_BYTE, put_rows_end};
use vt_wire::result_set::{Column, TextResult};
use vt_wire::scanner::Answer;

use super::rights::renew_account;
use super::{End, Incoming, Session};
use crate::router::error::{self, RouterError};
use crate::router::executor::Request;
use crate::router::executor::route::{Resolution, resolve};
use crate::router::state::Written;
use crate::router::stream::feed::Feed;
use crate::router::stream::source::{ANSWER_TIME_MAX, Witness, ask_set, connect};
use crate::router::stream::{self, Servers, Stop};
use crate::router::users::Known;

/// A stream without a source for so long loses its connection.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Servers send a heartbeat at least so often, also for a client that wants none.
const HEARTBEAT: Duration = Duration::from_secs(1);
const HEARTBEAT_MIN: Duration = Duration::from_millis(10);
/// One event may have a gigabyte; between transactions the heartbeats come.
const SILENCE_MAX: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(120)];
/// So much is gathered for one write while the source has more.
const WRITE_BYTES: usize = 256 << 10;
/// MySQL's ER_SOURCE_FATAL_ERROR_READING_BINLOG.
const LOG_UNREADABLE: u16 = 1236;

struct Stream {
    set: ReplicaSetName,
    feed: Feed,
    heartbeat: Duration,
    ends: bool,
    servers: Option<Servers>,
    /// When a source gave something last.
    heard: Instant,
}

impl Session {
    pub(super) async fn other_command(
        &mut self,
        command: CommandByte,
        incoming: &Incoming,
    ) -> Result<(), End> {
        let sequence = incoming.reply_sequence;
        let error = match command {
            // Nobody keeps a list of replicas, and the dump checks the rights.
            CommandByte::REGISTER_REPLICA => return self.reply_ok(sequence).await,
            CommandByte::BINLOG_DUMP_GTID => match self.new_stream(incoming).await {
                Ok(stream) => return self.serve_stream(stream).await,
                Err(error) => error,
            },
            CommandByte::BINLOG_DUMP => RouterError::DumpByFile,
            other => RouterError::CommandRefused(other.name()),
        };
        self.reply_error(&error, sequence).await
    }

    /// A replica gives up for good at an error in its first questions. It tries again after a connection that broke.
    pub(super) fn hangs_up_at(&self, error: &RouterError) -> bool {
        let passes = [
            error::SESSION_STATE_LOST,
            error::NO_PRIMARY,
            error::HOLD_FULL,
            error::OUTCOME_UNKNOWN,
        ];
        passes.contains(&error.code()) && self.known_user().is_some_and(|it| it.is_streamer())
    }

    fn streamer(&self) -> Result<Arc<Known>, RouterError> {
        let user = self.known_user().cloned();
        user.ok_or_else(|| RouterError::UserDropped(self.state.user.clone()))
    }

    fn log_meant(&self) -> Result<ReplicaSetName, RouterError> {
        let snapshot = self.worker.topology.load();
        stream::replica_set(&snapshot, &*self.streamer()?, self.state.database.as_ref())
    }

    fn servers(&self, set: &ReplicaSetName, kept: Option<&Servers>) -> Option<Servers> {
        let (snapshot, kept) = (self.worker.topology.load(), kept.map(|it| &it.source));
        stream::servers(&snapshot, (set, self.state.role()), kept, self.state.id)
    }

    /// Answers SHOW BINARY LOG STATUS and SHOW BINARY LOGS for a user who may stream. False for any other text or user.
    pub(super) async fn show_log(&mut self, sql: &[u8], sequence: u8) -> Result<bool, End> {
        let Some(columns) = log_question(sql) else {
            return Ok(false);
        };
        let Ok(set) = self.log_meant() else {
            return Ok(false);
        };
        let began = Instant::now();
        let rows = loop {
            let reader = self.reading_server(&set);
            match self.ask_log(&set, reader.as_ref(), columns == STATUS).await {
                Ok(rows) => break rows,
                Err(_) if began.elapsed() < ANSWER_TIME_MAX => sleep(RETRY_PAUSE).await,
                Err(why) => {
                    let error = RouterError::BackendRefused {
                        endpoint: format!("replica set {set}"),
                        reason: match why {
                            Stop::Lost(why) => why,
                            Stop::Refused(error) => error.to_string(),
                            Stop::Gone => "the session is ending".to_owned(),
                        },
                    };
                    return self.reply_error(&error, sequence).await.map(|()| true);
                }
            }
        };
        let executed = rows.first().and_then(|row| row.get(EXECUTED)?.as_ref());
        if let Some(position) = executed.and_then(|it| Written::parse(it)) {
            self.await_position(set, position);
        }
        let column = |(at, name): (usize, &&str)| match at {
            1 => Column::number(name.as_bytes()),
            _ => Column::text(name.as_bytes()),
        };
        let values =
            |row: Vec<Option<Bytes>>| row.into_iter().map(|it| it.map(Vec::from)).collect();
        let result = TextResult {
            columns: columns.iter().enumerate().map(column).collect(),
            rows: rows.into_iter().map(values).collect(),
        };
        self.reply_result(&result, sequence).await.map(|()| true)
    }

    /// The server that answers the session's reads, and from now on if none has yet. A position from another one may be ahead of these
    /// reads, and the rows in between would be neither in the client's snapshot nor in its stream.
    fn reading_server(&mut self, set: &ReplicaSetName) -> Option<Endpoint> {
        let lease = self.state.lease.as_ref();
        if let Some(lease) =
            lease.filter(|it| self.state.is_in_transaction() && it.place.replica_set == *set)
        {
            return Some(lease.place.endpoint().clone());
        }
        self.state.forget_places();
        let request = Request::new(Vec::new(), Answer::Results);
        match resolve(&self.worker, &mut self.state, &request, false) {
            Resolution::Ready(place) => Some(place.endpoint().clone()),
            Resolution::Wait { .. } | Resolution::Refuse(_) => None,
        }
    }

    /// Should the session's reads go to another replica later, they wait there for the position as for the session's own writes.
    fn await_position(&self, set: ReplicaSetName, position: Written) {
        let mut written = self.state.written.borrow_mut();
        let both = written.get(&set).map(|it| it.with(&position));
        written.insert(set, both.unwrap_or(position));
    }

    async fn ask_log(
        &self,
        set: &ReplicaSetName,
        reader: Option<&Endpoint>,
        is_status: bool,
    ) -> Result<Vec<Vec<Option<Bytes>>>, Stop> {
        let (snapshot, role) = (self.worker.topology.load(), self.state.role());
        let servers = stream::servers(&snapshot, (set, role), reader, self.state.id);
        let servers = servers.ok_or_else(no_server)?;
        let mut server = connect(&self.shared.access, &servers.source).await?;
        let sql = match is_status {
            true if server.version.starts_with("8.0.") => "SHOW MASTER STATUS",
            true => "SHOW BINARY LOG STATUS",
            false => "SHOW BINARY LOGS",
        };
        Ok(server.query(sql, ANSWER_TIME_MAX).await?)
    }

    /// A variable that clients set under its old name, its new one, or both.
    async fn source_variable(&mut self, name: &str) -> Result<String, RouterError> {
        let both = format!("COALESCE(@source_{name}, @master_{name})");
        let value = self.variable(both.as_bytes()).await?;
        Ok(String::from_utf8_lossy(&value).into_owned())
    }

    async fn new_stream(&mut self, incoming: &Incoming) -> Result<Stream, RouterError> {
        let (set, request) = (
            self.log_meant()?,
            DumpRequest::parse(&incoming.payload()[1..])?,
        );
        let checksum = self.source_variable("binlog_checksum").await?;
        let period = self.source_variable("heartbeat_period").await?;
        let period = period
            .parse()
            .ok()
            .filter(|it| *it > 0)
            .map(Duration::from_nanos);
        let checksums = checksum.eq_ignore_ascii_case("CRC32");
        let feed = Feed::new(
            &request,
            incoming.reply_sequence,
            checksums,
            period.is_some(),
        )?;
        self.reset();
        self.state.process.hold(self.state.kept_for(), None);
        Ok(Stream {
            set,
            feed,
            heartbeat: period.map_or(HEARTBEAT, |it| it.clamp(HEARTBEAT_MIN, HEARTBEAT)),
            ends: request.ends,
            servers: None,
            heard: Instant::now(),
        })
    }

    /// The session ends with its stream, as at a server.
    async fn serve_stream(&mut self, mut stream: Stream) -> Result<(), End> {
        let (user, replica_set) = (&self.state.user, &stream.set);
        tracing::info!(%user, %replica_set, from = %stream.feed.have, "a client reads the binary log");
        let (process, mut phase) = (
            Arc::clone(&self.state.process),
            self.shared.phase.subscribe(),
        );
        let outcome = tokio::select! {
            outcome = self.follow_sources(&mut stream) => outcome,
            () = process.interrupted() => Err(Stop::Gone),
            _ = phase.wait_for(|it| *it != super::Phase::Serving) => Err(Stop::Gone),
        };
        let mut last = Vec::new();
        let end = match outcome {
            Ok(()) => {
                put_rows_end(&mut last, self.state.status, 0, self.state.capabilities);
                End::Quit
            }
            Err(Stop::Refused(error)) => {
                last = error.payload();
                End::Refused(error)
            }
            Err(Stop::Lost(why)) => {
                tracing::warn!(replica_set = %stream.set, why, "a stream has no source, and its client must connect again");
                return Err(io::Error::other(why).into());
            }
            Err(Stop::Gone) => return Err(End::Quit),
        };
        stream.feed.put_payload(&last);
        // The session is over whether the client takes its last packets or not.
        let _ = self.flush(&mut stream.feed).await;
        Err(end)
    }

    /// Returns well only at the end of the log, for a client that wants no more.
    async fn follow_sources(&mut self, stream: &mut Stream) -> Result<(), Stop> {
        loop {
            let why = match self.follow_source(stream).await {
                Ok(true) => return Ok(()),
                Ok(false) => None,
                Err(Stop::Lost(why)) => Some(why),
                Err(stop) => return Err(stop),
            };
            self.flush(&mut stream.feed).await?;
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
            let begun = stream.feed.take(payload.slice(1..), &*self.streamer()?)?;
            while let Some(gtid) = begun.as_ref().filter(|it| !witness.knows(it)) {
                self.flush(&mut stream.feed).await?;
                self.check_stream(stream)?;
                self.listen(witness.ask(gtid)).await??;
            }
            // Every source sends a few events at its start, also one that fails behind them each time.
            if begun.is_some() || is_heartbeat(&payload) {
                stream.heard = Instant::now();
            }
        }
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
        let limit = SILENCE_MAX[usize::from(stream.feed.is_inside())];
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
                "the server has purged transactions that you lack, and {why}; begin again from a new copy. Purged are {purged}"
            ))),
            false => Stop::Lost(format!("the archive cannot be read: {why}")),
        };
        let archives = self.shared.archives.clone();
        let archives = archives
            .ok_or_else(|| stop("only the router on a tablet's host reads the archive", true))?;
        let opened = archives.open(stream.set.as_str(), &stream.feed.have, purged);
        let mut replay = opened.await.map_err(|it| stop(&it.text, it.lasts))?;
        loop {
            let next = self.listen(replay.next()).await?;
            let Some(event) = next.map_err(|it| stop(&it.text, it.lasts))? else {
                return Ok(());
            };
            renew_account(&self.worker, &self.shared, &self.client, &mut self.state)?;
            stream.feed.take(event, &*self.streamer()?)?;
            if stream.feed.ready.len() >= WRITE_BYTES {
                self.flush(&mut stream.feed).await?;
            }
            stream.heard = Instant::now();
        }
    }

    /// Whether the user still may, and the servers are still the right ones.
    fn check_stream(&mut self, stream: &Stream) -> Result<(), Stop> {
        let before = self.known_user().map(Arc::as_ptr);
        renew_account(&self.worker, &self.shared, &self.client, &mut self.state)?;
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
    async fn flush(&mut self, feed: &mut Feed) -> Result<(), Stop> {
        for part in std::mem::take(&mut feed.ready).chunks(WRITE_BYTES) {
            self.write(part).await.map_err(|_| Stop::Gone)?;
        }
        Ok(())
    }
}

fn no_server() -> Stop {
    Stop::Lost("the primary moves, or no tablet of the wanted kind is fit".to_owned())
}

fn is_heartbeat(payload: &[u8]) -> bool {
    EventHeader::parse(&payload[1..])
        .is_ok_and(|it| matches!(it.kind, EventType::HEARTBEAT | EventType::HEARTBEAT_V2))
}

/// A file that was purged a moment ago is in the archive at the next attempt. Any other file that cannot be read stays so.
fn ended_by(payload: &[u8]) -> Stop {
    let Ok(error) = ErrPacket::parse(payload) else {
        return Stop::Lost("the server has ended its binary log".to_owned());
    };
    let text = String::from_utf8_lossy(error.message);
    match error.code == LOG_UNREADABLE && !text.contains("purged") {
        true => Stop::Refused(error.into()),
        false => Stop::Lost(text.into_owned()),
    }
}

/// The column of [`STATUS`] with the GTID set.
const EXECUTED: usize = 4;
const STATUS: &[&str] = &[
    "File",
    "Position",
    "Binlog_Do_DB",
    "Binlog_Ignore_DB",
    "Executed_Gtid_Set",
];

/// The columns of the answer, if the text asks about the binary log. Old and new words both count, whatever release the servers are.
fn log_question(sql: &[u8]) -> Option<&'static [&'static str]> {
    let text = std::str::from_utf8(sql).ok().filter(|it| it.len() < 64)?;
    let text = text.trim().trim_end_matches(';').to_ascii_lowercase();
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["show", "master", "status"] | ["show", "binary", "log", "status"] => Some(STATUS),
        ["show", "binary" | "master", "logs"] => Some(&["Log_name", "File_size", "Encrypted"]),
        _ => None,
    }
}
