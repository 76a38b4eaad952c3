//! The pool's idle connections, and what makes connections interchangeable.
//!
//! It never connects and never waits.

use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use tokio::time::Instant;
use vt_proto::epoch::Epoch;
use vt_proto::ids::UserName;
use vt_proto::routing::RoutingSnapshot;
use vt_proto::topology::Endpoint;
use vt_proto::user::{Rights, User, server_password};
use vt_wire::Capabilities;

use super::connection::{Connection, Credentials};
use super::limit::Limit;

/// The role that a server was chosen for. A connection to a primary belongs to one epoch only.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    Primary(Epoch),
    Read,
}

/// A user with an account on the servers, and the privileges that it is used with.
#[derive(Debug, Clone)]
pub struct Login {
    user: Arc<User>,
    /// A checksum of the user's grants, from [`User::mark`].
    mark: u32,
}

impl Login {
    /// `None` if the user has no account of its own, and so uses the routers' account.
    #[must_use]
    pub fn of(user: &Arc<User>) -> Option<Self> {
        user.has_account().then(|| Self::of_account(user))
    }

    /// Like `of`, but also for an internal account that no client can use.
    #[must_use]
    pub fn of_account(user: &Arc<User>) -> Self {
        Self {
            user: Arc::clone(user),
            mark: user.mark(),
        }
    }

    /// The account's name and password, derived from the secret that routers share with agents.
    #[must_use]
    pub fn credentials(&self, shared: &Credentials) -> Credentials {
        let user = self.user.name.as_str();
        Credentials {
            user: user.to_owned(),
            password: server_password(shared.password.expose(), user, self.mark).into(),
        }
    }

    /// Whether the account has privileges in this schema, on a server whose agent has applied `snapshot`.
    #[must_use]
    pub fn is_granted(&self, schema: &str, snapshot: &RoutingSnapshot) -> bool {
        let mut keyspaces = snapshot.keyspaces.iter();
        keyspaces
            .find(|it| it.shards.iter().any(|shard| shard.schema == schema))
            .is_some_and(|it| self.user.rights_within(it.name.as_str()) != Rights::NONE)
    }

    /// Whether this change of routing makes the agents drop the account, or replace the rights of this login.
    #[must_use]
    pub fn is_withdrawn(&self, before: &RoutingSnapshot, now: &RoutingSnapshot) -> bool {
        let is_in = |snapshot: &RoutingSnapshot| {
            if self.user.has_account() {
                let user = snapshot.user(self.user.name.as_str());
                return user.is_some_and(|it| it.mark() == self.mark);
            }
            // A keyspace's account exists as long as its keyspace.
            let mut keyspaces = self.user.grants.keys().filter_map(|it| it.keyspace());
            keyspaces.all(|it| snapshot.keyspace(it.as_str()).is_some())
        };
        !is_in(now) && is_in(before)
    }

    fn identity(&self) -> (u32, &UserName) {
        (self.mark, &self.user.name)
    }
}

impl PartialEq for Login {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Eq for Login {}

impl PartialOrd for Login {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Login {
    fn cmp(&self, other: &Self) -> Ordering {
        self.identity().cmp(&other.identity())
    }
}

/// What connections must have in common to be interchangeable.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PoolKey {
    pub endpoint: Endpoint,
    /// `None` means the routers' own account, which many users share.
    pub login: Option<Login>,
    pub purpose: Purpose,
    pub capabilities: Capabilities,
    pub collation: u8,
    /// Part of the key, because a connection's default schema cannot be unset.
    pub has_schema: bool,
}

/// The idle connections of one key, the last used at the end.
#[derive(Debug)]
pub struct Bucket {
    pub key: PoolKey,
    /// The key's endpoint, shareable with other threads for display.
    pub server: Arc<Endpoint>,
    pub limit: Rc<Limit>,
    #[expect(
        clippy::vec_box,
        reason = "a connection is large, and moves here and back for each statement"
    )]
    idle: RefCell<Vec<Box<Connection>>>,
    /// Connections that were opened before this time are not used again.
    cleared: Cell<Option<Instant>>,
    gauge: Gauge,
}

impl Bucket {
    #[must_use]
    pub fn new(key: PoolKey, limit: Rc<Limit>, gauge: Gauge) -> Rc<Self> {
        Rc::new(Self {
            server: Arc::new(key.endpoint.clone()),
            key,
            limit,
            idle: RefCell::default(),
            cleared: Cell::default(),
            gauge,
        })
    }

