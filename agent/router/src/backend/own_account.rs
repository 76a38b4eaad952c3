//! Statements that the router runs with its own account, each in a separate transaction: for sequences, and for checks
//! of tables.

use std::rc::Rc;
use std::sync::Arc;

use vt_interpreter::Row;
use vt_planner::sharding::Part;
use vt_sql::Traits;
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Summary;
use vt_wire::{Capabilities, collation};

use super::internal::{request, server_error};
use super::sink::Sink;
use super::{Failure, Target, Worker, settle, single};
use crate::error::RouterError;
use crate::observe::processlist::Process;
use crate::state::State;

#[derive(Clone, Copy)]
pub struct OwnAccount<'a> {
    pub worker: &'a Worker,
    /// KILL of this process ends the statement.
    pub process: &'a Arc<Process>,
}

impl OwnAccount<'_> {
    /// A session without a user logs in with the router's account.
    #[must_use]
    pub fn session(self) -> State {
        let mut state = State::beside(self.process.id.into(), self.process);
        state.capabilities = Capabilities::PROTOCOL_41;
        state.set_collation(collation::OF_SERVER);
        state
    }

    pub async fn rows(self, part: &Part) -> Result<Vec<Row>, Failure> {
        let (_, answer) = self.run(part).await?;
        let result = TextResult::parse(&answer, Capabilities::PROTOCOL_41);
        Ok(result.map_err(RouterError::from)?.rows)
    }

    /// A server's error is a failure.
    pub async fn run(self, part: &Part) -> Result<(Summary, Vec<u8>), Failure> {
        let replica_set = self.worker.catalog.set(part.set);
        let target = Target {
            replica_set: replica_set.ok_or(RouterError::NoKeyspace)?,
            schema: part.schema.as_str().into(),
        };
        let mut state = self.session();
        // By default, a server shows AUTO_INCREMENT counters that are up to a day old.
        state.settings =
            Rc::new([(b"information_schema_stats_expiry".to_vec(), b"0".to_vec())].into());
        let mut request = request(&part.text.bytes, &state)?;
        // Nothing stays on the connection that the next statement would have to remove.
        (request.traits, request.keeps_insert_id) = (Traits::NONE, true);
        request.target = Some(target);
        let (worker, mut answer) = (self.worker.side(), Vec::new());
        let result = Box::pin(single::run(
            worker,
            &mut state,
            &mut Sink::Kept(&mut answer),
            &mut request,
        ))
        .await;
        settle::release(worker, &mut state);
        let summary = result?;
        match summary.error {
            Some(code) => Err(server_error(&answer, code).into()),
            None => Ok((summary, answer)),
        }
    }
}

/// None: the server says that there is no such table.
pub fn if_table_exists<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    /// MySQL's ER_BAD_DB_ERROR and ER_NO_SUCH_TABLE.
    const MISSING: [u16; 2] = [1049, 1146];
    match result {
        Err(Failure::Answer(error)) if MISSING.contains(&error.code()) => Ok(None),
        other => other.map(Some),
    }
}

/// A field that holds a whole number.
pub fn number(field: Option<&Option<Vec<u8>>>) -> Option<u64> {
    std::str::from_utf8(field?.as_deref()?).ok()?.parse().ok()
}
