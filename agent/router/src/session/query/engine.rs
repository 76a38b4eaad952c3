//! The warning for a CREATE or ALTER TABLE that asked for MyISAM and ran with InnoDB.

use vt_wire::response::{OK_BYTE, OkPacket};

use crate::backend::Request;
use crate::backend::diagnostics::{Diagnostics, conditions};
use crate::backend::sink::Goal;
use crate::error::RouterError;
use crate::observe::metrics::QueryKind;
use crate::session::{End, Session};

/// MySQL's ER_WARN_USING_OTHER_HANDLER.
const OTHER_ENGINE: u16 = 1266;

impl Session {
    /// Runs the statement, and counts the warning in its OK packet.
    pub(super) async fn run_as_innodb(
        &mut self,
        mut request: Request,
        sequence: u8,
        kind: QueryKind,
    ) -> Result<(), End> {
        if self.transaction.is_distributed() {
            // Its implicit commit concerns several replica sets.
            self.carry_out(request, sequence, kind).await?;
            self.warn_of_engine().await;
            return Ok(());
        }
        let mut answer = Vec::new();
        let result = self
            .executor()
            .run(&mut request, kind, Goal::Kept(&mut answer))
            .await;
        let summary = match result {
            Ok(summary) if summary.error.is_some() => return Ok(self.write(&answer).await?),
            Ok(summary) => summary,
            Err(failure) => return self.answer_failure(failure, sequence).await,
        };
        self.warn_of_engine().await;
        let ok = OkPacket {
            affected_rows: summary.affected_rows,
            status: self.state.status,
            warnings: summary.warnings.saturating_add(1),
            ..OkPacket::default()
        };
        let mut payload = Vec::new();
        ok.put(&mut payload, OK_BYTE, self.state.capabilities);
        self.send(&payload, sequence).await
    }

    /// Keeps the warning for SHOW WARNINGS, after those of the server. A statement that failed gets none.
    pub(in crate::session) async fn warn_of_engine(&mut self) {
        if self
            .context
            .diagnostics
            .as_ref()
            .is_some_and(|it| it.is_error)
        {
            return;
        }
        let mut diagnostics = Diagnostics::default();
        if self.state.pins.diagnostics {
            let target = self.transaction.last_target();
            // The statement has run: a connection that breaks now only loses the server's warnings.
            let rows = conditions(&self.worker, &mut self.state, target).await;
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
        self.context.keep_diagnostics(diagnostics);
    }
}