    /// Closes the idle connections. Those in use are closed when they come back.
    pub fn clear(&self, now: Instant) {
        self.cleared.set(Some(now));
        while self.take_oldest().is_some() {}
    }

    /// Whether the connection logged in with this bucket's account as it is now.
    #[must_use]
    pub fn has_login_of(&self, connection: &Connection) -> bool {
        connection.has_rights_of(self.key.login.as_ref())
            && self.cleared.get().is_none_or(|it| it < connection.opened)
    }

    pub fn put(&self, connection: Box<Connection>) {
        self.count_idle(1);
        self.idle.borrow_mut().push(connection);
    }

    /// The connection that `session` used last.
    pub fn take_own(&self, session: u64) -> Option<Box<Connection>> {
        self.take_last(|connection| connection.owner == Some(session))
    }

    /// Takes a connection whose last session has ended, or that has had none.
    pub fn take_unowned(&self) -> Option<Box<Connection>> {
        self.take_last(|connection| connection.owner.is_none())
    }

    /// The connection that has been idle longest, whoever used it.
    pub fn take_oldest(&self) -> Option<Box<Connection>> {
        let mut idle = self.idle.borrow_mut();
        (!idle.is_empty()).then(|| {
            self.count_idle(-1);
            idle.remove(0)
        })
    }

    /// Takes the first of `take_own`, `take_unowned` and, if no more may be opened, `take_oldest`, if it is `accepted`.
    pub fn take_if(
        &self,
        session: u64,
        accepted: impl FnOnce(&mut Connection) -> bool,
    ) -> Option<Box<Connection>> {
        let mut idle = self.idle.borrow_mut();
        let of = |owner| idle.iter().rposition(|it| it.owner == owner);
        let is_full = self.limit.is_used_up();
        let index = of(Some(session))
            .or_else(|| of(None))
            .or(is_full.then_some(0))?;
        if !accepted(idle.get_mut(index)?) {
            return None;
        }
        self.count_idle(-1);
        // It is usually the last one, and `remove` would call `memmove` even then.
        if index + 1 == idle.len() {
            return idle.pop();
        }
        Some(idle.remove(index))
    }

    fn take_last(&self, wanted: impl Fn(&Connection) -> bool) -> Option<Box<Connection>> {
        let mut idle = self.idle.borrow_mut();
        let index = idle.iter().rposition(|it| wanted(it))?;
        self.count_idle(-1);
        Some(idle.remove(index))
    }

    fn count_idle(&self, change: isize) {
        self.gauge.inc_by(change as i64);
        self.limit.count_idle(change);
    }

    /// Removes the connections that have been idle for longer than `limit`, for the caller to drop.
    pub fn take_stale(
        &self,
        now: Instant,
        limit: Duration,
    ) -> impl Iterator<Item = Box<Connection>> + use<> {
        let mut idle = self.idle.borrow_mut();
        let fresh = idle
            .iter()
            .position(|connection| now - connection.last_used <= limit)
            .unwrap_or(idle.len());
        self.count_idle(-(fresh as isize));
        Vec::from_iter(idle.drain(..fresh)).into_iter()
    }

    /// Removes the connections that have reached the end of their life, for the caller to drop.
    pub fn take_old(&self, now: Instant) -> impl Iterator<Item = Box<Connection>> + use<> {
        let mut idle = self.idle.borrow_mut();
        let old: Vec<_> = idle.extract_if(.., |it| it.is_old(now)).collect();
        self.count_idle(-(old.len() as isize));
        old.into_iter()
    }

    /// Closes a prepared statement on the idle connection that its session used last.
    pub fn close_statement(&self, session: u64, number: u64) {
        for connection in self
            .idle
            .borrow_mut()
            .iter_mut()
            .filter(|connection| connection.owner == Some(session))
        {
            connection.close_statement(number);
        }
    }

    /// Frees the connections of an ended session for others, and closes the statements that only it had prepared.
    pub fn forget_session(&self, session: u64, statements: &[u64]) {
        for connection in self.idle.borrow_mut().iter_mut() {
            if connection.owner == Some(session) {
                connection.owner = None;
            }
            for number in statements {
                connection.close_statement(*number);
            }
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.idle.borrow().is_empty()
    }
}
