//! The processes with the simulated tablets, one for each cell: `tests/sim/model/src/main.rs`.

use std::{path::Path, process::Stdio, time::Duration};

use anyhow::{Context, bail};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::{Instant, sleep, timeout},
};

use crate::bench::{agents::TABLETS_PER_SET, group::Group};

const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// How long the tablets may take to reach any awaited state.
const WAIT_TIMEOUT: Duration = Duration::from_secs(420);

/// The sums over the cells that run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub connected: usize,
    pub primaries: usize,
    /// How often a running primary was fenced.
    pub false_failovers: usize,
    /// When a primary last became read-only for a switchover.
    pub demoted_unix_us: usize,
}

struct Cell {
    child: Child,
    commands: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
    is_frozen: bool,
}

pub struct Fleet(Vec<Cell>);

impl Fleet {
    pub fn start(program: &Path, group: &Group, tablets: usize) -> anyhow::Result<Self> {
        let doors = group.doors();
        let files = &doors[0]
            .shown
            .as_ref()
            .context("the group has no TLS")?
            .agent_files;
        let start = |cell: usize| {
            let mut child = Command::new(program)
                .args([cell.to_string(), tablets.to_string()])
                .args(files)
                .args(doors.iter().map(ToString::to_string))
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .kill_on_drop(true)
                .spawn()
                .with_context(|| format!("start {}", program.display()))?;
            let commands = child.stdin.take().context("its input")?;
            let answers = BufReader::new(child.stdout.take().context("its output")?).lines();
            anyhow::Ok(Cell {
                child,
                commands,
                answers,
                is_frozen: false,
            })
        };
        Ok(Self(
            (0..TABLETS_PER_SET).map(start).collect::<Result<_, _>>()?,
        ))
    }

    pub async fn tell(&mut self, command: &str) -> anyhow::Result<Counts> {
        let mut sums = Counts::default();
        for cell in self.0.iter_mut().filter(|it| !it.is_frozen) {
            cell.commands
                .write_all(format!("{command}\n").as_bytes())
                .await?;
        }
        for cell in self.0.iter_mut().filter(|it| !it.is_frozen) {
            let line = timeout(WAIT_TIMEOUT, cell.answers.next_line()).await??;
            let line = line.context("a cell's process has ended")?;
            let numbers = line
                .split(' ')
                .map(str::parse)
                .collect::<Result<Vec<usize>, _>>()?;
            let [connected, primaries, false_failovers, demoted_unix_us] = numbers[..] else {
                bail!("a cell has answered {line}");
            };
            sums.connected += connected;
            sums.primaries += primaries;
            sums.false_failovers += false_failovers;
            sums.demoted_unix_us = sums.demoted_unix_us.max(demoted_unix_us);
        }
        Ok(sums)
    }

    pub async fn seconds_until(
        &mut self,
        since: Instant,
        is_reached: impl Fn(Counts) -> bool,
    ) -> anyhow::Result<f64> {
        loop {
            let counts = self.tell("count").await?;
            if is_reached(counts) {
                return Ok(since.elapsed().as_secs_f64());
            }
            if since.elapsed() > WAIT_TIMEOUT {
                bail!("still {counts:?} after {WAIT_TIMEOUT:?}");
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// The cell's connections stay open, and silent.
    pub async fn freeze(&mut self, cell: usize) -> anyhow::Result<()> {
        let pid = self.0[cell]
            .child
            .id()
            .context("a cell's process has ended")?;
        kill(Pid::from_raw(pid.try_into()?), Signal::SIGSTOP)?;
        self.0[cell].is_frozen = true;
        self.tell(&format!("dead-cell {cell}")).await.map(drop)
    }
}
