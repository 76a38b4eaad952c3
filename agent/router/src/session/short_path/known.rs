//! A thread's cache of the statements that the short path may serve: what the analysis, the check of rights and the
//! digest give for all statements that differ only in their literals.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use foldhash::fast::RandomState;
use vt_proto::routing::RoutingSnapshot;
use vt_sql::{Kind, LexOptions, Traits};

use super::shard_statements::ShardStatements;
use crate::analysis::{Analysis, analyse, is_query};
use crate::catalog::{CachedPlan, barred};
use crate::definitions::may_delete_from_several;
use crate::local::LocalStatement;
use crate::observe::digests::DigestId;
use crate::overload::work::Sort;
use crate::session::Session;
use crate::session::limits::sort_of;
use crate::state::{Database, State};
use crate::users::Needs;

/// The cache is emptied when it holds this many bytes.
const BYTES_MAX: usize = 4 << 20;
/// The memory of an entry, apart from its text.
const ENTRY_BYTES: usize = size_of::<Known>() + 64;

type Map<K, V> = RefCell<HashMap<K, V, RandomState>>;

/// The cache of one thread.
#[derive(Default)]
pub struct KnownStatements {
    scopes: Map<(String, Database, LexOptions), Rc<Scope>>,
    /// The entries depend on this snapshot's keyspaces and users, but not on its servers.
    snapshot: RefCell<Option<Arc<RoutingSnapshot>>>,
    bytes: Cell<usize>,
}

/// The statements of one user in one keyspace, with one set of lexer options.
#[derive(Default)]
pub(super) struct Scope {
    lex: LexOptions,
    /// The cache was emptied, so sessions have to look the scope up again.
    is_dropped: Cell<bool>,
    pub barred: Rc<barred::Known>,
    /// By skeleton, or for a prepared statement by its text. `None`: the statement needs the full path.
    statements: Map<Box<[u8]>, Option<Rc<Known>>>,
}

/// A statement that the user may run, and that needs no rewriting except for its shard.
pub(super) struct Known {
    /// It names no keyspace: the session's own is left out.
    pub analysis: Analysis,
    pub digest: DigestId,
    pub sort: Sort,
    pub is_sharded: bool,
    /// In a sharded keyspace: the plan that the statement had last.
    pub plan: RefCell<Option<CachedPlan>>,
    /// The same for a prepared statement.
    pub prepared: RefCell<Option<Box<ShardStatements>>>,
}

impl KnownStatements {
    /// The scope of a session whose account is up to date. `None` if it has not selected a whole keyspace.
    #[cold]
    pub(super) fn scope_of(&self, session: &Session) -> Option<Rc<Scope>> {
        let state = &session.state;
        let database = state
            .database()
            .filter(|it| matches!(it, Database::Keyspace { .. }))?;
        let now = &state.common.account.as_ref()?.snapshot;
        let before = self.snapshot.replace(Some(Arc::clone(now)));
        let is_same = |it: Arc<RoutingSnapshot>| {
            Arc::ptr_eq(&it, now) || it.keyspaces == now.keyspaces && it.users == now.users
        };
        if !before.is_some_and(is_same) {
            self.clear();
        }
        let lex = state.common.lex;
        let key = (state.user.clone(), database.clone(), lex);
        if let Some(scope) = self.scopes.borrow().get(&key) {
            return Some(Rc::clone(scope));
        }
        self.charge(ENTRY_BYTES);
        let scope = Rc::new(Scope {
            lex,
            barred: session.worker.catalog.barred.of(database.name()),
            ..Scope::default()
        });
        self.scopes.borrow_mut().insert(key, Rc::clone(&scope));
        Some(scope)
    }

    /// Counts more memory, and empties the cache if that is too much.
    pub(super) fn charge(&self, bytes: usize) {
        self.bytes.update(|it| it + bytes);
        if self.bytes.get() > BYTES_MAX {
            self.clear();
        }
    }

