//! Runs DDL in its shards: first in one, whose error means that nothing has changed, then on all replica sets at once.

use std::cell::{Cell, RefCell};

use vt_interpreter::Changes;
use vt_wire::error_code::ErrorCode;
use vt_wire::packet::HEADER_LENGTH;
use vt_wire::response::ErrPacket;
use vt_wire::scanner::Summary;

use super::{Ddl, DdlRun, Defined};
use crate::backend::sink::Sink;
use crate::backend::{Failure, Request, settle, single};
use crate::error::RouterError;
use crate::execute::ServerStatement;
use crate::observe::metrics::QueryKind;
use crate::transaction::together::finish;

/// What one shard answered.
type Outcome = Result<(Summary, Vec<u8>), Failure>;

impl DdlRun<'_, '_> {
    /// Runs the DDL in the shards with these indexes. The first shard of the keyspace, from which the planner reads the
    /// columns, stays the first or the last.
    pub(super) async fn define_in(&mut self, order: Vec<usize>) -> Result<Defined, Failure> {
        let (ddl, mut defined, mut known) = (self.ddl, None, None);
        let mut count = ddl.statements.len() - order.len();
        let mut changed = ddl.tables.iter().flat_map(|it| &it.changes.tables);
        let is_copied = changed.any(|it| ddl.copied.contains(it));
        let swaps_rows = ddl.tables.iter().any(|it| it.changes.swaps_rows());
        let (mut affected_rows, mut left) = (0, &order[..]);
        while let Some(&first) = left.first() {
            let together = match defined {
                Some(_) if ddl.patience.is_none() && !swaps_rows => {
                    left.iter().take_while(|it| **it != 0).count().max(1)
                }
                _ => 1,
            };
            let mut failed = None;
            for outcome in self.run_in(&left[..together]).await? {
                let (summary, answer) = outcome?;
                match summary.error {
                    Some(code) if ddl.done.contains(&code) => known = known.or(Some(answer)),
                    Some(code) => failed = failed.or(Some((code, answer))),
                    None if defined.is_some() => {
                        count += 1;
                        affected_rows += if is_copied { 0 } else { summary.affected_rows };
                    }
                    None => {
                        (count, affected_rows) = (count + 1, summary.affected_rows);
                        let changes = self
                            .warnings_of(&ddl.statements[first], summary.warnings)
                            .await?;
                        let changes = Some(changes);
                        defined = Some(Defined { answer, changes });
                    }
                }
            }
            if failed.is_some() && swaps_rows {
                count -= self.swap_back(&order[..order.len() - left.len()]).await?;
            }
            match failed {
                None => left = &left[together..],
                Some((_, answer)) if count == 0 => {
                    return Ok(Defined {
                        answer,
                        changes: None,
                    });
                }
                Some((code, answer)) => return Err(partly(&answer, code, count, ddl).into()),
            }
        }
        if let Some(changes) = defined.as_mut().and_then(|it| it.changes.as_mut()) {
            changes.affected_rows = affected_rows;
        }
        Ok(defined.unwrap_or(Defined {
            answer: known.unwrap_or_default(),
            changes: None,
        }))
    }

    /// Runs EXCHANGE PARTITION once more in these shards. Returns in how many that has succeeded.
    async fn swap_back(&mut self, shards: &[usize]) -> Result<usize, Failure> {
        let outcomes = self.run_in(shards).await?;
        Ok(outcomes
            .iter()
            .flatten()
            .filter(|it| it.0.error.is_none())
            .count())
    }

    /// Runs the DDL in these shards, one at a time on each replica set. After a failure, no further shard begins.
    async fn run_in(&mut self, shards: &[usize]) -> Result<Vec<Outcome>, Failure> {
        let (ddl, executor) = (self.ddl, &mut *self.executor);
        let has_failed = |outcome: &Outcome| {
            let error = outcome.as_ref().map(|it| it.0.error);
            !error.is_ok_and(|it| it.is_none_or(|code| ddl.done.contains(&code)))
        };
        let set_of = |it: &usize| {
            ddl.statements[*it]
                .target
                .as_ref()
                .map(|it| &it.replica_set)
        };
        let mut by_set = shards.to_vec();
        by_set.sort_by_key(set_of);
        let by_set = Vec::from_iter(by_set.chunk_by(|one, other| set_of(one) == set_of(other)));
        // Other connections would lack the session's table locks, and wait for them.
        if by_set.len() < 2
            || executor.state.is_bound()
            || executor.transaction.has_open_part(executor.state)
        {
            let mut outcomes = Vec::new();
            for shard in shards {
                let statement = &ddl.statements[*shard];
                outcomes.push(match ddl.patience {
                    Some(patience) => patience.ask(executor, statement).await,
                    None => executor.ask(statement).await,
                });
                if outcomes.last().is_some_and(has_failed) {
                    break;
                }
            }
            return Ok(outcomes);
        }
        let request = |it: &usize| executor.request_for(&ddl.statements[*it]);
        let lanes = by_set
            .into_iter()
            .map(|it| it.iter().map(request).collect());
        let lanes: Vec<Vec<Request>> = lanes.collect::<Result<_, RouterError>>()?;
        let (worker, outcomes, is_over) =
            (executor.worker, RefCell::new(Vec::new()), Cell::new(false));
        let lane = async |requests: Vec<Request>| {
            let mut state = executor.state.fork();
            for mut request in requests.into_iter().take_while(|_| !is_over.get()) {
                worker.metrics.count_query(QueryKind::write);
                let mut answer = Vec::new();
                let summary = single::run(
                    worker,
                    &mut state,
                    &mut Sink::Kept(&mut answer),
                    &mut request,
                )
                .await;
                let outcome = summary.map(|it| (it, answer));
                is_over.set(is_over.get() || has_failed(&outcome));
                outcomes.borrow_mut().push(outcome);
            }
            settle::release(worker, &mut state);
        };
        finish(
            lanes.into_iter().map(|it| Box::pin(lane(it))).collect(),
            false,
        )
        .await;
        // The connection that the session used last no longer knows its row counts.
        executor.state.answered += 1;
        Ok(outcomes.into_inner())
    }

    async fn warnings_of(
        &mut self,
        statement: &ServerStatement,
        count: u16,
    ) -> Result<Changes, Failure> {
        if count == 0 {
            return Ok(Changes::default());
        }
        let show = ServerStatement {
            target: statement.target.clone(),
            sql: b"SHOW WARNINGS".to_vec(),
        };
        Ok(Changes::of_warnings(
            self.executor.result_of(&show).await?.rows,
        ))
    }
}

/// The error for DDL that failed partway: how many shards have applied it, and the server's own error.
fn partly(answer: &[u8], code: ErrorCode, count: usize, ddl: &Ddl) -> RouterError {
    let payload = answer.get(HEADER_LENGTH..).unwrap_or_default();
    let error = ErrPacket::parse(payload);
    let message = error.as_ref().map_or_else(
        |_| format!("error {code}"),
        |error| String::from_utf8_lossy(error.message).into_owned(),
    );
    let renamed = ddl.names.renames.apply(message.as_bytes());
    let message = renamed.map_or(message, |it| String::from_utf8_lossy(&it).into_owned());
    let all = ddl.statements.len();
    RouterError::OfServer {
        code,
        sql_state: error.map_or(*b"HY000", |error| error.sql_state),
        message: format!(
            "{message} (done in {count} of {all} shards; send it again to finish the others)"
        ),
    }
}
