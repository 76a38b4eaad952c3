//! Runs the tablet's tasks alongside the supervisor: starts those in the newest desired state, stops those that it no
//! longer lists, and reports progress.
//!
//! Everything that accesses a backup store runs in a child process (`vt-agent task`), so that it can neither stall nor
//! crash the router and the supervisor. Without tasks this loop sleeps and writes nothing.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use vt_agent_core::tasks::{is_newer, may_start, pace};
use vt_proto::{
    report::Report,
    task::{ArchiveReport, Job, JobId, JobKind, JobReport, TaskProblem, TaskReports, Tasks},
};

use self::{child::Launcher, purge::Purger};
use crate::{
    config::{Config, MysqldConfig},
    mysqld::{
        Layout,
        staged::{self, Install, Staged},
    },
    uplink::{
        desired::Arrival,
        report::{Outgoing, TaskChannels},
        saved_desired::SavedDesired,
    },
};

mod child;
pub mod frames;
mod purge;
pub mod replay;
mod usage;
pub mod workflows;

const PERIOD: Duration = Duration::from_millis(200);
/// How long an archiver keeps running after its primary is replaced, because it may hold data that exists nowhere else.
const LINGER: Duration = Duration::from_secs(3);
const INSTALL_RETRY: Duration = Duration::from_secs(5);
/// The file with the last task order, with which archiving continues while no coordinator answers.
const KEPT_FILE: &str = "last-tasks";

/// A running task and its latest report. Dropping it aborts the task.
struct Running<T> {
    said: watch::Receiver<T>,
    _work: AbortOnDropHandle<()>,
}

impl<T: Clone> Running<T> {
    fn start<F: Future<Output = ()> + Send + 'static>(
        first: T,
        work: impl FnOnce(watch::Sender<T>) -> F,
    ) -> Self {
        let (says, said) = watch::channel(first);
        Self {
            said,
            _work: AbortOnDropHandle::new(tokio::spawn(work(says))),
        }
    }

    fn said(&self) -> T {
        self.said.borrow().clone()
    }
}

/// The state of the task loop.
pub struct Runner {
    line: TaskChannels,
    reports: watch::Receiver<Option<Arc<Outgoing>>>,
    installs: mpsc::Sender<Install>,
    layout: Layout,
    launcher: Launcher,
    purger: Purger,
    jobs: BTreeMap<JobId, Running<JobReport>>,
    archiver: Option<(Tasks, Running<ArchiveReport>)>,
    archiver_wanted: Instant,
    /// Whether backup or restore jobs may have left files behind that still have to be removed.
    is_littered: bool,
}

impl Runner {
    pub fn new(
        (config, mysqld, config_path): (&Config, &MysqldConfig, PathBuf),
        line: TaskChannels,
        reports: watch::Receiver<Option<Arc<Outgoing>>>,
        installs: mpsc::Sender<Install>,
    ) -> Self {
        let layout = Layout::new(&config.data_dir, Some(&mysqld.data_dir));
        Self {
            line,
            reports,
            installs,
            launcher: Launcher {
                config_path,
                cluster_id: String::new(),
                pace: watch::Sender::new(0),
            },
            purger: Purger {
                layout: layout.clone(),
                password: config.credentials.admin.clone(),
                include: mysqld.include.clone(),
                archived: watch::Sender::new(None),
            },
            layout,
            jobs: BTreeMap::new(),
            archiver: None,
            archiver_wanted: Instant::now(),
            is_littered: true,
        }
    }

    /// Runs until cancelled, which also stops the child processes.
    pub async fn run(mut self, cancel: CancellationToken) {
        cancel.run_until_cancelled(self.follow_orders()).await;
    }

    async fn follow_orders(&mut self) {
        let kept = SavedDesired::named(&self.layout.data_dir, KEPT_FILE);
        let purger = self.purger.clone();
        let purging = Running::start(false, |says| purger.run(says));
        let mut orders = self.line.orders.subscribe();
        orders.mark_changed();
        let (mut order, mut is_live) = (kept.load(), false);
        loop {
            let tasks_of =
                |order: &Option<Arrival>| order.as_ref().and_then(|it| it.desired.tasks.clone());
            let before = tasks_of(&order);
            tokio::select! {
                () = sleep(PERIOD), if before.is_some() => {}
                _ = orders.changed() => {
                    let new = orders.borrow_and_update().clone();
                    if let Some(new) = new.filter(|new| !is_live || order.as_ref().is_none_or(|old| is_newer(&new.desired, &old.desired))) {
                        (order, is_live) = (Some(new), true);
                    }
                }
            }
            let Some(Arrival {
                cluster_id,
                desired,
            }) = &order
            else {
                continue;
            };
            self.launcher.cluster_id.clone_from(cluster_id);
            self.follow(desired.tasks.as_deref(), is_live).await;
            self.line
                .reports
                .send_replace(desired.tasks.as_ref().map(|tasks| {
                    Box::new(TaskReports {
                        revision: tasks.revision,
                        archive: self.archiver.as_ref().map(|(_, it)| it.said()),
                        jobs: self.jobs.values().map(Running::said).collect(),
                        short_of_space: purging.said(),
                    })
                }));
            // Do not save the task list during a change of primary, which needs the same disk.
            let is_calm = desired.tasks.as_ref().is_none_or(|it| it.reign.is_some());
            if desired.tasks != before
                && is_calm
                && let Err(error) = kept.keep(cluster_id.clone(), desired.clone()).await
            {
                tracing::warn!(%error, "cannot save the tasks for a restart without coordinators");
            }
        }
    }

