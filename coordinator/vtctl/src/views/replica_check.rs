//! The result of comparing a replica's rows with its primary's.

use serde::Serialize;
use vt_proto::{
    text::or_dash,
    wire::{TableDifference, TabletCheck},
};

use crate::{output, when};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Equal,
    Differs,
    Running,
    Incomplete,
    Unknown,
}

#[derive(Serialize)]
pub struct ReplicaCheck {
    tablet: String,
    pub result: Verdict,
    running: bool,
    ended_unix_ms: Option<u64>,
    tables: u64,
    tables_done: u64,
    rows: u64,
    differences: Vec<TableDifference>,
    problems: Vec<String>,
}

impl ReplicaCheck {
    /// Converts a tablet's check result. `None` for the primary, unless differences were found before its promotion.
    pub fn of(tablet: TabletCheck) -> Option<Self> {
        let has_answered = tablet.check.is_some();
        let check = tablet.check.unwrap_or_default();
        let mut problems = check.unchecked;
        problems.extend(super::unless_empty(check.error));
        if !has_answered {
            problems.push("its agent does not answer".to_owned());
        } else if !check.is_running && check.ended_unix_ms == 0 {
            problems.push("its data has not been checked yet".to_owned());
        }
        let result = match () {
            () if !check.differences.is_empty() => Verdict::Differs,
            () if tablet.is_primary => return None,
            () if !has_answered => Verdict::Unknown,
            () if check.is_running => Verdict::Running,
            () if !problems.is_empty() => Verdict::Incomplete,
            () => Verdict::Equal,
        };
        Some(Self {
            tablet: tablet.tablet,
            result,
            running: check.is_running,
            ended_unix_ms: Some(check.ended_unix_ms).filter(|it| *it > 0),
            tables: check.tables,
            tables_done: check.tables_done,
            rows: check.rows,
            differences: check.differences,
            problems,
        })
    }
}

pub fn text(checks: &[ReplicaCheck]) -> String {
    let row = |it: &ReplicaCheck| {
        [
            it.tablet.clone(),
            format!("{:?}", it.result).to_lowercase(),
            format!("{} of {}", it.tables_done, it.tables),
            it.rows.to_string(),
            or_dash(it.ended_unix_ms.map(when::text)),
        ]
    };
    let mut parts = vec![output::table(
        ["TABLET", "RESULT", "TABLES", "ROWS", "ENDED"],
        checks.iter().map(row),
    )];
    for check in checks {
        let tablet = &check.tablet;
        parts.extend(check.differences.iter().map(|it| {
            format!(
                "{tablet} differs in {}:\n  {}",
                it.table,
                it.rows.join("\n  ")
            )
        }));
        if !check.problems.is_empty() {
            parts.push(format!(
                "{tablet} was not fully compared:\n  {}",
                check.problems.join("\n  ")
            ));
        }
    }
    parts.join("\n\n")
}
