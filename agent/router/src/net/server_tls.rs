//! Decides whether connections to servers use TLS, and which certificates are trusted.
//!
//! It opens no connection.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use vt_tls::live::Live;

/// The TLS mode for connections to servers. Those within the host use plain text unless the server requires TLS.
#[derive(Clone, Default)]
pub enum ServerTls {
    #[default]
    Off,
    /// Encrypts, without verifying the server's certificate.
    Encrypt(Arc<ClientConfig>),
    /// Verifies that the server's certificate is for its host, and from a CA that the agent trusts.
    Verify(Live),
}

impl ServerTls {
    /// Encryption without verification, as between servers: MySQL's auto-generated certificates name no host.
    pub fn encrypt() -> Result<Self, Error> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyServer(provider)))
            .with_no_client_auth();
        config.resumption = Resumption::disabled();
        Ok(Self::Encrypt(Arc::new(config)))
    }

    /// The TLS client configuration. `None` if TLS is off.
    #[must_use]
    pub fn config(&self) -> Option<Arc<ClientConfig>> {
        match self {
            Self::Off => None,
            Self::Encrypt(config) => Some(Arc::clone(config)),
            Self::Verify(live) => Some(Arc::clone(&live.current().servers)),
        }
    }
}

impl fmt::Debug for ServerTls {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Off => "Off",
            Self::Encrypt(_) => "Encrypt",
            Self::Verify(_) => "Verify",
        })
    }
}

/// Whether a connection stays on this host: its peer is loopback or equals its source address. On a host with several
/// addresses this may wrongly be false, which only causes needless encryption.
#[must_use]
pub fn stays_on_host(own: IpAddr, peer: IpAddr) -> bool {
    peer.is_loopback() || own == peer
}

/// Accepts every server certificate. Verifying its signatures would therefore prove nothing either.
#[derive(Debug)]
struct AnyServer(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_to_loopback_or_the_hosts_own_address_count_as_local() {
        for (own, peer, stays) in [
            ("127.0.0.1", "127.0.0.1", true),
            ("127.0.0.1", "127.0.0.2", true),
            ("::1", "::1", true),
            ("10.0.0.1", "10.0.0.1", true),
            ("fd00::1", "fd00::1", true),
            ("10.0.0.1", "10.0.0.2", false),
            ("fd00::1", "fd00::2", false),
        ] {
            let found = stays_on_host(own.parse().unwrap(), peer.parse().unwrap());
            assert_eq!(found, stays, "{own} to {peer}");
        }
    }
}
