//! Reads the binary log position that the dump tool recorded in a dump.

use std::{
    fs,
    io::Read as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use vt_proto::{follow::Position, gtid::GtidSet, text::unmarked};

use super::Part;

/// How much of a dump is searched for its position. It precedes the first table, but an old cluster's GTID set may be
/// long.
const HEAD_BYTES: u64 = 4 << 20;
/// The keys that precede each value in the output of mysqldump, MySQL Shell and the versions of mydumper.
const FILE: [&str; 5] = [
    "SOURCE_LOG_FILE",
    "MASTER_LOG_FILE",
    "\"binlogFile\"",
    "\tLog:",
    "\nFile ",
];
const OFFSET: [&str; 5] = [
    "SOURCE_LOG_POS",
    "MASTER_LOG_POS",
    "\"binlogPosition\"",
    "\tPos:",
    "\nPosition ",
];
const GTIDS: [&str; 5] = [
    "GTID_PURGED=",
    "\"gtidExecuted\"",
    "\tGTID:",
    "Executed_Gtid_Set",
    "executed_gtid_set",
];

/// The binary log position of a dump, as file and offset and as a GTID set.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DumpPosition {
    pub file: Option<Position>,
    pub gtids: Option<Position>,
}

impl DumpPosition {
    /// Reads the position from a dump's files or folder. Files with different positions cannot be replicated from.
    pub fn of(paths: &[PathBuf]) -> anyhow::Result<Self> {
        let mut found = None;
        for path in paths {
            let text = notes(path).with_context(|| path.display().to_string())?;
            ensure!(
                !is_inconsistent(&text),
                "{}: MySQL Shell reports that the binary log position does not match the rows of this dump: dump again with consistent: true, as a user with RELOAD",
                path.display()
            );
            let made = Self::read(&text);
            ensure!(
                found.as_ref().is_none_or(|first| *first == made),
                "{} has another binary log position than the files before it: dump all databases in one command",
                path.display()
            );
            found = Some(made);
        }
        Ok(found.unwrap_or_default())
    }

    fn read(text: &str) -> Self {
        // The search ends at the first table, because rows may contain any text.
        let ends = ["\nCREATE TABLE", "\nINSERT INTO"].map(|it| text.find(it));
        let text = &text[..ends.into_iter().flatten().min().unwrap_or(text.len())];
        let text = text.replace("/*!80000 '+'*/", "").replace("\\n", "");
        let value = |keys: [&str; 5]| {
            let (at, key) = keys
                .iter()
                .filter_map(|key| Some((text.find(key)?, key)))
                .min()?;
            Some(text[at + key.len()..].trim_start_matches([' ', '=', ':', '\'', '"']))
        };
        let word = |keys| {
            value(keys)?
                .split(['\'', '"', ',', ';', '\r', '\n', ' '])
                .next()
        };
        let file = word(FILE).filter(|it| !it.is_empty());
        let file = file.zip(word(OFFSET).and_then(|it| it.parse().ok()));
        let gtids = value(GTIDS).and_then(|rest| {
            // A GTID set continues on the next line after each comma.
            let rest = rest.replace(",\r\n", ",").replace(",\n", ",");
            rest.split(['\'', '"', '\r', '\n'])
                .next()?
                .parse::<GtidSet>()
                .ok()
        });
        Self {
            file: file.map(|(name, offset)| Position::File {
                name: name.to_owned(),
                offset,
            }),
            gtids: gtids.filter(|it| !it.is_empty()).map(Position::Gtids),
        }
    }
}

/// Whether MySQL Shell marked the dump as inconsistent. It records a binary log position even if it could not block
/// writes for its snapshot.
fn is_inconsistent(notes: &str) -> bool {
    serde_json::from_str::<Value>(unmarked(notes))
        .is_ok_and(|it| it["gtidExecutedInconsistent"] == true || it["consistent"] == false)
}

fn notes(path: &Path) -> anyhow::Result<String> {
    let found = fs::metadata(path)?;
    ensure!(
        found.is_dir() || found.is_file(),
        "a pipe cannot be read twice: save the dump to a file"
    );
    let within = ["@.json", "metadata"].map(|name| path.join(name));
    let mut head = Vec::new();
    match within.iter().find(|it| it.is_file()) {
        Some(file) => head = fs::read(file)?,
        None if found.is_dir() => {}
        None => drop(
            Part::script(path.to_owned())
                .open()?
                .take(HEAD_BYTES)
                .read_to_end(&mut head)?,
        ),
    }
    Ok(String::from_utf8_lossy(&head).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binlog_position_that_the_dump_marks_as_inconsistent_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        for (inconsistent, consistent) in [(false, true), (true, true), (false, false)] {
            let notes = format!(
                r#"{{"binlogFile": "log.000002", "binlogPosition": 157, "gtidExecutedInconsistent": {inconsistent}, "consistent": {consistent}}}"#
            );
            fs::write(folder.path().join("@.json"), &notes).unwrap();
            let made = DumpPosition::of(&[folder.path().to_owned()]);
            assert_eq!(made.is_ok(), consistent && !inconsistent, "{notes}");
        }
    }

    #[test]
    fn the_binlog_position_is_read_from_the_format_of_each_dump_tool() {
        let uuids = |text: &str| {
            text.replace("<a>", "aaaaaaaa-0000-0000-0000-000000000000")
                .replace("<b>", "bbbbbbbb-0000-0000-0000-000000000000")
        };
        let both = ("log.000002:157", "<a>:1-5,<b>:1");
        for (text, (file, gtids)) in [
            (
                "SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ '<a>:1-5,\n<b>:1';\n\
                 -- CHANGE REPLICATION SOURCE TO SOURCE_LOG_FILE='log.000002', SOURCE_LOG_POS=157;\n",
                both,
            ),
            (
                "CHANGE MASTER TO MASTER_LOG_FILE='log.000002', MASTER_LOG_POS=157;\r\n",
                (both.0, ""),
            ),
            (
                "{\"binlogFile\": \"log.000002\",\n \"binlogPosition\": 157,\n \"gtidExecuted\": \"<a>:1-5,\\n<b>:1\"}",
                both,
            ),
            (
                "SHOW MASTER STATUS:\n\tLog: log.000002\n\tPos: 157\n\tGTID:<a>:1-5,\n<b>:1\n\nFinished",
                both,
            ),
            (
                "SHOW MASTER STATUS:\n\tLog: log.000002\n\tPos: 157\n\tGTID:\n\nFinished",
                (both.0, ""),
            ),
            (
                "[master]\nFile = log.000002\nPosition = 157\nExecuted_Gtid_Set = <a>:1-5,<b>:1\n",
                both,
            ),
            (
                "--\nINSERT INTO t VALUES ('MASTER_LOG_FILE=x, MASTER_LOG_POS=4');",
                ("", ""),
            ),
        ] {
            let made = DumpPosition::read(&uuids(text));
            let shown = |it: Option<Position>| it.map(|it| it.to_string()).unwrap_or_default();
            assert_eq!(
                (shown(made.file), shown(made.gtids)),
                (file.to_owned(), uuids(gtids)),
                "{text}"
            );
        }
    }
}
