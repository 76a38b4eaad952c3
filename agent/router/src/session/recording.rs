//! A session's part in `vtctl queries record`: it hands its transactions to the recorders, or reads a recorder.

use vt_planner::vitess::Rows;
use vt_wire::command::Command;
use vt_wire::packet::join_payload;

use super::{Incoming, Session};
use crate::error::{RouterError, WorkflowError};
use crate::state::Database;

impl Session {
    /// Adds a command to the transaction that is being recorded, or begins one.
    pub(super) fn record_command(&mut self, incoming: &Incoming) {
        let has_missed_start = self.recorded.is_none() && self.state.is_in_transaction();
        // With a joiner, the command is one statement of a text that has been recorded whole.
        if has_missed_start || self.recorder.is_some() || self.client.joiner.is_some() {
            return;
        }
        let (payload, options) = (incoming.payload(), self.state.lex);
        match Command::parse(payload, self.state.capabilities) {
            Ok(Command::Query(sql)) => self.recorded.get_or_insert_default().add(sql, options),
            Ok(Command::StmtExecute { statement_id, .. }) => {
                if let Some(sql) = self.executed_text(payload, statement_id) {
                    self.recorded.get_or_insert_default().add(&sql, options);
                }
            }
            _ => {}
        }
    }

    /// The text of a prepared statement with the values of this execution.
    fn executed_text(&self, payload: &[u8], id: u32) -> Option<Vec<u8>> {
        let statement = self.state.statements.get(&id)?;
        let prepared = join_payload(&statement.prepare_wire);
        let sql = statement.over_shards.as_deref().or(prepared.get(1..))?;
        Some(self.bind(payload, id, sql).ok()?.sql)
    }

    pub(super) fn end_recorded(&mut self) {
        if !self.state.is_in_transaction()
            && let Some(recorded) = self.recorded.take()
        {
            let keyspace = self.state.database.as_ref().map(Database::name);
            self.shared
                .recorders
                .add(keyspace, &self.state.user, &recorded);
        }
    }

    /// SHOW VITRAIL RECORDING. The first one starts a recorder for the session's keyspace.
    pub(super) fn show_recording(&mut self) -> Result<Rows, RouterError> {
        let keyspace = self
            .state
            .database
            .as_ref()
            .ok_or(RouterError::NoDatabase)?;
        let user = (!self.is_administrator()).then_some(self.state.user.as_str());
        let recorder = match self.recorder.take() {
            Some(recorder) => recorder,
            None => {
                let started = self
                    .shared
                    .recorders
                    .start(self.state.id, keyspace.name(), user);
                Box::new(started.map_err(WorkflowError::TooManyRecorders)?)
            }
        };
        Ok(self.recorder.insert(recorder).read())
    }
}
