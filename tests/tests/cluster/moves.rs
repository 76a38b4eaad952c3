//! Plays the quicker scenarios of moves: see `tests/movement/run`. `make movement-test` plays all of them.

use std::time::Duration;

use tokio::process::Command;

use super::succeeds;

/// Packages are fetched at first.
const TIMEOUT: Duration = Duration::from_secs(280);

#[tokio::test]
async fn shards_and_tables_move_also_by_the_commands_of_vitess() -> anyhow::Result<()> {
    succeeds(
        Command::new("movement/run").args(["80", "89", "90"]),
        TIMEOUT,
    )
    .await
}
