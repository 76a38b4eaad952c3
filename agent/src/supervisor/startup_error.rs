//! Explains why mysqld exited during startup: adds the last error in its log to its exit status.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::Path,
};

use vt_agent_core::observed::Process;
use vt_proto::epoch::Incarnation;

/// How much of the end of the error log is read. A failed start logs only a few lines.
const TAIL_BYTES: u64 = 16 << 10;
/// Text in the first line that mysqld logs at each start.
const START: &str = "starting as process";
/// The error that mysqld logs after every failed start, whatever the reason.
const NO_REASON: &str = "Aborting";
const ERROR: &str = "[ERROR]";
/// How the guard's description begins when mysqld exited by itself, and not by a signal.
const EXITED: &str = "exited";

#[derive(Default)]
pub(super) struct StartupError {
    read: Option<(Incarnation, Option<String>)>,
}

impl StartupError {
    /// Adds the logged error to the exit status of a mysqld that failed during startup. The log is read only once.
    pub(super) fn explain(&mut self, process: &mut Process, life: Incarnation, log: &Path) {
        // A mysqld that was killed has logged no reason.
        let Process::Down { how: Some(how) } = process else {
            return;
        };
        if !how.starts_with(EXITED) {
            return;
        }
        if self.read.as_ref().is_none_or(|(of, _)| *of != life) {
            let said = tail(log).unwrap_or_default();
            self.read = Some((life, complaint(&said)));
        }
        if let Some((_, Some(complaint))) = &self.read {
            *how = format!("{how}: {complaint}");
        }
    }
}

fn tail(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The last error logged since the last start, without its timestamp and error code.
fn complaint(log: &str) -> Option<String> {
    let since_start = log.rsplit(START).next()?;
    let mut errors = since_start
        .lines()
        .rev()
        .filter_map(|line| Some(line.split_once(ERROR)?.1));
    let error = errors.find(|error| !error.ends_with(NO_REASON))?;
    let text = error.rsplit_once("[Server] ").map_or(error, |(_, it)| it);
    Some(text.trim().trim_end_matches('.').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_error_of_the_last_start_is_reported_as_the_reason() {
        let line = |rest: &str| format!("2026-12-24T15:31:24.835553Z 0 {rest}\n");
        let start =
            line("[System] [MY-010116] [Server] mysqld (mysqld 9.7.4) starting as process 7");
        let old = line("[ERROR] [MY-000067] [Server] unknown variable 'old=1'.");
        let refused = line("[ERROR] [MY-000067] [Server] unknown variable 'nonsense=1'.");
        let end = line("[ERROR] [MY-010119] [Server] Aborting");
        let full = line(
            "[ERROR] [MY-012592] [InnoDB] Operating system error number 28 in a file operation.",
        );
        for (log, expected) in [
            (String::new(), None),
            (format!("{old}{start}"), None),
            (format!("{old}{start}{end}"), None),
            (
                format!("{old}{end}{start}{refused}{end}"),
                Some("unknown variable 'nonsense=1'"),
            ),
            (
                format!("{start}{refused}{full}{end}"),
                Some("[MY-012592] [InnoDB] Operating system error number 28 in a file operation"),
            ),
        ] {
            assert_eq!(complaint(&log).as_deref(), expected, "{log}");
        }
    }
}
