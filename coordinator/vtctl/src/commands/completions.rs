//! `vtctl completions`: completion scripts for shells, and manual pages.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::{
    ValueEnum as _,
    builder::{PossibleValue, PossibleValuesParser},
};
use clap_complete::Shell;

use crate::output;

const MAN: &str = "man";

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtctl completions bash > ~/.local/share/bash-completion/completions/vtctl
  vtctl completions man --into ~/.local/share/man/man1")]
pub struct Arguments {
    /// A shell, or `man` for manual pages
    #[arg(value_parser = choices())]
    shell: String,
    /// The directory for the manual pages
    #[arg(long, value_name = "DIR", required_if_eq("shell", MAN))]
    into: Option<PathBuf>,
}

fn choices() -> PossibleValuesParser {
    let shells = Shell::value_variants()
        .iter()
        .filter_map(Shell::to_possible_value);
    PossibleValuesParser::new(shells.chain([PossibleValue::new(MAN)]))
}

pub fn run(arguments: &Arguments) -> anyhow::Result<()> {
    match (Shell::from_str(&arguments.shell, false), &arguments.into) {
        (Ok(shell), None) => output::print_text(&script(shell)),
        (Err(_), Some(dir)) => write_manual_pages(dir),
        _ => anyhow::bail!("--into is only for `man`; a completion script goes to standard output"),
    }
}

fn script(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut crate::command(), "vtctl", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

fn write_manual_pages(dir: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(crate::command(), dir))
        .with_context(|| format!("cannot write manual pages into {}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_completion_script_contains_the_subcommands() {
        assert!(script(Shell::Bash).contains("switchover"));
    }

    #[test]
    fn each_command_has_a_manual_page() {
        let dir = tempfile::tempdir().unwrap();
        write_manual_pages(dir.path()).unwrap();
        let page = std::fs::read_to_string(dir.path().join("vtctl-local-up.1")).unwrap();
        assert!(page.contains("tablets"), "{page}");
        assert!(dir.path().join("vtctl.1").is_file());
    }
}
