//! One session of a workflow that copies within one server: reads the stored progress and runs the next step.

mod verification;

use std::time::{Duration, Instant};

use tokio::time::timeout;
use vt_proto::{
    wire::{SwitchVerification as Verification, WorkflowReport, WorkflowStep as Step},
    workflow::{Pace, Phase},
};

use super::attempts;
use super::clean::clean;
use super::copier::Copier;
use super::diff::Diff;
use super::job::{CopyKind, Job};
use super::layouts::{create_programs, move_events};
use super::prepare::prepare;
use super::state::State;
use super::statistics::analyze;
use super::switch::SwitchOutcome;
use super::ties;
use super::workers::{Workers, undo_open_round};
use crate::error::{Error, Result};
use crate::frame::backlog::Backlog;
use crate::frame::process::Process;
use crate::frame::session::Session;
use crate::frame::throttle::{Pacer, THROTTLE_PAUSE};
use crate::plan::{
    places::Side,
    resume::{Start, resume},
    table::{joined, literal},
    verification::{Duty, Verdict, unpaused},
};

/// The pause between transactions that only copy changed rows. Longer pauses mean fewer commits and a longer switch.
const FOLLOW_PAUSE: Duration = Duration::from_millis(100);

struct Engine<'a, K> {
    process: &'a mut Process,
    kind: &'a K,
}

/// The engine's state while it copies rows, between preparation and cleanup.
struct Work {
    copier: Copier,
    pacer: Pacer,
    backlog: Backlog,
    workers: Workers,
    diff: Option<Diff>,
    /// The current step, when it began in this session, and its row count at that time.
    measured: Option<(Step, Instant, u64)>,
    has_grants: bool,
}

pub async fn work(process: &mut Process, kind: &impl CopyKind) -> Result<()> {
    Box::pin(Engine { process, kind }.connect_and_work()).await
}

