//! A TCP or Unix socket in the thread's [event loop](super::event_loop).

use std::io::{self, IoSlice};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, Shutdown, recv, send, sendmsg};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::event_loop::{EventLoop, Readiness, SYSTEM_CALL};

const SENDING: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);

/// A connected socket, or with `T = TcpListener` a listening one. It belongs to the thread that created it.
pub struct Polled<T = OwnedFd> {
    socket: T,
    readiness: Rc<Readiness>,
    events: Rc<EventLoop>,
    token: usize,
    /// Whether epoll reports when the socket becomes writable.
    watches_writing: bool,
}

impl<T: AsFd> Polled<T> {
    pub fn new(socket: T) -> io::Result<Self> {
        let (events, readiness) = (EventLoop::current()?, Rc::<Readiness>::default());
        readiness.may_write.set(true);
        Ok(Self {
            token: events.add(socket.as_fd(), &readiness)?,
            socket,
            readiness,
            events,
            watches_writing: false,
        })
    }

    /// Waits until a read may find something. That takes no system call.
    #[inline]
    pub fn poll_readable(&self, context: &Context<'_>) -> Poll<()> {
        if self.readiness.may_read.get() {
            return Poll::Ready(());
        }
        self.readiness.wake_later(context);
        Poll::Pending
    }
}

impl Polled<TcpListener> {
    /// Closing alone would not end the events while another descriptor, or another process, has the same listener.
    pub fn close(self) {
        self.events.unwatch(self.socket.as_fd());
    }

    /// The listener must be non-blocking.
    pub fn poll_accept(&self, context: &Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        ready!(self.poll_readable(context));
        ready!(self.events.spend(SYSTEM_CALL, context));
        match self.socket.accept() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                self.readiness.may_read.set(false);
                self.readiness.wake_later(context);
                Poll::Pending
            }
            accepted => Poll::Ready(accepted),
        }
    }
}

impl Polled {
    /// Reads into the spare capacity of `input`, which must have some.
    #[inline]
    pub fn poll_append(
        &self,
        context: &Context<'_>,
        input: &mut Vec<u8>,
    ) -> Poll<io::Result<usize>> {
        let room = input.capacity() - input.len();
        self.poll_receive(context, room, |socket| {
            recv(socket, spare_capacity(input), RecvFlags::DONTWAIT)
        })
    }

    #[inline]
    fn poll_receive(
        &self,
        context: &Context<'_>,
        room: usize,
        receive: impl FnOnce(&OwnedFd) -> Result<(usize, usize), Errno>,
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_readable(context));
        ready!(self.events.spend(SYSTEM_CALL, context));
        match receive(&self.socket) {
            Ok((length, _)) => {
                // A short read has emptied the socket, so the next read would only be a wasted system call.
                if (1..room).contains(&length) && !self.readiness.is_closed.get() {
                    self.readiness.may_read.set(false);
                }
                Poll::Ready(Ok(length))
            }
            Err(Errno::AGAIN) => {
                self.readiness.may_read.set(false);
                self.readiness.wake_later(context);
                Poll::Pending
            }
            Err(error) => Poll::Ready(Err(error.into())),
        }
    }

    /// Whether the peer has sent nothing more and has not closed the connection, as far as the loop has seen.
    #[inline]
    pub fn is_quiet(&self) -> bool {
        let peek = RecvFlags::DONTWAIT | RecvFlags::PEEK;
        if self.readiness.may_read.get() && recv(&self.socket, &mut [0], peek) == Err(Errno::AGAIN)
        {
            self.readiness.may_read.set(false);
        }
        !self.readiness.may_read.get()
    }

    #[inline]
    fn poll_send(
        &mut self,
        context: &Context<'_>,
        send: impl FnOnce(&OwnedFd) -> Result<usize, Errno>,
    ) -> Poll<io::Result<usize>> {
        if self.readiness.may_write.get() {
            ready!(self.events.spend(SYSTEM_CALL, context));
            match send(&self.socket) {
                Err(Errno::AGAIN) => self.readiness.may_write.set(false),
                sent => {
                    if self.watches_writing {
                        // If this fails, the loop is only woken more often than necessary.
                        let _ = self.watch_writing(false);
                    }
                    return Poll::Ready(sent.map_err(Into::into));
                }
            }
            self.watch_writing(true)?;
        }
        self.readiness.wake_later(context);
        Poll::Pending
    }

    #[cold]
    fn watch_writing(&mut self, is_wanted: bool) -> io::Result<()> {
        self.watches_writing = is_wanted;
        let socket = (self.socket.as_fd(), self.token);
        self.events.watch_writing(socket, is_wanted)
    }
}

impl<T> Drop for Polled<T> {
    fn drop(&mut self) {
        self.events.remove(self.token);
    }
}

impl<T> std::fmt::Debug for Polled<T> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Polled({})", self.token)
    }
}

impl AsyncRead for Polled {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        let read = self.poll_receive(context, room, |socket| {
            recv(socket, buffer.initialize_unfilled(), RecvFlags::DONTWAIT)
        });
        read.map_ok(|length| buffer.advance(length))
    }
}

impl AsyncWrite for Polled {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.get_mut()
            .poll_send(context, |socket| send(socket, bytes, SENDING))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll_send(context, |socket| match parts {
            [only] => send(socket, only, SENDING),
            _ => sendmsg(socket, parts, &mut SendAncillaryBuffer::default(), SENDING),
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(rustix::net::shutdown(&self.socket, Shutdown::Write).map_err(Into::into))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::net::event_loop;

    fn pair() -> [Polled; 2] {
        let (one, other) = UnixStream::pair().unwrap();
        [one, other].map(|it| Polled::new(it.into()).unwrap())
    }

    #[test]
    fn more_than_fits_into_the_sockets_buffers_arrives_whole_and_is_followed_by_the_end() {
        let sent = Vec::from_iter((0..4_000_000_u32).map(|it| (it % 251) as u8));
        let received = event_loop::run(async {
            let ([mut writer, mut reader], sent) = (pair(), sent.clone());
            event_loop::spawn(async move { writer.write_all(&sent).await.unwrap() }).unwrap();
            let mut received = Vec::new();
            reader.read_to_end(&mut received).await.unwrap();
            received
        });
        assert!(received.unwrap() == sent);
    }

    /// A single event reports both, so the short read of the data must not hide the end.
    #[test]
    fn the_end_of_a_connection_is_seen_if_it_arrives_together_with_data() {
        let test = async {
            let [mut writer, mut reader] = pair();
            writer.write_all(b"last").await.unwrap();
            drop(writer);
            let mut buffer = [0; 64];
            assert_eq!(reader.read(&mut buffer).await.unwrap(), 4);
            assert!(!reader.is_quiet());
            assert_eq!(reader.read(&mut buffer).await.unwrap(), 0);
        };
        event_loop::run(test).unwrap();
    }
}
