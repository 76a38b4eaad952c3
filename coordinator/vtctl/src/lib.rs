//! vtctl, the operator's tool: sends changes to the coordinators, shows the state of the cluster, and runs a cluster on
//! this machine.
//!
//! It is also a library, because the tests write through routers as `vtctl local write` does. It manages a cluster only
//! through the admin API and the routers, so other tools can do whatever it does.

use std::{
    env, panic,
    process::{self, ExitCode},
};

use clap::Parser as _;

mod cli;
mod client;
mod commands;
mod disk;
mod dump;
mod failure;
mod fetch;
mod global;
mod import;
mod keyspace_argument;
pub mod local;
mod login;
mod output;
mod password;
mod pki;
mod progress;
mod router_tls;
mod routers;
mod script;
mod statements;
mod synonyms;
mod tail;
mod topology;
mod views;
mod vitess;
mod when;
pub mod writer;

/// The tree of commands, for completions and for the manual.
pub fn command() -> clap::Command {
    <cli::Cli as clap::CommandFactory>::command()
}

/// Runs vtctl, and returns its exit code.
pub fn main() -> ExitCode {
    end_at_panics();
    let words: Vec<_> = env::args_os().collect();
    if words
        .get(1)
        .is_some_and(|word| word == local::process::DETACH_COMMAND)
    {
        return report(&local::process::detach(&words[2..]));
    }
    let vitess = vitess::parse(&words);
    let hint = vitess::command_word(&words).and_then(|word| synonyms::hint(word.to_str()?));
    if let Some(hint) = hint.filter(|_| vitess.is_none()) {
        output::note(&hint);
        return ExitCode::from(failure::Kind::Usage.exit_code());
    }
    let work = async {
        match vitess {
            Some(invocation) => Box::pin(invocation.run()).await,
            None => {
                // On a usage error, clap prints its own message and exits here with code 2.
                let cli = cli::Cli::parse_from(words);
                Box::pin(commands::run(cli.command, &cli.global)).await
            }
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let result = match runtime {
        Ok(runtime) => runtime.block_on(work),
        Err(error) => Err(anyhow::Error::new(error).context("cannot start the async runtime")),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => report(&error),
    }
}

fn report(error: &anyhow::Error) -> ExitCode {
    output::note(&failure::describe(error));
    ExitCode::from(failure::exit_code(error))
}

/// Aborts the process on a panic in any task, so that a partly executed command is never reported as successful.
fn end_at_panics() {
    let say = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        say(panic);
        process::abort();
    }));
}
