//! Plays the quicker scenarios of atomic commits: see `tests/movement/run`. `make movement-test` plays all of them.

use std::time::Duration;

use tokio::process::Command;

use super::succeeds;

/// Packages are fetched at first.
const TIMEOUT: Duration = Duration::from_secs(280);

#[tokio::test]
async fn commits_deadlocks_snapshots_and_streams_span_replica_sets() -> anyhow::Result<()> {
    let mut scenarios = Command::new("movement/run");
    succeeds(scenarios.args(["70", "71", "72", "73", "77"]), TIMEOUT).await
}

#[tokio::test]
async fn transfers_stay_whole_through_failures_and_in_restores() -> anyhow::Result<()> {
    let mut scenarios = Command::new("movement/run");
    scenarios.envs([("MOVEMENT_FAULTS", "3"), ("MOVEMENT_RESTORES", "1")]);
    succeeds(scenarios.args(["75", "78"]), TIMEOUT).await
}
