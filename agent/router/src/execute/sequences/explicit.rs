//! Sequence tables as in Vitess, which a vschema names. They are read and changed with the user's own account.

use std::rc::Rc;

use vt_planner::sharding::{Catalog, Refusal, Route, Sequence, SequenceKind};
use vt_sql::splice::qualified;
use vt_wire::ServerStatus;
use vt_wire::error_code::NO_SUCH_TABLE;
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Summary;

use super::Sequences;
use crate::backend::Failure;
use crate::backend::internal::{request, run_once};
use crate::backend::own_account::if_table_exists;
use crate::catalog::is_sharded;
use crate::error::RouterError;
use crate::pool::insert_id::LastInsertId;
use crate::pool::settings::Settings;

const OUT_OF_RANGE: u16 = 1264;

impl Sequences<'_, '_> {
    /// Fills in the keyspace that holds the sequence's table.
    pub(super) async fn resolve_sequence(
        &mut self,
        sequence: &Sequence,
    ) -> Result<Sequence, Failure> {
        let mut resolved = sequence.clone();
        if sequence.kind == SequenceKind::Explicit {
            resolved.keyspace =
                Box::pin(self.sequence_home(&sequence.keyspace, &sequence.table)).await?;
        }
        Ok(resolved)
    }

    /// The keyspace of a sequence that a vschema names without one: the only unsharded keyspace that has such a table.
    async fn sequence_home(&mut self, keyspace: &str, sequence: &[u8]) -> Result<String, Failure> {
        let catalog =
            self.worker
                .catalog
                .for_statement(&self.worker.topology.load(), Some(keyspace), &[]);
        let vschema = catalog.keyspace(None).and_then(|it| it.vschema);
        if vschema.is_none_or(|it| it.table(sequence).is_some()) {
            return Ok(keyspace.to_owned());
        }
        if let Some(home) = self.worker.catalog.sequence_homes.borrow().get(sequence) {
            return Ok(home.clone());
        }
        let unclear = || {
            let name = String::from_utf8_lossy(sequence);
            RouterError::construct(format!(
                "sequence {name}, whose keyspace cannot be determined; write KEYSPACE.{name} in the vschema"
            ))
        };
        let mut home = None;
        let snapshot = self.worker.topology.load();
        for route in snapshot.keyspaces.iter().filter(|it| !is_sharded(it)) {
            match self.cache_of(route.name.as_str(), sequence).await {
                Ok(_) if home.is_none() => home = Some(route.name.to_string()),
                Err(Failure::Answer(error)) if error.code() == NO_SUCH_TABLE => {}
                // If several keyspaces have the sequence table, or may have it unseen by this user, ids could repeat.
                _ => return Err(unclear().into()),
            }
        }
        let home = home.ok_or_else(unclear)?;
        let homes = &self.worker.catalog.sequence_homes;
        homes.borrow_mut().insert(sequence.to_vec(), home.clone());
        Ok(home)
    }

    /// Reserves `wanted` ids from the sequence table, and returns the first.
    pub(super) async fn take_explicit(
        &mut self,
        sequence: &Sequence,
        wanted: u64,
    ) -> Result<u64, Failure> {
        let taken = format!(" SET next_id = LAST_INSERT_ID(next_id) + {wanted} WHERE id = 0");
        let (summary, _) = self.apart(&update(sequence, &taken)).await?;
        if summary.affected_rows == 0 {
            return Err(no_row(&sequence.keyspace, &sequence.table).into());
        }
        Ok(summary.last_insert_id)
    }

    /// Raises the sequence to at least `next`, and returns its earlier value. It need not exist yet while rows are being
    /// loaded.
    pub(super) async fn raise_explicit(
        &mut self,
        sequence: &Sequence,
        next: u64,
    ) -> Result<u64, Failure> {
        let raised =
            format!(" SET next_id = GREATEST(LAST_INSERT_ID(next_id), {next}) WHERE id = 0");
        match if_table_exists(self.apart(&update(sequence, &raised)).await) {
            Ok(done) => Ok(done.map_or(0, |it| it.0.last_insert_id)),
            // The id is out of the sequence's range, so it can never be generated.
            Err(Failure::Answer(error)) if error.code() == OUT_OF_RANGE => Ok(next),
            Err(failure) => Err(failure),
        }
    }

    /// Raises a restored sequence above every id that is in use.
    pub(super) async fn raise_restored(&mut self, sequence: &Sequence) -> Result<(), Failure> {
        let keyspace = sequence.keyspace.as_str();
        let largest = self.largest_in_use(keyspace, &sequence.table).await?;
        if largest > 0
            && self
                .raise_explicit(sequence, largest.saturating_add(1))
                .await?
                <= largest
        {
            let sequence = String::from_utf8_lossy(&sequence.table);
            tracing::warn!(keyspace, %sequence, largest, "raising a restored sequence above the ids in use");
        }
        Ok(())
    }

    pub(super) async fn cache_of(
        &mut self,
        keyspace: &str,
        sequence: &[u8],
    ) -> Result<u64, Failure> {
        let table = qualified(keyspace, sequence);
        let sql = [b"SELECT cache FROM ", &table[..], b" WHERE id = 0 LIMIT 1"].concat();
        let (_, answer) = self.apart(&sql).await?;
        let capabilities = self.executor.state.shared_capabilities();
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

    /// Runs a statement on a separate connection, outside the session's transaction.
    async fn apart(&mut self, sql: &[u8]) -> Result<(Summary, Vec<u8>), Failure> {
        // Keep this statement out of the implicit transaction of the client's statement.
        let is_implicit = self.executor.transaction.set_implicit(false);
        let plan = Box::pin(self.executor.plan_inner(sql)).await;
        self.executor.transaction.set_implicit(is_implicit);
        let text = match plan?.route {
            Route::Anywhere => self.executor.statement_at(None, sql.to_vec())?,
            Route::One(part) => self.executor.statement_of(part)?,
            _ => return Err(Refusal::Confused.into()),
        };
        let mut state = self.executor.state.fork();
        state.common.insert_id = LastInsertId::new(0);
        // Force autocommit, whatever the session's own setting is.
        let mut settings = Settings::clone(&state.common.settings);
        settings.remove(&b"autocommit"[..]);
        state.common.settings = Rc::new(settings);
        state.status = state.status.with(ServerStatus::AUTOCOMMIT);
        let mut request = request(&text.sql, &state)?;
        request.target = text.target;
        run_once(self.worker.side(), &mut state, &mut request).await
    }
}

fn update(sequence: &Sequence, rest: &str) -> Vec<u8> {
    let table = qualified(&sequence.keyspace, &sequence.table);
    [b"UPDATE ", &table[..], rest.as_bytes()].concat()
}

fn no_row(keyspace: &str, sequence: &[u8]) -> RouterError {
    let sequence = String::from_utf8_lossy(sequence);
    RouterError::construct(format!(
        "a sequence without its row; add it: INSERT INTO {keyspace}.{sequence} (id, next_id, cache) VALUES (0, 1, 100)"
    ))
}
