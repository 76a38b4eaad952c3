//! A listener for TLS or, if configured on loopback, plaintext. It limits handshakes and connections, in total and per
//! address. A connection over a limit is counted and closed, never queued.

use std::{
    future::poll_fn,
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use rustls::pki_types::CertificateDer;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    task::JoinSet,
    time::{interval, sleep, timeout},
};
use tokio_rustls::TlsAcceptor;
use tokio_stream::Stream;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::{
    files::Loaded,
    live::{CHECK_PERIOD, Live},
    metrics::TlsMetrics,
    role::{Identity, Leaf, Role},
};

pub use connection::{Connection, Peer};
pub use gate::Limits;

mod connection;
mod gate;

use connection::Wire;
use gate::{Gate, Held, Slot};

/// The queue length for accepted connections. The server takes them at once, so a longer queue would mean it is hung.
const READY_MAX: usize = 64;
/// The pause after an `accept` error, which usually means that file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How a listener secures its connections.
#[derive(Clone)]
pub enum Mode {
    /// No TLS, and every client is trusted. Meant for loopback.
    Plaintext,
    /// Both sides present a certificate.
    Mutual(Live),
    /// Only the server presents a certificate.
    ServerOnly(Live),
}

/// The incoming connections of a listening port. Dropping it closes the port.
pub struct Incoming {
    ready: mpsc::Receiver<Connection>,
    local: SocketAddr,
    gate: Arc<Gate>,
    /// The accept loop, which owns the socket. It runs only while the caller polls for the next connection.
    accepting: Pin<Box<dyn Future<Output = ()> + Send>>,
}

/// Reports which certificate holders are connected to a listener.
#[derive(Clone)]
pub struct Holders(Arc<Gate>);

impl Holders {
    /// One entry for each open connection that has a certificate.
    pub fn all(&self) -> Vec<(Identity, IpAddr)> {
        self.0.holders()
    }
}

impl Incoming {
    /// Starts accepting connections. `name` labels the listener in metrics.
    pub fn start(
        listener: TcpListener,
        mode: Mode,
        limits: Limits,
        name: &'static str,
        metrics: TlsMetrics,
    ) -> io::Result<Self> {
        let local = listener.local_addr()?;
        let (sender, ready) = mpsc::channel(READY_MAX);
        let gate = Gate::new(limits, metrics.connections(name));
        let door = ListenerState {
            mode,
            gate: gate.clone(),
            name,
            metrics,
            ready: sender,
        };
        Ok(Self {
            ready,
            local,
            gate,
            accepting: Box::pin(Arc::new(door).run(listener)),
        })
    }

    pub fn holders(&self) -> Holders {
        Holders(self.gate.clone())
    }

    fn poll_connection(&mut self, cx: &mut Context<'_>) -> Poll<Connection> {
        // The accept loop never completes, so its result can be ignored.
        let _ = self.accepting.as_mut().poll(cx);
        match self.ready.poll_recv(cx) {
            Poll::Ready(Some(connection)) => Poll::Ready(connection),
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }
}

impl Stream for Incoming {
    type Item = io::Result<Connection>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_connection(cx)
            .map(|connection| Some(Ok(connection)))
    }
}

impl axum::serve::Listener for Incoming {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        let connection = poll_fn(|cx| self.poll_connection(cx)).await;
        let address = connection.peer().address;
        (connection, address)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }
}

impl axum::extract::connect_info::Connected<axum::serve::IncomingStream<'_, Incoming>> for Peer {
    fn connect_info(stream: axum::serve::IncomingStream<'_, Incoming>) -> Self {
        stream.io().peer().clone()
    }
}

/// The state shared by the accept loop and its handshake tasks.
struct ListenerState {
    mode: Mode,
    gate: Arc<Gate>,
    name: &'static str,
    metrics: TlsMetrics,
    ready: mpsc::Sender<Connection>,
}

