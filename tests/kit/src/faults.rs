//! Kills, stops and continues processes, by the script that the tests in Python use too.

use std::process::Command;

use anyhow::{Context as _, ensure};

/// Sends a signal such as `KILL`, `STOP` or `CONT`. After the first two, waits until every thread has taken it.
pub fn signal(pid: Option<i32>, name: &str) -> anyhow::Result<()> {
    let mut script = Command::new(crate::root().join("tests/kit/send-signal"));
    let pid = pid.context("it does not run")?.to_string();
    let sent = script.args([name, &pid]).output()?;
    ensure!(
        sent.status.success(),
        "{}",
        String::from_utf8_lossy(&sent.stderr)
    );
    Ok(())
}

/// Kills a process, like the OOM killer or a crash.
pub fn kill_now(pid: Option<i32>) -> anyhow::Result<()> {
    signal(pid, "KILL")
}
