//! The pool of server connections, one per router thread. Sessions borrow connections and return them clean.
//!
//! It knows nothing of clients. A connection is taken back only between two responses; otherwise it is closed.

pub mod align;
pub mod bucket;
mod checkout;
pub mod connect;
pub mod connection;
mod fence;
pub mod insert_id;
pub mod kill;
pub mod limit;
pub mod local_server;
mod own;
pub mod place;
pub mod prepared;
pub mod settings;
mod shares;
mod wait_estimate;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vt_proto::ids::ReplicaSetName;
use vt_proto::routing::RoutingSnapshot;
use vt_proto::topology::Endpoint;

use self::bucket::{Bucket, PoolKey};
pub use self::checkout::CheckoutError;
use self::connect::{Access, ConnectOptions, connect};
use self::connection::{ConnectError, Connection};
use self::limit::{Limit, Slot};
use self::prepared::Contents;
use self::shares::Shares;
use super::observe::metrics::{Metrics, PoolState};
use super::overload::Overload;
use super::overload::usage::Usage;
use super::topology::Topology;

/// The default limit on connections from one router thread to one server.
pub const CONNECTIONS_MAX_DEFAULT: usize = 64;
/// How long a statement waits for a connection, unless configured.
pub const WAIT_TIME_DEFAULT: Duration = Duration::from_secs(5);
/// How long an unused connection is kept, unless configured: below any sensible wait_timeout.
pub const IDLE_TIME_DEFAULT: Duration = Duration::from_secs(60);
/// The default maximum lifetime of a connection. A server's memory use per connection grows with its age.
pub const LIFE_TIME_DEFAULT: Duration = Duration::from_secs(3600);
/// How often idle connections are checked for expiry.
const SWEEP_PERIOD: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolLimits {
    /// The most connections per router thread and server.
    pub connections: usize,
    pub wait: Duration,
    pub idle: Duration,
    pub life: Duration,
}

impl Default for PoolLimits {
    fn default() -> Self {
        Self {
            connections: CONNECTIONS_MAX_DEFAULT,
            wait: WAIT_TIME_DEFAULT,
            idle: IDLE_TIME_DEFAULT,
            life: LIFE_TIME_DEFAULT,
        }
    }
}

#[derive(Debug)]
pub struct Pool {
    limits: PoolLimits,
    access: Access,
    metrics: Metrics,
    buckets: RefCell<BTreeMap<PoolKey, Rc<Bucket>>>,
    servers: RefCell<BTreeMap<Endpoint, Rc<Limit>>>,
    shares: RefCell<Shares>,
    /// The limit on connections for KILL. It is separate, because the pool's connections may all be in use.
    kills: Rc<Limit>,
    /// The KILL connections that are on their way to the next waiter.
    spare_kills: RefCell<Vec<(Endpoint, Box<Connection>)>>,
    closed: tokio::sync::Mutex<Option<own::Closed>>,
    /// `None` in the small pool for the router's own statements, which are never held back.
    overload: Option<Arc<Overload>>,
    /// Whether a server's connections are nearly used up, or slow statements are held back.
    pub is_crowded: Cell<bool>,
    /// The statements that this thread's sessions have prepared.
    pub contents: RefCell<Contents>,
}

impl Pool {
    #[must_use]
    pub fn new(
        limits: PoolLimits,
        access: Access,
        metrics: Metrics,
        overload: Option<Arc<Overload>>,
    ) -> Rc<Self> {
        let (buckets, servers) = (RefCell::default(), RefCell::default());
        let kills = Limit::new(kill::KILLS_MAX, metrics.pool_gauge(PoolState::open));
        Rc::new(Self {
            limits,
            access,
            metrics,
            buckets,
            servers,
            shares: RefCell::default(),
            kills,
            spare_kills: RefCell::default(),
            closed: Default::default(),
            overload,
            is_crowded: Cell::new(false),
            contents: RefCell::default(),
        })
    }

    /// The list of idle connections for `key`. Sessions cache it, so that statements need no lookup.
    pub fn bucket(&self, key: &PoolKey) -> Rc<Bucket> {
        if let Some(bucket) = self.buckets.borrow().get(key) {
            return Rc::clone(bucket);
        }
        let limit = self.limit(&key.endpoint);
        let bucket = Bucket::new(key.clone(), limit, self.metrics.pool_gauge(PoolState::idle));
        self.buckets
            .borrow_mut()
            .insert(key.clone(), Rc::clone(&bucket));
        bucket
    }

    fn limit(&self, endpoint: &Endpoint) -> Rc<Limit> {
        if let Some(limit) = self.servers.borrow().get(endpoint) {
            return Rc::clone(limit);
        }
        let limit = Limit::with_usage(
            self.limits.connections,
            self.metrics.pool_gauge(PoolState::open),
            self.overload
                .as_ref()
                .map(|it| Usage::new(it.server(endpoint))),
        );
        self.servers
            .borrow_mut()
            .insert(endpoint.clone(), Rc::clone(&limit));
        limit
    }

    /// The limit for each server that the pool has used.
    pub fn servers(&self) -> Vec<Rc<Limit>> {
        self.servers.borrow().values().cloned().collect()
    }

