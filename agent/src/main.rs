//! The program `vt-agent`: parses the command line and calls the library.

use std::{
    io::{self, BufRead, IsTerminal, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context;
use clap::{Args, Parser, Subcommand};
use vt_agent::{
    app,
    config::{self, Config},
    guard::{self, GuardConfig},
    mysqld::binaries::Binaries,
    state_file, task,
};
use vt_router::users;

/// The exit code of mistakes in the command line or the configuration.
const EXIT_CONFIG: u8 = 2;
/// The exit code of a guard on a host without mysqld. `vt-mysqld.service` counts it as success.
const EXIT_NO_MYSQLD: u8 = 3;

/// Supervises this host's mysqld and routes SQL to the cluster.
#[derive(Parser)]
#[command(name = "vt-agent", version, args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    run: Option<ConfigArgs>,
}

#[derive(Args)]
struct ConfigArgs {
    /// The configuration file
    #[arg(long, value_name = "FILE", default_value = "/etc/vitrail/agent.toml")]
    config: PathBuf,
}

#[derive(Subcommand)]
enum Command {
    /// Run the agent (the default)
    Run {
        #[command(flatten)]
        args: ConfigArgs,
        /// Replace the running agent, which keeps its clients until they leave
        #[arg(long)]
        take_over: bool,
        /// Run in a new process that has no parent but the service manager
        #[arg(long, hide = true)]
        detach: bool,
    },
    /// Start a new agent in place of the running one, without disconnecting clients; `systemctl reload vt-agent` runs this
    Restart(ConfigArgs),
    /// Run the guard, the parent process of mysqld; started by the agent or by vt-mysqld.service
    Guard(ConfigArgs),
    /// Archive, back up or restore; started by the agent
    #[command(hide = true)]
    Task {
        #[command(flatten)]
        args: ConfigArgs,
        /// Run with a low priority
        #[arg(long)]
        background: bool,
    },
    /// Copy tables for a workflow; started by the agent
    #[command(hide = true)]
    Workflow(ConfigArgs),
    /// Check the configuration and the files that it names
    CheckConfig(ConfigArgs),
    /// Print the path and version of the mysqld that the agent would start; exit code 1 if there is none
    FindMysqld {
        /// Search only bin/ and sbin/ of this directory
        #[arg(long, value_name = "DIR")]
        prefix: Option<PathBuf>,
    },
    /// Print the newest storage formats that this version can read
    Formats,
    /// Read a password from standard input and print an entry for the users file
    HashPassword {
        /// The user's name
        #[arg(long, default_value = "app")]
        name: String,
    },
}

fn main() -> ExitCode {
    end_at_panics();
    let cli = Cli::parse();
    let command = cli.command.unwrap_or_else(|| Command::Run {
        args: cli.run.unwrap_or_else(|| ConfigArgs {
            config: PathBuf::from("/etc/vitrail/agent.toml"),
        }),
        take_over: false,
        detach: false,
    });
    match command {
        Command::Run {
            args,
            take_over,
            detach,
        } => with_config(args, |config, path| {
            if detach {
                // There is no other thread yet.
                nix::unistd::daemon(true, true)?;
            }
            run(config, path, take_over)
        }),
        Command::Restart(args) => with_config(args, |config, path| {
            app::handover::restart(&config.data_dir, &path)
        }),
        Command::Guard(args) => run_guard(&args),
        Command::Task { args, background } => with_config(args, |config, _| {
            vt_process::logging::start(&config.log)?;
            task::run(config, background)
        }),
        Command::Workflow(args) => with_config(args, |config, _| {
            vt_process::logging::start(&config.log)?;
            task::run_workflow(config)
        }),
        Command::CheckConfig(args) => check_config(&args),
        Command::FindMysqld { prefix } => finish(find_mysqld(prefix.as_deref())),
        Command::Formats => finish(print(&format!("agent-state {}\n", state_file::VERSION))),
        Command::HashPassword { name } => finish(hash_password(&name)),
    }
}

fn with_config(
    args: ConfigArgs,
    then: impl FnOnce(Config, PathBuf) -> anyhow::Result<()>,
) -> ExitCode {
    match config::load(&args.config) {
        Ok(config) => finish(then(config, args.config)),
        Err(errors) => refuse(&errors),
    }
}

fn check_config(args: &ConfigArgs) -> ExitCode {
    match config::load(&args.config).and_then(|config| app::files::check(&config)) {
        Ok(()) => finish(print(&format!("{} is valid\n", args.config.display()))),
        Err(errors) => refuse(&errors),
    }
}

fn find_mysqld(prefix: Option<&Path>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let Binaries { mysqld, version } = runtime.block_on(Binaries::find(prefix))?;
    print(&format!("{} {version}\n", mysqld.display()))
}

/// Makes a panic in any thread or task print its message and abort the process, so that the agent never keeps running
/// with one component dead.
fn end_at_panics() {
    let say = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        say(panic);
        std::process::abort();
    }));
}

fn refuse(errors: &config::ConfigErrors) -> ExitCode {
    eprintln!("{errors}");
    ExitCode::from(EXIT_CONFIG)
}

fn finish(result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("vt-agent: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(config: Config, path: PathBuf, takes_over: bool) -> anyhow::Result<()> {
    vt_process::logging::start(&config.log)?;
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(CONTROL_THREADS)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?
        .block_on(Box::pin(app::run(config, path, takes_over)))
}

/// The number of threads for the agent's control tasks. The router has threads of its own.
const CONTROL_THREADS: usize = 2;

fn run_guard(args: &ConfigArgs) -> ExitCode {
    let config = match config::load(&args.config) {
        Ok(config) => config,
        Err(errors) => return refuse(&errors),
    };
    let Some((_, mysqld)) = &config.tablet else {
        eprintln!("vt-agent: the configuration has no [mysqld] section, so no guard is needed");
        return ExitCode::from(EXIT_NO_MYSQLD);
    };
    let outcome = guard::run(&GuardConfig {
        data_dir: config.data_dir.clone(),
        mysql_dir: mysqld.data_dir.clone(),
    });
    finish(outcome.context("the guard of mysqld failed"))
}

fn hash_password(name: &str) -> anyhow::Result<()> {
    if io::stdin().is_terminal() {
        eprintln!("type the password and press Enter; it is visible while you type");
    }
    let mut line = String::new();
    io::stdin()
        .lock()
        .read_line(&mut line)
        .context("cannot read the password")?;
    let password = vt_proto::text::unmarked(&line).trim_end_matches(['\n', '\r']);
    anyhow::ensure!(!password.is_empty(), "the password is empty");
    let user = users::hash_password(name, password.as_bytes());
    print(&users::render(&[user])?)
}

/// Writes to standard output. Unlike `print!`, it returns an error instead of panicking if the pipe is closed.
fn print(text: &str) -> anyhow::Result<()> {
    io::stdout()
        .write_all(text.as_bytes())
        .context("cannot write to standard output")
}
