//! The flags that control how routers' certificates are verified, and the default source of the CA.

use std::{
    env,
    path::{Path, PathBuf},
};

use clap::ValueEnum as _;

use crate::{
    failure::{Failure, Kind},
    global::{Global, named},
    router_tls::RouterTls,
};

const MODE_ENV: &str = "VT_ROUTER_TLS";
const CA_ENV: &str = "VT_ROUTER_CA";
/// Beside `ca.pem` in the TLS directory, this file has the effect of `--router-ca`.
const CA_FILE: &str = "router-ca.pem";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Mode {
    /// Refuse a router that cannot be verified
    Verify,
    /// Verify the router; if that fails, warn and connect all the same
    Auto,
    /// Require TLS, and accept any certificate
    Encrypt,
    /// Use no TLS
    Off,
}

/// The flags of every command that logs in to a router.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct RouterTlsArguments {
    /// How to protect connections to routers [env: VT_ROUTER_TLS] [default: verify if a CA is known, otherwise auto]
    #[arg(long, value_enum, value_name = "MODE")]
    router_tls: Option<Mode>,
    /// A PEM file with the CAs of the routers' certificates [env: VT_ROUTER_CA] [default: the coordinators' CA]
    #[arg(long, value_name = "FILE")]
    router_ca: Option<PathBuf>,
}

impl RouterTlsArguments {
    /// What the flags, the environment and the TLS directory ask for.
    pub fn resolve(&self, global: &Global) -> anyhow::Result<RouterTls> {
        let mode = match self.router_tls {
            None => mode_of_environment()?,
            given => given,
        };
        let of_cluster = match mode {
            Some(Mode::Off) => return Ok(RouterTls::Off),
            Some(Mode::Encrypt) => return Ok(RouterTls::Encrypt),
            _ => cluster_ca(global)?,
        };
        let beside = of_cluster.as_ref().map(|it| it.with_file_name(CA_FILE));
        // Keep a CA file that is a dangling symlink, so that it causes an error instead of turning verification off.
        let beside = beside.filter(|it| it.symlink_metadata().is_ok());
        let chosen = named(self.router_ca.as_ref(), CA_ENV).or(beside);
        let ca = chosen.or(of_cluster).as_deref().map(read_ca).transpose()?;
        let must_verify = mode.map_or(ca.is_some(), |it| it == Mode::Verify);
        match (must_verify, ca) {
            (false, ca) => Ok(RouterTls::Auto(ca)),
            (true, Some(ca)) => Ok(RouterTls::Verify(ca)),
            (true, None) => Err(
                Failure::new(Kind::Usage, "there is no CA to verify routers with")
                    .next("give --router-ca FILE, or --tls-dir DIR")
                    .into(),
            ),
        }
    }
}

fn mode_of_environment() -> Result<Option<Mode>, Failure> {
    let Some(text) = env::var(MODE_ENV).ok().filter(|it| !it.is_empty()) else {
        return Ok(None);
    };
    Mode::from_str(&text, true).map(Some).map_err(|_| {
        Failure::new(Kind::Usage, format!("{MODE_ENV} is '{text}'"))
            .next("set it to verify, auto, encrypt or off")
    })
}

/// A command that names its router needs neither a local cluster nor a home directory.
fn cluster_ca(global: &Global) -> anyhow::Result<Option<PathBuf>> {
    if named(global.tls_dir.as_ref(), "VT_TLS_DIR").is_none() && global.local_dir().is_err() {
        return Ok(None);
    }
    Ok(global.tls()?.map(|files| files.ca))
}

fn read_ca(path: &Path) -> Result<Vec<u8>, Failure> {
    let wrong = |what: String| {
        Failure::new(Kind::Usage, what)
            .next("give --router-ca a PEM file with the CA that signs the routers' certificates")
    };
    let pem = vt_tls::files::read(path).map_err(|error| wrong(error.to_string()))?;
    match memchr::memmem::find(&pem, b"-----BEGIN CERTIFICATE-----") {
        Some(_) => Ok(pem),
        None => Err(wrong(format!(
            "{} contains no PEM certificate",
            path.display()
        ))),
    }
}
