//! Pins what `vtctl -o json` prints, because scripts depend on it. Each command runs against a fake coordinator, once
//! for each kind of sample answer. `expected.txt` lists every key that was printed, in order, with its values.
//!
//! The samples are generated from the protobuf descriptors. So a field that is added to a message shows up here if
//! vtctl prints that message as it is.

use std::{env, fs};

use anyhow::Result;
use tokio::process::Command;

use crate::samples::Sample;

mod coordinator;
mod samples;

const EXPECTED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/json/expected.txt");

const COMMANDS: &[&str] = &[
    "archive status",
    "backup list",
    "backup status",
    "cell list",
    "certificate list",
    "cluster show",
    "console revoked",
    "coordinator list",
    "coordinator status",
    "doctor",
    "events",
    "keyspace list",
    "lost list",
    "replica-set check main --last",
    "replica-set list",
    "restore list",
    "restore replica-set main --dry-run",
    "shard list",
    "status",
    "store check",
    "store list",
    "store remove nfs",
    "tablet list",
    "top",
    "topology export",
    "user list",
    "vschema show shop",
    "vschema show-rules",
    "why name",
    "workflow list --all",
    "xa list main",
];

/// The keys of one command's output in the order of their first appearance, each with its distinct values.
#[derive(Default)]
struct Keys(Vec<(String, Vec<String>)>);

impl Keys {
    /// Reads indented JSON line by line, because a parsed value would lose the order of the keys.
    fn add(&mut self, json: &str) {
        let mut parents: Vec<String> = Vec::new();
        for line in json.lines() {
            let line = line.trim().trim_end_matches(',');
            let (key, value) = match line.split_once("\": ") {
                Some((key, value)) => (format!(".{}", &key[1..]), value),
                None if parents.is_empty() => (String::new(), line),
                None => ("[]".to_owned(), line),
            };
            match value {
                "{" | "[" => parents.push(key),
                "}" | "]" => drop(parents.pop()),
                _ => self.insert(parents.concat() + &key, value),
            }
        }
    }

    fn insert(&mut self, path: String, value: &str) {
        match self.0.iter_mut().find(|(known, _)| *known == path) {
            Some((_, values)) if values.iter().any(|it| it == value) => {}
            Some((_, values)) => values.push(value.to_owned()),
            None => self.0.push((path, vec![value.to_owned()])),
        }
    }
}

async fn printed(command: &str, coordinators: &[String]) -> Result<String> {
    let mut keys = Keys::default();
    for address in coordinators {
        let output = Command::new(env!("CARGO_BIN_EXE_vtctl"))
            .env_clear()
            .args(["--coordinators", address, "-o", "json"])
            .args(command.split(' '))
            .output()
            .await?;
        let json = String::from_utf8(output.stdout)?;
        // Some commands print their result and then fail, because the sample describes a broken cluster.
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!error.contains("panicked"), "vtctl {command}: {error}");
        keys.add(&json.replace(address, "host:port"));
    }
    assert!(!keys.0.is_empty(), "vtctl {command} printed nothing");
    let line =
        |(path, values): &(String, Vec<String>)| format!("{path} = {}\n", values.join(" | "));
    let lines = String::from_iter(keys.0.iter().map(line));
    Ok(format!("# vtctl {command}\n{lines}"))
}

#[tokio::test]
async fn json_keys_and_values_are_stable() -> Result<()> {
    let mut coordinators = Vec::new();
    for sample in Sample::all() {
        coordinators.push(coordinator::start(sample).await?);
    }
    let mut sections = Vec::new();
    for command in COMMANDS {
        sections.push(printed(command, &coordinators).await?);
    }
    let actual = sections.join("\n");
    if env::var_os("VT_REWRITE").is_some() {
        fs::write(EXPECTED, &actual)?;
    }
    let expected = fs::read_to_string(EXPECTED)?;
    let advice = "released keys must not change; after adding one, run VT_REWRITE=1 make test P=vtctl T=json_keys";
    for (actual, expected) in actual.lines().zip(expected.lines()) {
        assert_eq!(actual, expected, "{advice}");
    }
    assert_eq!(actual.len(), expected.len(), "{advice}");
    Ok(())
}
