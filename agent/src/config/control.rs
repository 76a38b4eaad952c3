//! Transport settings for coordinator connections and the HTTP pages: TLS, or plaintext on loopback. It does not read
//! the certificates.

use std::net::{IpAddr, SocketAddr};

use vt_proto::topology::Endpoint;
use vt_tls::files::TlsFiles;

use super::section::Section;

/// Reads `[tls]` or `plaintext = true`. Returns `None` for plaintext.
pub(super) fn resolve(
    root: &mut Section,
    coordinators: &[Endpoint],
    http_listen: Option<SocketAddr>,
    errors: &mut Vec<String>,
) -> Option<TlsFiles> {
    let section = root.section("tls");
    let plaintext = root.flag("plaintext");
    match (&section, plaintext) {
        (Some(_), true) => root.mistake("both [tls] and plaintext are set: remove one of them"),
        (None, false) => root.mistake(
            "[tls] is missing: set certificate, key and ca (`vtctl pki` creates them), or, if all addresses are loopback, \
             plaintext = true",
        ),
        _ => {}
    }
    if plaintext {
        let far = coordinators.iter().filter(|it| !is_loopback(&it.host));
        let far: Vec<_> = far.map(|it| format!("{}:{}", it.host, it.port)).collect();
        if !far.is_empty() {
            root.mistake(&format!(
                "coordinators: {} not on loopback, so [tls] is needed instead of plaintext",
                far.join(", ")
            ));
        }
        if let Some(listen) = http_listen.filter(|listen| !listen.ip().is_loopback()) {
            root.mistake(&format!(
                "http_listen: {listen} is not loopback, so [tls] is needed instead of plaintext"
            ));
        }
    }
    let mut section = section?;
    let (certificate, key, ca) = (
        section.path("certificate"),
        section.path("key"),
        section.path("ca"),
    );
    section.finish(errors);
    Some(TlsFiles {
        certificate: certificate?,
        key: key?,
        ca: ca?,
    })
}

fn is_loopback(host: &str) -> bool {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
}
