//! A connection to a coordinator that breaks when that coordinator's certificate is revoked.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::client::TlsStream;

use crate::trust::Revoked;

pub(super) const REVOKED: &str = "the coordinator's certificate is revoked";

pub(crate) struct Stream {
    pub(crate) tls: TlsStream<TcpStream>,
    /// The id of the coordinator's certificate.
    pub(super) id: Arc<str>,
    /// Completes when the coordinator's certificate is revoked, and is then set to `None`.
    revocation: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Stream {
    pub(super) fn new(tls: TlsStream<TcpStream>, id: Arc<str>, revoked: Revoked) -> Self {
        let watched = id.clone();
        let revocation = async move { revoked.wait_until(&watched, true).await };
        Self {
            tls,
            id,
            revocation: Some(Box::pin(revocation)),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let revocation = self.revocation.as_mut();
        if revocation.is_none_or(|it| it.as_mut().poll(cx).is_ready()) {
            self.revocation = None;
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                REVOKED,
            )));
        }
        Pin::new(&mut self.tls).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tls).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tls).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.tls.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_shutdown(cx)
    }
}
