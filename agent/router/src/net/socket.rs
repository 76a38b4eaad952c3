//! Buffered I/O for one connection.
//!
//! It holds no buffer while it waits for an idle peer: buffers are borrowed from the thread.

mod packed;

use std::cell::RefCell;
use std::future::Future;
use std::io::{self, Read};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio_rustls::{client, server};
use vt_wire::compression::Algorithm;
use vt_wire::joiner::Joiner;

use self::packed::Packed;
use super::memory::Share;
use super::polled::Polled;

/// The capacity of a new buffer: many times the size of a point query and its response.
const BUFFER_LENGTH: usize = 16 << 10;
/// The capacity used when reads keep filling the buffer, so that large results need few system calls.
const BUFFER_LENGTH_LARGE: usize = 128 << 10;
/// How many spare buffers a thread keeps. More exist only while that many responses are in progress.
const BUFFERS_KEPT: usize = 64;

thread_local! {
    static BUFFERS: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// Borrows an empty buffer from this thread's pool. Return it with `give_back`.
pub fn lend_buffer() -> Vec<u8> {
    BUFFERS
        .with(|buffers| buffers.borrow_mut().pop())
        .unwrap_or_else(|| Vec::with_capacity(BUFFER_LENGTH))
}

/// Returns a buffer to the thread's pool, or frees it if it is too small or has grown large.
#[inline]
pub fn give_back(mut buffer: Vec<u8>) {
    if buffer.capacity() < BUFFER_LENGTH || buffer.capacity() > BUFFER_LENGTH_LARGE {
        return;
    }
    buffer.clear();
    BUFFERS.with(|buffers| {
        let mut buffers = buffers.borrow_mut();
        if buffers.len() < BUFFERS_KEPT {
            buffers.push(buffer);
        }
    });
}

/// A connection, with or without TLS.
#[derive(Debug)]
pub enum Socket {
    Plain(Polled),
    Tls(Box<server::TlsStream<Polled>>),
    TlsToServer(Box<client::TlsStream<Polled>>),
    /// Protocol compression on top of one of the other variants.
    Packed(Box<Packed>),
    /// The stream was taken out; every use fails.
    Closed,
}

impl Socket {
    fn is_encrypted(&self) -> bool {
        match self {
            Self::Tls(_) | Self::TlsToServer(_) => true,
            Self::Packed(packed) => packed.is_encrypted(),
            Self::Plain(_) | Self::Closed => false,
        }
    }

    /// The TLS session, if this is a TLS connection from a client.
    fn tls(&self) -> Option<&rustls::ServerConnection> {
        match self {
            Self::Tls(stream) => Some(stream.get_ref().1),
            Self::Packed(packed) => packed.tls(),
            Self::TlsToServer(_) | Self::Plain(_) | Self::Closed => None,
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::TlsToServer(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Packed(stream) => stream.poll_read(cx, buf),
            Self::Closed => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }
}

impl AsyncWrite for Socket {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::TlsToServer(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Packed(stream) => stream.poll_write(cx, buf),
            Self::Closed => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
            Self::TlsToServer(stream) => Pin::new(stream).poll_flush(cx),
            Self::Packed(stream) => stream.poll_flush(cx),
            Self::Closed => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::TlsToServer(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Packed(stream) => stream.poll_shutdown(cx),
            Self::Closed => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }
}

/// How much a write without waiting has achieved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    All,
    /// The socket took this many bytes. [`Channel::write`] must follow even if none are left, to flush them.
    Only(usize),
}

/// A socket with its input buffer.
#[derive(Debug)]
pub struct Channel {
    socket: Socket,
    input: Vec<u8>,
    /// How many bytes of `input` have been consumed.
    used: usize,
    /// Whether the last read filled the whole buffer.
    was_filled: bool,
    /// Set while the statements of a multi-statement query are answered one by one.
    pub joiner: Option<Box<Joiner>>,
}

impl Channel {
    #[must_use]
    pub fn new(socket: Socket) -> Self {
        Self {
            socket,
            input: Vec::new(),
            used: 0,
            was_filled: false,
            joiner: None,
        }
    }

    /// The bytes that have been read but not consumed.
    #[must_use]
    pub fn input(&self) -> &[u8] {
        &self.input[self.used..]
    }

    pub fn input_mut(&mut self) -> &mut [u8] {
        &mut self.input[self.used..]
    }

    pub fn consume(&mut self, length: usize) {
        self.used = (self.used + length).min(self.input.len());
        if self.used == self.input.len() {
            self.input.clear();
            self.used = 0;
        }
    }

    /// Removes the first `length` bytes of the input and returns them in a buffer, without copying if they are the
    /// whole input. Return the buffer with `give_back`.
    pub fn take(&mut self, length: usize) -> Vec<u8> {
        if self.used == 0 && self.input.len() == length {
            return std::mem::take(&mut self.input);
        }
        let mut taken = lend_buffer();
        taken.extend_from_slice(&self.input()[..length]);
        self.consume(length);
        taken
    }

    /// Reads more input, and returns 0 at the end of the stream. Cancel-safe: no bytes are lost.
    pub fn fill(&mut self) -> impl Future<Output = io::Result<usize>> {
        std::future::poll_fn(|context| self.poll_fill(context))
    }

    #[inline]
    pub fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if let Socket::Plain(stream) = &self.socket
            && self.input.capacity() == 0
        {
            ready!(stream.poll_readable(context));
        }
        self.poll_read(context)
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        self.make_room();
        if self.input.capacity() == 0 {
            self.input = lend_buffer();
        }
        let polled = match &mut self.socket {
            Socket::Plain(stream) => stream.poll_append(context, &mut self.input),
            socket => pin!(socket.read_buf(&mut self.input)).poll(context),
        };
        match &polled {
            Poll::Pending => self.rest(),
            Poll::Ready(Ok(_)) => self.was_filled = self.input.len() == self.input.capacity(),
            Poll::Ready(Err(_)) => {}
        }
        polled
    }

    /// Returns when the peer has closed the connection. If the peer has sent data, it never returns, because a close
    /// cannot be seen until that is read. Cancel-safe.
    pub async fn closed(&mut self) {
        let has_sent = |read: io::Result<usize>| match read {
            Ok(length) => length > 0,
            // The peer sent data, but the memory budget had no room for it.
            Err(error) => error.kind() == io::ErrorKind::OutOfMemory,
        };
        if !self.input.is_empty() || has_sent(self.fill().await) {
            std::future::pending::<()>().await;
        }
    }

    /// Like one poll of [`Self::closed`], for a connection without compression.
    #[inline]
    pub fn has_closed(&mut self, context: &mut Context<'_>) -> bool {
        self.input.is_empty() && matches!(self.poll_fill(context), Poll::Ready(Ok(0) | Err(_)))
    }

    /// Reads at most `limit` bytes, so that the rest stays in the socket: a client may start its TLS handshake right
    /// after its request for TLS.
    pub async fn fill_at_most(&mut self, limit: usize) -> io::Result<usize> {
        (&mut self.socket)
            .take(limit as u64)
            .read_buf(&mut self.input)
            .await
    }

    fn make_room(&mut self) {
        if self.input.is_empty() && !self.was_filled {
            return;
        }
        if self.used > 0 {
            self.input.drain(..self.used);
            self.used = 0;
        }
        if self.input.len() == self.input.capacity() || self.was_filled {
            let room = if self.was_filled {
                BUFFER_LENGTH_LARGE
            } else {
                BUFFER_LENGTH
            };
            self.input
                .reserve(room.saturating_sub(self.input.len()).max(room / 4));
        }
        self.was_filled = false;
    }

    pub fn is_encrypted(&self) -> bool {
        self.socket.is_encrypted()
    }

    /// The certificate chain that the client presented, its own certificate first. It has not been verified yet.
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        self.tls()
            .and_then(|it| it.peer_certificates())
            .unwrap_or_default()
    }

    pub fn tls(&self) -> Option<&rustls::ServerConnection> {
        self.socket.tls()
    }

    pub async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let joined = self.joiner.as_mut().map(|it| it.feed(bytes)).transpose();
        let joined = joined.map_err(|it| io::Error::other(it.0))?;
        self.socket
            .write_all(joined.as_deref().unwrap_or(bytes))
            .await?;
        if matches!(self.socket, Socket::Plain(_)) {
            return Ok(());
        }
        self.socket.flush().await
    }

    /// Writes without waiting. There must be no joiner.
    #[inline]
    pub fn write_at_once(
        &mut self,
        bytes: &[u8],
        context: &mut Context<'_>,
    ) -> io::Result<Written> {
        let Poll::Ready(length) = Pin::new(&mut self.socket).poll_write(context, bytes)? else {
            return Ok(Written::Only(0));
        };
        let is_sent = length == bytes.len()
            && (matches!(self.socket, Socket::Plain(_))
                || Pin::new(&mut self.socket).poll_flush(context)?.is_ready());
        Ok(if is_sent {
            Written::All
        } else {
            Written::Only(length)
        })
    }

    /// Sends the first `length` bytes of the input to `other`, and consumes them.
    pub async fn forward(&mut self, length: usize, other: &mut Self) -> io::Result<()> {
        other
            .write(&self.input[self.used..self.used + length])
            .await?;
        self.consume(length);
        Ok(())
    }

    /// Whether the server has closed this idle connection, or sent unexpected data on it.
    #[must_use]
    pub fn is_disturbed(&mut self) -> bool {
        !self.input.is_empty()
            || match &mut self.socket {
                Socket::Plain(stream) => !stream.is_quiet(),
                // Check both the decrypted data left from the last response, and the socket for newer data.
                Socket::TlsToServer(stream) => {
                    let (stream, session) = stream.get_mut();
                    let read = session.reader().read(&mut [0]);
                    !read.is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock)
                        || !stream.is_quiet()
                }
                Socket::Tls(_) | Socket::Packed(_) | Socket::Closed => false,
            }
    }

    /// Returns the input buffer to the thread's pool if it is empty.
    #[inline]
    pub fn rest(&mut self) {
        if self.input.is_empty() {
            give_back(std::mem::take(&mut self.input));
        }
    }

    /// Takes the bare stream out, for the start of TLS. Refused when bytes were read past the request
    /// for TLS: they came in clear text and must not count as if protected.
    pub fn take_plain(&mut self) -> Option<Polled> {
        if !self.input.is_empty() || !matches!(self.socket, Socket::Plain(_)) {
            return None;
        }
        match std::mem::replace(&mut self.socket, Socket::Closed) {
            Socket::Plain(stream) => Some(stream),
            _ => None,
        }
    }

    /// Turns on protocol compression. Data that waits to be decompressed is charged to `memory`.
    pub fn compress(&mut self, algorithm: Algorithm, memory: Share) {
        let socket = std::mem::replace(&mut self.socket, Socket::Closed);
        let received = std::mem::take(&mut self.input).split_off(self.used);
        self.used = 0;
        let packed = Packed::new(socket, algorithm, received, memory);
        self.socket = Socket::Packed(Box::new(packed));
    }

    /// Marks the start of a response, for protocol compression.
    pub fn begin_answer(&mut self) {
        if let Socket::Packed(packed) = &mut self.socket {
            packed.compression.begin_answer();
        }
    }

    /// Marks the end of a result that others follow, for protocol compression.
    pub fn end_result(&mut self) {
        if let Socket::Packed(packed) = &mut self.socket {
            packed.compression.end_result();
        }
    }

    /// Whether the channel assigns its own sequence ids to written packets, as it does with compression.
    #[must_use]
    pub fn numbers_packets(&self) -> bool {
        matches!(self.socket, Socket::Packed(_))
    }

    pub async fn shutdown(&mut self) -> io::Result<()> {
        self.socket.shutdown().await
    }
}

impl Channel {
    /// Replaces `length` bytes at `start` of the unused input by `bytes`.
    pub fn replace(&mut self, start: usize, length: usize, bytes: &[u8]) {
        let (from, old_end) = (self.used + start, self.input.len());
        let new_end = old_end - length + bytes.len();
        self.input.resize(new_end.max(old_end), 0);
        self.input
            .copy_within(from + length..old_end, from + bytes.len());
        self.input.truncate(new_end);
        self.input[from..from + bytes.len()].copy_from_slice(bytes);
    }
}
