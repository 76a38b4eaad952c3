//! A move's destination primary (the taker): it copies the shards, keeps the copy current, and finally drops it.

use std::time::{Duration, Instant};

use tokio::time::timeout;
use vt_proto::{
    gtid::GtidSet,
    wire::{SwitchVerification as Verification, WorkflowStep as Step},
};

use super::{
    control::{Control, SETTINGS},
    copy::{COMPARED, copy_of, copy_shards, open_snapshot, open_source},
    follower::{Follower, position_name},
    job::{Job, MoveKind},
    parking,
    verification::must_compare_again,
};
use crate::error::{Error, Result};
use crate::frame::process::Process;
use crate::frame::{
    compare::{Cursor, Reading},
    session::{Session, number},
    state::state_schema,
    verifier::Verifier,
};
use crate::plan::{flow::Flow, table::Name, throttle::chunk_rows_min};

/// The pause between batches of changes. Longer pauses mean fewer commits, but more to apply during a switch.
const FOLLOW_PAUSE: Duration = Duration::from_millis(50);
const SWITCH_PAUSE: Duration = Duration::from_millis(3);
/// The control table key that records that a clone has dropped the schemas that do not move.
const TRIMMED: &str = "trimmed";

struct Taker<'a, K> {
    kind: &'a K,
    process: &'a mut Process,
    job: Job,
    control: Control,
    follower: Follower,
    /// For each schema, the tables that are kept under hidden names until traffic is switched.
    tables: Vec<Vec<String>>,
    /// The control table's version when the verification snapshot was last opened.
    snapshot_at: [u64; 2],
}

pub async fn take(process: &mut Process, kind: &impl MoveKind, mut job: Job) -> Result<()> {
    process.verifier = None;
    let mut control = Control::open(&process.server, &job).await?;
    if job.is_cleaning() && !must_compare_again(process, &job, &control).await? {
        process.begin(Step::Cleaning);
        clean(kind, control, &job).await?;
        process.begin(Step::Cleaned);
        process.wait_for_order().await;
        return Ok(());
    }
    if job.parks() && !job.is_switching() {
        control.session.park_open_tables(&job).await?;
    }
    let has_begun = control.get(&position_name(&job)).is_some();
    // The old copy that a switch left behind is not kept current until somebody wants to switch back.
    let is_at_rest = job.round() > 0 && !has_begun && !job.workflow.switch_wanted;
    if !job.is_cleaning() && (is_at_rest || job.workflow.error.is_some()) {
        process.begin(Step::Preparing);
        return parking::rest(process, &job, &mut control.session).await;
    }
    match job.inherited() {
        Some(gtids)
            if job.is_fresh_clone() && !control.session.executed().await?.contains(&gtids) =>
        {
            return Err(Error::Stop(
                "the new replica set has lost a part of its clone: cancel the workflow".to_owned(),
            ));
        }
        None if !Box::pin(copy_shards(process, kind, &mut job, &mut control)).await? => {
            return Ok(());
        }
        _ => {}
    }
    let mut follower = Follower::start(process, &job, &control).await?;
    control.session.create_counters(&job).await?;
    if job.round() > 0 {
        control
            .set(&position_name(&job), &follower.replay.position())
            .await?;
    } else if job.is_fresh_clone() && control.get(TRIMMED).is_none() {
        follower.inheritance = Some(Session::with_settings(&process.server, SETTINGS).await?);
    }
    let tables = kind.parked_tables(&mut follower.source, &job).await?;
    control.set_verdict(&job, Verification::None).await?;
    let taker = Taker {
        snapshot_at: control.version(),
        kind,
        process,
        job,
        control,
        follower,
        tables,
    };
    if taker.job.is_cleaning() {
        Box::pin(taker.compare_again()).await
    } else {
        Box::pin(taker.follow()).await
    }
}

async fn clean(kind: &impl MoveKind, mut control: Control, job: &Job) -> Result<()> {
    if job.is_fresh_clone() {
        for xid in control.session.prepared().await? {
            control.session.run(&format!("XA ROLLBACK {xid}")).await?;
        }
        trim(&mut control.session, job).await?;
    }
    for schema in &job.schemas {
        kind.drop_copy(&mut control.session, job, schema).await?;
    }
    control.session.drop_state(job.workflow.id).await
}

