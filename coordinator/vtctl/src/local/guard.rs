//! Queries the guard (the parent process of mysqld) on its control socket, and stops both processes.

use std::{path::Path, time::Duration};

use serde::Deserialize;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
};

use super::process::ProcessId;

/// Names of the guard's files in the agent's data directory.
const SOCKET_FILE: &str = "guard.sock";
const STATE_FILE: &str = "guard.json";
/// The timeout for a response from the guard. It answers from memory, so a slower guard is hung.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum size of a response from the guard.
const ANSWER_BYTES_MAX: u64 = 64 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GuardStatus {
    pub guard: Option<ProcessId>,
    pub mysqld: Option<ProcessId>,
    /// How mysqld last exited, if it is down.
    pub last_exit: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Reply {
    Status(Status),
    Refused(String),
}

#[derive(Deserialize)]
struct Status {
    guard_pid: i32,
    server: Server,
    last_exit: Option<Exit>,
}

#[derive(Deserialize)]
struct Server {
    pid: Option<i32>,
}

#[derive(Deserialize)]
struct Exit {
    how: String,
}

/// The guard's state file, which is enough to find a mysqld whose guard has exited.
#[derive(Default, Deserialize)]
struct State {
    process: Option<ProcessMark>,
}

#[derive(Clone, Copy, Deserialize)]
struct ProcessMark {
    pid: i32,
    start_ticks: u64,
}

/// Queries the guard of this agent's data directory. If it does not answer, falls back to its state file and `/proc`.
pub async fn status(data_dir: &Path) -> GuardStatus {
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, ask(data_dir)).await;
    match answer {
        Ok(Ok(status)) => status,
        Ok(Err(_)) | Err(_) => GuardStatus {
            mysqld: orphan(data_dir),
            ..GuardStatus::default()
        },
    }
}

async fn ask(data_dir: &Path) -> anyhow::Result<GuardStatus> {
    let mut stream = UnixStream::connect(data_dir.join(SOCKET_FILE)).await?;
    stream.write_all(b"{\"command\":\"status\"}\n").await?;
    let mut line = String::new();
    BufReader::new(stream.take(ANSWER_BYTES_MAX))
        .read_line(&mut line)
        .await?;
    let status = match serde_json::from_str(&line)? {
        Reply::Status(status) => status,
        Reply::Refused(why) => anyhow::bail!(
            "the guard of {} refused the status request: {why}",
            data_dir.display()
        ),
    };
    let mysqld = status.server.pid.and_then(ProcessId::of);
    let last_exit = status
        .last_exit
        .map(|exit| exit.how)
        .filter(|_| mysqld.is_none());
    Ok(GuardStatus {
        guard: ProcessId::of(status.guard_pid),
        mysqld,
        last_exit,
    })
}

fn orphan(data_dir: &Path) -> Option<ProcessId> {
    let text = std::fs::read(data_dir.join(STATE_FILE)).ok()?;
    let state: State = serde_json::from_slice(&text).ok()?;
    let process = state.process?;
    ProcessId::of(process.pid).filter(|mark| mark.start_ticks == process.start_ticks)
}

/// Stops the guard and mysqld, with a timeout. The guard, if any, is stopped first: it knows when a clean shutdown of
/// mysqld would wrongly acknowledge writes. Returns whether a process had to be killed.
pub async fn end(data_dir: &Path, limit: Duration) -> anyhow::Result<bool> {
    let status = status(data_dir).await;
    let mut killed = false;
    if let Some(guard) = &status.guard {
        killed |= guard.end(limit).await?;
    }
    if let Some(mysqld) = &status.mysqld {
        killed |= mysqld.end(limit).await?;
    }
    Ok(killed)
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;

    async fn answer(text: &'static str) -> GuardStatus {
        let dir = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(dir.path().join(SOCKET_FILE)).unwrap();
        let server = tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream = BufReader::new(stream);
            let mut line = String::new();
            stream.read_line(&mut line).await.unwrap();
            assert_eq!(line, "{\"command\":\"status\"}\n");
            stream.write_all(text.as_bytes()).await.unwrap();
        });
        let status = status(dir.path()).await;
        server.await.unwrap();
        status
    }

    #[tokio::test]
    async fn the_mysqld_supervisors_response_gives_the_pid_or_the_last_exit_status() {
        let down = r#"{"status":{"guard_pid":1,"incarnation":2,"server":{"state":"down"},"last_exit":{"incarnation":2,"code":null,"signal":9,"how":"killed by signal 9"}}}"#;
        let status = answer(down).await;
        assert_eq!(status.last_exit.as_deref(), Some("killed by signal 9"));
        assert_eq!(status.mysqld, None);
        let running = r#"{"status":{"guard_pid":1,"incarnation":2,"server":{"state":"running","pid":1,"adopted":false},"last_exit":null}}"#;
        assert_eq!(answer(running).await.mysqld.map(|mark| mark.pid), Some(1));
    }

    #[tokio::test]
    async fn the_mysqld_pid_is_read_from_the_state_file_when_its_supervisor_is_not_running() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(status(dir.path()).await, GuardStatus::default());
        let own = ProcessId::of(std::process::id().cast_signed()).unwrap();
        let text = |ticks| {
            format!(
                r#"{{"incarnation":1,"process":{{"pid":{},"start_ticks":{ticks}}}}}"#,
                own.pid
            )
        };
        std::fs::write(dir.path().join(STATE_FILE), text(own.start_ticks)).unwrap();
        assert_eq!(status(dir.path()).await.mysqld, Some(own.clone()));
        std::fs::write(dir.path().join(STATE_FILE), text(own.start_ticks + 1)).unwrap();
        assert_eq!(status(dir.path()).await.mysqld, None);
    }
}
