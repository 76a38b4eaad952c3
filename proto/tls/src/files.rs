//! Reads a program's three TLS files (certificate, key and CA) and checks that they match. It never writes them.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use rustls::{
    CertificateError, ClientConfig, Error, RootCertStore, ServerConfig,
    client::{Resumption, WebPkiServerVerifier},
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject},
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::CertifiedKey,
    version::TLS13,
};

use crate::{
    role::{Leaf, Role},
    trust::{CoordinatorOnly, Revoked, UnrevokedClients},
};

/// The size limit of a TLS file. Chains and CA bundles are far smaller, so a larger file was named by mistake.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The paths of a program's TLS files, all in PEM format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The program's own certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The trusted CAs. There are two while one is replacing the other.
    pub ca: PathBuf,
}

/// A file that cannot be used, and why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {what}", path.display())]
pub struct TlsError {
    pub path: PathBuf,
    pub what: String,
}

/// The contents of the TLS files, kept to detect changes.
#[derive(Clone, PartialEq, Eq)]
pub struct Contents {
    certificate: Vec<u8>,
    key: Vec<u8>,
    ca: Vec<u8>,
}

impl Contents {
    /// Builds the contents from strings that have not been written to files yet.
    pub fn new(certificate: &str, key: &str, ca: &str) -> Self {
        Self {
            certificate: certificate.into(),
            key: key.into(),
            ca: ca.into(),
        }
    }
}

/// The certificate details and TLS configurations built from the files.
pub struct Loaded {
    pub leaf: Leaf,
    /// The configuration for HTTP/2 listeners that require a client certificate.
    pub mutual: Arc<ServerConfig>,
    /// The configuration for HTTP/1.1 listeners that do not ask for a client certificate.
    pub server_only: Arc<ServerConfig>,
    /// The configuration for connections to coordinators.
    pub client: Arc<ClientConfig>,
    /// The settings for connections to MySQL servers. They verify the host name against the CA, and require no role.
    pub servers: Arc<ClientConfig>,
    /// The revocation list for client and server certificates and console logins. Reloading the files keeps this list.
    pub revoked: Revoked,
    clients: Arc<dyn ClientCertVerifier>,
    pub(crate) contents: Contents,
}

impl TlsFiles {
    /// Reads the files, and builds the TLS configurations for listeners and clients.
    pub fn load(&self) -> Result<Loaded, TlsError> {
        self.build(self.read()?)
    }

    pub fn read(&self) -> Result<Contents, TlsError> {
        check_key_permissions(&self.key)?;
        Ok(Contents {
            certificate: read(&self.certificate)?,
            key: read(&self.key)?,
            ca: read(&self.ca)?,
        })
    }

    /// Validates the contents, and builds the TLS configurations from them.
    pub fn build(&self, contents: Contents) -> Result<Loaded, TlsError> {
        self.build_with(contents, Revoked::default())
    }

