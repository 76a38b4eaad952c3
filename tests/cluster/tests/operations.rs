//! Runs the manual's procedures for operating the coordinator group, with real processes and the documented commands.

use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use vt_tests::cluster::local::bin_dir;

/// Alerts must also fire if Prometheus has no series before the event, or no longer has any for agents that are gone.
#[test]
fn alerts_fire_on_the_first_occurrence_of_an_event() {
    let output = Command::new("promtool")
        .args(["test", "rules", "alerts/first_event.yml"])
        .output()
        .expect("promtool, of Debian's package prometheus");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}");
}

#[test]
#[ignore = "make long SUITE=clusters"]
fn the_manuals_coordinator_procedures_work_as_written() -> anyhow::Result<()> {
    let output = Command::new("../scripts/operations-test")
        .env("VT_BIN_DIR", bin_dir()?)
        .stdin(Stdio::null())
        .output()
        .context("start the walk")?;
    let said = String::from_utf8_lossy(&output.stdout);
    let complained = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{said}\n{complained}");
    Ok(())
}
