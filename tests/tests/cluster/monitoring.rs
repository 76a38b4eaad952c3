//! Plays the scenarios of what operators see: Prometheus and the dashboards, the console's answers, and the doctor.

use std::time::Duration;

use tokio::process::Command;

use super::succeeds;

/// Packages are fetched at first.
const TIMEOUT: Duration = Duration::from_secs(280);

#[tokio::test]
async fn prometheus_the_console_and_the_doctor_tell_what_happens() -> anyhow::Result<()> {
    let scenarios = ["100", "101", "102", "103"];
    succeeds(Command::new("movement/run").args(scenarios), TIMEOUT).await
}