/// Drops the schemas of a clone that are not part of the move.
async fn trim(session: &mut Session, job: &Job) -> Result<()> {
    for schema in session.user_schemas().await? {
        if !job.schemas.contains(&schema) && schema != state_schema(job.workflow.id) {
            session.drop_copy(job.workflow.id, &schema).await?;
        }
    }
    Ok(())
}

impl<K: MoveKind> Taker<'_, K> {
    async fn follow(mut self) -> Result<()> {
        let (mut named_for, mut complete_at) = (None, None);
        loop {
            let is_switching = self.job.is_switching();
            if is_switching {
                self.control.note_switch(&self.job).await?;
            } else {
                self.process.verifier = None;
            }
            if is_switching && self.follower.are_parked {
                if !self.await_last_change().await? {
                    return Ok(());
                }
                if !self.job.is_switching() {
                    continue;
                }
            }
            if named_for.replace(is_switching) != Some(is_switching) {
                self.name_tables(!is_switching).await?;
            }
            let (asked, wanted) = (Instant::now(), self.follower.source.executed().await?);
            if !self.catch_up(&wanted, asked).await? {
                return Ok(());
            }
            if self.job.is_switching() != is_switching {
                continue;
            }
            let is_ready = self.end_inheritance().await?;
            self.process.report.diff = self.control.get(COMPARED).map_or(0, number) as u32
                * u32::from(self.job.round() == 0);
            if is_ready && self.process.report.diff < self.job.workflow.diff {
                if !Box::pin(self.compare()).await? {
                    return Ok(());
                }
                continue;
            }
            if is_switching {
                self.control.note_switch(&self.job).await?;
                self.renew_snapshot().await?;
                self.process.report.applied = self.follower.replay.position().to_string();
                self.process.report.opened_at = self.control.session.executed().await?.to_string();
            }
            if is_ready && !is_switching {
                self.report_complete(&mut complete_at).await?;
            }
            self.process.report.lag_ms = asked.elapsed().as_millis() as u64;
            if is_ready {
                self.process.begin(Step::Following);
            }
            let pause = if is_switching {
                SWITCH_PAUSE
            } else {
                FOLLOW_PAUSE
            };
            let _ = timeout(pause, self.process.wait_for_order()).await;
            if !self.job.renew(self.process)? {
                return Ok(());
            }
        }
    }

    /// Opens the snapshot in which the copy is verified. It must not contain applications' writes, which may begin
    /// unnoticed after any report that lets traffic switch. So it is reopened only when no earlier report can have
    /// caused a switch: at the start of an attempt, and after more rows were applied.
    async fn renew_snapshot(&mut self) -> Result<()> {
        let version = self.control.version();
        if std::mem::replace(&mut self.snapshot_at, version) == version {
            return Ok(());
        }
        let verifier = match &mut self.process.verifier {
            Some(verifier) => verifier,
            none => none.insert(Verifier::connect(&self.process.server).await?),
        };
        verifier.snapshot.open_long_snapshot().await
    }

    /// Catches up and compares the rows, in place of a verification that was interrupted.
    async fn compare_again(mut self) -> Result<()> {
        self.name_tables(true).await?;
        let wanted = self.follower.source.executed().await?;
        if self.catch_up(&wanted, Instant::now()).await? && self.compare().await? {
            self.control
                .set_verdict(&self.job, Verification::Rechecked)
                .await?;
        }
        Ok(())
    }

    /// Applies changes until all of `wanted` are applied. Returns false if a new order stopped the work.
    async fn catch_up(&mut self, wanted: &GtidSet, asked: Instant) -> Result<bool> {
        while !self.follower.apply(&mut self.control, wanted).await? {
            if !self.job.renew(self.process)? {
                return Ok(false);
            }
            let left = wanted.subtract(&self.follower.replay.seen).count();
            self.process.report.lag_ms = asked.elapsed().as_millis() as u64;
            self.process.report.set_step(Step::Following);
            self.process.report.waits_for =
                format!("{left} transactions of the other replica set are being applied");
            self.process.publish();
        }
        Ok(true)
    }

    /// Reports the position at which the copy is complete. Replicas that lack it must not serve reads after the switch.
    async fn report_complete(&mut self, position: &mut Option<String>) -> Result<()> {
        if position.is_none() {
            *position = Some(self.control.session.executed().await?.to_string());
        }
        self.process.report.opened_at = position.clone().unwrap_or_default();
        Ok(())
    }

    /// Applies changes until the source blocks writes or the switch is given up. Only one side may ever be writable.
    async fn await_last_change(&mut self) -> Result<bool> {
        while self.job.is_switching() {
            let is_closed = self
                .kind
                .is_closed(&mut self.follower.source, &self.job)
                .await?;
            let wanted = self.follower.source.executed().await?;
            if !self.catch_up(&wanted, Instant::now()).await? || !self.job.renew(self.process)? {
                return Ok(false);
            }
            if is_closed {
                break;
            }
            let _ = timeout(SWITCH_PAUSE, self.process.wait_for_order()).await;
        }
        Ok(true)
    }

    /// Hides the copy's tables by renaming, or restores their names. An outdated router could write to unhidden ones.
    async fn name_tables(&mut self, are_parked: bool) -> Result<()> {
        let (id, session) = (self.job.workflow.id, &mut self.control.session);
        for (schema, tables) in self.job.schemas.iter().zip(&self.tables) {
            if are_parked {
                session.name_tables(id, (schema, tables), true).await?;
            } else {
                let mark = K::SWITCH_MARK.comment(id);
                session
                    .rename_tables(&mark, (schema, tables), false)
                    .await?;
            }
        }
        self.follower.are_parked = are_parked && !self.tables.is_empty();
        Ok(())
    }

    /// Drops a clone's schemas that do not move. Returns false while cloned XA transactions may still lock them.
    async fn end_inheritance(&mut self) -> Result<bool> {
        let Some(session) = &mut self.follower.inheritance else {
            return Ok(true);
        };
        if !session.prepared().await?.is_empty() {
            self.process.report.set_step(Step::Preparing);
            "an XA transaction that was prepared during the clone has not ended; see `vtctl xa list`".clone_into(&mut self.process.report.waits_for);
            return Ok(false);
        }
        self.process.begin(Step::Preparing);
        trim(&mut self.control.session, &self.job).await?;
        self.control.set(TRIMMED, &1).await?;
        self.follower.inheritance = None;
        Ok(true)
    }

    /// Compares each shard with a snapshot of the source, pausing the copy. Returns false if a new order stopped it.
    async fn compare(&mut self) -> Result<bool> {
        let (request, mut reader) = (
            self.job.workflow.diff,
            open_source(self.process, &self.job).await?,
        );
        self.process.report.rows_done = 0;
        for (schema, source) in self.job.pairs() {
            let tables = reader.served_tables(&self.job, &source).await?;
            let position = open_snapshot(&mut reader, &mut self.follower.source, &tables).await?;
            if !self.catch_up(&position, Instant::now()).await? {
                return Ok(false);
            }
            for table in &tables {
                let source = Name::new(&source, &table.name);
                let copy = copy_of(table, &schema, self.follower.are_parked);
                let both = [source.clone(), Name::new(&schema, &copy.name)];
                let flow = reader.identical_copy(&source, both).await?;
                if !self.compare_table(&mut reader, &flow).await? {
                    return Ok(false);
                }
            }
            reader.run("COMMIT").await?;
        }
        self.control.set(COMPARED, &request).await.map(|()| true)
    }

    /// Compares one table of `reader`'s snapshot with its copy. Returns false if a new order stopped the comparison.
    async fn compare_table(&mut self, reader: &mut Session, flow: &Flow) -> Result<bool> {
        let (rows, bytes) = reader.size(&flow.sources[0]).await?;
        let mut cursor = Cursor::default();
        while cursor.flow == 0 {
            if !self.job.renew(self.process)? {
                return Ok(false);
            }
            self.process.begin(Step::Comparing);
            let range = cursor.range(reader, flow).await?;
            let reading =
                Reading::take(&mut self.control.session, Some(reader), flow, &range).await?;
            if let Some(first) = reading.different.first() {
                return Err(Error::Different(format!(
                    "{}: its copy has other values or rows",
                    flow.row(first)
                )));
            }
            cursor.advance(&range, reading.rows, chunk_rows_min(rows, bytes));
            self.process.report.rows_done += reading.rows;
        }
        Ok(true)
    }
}
