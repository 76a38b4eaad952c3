//! What workflows mean for a session: its statements wait while their keyspace switches between layouts, its prepared
//! statements follow the switch, and DDL on tables that are being copied is refused.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};
use vt_proto::routing::{KeyspaceRoute, RoutingSnapshot};
use vt_sql::Traits;
use vt_sql::ddl::{NameCase, changed_tables, decode};
use vt_wire::command::Command;
use vt_wire::error_code::TOO_BIG_SELECT;
use vt_wire::packet::{join_payload, put_packet};

use super::{End, Session};
use crate::account::renew_account;
use crate::analysis::{Analysis, analyse};
use crate::backend::layout::{NO_SUCH_TABLE, has_switched, mentions, replan_for};
use crate::backend::{Failure, Target};
use crate::catalog::is_sharded;
use crate::error::{RouterError, WorkflowError};
use crate::execute::COM_STMT_PREPARE;
use crate::state::{Database, Prepared, Role, Written};
use crate::users::Needs;

/// For each new attempt of a statement. If its table really does not exist, the error is late by that.
const NEWS_TIME_MAX: Duration = Duration::from_millis(200);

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

impl Session {
    /// Whether [`Self::follow_routing`] has anything to do. Every command asks.
    pub(super) fn has_routing_news(&self) -> bool {
        let (topology, account) = (&self.worker.topology, self.state.account.as_ref());
        topology.has_holds()
            || self.replans > 0
            || !self.switched.is_empty()
            || !self.altered.is_empty()
            || account.is_some_and(|it| !topology.is_current(&it.snapshot))
    }

    /// Waits for a switch that concerns the command, and takes over the newest routing. False: the command has been refused.
    pub(super) async fn follow_routing(
        &mut self,
        command: &Command<'_>,
        sequence: u8,
    ) -> Result<bool, End> {
        if !self.state.is_in_transaction() {
            self.switched.clear();
            self.altered.clear();
            self.state.uses_moving_shards.set(false);
        }
        self.end_if_in_the_way(command);
        let mut outcome = self.check_transaction(command, &self.worker.topology.load());
        if outcome.is_ok() {
            outcome = self.wait_for_switch(command).await;
        }
        let snapshot =
            |session: &Self| session.state.account.as_ref().map(|it| it.snapshot.clone());
        let before = snapshot(self);
        if let Err(error) = renew_account(&self.worker, &self.shared, &self.client, &mut self.state)
        {
            return Err(self.refuse(error, sequence).await);
        }
        if let Some((before, now)) = before.zip(snapshot(self)) {
            for keyspace in now.keyspaces.iter().filter(|it| has_switched(&before, it)) {
                self.follow_switch(keyspace, &now);
            }
            for keyspace in &now.keyspaces {
                self.follow_copy(&before, keyspace);
            }
            self.follow_moves(&before, &now);
            self.note_altered(&before, &now);
            if outcome.is_ok() {
                self.check_altered(command, &now).await;
            }
            outcome = outcome.and_then(|()| self.check_transaction(command, &now));
        }
        let Err(error) = outcome else {
            return Ok(true);
        };
        if let Command::StmtExecute { statement_id, .. } = command {
            self.forget_long_data(*statement_id);
        }
        self.reply_error(&error, sequence).await.map(|()| false)
    }

    /// Turns "no such table" into a new attempt if a switch has moved the table.
    pub(super) fn explained_by_switch(&self, failure: Failure) -> Failure {
        let Failure::Answer(error) = &failure else {
            return failure;
        };
        // The planner finds no columns for a table that has been moved, and may refuse the statement for that.
        let is_refusal =
            matches!(error, RouterError::OverShards(_)) && error.code() != TOO_BIG_SELECT;
        replan_for(
            &self.worker,
            &self.state,
            if is_refusal {
                NO_SUCH_TABLE
            } else {
                error.code()
            },
            error.to_string().as_bytes(),
        )
        .map_or(failure, Failure::Answer)
    }

