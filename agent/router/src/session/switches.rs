//! Adapts a session to a workflow's switch (cut-over to new tables or shards): statements wait during the switch, and
//! the transaction and prepared statements are updated after it.

mod altered;
mod moves;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot};
use vt_wire::command::Command;
use vt_wire::error_code::{NO_SUCH_TABLE, TOO_BIG_SELECT};
use vt_wire::packet::put_packet;

use self::altered::Altered;
use self::moves::LeftBehind;
use crate::analysis::{Analysis, analyse};
use crate::backend::fence::Obstacle;
use crate::backend::layout::{has_switched, mentions, replan_for};
use crate::backend::moving::SwitchWait;
use crate::backend::{Failure, Target, Worker};
use crate::catalog::is_sharded;
use crate::error::{RouterError, WorkflowError};
use crate::execute::COM_STMT_PREPARE;
use crate::state::{Database, Prepared, Role, State, Written};
use crate::transaction::Transaction;

/// How long each retry of a statement waits for new routing. It delays the error for a table that does not exist.
const NEWS_TIME_MAX: Duration = Duration::from_millis(200);
/// After this many routing changes, a held statement keeps its last plan.
const REPLANS_MAX: u8 = 3;
/// The most replans during a shard move. With their pauses, they take about as long as the wait for a primary.
const REPLANS_IN_MOVE_MAX: u8 = 50;

/// A session's record of the workflow switches (cut-overs to new tables or shards) that affect it.
#[derive(Default)]
pub(super) struct Switches {
    /// How often the running command was planned again.
    pub replans: u8,
    /// Whether, before this command, the open transaction had used shards that are being moved.
    used_moving_shards: bool,
    /// The keyspaces that a workflow has switched to other shards during the open transaction.
    switched: Vec<String>,
    altered: Vec<Altered>,
    /// The keyspaces that have moved off the server where the session has variables, temporary tables or locks.
    left_behind: Vec<LeftBehind>,
    /// Where the last statement before a workflow's switch ran, for FOUND_ROWS(). Kept for one command.
    pub before_switch: Option<Box<Target>>,
}

impl Switches {
    /// Whether routing has changed or a workflow is switching, so [`SwitchFollower`] must run. Checked per command.
    pub(super) fn has_news(&self, worker: &Worker, state: &State) -> bool {
        let (topology, account) = (&worker.topology, state.common.account.as_ref());
        topology.has_holds()
            || self.replans > 0
            || !self.switched.is_empty()
            || !self.altered.is_empty()
            || account.is_some_and(|it| !topology.is_current(&it.snapshot))
            || !self.left_behind.is_empty()
    }

    pub(super) fn has_replans_left(&self, worker: &Worker) -> bool {
        self.replans < REPLANS_MAX
            || self.awaits_reopening(worker)
            || self.replans < REPLANS_IN_MOVE_MAX && has_hidden_tables(worker)
    }

    /// Whether to keep retrying: routers learn that a shard move was aborted before the shards are writable again.
    fn awaits_reopening(&self, worker: &Worker) -> bool {
        let snapshot = worker.topology.load();
        self.replans < REPLANS_IN_MOVE_MAX
            && snapshot.keyspaces.iter().any(|it| it.moving().is_some())
            // No long retries while a keyspace has old and new shards: they would delay errors for missing tables.
            && !snapshot.keyspaces.iter().any(|it| it.has_two_layouts())
    }

    /// The server for a statement such as SHOW WARNINGS that asks about a statement run before a workflow's switch.
    pub(super) fn target_before_switch(&self, analysis: &Analysis) -> Option<Target> {
        let target = self.before_switch.as_deref();
        target.filter(|_| analysis.only_asks_back()).cloned()
    }
}

fn has_hidden_tables(worker: &Worker) -> bool {
    !worker.topology.alters().hidden(true).is_empty()
}

/// Turns "no such table" into a retry if a workflow's switch has moved the table.
pub(super) fn explained_by_switch(worker: &Worker, state: &State, failure: Failure) -> Failure {
    let Failure::Answer(error) = &failure else {
        return failure;
    };
    // Treat a planner refusal like "no such table": the planner finds no columns for a table that has moved.
    let code = match error {
        RouterError::OverShards(_) if error.code() != TOO_BIG_SELECT => NO_SUCH_TABLE,
        _ => error.code(),
    };
    replan_for(worker, state, (code, error.to_string().as_bytes()), false)
        .map_or(failure, Failure::Answer)
}

fn is_in(database: Option<&Database>, keyspace: &KeyspaceRoute) -> bool {
    match database {
        Some(Database::Keyspace { name, .. } | Database::Shard { keyspace: name, .. }) => {
            name == keyspace.name.as_str()
        }
        _ => false,
    }
}

