//! Verifies a coordinator's server certificate: it must be valid for the host name and have the coordinator role. An
//! agent's certificate is also valid for its host, and must not let the agent impersonate a coordinator there.

use std::{fmt, sync::Arc};

use rustls::{
    CertificateError, Error, OtherError,
    client::{
        WebPkiServerVerifier,
        danger::{ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
};

use crate::role::Role;

/// The methods of a verifier that check the handshake's signatures. They call the standard verifier in its first field.
macro_rules! standard_signature_checks {
    () => {
        standard_signature_checks!(verify_tls12_signature verify_tls13_signature);

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            self.0.supported_verify_schemes()
        }
    };
    ($($method:ident)+) => {$(
        fn $method(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, Error> {
            self.0.$method(message, certificate, signature)
        }
    )+};
}

mod revoked;

pub use revoked::Revoked;
pub(crate) use revoked::UnrevokedClients;

/// A server verifier that does the standard checks, then checks the revocation list and the coordinator role.
#[derive(Debug)]
pub struct CoordinatorOnly(pub Arc<WebPkiServerVerifier>, pub Revoked);

/// The error for a valid certificate that has the wrong role.
#[derive(Debug)]
pub struct WrongRole(pub String);

impl fmt::Display for WrongRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the server's certificate is not a coordinator's (OU '{}')",
            self.0
        )
    }
}

impl std::error::Error for WrongRole {}

impl ServerCertVerifier for CoordinatorOnly {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.0.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        )?;
        let leaf = self.1.check(end_entity)?;
        if leaf.identity.role == Some(Role::Coordinator) {
            return Ok(verified);
        }
        let wrong = OtherError(Arc::new(WrongRole(leaf.identity.unit.to_string())));
        Err(Error::InvalidCertificate(CertificateError::Other(wrong)))
    }

    standard_signature_checks!();
}
