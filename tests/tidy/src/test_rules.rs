//! Rules for tests: they get servers, clusters and ports from the shared fixtures, and a test that `make test` ignores
//! names the long suite that runs it.

use std::path::Path;

pub const SUITES: &str = "tests/scripts/long/suites.toml";

/// Restricted code snippets: each with the files that may contain it, and the fixture that others must use.
const FIXTURES: &[(&str, &[&str], &str)] = &[
    (
        "\"--initialize",
        &["agent/src/mysqld/init.rs", "tests/kit/"],
        "vt_kit::Mysqld",
    ),
    ("async fn until<", &[], "vt_kit::eventually"),
    ("fn free_port", &[], "vt_kit::ports"),
    ("fn free_base_port", &[], "tests/kit/local.py"),
    ("\"127.0.0.1:0\")?.local_addr()", &[], "vt_kit::ports"),
    (
        "async fn until(",
        // These files may define their own `until`, because it waits for a timer or message and does not poll.
        &[
            "agent/router/src/",
            "agent/backup/tests/mysqld/testbed.rs",
            "coordinator/tests/api.rs",
        ],
        "vt_kit::eventually",
    ),
    (
        "\"--base-port\"",
        &["coordinator/vtctl/src/", "tests/cluster/tests/demo.rs"],
        "vt_tests::cluster::shared",
    ),
];

/// Other reasons for `#[ignore]`: the test needs data from outside the repository, or is another test's child process.
const OTHER_REASONS: &[&str] = &["needs VT_", "started by "];

pub fn violations(file: &Path, text: &str, suites: &str) -> Vec<String> {
    let mut found = Vec::new();
    // This crate is exempt, because it contains the forbidden texts in its rules.
    if file.starts_with("tests/tidy") {
        return found;
    }
    for (number, line) in (1..).zip(text.lines()) {
        let place = || format!("{}:{number}", file.display());
        for (forbidden, owners, instead) in FIXTURES {
            if line.contains(forbidden) && !owners.iter().any(|it| file.starts_with(it)) {
                found.push(format!("{}: use {instead}", place()));
            }
        }
        if line.trim_start().starts_with("#[ignore") && !is_explained(line, suites) {
            found.push(format!(
                "{}: write #[ignore = \"make long SUITE=name\"], with a suite of {SUITES} that runs it",
                place()
            ));
        }
    }
    found
}

fn is_explained(attribute: &str, suites: &str) -> bool {
    let reason = attribute.split('"').nth(1).unwrap_or_default();
    match reason.strip_prefix("make long SUITE=") {
        Some(suite) => suites.contains(&format!("\n[{suite}]\n")),
        None => OTHER_REASONS.iter().any(|it| reason.starts_with(it)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(file: &str, text: &str) -> usize {
        violations(Path::new(file), text, "# suites\n[restore]\n").len()
    }

    #[test]
    fn only_the_test_support_crate_may_initialise_a_mysql_data_directory() {
        let text = r#"command.arg("--initialize-insecure");"#;
        assert_eq!(count("tests/kit/src/mysqld.rs", text), 0);
        assert_eq!(count("agent/tests/new.rs", text), 1);
    }

    #[test]
    fn an_ignored_test_names_a_suite_that_exists() {
        assert_eq!(count("a.rs", r#"#[ignore = "make long SUITE=restore"]"#), 0);
        assert_eq!(count("a.rs", r#"#[ignore = "make long SUITE=gone"]"#), 1);
        assert_eq!(count("a.rs", r#"#[ignore = "too slow"]"#), 1);
        assert_eq!(count("a.rs", "#[ignore]"), 1);
    }
}