fn is_for(statement: &Prepared, keyspace: &KeyspaceRoute) -> bool {
    is_in(statement.database.as_ref(), keyspace)
        || statement
            .schemas
            .iter()
            .any(|it| it == keyspace.name.as_str())
}

/// Adapts a session to new routing before one of its commands.
pub(super) struct SwitchFollower<'a> {
    pub worker: &'a Worker,
    pub state: &'a mut State,
    pub transaction: &'a mut Transaction,
    pub known: &'a mut Switches,
    pub command: &'a Command<'a>,
}

impl SwitchFollower<'_> {
    /// Waits for any workflow switch that affects the command. On an error, the command must be refused.
    pub(super) async fn wait(&mut self) -> Result<(), RouterError> {
        if !self.state.is_in_transaction() {
            self.known.switched.clear();
            self.known.altered.clear();
            self.state.common.uses_moving_shards.set(false);
        }
        self.end_if_in_the_way();
        self.check_transaction(&self.worker.topology.load())?;
        let mut wait = SwitchWait::new(self.worker);
        while let Some(obstacle) = Obstacle::outdated(self.worker, |it| self.uses(it)) {
            obstacle.wait(self.worker, self.state, &mut wait).await?;
        }
        self.wait_for_switch(wait).await
    }

    /// The routing snapshot in which the session's user was last looked up.
    pub(super) fn routing(&self) -> Option<Arc<RoutingSnapshot>> {
        self.state
            .common
            .account
            .as_ref()
            .map(|it| it.snapshot.clone())
    }

    /// Applies the routing changes since `before` to the session, even if [`Self::wait`] has refused the command.
    pub(super) async fn follow(
        &mut self,
        before: Option<Arc<RoutingSnapshot>>,
        waited: Result<(), RouterError>,
    ) -> Result<(), RouterError> {
        if let Some((before, now)) = before.zip(self.routing()) {
            for keyspace in now.keyspaces.iter().filter(|it| has_switched(&before, it)) {
                self.follow_switch(keyspace, &now);
            }
            for keyspace in &now.keyspaces {
                self.follow_copy(&before, keyspace);
            }
            self.follow_moves(&before, &now);
            self.note_altered(&before, &now);
            if waited.is_ok() {
                self.check_altered(&now).await;
                self.check_transaction(&now)?;
            }
        }
        waited.map(|()| self.leave_old_set())
    }

    /// Whether the command may use tables of the keyspace.
    pub(super) fn concerns(&self, keyspace: &KeyspaceRoute) -> bool {
        match self.command {
            Command::Query(sql) | Command::StmtPrepare(sql) | Command::FieldList(sql) => {
                let is_named = is_in(self.state.database(), keyspace)
                    || mentions(sql, keyspace)
                    || self.executes_in(keyspace);
                let only_ends =
                    |it: Analysis| it.ends_transaction.is_some() && it.first.rest.is_none();
                is_named && !analyse(sql, &self.state.common.lex).is_ok_and(only_ends)
            }
            Command::StmtExecute { statement_id, .. } => {
                let statement = self.state.statements.get(statement_id);
                statement.is_some_and(|it| is_for(it, keyspace) && it.ends_transaction.is_none())
            }
            _ => false,
        }
    }

    /// Whether the command uses the keyspace. Stricter than [`Self::concerns`], as a match may end a transaction.
    pub(super) fn uses(&self, keyspace: &KeyspaceRoute) -> bool {
        let is_elsewhere = !is_in(self.state.database(), keyspace)
            && !self.executes_in(keyspace)
            && matches!(self.command, Command::Query(sql) if !self.has_word(sql, keyspace.name.as_str()));
        !is_elsewhere && self.concerns(keyspace)
    }

    /// Whether the command has an EXECUTE, and the session has prepared a statement for the keyspace.
    fn executes_in(&self, keyspace: &KeyspaceRoute) -> bool {
        let is_execute = |it: vt_sql::Statement| matches!(it.kind, vt_sql::Kind::Execute { .. });
        self.state
            .prepared_keyspaces
            .contains(keyspace.name.as_str())
            && matches!(self.command, Command::Query(sql) if vt_sql::statements(sql, &self.state.common.lex).any(is_execute))
    }

    /// Whether the SQL has `name` as a whole identifier, outside of strings. Any SQL with PREPARE counts as a match.
    fn has_word(&self, sql: &[u8], name: &str) -> bool {
        let mut names =
            vt_sql::Lexer::new(sql, &self.state.common.lex).filter(|it| it.kind.is_name());
        names.any(|it| {
            let word = it.span.name_of(sql);
            word.eq_ignore_ascii_case(b"PREPARE")
                || word.split(|it| b"$:@/[".contains(it)).next() == Some(name.as_bytes())
        })
    }

    /// Whether a statement failed on a missing table, and no newer routing snapshot has arrived to explain why.
    fn may_lack_news(&self) -> bool {
        let is_current = |it: &_| self.worker.topology.is_current(it);
        let snapshot = self.routing().filter(is_current);
        self.known.replans > 0
            && snapshot.is_some_and(|it| {
                it.keyspaces.iter().any(|it| {
                    it.has_two_layouts() || it.moving().is_some() && !it.is_handing_over()
                }) || has_hidden_tables(self.worker)
            })
    }

    /// Waits for a workflow's switch. A transaction on a primary does not wait (the switch waits for it) unless it
    /// found its tables missing. A transaction on a replica waits, or it could read the new tables too early.
    async fn wait_for_switch(&mut self, mut wait: SwitchWait) -> Result<(), RouterError> {
        if self.state.is_in_transaction()
            && self.known.replans == 0
            && !self.is_at_replica()
            && !self.races_switch()
        {
            return Ok(());
        }
        let mut changes = self.worker.topology.subscribe();
        if self.may_lack_news() {
            let _ = timeout(NEWS_TIME_MAX, changes.changed()).await;
        }
        loop {
            let snapshot = self.worker.topology.load();
            let Some(held) = snapshot.keyspaces.iter().find(|it| {
                (it.is_held()
                    || self.known.replans > 0 && (it.is_in_doubt() || it.is_handing_over()))
                    && self.concerns(it)
            }) else {
                return Ok(());
            };
            wait.for_news(self.worker, self.state, held.name.as_str(), 0)
                .await?;
        }
    }

    fn is_at_replica(&self) -> bool {
        matches!(self.state.role(), Role::Replica | Role::Rdonly)
    }

    /// Makes the session's next reads on a replica wait until that replica has applied the workflow's switch.
    fn follow_copy(&mut self, before: &RoutingSnapshot, keyspace: &KeyspaceRoute) {
        let Some(switch) = &keyspace.last_switch else {
            return;
        };
        if before.keyspace(keyspace.name.as_str()).is_none_or(|it| {
            it.last_switch
                .as_ref()
                .is_some_and(|it| it.time_ms >= switch.time_ms)
        }) {
            return;
        }
        // Make replica reads also wait for the switch's GTID: a replica may have the session's writes in the old tables
        // but not yet in their copy. That works only on a keyspace with one replica set, as the GTID covers only one.
        let mut sets = keyspace.shards.iter().map(|it| &it.replica_set);
        if let Some(set) = sets.next().filter(|first| sets.all(|it| it == *first))
            && before
                .keyspace(keyspace.name.as_str())
                .is_some_and(|it| it.handovers == keyspace.handovers)
            && let Some(position) = Written::parse(switch.gtid.as_bytes())
            && let Some(written) = self.state.common.written.borrow_mut().get_mut(set)
        {
            *written = written.with(&position);
        }
    }

    /// Updates the session after a switch, including its prepared statements: PREPARE decided whether they are sharded.
    fn follow_switch(&mut self, keyspace: &KeyspaceRoute, snapshot: &RoutingSnapshot) {
        if self.state.is_in_transaction() {
            self.known.switched.push(keyspace.name.to_string());
        }
        self.note_temporary_tables(keyspace);
        self.known.before_switch = self.state.lease_target().map(Box::new);
        self.state.forget_places();
        let statements = self.state.statements.values_mut();
        for statement in statements.filter(|it| is_for(it, keyspace)) {
            let mut others = snapshot.keyspaces.iter().filter(|it| is_for(statement, it));
            if others.any(|it| is_sharded(it)) {
                if statement.over_shards.is_none() && statement.ends_transaction.is_none() {
                    statement.over_shards = Some(Rc::from(statement.text()));
                }
            } else if let Some(text) = statement.over_shards.take() {
                let mut wire = Vec::new();
                put_packet(&mut wire, 0, &[&[COM_STMT_PREPARE], &text[..]].concat());
                (statement.prepare_wire, statement.content) = (Rc::from(wire), None);
            }
        }
    }

    /// Rolls back a transaction that predates a workflow's switch and uses the new tables: its snapshot may lack rows.
    fn check_transaction(&mut self, now: &RoutingSnapshot) -> Result<(), RouterError> {
        let mut switched = self.known.switched.iter().filter_map(|it| now.keyspace(it));
        let Some(keyspace) = switched.find(|it| self.uses(it) || self.may_reach(it)) else {
            return Ok(());
        };
        self.known.switched.clear();
        self.transaction
            .roll_back_with_error(self.worker, self.state);
        Err(WorkflowError::SwitchedInTransaction(keyspace.name.to_string()).into())
    }
}
