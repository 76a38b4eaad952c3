//! The checks that the router makes before an ALTER TABLE, however the client sends it.

use vt_interpreter::Row;
use vt_proto::wire::SchemaChangeMethod as Method;
use vt_sql::ddl::{
    ALGORITHM_REFUSALS, AlterSettings, Divergence, TableChange, decode, defined_table,
};
use vt_sql::splice::qualified;
use vt_sql::{Kind, classify};

use super::migrations::{Migrations, cannot_copy, refused, uuid_row};
use super::moved_timestamps;
use super::writes::{divergence_error, watches_write};
use super::{LocalReply, events, long_transactions, programs};
use crate::analysis::prepare::{Source, source};
use crate::analysis::statements_with_text;
use crate::backend::own_account::if_table_exists;
use crate::backend::{Failure, Worker};
use crate::catalog::is_sharded;
use crate::definitions::{Inspector, announce_ddl, may_outdate};
use crate::error::RouterError;
use crate::execute::{Executor, Reply, run_yielding};
use crate::state::{Database, Role, State, variables::DdlStrategy};

fn divergences(state: &State, sql: &[u8]) -> Vec<Divergence> {
    let mut found = Divergence::find(&decode(sql, &state.charset()), &state.common.lex);
    let is_unusual = state
        .common
        .settings
        .keys()
        .any(|it| Divergence::is_unreplicated(it));
    found.retain(|it| is_unusual || !it.is_remote());
    found
}

/// The keyspace and the table of an ALTER TABLE, CREATE INDEX or DROP INDEX, unless the session targets a shard.
fn altered_table(state: &State, sql: &[u8]) -> Option<(String, String)> {
    let options = state.common.lex.for_utf8();
    let change = TableChange::parse(&decode(sql, &state.charset()), &options)?;
    let own = match state.database() {
        Some(Database::Keyspace { name, .. }) => Some(name),
        Some(Database::Shard { .. }) => return None,
        _ => None,
    };
    Some((change.schema.or(own.cloned())?, change.table))
}

/// The keyspace of an ALTER TABLE that should run as an online workflow if its table needs that.
fn keyspace_for_online(worker: &Worker, state: &State, sql: &[u8]) -> Option<String> {
    let (name, _) = altered_table(state, sql)?;
    let snapshot = worker.topology.load();
    let keyspace = snapshot.keyspace(&name)?;
    let is_wanted = state
        .common
        .variables
        .ddl_strategy
        .map_or(keyspace.online_ddl, |it| it != DdlStrategy::Direct);
    is_wanted.then(|| keyspace.name.to_string())
}

/// Whether MySQL has refused to change only metadata, and no shard has been changed.
fn needs_copy(error: &RouterError) -> bool {
    ALGORITHM_REFUSALS.contains(&error.code()) && !error.to_string().contains("(done in ")
}

/// Whether the router must handle this ALTER when it runs: to run it online, to check it, or to announce it.
pub fn watches_alter(worker: &Worker, state: &State, sql: &[u8]) -> bool {
    keyspace_for_online(worker, state, sql).is_some()
        || !divergences(state, sql).is_empty()
        || events::keyspace_of(state, sql).is_some()
        || classify(sql, &state.common.lex).kind == Kind::Ddl
            && (programs::may_need_check(sql) || may_outdate(worker, sql, &state.common.lex))
}

/// Whether a multi-statement query may contain an ALTER or a write that the router must run online or check first.
pub fn watches_one_of(worker: &Worker, state: &State, sql: &[u8]) -> bool {
    statements_with_text(sql, &state.common.lex).any(|(it, text)| {
        match (&it.kind, source(&it, sql, &state.common.lex)) {
            (Kind::Set(all), _) => all
                .iter()
                .any(|it| Divergence::is_unreplicated(&it.name) || *it.name == *b"time_zone"),
            (Kind::Delete | Kind::Update | Kind::Insert | Kind::Replace, _) => {
                watches_write(state, text)
            }
            (Kind::Ddl, _) => watches_alter(worker, state, text),
            (Kind::Prepare { .. } | Kind::Execute { .. } | Kind::Deallocate { .. }, _)
                if !state.named_statements.is_empty() =>
            {
                true
            }
            (_, Some(Source::Text(inner))) => {
                watches_alter(worker, state, &inner) || watches_write(state, &inner)
            }
            // The variable gets its value only when the statements before it have run.
            (_, Some(Source::Variable(_))) => true,
            _ => false,
        }
    })
}

/// The reply to DDL, which has no rows.
impl From<Reply> for LocalReply {
    fn from(reply: Reply) -> Self {
        match reply {
            Reply::Changed(changes, _) => Self::Changed(changes),
            Reply::Packets(answer) => Self::Packets(answer),
            _ => Self::Done,
        }
    }
}

/// Runs an ALTER TABLE as a workflow if its keyspace or `@@ddl_strategy` says so; else checks it is safe to replicate.
pub struct OnlineAlter<'e, 'a> {
    pub executor: &'e mut Executor<'a>,
}

