//! Copies the shards' rows from the primary that serves them, in two passes.
//!
//! The first copies ranges of keys as they are at the time, and saves how far it is. The second compares each shard with
//! one snapshot at a known GTID position, and copies the rows again that differ. So the result does not depend on the
//! first pass, which can be interrupted at any point and needs no binary log.

mod ranges;
mod repair;
mod tables;

use std::time::Instant;

use tokio::time::sleep;
use vt_backup::tables::Table;
use vt_proto::{gtid::GtidSet, wire::WorkflowStep as Step};

use super::{
    control::{Control, SETTINGS},
    job::{Job, MoveKind},
};
use crate::error::{Error, LOCK_WAIT_TIMEOUT, Result};
use crate::frame::backlog::Backlog;
use crate::frame::process::Process;
use crate::frame::session::Session;
use crate::frame::throttle::{Pacer, THROTTLE_PAUSE};
use crate::plan::replay::parked_name;
use crate::plan::table::{joined, list};

/// The control table key for the last comparison request that found the rows equal.
pub const COMPARED: &str = "compared";

/// The control table key for the GTID position of a shard's finished copy.
pub fn copied(schema: &str) -> String {
    format!("copied {schema}")
}

pub fn copy_of(table: &Table, schema: &str, is_parked: bool) -> Table {
    let name = if is_parked {
        parked_name(table.name.as_bytes())
    } else {
        table.name.clone()
    };
    Table {
        schema: schema.to_owned(),
        name,
    }
}

/// Opens a session on the giver, the primary that serves the shards.
pub async fn open_source(process: &Process, job: &Job) -> Result<Session> {
    let server = process.peer_server(&process.peer.reader)?;
    let mut source = Session::with_settings(&server, SETTINGS).await?;
    if source.name_case().await? != job.case {
        return Err(Error::Stop("the two replica sets differ in lower_case_table_names: cancel the workflow, and move to a replica set with the same setting".to_owned()));
    }
    Ok(source)
}

/// Opens a snapshot in `reader`, and returns the GTID set that it reflects for these tables.
///
/// MySQL does not report a snapshot's position, so the tables are locked briefly.
pub async fn open_snapshot(
    reader: &mut Session,
    locker: &mut Session,
    tables: &[Table],
) -> Result<GtidSet> {
    let lock = |mode| {
        format!(
            "LOCK TABLES {} {mode}",
            joined(tables, &format!(" {mode}, "))
        )
    };
    if !tables.is_empty() {
        match locker.run(&lock("READ")).await {
            // The READ lock timed out, so try a WRITE lock: new writers overtake only a waiting READ lock.
            Err(error) if error.code() == Some(LOCK_WAIT_TIMEOUT) => {
                locker.run(&lock("WRITE")).await?
            }
            locked => locked?,
        };
    }
    reader
        .run("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        .await?;
    let position = locker.executed().await?;
    locker.run("UNLOCK TABLES").await?;
    Ok(position)
}

struct ShardCopier<'a> {
    process: &'a mut Process,
    job: &'a mut Job,
    control: &'a mut Control,
    reader: Session,
    pacer: Pacer,
    backlog: Backlog,
    /// When the present step began in this session, and its row count at that time.
    measured: (Instant, u64),
    /// When the pacer allowed the work that is under way.
    turn_began: Option<Instant>,
}

/// Copies the shards that are not copied yet. Returns false if a new order stopped the copy.
pub async fn copy_shards(
    process: &mut Process,
    kind: &impl MoveKind,
    job: &mut Job,
    control: &mut Control,
) -> Result<bool> {
    let mut left = job.pairs();
    left.retain(|it| control.get(&copied(&it.0)).is_none());
    if left.is_empty() {
        return Ok(true);
    }
    let mut reader = open_source(process, job).await?;
    let (schemas, moves) = (list(&job.peer_schemas), job.has_table("table_name"));
    let condition = format!("table_schema IN ({schemas}) AND {moves}");
    let report = &mut process.report;
    (report.rows_total, report.bytes_total) = reader.size_where(&condition).await?;
    let mut copier = ShardCopier {
        pacer: Pacer::new(&mut control.session, Instant::now()).await?,
        backlog: Backlog::new(),
        measured: (Instant::now(), 0),
        turn_began: None,
        process,
        job,
        control,
        reader,
    };
    for (schema, source) in &left {
        copier.create_tables(kind, schema, source).await?;
    }
    copier.begin(Step::Copying, copier.copied_rows());
    for (schema, source) in &left {
        if !Box::pin(copier.copy_ranges(schema, source)).await? {
            return Ok(false);
        }
    }
    copier.begin(Step::Comparing, 0);
    for (schema, source) in &left {
        if !Box::pin(copier.repair_shard(schema, source)).await? {
            return Ok(false);
        }
    }
    // The second pass has found each range equal, so it serves as the comparison that every move begins with.
    copier.control.set(COMPARED, &1).await.map(|()| true)
}

impl ShardCopier<'_> {
    fn begin(&mut self, step: Step, rows_done: u64) {
        (self.measured, self.process.report.rows_done) = ((Instant::now(), rows_done), rows_done);
        self.process.begin(step);
    }

    /// Waits until the throttle allows the next batch of rows. Returns false if a new order stopped the copy.
    async fn wait_for_turn(&mut self) -> Result<bool> {
        if let Some(began) = self.turn_began.take() {
            self.pacer.worked_since(began);
        }
        let step = self.process.report.step();
        while self.job.renew(self.process)? {
            let session = &mut self.control.session;
            self.pacer.measure(session).await?;
            let is_behind = self.backlog.is_behind(self.process, session).await?;
            let (may_work, slowed_by) = self.pacer.permit(self.job.workflow.pace, is_behind);
            let (report, (since, rows_before)) = (&mut self.process.report, self.measured);
            report.rows_total = report.rows_total.max(report.rows_done);
            report.remaining_ms = (since.elapsed().as_millis() as u64)
                .saturating_mul(report.rows_total - report.rows_done)
                .checked_div(report.rows_done - rows_before);
            report.set_step(step);
            report.waits_for = slowed_by.unwrap_or_default();
            self.process.publish();
            if may_work {
                self.turn_began = Some(Instant::now());
                return Ok(true);
            }
            sleep(THROTTLE_PAUSE).await;
        }
        Ok(false)
    }
}
