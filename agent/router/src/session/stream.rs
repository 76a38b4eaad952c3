//! Handles the commands with which replicas and connectors read the binary log.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use vt_sql::ddl::NameCase;
use vt_wire::binlog::request::DumpRequest;
use vt_wire::command::CommandByte;
use vt_wire::response::put_rows_end;

use super::{End, Incoming, Session};
use crate::Phase;
use crate::backend::internal::error_of;
use crate::catalog::spelling::{NAME_CASE_QUERY, name_case_of};
use crate::error::{self, RouterError};
use crate::execute::ServerStatement;
use crate::stream::Stop;
use crate::stream::feed::Feed;
use crate::stream::serve::{Meant, Stream, Streamer};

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

    /// Answers SHOW BINARY LOG STATUS and SHOW BINARY LOGS for a user who may stream. False for any other statement or user.
    pub(super) async fn show_log(&mut self, sql: &[u8], sequence: u8) -> Result<bool, End> {
        match self.streamer().show_log(sql).await {
            None => return Ok(false),
            Some(Ok(result)) => self.reply_result(&result, sequence).await?,
            Some(Err(error)) => self.reply_error(&error, sequence).await?,
        }
        Ok(true)
    }

    fn streamer(&mut self) -> Streamer<'_> {
        Streamer {
            worker: &self.worker,
            shared: &self.shared,
            client: &mut self.client,
            state: &mut self.state,
        }
    }

    /// A variable that clients set under its old name, its new one, or both.
    async fn source_variable(&mut self, name: &str) -> Result<String, RouterError> {
        let both = format!("COALESCE(@source_{name}, @master_{name})");
        let value = self.variable(both.as_bytes()).await?;
        Ok(String::from_utf8_lossy(&value).into_owned())
    }

    async fn new_stream(&mut self, incoming: &Incoming) -> Result<Stream, RouterError> {
        let (meant, request) = (
            self.streamer().log_meant()?,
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
        let mut name_case = NameCase::default();
        if matches!(meant, Meant::Keyspace(_))
            && self.known_user().is_some_and(|it| it.has_table_grants())
        {
            let (target, sql) = (self.state.lease_target(), NAME_CASE_QUERY.into());
            let answer = self
                .executor()
                .result_of(&ServerStatement { target, sql })
                .await;
            name_case = name_case_of(&answer.map_err(error_of)?.rows);
        }
        self.reset();
        self.state.process.hold(self.state.kept_for(), None);
        Ok(Stream {
            meant,
            feed,
            period,
            ends: request.ends,
            name_case,
        })
    }

    /// The session ends with its stream, as at a server.
    async fn serve_stream(&mut self, mut stream: Stream) -> Result<(), End> {
        let (user, log) = (&self.state.user, &stream.meant);
        tracing::info!(%user, ?log, from = %stream.feed.have, "a client started reading the binary log");
        let (process, mut phase) = (
            Arc::clone(&self.state.process),
            self.shared.phase.subscribe(),
        );
        let mut streamer = self.streamer();
        let outcome = tokio::select! {
            outcome = streamer.follow_sources(&mut stream) => outcome,
            () = process.interrupted() => Err(Stop::Gone),
            _ = phase.wait_for(|it| *it != Phase::Serving) => Err(Stop::Gone),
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
                tracing::warn!(log = ?stream.meant, why, "a binary log stream has no source; its client must reconnect");
                return Err(io::Error::other(why).into());
            }
            Err(Stop::Gone) => return Err(End::Quit),
        };
        stream.feed.put_payload(&last);
        // The session is over whether the client takes its last packets or not.
        let _ = self.streamer().flush(&mut stream.feed.ready).await;
        Err(end)
    }
}
