//! Replaces a running agent without an error for its clients. The new agent takes over the tablet and the listening
//! sockets. The old one keeps only its router, until its clients have left.
//!
//! They talk over a Unix socket in the data directory. Neighbouring releases must understand each other:
//! 1. The old agent sends one line: the address of its service manager, or nothing.
//! 2. The new one sends `TAKE_OVER`. A caller that leaves instead has changed nothing.
//! 3. The old one stops all but its router, and releases its lock. It sends `LISTENER` with each socket, then `RELEASED`.
//! 4. The new one starts, and sends `SERVING`. Only then does the old one stop accepting clients.

use std::{
    fs::{self, Permissions},
    io::{self, ErrorKind, IoSlice, IoSliceMut, Read as _, Write as _},
    mem::MaybeUninit,
    net::TcpListener,
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::{fs::PermissionsExt as _, net},
    },
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg, sockopt::socket_peercred,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
    task::spawn_blocking,
    time::{sleep, timeout},
};

/// `vtctl local restart` knows this name too.
const SOCKET_FILE: &str = "agent.sock";
const TAKE_OVER: u8 = b'T';
const LISTENER: u8 = b'L';
const RELEASED: u8 = b'R';
const SERVING: u8 = b'S';
/// The time limit for each step. Stopping and starting together stay below the watchdog's 20 s.
const STEP_TIME_MAX: Duration = Duration::from_secs(12);
/// How long a caller has to say that it takes over.
const CALLER_TIME_MAX: Duration = Duration::from_secs(2);
const GREETING_BYTES_MAX: u64 = 4_096;
const LOOK_PAUSE: Duration = Duration::from_millis(250);
/// An old router stops when no agent has run for this long: somebody has stopped the service.
const ORPHAN_TIME: Duration = Duration::from_secs(2);
const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// Where a running agent waits for its successor.
pub(super) struct Entrance(Option<UnixListener>);

pub(super) struct Successor {
    stream: net::UnixStream,
    pid: u32,
}

pub(super) struct Predecessor {
    stream: net::UnixStream,
    pub listeners: Vec<Arc<TcpListener>>,
}

impl Entrance {
    /// The caller must have the data directory's lock.
    pub(super) fn open(data_dir: &Path) -> Self {
        let path = data_dir.join(SOCKET_FILE);
        // An earlier agent may have left it.
        drop(fs::remove_file(&path));
        let opened = UnixListener::bind(&path)
            .and_then(|it| fs::set_permissions(&path, Permissions::from_mode(0o600)).map(|()| it));
        if let Err(error) = &opened {
            tracing::warn!(%error, path = %path.display(), "this agent cannot be restarted without disconnecting its clients");
        }
        Self(opened.ok())
    }

    pub(super) async fn successor(&self) -> Successor {
        let Some(listener) = &self.0 else {
            return std::future::pending().await;
        };
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    if let Ok(Ok(Some(successor))) = timeout(CALLER_TIME_MAX, greet(stream)).await {
                        return successor;
                    }
                }
                Err(_) => sleep(LOOK_PAUSE).await,
            }
        }
    }
}

async fn greet(mut stream: UnixStream) -> io::Result<Option<Successor>> {
    let manager = std::env::var(NOTIFY_SOCKET).unwrap_or_default();
    stream.write_all(format!("{manager}\n").as_bytes()).await?;
    if stream.read_u8().await? != TAKE_OVER {
        return Ok(None);
    }
    let stream = stream.into_std()?;
    stream.set_nonblocking(false)?;
    limit_time(&stream)?;
    Ok(Some(Successor {
        pid: peer_pid(&stream)?,
        stream,
    }))
}

fn limit_time(stream: &net::UnixStream) -> io::Result<()> {
    stream.set_read_timeout(Some(STEP_TIME_MAX))?;
    stream.set_write_timeout(Some(STEP_TIME_MAX))
}

fn peer_pid(stream: &net::UnixStream) -> io::Result<u32> {
    Ok(socket_peercred(stream)?
        .pid
        .as_raw_nonzero()
        .get()
        .unsigned_abs())
}

impl Successor {
    /// Sends the listeners, and waits until the new agent serves. Returns its pid.
    pub(super) async fn let_start(mut self, listeners: &[TcpListener]) -> io::Result<u32> {
        let listeners = listeners
            .iter()
            .map(TcpListener::try_clone)
            .collect::<io::Result<Vec<_>>>()?;
        let talk = move || {
            for listener in &listeners {
                let (mut space, sockets) = (
                    [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))],
                    [listener.as_fd()],
                );
                let mut control = SendAncillaryBuffer::new(&mut space);
                control.push(SendAncillaryMessage::ScmRights(&sockets));
                sendmsg(
                    &self.stream,
                    &[IoSlice::new(&[LISTENER])],
                    &mut control,
                    SendFlags::NOSIGNAL,
                )?;
            }
            self.stream.write_all(&[RELEASED])?;
            let mut answer = [0];
            self.stream.read_exact(&mut answer)?;
            (answer == [SERVING])
                .then_some(self.pid)
                .ok_or(ErrorKind::InvalidData.into())
        };
        spawn_blocking(talk).await?
    }
}

