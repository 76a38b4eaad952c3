//! Row counts and warnings of a client statement that ran as several statements. No single server has them all, so the
//! router keeps them for the next statement.

use vt_planner::metadata::Fact;
use vt_wire::result_set::TextResult;

use super::{Failure, Target, Worker, internal};
use crate::error::RouterError;
use crate::state::State;

/// Like MySQL's `max_error_count`: further conditions are counted but not stored.
const CONDITIONS_MAX: usize = 1_024;

/// One row of SHOW WARNINGS: level, code and message.
pub type Condition = Vec<Option<Vec<u8>>>;

#[derive(Debug, Default)]
pub struct Diagnostics {
    /// `None` if the statement returned rows or failed.
    pub affected_rows: Option<u64>,
    pub found_rows: Option<u64>,
    /// The rows sent to the client: fewer than `found_rows` after an OFFSET or `SQL_CALC_FOUND_ROWS`.
    pub sent_rows: u64,
    pub warnings: u16,
    pub is_error: bool,
    pub conditions: Vec<Condition>,
}

impl Diagnostics {
    pub fn of_warning(level: &str, error: &RouterError) -> Self {
        let mut diagnostics = Self::default();
        diagnostics.add(level, error);
        diagnostics
    }

    /// Adds a warning or error that the router itself raised.
    pub fn add(&mut self, level: &str, error: &RouterError) {
        let row = [
            level.to_owned(),
            error.code().to_string(),
            error.to_string(),
        ];
        self.is_error |= level == "Error";
        self.warn(1, vec![row.map(|it| Some(it.into_bytes())).to_vec()]);
    }

    pub fn warn(&mut self, count: u16, conditions: Vec<Condition>) {
        self.warnings = self.warnings.saturating_add(count);
        self.conditions.extend(conditions);
        self.conditions.truncate(CONDITIONS_MAX);
    }

    pub fn count(&self, fact: Fact) -> Option<i128> {
        match fact {
            Fact::RowCount => Some(self.affected_rows.map_or(-1, i128::from)),
            Fact::FoundRows => self.found_rows.map(i128::from),
            Fact::WarningCount => Some(self.warnings.into()),
            Fact::ErrorCount => Some(self.is_error.into()),
            Fact::ConnectionId | Fact::User | Fact::CurrentUser | Fact::Database => None,
        }
    }
}

/// Reads the warnings of the statement that has just run on `target`.
pub async fn conditions(
    worker: &Worker,
    state: &mut State,
    target: Option<Target>,
) -> Result<Vec<Condition>, Failure> {
    let answer = internal::run_at(worker, state, b"SHOW WARNINGS", target).await?;
    let result = TextResult::parse(&answer, state.shared_capabilities());
    Ok(result.map_err(RouterError::from)?.rows)
}