    /// Starts and stops tasks. Backup jobs run only if `tasks` came from a coordinator, not from the saved file.
    async fn follow(&mut self, tasks: Option<&Tasks>, is_live: bool) {
        let archived = tasks.and_then(|it| it.archived.clone());
        self.purger
            .archived
            .send_if_modified(|known| std::mem::replace(known, archived) != *known);
        let Some(tasks) = tasks else {
            self.jobs.clear();
            self.archiver = None;
            return;
        };
        self.keep_archiver(tasks);
        let outgoing = self.reports.borrow().clone();
        if let Some(outgoing) = outgoing.filter(|_| is_live) {
            if self.is_littered && self.jobs.is_empty() && tasks.jobs.is_empty() {
                self.clear_litter().await;
            }
            self.keep_jobs(tasks, &outgoing.report);
        }
    }

    fn keep_archiver(&mut self, tasks: &Tasks) {
        let Some(reign) = tasks.reign.as_ref().filter(|_| tasks.archives) else {
            // Stop the archiver at once after a restore, because its source may soon write a different history.
            let is_over = self.archiver_wanted.elapsed() > LINGER;
            self.archiver
                .take_if(|(old, _)| is_over || old.lineage != tasks.lineage);
            return;
        };
        self.archiver_wanted = Instant::now();
        let wanted = Tasks {
            revision: 0,
            archived: None,
            jobs: Vec::new(),
            ..tasks.clone()
        };
        if self
            .archiver
            .as_ref()
            .is_none_or(|(known, _)| *known != wanted)
        {
            self.archiver = None;
            tracing::info!(epoch = %reign.epoch, primary = %reign.primary, "archiving the binary log");
            let first = ArchiveReport {
                epoch: reign.epoch,
                ..ArchiveReport::default()
            };
            let running = Running::start(first, |says| {
                self.launcher.clone().archive(wanted.clone(), says)
            });
            self.archiver = Some((wanted, running));
        }
    }

    fn keep_jobs(&mut self, tasks: &Tasks, report: &Report) {
        self.launcher.pace.send_replace(pace(report));
        self.jobs
            .retain(|id, _| tasks.jobs.iter().any(|job| job.id == *id));
        for job in &tasks.jobs {
            if self.jobs.contains_key(&job.id) || !may_start(job.id.kind, report) {
                continue;
            }
            tracing::info!(kind = ?job.id.kind, name = job.id.name, "starting a job");
            let first = JobReport::begun(job.id.clone());
            let alone = Tasks {
                jobs: vec![job.clone()],
                ..tasks.clone()
            };
            let running = match job.id.kind {
                JobKind::Install => Running::start(first, |says| {
                    install(
                        self.installs.clone(),
                        self.layout.clone(),
                        job.clone(),
                        says,
                    )
                }),
                _ => Running::start(first, |says| self.launcher.clone().job(alone, says)),
            };
            self.jobs.insert(job.id.clone(), running);
            self.is_littered = true;
        }
    }

    async fn clear_litter(&mut self) {
        self.is_littered = false;
        for dir in staged::leftovers(&self.layout)
            .into_iter()
            .chain([self.layout.jobs_dir()])
        {
            match tokio::fs::remove_dir_all(&dir)
                .await
                .map_err(|it| it.kind())
            {
                Ok(()) | Err(std::io::ErrorKind::NotFound) => {}
                // Try again later: a process that was just stopped may still be writing to the directory.
                Err(std::io::ErrorKind::DirectoryNotEmpty) => self.is_littered = true,
                Err(error) => {
                    tracing::warn!(dir = %dir.display(), %error, "the files of a job cannot be removed")
                }
            }
        }
    }
}

/// Asks the supervisor to install restored data, retrying until it succeeds: the restore waits for every tablet.
async fn install(
    installs: mpsc::Sender<Install>,
    layout: Layout,
    job: Job,
    says: watch::Sender<JobReport>,
) {
    loop {
        let (outcome, answer) = oneshot::channel();
        // If the supervisor has stopped, the request is dropped, which closes the reply channel.
        let _ = installs
            .send(Install {
                staged: Staged::new(&layout, &job.id.name),
                epoch: job.epoch,
                outcome,
            })
            .await;
        match answer.await {
            Ok(Ok(facts)) => {
                return says.send_modify(|it| (it.restored, it.problem) = (Some(facts), None));
            }
            Ok(Err(message)) => says.send_modify(|it| {
                it.problem = Some(TaskProblem {
                    code: "restore.install".to_owned(),
                    message,
                })
            }),
            Err(_) => return,
        }
        sleep(INSTALL_RETRY).await;
    }
}
