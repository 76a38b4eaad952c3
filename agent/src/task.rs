//! `vt-agent task`: the child process that runs one task. Its standard input is a socket to the agent, and it exits
//! when that socket closes.

use std::{
    fs, io,
    os::{fd::AsFd, unix::net},
    sync::Arc,
    thread,
    time::Duration,
};

use anyhow::Context as _;
use tokio::{net::UnixStream, runtime::Builder, sync::watch};
use vt_backup::{ArchiveStatus, Pace};
use vt_proto::{
    convert::required,
    task::{ArchiveReport, JobReport, TaskReports},
    wire,
};
use vt_store::Progress;

use self::work::Work;
use crate::{config::Config, mysqld::passwords, tasks::frames};

mod options;
mod replay;
mod work;
mod workflow;

/// The nice value of a job and the mysqld that it starts, so that the tablet and the router get the CPU first.
const NICE: i32 = 10;
/// The time that a cancelled clone gets to close its session on the donor, which would otherwise wait for minutes.
const FAREWELL: Duration = Duration::from_millis(300);
/// The OOM score that makes the kernel kill a task before the tablet's mysqld.
const OOM_SCORE: &str = "800";

/// Runs one task. If `is_background`, no application waits for the task, so it gets a low CPU priority.
pub fn run(config: Config, is_background: bool) -> anyhow::Result<()> {
    as_child(config, is_background, serve)
}

pub fn run_workflow(config: Config) -> anyhow::Result<()> {
    as_child(config, false, workflow::serve)
}

fn as_child(
    config: Config,
    is_background: bool,
    work: impl AsyncFnOnce(Config, UnixStream) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    // Errors are ignored: the task works without these settings, and a container may forbid them.
    let _ = fs::write("/proc/self/oom_score_adj", OOM_SCORE);
    let _ = fs::write("/proc/self/comm", "vt-agent-task");
    if is_background {
        let _ = rustix::process::nice(NICE);
    }
    let line = net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    line.local_addr()
        .context("this command is internal: only an agent can start it")?;
    line.set_nonblocking(true)?;
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let runtime = Builder::new_multi_thread()
        .worker_threads(cores.div_ceil(2).min(2))
        .enable_all()
        .build()?;
    let outcome = runtime.block_on(async {
        passwords::follow(&config).await;
        work(config, UnixStream::from_std(line)?).await
    });
    // Do not wait for threads, because one may hang on an unresponsive file system.
    runtime.shutdown_background();
    outcome
}

async fn serve(config: Config, mut line: UnixStream) -> anyhow::Result<()> {
    let mut order: wire::TaskOrder = frames::receive(&mut line).await?;
    let (tablet, mysqld) = config
        .tablet
        .clone()
        .context("the configuration has no [tablet]")?;
    let tasks = required("tasks", order.tasks.take())?;
    let work = Arc::new(Work {
        cluster_id: order.cluster_id.clone(),
        tasks,
        config,
        tablet,
        mysqld,
        pace: Pace::default(),
        progress: Progress::default(),
    });
    if let Some(replay) = &order.replay {
        return Ok(Box::pin(replay::serve(&work, replay, line)).await?);
    }
    let (status, ended) = (
        watch::Sender::new(ArchiveStatus::default()),
        watch::Sender::new(None),
    );
    let (worker, archive_status, outcome) = (work.clone(), status.clone(), ended.clone());
    let running = tokio::spawn(async move {
        match worker.tasks.jobs.first() {
            Some(job) => drop(outcome.send_replace(Some(Box::pin(worker.job(job)).await))),
            None => Box::pin(worker.archive(&archive_status)).await,
        }
    });
    loop {
        work.pace.set(order.bytes_per_second);
        let reports = reports(
            &work,
            ended.borrow().clone(),
            status.borrow().clone(),
            running.is_finished(),
        );
        let sent = frames::send(&mut line, &wire::TaskReports::from(reports)).await;
        match sent.and(frames::receive(&mut line).await) {
            Ok(next) => order = next,
            Err(_) => break,
        }
    }
    running.abort();
    // Not a tokio timer: the thread that drives timers may hang on an unresponsive file system.
    thread::sleep(FAREWELL);
    Ok(())
}

fn reports(
    work: &Work,
    ended: Option<JobReport>,
    status: ArchiveStatus,
    has_stopped: bool,
) -> TaskReports {
    let mut reports = TaskReports::default();
    match work.tasks.jobs.first() {
        Some(job) => {
            let step = work.progress.now();
            let going = JobReport {
                step: step.name.to_owned(),
                done: step.done,
                total: step.total,
                ..JobReport::begun(job.id.clone())
            };
            reports.jobs.push(ended.unwrap_or(going));
        }
        None => {
            let ArchiveStatus {
                archived,
                fresh_ms,
                spool_bytes,
                gap,
                problem,
                ..
            } = status;
            let epoch = work
                .tasks
                .reign
                .as_ref()
                .map(|it| it.epoch)
                .unwrap_or_default();
            reports.archive = Some(ArchiveReport {
                epoch,
                archived,
                fresh_ms,
                spool_bytes,
                gap,
                diverged: has_stopped,
                problem,
            });
        }
    }
    reports
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_systemd_unit_keeps_the_agent_running_when_a_child_process_is_oom_killed() {
        let unit = include_str!("../../systemd/vt-agent.service");
        assert!(unit.lines().any(|line| line == "OOMPolicy=continue"));
    }
}
