//! Runs the `vtctldclient` (Vitess) commands that move data, and the others that Vitess' local example uses.
//!
//! Most are translated to a vtctl command. The module `show` answers the rest, in Vitess' output format.

mod arguments;
mod show;
mod translate;

use std::{ffi::OsString, path::Path};

use clap::Parser as _;

use self::arguments::{Command, VitessCli};
use crate::{cli::Cli, commands, global::Global};

/// The names of the supported commands, spelled as in Vitess' local example.
const NAMES: [&str; 16] = [
    "CreateKeyspace",
    "GetKeyspace",
    "ApplySchema",
    "ApplyVSchema",
    "GetTablets",
    "GetShard",
    "GetFullStatus",
    "DeleteShards",
    "MoveTables",
    "movetables",
    "Reshard",
    "reshard",
    "VDiff",
    "vdiff",
    "Workflow",
    "workflow",
];

pub struct Invocation {
    command: Command,
    /// The global options, translated to vtctl's options.
    options: Vec<OsString>,
}

/// The first argument after the global options. Each global option takes a value.
pub fn command_word(words: &[OsString]) -> Option<&OsString> {
    let mut rest = words.iter().skip(1);
    loop {
        let word = rest.next()?;
        match word.to_str().filter(|it| it.starts_with("--")) {
            Some(option) if option.contains('=') => {}
            Some(_) => _ = rest.next(),
            None => return Some(word),
        }
    }
}

/// Parses a `vtctldclient` command line. Returns `None` for vtctl's own commands. A usage error exits the program.
pub fn parse(words: &[OsString]) -> Option<Invocation> {
    let is_called_so = words
        .first()
        .and_then(|it| Path::new(it).file_name())
        .is_some_and(|it| it == "vtctldclient");
    // `workflow` is also a vtctl command, so it counts as Vitess' only if the program is called `vtctldclient`.
    let is_name = |word: &OsString| {
        NAMES
            .iter()
            .any(|it| word == it && (is_called_so || *it != "workflow"))
    };
    if !is_name(command_word(words)?) {
        return None;
    }
    let VitessCli {
        server,
        dir,
        tls_dir,
        command,
    } = VitessCli::read(words).unwrap_or_else(|error| error.exit());
    let options = [
        ("--coordinators", server),
        ("--dir", dir),
        ("--tls-dir", tls_dir),
    ];
    let options = options
        .into_iter()
        .filter_map(|(flag, value)| Some([flag.into(), value?]));
    Some(Invocation {
        command,
        options: options.flatten().collect(),
    })
}

impl Invocation {
    fn native(&self, words: &[String]) -> Cli {
        let options = self.options.iter().cloned();
        Cli::parse_from(
            std::iter::once("vtctl".into())
                .chain(options)
                .chain(words.iter().map(OsString::from)),
        )
    }

    pub async fn run(self) -> anyhow::Result<()> {
        let global: Global = self.native(&["version".to_owned()]).global;
        show::check(&self.command, &global).await?;
        let words = match translate::words(&self.command)? {
            Some(words) => words,
            None => show::answer(&self.command, &global).await?,
        };
        if words.is_empty() {
            return Ok(());
        }
        let cli = self.native(&words);
        Box::pin(commands::run(cli.command, &cli.global)).await
    }
}
