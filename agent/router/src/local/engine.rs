//! The warning for a CREATE or ALTER TABLE that asked for MyISAM and ran with InnoDB.

use super::LocalReply;
use crate::backend::diagnostics::{Diagnostics, conditions};
use crate::backend::{Failure, Request};
use crate::error::RouterError;
use crate::execute::Executor;
use crate::observe::metrics::QueryKind;

/// MySQL's ER_WARN_USING_OTHER_HANDLER.
const OTHER_ENGINE: u16 = 1266;

/// Runs the statement, and counts the warning in its OK packet.
pub async fn run_as_innodb(
    executor: &mut Executor<'_>,
    request: &mut Request,
    kind: QueryKind,
) -> Result<LocalReply, Failure> {
    let (summary, answer) = executor.run_kept(request, kind).await?;
    if summary.error.is_some() {
        return Ok(LocalReply::Packets(answer));
    }
    warn_of_engine(executor).await;
    Ok(LocalReply::Counted {
        affected_rows: summary.affected_rows,
        warnings: summary.warnings.saturating_add(1),
    })
}

/// Keeps the warning for SHOW WARNINGS, after those of the server. A statement that failed gets none.
pub async fn warn_of_engine(executor: &mut Executor<'_>) {
    let kept = executor.context.diagnostics.as_ref();
    if kept.is_some_and(|it| it.is_error) {
        return;
    }
    let mut diagnostics = Diagnostics::default();
    if executor.state.pins.diagnostics {
        let target = executor.transaction.last_target();
        // The statement has already run, so ignore errors: a broken connection only loses the server's warnings.
        let rows = conditions(executor.worker, executor.state, target).await;
        let rows = rows.unwrap_or_default();
        let mut levels = rows.iter().filter_map(|row| row.first()?.as_deref());
        if levels.any(|level| level == b"Error") {
            return;
        }
        diagnostics.warn(u16::try_from(rows.len()).unwrap_or(u16::MAX), rows);
    }
    let message = "vitrail: using storage engine InnoDB in place of MyISAM, whose rows would be missing from clones and backups";
    let warning = RouterError::of_server(OTHER_ENGINE, b"HY000", message);
    diagnostics.add("Warning", &warning);
    executor.context.keep_diagnostics(diagnostics);
}
