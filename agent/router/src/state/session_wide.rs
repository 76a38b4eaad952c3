//! The part of a session's state that all participants of its transaction share.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use vt_proto::routing::RoutingSnapshot;
use vt_proto::user::User;
use vt_sql::LexOptions;
use vt_wire::Capabilities;

use super::variables::Variables;
use super::{Database, Writes};
use crate::pool::insert_id::LastInsertId;
use crate::pool::settings::Settings;
use crate::users::UserPermit;

/// The user that the client authenticated as, according to one routing snapshot.
#[derive(Debug, Clone)]
pub struct Account {
    pub user: Arc<User>,
    /// The snapshot in which the user was looked up. When a newer one arrives, the user is looked up again.
    pub snapshot: Arc<RoutingSnapshot>,
    /// Counts against the user's connection limit until the last clone of this `Account` is dropped.
    pub permit: Rc<UserPermit>,
}

/// Session state that is the same on every replica set. Each extra connection of a transaction gets a copy.
#[derive(Debug, Clone, Default)]
pub struct CommonState {
    pub capabilities: Capabilities,
    pub collation: u8,
    /// The logged-in user. `None` until the client has logged in.
    pub account: Option<Account>,
    pub database: Option<Database>,
    pub settings: Rc<Settings>,
    pub variables: Variables,
    pub insert_id: Rc<LastInsertId>,
    pub lex: LexOptions,
    /// The running statement is planned again if its keyspace's routing changes while it is held.
    pub may_replan: bool,
    /// The transaction or statement used shards being moved, so the move waits for it. Shared by its connections.
    pub uses_moving_shards: Rc<Cell<bool>>,
    /// The replicas did not have the same commits, so this transaction reads at the primaries.
    pub prefers_primaries: bool,
    /// The session's writes, which its later reads must see.
    pub written: Writes,
}

impl CommonState {
    /// The user and the routing snapshot that the running statement was planned with; `None` if it cannot be replanned.
    #[must_use]
    pub fn account_for_replan(&self) -> Option<&Account> {
        self.account.as_ref().filter(|_| self.may_replan)
    }
}
