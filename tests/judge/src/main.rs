//! `judge generate` and `judge cases`: check that statements give the same results on shards as on one server.

use std::process::ExitCode;

fn main() -> ExitCode {
    vt_judge::command::run()
}
