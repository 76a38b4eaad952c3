//! The reports of `vtctl vschema suggest` and `check` as text.

use vt_advisor::{Report, Statement, Suggestion};

use crate::output;

/// The maximum number of statements in the text output. The JSON output has all of them, in full.
const STATEMENTS_MAX: usize = 20;
const TEXT_LENGTH_MAX: usize = 300;

fn percent(share: f64) -> String {
    format!("{:.1} %", share * 100.0)
}

fn figures(report: &Report) -> [(&'static str, String); 6] {
    let shares = report.transactions;
    [
        ("transactions on one shard", shares.one_shard),
        ("on several shards of one replica set", shares.one_set),
        ("on several replica sets", shares.several_sets),
        ("refused", shares.refused),
        ("load of the busiest replica set", report.load),
        ("data of the fullest replica set", report.data),
    ]
    .map(|(name, share)| (name, percent(share)))
}

/// The best vschemas side by side, and the findings for the first.
pub fn suggestions(all: &[Suggestion]) -> String {
    let Some(best) = all.first() else {
        return String::new();
    };
    let headers = ["", "SUGGESTED", "SECOND BEST", "THIRD BEST"].map(str::to_owned);
    let row = |name: &str, cell: &dyn Fn(&Suggestion) -> String| {
        Vec::from_iter(std::iter::once(name.to_owned()).chain(all.iter().map(cell)))
    };
    let tables = best
        .tables
        .keys()
        .map(|name| row(name, &|it| it.tables.get(name).cloned().unwrap_or_default()));
    let names = figures(&best.report).into_iter().enumerate();
    let figures = names.map(|(at, (name, _))| row(name, &|it| figures(&it.report)[at].1.clone()));
    let rows = tables.chain([Vec::new()]).chain(figures);
    with_findings(
        output::wide_table(&headers[..headers.len().min(all.len() + 1)], rows),
        &best.report,
    )
}

pub fn report(report: &Report) -> String {
    with_findings(output::list(&figures(report)), report)
}

fn with_findings(figures: String, report: &Report) -> String {
    let section = |title: &str, lines: Vec<String>| {
        (!lines.is_empty()).then(|| format!("{title}:\n  {}", lines.join("\n  ")))
    };
    let sections = [
        section("Change this before you shard", report.obstacles.clone()),
        Some(format!(
            "{figures}\nLoad and data are estimates. Unsharded, both are 100 %."
        )),
        section("Problems of the vschema", report.problems.clone()),
        section("Changes that would make joins faster", report.hints.clone()),
        section(
            "Statements that would be refused",
            statements(&report.refused),
        ),
        section(
            "Statements that would go to most shards",
            statements(&report.scattered),
        ),
        section(
            "Statements that were not checked, because they use other tables",
            statements(&report.not_planned),
        ),
    ];
    Vec::from_iter(sections.into_iter().flatten()).join("\n\n")
}

pub fn statements(all: &[Statement]) -> Vec<String> {
    let mut lines = Vec::new();
    for statement in all.iter().take(STATEMENTS_MAX) {
        let mut text = statement
            .text
            .chars()
            .map(|it| if it.is_control() { ' ' } else { it });
        let start = String::from_iter(text.by_ref().take(TEXT_LENGTH_MAX));
        let more = if text.next().is_some() { " ..." } else { "" };
        lines.push(format!("{} x {start}{more}", statement.count));
        if !statement.advice.is_empty() {
            lines.push(format!("    {}", statement.advice));
        }
        if statement.ships_rows {
            lines.push("    it copies rows between replica sets, and fails with error 1104 if they are too many".to_owned());
        }
    }
    if all.len() > STATEMENTS_MAX {
        lines.push(format!(
            "and {} more: see -o json",
            all.len() - STATEMENTS_MAX
        ));
    }
    lines
}
