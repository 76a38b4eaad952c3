//! The settings for a daemon's own ports: TLS, or plaintext on loopback. It does not read the certificates.

use std::net::SocketAddr;

use vt_tls::files::TlsFiles;

use crate::config::{Section, absolute};

/// Reads `[tls]` or `plaintext = true`, for which it returns `None`. `listens` has the addresses with their keys.
pub fn resolve(root: &mut Section<'_>, listens: &[(&str, Option<SocketAddr>)]) -> Option<TlsFiles> {
    let (section, plaintext) = (root.section("tls"), root.flag("plaintext"));
    match (&section, plaintext) {
        (Some(_), true) => root.mistake("both [tls] and plaintext are set: remove one of them"),
        (None, false) => root.mistake(
            "[tls] is missing: set certificate, key and ca (`vtctl pki` creates them), or, if all addresses are loopback, \
             plaintext = true",
        ),
        _ => {}
    }
    for (key, address) in listens {
        if let Some(address) = address.filter(|it| plaintext && !it.ip().is_loopback()) {
            root.wrong(key, format!("{address} {NEEDS_TLS}"));
        }
    }
    let mut section = section?;
    let [certificate, key, ca] =
        ["certificate", "key", "ca"].map(|it| section.required(it, absolute));
    Some(TlsFiles {
        certificate: certificate?,
        key: key?,
        ca: ca?,
    })
}

/// Follows an address in a mistake.
pub const NEEDS_TLS: &str = "is not on loopback, so [tls] is needed instead of plaintext";
