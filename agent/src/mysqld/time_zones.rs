//! MySQL's tables of named time zones. While they are empty, `CONVERT_TZ()` with a name gives NULL and no error.

use std::time::Duration;

use tokio::{process::Command, time::timeout};

use super::binaries::Binaries;

const TOOL: &str = "mysql_tzinfo_to_sql";
const HOST_ZONES: &str = "/usr/share/zoneinfo";
const TOOL_TIMEOUT: Duration = Duration::from_secs(60);
/// Lower ids stay free for zones that an administrator adds by hand.
const FIRST_ID: u32 = 1_001;

/// The statements that load this host's zones into a new data directory. They must not give it a GTID.
pub(super) async fn statements(binaries: &Binaries) -> Result<String, String> {
    let tool = binaries
        .beside(TOOL)
        .ok_or(format!("no {TOOL} is installed beside mysqld"))?;
    let running = Command::new(tool)
        .arg(HOST_ZONES)
        .kill_on_drop(true)
        .output();
    let output = timeout(TOOL_TIMEOUT, running)
        .await
        .map_err(|_| format!("{TOOL} did not finish"))?;
    let output = output.map_err(|error| format!("{TOOL}: {error}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    match text.split_once("START TRANSACTION;") {
        Some((_, rows)) if output.status.success() => Ok(format!(
            "USE mysql;\nSET sql_log_bin = 0, insert_id = {FIRST_ID};\nSTART TRANSACTION;{rows}"
        )),
        _ => Err(format!("{TOOL} cannot read {HOST_ZONES}: install tzdata")),
    }
}
