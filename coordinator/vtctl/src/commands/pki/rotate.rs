//! `vtctl pki rotate`: renews certificates, or replaces the CA in three steps.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use vt_tls::role::Role;

use super::{init::authority, print_entries, show};
use crate::{
    failure::{Failure, Kind},
    global::Global,
    output::{self, Format},
    pki::{self, Pki},
};

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "\
Programs reload their certificate files when they change: copy the new files over the old ones; no restart is needed.

To replace the CA:
  vtctl pki rotate ca        trusts both CAs; then copy each ca.pem to its holder
  vtctl pki rotate           reissues all certificates with the new CA; then copy them
  vtctl pki rotate finish    stops trusting the old CA; then copy each ca.pem again")]
pub(super) struct Arguments {
    #[command(subcommand)]
    step: Option<RotateCommand>,
    /// Only certificates of this role
    role: Option<Role>,
    /// Only the certificate with this name
    name: Option<String>,
    /// Only certificates that expire within this many days
    #[arg(long, value_name = "DAYS")]
    expire_within: Option<u32>,
}

#[derive(Debug, Subcommand)]
enum RotateCommand {
    /// Start replacing the CA: the new CA signs certificates, and both are trusted
    Ca {
        /// The certificate of your own new CA, in PEM
        #[arg(long, value_name = "FILE", requires = "ca_key")]
        ca_cert: Option<PathBuf>,
        /// The new CA's private key, in PEM
        #[arg(long, value_name = "FILE", requires = "ca_cert")]
        ca_key: Option<PathBuf>,
    },
    /// Finish replacing the CA: the old CA is no longer trusted
    Finish,
}

pub(super) fn run(arguments: Arguments, global: &Global, dir: &Path) -> anyhow::Result<()> {
    let pki = Pki::open(dir)?;
    match &arguments.step {
        Some(RotateCommand::Ca { ca_cert, ca_key }) => {
            pki.rotate_authority(&authority(ca_cert.as_deref(), ca_key.as_deref())?)?;
            next(
                global,
                "copy each ca.pem to its holder, then run `vtctl pki rotate`",
            );
            show(global, &pki)
        }
        Some(RotateCommand::Finish) => {
            pki.finish()?;
            next(global, "copy each ca.pem to its holder");
            show(global, &pki)
        }
        None => leaves(&arguments, global, &pki),
    }
}

fn leaves(arguments: &Arguments, global: &Global, pki: &Pki) -> anyhow::Result<()> {
    let mut entries = pki.issued()?;
    entries.retain(|entry| {
        let identity = &entry.leaf.identity;
        let within = arguments.expire_within.map(pki::days);
        let soon = within.is_none_or(|within| {
            let within = i64::try_from(within.as_secs()).unwrap_or(i64::MAX);
            pki::remaining_s(&entry.leaf) <= within
        });
        let role = arguments.role.is_none() || arguments.role == identity.role;
        let name = arguments.name.as_deref();
        soon && role && name.is_none_or(|name| name == &*identity.name)
    });
    // With `--expire-within`, finding no certificate is not an error: it is meant to run every night.
    if entries.is_empty() && arguments.expire_within.is_none() {
        return Err(Failure::new(Kind::NotFound, "there is no such certificate")
            .next("`vtctl pki show` lists the certificates; `vtctl pki issue` creates one")
            .into());
    }
    let fresh = pki.rotate(&entries)?;
    if !fresh.is_empty() {
        next(
            global,
            "copy the files to their holders; running programs reload them within seconds",
        );
    }
    print_entries(global, &fresh)
}

fn next(global: &Global, what: &str) {
    if global.output == Format::Table {
        output::note(&format!("next: {what}"));
    }
}
