//! Supervises this host's mysqld: observes it, asks the core for the next safe action, runs that action, and reports.
//!
//! One loop runs one action at a time, each with a timeout. It makes no decisions itself, and mysqld is not affected
//! when it stops.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use vt_agent_core::{
    Action, Memory, NextStep, Observed, Process, Record, Work, accept, alone, converge, recall,
    report,
};
use vt_proto::{
    desired::{Candidacy, Desired, Goal},
    topology::Tablet,
};

use crate::{
    metrics::SupervisorMetrics,
    mysqld::staged::Install,
    replication::status::Interest,
    state_file::StateFile,
    uplink::{desired::Arrival, report::Outgoing, saved_desired::SavedDesired},
};

use self::{
    host::Host,
    log_names::{detail, goal_name, work_name},
    probes::BackgroundProbes,
    reporter::Reporter,
    starved::Starved,
};

pub mod host;

mod actions;
mod admin_pool;
mod disk;
mod events;
mod foreign_keys;
mod install;
mod locks;
mod log_names;
mod probes;
mod region;
mod reporter;
mod reserved_connections;
mod startup_error;
mod starved;
mod tables;
pub mod users;
mod work;
mod writes;

/// The interval between observations while nothing is happening.
const OBSERVE_PERIOD: Duration = Duration::from_millis(100);
/// The polling interval while other hosts wait for a change in this mysqld that only polling can detect.
const OBSERVE_PERIOD_AWAITING: Duration = Duration::from_millis(10);
/// The polling interval while another host makes a change, such as a promotion. Faster polling would take its CPU time.
const OBSERVE_PERIOD_HOT: Duration = Duration::from_millis(30);
/// The interval between observations while mysqld is starting. Each costs a login attempt.
const OBSERVE_PERIOD_STARTING: Duration = Duration::from_millis(30);
/// How long mysqld is polled faster after the desired state changes, or after mysqld starts or exits.
const HOT: Duration = Duration::from_secs(3);
/// The pause after a failed action.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(20);
/// How long mysqld's last observed state may be reused after an action whose effect on it is predictable.
const OBSERVATION_LASTS: Duration = Duration::from_millis(50);
/// The capacity of the channel for results of background work, which runs one at a time.
const WORK_ENDS_MAX: usize = 4;

/// The channels through which other tasks use the supervisor.
#[derive(Clone, Debug)]
pub struct Handle {
    pub reports: watch::Receiver<Option<Arc<Outgoing>>>,
    pub installs: mpsc::Sender<Install>,
    /// Why mysqld's accounts cannot be created. Empty if there is no problem.
    pub account_problem: watch::Receiver<String>,
}

/// A finished piece of background work and its result.
type WorkEnd = (Work, Result<(), String>);

/// The state of the supervisor's loop.
pub struct Supervisor {
    tablet: Tablet,
    host: Host,
    state: StateFile,
    memory: Memory,
    desired: Option<Desired>,
    order: SavedDesired,
    /// The desired state saved by the agent's previous run, used until a coordinator sends one.
    recalled: Option<Desired>,
    arrivals: watch::Receiver<Option<Arrival>>,
    reports: watch::Sender<Option<Arc<Outgoing>>>,
    installs: mpsc::Receiver<Install>,
    work_ends: (mpsc::Sender<WorkEnd>, mpsc::Receiver<WorkEnd>),
    work: Option<JoinHandle<()>>,
    /// The latest task that writes a row to release waiting commits. It replaces any earlier one.
    push: Option<JoinHandle<()>>,
    /// The task of `Work::Confirm`, which writes a row that a coordinator is waiting for.
    confirm: Option<JoinHandle<()>>,
    started: Instant,
    hot_until: Instant,
    /// The predicted result of the next observation, and the time of the last real one.
    foreseen: Option<(Observed, Instant)>,
    starved: Starved,
    /// The last logged reasons for a refusal and for being blocked, so that each is logged once.
    logged: (Option<String>, Option<String>),
    metrics: SupervisorMetrics,
}

