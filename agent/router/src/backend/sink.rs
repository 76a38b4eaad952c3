//! The destination of a server's response: streamed to the client, or buffered for a statement whose result is built
//! from several.

use std::io;
use std::time::Duration;

use super::streams::Feed;
use crate::net::socket::Channel;
use crate::observe::processlist::Process;

/// The limit for a buffered response: counts, errors, table descriptions, or rows for another server.
pub const KEPT_LENGTH_MAX: usize = 8 << 20;

pub enum Sink<'a> {
    Client(&'a mut Channel),
    /// The response is buffered, and not sent to the client.
    Kept(&'a mut Vec<u8>),
    /// The router reads the rows as they arrive.
    Stream(&'a mut Feed),
}

/// Where a response goes (client, buffer or row stream): a [`Sink`] that does not yet borrow the client's socket.
#[derive(Debug)]
pub enum Goal<'a> {
    Client,
    Kept(&'a mut Vec<u8>),
    Stream(&'a mut Feed),
}

impl<'a> Goal<'a> {
    pub fn sink(self, client: &'a mut Channel) -> Sink<'a> {
        match self {
            Self::Client => Sink::Client(client),
            Self::Kept(kept) => Sink::Kept(kept),
            Self::Stream(feed) => Sink::Stream(feed),
        }
    }
}

/// The error for a response that exceeds the buffer limit.
pub struct TooLong;

impl Sink<'_> {
    /// Discards the output of an earlier attempt. An attempt is retried only if nothing went to the client.
    pub fn begin(&mut self) {
        match self {
            Self::Client(_) | Self::Stream(_) => {}
            Self::Kept(kept) => kept.clear(),
        }
    }

    /// Whether the sink assigns its own sequence ids to packets, as a compressed client connection does.
    pub fn numbers_packets(&self) -> bool {
        matches!(self, Self::Client(client) if client.numbers_packets())
    }

    pub fn end_result(&mut self) {
        if let Self::Client(client) = self {
            client.end_result();
        }
    }

    /// Returns when the client has disconnected.
    pub async fn closed(&mut self) {
        match self {
            Self::Client(client) => client.closed().await,
            // The caller that buffers or streams the response watches the client itself.
            Self::Kept(_) | Self::Stream(_) => std::future::pending().await,
        }
    }

    /// Consumes the first `ready` bytes of the server's input.
    pub async fn take(
        &mut self,
        ready: usize,
        server: &mut Channel,
    ) -> Result<io::Result<()>, TooLong> {
        match self {
            Self::Client(client) => Ok(server.forward(ready, client).await),
            Self::Stream(feed) => {
                let fed = feed.take(&server.input()[..ready]).await;
                server.consume(ready);
                Ok(fed.map_err(|error| io::Error::other(error.0)))
            }
            Self::Kept(kept) if kept.len() + ready > KEPT_LENGTH_MAX => Err(TooLong),
            Self::Kept(kept) => {
                kept.extend_from_slice(&server.input()[..ready]);
                server.consume(ready);
                Ok(Ok(()))
            }
        }
    }
}

/// Writes to a client with a timeout. One that never reads would otherwise keep its session and locks forever.
pub async fn write_within(
    client: &mut Channel,
    process: &Process,
    limit: Duration,
    wire: &[u8],
) -> io::Result<()> {
    tokio::select! {
        biased;
        written = client.write(wire) => written,
        () = process.ended() => Err(io::ErrorKind::ConnectionAborted.into()),
        // The timer is made only if the write has to wait.
        () = async { tokio::time::sleep(limit).await } => Err(io::ErrorKind::TimedOut.into()),
    }
}
