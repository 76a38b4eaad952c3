//! Runs the [`Trial`] of an ALTER TABLE in each shard that has rows, on connections of its own.

use vt_planner::ddl::{TRIAL_TABLE, TableFacts, Trial, UnplacedRows};
use vt_planner::sharding::{Refusal, Shard};
use vt_sql::splice::qualified;

use super::DdlRun;
use crate::backend::internal::{self, server_error};
use crate::backend::sink::Sink;
use crate::backend::{Failure, Target, Worker, settle, single};
use crate::error::RouterError;
use crate::execute::{DUPLICATE_ENTRY, ServerStatement};
use crate::state::State;

/// The copy has no room, which says nothing about the ALTER.
const TABLE_FULL: u16 = 1114;
/// MySQL's errors for NULL in a column that becomes NOT NULL, with a copy and in place.
const TRUNCATED: u16 = 1265;
const INVALID_NULL: u16 = 1138;

struct TrialConnection<'a> {
    worker: &'a Worker,
    state: State,
    target: Target,
}

impl TrialConnection<'_> {
    /// Returns the server's error, if it answers with one.
    async fn run(&mut self, sql: &[u8]) -> Result<Option<RouterError>, Failure> {
        let (mut request, mut answer) = (internal::request(sql, &self.state)?, Vec::new());
        request.target = Some(self.target.clone());
        let sink = &mut Sink::Kept(&mut answer);
        let summary = single::run(self.worker, &mut self.state, sink, &mut request).await?;
        Ok(summary.error.map(|code| server_error(&answer, code)))
    }
}

impl DdlRun<'_, '_> {
    /// The last value of the query's last row. `None` if it has no rows.
    async fn value_in(
        &mut self,
        shard: &Shard,
        sql: Vec<u8>,
    ) -> Result<Option<Option<Vec<u8>>>, Failure> {
        let target = Some(self.executor.worker.catalog.target(shard)?);
        let query = ServerStatement { target, sql };
        let row = self.executor.result_of(&query).await?.rows.pop();
        Ok(row.and_then(|mut it| it.pop()))
    }

    async fn definition_in(
        &mut self,
        shard: &Shard,
        facts: &TableFacts,
    ) -> Result<Vec<u8>, Failure> {
        let table = qualified(&shard.schema, &facts.name);
        let sql = [b"SHOW CREATE TABLE ", &table[..]].concat();
        Ok(self
            .value_in(shard, sql)
            .await?
            .flatten()
            .unwrap_or_default())
    }

    /// The position of the first of these shards with a row that seems to fit none of the new partitions.
    pub(super) async fn find_unplaced_row(
        &mut self,
        facts: &TableFacts,
        shards: &[&Shard],
    ) -> Result<Option<usize>, Failure> {
        let (sql, options) = (&self.ddl.statements[0].sql, self.executor.state.common.lex);
        if !UnplacedRows::are_possible(sql, &options) {
            return Ok(None);
        }
        for (at, shard) in shards.iter().enumerate() {
            let definition = self.definition_in(shard, facts).await?;
            let Some(rows) = UnplacedRows::of(sql, &definition, &options) else {
                continue;
            };
            if rows.are_unknown {
                return Err(Refusal::Definition(format!(
                    "this ALTER could stop halfway, at a row of {} that fits no partition once its column is changed; \
                     change the column and the partitions in two statements",
                    facts.name()
                ))
                .into());
            }
            match self
                .value_in(shard, rows.query(&shard.schema, &facts.name))
                .await
            {
                Ok(Some(_)) => return Ok(Some(at)),
                // A mistake in the statement is left to the ALTER itself.
                Ok(None) | Err(Failure::Answer(RouterError::OfServer { .. })) => {}
                Err(other) => return Err(other),
            }
        }
        Ok(None)
    }

    /// Fails with MySQL's error if a row of one of these shards does not fit the new definition.
    pub(super) async fn try_alter(
        &mut self,
        trial: &Trial,
        facts: &TableFacts,
        shards: impl Iterator<Item = &Shard>,
    ) -> Result<(), Failure> {
        // Another connection would wait for the session's own table locks.
        if self.executor.state.pins.has_table_locks {
            return Ok(());
        }
        for shard in shards {
            let worker = self.executor.worker;
            let mut connection = TrialConnection {
                worker,
                state: self.executor.state.fork(),
                target: worker.catalog.target(shard)?,
            };
            // The ids that the copy stores must not reach the session.
            connection.state.common.insert_id = Default::default();
            let tried = self.try_in(&mut connection, trial, facts, shard).await;
            settle::release(worker, &mut connection.state);
            self.executor.state.check_interrupt()?;
            if let Some(RouterError::OfServer {
                code,
                sql_state,
                message,
            }) = tried?
            {
                let renamed = self.ddl.names.renames.apply(message.as_bytes());
                let message =
                    renamed.map_or(message, |it| String::from_utf8_lossy(&it).into_owned());
                let message = message.replace(TRIAL_TABLE, &facts.name());
                return Err(RouterError::OfServer {
                    code,
                    sql_state,
                    message,
                }
                .into());
            }
        }
        Ok(())
    }

    /// The error that the shard's rows cause. Other errors are left to the ALTER itself.
    async fn try_in(
        &mut self,
        connection: &mut TrialConnection<'_>,
        trial: &Trial,
        facts: &TableFacts,
        shard: &Shard,
    ) -> Result<Option<RouterError>, Failure> {
        let definition = self.definition_in(shard, facts).await?;
        let options = &self.executor.state.common.lex;
        let statements = trial.statements((&definition, options), &shard.schema, facts);
        // At this level the copy locks no rows.
        let level = b"SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";
        for sql in [&level[..], &statements.create, &statements.fill] {
            if connection.run(sql).await?.is_some() {
                return Ok(None);
            }
        }
        let error = connection.run(&statements.alter).await?;
        let error = match error.as_ref().map(RouterError::code) {
            None | Some(TABLE_FULL) => return Ok(None),
            Some(TRUNCATED) if statements.has_fulltext_index => error,
            Some(TRUNCATED) if trial.is_in_place => Some(RouterError::of_server(
                INVALID_NULL,
                b"22004",
                "Invalid use of NULL value".to_owned(),
            )),
            Some(code) if trial.is_in_place && ![DUPLICATE_ENTRY, INVALID_NULL].contains(&code) => {
                return Ok(None);
            }
            Some(_) => error,
        };
        connection.run(&statements.empty).await?;
        let without_rows = connection.run(&statements.alter).await?;
        Ok(error.filter(|_| without_rows.is_none()))
    }
}
