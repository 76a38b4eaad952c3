//! The agent's handle on the child process of one task. The child exits when its socket closes, which also happens if
//! the agent dies.

use std::{
    os::{fd::OwnedFd, unix::net},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use tokio::{
    net::UnixStream,
    process::{Child, Command},
    sync::watch,
    time::{Instant, sleep, timeout},
};
use vt_proto::{
    task::{ArchiveReport, JobReport, TaskProblem, TaskReports, Tasks},
    wire,
};

use super::{PERIOD, frames};

/// The timeout for a child's answer, which is immediate unless the host is short of CPU time.
const ANSWER_LIMIT: Duration = Duration::from_secs(300);
/// A job without progress for this long is abandoned. Replaying one ALTER TABLE may take hours.
const STANDSTILL_LIMIT: Duration = Duration::from_secs(12 * 3_600);
/// How long an archiver reports a divergence before it restarts, so that the alert is seen. The archive then has a gap.
const DIVERGED_PAUSE: Duration = Duration::from_secs(120);
const EXIT_LIMIT: Duration = Duration::from_millis(500);
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// The settings with which every child process is started.
#[derive(Clone)]
pub(super) struct Launcher {
    pub config_path: PathBuf,
    pub cluster_id: String,
    pub pace: watch::Sender<u64>,
}

struct Process {
    /// `None` only during `drop`.
    child: Option<Child>,
    line: UnixStream,
    order: wire::TaskOrder,
}

/// A child stops when its socket closes. An archiver gets a moment to store pending heartbeat writes, then is killed.
impl Drop for Process {
    fn drop(&mut self) {
        let runtime = tokio::runtime::Handle::try_current();
        if let (Some(mut child), Ok(runtime)) = (self.child.take(), runtime) {
            runtime.spawn(async move {
                let _ = timeout(EXIT_LIMIT, child.wait()).await;
            });
        }
    }
}

/// Starts a child, and returns it with its socket.
pub(super) fn spawn(config_path: &Path, is_job: bool) -> anyhow::Result<(Child, UnixStream)> {
    spawn_as("task", config_path, is_job)
}

pub(super) fn spawn_as(
    command: &str,
    config_path: &Path,
    is_job: bool,
) -> anyhow::Result<(Child, UnixStream)> {
    let (ours, theirs) = net::UnixStream::pair()?;
    ours.set_nonblocking(true)?;
    // Run this process's own binary, even if an upgrade has replaced the file.
    let child = Command::new("/proc/self/exe")
        .arg0("vt-agent")
        .args([command, "--config"])
        .arg(config_path)
        .args(is_job.then_some("--background"))
        .env_remove("NOTIFY_SOCKET")
        .stdin(OwnedFd::from(theirs))
        // Kill an archiver on drop, because two must not share a spool. A job needs time to close its CLONE session.
        .kill_on_drop(!is_job)
        .spawn()
        .context("the task's process cannot be started")?;
    Ok((child, UnixStream::from_std(ours)?))
}

impl Launcher {
    fn start(&self, tasks: Tasks) -> anyhow::Result<Process> {
        let (child, line) = spawn(&self.config_path, !tasks.jobs.is_empty())?;
        let order = wire::TaskOrder {
            cluster_id: self.cluster_id.clone(),
            tasks: Some(tasks.into()),
            ..Default::default()
        };
        Ok(Process {
            child: Some(child),
            line,
            order,
        })
    }

    async fn ask(&self, process: &mut Process) -> anyhow::Result<TaskReports> {
        let order = wire::TaskOrder {
            bytes_per_second: *self.pace.borrow(),
            ..std::mem::take(&mut process.order)
        };
        let asking = async {
            let sent = frames::send(&mut process.line, &order).await;
            match sent.and(frames::receive::<wire::TaskReports>(&mut process.line).await) {
                Ok(reports) => Ok(reports.try_into()?),
                Err(_) => {
                    let child = process.child.as_mut().context("the task has no process")?;
                    let status = child.wait().await?;
                    bail!("the task's process has exited ({status}): see the agent's log")
                }
            }
        };
        timeout(ANSWER_LIMIT, asking)
            .await
            .context("the task's process does not answer")?
    }

    /// Runs the single job in `tasks` in a child process, until it has ended.
    pub(super) async fn job(self, tasks: Tasks, says: watch::Sender<JobReport>) {
        let following = async {
            let (mut process, mut moved) = (self.start(tasks)?, Instant::now());
            while !says.borrow().has_ended() {
                let report = self
                    .ask(&mut process)
                    .await?
                    .jobs
                    .pop()
                    .context("the task's process has no job")?;
                if says.send_replace(report.clone()) != report {
                    moved = Instant::now();
                }
                ensure!(
                    moved.elapsed() < STANDSTILL_LIMIT,
                    "the job has made no progress for hours in step '{}'",
                    report.step
                );
                sleep(PERIOD).await;
            }
            Ok(())
        };
        if let Err(error) = following.await {
            says.send_modify(|it| {
                it.problem = Some(TaskProblem {
                    code: "task.died".to_owned(),
                    message: format!("{error:#}"),
                })
            });
        }
        let report = says.borrow();
        match &report.problem {
            Some(it) => tracing::warn!(
                name = report.id.name,
                code = it.code,
                error = it.message,
                "a job has failed"
            ),
            None => {
                tracing::info!(kind = ?report.id.kind, name = report.id.name, "a job has finished")
            }
        }
    }

    /// Keeps an archiver running.
    pub(super) async fn archive(self, tasks: Tasks, says: watch::Sender<ArchiveReport>) {
        loop {
            let Err(error) = self.follow_archiver(tasks.clone(), &says).await;
            tracing::warn!(%error, "restarting the archiver");
            says.send_modify(|it| it.problem = Some(format!("{error:#}")));
            sleep(RESTART_PAUSE).await;
        }
    }

    async fn follow_archiver(
        &self,
        tasks: Tasks,
        says: &watch::Sender<ArchiveReport>,
    ) -> anyhow::Result<std::convert::Infallible> {
        let mut process = self.start(tasks)?;
        let mut in_order = Instant::now();
        loop {
            if !says.borrow().diverged {
                in_order = Instant::now();
            }
            ensure!(
                in_order.elapsed() < DIVERGED_PAUSE,
                "the archive had diverged from the primary"
            );
            says.send_replace(
                self.ask(&mut process)
                    .await?
                    .archive
                    .context("the task's process is not archiving")?,
            );
            sleep(PERIOD).await;
        }
    }
}
