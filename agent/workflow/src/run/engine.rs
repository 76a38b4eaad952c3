//! The loop of one workflow: follows its newest order, and reports. It keeps nothing that a restart would need.

mod verification;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use vt_backup::Server;
use vt_proto::{
    wire::{
        SwitchVerification as Verification, WorkflowInput, WorkflowReport, WorkflowStep as Step,
    },
    workflow::Phase,
};

use super::check_sharding::stored_objects;
use super::clean::clean;
use super::copier::Copier;
use super::diff::Diff;
use super::job::Job;
use super::prepare::prepare;
use super::session::Session;
use super::state::State;
use super::switch::Outcome;
use super::verifier::Verifier;
use crate::error::{Error, Result};
use crate::plan::{
    places::Side,
    resume::{Start, resume},
    table::{joined, literal},
    throttle::Throttle,
    verification::{Duty, Verdict, unpaused},
};

const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Between two transactions that only copy changed rows. Longer pauses mean fewer commits and a longer switch.
const FOLLOW_PAUSE: Duration = Duration::from_millis(100);
const THROTTLE_PAUSE: Duration = Duration::from_millis(50);

struct Engine<'a> {
    server: &'a Server,
    /// For the keys of huge transactions.
    directory: &'a Path,
    inputs: watch::Receiver<WorkflowInput>,
    reports: &'a watch::Sender<WorkflowReport>,
    report: WorkflowReport,
    /// The last order for which a switch was attempted. Each order gets one attempt.
    attempted: u64,
    /// From a switch until that is verified.
    verifier: Option<Box<Verifier>>,
}

/// The work between preparation and cleanup.
struct Work {
    copier: Copier,
    throttle: Throttle,
    diff: Option<Diff>,
    began: Instant,
    /// When the present step began in this session, and its rows then.
    measured: Option<(Step, Instant, u64)>,
    has_grants: bool,
}

/// Runs until `inputs` is closed. Dropping the future closes its connections, which rolls back and unlocks.
pub async fn run(
    server: &Server,
    directory: &Path,
    inputs: watch::Receiver<WorkflowInput>,
    reports: &watch::Sender<WorkflowReport>,
) {
    let mut engine = Engine {
        server,
        directory,
        inputs,
        reports,
        report: WorkflowReport::default(),
        attempted: 0,
        verifier: None,
    };
    while engine.inputs.has_changed().is_ok() {
        let Err(error) = Box::pin(engine.connect_and_work()).await else {
            continue;
        };
        let message = error.message(&engine.report, &engine.inputs.borrow());
        if error.is_temporary() {
            if engine.report.waits_for != message {
                tracing::info!(
                    workflow = engine.report.id,
                    error = message,
                    "the workflow waits"
                );
            }
            engine.report.waits_for = message;
            engine.publish();
            sleep(RETRY_PAUSE).await;
        } else {
            // The message may quote a row, so it goes only to the coordinator.
            tracing::warn!(
                workflow = engine.report.id,
                "the workflow has stopped: see `vtctl workflow show`"
            );
            engine.report.table_changed = matches!(error, Error::TableChanged(_));
            (engine.report.error, engine.verifier) = (message, None);
            engine.wait_for_order().await;
        }
    }
}

