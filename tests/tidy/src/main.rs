//! `tidy` checks the source tree. `tidy FILE` checks how many clusters and servers a run of the tests has recorded in
//! that file.

use std::{env, fs, process::ExitCode};

fn check() -> Result<String, String> {
    let Some(file) = env::args().nth(1) else {
        let found = vt_tidy::violations(&vt_tidy::root());
        if found.is_empty() {
            return Ok("no rule is broken".to_owned());
        }
        return Err(format!(
            "{} rules broken:\n{}",
            found.len(),
            found.join("\n")
        ));
    };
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
