//! Checks that MySQL is installed before a local cluster starts, and says how to install it on this system.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::Context as _;

use crate::failure::{Failure, Kind};

/// The exit code of `vt-agent find-mysqld` if there is no usable server.
const NOT_FOUND: i32 = 1;

/// Checks that MySQL is installed by asking the agent, which finds the server it would start and has its own timeout.
pub fn check(agent: &Path, prefix: Option<&Path>) -> anyhow::Result<()> {
    let mut command = Command::new(agent);
    command.arg("find-mysqld").stdin(Stdio::null());
    if let Some(prefix) = prefix {
        command.arg("--prefix").arg(prefix);
    }
    let output = command
        .output()
        .with_context(|| format!("cannot run {}", agent.display()))?;
    if output.status.code() != Some(NOT_FOUND) {
        return Ok(());
    }
    let reason = String::from_utf8_lossy(&output.stderr);
    let reason = reason.trim().trim_start_matches("vt-agent: ");
    let system = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let next = format!(
        "{}\n        or unpack MySQL's generic Linux archive anywhere, and add --mysql-prefix DIR",
        advice(&system)
    );
    Err(Failure::new(Kind::NotFound, reason).next(next).into())
}

/// How to install MySQL on this system. `system` is the text of `/etc/os-release`.
fn advice(system: &str) -> &'static str {
    let values = system.lines().filter_map(|line| {
        let value = line.strip_prefix("ID=").or(line.strip_prefix("ID_LIKE="))?;
        Some(value.trim_matches(['"', '\'']))
    });
    let names: Vec<&str> = values.flat_map(str::split_whitespace).collect();
    if names.contains(&"ubuntu") {
        "run `apt install mysql-server-core-8.0` (after Ubuntu 24.04: mysql-server-core)"
    } else if names.contains(&"debian") {
        "Debian has only MariaDB: add MySQL's APT repository, and run `apt install mysql-community-server-core`"
    } else if names.contains(&"fedora") || names.contains(&"rhel") {
        "add MySQL's Yum repository, and run `dnf install mysql-community-server`"
    } else {
        "install your system's package of the MySQL server; MariaDB does not work"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_installation_advice_matches_the_linux_distribution() {
        for (system, words) in [
            ("VERSION_ID=\"12\"\nID=debian", "APT repository"),
            ("ID=ubuntu\nID_LIKE=debian", "mysql-server-core-8.0"),
            ("ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"", "dnf"),
            ("", "your system's package"),
        ] {
            assert!(advice(system).contains(words), "{system}");
        }
    }
}
