//! `vtctl local restart`: a rolling restart of coordinators and agents, while the cluster keeps serving.

use std::{
    io,
    time::{Duration, Instant},
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UnixStream},
};

use super::{
    existing,
    up::{Programs, UP_TIMEOUT, start, wait},
};
use crate::{
    failure::{Failure, Kind},
    global::Global,
    local::{
        cluster::{Cluster, HOST, Member},
        lock,
        process::{self, ProcessId},
    },
    output,
    progress::Progress,
};

/// How long to wait for a daemon to stop, which takes seconds.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout of one readiness request, which a running daemon answers at once.
const PAGE_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub async fn run(global: &Global) -> anyhow::Result<()> {
    let cluster = existing(&global.local_dir()?)?;
    let programs = Programs::find()?;
    let _lock = lock::take(&cluster)?;
    let limit = global.timeout_or(UP_TIMEOUT);
    let mut progress = Progress::start("starting the stopped processes");
    start(&cluster, &programs)?;
    wait(&cluster, &mut progress, limit).await?;
    // One at a time, as in production, so that coordinators keep their majority and applications keep a router.
    for member in cluster.members() {
        progress.step(&format!("restarting {}", member.name));
        let Some(mark) = ProcessId::load_alive(&cluster.pid_file(&member))? else {
            continue;
        };
        if is_handing_over(&cluster, &member, &mark).await {
            take_over(&cluster, &member, &programs).await?;
        } else if mark.end(DAEMON_TIMEOUT).await? {
            output::note(&format!("{} had to be killed", member.name));
        }
        start(&cluster, &programs)?;
        ready(&member, limit).await?;
        wait(&cluster, &mut progress, limit).await?;
    }
    progress.finish("all coordinators and agents are restarted; no mysqld was stopped");
    Ok(())
}

/// Whether this process is an agent that listens for a successor.
async fn is_handing_over(cluster: &Cluster, member: &Member, mark: &ProcessId) -> bool {
    let called = UnixStream::connect(cluster.member_data_dir(member).join("agent.sock")).await;
    called
        .and_then(|it| it.peer_cred())
        .is_ok_and(|it| it.pid() == Some(mark.pid))
}

/// Starts a new agent beside the old one, which keeps its clients and then ends by itself.
async fn take_over(cluster: &Cluster, member: &Member, programs: &Programs) -> anyhow::Result<()> {
    let (config, log) = (cluster.config_file(member), cluster.log_file(member));
    let new = process::start(&programs.agent, &["run", "--take-over"], &config, &log)?;
    let deadline = Instant::now() + 2 * DAEMON_TIMEOUT;
    while new.alive() && Instant::now() < deadline {
        if is_handing_over(cluster, member, &new).await {
            return new.save(&cluster.pid_file(member));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    new.end(DAEMON_TIMEOUT).await?;
    let message = format!(
        "the new {} has not started:\n{}",
        member.name,
        process::log_tail(&log)
    );
    Err(Failure::new(Kind::Failed, message).into())
}

/// Waits until a daemon's readiness endpoint reports that it is ready.
async fn ready(member: &Member, limit: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + limit;
    loop {
        let asked = tokio::time::timeout(PAGE_TIMEOUT, is_ready(member.kind.http()));
        if asked.await.is_ok_and(|answer| answer.unwrap_or(false)) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            let message = format!("{} is not ready after {} s", member.name, limit.as_secs());
            return Err(Failure::new(Kind::Failed, message)
                .next("`vtctl local status` shows the processes; the remaining ones were not restarted")
                .into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn is_ready(port: u16) -> io::Result<bool> {
    let mut stream = TcpStream::connect((HOST, port)).await?;
    let request = format!("GET /readyz HTTP/1.1\r\nHost: {HOST}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut head = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut head).await?;
    Ok(head.ends_with(b" 200"))
}
