//! A connection with protocol compression, read and written like any other.
//!
//! It holds no buffer between a response and the next command. It charges partly received frames to the memory budget
//! itself, because no other code sees a frame until it is complete.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use vt_wire::compression::{Algorithm, Compression, plain_length};

use super::Socket;
use crate::net::memory::Share;

/// The most bytes that one read takes from the socket.
const READ_LENGTH: usize = 16 << 10;
/// The most bytes that one write accepts, since compressed data stays in memory until the peer reads it.
const WRITE_LENGTH_MAX: usize = 256 << 10;

/// A socket whose bytes travel in compressed frames.
#[derive(Debug)]
pub struct Packed {
    socket: Socket,
    pub compression: Compression,
    /// Received bytes that are not decompressed yet. The last frame may be incomplete.
    wire: Vec<u8>,
    /// Decompressed bytes, of which the first `read` have been consumed.
    plain: Vec<u8>,
    read: usize,
    /// Compressed bytes, of which the first `sent` have been sent.
    out: Vec<u8>,
    sent: usize,
    /// The share of the memory budget that received data is charged to.
    memory: Share,
}

impl Packed {
    pub fn is_encrypted(&self) -> bool {
        self.socket.is_encrypted()
    }

    pub fn tls(&self) -> Option<&rustls::ServerConnection> {
        self.socket.tls()
    }

    /// Adds compression to `socket`. `received` holds bytes that were already read from it.
    pub fn new(socket: Socket, algorithm: Algorithm, received: Vec<u8>, memory: Share) -> Self {
        Self {
            socket,
            compression: Compression::new(algorithm),
            wire: received,
            plain: Vec::new(),
            read: 0,
            out: Vec::new(),
            sent: 0,
            memory,
        }
    }

    /// Fails with [`io::ErrorKind::OutOfMemory`] if the budget has no room for a frame. No data is lost then.
    pub fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.read == self.plain.len() {
            self.plain.clear();
            self.read = 0;
            if self.unpack()? {
                continue;
            }
            let mut chunk = [0; READ_LENGTH];
            let mut chunk = ReadBuf::new(&mut chunk);
            let polled = Pin::new(&mut self.socket).poll_read(cx, &mut chunk);
            if polled.is_pending() {
                self.plain = Vec::new();
                self.hold(0)?;
            }
            ready!(polled)?;
            if chunk.filled().is_empty() {
                return Poll::Ready(if self.wire.is_empty() {
                    Ok(())
                } else {
                    Err(io::ErrorKind::UnexpectedEof.into())
                });
            }
            self.wire.extend_from_slice(chunk.filled());
            self.hold(0)?;
        }
        let length = buf.remaining().min(self.plain.len() - self.read);
        buf.put_slice(&self.plain[self.read..self.read + length]);
        self.read += length;
        Poll::Ready(Ok(()))
    }

    /// Decompresses the next frame, which may be empty. Returns false if it is incomplete.
    fn unpack(&mut self) -> io::Result<bool> {
        let Some(plain_length) = plain_length(&self.wire) else {
            return Ok(false);
        };
        self.hold(plain_length)?;
        let unpacked = self.compression.decode(&self.wire, &mut self.plain);
        let length = unpacked.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        if let Some(length) = length {
            // `split_off` also frees the capacity that a long frame needed.
            self.wire = self.wire.split_off(length);
        }
        Ok(length.is_some())
    }

    /// Charges the buffered bytes, plus `more`, to the memory budget.
    fn hold(&mut self, more: usize) -> io::Result<()> {
        if self.memory.hold(self.wire.len() + self.plain.len() + more) {
            Ok(())
        } else {
            Err(io::ErrorKind::OutOfMemory.into())
        }
    }

    pub fn poll_write(&mut self, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_send(cx))?;
        let taken = &buf[..buf.len().min(WRITE_LENGTH_MAX)];
        self.compression.encode_packets(taken, &mut self.out);
        // Data that cannot be sent now goes with the next write or flush.
        if let Poll::Ready(Err(error)) = self.poll_send(cx) {
            return Poll::Ready(Err(error));
        }
        Poll::Ready(Ok(taken.len()))
    }

    /// Sends all pending compressed bytes.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.out.len() {
            let rest = &self.out[self.sent..];
            let length = ready!(Pin::new(&mut self.socket).poll_write(cx, rest))?;
            if length == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.sent += length;
        }
        self.out = Vec::new();
        self.sent = 0;
        Poll::Ready(Ok(()))
    }

    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    pub fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::net::event_loop;
    use crate::net::memory::Budget;
    use crate::net::polled::Polled;
    use crate::net::socket::Channel;

    /// Tests both a frame's received size and its declared uncompressed size against a budget of 512 KiB.
    #[test]
    fn compressed_frames_are_charged_to_the_memory_budget() {
        event_loop::run(send_large_frames()).unwrap();
    }

    async fn send_large_frames() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let long = vec![0; 700 << 10];
        let half_a_frame = [&[0, 0, 0x10, 0, 0, 0, 0], &long[..]].concat();
        for (sent, expected) in [
            (half_a_frame, io::ErrorKind::OutOfMemory),
            // One-byte frames that declare an uncompressed size of 1 MiB and of 1 KiB.
            (vec![1, 0, 0, 0, 0, 0, 0x10, 7], io::ErrorKind::OutOfMemory),
            (vec![1, 0, 0, 0, 0, 4, 0, 7], io::ErrorKind::InvalidData),
        ] {
            let mut client = TcpStream::connect(address).await.unwrap();
            let (accepted, _) = listener.accept().await.unwrap();
            let writing = tokio::spawn(async move {
                // The connection may be closed before the client has sent everything.
                let _ = client.write_all(&sent).await;
                client
            });
            let accepted = Polled::new(accepted.into_std().unwrap().into()).unwrap();
            let mut channel = Channel::new(Socket::Plain(accepted));
            channel.compress(Algorithm::Zlib, Budget::new(512 << 10).share());
            let read = channel.fill().await;
            assert_eq!(read.map_err(|error| error.kind()), Err(expected));
            drop(channel);
            writing.await.unwrap();
        }
    }
}