impl Supervisor {
    /// Creates the supervisor and its handle. `arrivals` delivers the desired states.
    pub fn new(
        tablet: Tablet,
        host: Host,
        state: StateFile,
        order: SavedDesired,
        arrivals: watch::Receiver<Option<Arrival>>,
        metrics: SupervisorMetrics,
    ) -> (Self, Handle) {
        let (reports, receiver) = watch::channel(None);
        let (installer, installs) = mpsc::channel(1);
        let (now, account_problem) = (Instant::now(), host.users.problem.subscribe());
        let supervisor = Self {
            tablet,
            host,
            state,
            memory: Memory::default(),
            desired: None,
            order,
            recalled: None,
            arrivals,
            reports,
            installs,
            work_ends: mpsc::channel(WORK_ENDS_MAX),
            work: None,
            push: None,
            confirm: None,
            started: now,
            hot_until: now + HOT,
            foreseen: None,
            starved: Starved::new(),
            logged: (None, None),
            metrics,
        };
        (
            supervisor,
            Handle {
                reports: receiver,
                installs: installer,
                account_problem,
            },
        )
    }

    /// Runs until cancelled. mysqld keeps running afterwards.
    pub async fn run(mut self, cancel: CancellationToken) {
        self.recall();
        tokio::spawn(
            cancel
                .clone()
                .run_until_cancelled_owned(self.starved.clone().keep_time()),
        );
        loop {
            tokio::select! {
                () = cancel.cancelled() => break,
                () = self.round() => {}
            }
        }
        self.stop_work();
        end_task(self.push.take());
        end_task(self.confirm.take());
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// One iteration of the loop: observes, decides, and then acts or waits.
    async fn round(&mut self) {
        let is_ordered = self.take_arrival().await;
        self.take_install().await;
        let has_worked = self.take_work_ends();
        // Discard the predicted state if background work has finished since, or that work would be started again.
        let foreseen = self.foreseen.take().filter(|(_, seen)| {
            !has_worked && seen.elapsed() < OBSERVATION_LASTS && !self.host.guard_has_spoken()
        });
        let known = foreseen.map(|(observed, seen)| {
            let step = self.next_step(&observed, self.now_ms());
            (observed, seen, step)
        });
        // If a new desired state needs no action, observe and report anyway: the coordinator awaits confirmation.
        let known = known.filter(|(.., step)| step.action.is_some() || !is_ordered);
        let (observed, seen, step) = match known {
            Some(known) => known,
            None => {
                let (observed, seen) = (self.look().await, Instant::now());
                let step = self.next_step(&observed, self.now_ms());
                // Report only a state that was really read from mysqld after the last action, never a predicted one.
                self.publish(&observed, &step);
                (observed, seen, step)
            }
        };
        match step.action {
            Some(action) => self.act(action, observed, seen).await,
            None if self.wait(step.blocked.is_some()).await => {
                self.foreseen = Some((observed, seen));
            }
            None => {}
        }
    }

    async fn look(&mut self) -> Observed {
        let interest = self.interest();
        let mut observed = self.host.observe(&interest).await;
        self.host.ask_source(&mut observed, self.state.state());
        let follow = self.desired.as_ref().and_then(|it| it.follow.as_deref());
        self.host.ask_old_server(&mut observed, follow);
        if observed.starved {
            self.starved.note();
        }
        observed.starved = self.starved.is();
        self.memory.look(&observed, self.now_ms());
        observed
    }

    fn next_step(&self, observed: &Observed, now_ms: u64) -> NextStep {
        let (state, memory) = (self.state.state(), &self.memory);
        match (&self.desired, &self.recalled) {
            (None, Some(kept)) => alone(observed, state, memory, kept, now_ms),
            (desired, _) => converge(observed, state, memory, desired.as_ref(), now_ms),
        }
    }

    /// Loads the desired state that the previous run saved, unless the state file shows that it is out of date.
    fn recall(&mut self) {
        let Some(kept) = self.order.load() else {
            return;
        };
        let desired = kept.desired;
        let verdict = recall(self.state.state(), &self.tablet, &kept.cluster_id, &desired);
        if let Err(reason) = verdict {
            tracing::warn!(%reason, "the saved desired state is out of date: mysqld is left unchanged until a coordinator answers");
            return;
        }
        tracing::info!(
            generation = %desired.generation,
            epoch = %desired.epoch,
            goal = goal_name(&desired.goal),
            "using the saved desired state until a coordinator answers"
        );
        let now_ms = self.now_ms();
        self.memory.follow(&desired, now_ms);
        self.memory.kept = Some(desired.generation);
        self.recalled = Some(desired);
    }

    /// Saves the current desired state on disk, for a start of the agent without a coordinator.
    async fn keep_order(&self) -> Result<(), String> {
        let cluster = self.state.state().cluster_id.clone();
        let (Some(cluster), Some(desired)) = (cluster, self.desired.clone()) else {
            return Err("there is no desired state to save".to_owned());
        };
        let kept = self.order.keep(cluster, desired).await;
        kept.map_err(|error| error.to_string())
    }

    fn goal(&self) -> Option<&Goal> {
        self.desired.as_ref().map(|desired| &desired.goal)
    }

    fn interest(&self) -> Interest {
        match self.goal() {
            Some(Goal::Primary { schemas, .. }) => Interest {
                ackers: self.memory.is_late(self.now_ms()),
                schemas: Some(schemas.clone()),
            },
            _ => Interest::default(),
        }
    }

    /// Takes the newest desired state; returns whether it was accepted. A stale or foreign one is logged and refused.
    async fn take_arrival(&mut self) -> bool {
        if !self.arrivals.has_changed().unwrap_or(false) {
            return false;
        }
        let Some(arrival) = self.arrivals.borrow_and_update().clone() else {
            return false;
        };
        let verdict = accept(
            self.state.state(),
            &self.memory,
            &self.tablet.alias,
            &arrival.cluster_id,
            &arrival.desired,
        );
        match verdict {
            Ok(None) => {}
            Ok(Some(joined)) => {
                if let Err(error) = self.state.persist(&joined).await {
                    tracing::error!(%error, "cannot join the cluster");
                    return false;
                }
                tracing::info!(cluster = %arrival.cluster_id, "joined the cluster");
            }
            Err(refusal) => {
                self.log_refusal(refusal.to_string());
                return false;
            }
        }
        self.follow(arrival.desired);
        true
    }

    fn follow(&mut self, desired: Desired) {
        let is_new = self
            .desired
            .as_ref()
            .is_none_or(|before| *before != desired);
        if is_new {
            tracing::info!(
                generation = %desired.generation,
                epoch = %desired.epoch,
                goal = goal_name(&desired.goal),
                "received a new desired state"
            );
            self.hot_until = Instant::now() + HOT;
        }
        let epoch_changes = self
            .desired
            .as_ref()
            .is_some_and(|before| before.epoch != desired.epoch);
        if epoch_changes {
            self.stop_work();
            end_task(self.confirm.take());
            self.memory.confirming = None;
        }
        let now_ms = self.now_ms();
        self.memory.follow(&desired, now_ms);
        self.desired = Some(desired);
        self.recalled = None;
    }

    fn log_refusal(&mut self, text: String) {
        if self.logged.0.as_ref() != Some(&text) {
            tracing::warn!(reason = %text, "refused a desired state");
            self.logged.0 = Some(text);
        }
    }

    fn publish(&mut self, observed: &Observed, step: &NextStep) {
        if self.logged.1 != step.blocked {
            match &step.blocked {
                Some(why) => tracing::info!(%why, "waiting"),
                None => tracing::info!("no longer waiting"),
            }
            self.logged.1.clone_from(&step.blocked);
        }
        let mut report = report(
            &self.tablet,
            observed,
            self.state.state(),
            &self.memory,
            self.desired.as_ref(),
            step,
        );
        report.lock_queue = self.host.locks.queue().map(Box::new);
        let server = observed.server.as_ref();
        let wait_sessions = server.map_or(0, |server| server.wait_sessions);
        self.metrics.observe(&report, wait_sessions);
        self.host
            .note_serving(observed, &report, self.desired.as_ref());
        let hot = Instant::now() < self.hot_until;
        self.reports
            .send_replace(Some(Arc::new(Outgoing { report, hot })));
    }

    /// Runs one action with its timeout, while reports continue. A newer epoch cancels an interruptible action.
    async fn act(&mut self, action: Action, mut observed: Observed, seen: Instant) {
        let promised = self.state.state().promised;
        let started = Instant::now();
        tracing::info!(action = action.name(), detail = %detail(&action), "begin");
        let beside = BackgroundProbes {
            probes: self.host.probes.clone(),
            reports: self.reports.clone(),
            arrivals: self.arrivals.clone(),
            epoch: self.desired.as_ref().map(|desired| desired.epoch),
            may_be_left: matches!(action, Action::Persist(_) | Action::KeepOrder { .. }),
        };
        let settled = tokio::select! {
            settled = self.carry_out(&action, &observed) => settled,
            why = beside.go_on() => Err(why),
        };
        let (outcome, told) = match settled {
            Ok(told) => (Ok(()), told),
            Err(error) => (Err(error), None),
        };
        let took_ms = started.elapsed().as_millis();
        match &outcome {
            Ok(()) => tracing::info!(action = action.name(), took_ms, "done"),
            Err(error) => tracing::warn!(action = action.name(), took_ms, %error, "failed"),
        }
        self.metrics.acted(&action, outcome.is_ok());
        let failed = outcome.is_err();
        let now_ms = self.now_ms();
        self.memory
            .note(&action, outcome, promised, observed.incarnation, now_ms);
        if !failed
            && let Some(record) = told.or_else(|| action.on_success())
            && let Err(error) = self.persist(&record).await
        {
            tracing::error!(%error, "cannot record a finished action in the state file; it will run again");
        }
        if failed {
            tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
        } else if !self.demotes() && action.foresee(&mut observed) {
            self.foreseen = Some((observed, seen));
        }
    }

    async fn carry_out(&mut self, action: &Action, observed: &Observed) -> actions::Settled {
        match action {
            Action::Persist(record) => self.persist(record).await?,
            Action::KeepOrder { .. } => self.keep_order().await?,
            Action::StartWork(work) => self.start_work(work.clone()),
            other => return self.perform(other, observed).await,
        }
        Ok(None)
    }

    async fn persist(&mut self, record: &Record) -> Result<(), String> {
        self.state
            .persist(record)
            .await
            .map_err(|error| error.to_string())
    }

    async fn perform(&mut self, action: &Action, observed: &Observed) -> actions::Settled {
        let limit = Duration::from_millis(action.limit_ms());
        let interruptible = actions::is_interruptible(action);
        let mut guard = self.host.guard_events();
        let mut arrivals = self.arrivals.clone();
        let epoch = self.desired.as_ref().map(|desired| desired.epoch);
        let mut last = observed.clone();
        let reporter = Reporter {
            tablet: &self.tablet,
            state: &self.state,
            memory: &self.memory,
            desired: self.desired.as_ref(),
            reports: &self.reports,
        };
        let acting = timeout(limit, actions::carry_out(&mut self.host, action));
        tokio::pin!(acting);
        loop {
            tokio::select! {
                outcome = &mut acting => {
                    return outcome.unwrap_or_else(|_| {
                        Err(format!("it took longer than {} ms", limit.as_millis()))
                    });
                }
                Ok(()) = guard.changed() => {
                    let status = guard.borrow_and_update().clone();
                    if let Some(status) = status {
                        host::note_process(&mut last, &status);
                        reporter.publish(&last, action);
                    }
                }
                Ok(()) = arrivals.changed() => {
                    let newest = arrivals.borrow_and_update();
                    let newer = newest.as_ref().is_some_and(|arrival| Some(arrival.desired.epoch) > epoch);
                    if newer && interruptible {
                        return Err("cancelled by the desired state of a newer epoch".to_owned());
                    }
                }
            }
        }
    }

    /// Waits for the next event or poll. Returns true if mysqld need not be polled again before the next step: after a
    /// new primary's first row is written, or when a desired state arrives.
    async fn wait(&mut self, is_blocked: bool) -> bool {
        let is_hot = Instant::now() < self.hot_until;
        // Background work reports its own end, so it needs no fast polling.
        let awaits = self.is_awaited() || is_blocked && self.memory.work.is_none();
        let period = match self.host.is_answering() {
            false => OBSERVE_PERIOD_STARTING,
            true if !is_hot => OBSERVE_PERIOD,
            true if awaits => OBSERVE_PERIOD_AWAITING,
            true => OBSERVE_PERIOD_HOT,
        };
        let mut guard = self.host.guard_events();
        tokio::select! {
            () = tokio::time::sleep(period) => {}
            Ok(()) = guard.changed() => { self.hot_until = Instant::now() + HOT; }
            Ok(()) = self.arrivals.changed() => {
                self.arrivals.mark_changed();
                return true;
            }
            Some((work, outcome)) = self.work_ends.1.recv() => {
                let opens = outcome.is_ok() && matches!(work, Work::TermRow { .. });
                self.note_work(&work, outcome);
                return opens;
            }
        }
        false
    }

    /// Whether the goal is a demotion. Then every action is followed by an observation, which gives in-flight
    /// statements time to finish.
    fn demotes(&self) -> bool {
        matches!(self.goal(), Some(Goal::Demote { .. }))
    }

    /// Whether a failover or switchover is waiting for this tablet, so that it should be polled quickly.
    fn is_awaited(&self) -> bool {
        match self.goal() {
            Some(Goal::Replica { candidacy, .. }) => *candidacy != Candidacy::None,
            _ => self.demotes(),
        }
    }

    fn start_work(&mut self, work: Work) {
        let place = match work {
            Work::Push { .. } => &mut self.push,
            Work::Confirm { .. } => &mut self.confirm,
            _ => {
                self.stop_work();
                &mut self.work
            }
        };
        let ends = self.work_ends.0.clone();
        let (alias, desired) = (self.tablet.alias.clone(), self.desired.as_ref());
        let doing = self.host.work(work.clone(), alias, desired);
        let task = tokio::spawn(async move {
            let outcome = doing.await;
            // The receiver lives as long as the supervisor.
            let _ = ends.send((work, outcome)).await;
        });
        end_task(place.replace(task));
    }

    fn stop_work(&mut self) {
        end_task(self.work.take());
        self.host.forget_schemas();
        self.memory.work = None;
    }

    /// Records the results of finished background work, and returns whether there were any.
    fn take_work_ends(&mut self) -> bool {
        let mut has_ended = false;
        while let Ok((work, outcome)) = self.work_ends.1.try_recv() {
            self.note_work(&work, outcome);
            has_ended = true;
        }
        has_ended
    }

    fn note_work(&mut self, work: &Work, outcome: Result<(), String>) {
        match &outcome {
            Ok(()) => tracing::info!(work = ?work_name(work), "background work finished"),
            Err(error) => tracing::warn!(work = ?work_name(work), %error, "background work failed"),
        }
        self.host.forget_schemas();
        let now_ms = self.now_ms();
        self.memory.work_ended(work, outcome, now_ms);
        match work {
            Work::Push { .. } => self.push = None,
            Work::Confirm { .. } => self.confirm = None,
            _ => self.work = None,
        }
    }
}

fn end_task(task: Option<JoinHandle<()>>) {
    if let Some(task) = task {
        task.abort();
    }
}

/// Whether mysqld's process is running, according to the guard's latest status.
pub(crate) fn is_up(process: &Process) -> bool {
    matches!(process, Process::Up)
}

fn elapsed_ms(since: std::time::Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}
