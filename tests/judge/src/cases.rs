//! Runs the statements from Vitess's planner tests on tables created for each one: once on a schema with all rows, and
//! once with our plan.

mod applications;
mod comparison;
mod others;
mod plans;
mod rows;
mod tables;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value as Json;

use crate::server::Server;
use comparison::CaseComparison;
use tables::KnownColumns;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Vitess' plan for the statement is a single step, and our plan reaches the same shards.
    Same,
    /// Our plan differs from Vitess', but gives the right result.
    Better,
    Refused,
    Wrong,
    /// The statement is accepted with a different plan than Vitess', but has no result to compare: it is not a query,
    /// or names no table.
    Other,
    /// MySQL itself rejects the statement on the generated tables.
    Invalid,
}

const VERDICTS: [(Verdict, &str); 6] = [
    (Verdict::Same, "same"),
    (Verdict::Better, "better"),
    (Verdict::Refused, "refused"),
    (Verdict::Wrong, "wrong"),
    (Verdict::Other, "other"),
    (Verdict::Invalid, "invalid"),
];

type Counts = BTreeMap<Verdict, usize>;
type Table = BTreeMap<String, Counts>;

/// A file of test cases, with the vschema and session settings that it needs.
struct File<'a> {
    name: &'a str,
    vschema: &'a str,
    default: Option<&'a str>,
    /// The shards that the session targets, or `-` for none.
    target: &'a str,
    cases: Vec<Json>,
}

/// The pass criteria. Each has Vitess plan types, the verdicts that pass, and the required percentage of such cases.
const GOALS: [(&[&str], &[Verdict], usize); 3] = [
    (&["Passthrough", "Local", "DirectDDL"], &[Verdict::Same], 97),
    (
        &["Scatter", "MultiShard", "Lookup"],
        &[Verdict::Same, Verdict::Better],
        95,
    ),
    (&["Join"], &[Verdict::Same, Verdict::Better], 80),
];

/// Runs all cases in a folder and prints summary tables, plus the cases whose verdict is in `shown`. Returns true if
/// none is wrong.
pub async fn cases(server: &Server, folder: &Path, shown: &[String], sets: usize) -> Result<bool> {
    let context = read(&folder.join("plans/context.tsv"))?;
    let known = KnownColumns::read(&folder.join("schemas"))?;
    let (mut by_file, mut by_type) = (Table::new(), Table::new());
    let mut compared = 0;
    for files in files(folder, &context)?.chunk_by(|one, other| one.vschema == other.vschema) {
        let mut comparison = CaseComparison::open(
            server,
            &folder.join("vschemas").join(files[0].vschema),
            sets,
        )
        .await?;
        for file in files {
            for case in &file.cases {
                comparison.learn(sql_of(case), file, &known);
            }
        }
        for file in files {
            eprintln!("{}", file.name);
            for case in &file.cases {
                let (verdict, said) = comparison.judge(case, file, &known).await?;
                let kind = case["plan"]["Type"].as_str().unwrap_or("refused by Vitess");
                for (table, row) in [
                    (&mut by_file, file.name.trim_end_matches(".json")),
                    (&mut by_type, kind),
                ] {
                    *table
                        .entry(row.to_owned())
                        .or_default()
                        .entry(verdict)
                        .or_default() += 1;
                }
                if verdict == Verdict::Wrong
                    || VERDICTS
                        .iter()
                        .any(|it| it.0 == verdict && shown.iter().any(|name| name == it.1))
                {
                    println!(
                        "{verdict:?}, {kind}, {}: {}\n{said}\n",
                        file.name,
                        sql_of(case)
                    );
                }
            }
        }
        compared += comparison.compared;
    }
    println!(
        "{}\n{}",
        table("file", &by_file),
        table("plan of Vitess", &by_type)
    );
    println!(
        "Answers were compared for {compared} of those that are the same or better; of the others only where they go."
    );
    print_goals(&by_type);
    applications::plan(&folder.join("parser"))?;
    Ok(by_file.values().all(|it| !it.contains_key(&Verdict::Wrong)))
}

fn files<'a>(folder: &Path, context: &'a str) -> Result<Vec<File<'a>>> {
    let mut files = Vec::new();
    for line in context.lines().skip(1) {
        let mut fields = line.split('\t');
        let mut field = || fields.next().unwrap_or_default();
        let (name, vschema, default, target) = (field(), field(), field(), field());
        let text = read(&folder.join("plans").join(name))?;
        files.push(File {
            name,
            vschema,
            default: (default != "-").then_some(default),
            target,
            cases: serde_json::from_str(&text).with_context(|| name.to_owned())?,
        });
    }
    // Group the files by vschema, because those with the same one share their tables.
    files.sort_by_key(|it| it.vschema);
    Ok(files)
}

fn sql_of(case: &Json) -> &str {
    case.get("query").and_then(Json::as_str).unwrap_or_default()
}

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| path.display().to_string())
}

fn table(title: &str, all: &Table) -> String {
    let mut text = format!("{title:36}");
    for (_, name) in VERDICTS {
        let _ = write!(text, "{name:>9}");
    }
    let mut total = Counts::new();
    for counts in all.values() {
        for (verdict, count) in counts {
            *total.entry(*verdict).or_default() += count;
        }
    }
    let total = Table::from([("all".to_owned(), total)]);
    for (file, counts) in all.iter().chain(&total) {
        let _ = write!(text, "\n{file:36}");
        for (verdict, _) in VERDICTS {
            let _ = write!(
                text,
                "{:9}",
                counts.get(&verdict).copied().unwrap_or_default()
            );
        }
    }
    text + "\n"
}

fn print_goals(by_type: &Table) {
    for (types, verdicts, goal) in GOALS {
        let counts = || types.iter().filter_map(|it| by_type.get(*it)).flatten();
        let all: usize = counts().map(|it| it.1).sum();
        let good: usize = counts()
            .filter(|it| verdicts.contains(it.0))
            .map(|it| it.1)
            .sum();
        let word = if good * 100 >= all * goal {
            "reached"
        } else {
            "NOT reached"
        };
        let share = good as f64 * 100.0 / all.max(1) as f64;
        println!(
            "{}: {good} of {all} {verdicts:?}, {share:.1} %; the goal of {goal} % is {word}",
            types.join(", ")
        );
    }
}