    /// Whether the command may use tables of the keyspace.
    pub(super) fn concerns(&self, command: &Command<'_>, keyspace: &KeyspaceRoute) -> bool {
        match command {
            Command::Query(sql) | Command::StmtPrepare(sql) | Command::FieldList(sql) => {
                let is_named =
                    is_in(self.state.database.as_ref(), keyspace) || mentions(sql, keyspace);
                let only_ends =
                    |it: Analysis| it.ends_transaction.is_some() && it.first.rest.is_none();
                is_named && !analyse(sql, &self.state.lex).is_ok_and(only_ends)
            }
            Command::StmtExecute { statement_id, .. } => {
                let statement = self.state.statements.get(statement_id);
                statement.is_some_and(|it| is_for(it, keyspace) && it.ends_transaction.is_none())
            }
            _ => false,
        }
    }

    /// Narrower than [`Self::concerns`], for decisions that end a transaction.
    pub(super) fn uses(&self, command: &Command<'_>, keyspace: &KeyspaceRoute) -> bool {
        let is_elsewhere = !is_in(self.state.database.as_ref(), keyspace)
            && matches!(command, Command::Query(sql) if !self.has_word(sql, keyspace.name.as_str()));
        !is_elsewhere && self.concerns(command, keyspace)
    }

    /// Not as a part of a longer name, nor in a string, unless that is prepared.
    fn has_word(&self, sql: &[u8], name: &str) -> bool {
        let mut names = vt_sql::Lexer::new(sql, &self.state.lex).filter(|it| it.kind.is_name());
        names.any(|it| {
            let word = it.span.name_of(sql);
            word.eq_ignore_ascii_case(b"PREPARE")
                || word.split(|it| b"$:@/[".contains(it)).next() == Some(name.as_bytes())
        })
    }

    /// Whether a statement has found its tables gone, and no routing has come since to explain it.
    fn may_lack_news(&self) -> bool {
        let is_current = |it: &&_| self.worker.topology.is_current(it);
        let snapshot = self
            .state
            .account
            .as_ref()
            .map(|it| &it.snapshot)
            .filter(is_current);
        self.replans > 0
            && snapshot.is_some_and(|it| {
                it.keyspaces.iter().any(|it| {
                    it.has_two_layouts() || it.moving().is_some() && !it.is_handing_over()
                })
            })
    }

    /// An open transaction goes on, because the switch waits for it, unless it has found the tables gone already. One on
    /// a replica waits: it blocks no switch, and could otherwise read the new tables before the router knows of them.
    async fn wait_for_switch(&mut self, command: &Command<'_>) -> Result<(), RouterError> {
        if self.state.is_in_transaction()
            && self.replans == 0
            && !self.is_at_replica()
            && !self.races_switch(command)
        {
            return Ok(());
        }
        let (mut changes, mut place, since) =
            (self.worker.topology.subscribe(), None, Instant::now());
        if self.may_lack_news() {
            let _ = timeout(NEWS_TIME_MAX, changes.changed()).await;
        }
        let outcome = loop {
            let snapshot = self.worker.topology.load();
            let Some(held) = snapshot.keyspaces.iter().find(|it| {
                (it.is_held() || self.replans > 0 && (it.is_in_doubt() || it.is_handing_over()))
                    && self.concerns(command, it)
            }) else {
                break Ok(());
            };
            let place = match &mut place {
                Some(place) => place,
                none => match self.worker.hold.enter(held.name.as_str(), 0) {
                    Ok(place) => none.insert(place),
                    Err(error) => break Err(error),
                },
            };
            self.state
                .process
                .set_state("Waiting for a workflow to switch");
            tokio::select! {
                _ = changes.changed() => {}
                () = self.state.process.interrupted() => break Err(RouterError::Interrupted),
                () = sleep_until(place.deadline()) => break Err(WorkflowError::SwitchTooLong {
                    keyspace: held.name.to_string(),
                    waited_ms: place.time_limit().as_millis() as u64,
                }.into()),
            }
        };
        if place.is_some() {
            self.state.process.set_state("");
            self.worker
                .metrics
                .held_seconds
                .inc_by(since.elapsed().as_secs_f64());
        }
        outcome
    }

    /// Where a statement has to run that uses no table, and asks about one from before a switch.
    pub(super) fn target_before_switch(&self, analysis: &Analysis) -> Option<Target> {
        let asks_back =
            analysis.traits.intersects(Traits::ASKS_BACK) && analysis.needs == Needs::NONE;
        self.before_switch.as_deref().filter(|_| asks_back).cloned()
    }

    fn is_at_replica(&self) -> bool {
        matches!(self.state.role(), Role::Replica | Role::Rdonly)
    }