impl<K: CopyKind> Engine<'_, K> {
    /// Converts the coordinator's newest order to a `Job`. Later status reports refer to that order.
    fn job(&mut self) -> Result<Job> {
        Job::of(&self.process.take_order().0)
    }

    /// Opens a MySQL session and runs the workflow in it. Returns when the next step needs a new session.
    async fn connect_and_work(&mut self) -> Result<()> {
        let job = self.job()?;
        let mut session = Session::open(&self.process.server).await?;
        session.claim_state(job.places.id).await?;
        let state = State::read(&mut session, &job.places).await?;
        if let Some(state) = state.as_ref().filter(|it| !it.is_cleaning)
            && ties::repair(&mut session, &job.places, state).await?
        {
            return Ok(());
        }
        let side = job.side(&mut session).await?;
        let (switched, mut start) = resume(&job.workflow, state.as_ref().map(State::noted), side);
        if let (Start::NoteSwitch, Some(state)) = (start, state.clone()) {
            let mut copier =
                Copier::start(self.process, self.kind, session, &job, (side, state)).await?;
            return copier.record_switch(switched).await;
        }
        if state.is_none() && job.workflow.phase != Phase::Cleaning {
            self.check_unswitched(&mut session, &job, side).await?;
        }
        session.run("COMMIT").await?;
        self.process.report.switched = Some(switched);
        self.process.report.switch_gtid = state.clone().unwrap_or_default().switch_gtid;
        if let Some(state) = state
            .as_ref()
            .filter(|it| it.is_prepared && !it.is_cleaning)
        {
            if state.has_ties {
                move_events(&mut session, &job.places, switched).await?;
            }
            match self.verification_duty(&mut session, &job, state).await? {
                Duty::ReadSnapshot => return self.verify(session, &job, (side, state)).await,
                Duty::CompareAgain if start == Start::Clean => start = Start::Copy,
                _ => {}
            }
        }
        match (start, state) {
            (Start::Clean, state) => {
                self.process.begin(Step::Cleaning);
                clean(&mut session, &job.places, state, switched).await?;
                self.process.begin(Step::Cleaned);
            }
            (Start::Prepare, state) => {
                self.process.begin(Step::Preparing);
                return prepare(self.kind, &mut session, &job, state).await;
            }
            (Start::Copy, Some(state)) => {
                let copier =
                    Copier::start(self.process, self.kind, session, &job, (side, state)).await?;
                return self.work(copier).await;
            }
            _ => {}
        }
        drop(session);
        self.process.wait_for_order().await;
        Ok(())
    }

    /// Handles a missing state table: fails if the tables were already switched. Otherwise the workflow is new, or a
    /// restore has undone it.
    async fn check_unswitched(&self, session: &mut Session, job: &Job, side: Side) -> Result<()> {
        let is_empty = session.tables(&job.places.old_homes[0]).await?.is_empty();
        if side == Side::New || job.workflow.switched && is_empty {
            Err(Error::Stop(format!(
                "schema {} has been dropped, so there is no way back: complete the workflow",
                job.places.control()
            )))
        } else {
            Ok(())
        }
    }

    async fn work(&mut self, mut copier: Copier) -> Result<()> {
        let report = &mut self.process.report;
        (report.rows_total, report.bytes_total) = (0, 0);
        for source in copier.plan.flows.iter().flat_map(|it| &it.sources) {
            let (rows, bytes) = copier.session.size(source).await?;
            report.rows_total += rows;
            report.bytes_total += bytes;
        }
        copier.session.run("COMMIT").await?;
        undo_open_round(&mut copier).await?;
        let mut work = Work {
            workers: Workers::new(&self.process.server),
            pacer: Pacer::new(&mut copier.session, Instant::now()).await?,
            backlog: Backlog::new(),
            copier,
            diff: None,
            measured: None,
            has_grants: false,
        };
        loop {
            let job = self.job()?;
            let workflow = &job.workflow;
            let goes_on = match (self.duty(&job), workflow.phase) {
                (Duty::ReportDifferences, _) => false,
                (duty, Phase::Cleaning) => duty == Duty::CompareAgain,
                _ => workflow.error.is_none(),
            };
            if !goes_on {
                return Ok(());
            }
            let is_due = workflow.phase == Phase::Switching
                && workflow.switched == work.copier.state.switched;
            if is_due && self.switch(&mut work, &job).await? {
                return Ok(());
            }
            let pause = self.step(&mut work, &job).await?;
            self.process.publish();
            let inputs = &mut self.process.inputs;
            if !pause.is_zero() && matches!(timeout(pause, inputs.changed()).await, Ok(Err(_))) {
                return Ok(());
            }
        }
    }

    /// Attempts the workflow's switch, once per order from the coordinator. Returns whether the tables were switched.
    async fn switch(&mut self, work: &mut Work, job: &Job) -> Result<bool> {
        let (copier, process) = (&mut work.copier, &mut *self.process);
        let report = &mut process.report;
        if std::mem::replace(&mut process.attempted, job.workflow.order) == job.workflow.order {
            if report.switch_failure.is_empty() {
                report.switch_failure = format!("it was interrupted: {}", report.waits_for);
            }
            return Ok(false);
        }
        let outcome = if copier.next_flow().is_none() && copier.state.diff > 0 {
            let attempt =
                attempts::next(&mut copier.session, &copier.places, &copier.state).await?;
            // Every error is temporary: the tables may be renamed already, and the next session checks that.
            let outcome = copier.switch(&process.server, self.kind, job, &attempt);
            outcome.await.map_err(|error| {
                report.switched = None;
                Error::Temporary(error.to_string())
            })?
        } else {
            SwitchOutcome::Failed("the copy is not complete".to_owned())
        };
        match outcome {
            SwitchOutcome::Failed(why) => report.switch_failure = why,
            SwitchOutcome::Switched(locked, verifier) => {
                (process.verifier, report.rows_verified) = (Some(verifier), 0);
                report.set_verification(Verification::Running);
                report.switched = Some(copier.state.switched);
                report.switch_gtid.clone_from(&copier.state.switch_gtid);
                report.locked_ms = locked.as_millis() as u64;
                // For routers without a coordinator. If it fails, the agent does it a moment later.
                let raise = vt_proto::definition_version::raise();
                copier.session.run(&raise).await.ok();
            }
        }
        process.publish();
        Ok(process.report.switch_failure.is_empty())
    }

    /// Copies changed rows, and one chunk or one range of the comparison if the throttle allows. Returns how long to pause.
    async fn step(&mut self, work: &mut Work, job: &Job) -> Result<Duration> {
        let (verifies, pace) = match self.duty(job) {
            Duty::CompareAgain => (true, unpaused(job.workflow.pace)),
            _ => (false, job.workflow.pace),
        };
        let step = match work.copier.next_flow() {
            Some(_) => Step::Copying,
            None if verifies || work.copier.state.diff != job.workflow.diff => Step::Comparing,
            None => Step::Following,
        };
        let session = &mut work.copier.session;
        if step != Step::Following && pace != Pace::Fast {
            work.pacer.measure(session).await?;
        }
        let is_behind =
            step == Step::Copying && work.backlog.is_behind(self.process, session).await?;
        let began = Instant::now();
        let (may_work, slowed_by) = work.pacer.permit(pace, is_behind);
        // Changed rows go before new chunks: the further they lag, the more of the binary log is read needlessly.
        let may_work = may_work && work.copier.is_current;
        let workers = work.pacer.workers(pace);
        let is_current = if may_work && let Some(flow) = work.copier.next_flow() {
            work.copier.chunks[flow].time = work.pacer.chunk_time(pace);
            work.workers.step(&mut work.copier, workers).await?
        } else {
            work.copier.step(false).await?
        };
        if step == Step::Following {
            work.workers.sessions(0).await?;
        }
        if may_work
            && step == Step::Comparing
            && work.compare(job.workflow.diff, workers).await?
            && verifies
        {
            let Copier { state, session, .. } = &mut work.copier;
            let verdict = Verdict::new(&state.switch_gtid, Verification::Rechecked);
            state.commit_verdict(session, &job.places, &verdict).await?;
            self.process.report.set_verification(verdict.outcome);
        }
        if may_work {
            work.pacer.worked_since(began);
        }
        let waits_for = match step {
            Step::Following => work.missing_grants(job).await?,
            _ => slowed_by,
        };
        self.process.report.waits_for = waits_for.unwrap_or_default();
        work.describe(step, &mut self.process.report);
        Ok(match step {
            _ if !is_current => Duration::ZERO,
            Step::Following => FOLLOW_PAUSE,
            _ if may_work => Duration::ZERO,
            _ => THROTTLE_PAUSE,
        })
    }
}

