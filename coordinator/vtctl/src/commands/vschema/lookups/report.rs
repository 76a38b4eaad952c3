//! What the check of a lookup has found, and the exit code that follows from it.

use serde::Serialize;
use vt_planner::sharding::{Fault, Problem};

use crate::{
    failure::{Failure, Kind},
    output::table,
};

/// The most examples that are shown for each kind of problem in each lookup.
const EXAMPLES_MAX: u64 = 10;

#[derive(Debug, Default, Serialize)]
pub struct Report {
    pub vindex: String,
    owner: String,
    pub rows: u64,
    missing: u64,
    wrong: u64,
    orphans: u64,
    duplicates: u64,
    unchecked: u64,
    repaired: u64,
    examples: Vec<Example>,
}

#[derive(Debug, Serialize)]
struct Example {
    problem: &'static str,
    value: String,
    error: Option<String>,
}

impl Report {
    pub fn new(vindex: &str, owner: &str) -> Self {
        Self {
            vindex: vindex.to_owned(),
            owner: owner.to_owned(),
            ..Self::default()
        }
    }

    pub fn add(&mut self, fault: Fault, repairs: bool) {
        self.repaired += u64::from(repairs && fault.problem != Problem::Duplicate);
        let (count, problem) = match fault.problem {
            Problem::Missing => (&mut self.missing, "missing"),
            Problem::Wrong => (&mut self.wrong, "wrong"),
            Problem::Orphan => (&mut self.orphans, "orphan"),
            Problem::Duplicate => (&mut self.duplicates, "duplicate"),
        };
        *count += 1;
        if *count <= EXAMPLES_MAX {
            self.examples.push(Example {
                problem,
                value: fault.row.shown,
                error: None,
            });
        }
    }

    pub fn add_unchecked(&mut self, value: &str, error: &anyhow::Error) {
        self.unchecked += 1;
        if self.unchecked <= EXAMPLES_MAX {
            self.examples.push(Example {
                problem: "unchecked",
                value: value.to_owned(),
                error: Some(error.root_cause().to_string()),
            });
        }
    }
}

pub fn text(reports: &[Report]) -> String {
    if reports.is_empty() {
        return "no table of this keyspace owns a lookup vindex".to_owned();
    }
    let counts = reports.iter().map(|it| {
        let counts = [
            it.rows,
            it.missing,
            it.wrong,
            it.orphans,
            it.duplicates,
            it.unchecked,
            it.repaired,
        ];
        std::array::from_fn(|at| match at {
            0 => it.vindex.clone(),
            _ => counts[at - 1].to_string(),
        })
    });
    let counts = table(
        [
            "VINDEX",
            "ROWS",
            "MISSING",
            "WRONG",
            "ORPHANS",
            "DUPLICATES",
            "UNCHECKED",
            "REPAIRED",
        ],
        counts,
    );
    let examples = Vec::from_iter(reports.iter().flat_map(|report| {
        report.examples.iter().map(|it| {
            [
                report.vindex.clone(),
                it.error.as_deref().unwrap_or(it.problem).to_owned(),
                it.value.clone(),
            ]
        })
    }));
    if examples.is_empty() {
        counts
    } else {
        format!(
            "{counts}\n\n{}",
            table(["VINDEX", "PROBLEM", "EXAMPLE"], examples)
        )
    }
}

/// Fails if the reports have problems. Orphaned entries do not count: they hide no row, and are normal in a consistent
/// lookup.
pub fn verdict(reports: &[Report], repairs: bool) -> Result<(), Failure> {
    let has = |count: fn(&Report) -> u64| reports.iter().any(|it| count(it) > 0);
    let (message, next) = if !repairs && has(|it| it.missing + it.wrong) {
        (
            "queries by a lookup's column miss rows",
            "run this command again with --repair",
        )
    } else if has(|it| it.duplicates) {
        (
            "several rows have the same value of a unique lookup",
            "find them with WHERE column BETWEEN value AND value, change or delete all but one, and run this command with --repair",
        )
    } else if has(|it| it.unchecked) {
        (
            "some rows could not be checked or repaired",
            "remove the cause that is listed, such as a transaction that keeps them locked, and run this command again",
        )
    } else {
        return Ok(());
    };
    Err(Failure::new(Kind::Failed, message).next(next))
}
