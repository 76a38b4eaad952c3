//! Checks the manual: its generated parts are up to date, it covers all settings and alerts, and its links resolve.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use vt_coordinator_core::failover::{classes, table};
use vt_kit::root;
use vt_proto::audit::FindingId;

mod backup_scenarios;

/// Where the metrics with each prefix are registered.
const METRICS: [(&str, &[&str]); 5] = [
    ("", &["proto/process/src/metrics.rs"]),
    ("vt_mysqld_", &["agent/src/mysqld/server_metrics.rs"]),
    (
        "vt_router_",
        &[
            "agent/router/src/observe/metrics.rs",
            "agent/router/src/observe/top_statements.rs",
            "agent/router/src/spans.rs",
            "agent/src/app/health.rs",
        ],
    ),
    (
        "vt_agent_",
        &[
            "agent/src/metrics.rs",
            "agent/src/app/pending_passwords.rs",
            "proto/tls/src/metrics.rs",
        ],
    ),
    (
        "vt_coordinator_",
        &[
            "coordinator/src/metrics.rs",
            "coordinator/src/metrics/failover.rs",
            "coordinator/src/metrics/backups.rs",
            "coordinator/src/metrics/topology.rs",
            "proto/tls/src/metrics.rs",
        ],
    ),
];
const SETTINGS: [&str; 7] = [
    "agent/src/config.rs",
    "agent/src/config/audit.rs",
    "agent/src/config/credentials.rs",
    "agent/src/config/limits.rs",
    "coordinator/src/config.rs",
    "proto/process/src/logging.rs",
    "proto/process/src/transport.rs",
];

fn read(path: &str) -> anyhow::Result<String> {
    fs::read_to_string(root().join(path)).with_context(|| path.to_owned())
}

/// A source file without its tests.
fn code(path: &str) -> anyhow::Result<String> {
    Ok(read(path)?
        .split("\n#[cfg(test)]\nmod tests {")
        .take(1)
        .collect())
}

/// Checks that the text between a page's two markers equals the generated text. `VT_REWRITE` updates the page.
fn drawn(page: &str, mark: &str, fresh: &str) -> anyhow::Result<()> {
    let text = read(page)?;
    let [begin, end] = ["begin", "end"].map(|it| format!("<!-- {mark}: {it} -->\n"));
    let (before, rest) = text.split_once(&begin).context("the first mark")?;
    let (_, after) = rest.split_once(&end).context("the second mark")?;
    let fresh = format!("{before}{begin}{fresh}{end}{after}");
    if env::var_os("VT_REWRITE").is_some() {
        fs::write(root().join(page), &fresh)?;
    }
    ensure!(
        read(page)? == fresh,
        "{page} is stale: run VT_REWRITE=1 make test P=vt-tests T=the_manuals_"
    );
    Ok(())
}

#[test]
fn the_manuals_failover_tables_match_the_code() -> anyhow::Result<()> {
    drawn(
        "docs/internals/failover-table.md",
        "drawn from code",
        &table::as_markdown(),
    )?;
    drawn(
        "docs/incidents/failures.md",
        "classes drawn from code",
        &classes::as_markdown(),
    )
}

#[test]
fn the_manuals_command_table_matches_the_code() -> anyhow::Result<()> {
    let (tree, mut table) = (
        vtctl::command(),
        "| command | what |\n|---|---|\n".to_owned(),
    );
    let mut waiting = vec![(String::new(), &tree)];
    while let Some((words, command)) = waiting.pop() {
        if !command.is_subcommand_required_set() {
            let about = command
                .get_about()
                .with_context(|| format!("the help of{words}"))?;
            table += &format!("| `{}` | {about} |\n", words.trim());
        }
        let shown = Vec::from_iter(command.get_subcommands().filter(|it| !it.is_hide_set()));
        waiting.extend(
            shown
                .into_iter()
                .rev()
                .map(|it| (format!("{words} {}", it.get_name()), it)),
        );
    }
    drawn("docs/reference/commands.md", "drawn from code", &table)
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|it| it.is_ascii_lowercase() || it == '_')
}

