//! Handles the commands with which replicas and connectors read the binary log.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use vt_sql::ddl::NameCase;
use vt_wire::binlog::request::DumpRequest;
use vt_wire::command::CommandByte;
use vt_wire::response::put_rows_end;

use super::{End, Handled, Incoming, Session, Unanswered};
use crate::Phase;
use crate::backend::internal::error_of;
use crate::backend::user_variable::read_variable;
use crate::catalog::spelling::{NAME_CASE_QUERY, name_case_of};
use crate::error::RouterError;
use crate::local::LocalReply;
use crate::state::State;
use crate::stream::Stop;
use crate::stream::cascades::Cascades;
use crate::stream::feed::Feed;
use crate::stream::serve::{Meant, Stream, Streamer};

impl Session {
    pub(super) async fn other_command(
        &mut self,
        command: CommandByte,
        incoming: &Incoming,
    ) -> Handled {
        match command {
            // Just reply OK: the router keeps no list of replicas, and rights are checked at the binlog dump command.
            CommandByte::REGISTER_REPLICA => {
                self.reply(LocalReply::Done, incoming.reply_sequence).await
            }
            CommandByte::BINLOG_DUMP_GTID => {
                let stream = self.new_stream(incoming).await?;
                Err(Unanswered::Ended(self.serve_stream(stream).await))
            }
            CommandByte::BINLOG_DUMP => Err(RouterError::DumpByFile.into()),
            other => Err(RouterError::CommandRefused(other.name()).into()),
        }
    }

    pub(super) fn streamer(&mut self) -> Streamer<'_> {
        Streamer {
            worker: &self.worker,
            shared: &self.shared,
            client: &mut self.client.channel,
            state: &mut self.state,
        }
    }

    async fn new_stream(&mut self, incoming: &Incoming) -> Result<Stream, RouterError> {
        let meant = self.streamer().log_meant()?;
        let request = DumpRequest::parse(&incoming.payload()[1..])?;
        let checksum = source_variable(&mut self.state, "binlog_checksum").await?;
        let period = source_variable(&mut self.state, "heartbeat_period").await?;
        let period = period
            .parse()
            .ok()
            .filter(|it| *it > 0)
            .map(Duration::from_nanos);
        let checksums = checksum.eq_ignore_ascii_case("CRC32");
        let mut feed = Feed::new(
            &request,
            incoming.reply_sequence,
            checksums,
            period.is_some(),
        )?;
        let client = self.state.stream_client;
        feed.cascades = (!client.is_replica && !client.waives_cascades).then(Cascades::default);
        let mut name_case = NameCase::default();
        let user = self.state.known_user();
        if matches!(meant, Meant::Keyspace(_)) && user.is_some_and(|it| it.has_table_grants()) {
            let mut executor = self.executor();
            let answer = executor.result_of(&executor.here(NAME_CASE_QUERY)).await;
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

    /// Sends the binary log stream. As in MySQL, the session ends with it.
    async fn serve_stream(&mut self, mut stream: Stream) -> End {
        let (user, log) = (&self.state.user, &stream.meant);
        tracing::info!(%user, ?log, from = %stream.feed.have, "a client started reading the binary log");
        let process = Arc::clone(&self.state.process);
        let mut phase = self.shared.phase.subscribe();
        let mut streamer = self.streamer();
        let outcome = tokio::select! {
            outcome = streamer.follow_sources(&mut stream) => outcome,
            () = process.interrupted() => Err(Stop::Gone),
            _ = phase.wait_for(|it| *it != Phase::Serving) => Err(Stop::Gone),
        };
        let (state, mut last) = (&self.state, Vec::new());
        let end = match outcome {
            Ok(()) => {
                put_rows_end(&mut last, state.status, 0, state.common.capabilities);
                End::Quit
            }
            Err(Stop::Refused(error)) => {
                last = error.payload();
                End::Refused(error)
            }
            Err(Stop::Lost(why)) => {
                tracing::warn!(log = ?stream.meant, why, "a binary log stream has no source; its client must reconnect");
                return io::Error::other(why).into();
            }
            Err(Stop::Gone) => return End::Quit,
        };
        stream.feed.put_payload(&last);
        // The session ends whether or not the client reads its last packets.
        let _ = self.streamer().flush(&mut stream.feed.ready).await;
        end
    }
}

/// Reads a user variable that clients set as `@master_..`, `@source_..` or both.
async fn source_variable(state: &mut State, name: &str) -> Result<String, RouterError> {
    let both = format!("COALESCE(@source_{name}, @master_{name})");
    let value = read_variable(state, both.as_bytes()).await?;
    Ok(String::from_utf8_lossy(&value).into_owned())
}
