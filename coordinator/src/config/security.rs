//! The security settings of the configuration: TLS or plaintext, and connection limits. It reads no certificate.

use std::net::SocketAddr;

use toml::Value;
use vt_tls::{files::TlsFiles, listen::Limits};

use super::{Section, check_path};

/// The settings from `[tls]`, `plaintext` and `[limits]` in the configuration file.
pub(super) struct Security {
    /// The TLS certificate files. None without TLS.
    pub tls: Option<TlsFiles>,
    pub limits: Limits,
}

/// Reads the security settings, and adds errors to `root`. `listens` has the listen addresses with their keys.
pub(super) fn resolve(root: &mut Section, listens: &[(&str, Option<SocketAddr>)]) -> Security {
    let given = root.table.contains_key("tls");
    let tls = tls(root);
    let plaintext = plaintext(root);
    if given && plaintext {
        root.mistake(
            "plaintext",
            "it conflicts with [tls]: leave out one of them",
        );
    }
    if !given && !plaintext {
        root.mistake(
            "tls",
            "set certificate, key and ca in [tls] (`vtctl pki` creates them), or, if all ports are on loopback, plaintext = true",
        );
    }
    if plaintext {
        for (key, address) in listens {
            if let Some(address) = address.filter(|address| !address.ip().is_loopback()) {
                let what = format!(
                    "{address} is not a loopback address, so it needs [tls] instead of plaintext"
                );
                root.mistake(key, &what);
            }
        }
    }
    let limits = limits(root);
    Security {
        limits: if tls.is_none() {
            limits.plaintext()
        } else {
            limits
        },
        tls,
    }
}

fn tls(root: &mut Section) -> Option<TlsFiles> {
    if !root.table.contains_key("tls") {
        return None;
    }
    let mut section = root.section("tls");
    let mut path = |key| {
        let text = section.text(key);
        section.check(key, text, check_path)
    };
    let (certificate, key, ca) = (path("certificate"), path("key"), path("ca"));
    root.mistakes.extend(section.finish());
    Some(TlsFiles {
        certificate: certificate?,
        key: key?,
        ca: ca?,
    })
}

fn plaintext(root: &mut Section) -> bool {
    match root.table.remove("plaintext") {
        None => false,
        Some(Value::Boolean(plaintext)) => plaintext,
        Some(_) => {
            root.mistake("plaintext", "it must be true or false");
            false
        }
    }
}

fn limits(root: &mut Section) -> Limits {
    let mut section = root.section("limits");
    let mut limits = Limits::default();
    for (key, limit) in [
        ("connections", &mut limits.connections),
        (
            "connections_per_address",
            &mut limits.connections_per_address,
        ),
    ] {
        *limit = section.positive(key).unwrap_or(*limit);
    }
    root.mistakes.extend(section.finish());
    limits
}
