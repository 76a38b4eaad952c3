//! The MySQL port: one thread and one listener per core. A session stays on the thread that accepted it.
//!
//! It never reads a MySQL packet.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use socket2::{Domain, Protocol, SockRef, Socket as RawSocket, TcpKeepalive, Type};
use tokio::task::{JoinHandle, spawn_local};

use super::Phase;
use super::Shared;
use super::backend::{Worker, watch};
use super::definitions::{self, Checks};
use super::error::RouterError;
use super::net::event_loop;
use super::net::polled::Polled;
use super::net::proxy::{NoHeader, read_header};
use super::net::socket::{Channel, Socket};
use super::net::turn::{Turn, Turns};
use super::observe::deadlocks;
use super::observe::processlist::Kill;
use super::pool::{Pool, PoolLimits};
use super::session::{End, KnownStatements, Session, new_worker};

/// The listen backlog, sized for the burst of connections from an application that starts.
const BACKLOG: i32 = 16_384;
/// How many connections may be open beyond `clients_max`, to log in. Further ones wait in the listen queue.
const LOGGING_IN_MAX: usize = 1_024;
/// TCP keepalive: an idle client that has vanished is detected after this time and a few probes.
const KEEPALIVE_TIME: Duration = Duration::from_secs(60);
/// The pause after a failed accept (out of file descriptors), during which ending sessions may free some.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The size of the separate connection pool for sequences and table checks, per thread and server.
const SIDE_CONNECTIONS_MAX: usize = 4;

/// Opens `count` listeners on one address, between which the kernel spreads connections. It takes over those of the
/// previous agent, with the connections that wait in their queues.
pub fn listen(
    address: SocketAddr,
    count: usize,
    inherited: &[Arc<TcpListener>],
) -> io::Result<Vec<TcpListener>> {
    let taken = inherited.iter().take(count).map(|it| it.try_clone());
    let mut listeners = taken.collect::<io::Result<Vec<_>>>()?;
    while listeners.len() < count {
        let bound = listeners
            .first()
            .map_or(Ok(address), TcpListener::local_addr)?;
        listeners.push(listen_one(bound)?);
    }
    Ok(listeners)
}

