//! The part of a session's state that all participants of its transaction share.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use vt_proto::routing::RoutingSnapshot;
use vt_sql::LexOptions;
use vt_wire::Capabilities;

use super::variables::Variables;
use super::{Database, Writes};
use crate::pool::insert_id::LastInsertId;
use crate::pool::settings::Settings;
use crate::users::{Known, UserPermit};

/// Who the client proved to be, as of one snapshot.
#[derive(Debug, Clone)]
pub struct Account {
    pub user: Arc<Known>,
    /// As of this one; where it is not the newest any more, the user is looked up anew.
    pub snapshot: Arc<RoutingSnapshot>,
    /// Among the user's connections; given back with the last of these.
    pub permit: Rc<UserPermit>,
}

/// What holds for a session at every replica set. Each further participant of its transaction gets a copy.
#[derive(Debug, Clone, Default)]
pub struct CommonState {
    pub capabilities: Capabilities,
    pub collation: u8,
    /// `None` until the client has logged in.
    pub account: Option<Account>,
    pub database: Option<Database>,
    pub settings: Rc<Settings>,
    pub variables: Variables,
    pub insert_id: Rc<LastInsertId>,
    pub lex: LexOptions,
    /// The running statement is planned again if its keyspace's routing changes while it is held.
    pub may_replan: bool,
    /// Its transaction or statement has used shards that are being moved, so a switch waits for it. All participants share it.
    pub uses_moving_shards: Rc<Cell<bool>>,
    /// Reads of this session are to find it.
    pub written: Writes,
}

impl CommonState {
    /// The account with the routing that the running statement was planned for, if it may be planned again.
    #[must_use]
    pub fn account_for_replan(&self) -> Option<&Account> {
        self.account.as_ref().filter(|_| self.may_replan)
    }
}