impl OnlineAlter<'_, '_> {
    /// Runs an ALTER TABLE online if that applies. `None` if the statement should go to the servers unchanged.
    pub async fn alter_online(&mut self, sql: &[u8]) -> Result<Option<LocalReply>, Failure> {
        Box::pin(programs::check(self.executor, sql)).await?;
        if let Some(reply) = Box::pin(events::answer(self.executor, sql)).await? {
            return Ok(Some(reply));
        }
        let outcome = self.alter_by_workflow(sql).await?;
        if outcome.is_none() && self.executor.state.broken.is_none() {
            self.check_replicas_agree(sql).await?;
            self.prepare_table(sql).await?;
        }
        Ok(outcome)
    }

    /// Refuses an ALTER that would move TIMESTAMPs, and waits for the long transactions that would block any other.
    async fn prepare_table(&mut self, sql: &[u8]) -> Result<(), Failure> {
        let state = &*self.executor.state;
        let is_free =
            !state.pins.has_table_locks && matches!(state.role(), Role::Primary | Role::Split);
        let Some((keyspace, table)) = altered_table(state, sql).filter(|_| is_free) else {
            return Ok(());
        };
        let name = defined_table(sql, &state.common.lex).unwrap_or_default();
        if self.is_temporary(&keyspace, &name).await.unwrap_or(true) {
            return Ok(());
        }
        let text = decode(sql, &self.executor.state.charset());
        let change = TableChange::parse(&text, &self.executor.state.common.lex.for_utf8());
        moved_timestamps::check(self.executor, &keyspace, &change.unwrap_or_default(), sql).await?;
        long_transactions::wait_for(self.executor, (&keyspace, &table), sql).await
    }

    async fn alter_by_workflow(&mut self, sql: &[u8]) -> Result<Option<LocalReply>, Failure> {
        let keyspace = keyspace_for_online(self.executor.worker, self.executor.state, sql);
        let Some(keyspace) = keyspace.filter(|_| self.executor.state.broken.is_none()) else {
            return Ok(None);
        };
        let vitess = match self.executor.state.common.variables.ddl_strategy {
            Some(DdlStrategy::Vitess {
                postpones,
                prefers_instant,
            }) => Some((postpones, prefers_instant)),
            _ => None,
        };
        let table = defined_table(sql, &self.executor.state.common.lex).unwrap_or_default();
        // A plain ALTER is fine for a locked or temporary table: no other session could write to it anyway.
        if self.executor.state.pins.has_table_locks || self.is_temporary(&keyspace, &table).await? {
            let reason = "it cannot copy a temporary table, or run under LOCK TABLES";
            return vitess.map_or(Ok(None), |_| Err(refused(reason).into()));
        }
        let settings = self.alter_settings().await?;
        let text = decode(sql, &self.executor.state.charset());
        let is_copyable = settings.is_some() && text.as_bytes() == sql;
        let statement = settings.unwrap_or_default().attach(&text);
        if vitess.is_none_or(|(_, prefers_instant)| prefers_instant) {
            let planned = Migrations::of(self.executor)
                .plan(&keyspace, &statement)
                .await?;
            match planned.method() {
                Method::Online => {}
                Method::Blocking => return Err(cannot_copy(&planned.problems).into()),
                method => match self.alter_in_place(&keyspace, sql, method).await {
                    Err(Failure::Answer(error))
                        if method != Method::Direct && needs_copy(&error) => {}
                    outcome => return outcome,
                },
            }
        }
        if !is_copyable {
            let reason = "it needs a statement in UTF-8 or ASCII, and a session without SET timestamp; \
                after SET ddl_strategy = 'direct', MySQL alters the table and may block writes";
            return Err(refused(reason).into());
        }
        // Require the ddl right on the whole keyspace, not just the table, because a workflow runs with all rights.
        Migrations::of(self.executor).check_ddl_right(&keyspace)?;
        self.executor.commit_before(sql).await?;
        let (migrations, process) = (Migrations::of(self.executor), &self.executor.state.process);
        let switches = vitess.is_none_or(|(postpones, _)| !postpones);
        let (id, warnings) = migrations
            .start_workflow(keyspace.clone(), statement, switches)
            .await?;
        if vitess.is_some() {
            return Ok(Some(uuid_row(id)));
        }
        process.set_state("Copying the table in a workflow");
        let outcome = migrations.wait_for_workflow(id).await;
        process.set_state("");
        outcome?;
        announce_ddl(self.executor.worker, self.executor.shared, vec![keyspace]).await;
        Ok(Some(LocalReply::Changed(warnings)))
    }