/// The name and help text of each metric, parsed from the source because a registry omits metrics that have no series
/// yet. In the source, each name is followed by its help string or by a variable `help` that was set earlier.
fn metrics() -> anyhow::Result<Vec<(String, String)>> {
    let mut all = Vec::new();
    for (prefix, files) in METRICS {
        for file in files {
            let code = code(file)?;
            let parts = Vec::from_iter(code.split('"'));
            for at in (1..parts.len()).step_by(2).filter(|at| is_name(parts[*at])) {
                let (help, behind) = match parts[at + 1].trim() {
                    "," => (parts[at + 2], parts[at + 3]),
                    next if next.starts_with(", help") => (parts[at - 2], ""),
                    _ => continue,
                };
                let unit = if behind.contains("Unit::Seconds") {
                    "_seconds"
                } else {
                    ""
                };
                if help.contains(' ') && format!("{prefix}{}", parts[at]).contains('_') {
                    if let Some(name) = parts[at].strip_suffix("_ms") {
                        all.push((format!("{prefix}{name}_seconds"), help.to_owned()));
                    }
                    all.push((format!("{prefix}{}{unit}", parts[at]), help.to_owned()));
                }
            }
        }
    }
    all.sort();
    Ok(all)
}

#[test]
fn the_manuals_metrics_table_matches_the_code() -> anyhow::Result<()> {
    let rows = metrics()?
        .into_iter()
        .map(|(name, help)| format!("| `{name}` | {help} |\n"));
    drawn(
        "docs/reference/metrics.md",
        "drawn from code",
        &format!("| metric | what |\n|---|---|\n{}", String::from_iter(rows)),
    )
}

#[test]
fn the_documented_settings_are_those_that_the_code_reads() -> anyhow::Result<()> {
    let mut listed = BTreeSet::new();
    for (page, column) in [
        ("docs/reference/settings.md", 2),
        ("docs/reference/router-settings.md", 1),
    ] {
        let text = read(page)?;
        let cells = text.lines().filter_map(|line| line.split('|').nth(column));
        listed.extend(
            cells
                .flat_map(|it| it.split('`').skip(1).step_by(2))
                .map(str::to_owned),
        );
    }
    let code = SETTINGS
        .into_iter()
        .map(code)
        .collect::<anyhow::Result<String>>()?;
    let parts = Vec::from_iter(code.split('"'));
    for pair in parts.windows(2).filter(|it| is_name(it[1])) {
        let call = pair[0]
            .trim_end()
            .rsplit([' ', '('])
            .nth(1)
            .unwrap_or_default();
        let reads_key = ["root.", "section.", "log."]
            .iter()
            .any(|it| call.starts_with(it));
        if reads_key
            && !call.ends_with(".section")
            && !call.ends_with(".mistake")
            && !call.ends_with(".has")
            && pair[1] != "members"
        {
            ensure!(
                listed.contains(pair[1]),
                "docs/reference/settings.md or router-settings.md lacks {}",
                pair[1]
            );
        }
    }
    for key in listed {
        ensure!(
            parts.contains(&key.as_str()),
            "no program reads the setting {key}"
        );
    }
    Ok(())
}

#[test]
fn every_alert_has_a_heading_in_the_manual_and_uses_existing_metrics() -> anyhow::Result<()> {
    let (rules, page, metrics) = (
        read("docs/alerts.yml")?,
        read("docs/monitoring.md")?,
        metrics()?,
    );
    let rules = Vec::from_iter(rules.split("- alert: ").skip(1));
    let sections = Vec::from_iter(page.split("\n### ").skip(1));
    ensure!(
        sections.len() == rules.len(),
        "docs/monitoring.md must have a ### heading for every alert, and no other"
    );
    for (rule, section) in rules.into_iter().zip(sections) {
        let name = rule.lines().next().context("the alert's name")?;
        let runbook = format!("runbook: 'docs/monitoring.md#{}'", anchor(name));
        ensure!(rule.contains(&runbook), "alert {name} lacks {runbook}");
        ensure!(
            section.lines().next() == Some(name)
                && section.contains("Severity: page.") == rule.contains("severity: page"),
            "{section}\nis not the section of\n{rule}"
        );
        let words = rule.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
        for series in words.filter(|it| it.starts_with("vt_")) {
            let is_it = |name: &str| {
                ["", "_total", "_sum", "_count", "_bucket"]
                    .iter()
                    .any(|end| series.strip_suffix(end) == Some(name))
            };
            ensure!(
                metrics.iter().any(|(name, _)| is_it(name)),
                "no program has the metric {series}"
            );
        }
    }
    Ok(())
}

