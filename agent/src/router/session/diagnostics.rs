//! Counts and warnings of a statement that ran as several: no server knows them all, so the router keeps them for the next statement.

use vt_planner::catalogue::Fact;
use vt_planner::{Kind, Lexer, Show, TokenKind};
use vt_wire::result_set::{Column, TextResult};

use super::legs::control_at;
use super::{End, Session};
use crate::router::error::RouterError;
use crate::router::executor::{Failure, Target, Worker};
use crate::router::state::State;

/// As `max_error_count` of a server: more are counted and not kept.
const CONDITIONS_MAX: usize = 1_024;

/// Level, code and message.
pub(super) type Condition = Vec<Option<Vec<u8>>>;

#[derive(Debug, Default)]
pub(super) struct Diagnostics {
    /// None: it read rows, or failed.
    pub affected_rows: Option<u64>,
    pub found_rows: Option<u64>,
    pub warnings: u16,
    pub is_error: bool,
    conditions: Vec<Condition>,
}

impl Diagnostics {
    pub fn of_warning(level: &str, error: &RouterError) -> Self {
        let mut diagnostics = Self::default();
        diagnostics.add(level, error);
        diagnostics
    }

    /// A condition of the router's own.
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
            Fact::ConnectionId | Fact::User | Fact::CurrentUser => None,
        }
    }
}

/// The warnings of the part that has just run there.
pub(super) async fn conditions(
    worker: &Worker,
    state: &mut State,
    target: Option<Target>,
) -> Result<Vec<Condition>, Failure> {
    let mut answer = Vec::new();
    control_at(worker, state, b"SHOW WARNINGS", target, &mut answer).await?;
    let result = TextResult::parse(&answer, state.shared_capabilities());
    Ok(result.map_err(RouterError::from)?.rows)
}

impl Session {
    pub(super) fn keep_diagnostics(&mut self, mut diagnostics: Diagnostics) {
        if let Some(names) = &self.legs.names {
            for field in diagnostics.conditions.iter_mut().flatten().flatten() {
                if let Some(renamed) = names.renames.apply(field) {
                    *field = renamed;
                }
            }
        }
        self.diagnostics = Some(Box::new(diagnostics));
    }

    /// Answers SHOW WARNINGS and SHOW ERRORS. Whatever else still asks about the last statement is refused.
    pub(super) async fn show_diagnostics(
        &mut self,
        kind: &Kind,
        sql: &[u8],
        sequence: u8,
    ) -> Result<(), End> {
        let (Some(kept), Kind::Show(show @ (Show::Warnings | Show::Errors))) =
            (&self.diagnostics, kind)
        else {
            return self
                .reply_error(&RouterError::DiagnosticsLost, sequence)
                .await;
        };
        let tokens: Vec<_> = Lexer::new(sql, &self.state.lex).collect();
        let has = |word: &[u8]| {
            tokens
                .iter()
                .any(|it| it.span.of(sql).eq_ignore_ascii_case(word))
        };
        let (title, count) = match show {
            Show::Errors => ("@@session.error_count", u16::from(kept.is_error)),
            _ => ("@@session.warning_count", kept.warnings),
        };
        let numbers = tokens.iter().filter(|it| it.kind == TokenKind::Number);
        let numbers: Vec<usize> = numbers
            .filter_map(|it| std::str::from_utf8(it.span.of(sql)).ok()?.parse().ok())
            .collect();
        let (offset, limit) = match numbers[..] {
            [limit, offset] if has(b"offset") => (offset, limit),
            [offset, limit] => (offset, limit),
            [limit] => (0, limit),
            _ => (0, usize::MAX),
        };
        let result = match has(b"count") {
            true => TextResult {
                columns: vec![Column::number(title.as_bytes())],
                rows: vec![vec![Some(count.to_string().into_bytes())]],
            },
            false => TextResult {
                columns: vec![
                    Column::text(b"Level"),
                    Column::number(b"Code"),
                    Column::text(b"Message"),
                ],
                rows: kept
                    .conditions
                    .iter()
                    .take(count.into())
                    .skip(offset)
                    .take(limit)
                    .cloned()
                    .collect(),
            },
        };
        self.reply_result(&result, sequence).await
    }
}
