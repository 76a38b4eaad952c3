//! Numbers of a sequence for rows that are inserted: taken from its table in a transaction of their own, which stays whatever becomes of the
//! statement. So numbers have gaps, and are never given twice.

mod restored;

use std::rc::Rc;
use std::time::Instant;

use vt_planner::sharding::{Catalog, Refusal, Route, quoted};
use vt_wire::ServerStatus;
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Summary;

use super::Executor;
use crate::router::backend::internal::{request, server_error};
use crate::router::backend::sink::Sink;
use crate::router::backend::{Failure, settle, single};
use crate::router::catalog::sequences::{Block, History};
use crate::router::catalog::{StatementCatalog, is_sharded};
use crate::router::error::RouterError;
use crate::router::pool::insert_id::LastInsertId;
use crate::router::pool::settings::Settings;

const NO_SUCH_TABLE: u16 = 1146;

impl Executor<'_> {
    /// The keyspace of a sequence that a vschema names without one: the only unsharded keyspace that has such a table.
    pub(super) async fn sequence_home(
        &mut self,
        catalog: &StatementCatalog,
        keyspace: &str,
        sequence: &[u8],
    ) -> Result<String, Failure> {
        let vschema = catalog
            .keyspace(Some(keyspace.as_bytes()))
            .and_then(|it| it.vschema);
        if vschema.is_none_or(|it| it.table(sequence).is_some()) {
            return Ok(keyspace.to_owned());
        }
        if let Some(home) = self.worker.catalog.sequence_homes.borrow().get(sequence) {
            return Ok(home.clone());
        }
        let unclear = || {
            let name = String::from_utf8_lossy(sequence);
            RouterError::OverShards(Refusal::Construct(format!(
                "sequence {name}, whose keyspace is not clear; write KEYSPACE.{name} in the vschema"
            )))
        };
        let mut home = None;
        for route in self
            .worker
            .topology
            .load()
            .keyspaces
            .iter()
            .filter(|it| !is_sharded(it))
        {
            match self.cache_of(route.name.as_str(), sequence).await {
                Ok(_) if home.is_none() => home = Some(route.name.to_string()),
                Err(Failure::Answer(error)) if error.code() == NO_SUCH_TABLE => {}
                // A second one, or one that this user may not see, could give the same numbers.
                _ => return Err(unclear().into()),
            }
        }
        let home = home.ok_or_else(unclear)?;
        self.worker
            .catalog
            .sequence_homes
            .borrow_mut()
            .insert(sequence.to_vec(), home.clone());
        Ok(home)
    }

    /// The first of so many numbers.
    pub(super) async fn numbers(
        &mut self,
        keyspace: &str,
        sequence: &[u8],
        count: u64,
    ) -> Result<u64, Failure> {
        let name = (keyspace.to_owned(), sequence.to_vec());
        loop {
            let history = History::of(&self.worker.topology.load(), keyspace);
            let known = self.worker.catalog.sequences.borrow().get(&name).copied();
            let mut block = match known {
                Some(block) => block,
                None => Block::new(self.cache_of(keyspace, sequence).await?),
            };
            if block.history != history {
                // The table may not know any more that these numbers were taken.
                block.next = block.end;
                if history.restores > 0 && history.restores != block.history.restores {
                    Box::pin(self.raise(keyspace, sequence)).await?;
                }
                block.history = history;
            }
            let first = match block.give(count) {
                Some(first) => first,
                None => {
                    let wanted = block.wanted(count, Instant::now());
                    let first = self.take_numbers(keyspace, sequence, wanted).await?;
                    let now = History::of(&self.worker.topology.load(), keyspace);
                    if now.restores != history.restores {
                        // The UPDATE has waited through a restore, so the sequence is not raised yet.
                        continue;
                    }
                    (block.next, block.end) = (first + count, first + wanted);
                    first
                }
            };
            let sequences = &self.worker.catalog.sequences;
            sequences.borrow_mut().insert(name, block);
            return Ok(first);
        }
    }

    /// Takes so many numbers from the table, and returns the first.
    async fn take_numbers(
        &mut self,
        keyspace: &str,
        sequence: &[u8],
        wanted: u64,
    ) -> Result<u64, Failure> {
        let taken = format!(" SET next_id = LAST_INSERT_ID(next_id) + {wanted} WHERE id = 0");
        let (summary, _) = self.apart(&update(keyspace, sequence, &taken)).await?;
        if summary.affected_rows == 0 {
            return Err(no_row(keyspace, sequence).into());
        }
        Ok(summary.last_insert_id)
    }

    /// Moves the sequence above every number that a row has.
    async fn raise(&mut self, keyspace: &str, sequence: &[u8]) -> Result<(), Failure> {
        let largest = self.largest_in_use(keyspace, sequence).await?;
        if largest == 0 {
            return Ok(());
        }
        let above = format!(" SET next_id = {largest} + 1 WHERE id = 0 AND next_id <= {largest}");
        let (summary, _) = self.apart(&update(keyspace, sequence, &above)).await?;
        if summary.affected_rows > 0 {
            let sequence = String::from_utf8_lossy(sequence);
            tracing::warn!(keyspace, %sequence, largest, "a restored sequence is raised above the numbers in use");
        }
        Ok(())
    }

    async fn cache_of(&mut self, keyspace: &str, sequence: &[u8]) -> Result<u64, Failure> {
        let table = [&quoted(keyspace.as_bytes())[..], b".", &quoted(sequence)].concat();
        let sql = [b"SELECT cache FROM ", &table[..], b" WHERE id = 0 LIMIT 1"].concat();
        let (_, answer) = self.apart(&sql).await?;
        let capabilities = self.state.shared_capabilities();
        let result = TextResult::parse(&answer, capabilities).map_err(RouterError::from)?;
        let value = result
            .rows
            .into_iter()
            .next()
            .and_then(|row| row.into_iter().next());
        let value = value.ok_or_else(|| no_row(keyspace, sequence))?;
        let digits = String::from_utf8(value.unwrap_or_default()).unwrap_or_default();
        Ok(digits.parse().unwrap_or(1))
    }

    /// Carries a statement out on a connection that has nothing to do with the session's transaction.
    async fn apart(&mut self, sql: &[u8]) -> Result<(Summary, Vec<u8>), Failure> {
        // The statement's own transaction must not draw this one in.
        let is_implicit = self.transaction.set_implicit(false);
        let plan = self.plan_inner(sql).await;
        self.transaction.set_implicit(is_implicit);
        let text = match plan?.route {
            Route::Anywhere => self.statement_at(None, sql.to_vec())?,
            Route::One(part) => self.statement_of(part)?,
            _ => return Err(Refusal::Confused.into()),
        };
        let mut state = self.state.fork();
        state.insert_id = LastInsertId::new(0);
        // Whatever the session does with its own transactions, this one ends with the statement.
        let mut settings = Settings::clone(&state.settings);
        settings.remove(&b"autocommit"[..]);
        state.settings = Rc::new(settings);
        state.status = state.status.with(ServerStatus::AUTOCOMMIT);
        let mut request = request(&text.sql, &state)?;
        request.target = text.target;
        let mut answer = Vec::new();
        let mut sink = Sink::Kept(&mut answer);
        let result = single::run(self.worker, &mut state, &mut sink, &mut request).await;
        settle::release(self.worker, &mut state);
        let summary = result?;
        match summary.error {
            Some(code) => Err(server_error(&answer, code).into()),
            None => Ok((summary, answer)),
        }
    }
}

fn update(keyspace: &str, sequence: &[u8], rest: &str) -> Vec<u8> {
    let table = [&quoted(keyspace.as_bytes())[..], b".", &quoted(sequence)].concat();
    [b"UPDATE ", &table[..], rest.as_bytes()].concat()
}

fn no_row(keyspace: &str, sequence: &[u8]) -> RouterError {
    let sequence = String::from_utf8_lossy(sequence);
    RouterError::OverShards(Refusal::Construct(format!(
        "a sequence without its row; add it: INSERT INTO {keyspace}.{sequence} (id, next_id, cache) VALUES (0, 1, 100)"
    )))
}
