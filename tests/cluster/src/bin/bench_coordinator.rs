//! Benchmarks the coordinator and etcd in one run on one machine. It is started by tests/bench/coordinator, which lists
//! the requirements.
//!
//! `bench_coordinator VT_COORDINATOR ETCD OUTPUT` takes the two programs and the output file. A missed goal is shown in
//! the table and does not change the exit code, because absolute figures vary on shared machines.

use std::{env, path::PathBuf, process::ExitCode, str::FromStr, time::Duration};

use anyhow::{Context, bail};
use vt_tests::bench::{report, run, scale};

fn main() -> ExitCode {
    match start() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn start() -> anyhow::Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [coordinator, etcd, output] = arguments.as_slice() else {
        bail!("usage: bench_coordinator VT_COORDINATOR ETCD OUTPUT");
    };
    let directory = tempfile::tempdir().context("make a directory for the data")?;
    let clients = env::var("BENCH_CLIENTS").unwrap_or("1 16 128".to_owned());
    let clients = clients.split_whitespace().map(str::parse);
    let parts = env::var("BENCH_PARTS").unwrap_or_default();
    let plan = run::Plan {
        coordinator: PathBuf::from(coordinator),
        etcd: PathBuf::from(etcd),
        directory: directory.path().to_owned(),
        rounds: setting("BENCH_ROUNDS", 3)?,
        clients: clients.collect::<Result<_, _>>().context("BENCH_CLIENTS")?,
        window: Duration::from_millis(setting("BENCH_WINDOW_MS", 3_000)?),
        watchers: setting("BENCH_WATCHERS", 1_000)?,
        fan_outs: setting("BENCH_FAN_OUTS", 15)?,
        scale: scale::Size {
            tablets: setting("BENCH_TABLETS", 10_000)?,
            routers: setting("BENCH_ROUTERS", 1_000)?,
            switchovers: setting("BENCH_SWITCHOVERS", 20)?,
            window: Duration::from_millis(setting("BENCH_SCALE_MS", 30_000)?),
        },
        tls: setting("BENCH_TLS", 0)? != 0,
        parts: parts.split_whitespace().map(str::to_owned).collect(),
    };
    // All clients run on one thread, so that their cost is equal and the servers get as much CPU as possible.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let figures = runtime.block_on(run::run(&plan))?;
    println!("{}", report::table(&figures, run::PEER));
    report::write(&PathBuf::from(output), &figures, run::PEER)?;
    run::say(&format!("figures in {output}"));
    Ok(())
}

fn setting<T: FromStr>(name: &str, default: T) -> anyhow::Result<T> {
    match env::var(name) {
        Ok(text) => text
            .parse()
            .map_err(|_| anyhow::anyhow!("{name}={text} is not a number")),
        Err(_) => Ok(default),
    }
}
