//! The program `vt-coordinator`: parses the command line, then runs one member of the raft group
//! that stores the topology, or one of the offline commands.

use std::{
    env,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::Context;
use clap::Parser;
use sd_notify::NotifyState;
use tokio::{
    signal::unix::{SignalKind, signal},
    task::spawn_blocking,
    time::sleep,
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use vt_coordinator::{app::App, config::Config, node::Handle, panics, restore};
use vt_coordinator_core::log::format;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Exit code for a configuration that cannot be used.
const EXIT_BAD_CONFIG: u8 = 2;
/// In the data directory: the formats of the stored data, a name and a number on each line. The
/// package's `preinst` reads it, because the data itself is locked while a coordinator runs.
const FORMATS_FILE: &str = "formats";
/// The name of the format of log entries and snapshots in that file.
const TOPOLOGY: &str = "topology";
/// With more threads for sockets and TLS, the raft thread could not keep up with them.
const SOCKET_THREADS_MAX: usize = 4;
const NOTIFY_INTERVAL: Duration = Duration::from_millis(250);
const FORMAT_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Stores the topology of a Vitrail cluster in a raft group, and runs its failovers.
#[derive(Parser)]
#[command(version)]
struct Flags {
    #[command(subcommand)]
    task: Option<Task>,
    /// The configuration file (TOML).
    #[arg(long, value_name = "FILE", global = true)]
    config: Option<PathBuf>,
    /// Check the configuration file and exit.
    #[arg(long)]
    check_config: bool,
}

/// Commands that run instead of the server.
#[derive(clap::Subcommand)]
enum Task {
    /// Check the configuration file and exit
    CheckConfig,
    /// Print the newest storage formats that this version can read
    Formats,
    /// Make this stopped coordinator a new group of one, after the majority was permanently lost
    Recover {
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Create a new group of one from a topology backup, in an empty data directory; for a running coordinator use `vtctl coordinator restore`
    Restore {
        /// A file written by `vtctl coordinator backup`
        backup: PathBuf,
    },
}

fn main() -> ExitCode {
    panics::end_at_panics();
    let flags = Flags::parse();
    if matches!(flags.task, Some(Task::Formats)) {
        println!("{TOPOLOGY} {}", format::NEWEST);
        return ExitCode::SUCCESS;
    }
    let Some(path) = flags.config else {
        eprintln!("vt-coordinator: name the configuration file with --config FILE");
        return ExitCode::from(EXIT_BAD_CONFIG);
    };
    let config = match Config::load(&path) {
        Ok(config) => config,
        Err(error) => {
            eprintln!("vt-coordinator: {error}");
            return ExitCode::from(EXIT_BAD_CONFIG);
        }
    };
    if flags.check_config || matches!(flags.task, Some(Task::CheckConfig)) {
        if let Some(files) = &config.tls
            && let Err(error) = files
                .load()
                .and_then(|it| it.require(files, vt_tls::role::Role::Coordinator))
        {
            eprintln!("vt-coordinator: [tls]: {error}");
            return ExitCode::from(EXIT_BAD_CONFIG);
        }
        println!("{} is valid", path.display());
        return ExitCode::SUCCESS;
    }
    let outcome = match flags.task {
        Some(Task::Recover { yes }) => restore::recover(&config, yes),
        Some(Task::Restore { backup }) => restore::restore(&config, &backup),
        Some(Task::CheckConfig | Task::Formats) | None => run(config),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("vt-coordinator: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(config: Config) -> anyhow::Result<()> {
    vt_process::logging::start(&config.log)?;
    // One core is left for the raft thread.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads((cores - 1).clamp(1, SOCKET_THREADS_MAX))
        .thread_name("sockets")
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    runtime.block_on(async {
        let data_dir = config.data_dir.clone();
        let app = App::start(config).await?;
        let stop = CancellationToken::new();
        let mut terminate = signal(SignalKind::terminate()).context("cannot handle SIGTERM")?;
        let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle SIGINT")?;
        let stopping = stop.clone();
        tokio::spawn(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            info!("received a stop signal");
            drop(sd_notify::notify(&[NotifyState::Stopping]));
            stopping.cancel();
        });
        tokio::spawn(tell_systemd(app.handle.clone()));
        if env::var_os("NOTIFY_SOCKET").is_some() {
            tokio::spawn(track_format(app.handle.clone(), data_dir));
        }
        app.serve(stop).await
    })
}

/// Keeps [`FORMATS_FILE`] up to date. Returns once the newest format is recorded, because formats never decrease.
async fn track_format(handle: Handle, data_dir: PathBuf) {
    let (mut recorded, mut has_warned) = (0, false);
    while recorded < format::NEWEST {
        let has_begun = handle.status().borrow().id != 0;
        if has_begun
            && let Ok(current) = handle.read(false, |core, _| core.state().format).await
            && current > recorded
        {
            let directory = data_dir.clone();
            let written = spawn_blocking(move || record_format(&directory, current)).await;
            match written.unwrap_or_else(|error| Err(error.into())) {
                Ok(()) => recorded = current,
                Err(error) if !has_warned => {
                    has_warned = true;
                    let path = data_dir.join(FORMATS_FILE);
                    warn!(%error, path = %path.display(), "cannot record the storage format; retrying");
                }
                Err(_) => {}
            }
        }
        sleep(FORMAT_POLL_INTERVAL).await;
    }
}

/// Writes the topology's format number to [`FORMATS_FILE`], but never lowers it: after a start, the state has its
/// snapshot's older format until the log is replayed.
fn record_format(data_dir: &Path, format: u32) -> io::Result<()> {
    let path = data_dir.join(FORMATS_FILE);
    let text = fs::read_to_string(&path).unwrap_or_default();
    let number = |line: &str| line.strip_prefix(TOPOLOGY)?.trim().parse::<u32>().ok();
    if text.lines().find_map(number) >= Some(format) {
        return Ok(());
    }
    let new = path.with_extension("new");
    let mut file = File::create(&new)?;
    writeln!(file, "{TOPOLOGY} {format}")?;
    file.sync_all()?;
    fs::rename(new, path)?;
    File::open(data_dir)?.sync_all()
}

/// Notifies systemd of readiness and status and, if its watchdog is on, that the main loop still responds. While the
/// member waits for its group or loads its data, there is no loop to check and the watchdog is always notified.
async fn tell_systemd(handle: Handle) {
    drop(sd_notify::notify(&[NotifyState::Ready]));
    if env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    let (has_watchdog, mut shown) = (sd_notify::watchdog_enabled().is_some(), String::new());
    loop {
        let status = handle.status().borrow().clone();
        if has_watchdog && (status.id == 0 || handle.read(false, |_, _| ()).await.is_ok()) {
            drop(sd_notify::notify(&[NotifyState::Watchdog]));
        }
        let (id, term) = (status.id, status.term);
        let line = match status.leader_id {
            _ if id == 0 => "waiting for the other members; the log says why".to_owned(),
            None => format!("member {id}: no leader; is a majority of the members running?"),
            Some(_) if status.is_leader => format!("member {id}: leader, term {term}"),
            Some(leader) => format!("member {id}: follows member {leader}, term {term}"),
        };
        if line != shown {
            drop(sd_notify::notify(&[NotifyState::Status(&line)]));
            shown = line;
        }
        sleep(NOTIFY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_version_recorded_in_the_data_directory_never_decreases() {
        let directory = tempfile::tempdir().unwrap();
        for (format, expected) in [
            (3, "topology 3\n"),
            (4, "topology 4\n"),
            (2, "topology 4\n"),
        ] {
            record_format(directory.path(), format).unwrap();
            let text = fs::read_to_string(directory.path().join(FORMATS_FILE));
            assert_eq!(text.unwrap(), expected);
        }
    }
}
