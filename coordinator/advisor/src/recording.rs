//! A recorded workload. Transactions with the same statements, apart from values and repeats, form a group, of which a
//! count and some examples are kept. So a long recording stays small, and still has its rare statements.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use vt_sql::{LexOptions, append_key};

const FORMAT: u32 = 1;
const EXAMPLES_MAX: usize = 32;
/// A recording's size limit. Above half of it, no more examples are added; above the limit, no more groups.
const BYTES_MAX: usize = 64 << 20;
/// Bytes charged per statement besides its text, which keeps a recording of short statements below `VALUES_MAX`.
const OVERHEAD: usize = 16;
/// The most JSON values in a recording file. Each takes up to 150 bytes of memory, however short it is.
const VALUES_MAX: usize = 8_000_000;
/// The longest statement. Routers record transactions up to 256 KiB, and substitute values are at most 10 times longer.
const STATEMENT_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recording {
    pub format: u32,
    pub keyspace: String,
    /// The number of transactions that ran, but are in no group.
    pub skipped: u64,
    pub groups: Vec<Group>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub count: u64,
    /// Example transactions, each as a list of statements in which substitutes replace the real values.
    pub examples: Vec<Vec<String>>,
}

#[derive(Debug)]
pub struct Recorder {
    pub recording: Recording,
    by_statements: BTreeMap<BTreeSet<String>, usize>,
    bytes: usize,
}

/// The statement without its values.
pub fn digest(sql: &str) -> String {
    let mut key = Vec::new();
    append_key(sql.as_bytes(), &LexOptions::default(), &mut key);
    String::from_utf8_lossy(&key).into_owned()
}

/// Estimates the number of values in a JSON text without parsing it into memory.
fn count_values(text: &str) -> usize {
    let (mut count, mut is_in_string, mut bytes) = (0, false, text.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => drop(bytes.next()),
            b',' | b'[' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

impl Recording {
    /// The size limit for a recording file, well above what a recorder writes.
    pub const FILE_BYTES_MAX: usize = 256 << 20;

    /// Parses a recording. The error says why the text is not valid.
    pub fn parse(text: &str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        if count_values(text) > VALUES_MAX {
            return Err(format!(
                "it has more than {VALUES_MAX} statements and transactions"
            ));
        }
        let damaged = |error: serde_json::Error| format!("it is not a recording: {error}");
        let Head { format } = serde_json::from_str(text).map_err(damaged)?;
        if format != FORMAT {
            return Err(format!(
                "it has format {format}, and this vtctl reads format {FORMAT}"
            ));
        }
        let recording: Self = serde_json::from_str(text).map_err(damaged)?;
        let is_long = |it: &Group| {
            it.examples
                .iter()
                .flatten()
                .any(|it| it.len() > STATEMENT_BYTES_MAX)
        };
        if let Some(at) = recording.groups.iter().position(is_long) {
            let mib = STATEMENT_BYTES_MAX >> 20;
            return Err(format!(
                "its group {} has a statement of more than {mib} MiB",
                at + 1
            ));
        }
        match recording
            .groups
            .iter()
            .position(|it| it.count == 0 || it.examples.is_empty())
        {
            Some(at) => Err(format!("its group {} has no transactions", at + 1)),
            None => Ok(recording),
        }
    }

    pub fn transactions(&self) -> u64 {
        self.groups
            .iter()
            .fold(0, |sum, it| sum.saturating_add(it.count))
    }
}

impl Recorder {
    pub fn new(keyspace: &str) -> Self {
        let recording = Recording {
            format: FORMAT,
            keyspace: keyspace.to_owned(),
            ..Recording::default()
        };
        Self {
            recording,
            by_statements: BTreeMap::new(),
            bytes: 0,
        }
    }

    pub fn add(&mut self, statements: Vec<String>) {
        let size = |example: &[String]| example.iter().map(|it| it.len() + OVERHEAD).sum::<usize>();
        let key = statements.iter().map(|it| digest(it)).collect();
        let groups = &mut self.recording.groups;
        let Some(group) = self.by_statements.get(&key).map(|at| &mut groups[*at]) else {
            if self.bytes > BYTES_MAX {
                self.recording.skipped += 1;
                return;
            }
            // Counted twice, because the group's key takes about as much memory as its statements.
            self.bytes += 2 * size(&statements);
            self.by_statements.insert(key, groups.len());
            groups.push(Group {
                count: 1,
                examples: vec![statements],
            });
            return;
        };
        group.count += 1;
        if self.bytes > BYTES_MAX / 2 {
            return;
        }
        // Reservoir sampling: late transactions are as likely to be examples as early ones.
        let at = (group.count.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16) % group.count;
        if group.examples.len() < EXAMPLES_MAX {
            self.bytes += size(&statements);
            group.examples.push(statements);
        } else if let Some(example) = group.examples.get_mut(at as usize) {
            self.bytes = self.bytes + size(&statements) - size(example);
            *example = statements;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rare_transaction_stays_in_the_workload_sample_among_thousands_of_common_ones() {
        let mut recorder = Recorder::new("shop");
        for number in 0..5_000 {
            recorder.add(vec![format!("SELECT {number}"); 1 + number % 3]);
        }
        recorder.add(vec!["CALL p()".to_owned()]);
        let text = serde_json::to_string(&recorder.recording).unwrap();
        let groups = Recording::parse(&text).unwrap().groups;
        let sizes = Vec::from_iter(groups.iter().map(|it| (it.count, it.examples.len())));
        assert_eq!(sizes, [(5_000, EXAMPLES_MAX), (1, 1)]);
        let is_late = |it: &&Vec<String>| it[0].len() == "SELECT 1000".len();
        assert!(groups[0].examples.iter().filter(is_late).count() > EXAMPLES_MAX / 2);
    }

    #[test]
    fn invalid_or_oversized_recording_files_are_refused() {
        let empty = r#"{"format": 1, "keyspace": "a", "skipped": 0, "groups": [{"count": 1, "examples": []}]}"#;
        for (text, words) in [
            ("", "not a recording"),
            (r#"{"format": 2}"#, "format 2"),
            (empty, "group 1"),
            (&"[".repeat(100_000), "not a recording"),
            (&"[".repeat(VALUES_MAX + 1), "more than 8000000 statements"),
            (
                &empty.replace(
                    "[]",
                    &format!("[[\"{}\"]]", "a".repeat(STATEMENT_BYTES_MAX + 1)),
                ),
                "more than 4 MiB",
            ),
        ] {
            assert!(
                Recording::parse(text).unwrap_err().contains(words),
                "{text:.100}"
            );
        }
    }
}
