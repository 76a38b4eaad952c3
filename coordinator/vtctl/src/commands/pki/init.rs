//! `vtctl pki init`: creates the PKI directory with a new or an existing CA.

use std::path::{Path, PathBuf};

use super::show;
use crate::{
    global::Global,
    pki::{Pki, authority::Authority},
};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtctl pki init
  vtctl pki init --ca-cert company.pem --ca-key company.key")]
pub(super) struct Arguments {
    /// The certificate of your own CA, in PEM; it is copied
    #[arg(long, value_name = "FILE", requires = "ca_key")]
    ca_cert: Option<PathBuf>,
    /// The CA's private key, in PEM (PKCS #8); it is copied
    #[arg(long, value_name = "FILE", requires = "ca_cert")]
    ca_key: Option<PathBuf>,
}

pub(super) fn run(arguments: Arguments, global: &Global, dir: &Path) -> anyhow::Result<()> {
    let authority = authority(arguments.ca_cert.as_deref(), arguments.ca_key.as_deref())?;
    show(global, &Pki::init(dir, &authority)?)
}

/// Loads the user's CA from these files, or creates a new CA if none are given.
pub(super) fn authority(
    certificate: Option<&Path>,
    key: Option<&Path>,
) -> anyhow::Result<Authority> {
    match certificate.zip(key) {
        Some((certificate, key)) => Authority::load(certificate, key),
        None => Authority::new(),
    }
}
