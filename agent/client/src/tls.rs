//! TLS settings for client connections, which decide what server certificates are trusted.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    ClientConfig, RootCertStore,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, pem::PemObject as _},
};

/// How a connection over TCP is encrypted.
#[derive(Clone, Debug)]
pub enum ClientTls {
    Config(Arc<ClientConfig>),
    /// The server must show a certificate for its host, signed by a CA in this file. The file is read for each
    /// connection, because a task may outlive a replacement of the CA.
    VerifiedBy(PathBuf),
}

impl ClientTls {
    pub(crate) async fn config(&self) -> io::Result<Arc<ClientConfig>> {
        match self {
            Self::Config(config) => Ok(Arc::clone(config)),
            Self::VerifiedBy(path) => verified_by(path).await.map_err(|error| {
                io::Error::other(format!(
                    "the CA file {} cannot be used: {error}",
                    path.display()
                ))
            }),
        }
    }
}

async fn verified_by(path: &Path) -> io::Result<Arc<ClientConfig>> {
    let pem = tokio::fs::read(path).await?;
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        let certificate = certificate.map_err(io::Error::other)?;
        roots.add(certificate).map_err(io::Error::other)?;
    }
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}
