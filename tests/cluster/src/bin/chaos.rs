//! Runs real clusters on failing hosts. `chaos bench [TRIALS [EVENT...]]` measures how long clients wait.
//! `chaos matrix [ROW...]` runs the fault scenarios (the rows of the fault matrix).
//! `chaos soak [--restore-every MINUTES] MINUTES [SEED]` runs random ones.
//!
//! VT_BIN_DIR is the directory of the programs, and VT_MYSQL_PREFIX that of MySQL. Needs root; leaves nothing behind
//! except the logs of a failed run.

use std::{env, fs, mem, path::Path, process::ExitCode};

use anyhow::{Context, bail, ensure};
use vt_tests::{
    chaos::{bench, matrix, row::Row, soak, testbed::Testbed},
    testbed::{leftovers, namespaces, programs},
};

/// The programs under test.
const PROGRAMS: &[&str] = &["vt-coordinator", "vt-agent", "vtctl"];
/// The argument that tells this program that it is already inside its namespaces.
const INSIDE: &str = "--inside";
/// The default number of benchmark trials for each kind of fault.
const TRIALS: usize = 20;
const USAGE: &str = "usage: chaos bench [TRIALS [EVENT...]] | chaos matrix [--list | --fresh | --unhurried] [ROW...] | chaos soak [--restore-every MINUTES] MINUTES [SEED]";
/// Minutes between two restores of a soak, unless another number is given.
const RESTORE_EVERY: &str = "10";

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let outcome = match words[..] {
        [INSIDE, ..] => play(&arguments[1..]),
        ["bench", ..] => run_bench(&arguments[1..]),
        ["matrix", "--list"] => {
            print!("{}", matrix::list());
            Ok(true)
        }
        // Each scenario gets a new test cluster.
        ["matrix", "--fresh", ..] => run_matrix(&arguments[2..], true, false),
        // Exceeded time limits are reported, but are not failures.
        ["matrix", "--unhurried", ..] => run_matrix(&arguments[2..], false, true),
        ["matrix", ..] => run_matrix(&arguments[1..], false, false),
        ["soak", "--restore-every", every, ..] => run_soak(every, &words[3..]),
        ["soak", ..] => run_soak(RESTORE_EVERY, &words[1..]),
        _ => Err(anyhow::anyhow!(USAGE)),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("chaos: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Benchmarks each event on its own test cluster, because a used cluster can hide problems.
fn run_bench(arguments: &[String]) -> anyhow::Result<bool> {
    let (trials, events) = match arguments.split_first() {
        Some((trials, events)) => (trials.parse().context("read TRIALS")?, events),
        None => (TRIALS, arguments),
    };
    let known = bench::names();
    for event in events {
        ensure!(
            known.contains(&event.as_str()),
            "there is no event {event}; there is: {}",
            known.join(", ")
        );
    }
    let chosen = |name: &&&str| events.is_empty() || events.iter().any(|it| it == *name);
    let mut lines = Vec::new();
    for event in known.iter().filter(chosen) {
        let trials = trials.to_string();
        let found = on_a_bed(&["bench", &trials, event])?;
        let none = bench::Timings::not_played(event);
        lines.push(found.into_iter().next().unwrap_or(none));
    }
    println!("{}", bench::table(&lines));
    fs::write("failover.json", serde_json::to_string_pretty(&lines)?)?;
    Ok(lines.iter().all(bench::Timings::is_good))
}

/// Runs scenarios. They share a test cluster until one fails, unless `is_fresh` gives each a new one.
fn run_matrix(arguments: &[String], is_fresh: bool, is_unhurried: bool) -> anyhow::Result<bool> {
    let mut rows = &matrix::chosen(arguments)?[..];
    let mut lines: Vec<matrix::ScenarioResult> = Vec::new();
    while let Some((first, others)) = rows.split_first() {
        let may_follow = |row: &&&Row| !is_fresh && !row.needs_fresh_bed;
        let some = &rows[..=others.iter().take_while(may_follow).count()];
        let numbers: Vec<_> = some.iter().map(|row: &&Row| row.number).collect();
        let mut found: Vec<matrix::ScenarioResult> =
            on_a_bed(&[&["matrix"], &numbers[..]].concat())?;
        if found.is_empty() {
            let none = "its bed ended before it: see what was said above";
            found.push(matrix::ScenarioResult::not_played(first, none));
        }
        rows = &rows[found.len()..];
        lines.append(&mut found);
        // Write the results so far, so that an interrupted run still leaves them.
        fs::write("chaos.json", serde_json::to_string_pretty(&lines)?)?;
    }
    // Retry scenarios that only missed a time limit: the limits are 99th percentiles, and disks sometimes stall.
    let is_late = |line: &&mut matrix::ScenarioResult| !is_unhurried && line.is_only_late();
    for line in lines.iter_mut().filter(is_late) {
        println!("{} {} was late: once more", line.number, line.name);
        let found: Vec<matrix::ScenarioResult> = on_a_bed(&["matrix", &line.number])?;
        if let Some(second) = found.into_iter().next() {
            *line = mem::take(line).again(second);
        }
    }
    fs::write("chaos.json", serde_json::to_string_pretty(&lines)?)?;
    println!("{}\n{}", matrix::table(&lines), matrix::summary(&lines));
    let is_good =
        |line: &matrix::ScenarioResult| line.is_good() || is_unhurried && line.wrong.is_empty();
    Ok(lines.iter().all(is_good))
}

fn run_soak(every: &str, words: &[&str]) -> anyhow::Result<bool> {
    let (minutes, seed): (_, u64) = match words {
        [minutes] => (minutes, rand::random::<u32>().into()),
        [minutes, seed] => (minutes, seed.parse().context("read SEED")?),
        _ => bail!(USAGE),
    };
    for text in [*minutes, every] {
        text.parse::<u32>().context("read MINUTES")?;
    }
    println!("chaos: soak of {minutes} minutes, seed {seed}");
    let found: Vec<soak::SoakResult> = on_a_bed(&["soak", minutes, every, &seed.to_string()])?;
    let line = found.first().context("its bed ended before it")?;
    println!("{}", soak::summary(line));
    fs::write("soak.json", serde_json::to_string_pretty(line)?)?;
    Ok(line.wrong.is_empty())
}

/// Runs this program again in new namespaces, and returns the results that it writes there.
fn on_a_bed<T: serde::de::DeserializeOwned>(arguments: &[&str]) -> anyhow::Result<Vec<T>> {
    namespaces::check_machine()?;
    leftovers::remove();
    let directory = leftovers::Directory::make()?;
    let mut inside = vec![
        INSIDE.to_owned(),
        programs::folder(PROGRAMS)?.display().to_string(),
        directory.path().display().to_string(),
    ];
    inside.extend(arguments.iter().map(|it| (*it).to_owned()));
    let status = namespaces::enter(&env::current_exe()?, &inside);
    let found = matrix::lines(&directory.path().join(FOUND))?;
    if !matches!(&status, Ok(status) if status.success()) {
        let kept = directory.keep()?;
        println!("chaos: what everybody said is kept in {}", kept.display());
    }
    status?;
    Ok(found)
}

/// The result file, with one line for each scenario or event that was run.
const FOUND: &str = "found";

#[tokio::main]
async fn play(arguments: &[String]) -> anyhow::Result<bool> {
    namespaces::end_with_stdin();
    let [programs, directory, what, rest @ ..] = arguments else {
        bail!("nothing to do");
    };
    let directory = Path::new(directory);
    let found = directory.join(FOUND);
    let mut bed = Testbed::make(Path::new(programs), directory).await?;
    let all_kept = match (what.as_str(), rest) {
        ("bench", [trials, event]) => bench::run(&mut bed, event, trials.parse()?, &found).await,
        ("soak", [minutes, every, seed]) => {
            let minutes = (minutes.parse()?, every.parse()?);
            soak::run(&mut bed, minutes, seed.parse()?, &found).await
        }
        ("matrix", rows) => matrix::run(&mut bed, &matrix::chosen(rows)?, &found).await,
        _ => bail!(USAGE),
    };
    if !matches!(all_kept, Ok(true))
        && let Err(error) = bed.keep_logs()
    {
        println!("chaos: the binary logs are not kept: {error:#}");
    }
    all_kept
}