impl Work {
    /// Returns whether all tables have been compared.
    async fn compare(&mut self, request: u32, workers: usize) -> Result<bool> {
        self.diff.take_if(|it| it.request != request);
        let copier = &mut self.copier;
        let diff = self.diff.get_or_insert_with(|| Diff::new(request));
        if !diff.step(copier, &mut self.workers, workers).await? {
            return Ok(false);
        }
        if copier.places.is_sharding() && copier.side != Side::New {
            // Stop if views or stored programs have appeared: they would be lost with the old schema, and the binary
            // log reader notices only DDL on tables.
            let objects = copier
                .session
                .other_objects(&copier.places.old_homes, &copier.plan.ties)
                .await?;
            if !objects.is_empty() {
                return Err(Error::Stop(objects.join("; ")));
            }
        }
        if copier.state.diff == 0 {
            analyze(&mut copier.session, copier.places.id, &copier.plan.flows).await?;
        }
        copier.state.diff = request;
        copier
            .state
            .commit(&mut copier.session, &copier.places)
            .await?;
        Ok(true)
    }

    /// Finds a user who lacks privileges on the shards. The agent grants them shortly after the workflow has begun.
    async fn missing_grants(&mut self, job: &Job) -> Result<Option<String>> {
        let places = &job.places;
        if self.has_grants || !places.is_sharding() {
            return Ok(None);
        }
        let schemas = places.old_homes.iter().chain(&places.new_homes);
        let sql = format!(
            "SELECT user FROM mysql.db JOIN mysql.user USING (user, host) WHERE user_attributes->>'$.metadata.vitrail' IS NOT NULL \
             AND account_locked = 'N' AND db IN ({}) GROUP BY user HAVING COUNT(*) < {} LIMIT 1",
            joined(schemas.clone().map(|it| literal(it)), ", "),
            schemas.count()
        );
        let user = self.copier.session.column(&sql).await?.pop();
        self.copier.session.run("COMMIT").await?;
        self.has_grants = user.is_none();
        if self.has_grants && self.copier.side == Side::OldBesideShards {
            // Not earlier, because a view over another view can be created only if that one's definer may read its tables.
            create_programs(&mut self.copier.session, job, &self.copier.plan.ties).await?;
        }
        Ok(user.map(|it| format!("user {it} has no rights on the shards yet")))
    }

    fn describe(&mut self, step: Step, report: &mut WorkflowReport) {
        // Link tables are copied, but not compared.
        let counted = self.copier.plan.flows.iter().zip(&self.copier.progress);
        let counted = counted.filter(|it| step == Step::Copying || it.0.link.is_none());
        let copied = counted.map(|it| it.1.rows).sum();
        report.set_step(step);
        report.rows_done = match step {
            Step::Comparing => self.diff.as_ref().map_or(0, |it| it.cursor.rows),
            _ => copied,
        };
        report.rows_total = match step {
            Step::Copying => report.rows_total.max(copied),
            _ => copied.max(report.rows_done),
        };
        self.measured
            .take_if(|it| it.0 != step || it.2 > report.rows_done);
        let (_, since, rows) =
            *self
                .measured
                .get_or_insert((step, Instant::now(), report.rows_done));
        let left = u128::from(report.rows_total - report.rows_done) * since.elapsed().as_millis();
        let remaining = left.checked_div((report.rows_done - rows).into());
        report.remaining_ms = remaining.and_then(|it| it.try_into().ok());
        // Until the copier has caught up once, the lag is unknown and is reported as too high for a switch.
        let unknown = self.pacer.began.elapsed() + Duration::from_secs(1);
        report.lag_ms = self
            .copier
            .current_at
            .map_or(unknown, |it| it.elapsed())
            .as_millis() as u64;
        report.diff = self.copier.state.diff;
    }
}
