//! An accepted connection: its stream, the peer's identity, and its slot in the limits. It adds no copying of data.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::{Connected, TcpConnectInfo};

use super::gate::Slot;
use crate::role::Identity;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub address: SocketAddr,
    /// The identity in the peer's certificate. `None` for plaintext, or if the listener does not ask for a certificate.
    pub identity: Option<Identity>,
}

impl Peer {
    /// The peer's address as tonic's `TcpConnectInfo`.
    pub fn tcp(&self) -> TcpConnectInfo {
        TcpConnectInfo {
            local_addr: None,
            remote_addr: Some(self.address),
        }
    }
}

pub(super) enum Wire {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

/// An accepted connection. Dropping it frees its slot in the listener's limits.
pub struct Connection {
    stream: Wire,
    peer: Peer,
    /// Completes when the peer's certificate is no longer valid.
    ended: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    over: bool,
    _slot: Slot,
}

impl Connection {
    pub(super) fn new(
        stream: Wire,
        peer: Peer,
        ended: Option<CancellationToken>,
        slot: Slot,
    ) -> Self {
        Self {
            stream,
            peer,
            ended: ended.map(|ended| Box::pin(ended.cancelled_owned())),
            over: false,
            _slot: slot,
        }
    }

    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Whether the connection must close because the peer's certificate is invalid. If not, registers for a wake-up.
    fn poll_ended(&mut self, cx: &mut Context<'_>) -> bool {
        let ended = self.ended.as_mut();
        let over = ended.is_some_and(|ended| ended.as_mut().poll(cx).is_ready());
        if over {
            // A completed future must not be polled again, so remember the result for later reads.
            self.ended = None;
            self.over = true;
        }
        self.over
    }
}

impl Connected for Connection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.poll_ended(cx) {
            let what = "the peer's certificate is no longer valid";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, what)));
        }
        match &mut self.stream {
            Wire::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Wire::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.stream {
            Wire::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            Wire::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.stream {
            Wire::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            Wire::Tls(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.stream {
            Wire::Plain(stream) => stream.is_write_vectored(),
            Wire::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Wire::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Wire::Tls(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Wire::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Wire::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
