//! Runs the manual's procedures for operating the coordinator group, with real processes and the documented commands.

use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use vt_tests::cluster::local::bin_dir;

/// Also where Prometheus has no series before that event, and none any more of agents that are gone.
#[test]
fn alerts_are_fired_by_the_first_event() {
    let output = Command::new("promtool")
        .args(["test", "rules", "alerts/first_event.yml"])
        .output()
        .expect("promtool, of Debian's package prometheus");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}");
}

#[test]
#[ignore = "make long SUITE=clusters"]
fn what_operators_are_told_works_as_written() -> anyhow::Result<()> {
    let output = Command::new("scripts/operations-test")
        .env("VT_BIN_DIR", bin_dir()?)
        .stdin(Stdio::null())
        .output()
        .context("start the walk")?;
    let said = String::from_utf8_lossy(&output.stdout);
    let complained = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{said}\n{complained}");
    Ok(())
}