/// Connects to the running agent, and reads its greeting.
fn call(data_dir: &Path) -> anyhow::Result<(net::UnixStream, String)> {
    let stream = net::UnixStream::connect(data_dir.join(SOCKET_FILE)).with_context(|| {
        format!(
            "no agent in {} can hand over: it is not running; start it the usual way",
            data_dir.display()
        )
    })?;
    limit_time(&stream)?;
    let mut greeting = String::new();
    let mut reader = io::BufReader::new((&stream).take(GREETING_BYTES_MAX));
    io::BufRead::read_line(&mut reader, &mut greeting)
        .context("the running agent does not answer")?;
    let manager = greeting
        .strip_suffix('\n')
        .context("the running agent is stopping")?;
    Ok((stream, manager.to_owned()))
}

impl Predecessor {
    /// Has the running agent give up its data directory. It blocks, before this agent has started anything.
    pub(super) fn ask(data_dir: &Path) -> anyhow::Result<Self> {
        let (mut stream, _) = call(data_dir)?;
        // The files that another user's agent creates would be of no use to the service.
        if socket_peercred(&stream)?.uid != rustix::process::geteuid() {
            bail!(
                "the running agent belongs to another user; under systemd, run: systemctl reload vt-agent"
            );
        }
        stream.write_all(&[TAKE_OVER])?;
        let mut listeners = Vec::new();
        loop {
            let (mut space, mut byte) = (
                [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))],
                [0],
            );
            let mut control = RecvAncillaryBuffer::new(&mut space);
            recvmsg(
                &stream,
                &mut [IoSliceMut::new(&mut byte)],
                &mut control,
                RecvFlags::CMSG_CLOEXEC,
            )
            .context("the running agent has not handed over")?;
            for message in control.drain() {
                if let RecvAncillaryMessage::ScmRights(sockets) = message {
                    listeners.extend(sockets.map(|it| Arc::new(it.into())));
                }
            }
            match byte {
                [LISTENER] => {}
                [RELEASED] => return Ok(Self { stream, listeners }),
                _ => bail!("the running agent has ended instead of handing over"),
            }
        }
    }

    pub(super) fn dismiss(mut self) {
        // If it has gone, there is nothing to dismiss.
        drop(self.stream.write_all(&[SERVING]));
    }
}

/// Returns when no agent has been running in the data directory for a while.
pub(super) async fn orphaned(data_dir: &Path) {
    let mut seen = Instant::now();
    while seen.elapsed() < ORPHAN_TIME {
        sleep(LOOK_PAUSE).await;
        let called = UnixStream::connect(data_dir.join(SOCKET_FILE)).await;
        if !called.is_err_and(|it| {
            matches!(
                it.kind(),
                ErrorKind::NotFound | ErrorKind::ConnectionRefused
            )
        }) {
            seen = Instant::now();
        }
    }
}

/// Starts this program as the running agent's successor, and returns once it serves. The new agent detaches itself, so that
/// it is the service manager's child before it becomes the main process. systemd would not wait for it at a stop otherwise.
pub fn restart(data_dir: &Path, config_path: &Path) -> anyhow::Result<()> {
    let (running, manager) = call(data_dir)?;
    let running_pid = peer_pid(&running)?;
    drop(running);
    let mut command = Command::new(
        std::env::current_exe().context("cannot find the path of the vt-agent program")?,
    );
    // Its end closes this pair.
    let (mut life, its_end) = net::UnixStream::pair()?;
    life.set_read_timeout(Some(LOOK_PAUSE))?;
    command
        .args(["run", "--take-over", "--detach", "--config"])
        .arg(config_path)
        .stdin(OwnedFd::from(its_end));
    if !manager.is_empty() {
        anyhow::ensure!(
            std::env::var_os("MAINPID").is_some(),
            "the agent runs under systemd; run: systemctl reload vt-agent"
        );
        command.env(NOTIFY_SOCKET, manager);
    } else {
        // The new agent must not keep the caller's pipe open.
        let log = |descriptor| {
            let path = format!("/proc/{running_pid}/fd/{descriptor}");
            fs::File::options()
                .append(true)
                .open(path)
                .map_or(Stdio::null(), Stdio::from)
        };
        command.stdout(log(1)).stderr(log(2));
    }
    command.status().context("cannot start the new agent")?;
    drop(command);
    let deadline = Instant::now() + 3 * STEP_TIME_MAX;
    while Instant::now() < deadline {
        if life.read(&mut [0]).is_ok() {
            bail!("the new agent has ended; its log says why");
        }
        if call(data_dir)
            .is_ok_and(|(stream, _)| peer_pid(&stream).is_ok_and(|it| it != running_pid))
        {
            return Ok(());
        }
    }
    bail!("the new agent does not serve yet; see its log")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_successor_gets_the_listeners_with_the_connections_that_wait_in_them() {
        let folder = tempfile::tempdir().unwrap();
        let refusal = Predecessor::ask(folder.path()).map(drop).unwrap_err();
        assert!(refusal.to_string().contains("the usual way"), "{refusal}");
        let (entrance, listener) = (
            Entrance::open(folder.path()),
            TcpListener::bind("127.0.0.1:0").unwrap(),
        );
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let path = folder.path().to_owned();
        let new = spawn_blocking(move || {
            drop(call(&path).unwrap());
            let predecessor = Predecessor::ask(&path).unwrap();
            let listeners = predecessor.listeners.clone();
            predecessor.dismiss();
            listeners
        });
        let pid = entrance
            .successor()
            .await
            .let_start(&[listener])
            .await
            .unwrap();
        assert_eq!(pid, std::process::id());
        let (_, peer) = new.await.unwrap()[0].accept().unwrap();
        assert_eq!(peer, client.local_addr().unwrap());
    }
}