impl Engine<'_> {
    fn publish(&self) {
        self.reports.send_replace(self.report.clone());
    }

    async fn wait_for_order(&mut self) {
        self.publish();
        let known = self.report.order;
        let is_new = |it: &WorkflowInput| {
            it.order
                .as_ref()
                .and_then(|it| it.workflow.as_ref())
                .is_some_and(|it| it.order != known)
        };
        // A closed channel ends the loop.
        let _ = self.inputs.wait_for(is_new).await;
    }

    /// The newest order. From now on the report is about it.
    fn job(&mut self) -> Result<Job> {
        let order = self
            .inputs
            .borrow_and_update()
            .order
            .clone()
            .unwrap_or_default();
        let (id, number) = order
            .workflow
            .as_ref()
            .map_or((0, 0), |it| (it.id, it.order));
        if number != self.report.order {
            (self.report.id, self.report.order) = (id, number);
            self.report.table_changed = false;
            self.report.error.clear();
            self.report.switch_failure.clear();
        }
        Job::of(&order)
    }

    /// One session. It ends when the next step needs another.
    async fn connect_and_work(&mut self) -> Result<()> {
        let job = self.job()?;
        let mut session = Session::open(self.server).await?;
        session.executed().await?;
        session.claim(&job.places.control()).await?;
        let state = State::read(&mut session, &job.places).await?;
        let side = job.side(&mut session).await?;
        let (switched, mut start) = resume(&job.workflow, state.as_ref().map(State::noted), side);
        if let (Start::NoteSwitch, Some(state)) = (start, state.clone()) {
            let mut copier =
                Copier::start(self.server, session, &job, (side, state), self.directory).await?;
            return copier.record_switch(switched).await;
        }
        if state.is_none() && job.workflow.phase != Phase::Cleaning {
            self.check_unswitched(&mut session, &job, side).await?;
        }
        session.run("COMMIT").await?;
        self.report.switched = Some(switched);
        self.report.switch_gtid = state
            .as_ref()
            .map(|it| it.switch_gtid.clone())
            .unwrap_or_default();
        if let Some(state) = state
            .as_ref()
            .filter(|it| it.is_prepared && !it.is_cleaning)
        {
            match self.verification_duty(&mut session, &job, state).await? {
                Duty::ReadSnapshot => return self.verify(session, &job, (side, state)).await,
                Duty::CompareAgain if start == Start::Clean => start = Start::Copy,
                _ => {}
            }
        }
        match (start, state) {
            (Start::Clean, state) => {
                self.begin(Step::Cleaning);
                clean(&mut session, &job.places, state, switched).await?;
                self.begin(Step::Cleaned);
            }
            (Start::Prepare, state) => {
                self.begin(Step::Preparing);
                return prepare(&mut session, &job, state).await.map(drop);
            }
            (Start::Copy, Some(state)) => {
                let copier =
                    Copier::start(self.server, session, &job, (side, state), self.directory)
                        .await?;
                return self.work(copier).await;
            }
            _ => {}
        }
        drop(session);
        self.wait_for_order().await;
        Ok(())
    }

    /// A missing state means that nothing has begun, or that a restore has gone back before the beginning.
    async fn check_unswitched(&self, session: &mut Session, job: &Job, side: Side) -> Result<()> {
        let is_empty = session.tables(&job.places.old_homes[0]).await?.is_empty();
        match side == Side::New || job.workflow.switched && is_empty {
            true => Err(Error::Stop(format!(
                "schema {} has been dropped, so there is no way back: complete the workflow",
                job.places.control()
            ))),
            false => Ok(()),
        }
    }

    fn begin(&mut self, step: Step) {
        self.report.set_step(step);
        self.report.waits_for.clear();
        self.publish();
    }

    async fn work(&mut self, mut copier: Copier) -> Result<()> {
        (self.report.rows_total, self.report.bytes_total) = (0, 0);
        for source in copier.plan.flows.iter().flat_map(|it| &it.sources) {
            let (rows, bytes) = copier.session.size(source).await?;
            self.report.rows_total += rows;
            self.report.bytes_total += bytes;
        }
        copier.session.run("COMMIT").await?;
        let mut work = Work {
            throttle: Throttle::new(copier.session.load().await?),
            copier,
            diff: None,
            began: Instant::now(),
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
            self.publish();
            if !pause.is_zero() && matches!(timeout(pause, self.inputs.changed()).await, Ok(Err(_)))
            {
                return Ok(());
            }
        }
    }

    /// Returns whether it has switched.
    async fn switch(&mut self, work: &mut Work, job: &Job) -> Result<bool> {
        let copier = &mut work.copier;
        if std::mem::replace(&mut self.attempted, job.workflow.order) == job.workflow.order {
            if self.report.switch_failure.is_empty() {
                self.report.switch_failure =
                    format!("it was interrupted: {}", self.report.waits_for);
            }
            return Ok(false);
        }
        let outcome = match copier.next_flow().is_none() && copier.state.diff > 0 {
            true => {
                let mark = job.mark(copier.side);
                // Whatever has failed, the tables may have been renamed. The next session finds out.
                let outcome = copier.switch(self.server, &mark, job.workflow.force).await;
                outcome.map_err(|error| {
                    self.report.switched = None;
                    Error::Temporary(error.to_string())
                })?
            }
            false => Outcome::Failed("the copy is not complete".to_owned()),
        };
        match outcome {
            Outcome::Failed(why) => self.report.switch_failure = why,
            Outcome::Switched(locked, verifier) => {
                (self.verifier, self.report.rows_verified) = (Some(verifier), 0);
                self.report.set_verification(Verification::Running);
                self.report.switched = Some(copier.state.switched);
                self.report
                    .switch_gtid
                    .clone_from(&copier.state.switch_gtid);
                self.report.locked_ms = locked.as_millis() as u64;
            }
        }
        self.publish();
        Ok(self.report.switch_failure.is_empty())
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
        if step != Step::Following && work.throttle.wants_load(work.began.elapsed()) {
            let load = work.copier.session.load().await?;
            work.throttle.observe(work.began.elapsed(), load);
        }
        let (began, replica_lag_ms) = (Instant::now(), self.inputs.borrow().replica_lag_ms);
        let (may_work, slowed_by) =
            work.throttle
                .permit(work.began.elapsed(), pace, replica_lag_ms);
        // Changes come first: the further they fall behind, the more of the log is read for nothing.
        let may_work = may_work && work.copier.is_current;
        let is_current = work.copier.step(may_work && step == Step::Copying).await?;
        if may_work && step == Step::Comparing && work.compare(job.workflow.diff).await? && verifies
        {
            let Copier {
                state,
                session,
                places,
                ..
            } = &mut work.copier;
            let verdict = Verdict::new(&state.switch_gtid, Verification::Rechecked);
            state.commit_verdict(session, places, &verdict).await?;
            self.report.set_verification(verdict.outcome);
        }
        if may_work {
            work.throttle.worked(work.began.elapsed(), began.elapsed());
        }
        let waits_for = match step {
            Step::Following => work.missing_grants(job).await?,
            _ => slowed_by,
        };
        self.report.waits_for = waits_for.unwrap_or_default();
        work.describe(step, &mut self.report);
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
    async fn compare(&mut self, request: u32) -> Result<bool> {
        self.diff.take_if(|it| it.request != request);
        let copier = &mut self.copier;
        if !self
            .diff
            .get_or_insert_with(|| Diff::new(request))
            .step(copier)
            .await?
        {
            return Ok(false);
        }
        if copier.places.is_sharding() && copier.side != Side::New {
            // The log shows only DDL on tables, and the schema's other objects would be lost with it.
            let objects = stored_objects(&mut copier.session, &copier.places.old_homes).await?;
            if !objects.is_empty() {
                return Err(Error::Stop(objects.join("; ")));
            }
        }
        copier.state.diff = request;
        copier
            .state
            .commit(&mut copier.session, &copier.places)
            .await?;
        Ok(true)
    }

    /// The agent grants users their rights on the shards by itself, a moment after the workflow has begun.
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
        Ok(user.map(|it| format!("user {it} has no rights on the shards yet")))
    }

    fn describe(&mut self, step: Step, report: &mut WorkflowReport) {
        let copied = self.copier.progress.iter().map(|it| it.rows).sum();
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
        // Until it has caught up once, the lag is unknown and counts as too much for a switch.
        let unknown = self.began.elapsed() + Duration::from_secs(1);
        report.lag_ms = self
            .copier
            .current_at
            .map_or(unknown, |it| it.elapsed())
            .as_millis() as u64;
        report.diff = self.copier.state.diff;
    }
}