    pub(crate) fn build_with(
        &self,
        contents: Contents,
        revoked: Revoked,
    ) -> Result<Loaded, TlsError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let chain = certificates(&self.certificate, &contents.certificate)?;
        let leaf = Leaf::read(&chain[0]).map_err(|what| unusable(&self.certificate, what))?;
        let key = PrivateKeyDer::from_pem_slice(&contents.key)
            .map_err(|error| unusable(&self.key, format!("contains no private key: {error}")))?;
        // Give a clear error if the key does not match the certificate.
        CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider).map_err(|error| {
            let certificate = self.certificate.display();
            unusable(
                &self.key,
                format!("is not the key of {certificate}: {error}"),
            )
        })?;
        let roots = Arc::new(self.roots(&contents.ca)?);
        let no_verifier = |error: &dyn std::fmt::Display| {
            unusable(
                &self.ca,
                format!("cannot be used to verify certificates: {error}"),
            )
        };
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(|error| no_verifier(&error))?;
        self.check_own(clients.as_ref(), &chain)?;
        let clients: Arc<dyn ClientCertVerifier> =
            Arc::new(UnrevokedClients(clients, revoked.clone()));
        let servers = WebPkiServerVerifier::builder_with_provider(roots, provider.clone())
            .build()
            .map_err(|error| no_verifier(&error))?;
        let own = Own {
            provider,
            chain,
            key,
        };
        let refused =
            |error: Error| unusable(&self.certificate, format!("cannot be used: {error}"));
        Ok(Loaded {
            leaf,
            mutual: own.server(Some(clients.clone())).map_err(refused)?,
            server_only: own.server(None).map_err(refused)?,
            servers: own.to_servers(servers.clone()).map_err(refused)?,
            client: own
                .client(CoordinatorOnly(servers, revoked.clone()))
                .map_err(refused)?,
            revoked,
            clients,
            contents,
        })
    }

    fn roots(&self, pem: &[u8]) -> Result<RootCertStore, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates(&self.ca, pem)? {
            roots
                .add(certificate)
                .map_err(|error| unusable(&self.ca, format!("contains no usable CA: {error}")))?;
        }
        Ok(roots)
    }

    /// Verifies our own certificate against our CAs. Peers would refuse one from another CA; failing here shows why.
    fn check_own(
        &self,
        clients: &dyn ClientCertVerifier,
        chain: &[CertificateDer<'static>],
    ) -> Result<(), TlsError> {
        match clients.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()) {
            Ok(_) => Ok(()),
            // Accept our own expired certificate, because it can be replaced while the program runs.
            Err(Error::InvalidCertificate(
                CertificateError::Expired | CertificateError::ExpiredContext { .. },
            )) => Ok(()),
            Err(error) => {
                let ca = self.ca.display();
                Err(unusable(
                    &self.certificate,
                    format!("fails verification against the CAs in {ca}: {error}"),
                ))
            }
        }
    }
}

impl Loaded {
    /// Fails with an explanation unless our own certificate has this role.
    pub fn require(&self, files: &TlsFiles, role: Role) -> Result<(), TlsError> {
        if self.leaf.identity.role == Some(role) {
            return Ok(());
        }
        let what = format!(
            "has the role (OU) '{}', but the role '{role}' is required: create such a certificate with `vtctl pki issue {role}`",
            self.leaf.identity.unit
        );
        Err(unusable(&files.certificate, what))
    }

    /// Seconds until our own certificate expires; negative if it has expired.
    pub fn remaining_s(&self) -> i64 {
        self.leaf.expires_unix_s.saturating_sub(unix_now_s())
    }

    /// Whether a client's certificate is still accepted.
    pub fn accepts(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((leaf, between)) = chain.split_first() else {
            return false;
        };
        self.clients
            .verify_client_cert(leaf, between, UnixTime::now())
            .is_ok()
    }
}

/// The current Unix time in seconds. Certificate validity is defined by the wall clock.
pub(crate) fn unix_now_s() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.map_or(0, |now| i64::try_from(now.as_secs()).unwrap_or(i64::MAX))
}

/// Our own certificate chain and its key.
struct Own {
    provider: Arc<CryptoProvider>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

impl Own {
    fn server(
        &self,
        clients: Option<Arc<dyn ClientCertVerifier>>,
    ) -> Result<Arc<ServerConfig>, Error> {
        let builder = ServerConfig::builder_with_provider(self.provider.clone());
        let (chain, key) = (self.chain.clone(), self.key.clone_key());
        let mut config = match clients {
            Some(clients) => {
                let builder = builder.with_protocol_versions(&[&TLS13])?;
                let mut config = builder
                    .with_client_cert_verifier(clients)
                    .with_single_cert(chain, key)?;
                config.alpn_protocols = vec![b"h2".to_vec()];
                config
            }
            None => {
                let builder = builder.with_safe_default_protocol_versions()?;
                let mut config = builder.with_no_client_auth().with_single_cert(chain, key)?;
                config.alpn_protocols = vec![b"http/1.1".to_vec()];
                config
            }
        };
        // Disable session resumption, which skips the client's certificate. Connections last long, so it costs nothing.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    fn client(&self, servers: CoordinatorOnly) -> Result<Arc<ClientConfig>, Error> {
        let mut config = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(servers))
            .with_client_auth_cert(self.chain.clone(), self.key.clone_key())?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }

