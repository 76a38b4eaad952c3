//! Copies the shards' rows from the primary that serves them, each shard from one snapshot at a known GTID position.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use vt_backup::{
    RowCopy, definition,
    tables::{Column, Table},
};
use vt_client::within;
use vt_proto::{gtid::GtidSet, wire::WorkflowStep as Step, workflow::Mark};
use vt_sql::base_table::hold_tables;
use vt_store::Progress;

use super::{
    control::{Control, IN_SERVER_ZONE, IN_UTC, SETTINGS},
    job::{Job, MoveKind},
};
use crate::error::{Error, LOCK_WAIT_TIMEOUT, Result};
use crate::frame::process::Process;
use crate::frame::session::Session;
use crate::frame::throttle::{Pacer, THROTTLE_PAUSE};
use crate::plan::replay::parked_name;
use crate::plan::table::{Name, joined, list};

const DELETED_ROWS_MAX: u64 = 1_000;
const CREATE_TIME_MAX: Duration = Duration::from_secs(3_600);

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

struct TableCopier<'a> {
    process: &'a mut Process,
    job: &'a mut Job,
    control: &'a mut Control,
    reader: Session,
    locker: Session,
    pacer: Pacer,
    /// The number of rows that had been copied when the pacer began.
    rows_before: u64,
    /// When the pacer allowed the batch of rows that is being written.
    batch_began: Option<Instant>,
}