    /// Lets the session's reads on replicas wait for a switch.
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
        // A replica that has the session's writes may not have them in the copy yet. The GTID is of one replica set only.
        let mut sets = keyspace.shards.iter().map(|it| &it.replica_set);
        if let Some(set) = sets.next().filter(|first| sets.all(|it| it == *first))
            && before
                .keyspace(keyspace.name.as_str())
                .is_some_and(|it| it.handovers == keyspace.handovers)
            && let Some(position) = Written::parse(switch.gtid.as_bytes())
            && let Some(written) = self.state.written.borrow_mut().get_mut(set)
        {
            *written = written.with(&position);
        }
    }

    /// Whether a statement runs over shards was decided when it was prepared.
    fn follow_switch(&mut self, keyspace: &KeyspaceRoute, snapshot: &RoutingSnapshot) {
        if self.state.is_in_transaction() {
            self.switched.push(keyspace.name.to_string());
        }
        self.before_switch = self.state.lease_target().map(Box::new);
        self.state.forget_places();
        for statement in self
            .state
            .statements
            .values_mut()
            .filter(|it| is_for(it, keyspace))
        {
            let mut others = snapshot.keyspaces.iter().filter(|it| is_for(statement, it));
            if others.any(|it| is_sharded(it)) {
                let text = &join_payload(&statement.prepare_wire)[1..];
                if statement.over_shards.is_none() && statement.ends_transaction.is_none() {
                    statement.over_shards = Some(Rc::from(text));
                }
            } else if let Some(text) = statement.over_shards.take() {
                let mut wire = Vec::new();
                put_packet(&mut wire, 0, &[&[COM_STMT_PREPARE], &text[..]].concat());
                (statement.prepare_wire, statement.content) = (Rc::from(wire), None);
            }
        }
    }

    /// A transaction from before a switch must not read the new tables: its snapshot may lack the last copied rows.
    fn check_transaction(
        &mut self,
        command: &Command<'_>,
        now: &RoutingSnapshot,
    ) -> Result<(), RouterError> {
        let mut switched = self.switched.iter().filter_map(|it| now.keyspace(it));
        let Some(keyspace) =
            switched.find(|it| self.uses(command, it) || self.may_reach(command, it))
        else {
            return Ok(());
        };
        self.switched.clear();
        self.transaction
            .roll_back_with_error(&self.worker, &mut self.state);
        Err(WorkflowError::SwitchedInTransaction(keyspace.name.to_string()).into())
    }

    /// Refuses DDL that would stop a workflow. It ignores the case of names, because the servers may.
    pub(super) fn check_workflows(
        &self,
        schemas: &[String],
        sql: &[u8],
    ) -> Result<(), RouterError> {
        let snapshot = self.worker.topology.load();
        let own = self.state.database_name();
        let named = schemas.iter().map(String::as_str).chain([own]);
        let named = named.filter_map(|it| snapshot.keyspace(it));
        let busy = Vec::from_iter(named.filter(|it| !it.workflows.is_empty()));
        if busy.is_empty() {
            return Ok(());
        }
        let decoded = decode(sql, &self.state.charset());
        let (sql, case) = (decoded.as_bytes(), NameCase::Insensitive);
        let options = self.state.lex.for_utf8();
        for statement in vt_sql::statements(sql, &options) {
            if !matches!(statement.kind, vt_sql::Kind::Ddl)
                || statement.traits.contains(vt_sql::Traits::TEMPORARY_TABLE)
            {
                continue;
            }
            let changed = changed_tables(statement.span.of(sql), &options);
            for keyspace in &busy {
                let mut tables = changed
                    .iter()
                    .filter(|(schema, _)| {
                        case.same(schema.as_deref().unwrap_or(own), keyspace.name.as_str())
                    })
                    .peekable();
                let is_concerned = changed.is_empty() || tables.peek().is_some();
                let is_hit = |table: &str| {
                    table.is_empty() && is_concerned
                        || tables.clone().any(|it| case.may_mean(&it.1, table))
                };
                if let Some(workflow) = keyspace.workflows.iter().find(|it| is_hit(&it.table)) {
                    return Err(WorkflowError::InWorkflow(workflow.name.clone()).into());
                }
            }
        }
        Ok(())
    }
}