    /// The connection limit of one keyspace on a server. `None`: it may use all of the pool's connections.
    pub fn share(
        &self,
        snapshot: &Arc<RoutingSnapshot>,
        server: (&ReplicaSetName, &Endpoint),
        keyspace: &str,
    ) -> Option<Rc<Limit>> {
        let mut shares = self.shares.borrow_mut();
        shares.of(snapshot, server, keyspace, self.limits.connections)
    }

    /// The limits of the keyspaces that share a server.
    #[must_use]
    pub fn shares_of(&self, endpoint: &Endpoint) -> Vec<Rc<Limit>> {
        self.shares.borrow().of_server(endpoint)
    }

    /// Opens a connection in the background that a session will need soon. If that fails, the session opens one later.
    pub fn open_ahead(
        self: &Rc<Self>,
        bucket: &Rc<Bucket>,
        session: u64,
        schema: Option<&Rc<str>>,
    ) {
        let limit = &bucket.limit;
        let Some(slot) = limit.may_pass().then(|| limit.reserve()).flatten() else {
            return;
        };
        let (pool, bucket, schema) = (Rc::clone(self), Rc::clone(bucket), schema.cloned());
        tokio::task::spawn_local(async move {
            if let Ok(mut connection) = pool.connect(&bucket, schema.as_ref(), slot).await {
                connection.owner = Some(session);
                pool.put_back(&bucket, connection);
            }
        });
    }

    async fn connect(
        &self,
        bucket: &Bucket,
        schema: Option<&Rc<str>>,
        slot: Slot,
    ) -> Result<Box<Connection>, ConnectError> {
        let options = ConnectOptions {
            endpoint: bucket.key.endpoint.clone(),
            login: bucket.key.login.clone(),
            capabilities: bucket.key.capabilities,
            collation: bucket.key.collation,
            schema: schema.cloned(),
            is_for_sessions: true,
        };
        let mut connection = connect(options, &self.access, slot).await?;
        connection.limit_life(self.limits.life);
        Ok(connection)
    }

    /// How many of the connections to a server are in use, and how many sessions wait for one.
    #[must_use]
    pub fn load(&self, endpoint: &Endpoint) -> usize {
        let servers = self.servers.borrow();
        servers.get(endpoint).map_or(0, |limit| limit.load())
    }

    /// How long a statement waits for a connection.
    #[must_use]
    pub fn wait_ms(&self) -> u64 {
        self.limits.wait.as_millis() as u64
    }

    /// Takes a connection back if it can be used again, else closes it.
    pub fn put_back(&self, bucket: &Rc<Bucket>, mut connection: Box<Connection>) {
        let now = Instant::now();
        // Do not reuse a connection that gained a default schema (it cannot be unset) or whose rights are outdated.
        let is_fit = connection.schema.is_some() == bucket.key.has_schema
            && bucket.has_login_of(&connection)
            && connection.deferred.statements.is_empty()
            && !connection.slot.limit().is_exceeded();
        if !is_fit || !connection.is_at_boundary() || connection.is_old(now) {
            return;
        }
        connection.share = None;
        if let Some(seat) = &connection.seat {
            seat.leave();
        }
        connection.channel.rest();
        connection.last_used = now;
        let limit = Rc::clone(connection.slot.limit());
        bucket.put(connection);
        limit.wake_one();
    }

    fn close_idle_of_other_keys(&self, endpoint: &Endpoint) -> bool {
        let buckets = self.buckets.borrow();
        buckets
            .values()
            .filter(|bucket| bucket.key.endpoint == *endpoint)
            .any(|bucket| bucket.take_oldest().is_some())
    }

    /// Handles the end of a session, and closes the prepared statements that only it used.
    pub fn forget_session(&self, session: u64, statements: &[u64]) {
        for bucket in self.buckets.borrow().values() {
            bucket.forget_session(session, statements);
        }
    }

    /// The thread's background loop, which closes the connections that should not be used again.
    pub async fn sweep(self: Rc<Self>, topology: Topology) {
        let mut ticks = tokio::time::interval(SWEEP_PERIOD);
        let (mut changes, mut known) = (topology.subscribe(), topology.load());
        loop {
            tokio::select! {
                _ = ticks.tick() => self.close_expired(),
                Ok(()) = changes.changed() => {
                    let before = std::mem::replace(&mut known, topology.load());
                    self.close_withdrawn(&before, &known);
                }
            }
        }
    }

    /// Closes the connections that are too old or have been idle too long.
    fn close_expired(&self) {
        let now = Instant::now();
        drop(self.spare_kills.take());
        drop(self.closed.try_lock().map(|mut it| it.take()));
        let mut stale = Vec::new();
        self.buckets.borrow_mut().retain(|_, bucket| {
            stale.extend(bucket.take_stale(now, self.limits.idle));
            stale.extend(bucket.take_old(now));
            // Keep a bucket that sessions still hold, or they would return connections to an unreachable one.
            Rc::strong_count(bucket) > 1 || !bucket.is_empty()
        });
    }

    /// Closes the connections of accounts that were dropped or have other rights now. If the same account is created
    /// again, they would run statements before it has its privileges: only a new login waits for those.
    fn close_withdrawn(&self, before: &RoutingSnapshot, now: &RoutingSnapshot) {
        for bucket in self.buckets.borrow().values() {
            let login = bucket.key.login.as_ref();
            if login.is_some_and(|it| it.is_withdrawn(before, now)) {
                bucket.clear(Instant::now());
            }
        }
    }
}