    /// The configuration for MySQL servers. They authenticate by password, so no client certificate is sent.
    fn to_servers(&self, servers: Arc<WebPkiServerVerifier>) -> Result<Arc<ClientConfig>, Error> {
        let mut config = ClientConfig::builder_with_provider(self.provider.clone())
            .with_safe_default_protocol_versions()?
            .with_webpki_verifier(servers)
            .with_no_client_auth();
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }
}

fn unusable(path: &Path, what: String) -> TlsError {
    TlsError {
        path: path.to_owned(),
        what,
    }
}

/// Reads a PEM file and strips any byte order mark, which would hide the first section from the parser.
pub fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let read = || -> io::Result<Vec<u8>> {
        if fs::metadata(path)?.len() > FILE_BYTES_MAX {
            return Err(io::Error::other("it is too large"));
        }
        let bytes = fs::read(path)?;
        Ok(bytes
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(&bytes)
            .to_vec())
    };
    read().map_err(|error| unusable(path, format!("cannot be read: {error}")))
}

fn check_key_permissions(path: &Path) -> Result<(), TlsError> {
    // If the metadata cannot be read, neither can the file, and that read reports the error.
    let mode = fs::metadata(path).map_or(0, |metadata| metadata.permissions().mode());
    if mode & 0o077 == 0 {
        return Ok(());
    }
    let what = format!(
        "is accessible to users other than its owner (mode {:04o}): run chmod 0600 on it",
        mode & 0o7777
    );
    Err(unusable(path, what))
}

/// Parses the certificates of a PEM file, and fails if there are none.
fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match all {
        Ok(all) if all.is_empty() => Err(unusable(
            path,
            "contains no certificate in PEM format".to_owned(),
        )),
        Ok(all) => Ok(all),
        Err(error) => Err(unusable(path, format!("is not in PEM format: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Ca;

    fn why(files: &TlsFiles) -> String {
        files
            .load()
            .err()
            .map_or_else(String::new, |error| error.to_string())
    }

    #[test]
    fn an_unusable_or_mismatched_tls_file_is_named_in_the_error() {
        let dir = tempfile::tempdir().unwrap();
        let (ca, other) = (Ca::new(), Ca::new());
        let files = ca
            .leaf("agent", "a", &["localhost"], 3_600)
            .write(dir.path(), &[&ca]);
        let loaded = files.load().unwrap();
        assert!(loaded.require(&files, Role::Agent).is_ok());
        let refused = loaded.require(&files, Role::Coordinator).unwrap_err();
        assert!(refused.what.contains("'agent'"), "{refused}");

        let second = dir.path().join("second");
        let foreign = ca
            .leaf("agent", "a", &["localhost"], 3_600)
            .write(&second, &[&other]);
        assert!(why(&foreign).contains("fails verification against the CAs in"));
        let mixed = TlsFiles {
            key: foreign.key.clone(),
            ..files.clone()
        };
        assert!(why(&mixed).contains("is not the key of"), "{}", why(&mixed));
        let empty = TlsFiles {
            ca: files.key.clone(),
            ..files.clone()
        };
        assert!(why(&empty).contains("contains no certificate"));
        fs::set_permissions(&files.key, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(why(&files).contains("chmod 0600"));
        fs::remove_file(&files.key).unwrap();
        assert!(why(&files).contains("cannot be read"));
    }

    #[test]
    fn an_expired_certificate_can_be_loaded_but_is_not_accepted_from_a_peer() {
        let dir = tempfile::tempdir().unwrap();
        let ca = Ca::new();
        let leaf = ca.leaf("agent", "a", &["localhost"], -60);
        let loaded = leaf.write(dir.path(), &[&ca]).load().unwrap();
        assert!(loaded.remaining_s() < 0);
        assert!(!loaded.accepts(&[leaf.der.clone().into()]));
        let good = ca.leaf("agent", "a", &["localhost"], 60);
        assert!(loaded.accepts(&[good.der.into()]));
    }
}