    /// Runs a statement that is over at once, without letting other sessions wait for an open transaction. `None` if it
    /// may take long, and must wait for its locks.
    async fn alter_in_place(
        &mut self,
        keyspace: &str,
        sql: &[u8],
        method: Method,
    ) -> Result<Option<LocalReply>, Failure> {
        let (state, options) = (
            &self.executor.state,
            self.executor.state.common.lex.for_utf8(),
        );
        let text = decode(sql, &state.charset());
        let change = TableChange::parse(&text, &options).unwrap_or_default();
        // With its algorithm, the statement fails if MySQL would have to rebuild the table after all.
        let statement = match method {
            _ if change.allows_writes && !change.is_brief => return Ok(None),
            _ if text.as_bytes() != sql => sql.to_vec(),
            Method::Instant => change.qualified_statement("ALGORITHM=INSTANT").into_bytes(),
            Method::Inplace => change
                .qualified_statement("ALGORITHM=INPLACE, LOCK=NONE")
                .into_bytes(),
            _ => sql.to_vec(),
        };
        self.executor.check_syntax(sql).await?;
        self.check_replicas_agree(sql).await?;
        let reply = run_yielding(self.executor, keyspace, &statement).await?;
        Ok(Some(reply.into()))
    }

    /// Refuses a statement after which the replicas would have other values than the primary.
    async fn check_replicas_agree(&mut self, sql: &[u8]) -> Result<(), Failure> {
        for divergence in divergences(self.executor.state, sql) {
            if self.would_diverge(&divergence, sql).await? {
                return Err(divergence_error(&divergence));
            }
        }
        Ok(())
    }

    async fn would_diverge(
        &mut self,
        divergence: &Divergence,
        sql: &[u8],
    ) -> Result<bool, Failure> {
        let (worker, state) = (self.executor.worker, &self.executor.state);
        let own = state.database_name().to_owned();
        let keyspace = divergence.schema.as_ref().unwrap_or(&own).clone();
        if divergence.is_deferred || worker.topology.load().keyspace(&keyspace).is_none() {
            return Ok(divergence.is_deferred);
        }
        if let Some(query) = divergence.session_query()
            && self.own_row(query.into_bytes()).await?.is_none()
        {
            return Ok(false);
        }
        let table = defined_table(sql, &self.executor.state.common.lex).unwrap_or_default();
        if self.is_temporary(&keyspace, &table).await? {
            return Ok(false);
        }
        // A name that could not be decoded cannot be looked up.
        if divergence.table.contains(char::REPLACEMENT_CHARACTER) {
            return Ok(!divergence.is_unlikely());
        }
        // Use the session's own connection, because another one would wait for its table locks.
        let target = self.executor.state.lease_target();
        if let Some(target) = target.filter(|_| self.executor.state.pins.has_table_locks) {
            let schema = if keyspace == own {
                &*target.schema
            } else {
                keyspace.as_str()
            };
            for query in divergence.table_queries(schema) {
                if self.own_row(query.into_bytes()).await?.is_none() {
                    return Ok(false);
                }
            }
            return Ok(true);
        }
        // Commit first: the ALTER would commit too, and the check has to see the transaction's rows.
        if self.executor.state.is_in_transaction() {
            self.executor.commit_silently().await?;
        }
        let inspector = Inspector::new(self.executor.own_account(), &keyspace)?;
        inspector.would_diverge(divergence).await
    }

    async fn own_row(&mut self, sql: Vec<u8>) -> Result<Option<Row>, Failure> {
        let statement = self.executor.here(sql);
        Ok(self.executor.result_of(&statement).await?.rows.pop())
    }

    /// The session's settings for an online ALTER; `None` if a workflow cannot reproduce them. The server is asked,
    /// because the router does not track all of them or know their defaults.
    async fn alter_settings(&mut self) -> Result<Option<AlterSettings>, Failure> {
        let mut settings = AlterSettings::default();
        let items = AlterSettings::NAMES
            .map(|it| (it, settings.value(it)))
            .map(|(it, usual)| {
                format!("IF(@@{it} <=> {usual}, NULL, CAST(IFNULL(@@{it}, 'NULL') AS BINARY))")
            });
        let has_own_clock = "NULLIF(ABS(TIMESTAMPDIFF(MINUTE, NOW(), SYSDATE())), 0)";
        let sql = format!("SELECT {}, {has_own_clock} LIMIT 1", items.join(", "));
        let row = self.own_row(sql.into_bytes()).await?.unwrap_or_default();
        let mut pairs = AlterSettings::NAMES
            .into_iter()
            .chain(["timestamp"])
            .zip(row);
        let are_usable = pairs.all(|(name, value)| {
            value.is_none_or(|it| settings.set(name, &String::from_utf8_lossy(&it)).is_some())
        });
        Ok(are_usable.then_some(settings))
    }

    /// Whether `table`, given in the client's character set, names a temporary table in this session.
    async fn is_temporary(&mut self, keyspace: &str, table: &[u8]) -> Result<bool, Failure> {
        let snapshot = self.executor.worker.topology.load();
        let pins = &self.executor.state.pins;
        if snapshot.keyspace(keyspace).is_some_and(is_sharded) || !pins.state {
            return Ok(pins.temporary_table(keyspace, table).is_some());
        }
        let sql = [b"SHOW CREATE TABLE ", &qualified(keyspace, table)[..]].concat();
        let row = if_table_exists(self.own_row(sql).await)?.flatten();
        let mut definition = row.and_then(|mut it| it.pop()?).unwrap_or_default();
        // Remove zero bytes, because the session's results may be in UTF-16.
        definition.retain(|it| *it != 0);
        Ok(definition.starts_with(b"CREATE TEMPORARY"))
    }
}