fn listen_one(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = RawSocket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Runs one router thread until it is stopped and its sessions have ended. Only the first thread serves `checks`.
pub fn run(listener: TcpListener, shared: Arc<Shared>, checks: Option<Checks>) -> io::Result<()> {
    // The loop drops the remaining sessions when it ends, which closes their clients' connections.
    event_loop::run(async {
        spawn_local(shared.pulses.clone().beat());
        if checks.is_some() {
            spawn_local(follow_routing(Arc::clone(&shared)));
            if let Some(leader) = shared.elsewhere.clone() {
                spawn_local(deadlocks::watch(
                    Arc::clone(&shared.processlist),
                    leader.clone(),
                ));
                let (overload, digests) =
                    (Arc::clone(&shared.overload), Arc::clone(&shared.digests));
                spawn_local(watch::report(overload, digests, leader));
            }
        }
        serve(listener, shared, checks).await
    })?
}

/// After each change of routing: wakes the sessions whose server may have been replaced, and ends those of dropped users.
async fn follow_routing(shared: Arc<Shared>) {
    let mut changes = shared.topology.subscribe();
    let mut known = shared.topology.load();
    // Wake sessions once now: routing may have changed before this subscription, while other threads served.
    shared.processlist.wake_busy();
    while changes.changed().await.is_ok() {
        shared.processlist.wake_busy();
        let now = shared.topology.load();
        for user in &known.users {
            let name = user.name.as_str();
            if shared.directory.renew(name, &known, &now).is_some() {
                continue;
            }
            for process in shared.processlist.all() {
                if process.is_of(name) {
                    process.kill(Kill::Connection);
                }
            }
        }
        known = now;
    }
}

async fn serve(
    listener: TcpListener,
    shared: Arc<Shared>,
    checks: Option<Checks>,
) -> io::Result<()> {
    let listener = Polled::new(listener)?;
    let (digests, metrics) = (shared.digests.join(), shared.metrics.for_thread());
    let known = Rc::<KnownStatements>::default();
    let side_limits = PoolLimits {
        connections: SIDE_CONNECTIONS_MAX.min(shared.pool.connections),
        ..shared.pool
    };
    let with_pool = |limits, overload| {
        let pool = Pool::new(limits, shared.access.clone(), metrics.clone(), overload);
        new_worker(&shared, pool, (&digests, &metrics))
    };
    let worker = Rc::new(Worker {
        side: Some(Box::new(with_pool(side_limits, None))),
        ..with_pool(shared.pool, Some(Arc::clone(&shared.overload)))
    });
    spawn_local(watch::watch(
        Rc::clone(&worker),
        Arc::clone(&shared.overload),
    ));
    let sweepers = [&*worker, worker.side()]
        .map(|it| spawn_local(Rc::clone(&it.pool).sweep(shared.topology.clone())));
    if let Some(checks) = checks {
        spawn_local(Rc::clone(&worker.side().pool).keep_fence(shared.elsewhere.clone()));
        if let Some(elsewhere) = shared.elsewhere.clone() {
            spawn_local(Arc::clone(&shared.notices).follow(elsewhere));
        }
        spawn_local(definitions::serve(
            Rc::clone(&worker),
            Arc::clone(&shared),
            checks,
        ));
    }
    let (mut phase, turns) = (shared.phase.subscribe(), Turns::default());
    while *phase.borrow_and_update() == Phase::Serving {
        tokio::select! {
            (accepted, turn) = next_client(&listener, &turns, &shared) => match accepted {
                Ok((stream, peer)) => if let Err(error) = accept((&worker, &known), &shared, (stream, peer), turn) {
                    tracing::debug!(%error, %peer, "a client disconnected before its session began");
                },
                Err(error) => {
                    tracing::warn!(%error, "cannot accept connections on the MySQL port");
                    tokio::time::sleep(ACCEPT_RETRY_PAUSE).await;
                }
            },
            _ = phase.changed() => {}
        }
    }
    listener.close();
    while *phase.borrow_and_update() != Phase::Stopped {
        if phase.changed().await.is_err() {
            break;
        }
    }
    sweepers.iter().for_each(JoinHandle::abort);
    Ok(())
}

async fn next_client(
    listener: &Polled<TcpListener>,
    turns: &Turns,
    shared: &Shared,
) -> (io::Result<(TcpStream, SocketAddr)>, Turn) {
    let turn = turns.next().await;
    while shared.connections.load(Ordering::Relaxed) >= shared.clients.maximum + LOGGING_IN_MAX {
        tokio::time::sleep(ACCEPT_RETRY_PAUSE).await;
    }
    (
        std::future::poll_fn(|context| listener.poll_accept(context)).await,
        turn,
    )
}

fn accept(
    (worker, known): (&Rc<Worker>, &Rc<KnownStatements>),
    shared: &Arc<Shared>,
    (stream, peer): (TcpStream, SocketAddr),
    turn: Turn,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_TIME))?;
    let stream = Polled::new(stream.into())?;
    let count = Count::of_one_more(shared);
    shared.metrics.client_connections_accepted.inc();
    let (thread, shared) = ((Rc::clone(worker), Rc::clone(known)), Arc::clone(shared));
    event_loop::spawn(async move {
        // Boxed, so that the task does not keep memory for the setup while the session runs.
        let opened = Box::pin(open(thread, shared, (stream, peer), turn)).await;
        let Some((served, peer)) = opened else {
            return;
        };
        let end = served.await;
        drop(count);
        match end {
            End::Quit => {}
            End::Client(error) => tracing::debug!(%peer, %error, "a client's connection failed"),
            // Log the error as a string, so that it is quoted: it can contain a name that the client sent.
            End::Refused(error) => {
                tracing::info!(%peer, error = error.to_string(), "a session was closed")
            }
        }
    })
}

/// Creates the session for a new connection, with its client's address. `None` if a load balancer just closed it.
async fn open(
    (worker, known): (Rc<Worker>, Rc<KnownStatements>),
    shared: Arc<Shared>,
    (stream, mut peer): (Polled, SocketAddr),
    mut turn: Turn,
) -> Option<(Pin<Box<dyn Future<Output = End>>>, SocketAddr)> {
    let mut client = Channel::new(Socket::Plain(stream));
    let mut refusal = None;
    let mut proxy = None;
    if shared.proxies.iter().any(|it| it.contains(peer.ip())) {
        match turn.during(read_header(&mut client)).await {
            Ok(named) => proxy = named.map(|it| std::mem::replace(&mut peer, it)),
            Err(NoHeader::Gone) => return None,
            Err(NoHeader::Wrong(why)) => refusal = Some(RouterError::ProxyHeader(why)),
        }
    }
    let id = shared.next_session.fetch_add(1, Ordering::Relaxed);
    let session = Session::new(worker, shared, client, (peer, proxy), id);
    let served: Pin<Box<dyn Future<Output = End>>> = match refusal {
        Some(error) => Box::pin(session.turn_away(error)),
        None => Box::pin(session.serve(known, turn)),
    };
    Some((served, peer))
}

/// A guard that counts one open connection until it is dropped.
struct Count {
    shared: Arc<Shared>,
}

impl Count {
    fn of_one_more(shared: &Arc<Shared>) -> Self {
        shared.connections.fetch_add(1, Ordering::Relaxed);
        shared.metrics.client_connections.inc();
        Self {
            shared: Arc::clone(shared),
        }
    }
}

impl Drop for Count {
    fn drop(&mut self) {
        self.shared.connections.fetch_sub(1, Ordering::Relaxed);
        self.shared.metrics.client_connections.dec();
        self.shared.session_ended.notify_waiters();
    }
}
