//! `vtctl local restart`: a rolling restart of coordinators and agents, while the cluster keeps serving.

use std::{
    io,
    time::{Duration, Instant},
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::{
    existing,
    up::{Programs, UP_TIMEOUT, start, wait},
};
use crate::{
    failure::{Failure, Kind},
    global::Global,
    local::{
        cluster::{HOST, Member},
        lock,
        process::ProcessId,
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
        if mark.end(DAEMON_TIMEOUT).await? {
            output::note(&format!("{} had to be killed", member.name));
        }
        start(&cluster, &programs)?;
        ready(&member, limit).await?;
        wait(&cluster, &mut progress, limit).await?;
    }
    progress.finish("all coordinators and agents are restarted; no mysqld was stopped");
    Ok(())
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