impl ListenerState {
    async fn run(self: Arc<Self>, listener: TcpListener) {
        let mut handshakes = JoinSet::new();
        let mut sweep = interval(CHECK_PERIOD);
        let mut live = match &self.mode {
            Mode::Mutual(live) => Some(live.clone()),
            Mode::Plaintext | Mode::ServerOnly(_) => None,
        };
        let revoked = live.as_ref().map(Live::revoked).unwrap_or_default();
        let mut revocations = revoked.changes();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((stream, address)) => self.take(stream, address, &mut handshakes).await,
                    Err(error) => {
                        warn!(listener = self.name, %error, "cannot accept connections");
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
                Some(_) = handshakes.join_next() => {}
                _ = sweep.tick() => self.end(self.gate.expired_or_in(&revoked)),
                Ok(()) = revocations.changed() => self.end(self.gate.expired_or_in(&revoked)),
                loaded = newer(&mut live) => self.end(self.gate.no_longer_accepted(&loaded)),
            }
        }
    }

    async fn take(
        self: &Arc<Self>,
        stream: TcpStream,
        address: SocketAddr,
        handshakes: &mut JoinSet<()>,
    ) {
        // This fails only if the connection has already closed, which the next step reports.
        drop(stream.set_nodelay(true));
        let slot = match self.gate.enter(address.ip()) {
            Ok(slot) => slot,
            Err(reason) => return self.metrics.refused(self.name, reason),
        };
        match &self.mode {
            Mode::Plaintext => self.let_in_plain(stream, address, slot).await,
            Mode::Mutual(live) => {
                let door = self.clone();
                let loaded = live.current();
                handshakes
                    .spawn(async move { door.greet(stream, address, slot, loaded, true).await });
            }
            Mode::ServerOnly(live) => {
                let door = self.clone();
                let loaded = live.current();
                handshakes
                    .spawn(async move { door.greet(stream, address, slot, loaded, false).await });
            }
        }
    }

    async fn let_in_plain(&self, stream: TcpStream, address: SocketAddr, mut slot: Slot) {
        if let Err(reason) = slot.open(false) {
            return self.metrics.refused(self.name, reason);
        }
        let peer = Peer {
            address,
            identity: None,
        };
        let connection = Connection::new(Wire::Plain(stream), peer, None, slot);
        // Ignore a send error, which means that the server is stopping.
        drop(self.ready.send(connection).await);
    }

    /// Performs the TLS handshake, then admits the connection if the limits allow it.
    async fn greet(
        &self,
        stream: TcpStream,
        address: SocketAddr,
        mut slot: Slot,
        loaded: Arc<Loaded>,
        mutual: bool,
    ) {
        let config = if mutual {
            loaded.mutual.clone()
        } else {
            loaded.server_only.clone()
        };
        let handshake = TlsAcceptor::from(config).accept(stream);
        let stream = match timeout(self.gate.limits().handshake_time, handshake).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                debug!(listener = self.name, peer = %address, %error, "a TLS handshake failed");
                return self.metrics.refused(self.name, "handshake_failed");
            }
            Err(_) => return self.metrics.refused(self.name, "handshake_timeout"),
        };
        let chain: Vec<CertificateDer<'static>> = match stream.get_ref().1.peer_certificates() {
            Some(chain) => chain.iter().map(|it| it.clone().into_owned()).collect(),
            None => Vec::new(),
        };
        let leaf = chain.first().and_then(|leaf| Leaf::read(leaf).ok());
        if mutual && leaf.is_none() {
            return self.metrics.refused(self.name, "handshake_failed");
        }
        let identity = leaf.as_ref().map(|leaf| leaf.identity.clone());
        // Coordinators are exempt from the connection limits, so that other clients cannot crowd them out.
        let member = identity.as_ref().and_then(|it| it.role) == Some(Role::Coordinator);
        if let Err(reason) = slot.open(member) {
            return self.metrics.refused(self.name, reason);
        }
        let ended = leaf.map(|leaf| {
            let ended = CancellationToken::new();
            slot.hold(Held {
                chain,
                identity: leaf.identity.clone(),
                address: address.ip().to_canonical(),
                expires_unix_s: leaf.expires_unix_s,
                ended: ended.clone(),
            });
            // The certificate may have been revoked since the handshake checked it.
            if loaded.revoked.contains(&leaf.identity.id) {
                ended.cancel();
            }
            ended
        });
        let peer = Peer { address, identity };
        let connection = Connection::new(Wire::Tls(Box::new(stream)), peer, ended, slot);
        // Ignore a send error, which means that the server is stopping.
        drop(self.ready.send(connection).await);
    }

    fn end(&self, connections: Vec<CancellationToken>) {
        if connections.is_empty() {
            return;
        }
        warn!(
            listener = self.name,
            count = connections.len(),
            "closing connections whose certificates have expired, are revoked, or have a CA that is no longer trusted"
        );
        for connection in connections {
            connection.cancel();
        }
    }
}

/// Waits for the TLS files to be reloaded, and returns the new contents. Without TLS it never returns.
async fn newer(live: &mut Option<Live>) -> Arc<Loaded> {
    match live {
        Some(live) => {
            live.changed().await;
            live.current()
        }
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