/// Copies the shards that are not copied yet. Returns false if a new order stopped the copy.
pub async fn copy_shards(
    process: &mut Process,
    kind: &impl MoveKind,
    job: &mut Job,
    control: &mut Control,
) -> Result<bool> {
    let (done, left): (Vec<_>, Vec<_>) = job
        .pairs()
        .into_iter()
        .partition(|it| control.get(&copied(&it.0)).is_some());
    if left.is_empty() {
        return Ok(true);
    }
    let (mut reader, locker) = (
        open_source(process, job).await?,
        open_source(process, job).await?,
    );
    let (schemas, moves) = (list(&job.peer_schemas), job.has_table("table_name"));
    let condition = format!("table_schema IN ({schemas}) AND {moves}");
    let report = &mut process.report;
    (report.rows_total, report.bytes_total) = reader.size_where(&condition).await?;
    report.rows_done = report.rows_total * done.len() as u64 / job.schemas.len() as u64;
    let mut copier = TableCopier {
        rows_before: report.rows_done,
        pacer: Pacer::new(&mut control.session, Instant::now()).await?,
        batch_began: None,
        process,
        job,
        control,
        reader,
        locker,
    };
    for (schema, source) in left {
        if !copier.copy_shard(kind, &schema, &source).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

impl TableCopier<'_> {
    async fn copy_shard(
        &mut self,
        kind: &impl MoveKind,
        schema: &str,
        source: &str,
    ) -> Result<bool> {
        self.process.begin(Step::Copying);
        let tables = self.reader.served_tables(self.job, source).await?;
        let own = &mut self.control.session;
        kind.make_room(own, &mut self.reader, self.job, schema)
            .await?;
        self.create(schema, &tables).await?;
        if self.job.parks() {
            // Give the tables their hidden names only after creating them all, because foreign keys follow a rename.
            self.control.session.park_open_tables(self.job).await?;
        }
        let position = open_snapshot(&mut self.reader, &mut self.locker, &tables).await?;
        for table in &tables {
            if !self
                .copy_table(table, &copy_of(table, schema, self.job.parks()))
                .await?
            {
                return Ok(false);
            }
        }
        self.reader.run("COMMIT").await?;
        if self.job.tables().is_none() {
            self.copy_programs(schema, &tables).await?;
        }
        self.control.set(&copied(schema), &position).await?;
        Ok(true)
    }

    /// Creates a shard's routines, views and triggers. Its rows must be copied first, or they would fire the triggers.
    async fn copy_programs(&mut self, schema: &str, tables: &[Table]) -> Result<()> {
        let (id, own) = (self.job.workflow.id, &mut self.control.session);
        let programs = self.reader.programs(schema).await?;
        for it in &programs {
            own.require_definer(&format!("{} {}", it.kind, it.name), &it.definer)
                .await?;
        }
        own.create_programs(id, schema, programs).await?;
        for table in tables {
            let name = Name::new(schema, &table.name);
            for trigger in self.reader.triggers(&name).await? {
                trigger
                    .problem()
                    .map_or(Ok(()), |it| Err(Error::Stop(it)))?;
                own.require_definer(&format!("trigger {}", trigger.name), &trigger.definer)
                    .await?;
                own.allow_any_definer().await?;
                own.create_with(&trigger.create(&name, &Mark::Internal.comment(id)))
                    .await?;
            }
        }
        Ok(())
    }

    /// An INSERT computes generated columns again, so it needs the time zone in which the rows were written. Nothing
    /// records that zone: the server's is tried first, and then UTC.
    async fn copy_table(&mut self, table: &Table, copy: &Table) -> Result<bool> {
        let described = self
            .reader
            .table(&Name::new(&table.schema, &table.name))
            .await?;
        if !described.computes_local_times() {
            return self.copy_rows(table, copy).await;
        }
        let all = table.all_columns(&mut self.reader.connection).await?;
        let given = table.columns(&mut self.reader.connection).await?;
        for zone in [IN_SERVER_ZONE, IN_UTC] {
            self.set_zone(zone).await?;
            if !self.empty(copy).await? || !self.copy_rows(table, copy).await? {
                return Ok(false);
            }
            self.set_zone(IN_UTC).await?;
            if self.are_equal(table, copy, &all).await? {
                return Ok(true);
            }
            // If even ordinary columns differ, the two servers' time zones differ. Do not try UTC then: indexes on
            // virtual columns could be wrong without the comparison noticing.
            if !self.are_equal(table, copy, &given).await? {
                break;
            }
        }
        Err(Error::Stop(format!(
            "a copy would change the generated columns of table {table}, which depend on the time zone: cancel the workflow, \
             and move it by a clone. A copy needs one zone on both replica sets, all rows written in that zone or all in UTC, \
             and no TIMESTAMP in the hour that repeats when daylight saving time ends"
        )))
    }

    async fn set_zone(&mut self, statement: &str) -> Result<()> {
        self.reader.run(statement).await?;
        self.control.session.run(statement).await.map(drop)
    }

    async fn are_equal(&mut self, table: &Table, copy: &Table, columns: &[Column]) -> Result<bool> {
        let (original, copied) = tokio::try_join!(
            table.digest(&mut self.reader.connection, columns),
            copy.digest(&mut self.control.session.connection, columns)
        )?;
        Ok(original == copied)
    }

    async fn begin_writing(&mut self, copy: &Table) -> Result<()> {
        self.control.begin().await?;
        let hold = hold_tables([copy]);
        self.control.session.run(&hold).await.map(drop)
    }

    /// Empties the table with DELETE in batches, because TRUNCATE would also reset the AUTO_INCREMENT counter.
    async fn empty(&mut self, copy: &Table) -> Result<bool> {
        let sql = format!("DELETE FROM {copy} LIMIT {DELETED_ROWS_MAX}");
        while self.wait_for_turn().await? {
            self.begin_writing(copy).await?;
            let count = self.control.session.run(&sql).await?;
            self.control.session.run("COMMIT").await?;
            self.process.report.rows_total += count;
            if count < DELETED_ROWS_MAX {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn copy_rows(&mut self, table: &Table, copy: &Table) -> Result<bool> {
        let columns = table.columns(&mut self.reader.connection).await?;
        let mut rows = RowCopy::begin(
            (&mut self.reader.connection, table),
            (&mut self.control.session.connection, copy),
            columns,
        )
        .await?;
        while !rows.is_done {
            if !self.wait_for_turn().await? {
                return Ok(false);
            }
            self.begin_writing(copy).await?;
            let (source, target) = (
                &mut self.reader.connection,
                &mut self.control.session.connection,
            );
            self.process.report.rows_done +=
                rows.step(source, target, &Progress::default()).await?;
            self.control.session.run("COMMIT").await?;
        }
        Ok(true)
    }

    async fn create(&mut self, schema: &str, tables: &[Table]) -> Result<()> {
        let (id, own) = (self.job.workflow.id, &mut self.control.session);
        for table in tables {
            let columns = table.all_columns(&mut self.reader.connection).await?;
            let definition =
                definition::read(&mut self.reader.connection, table, &columns, true).await?;
            let head = format!(
                "{}CREATE TABLE {}",
                Mark::Internal.comment(id),
                copy_of(table, schema, false)
            );
            within(
                CREATE_TIME_MAX,
                own.connection
                    .begin_query(&[head.as_bytes(), &definition].concat()),
            )
            .await?;
        }
        Ok(())
    }

    /// Waits until the throttle allows the next batch of rows. Returns false if a new order stopped the copy.
    async fn wait_for_turn(&mut self) -> Result<bool> {
        if let Some(began) = self.batch_began.take() {
            self.pacer.worked_since(began);
        }
        while self.job.renew(self.process)? {
            self.pacer.measure(&mut self.control.session).await?;
            let replica_lag_ms = self.process.inputs.borrow().replica_lag_ms;
            let (may_work, slowed_by) = self.pacer.permit(self.job.workflow.pace, replica_lag_ms);
            let report = &mut self.process.report;
            report.remaining_ms = (self.pacer.began.elapsed().as_millis() as u64)
                .saturating_mul(report.rows_total.saturating_sub(report.rows_done))
                .checked_div(report.rows_done - self.rows_before);
            report.set_step(Step::Copying);
            report.waits_for = slowed_by.unwrap_or_default();
            self.process.publish();
            if may_work {
                self.batch_began = Some(Instant::now());
                return Ok(true);
            }
            sleep(THROTTLE_PAUSE).await;
        }
        Ok(false)
    }
}
