//! `tidy FILE` checks how many clusters and servers a run of the tests has recorded in that file.

use std::{env, fs, process::ExitCode};

fn check() -> Result<String, String> {
    let file = env::args().nth(1).ok_or("usage: tidy FILE")?;
    let recorded = fs::read_to_string(&file).map_err(|error| format!("{file}: {error}"))?;
    vt_tidy::starts::check(&recorded)
}

fn main() -> ExitCode {
    match check() {
        Ok(summary) => {
            println!("tidy: {summary}");
            ExitCode::SUCCESS
        }
        Err(problem) => {
            eprintln!("tidy: {problem}");
            ExitCode::FAILURE
        }
    }
}
