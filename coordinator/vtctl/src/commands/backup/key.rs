//! `vtctl backup key`: creates a key file or shows its id. It needs no coordinator.

use std::path::PathBuf;

use clap::Subcommand;
use serde::Serialize;
use vt_store::Key;

use crate::{global::Global, output};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Write a new key to a file
    New {
        /// The key file
        file: PathBuf,
    },
    /// Show the id of a key, to compare it with `vtctl store list`
    Show {
        /// The key file
        file: PathBuf,
    },
}

#[derive(Serialize)]
struct KeyFile<'a> {
    file: &'a PathBuf,
    id: String,
}

pub fn run(command: &Command, global: &Global) -> anyhow::Result<()> {
    let (file, key, next) = match command {
        Command::New { file } => (
            file,
            Key::create(file)?,
            "\nKeep a copy outside the cluster: without the key no backup can be restored.\n`vtctl store add --confirm` asks for the last 8 digits of that copy.",
        ),
        Command::Show { file } => (file, Key::read(file)?, ""),
    };
    output::print(global.output, &KeyFile { file, id: key.id() }, |it| {
        format!("{} holds the key with id {}{next}", file.display(), it.id)
    })
}