    fn clear(&self) {
        for scope in self.scopes.take().into_values() {
            scope.is_dropped.set(true);
            scope.statements.take();
        }
        self.bytes.set(0);
    }

    /// Examines a statement that `scope` does not have, and adds it under `key`.
    #[cold]
    pub(super) fn learn(
        &self,
        scope: &Scope,
        session: &Session,
        (key, sql): (Box<[u8]>, &[u8]),
    ) -> Option<Rc<Known>> {
        let (known, bytes) = (examine(session, sql).map(Rc::new), key.len() + ENTRY_BYTES);
        scope.statements.borrow_mut().insert(key, known.clone());
        self.charge(bytes);
        known
    }
}

impl Scope {
    /// Whether the scope still applies to a session that has used only the short path since it got it.
    #[inline]
    pub(super) fn holds_for(&self, state: &State) -> bool {
        !self.is_dropped.get() && self.lex == state.common.lex
    }

    /// `None` if the statement was not examined yet.
    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Rc<Known>>> {
        self.statements.borrow().get(key).cloned()
    }
}

/// Runs the checks of the full path whose results are the same for any literals.
fn examine(session: &Session, sql: &[u8]) -> Option<Known> {
    let state = &session.state;
    let mut analysis = analyse(sql, &state.common.lex).ok()?;
    let is_own = |name: &String| name == state.database_name();
    if !is_common(&analysis) || !analysis.schemas.iter().all(is_own) {
        return None;
    }
    // Whether a SELECT needs the right to read also depends on the words in its strings.
    if analysis.first.kind == Kind::Select {
        analysis.needs = analysis.needs.with(Needs::READ);
    }
    session.admission().check_query(&analysis, sql).ok()?;
    let is_redirected = session.rewriter().suspect(sql, &analysis.schemas).is_some();
    let needs_check = may_delete_from_several(sql, &state.common.lex);
    if is_redirected || needs_check || LocalStatement::of(&analysis, sql).is_some() {
        return None;
    }
    analysis.schemas = Vec::new();
    Some(Known {
        is_sharded: session.catalog_for(&analysis).is_some(),
        digest: session.digest(sql),
        sort: sort_of(&analysis),
        analysis,
        plan: RefCell::default(),
        prepared: RefCell::default(),
    })
}

/// Whether it is a single statement that leaves nothing in the session but an open or ended transaction.
fn is_common(analysis: &Analysis) -> bool {
    let harmless = match &analysis.first.kind {
        kind if is_query(kind) => Traits::LOCKING_READ | Traits::PLACEHOLDER,
        Kind::Begin(begin) if !begin.consistent_snapshot => Traits::IMPLICIT_COMMIT,
        Kind::Commit(_) | Kind::Rollback(_) => Traits::NONE,
        _ => return false,
    };
    analysis.first.rest.is_none() && harmless.contains(analysis.traits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_that_use_or_leave_session_state_are_not_common() {
        let is = |sql: &str| is_common(&analyse(sql.as_bytes(), &LexOptions::default()).unwrap());
        for sql in [
            "SELECT a FROM t WHERE id = ? FOR UPDATE",
            "/* why */ UPDATE t SET a = NOW() WHERE id = 1;",
            "START TRANSACTION READ ONLY",
            "ROLLBACK",
        ] {
            assert!(is(sql), "{sql}");
        }
        for sql in [
            "SELECT 1; SELECT 2",
            "SELECT @a",
            "SELECT own_function(1)",
            "SELECT LAST_INSERT_ID()",
            "SELECT SQL_CALC_FOUND_ROWS a FROM t",
            "SELECT GET_LOCK('a', 1)",
            "SELECT CURRENT_USER()",
            "SELECT /*vt+ QUERY_TIMEOUT_MS=5 */ a FROM t",
            "START TRANSACTION WITH CONSISTENT SNAPSHOT",
            "SAVEPOINT a",
            "SET autocommit = 0",
            "DROP TABLE t",
        ] {
            assert!(!is(sql), "{sql}");
        }
    }
}