#[test]
fn the_releases_page_lists_the_current_version() -> anyhow::Result<()> {
    let (page, version) = (
        read("docs/reference/releases.md")?,
        env!("CARGO_PKG_VERSION"),
    );
    ensure!(
        page.contains(&format!("\n| {version} |"))
            && page.contains(&format!("\n## Upgrade to {version}\n")),
        "docs/reference/releases.md needs a row and a section for {version}"
    );
    Ok(())
}

/// The web console truncates explanations of findings that are longer than this test allows.
#[test]
fn the_manual_explains_every_kind_of_reported_problem_in_at_most_400_bytes() {
    for id in FindingId::ALL {
        assert!(
            vt_manual::explanation(*id).len() <= 400,
            "shorten {id} in docs/findings.md"
        );
    }
}

/// The anchor that GitHub gives a heading, which may be a link.
fn anchor(heading: &str) -> String {
    let text = heading.split("](").next().unwrap_or_default();
    let letters = text
        .trim_start_matches('#')
        .trim()
        .to_lowercase()
        .replace(' ', "-");
    letters
        .chars()
        .filter(|it| it.is_alphanumeric() || "-_".contains(*it))
        .collect()
}

/// The files in `folder` and below it, without hidden files and build output.
fn files_in(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || ["target", "__pycache__"].contains(&name.as_str()) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            files.extend(files_in(&entry.path())?);
        } else {
            files.push(entry.path());
        }
    }
    Ok(files)
}

fn is_page(file: &Path) -> bool {
    file.extension().is_some_and(|it| it == "md")
}

/// Whether the file and the heading that `link` names exist. The link is relative to the file `from`.
fn arrives(from: &Path, link: &str) -> bool {
    let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() {
        from.to_path_buf()
    } else {
        from.with_file_name(file)
    };
    let text = fs::read_to_string(&target).unwrap_or_default();
    let mut headings = text.lines().filter(|it| it.starts_with('#'));
    target.exists() && (wanted.is_empty() || headings.any(|it| anchor(it) == wanted))
}

#[test]
fn relative_links_in_the_manual_resolve() -> anyhow::Result<()> {
    let mut pages = files_in(&root().join("docs"))?;
    pages.push(root().join("README.md"));
    for page in pages.iter().filter(|it| is_page(it)) {
        let text = fs::read_to_string(page)?;
        let links = text
            .split("](")
            .skip(1)
            .filter_map(|it| it.split(')').next());
        for link in links.filter(|it| !it.contains("://")) {
            ensure!(
                arrives(page, link),
                "{}: {link} leads nowhere",
                page.display()
            );
        }
    }
    Ok(())
}

#[test]
fn manual_pages_referenced_in_the_code_exist() -> anyhow::Result<()> {
    let contents = root().join("docs/README.md");
    for folder in [
        "agent",
        "ansible",
        "coordinator",
        "docs",
        "proto",
        "systemd",
        "tests",
    ] {
        for file in files_in(&root().join(folder))?
            .iter()
            .filter(|it| !is_page(it))
        {
            // Treat binary files, such as pictures, as empty: they contain no links to the manual.
            let text = fs::read_to_string(file).unwrap_or_default();
            for rest in text.split("docs/").skip(1) {
                let mut words =
                    rest.split(|it: char| !it.is_ascii_alphanumeric() && !"/-_.#".contains(it));
                let link = words
                    .next()
                    .unwrap_or_default()
                    .trim_end_matches(['.', '#']);
                let page = link.split('#').next().unwrap_or_default();
                if is_page(Path::new(page)) {
                    ensure!(
                        arrives(&contents, link),
                        "{}: docs/{link} leads nowhere",
                        file.display()
                    );
                }
            }
        }
    }
    Ok(())
}

#[test]
fn every_vtctl_command_and_flag_in_the_manual_exists() -> anyhow::Result<()> {
    let output = std::process::Command::new("manual/run")
        .arg("--no-cluster")
        .env("VT_BIN_DIR", vt_tests::cluster::local::bin_dir()?)
        .output()?;
    let [said, complained] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    ensure!(output.status.success(), "{said}{complained}");
    Ok(())
}
