//! A session's part in `vtctl queries record`: it passes on its transactions, or reads the recorded ones.

use vt_planner::vitess::Rows;
use vt_wire::command::Command;
use vt_wire::error_code::{ErrorCode, NOT_SUPPORTED_YET, SYNTAX_ERROR};

use crate::Shared;
use crate::error::{RouterError, WorkflowError};
use crate::observe::recorder::{Recorded, Recorder};
use crate::rewrite::parameters::bind;
use crate::state::{Database, State};

#[derive(Default)]
pub struct Recording {
    /// The statements of the open transaction, collected while any session has a recorder.
    recorded: Option<Box<Recorded>>,
    recorder: Option<Box<Recorder>>,
}

impl Recording {
    /// Adds a command to the transaction that is being recorded, or begins one.
    pub fn add_command(&mut self, state: &State, payload: &[u8]) {
        let has_missed_start = self.recorded.is_none() && state.is_in_transaction();
        if has_missed_start || self.recorder.is_some() {
            return;
        }
        let options = state.common.lex;
        let mut add = |sql: &[u8]| self.recorded.get_or_insert_default().add(sql, options);
        match Command::parse(payload, state.common.capabilities) {
            Ok(Command::Query(sql)) => add(sql),
            Ok(Command::StmtExecute { statement_id, .. }) => {
                if let Some(statement) = state.statements.get(&statement_id)
                    && let Ok(bound) = bind(state, payload, statement_id, &statement.text())
                {
                    add(&bound.sql);
                }
            }
            _ => {}
        }
    }

    pub fn end_command(&mut self, shared: &Shared, state: &State, error: Option<ErrorCode>) {
        // A statement that MySQL or the router cannot take today loses nothing by sharding.
        if let Some(recorded) = self
            .recorded
            .as_mut()
            .filter(|_| matches!(error, Some(SYNTAX_ERROR | NOT_SUPPORTED_YET)))
        {
            recorded.drop_last();
        }
        if let Some(recorded) = self.recorded.take_if(|_| !state.is_in_transaction())
            && !recorded.is_blank()
        {
            let keyspace = state.database().map(Database::name);
            shared.recorders.add(keyspace, &state.user, &recorded);
        }
    }

    /// SHOW VITRAIL RECORDING. The first one starts a recorder for the session's keyspace.
    pub(super) fn show(&mut self, shared: &Shared, state: &State) -> Result<Rows, RouterError> {
        let keyspace = state.database().ok_or(RouterError::NoDatabase)?;
        let user = (!state.is_administrator()).then_some(state.user.as_str());
        let recorder = match self.recorder.take() {
            Some(recorder) => recorder,
            None => {
                let started = shared.recorders.start(state.id, keyspace.name(), user);
                Box::new(started.map_err(WorkflowError::TooManyRecorders)?)
            }
        };
        Ok(self.recorder.insert(recorder).read())
    }
}
