//! Checks that each scenario of docs/internals/backup-scenarios.md names a test that exists.

use std::{fs, path::Path};

use vt_tests::chaos::row;

#[test]
fn every_backup_scenario_has_an_outcome_and_an_existing_test() {
    let root = vt_kit::root();
    let read = |path: &Path| fs::read_to_string(root.join(path)).unwrap();
    let sources = vt_tidy::rust_files(&root)
        .into_iter()
        .map(|file| (read(&file), file));
    let is_test = |text: &str, file: &Path| {
        text.contains("#[test]") || file.to_string_lossy().contains("tests")
    };
    let tests: String = sources
        .filter(|(text, file)| is_test(text, file))
        .map(|it| it.0)
        .collect();
    let (table, suites) = (
        read("docs/internals/backup-scenarios.md".as_ref()),
        read("tests/scripts/long/suites.toml".as_ref()),
    );
    let lines: Vec<&str> = table
        .lines()
        .skip_while(|it| !it.starts_with("|--"))
        .skip(1)
        .collect();
    assert_eq!(lines.len(), 53);
    for (number, line) in (1..).zip(lines) {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        assert_eq!(cells[1], format!("{number}"));
        assert!(
            ["holds", "smaller: ", "differs: ", "not run yet"]
                .iter()
                .any(|it| cells[3].starts_with(it)),
            "{line}"
        );
        for place in cells[4].split(", ").map(|it| it.trim_matches('`')) {
            let exists = match place.split_once(' ') {
                Some(("row", number)) => row::all().iter().any(|it| it.number == number),
                Some(("make", "test")) => true,
                Some(("make", words)) => words
                    .strip_prefix("long SUITE=")
                    .is_some_and(|suite| suites.contains(&format!("\n[{suite}]\n"))),
                // The scenarios of `make test` are declared in a macro's list, not as functions.
                _ => [format!("fn {place}("), format!(" {place} =>")]
                    .iter()
                    .any(|it| tests.contains(it)),
            };
            assert!(
                exists,
                "scenario {number} names {place}, which is not there"
            );
        }
    }
}
