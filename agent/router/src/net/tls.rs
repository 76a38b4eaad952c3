//! TLS on the MySQL port: the router's certificate, and the check of the client certificate that a user requires.
//!
//! The handshake accepts any certificate whose key the client has. The issuer is checked only for users that require a
//! certificate. So an unrelated certificate does not block a login, and a client without the right one gets the same
//! error as for a wrong password.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, RootCertStore, ServerConfig, SignatureScheme,
};
use tokio_rustls::TlsAcceptor;
use vt_proto::certificate::{Certificate, Level, Subject};
use vt_tls::live::Live;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::AttributeTypeAndValue;

/// The port's TLS configuration, and the CAs for client certificates.
#[derive(Clone, Debug)]
pub struct Tls {
    port: Arc<ServerConfig>,
    /// `None`: clients are not asked for a certificate.
    clients: Option<ClientCa>,
}

impl Tls {
    /// Fails if the key does not match the certificate.
    pub fn new(
        chain: Vec<CertificateDer<'static>>,
        key: PrivateKeyDer<'static>,
        clients: Option<ClientCa>,
    ) -> Result<Self, Error> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder =
            ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let builder = match &clients {
            Some(ca) => builder.with_client_cert_verifier(Arc::new(Asking(ca.0.clone()))),
            None => builder.with_no_client_auth(),
        };
        Ok(Self {
            port: Arc::new(builder.with_single_cert(chain, key)?),
            clients,
        })
    }

    /// Presents the agent's own certificate, and follows its renewals.
    pub fn of_agent(own: Live) -> Result<Self, Error> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder =
            ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let port = builder
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(Newest(own)));
        Ok(Self {
            port: Arc::new(port),
            clients: None,
        })
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(Arc::clone(&self.port))
    }
}

struct Newest(Live);

impl std::fmt::Debug for Newest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the agent's certificate")
    }
}

impl ResolvesServerCert for Newest {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.current().server_only.cert_resolver.resolve(hello)
    }
}

/// The CAs that sign the certificates of clients.
#[derive(Clone, Debug)]
pub struct ClientCa(Arc<dyn ClientCertVerifier>);

impl ClientCa {
    /// Fails if there is no certificate, or one cannot be used as a CA.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        for certificate in certificates {
            roots.add(certificate)?;
        }
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        let verifier = verifier
            .build()
            .map_err(|error| Error::General(error.to_string()))?;
        Ok(Self(verifier))
    }
}

/// Whether the certificate can be parsed. X.509 version 1 certificates cannot.
fn is_readable(certificate: &CertificateDer<'_>) -> bool {
    ParsedCertificate::try_from(certificate).is_ok()
}

/// Requests a client certificate, but accepts any or none; [`check`] verifies it later. As `check` refuses unparsable
/// certificates, the handshake need not prove that the client has their key.
#[derive(Debug)]
struct Asking(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for Asking {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !is_readable(certificate) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        self.0
            .verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !is_readable(certificate) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        self.0
            .verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// Why a client's certificate is rejected, whatever its password. Used only for the log.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Lacking {
    #[error("this router cannot verify client certificates: tls_client_ca is missing in [router]")]
    Ca,
    #[error("the client presented no certificate")]
    Certificate,
    #[error(
        "the client's certificate cannot be parsed: it must be X.509 version 3, which `openssl x509 -req` creates with -extfile"
    )]
    Version,
    #[error("the client's certificate is not accepted: {0}")]
    Trust(Error),
    #[error("the client's certificate is for {shown}, but the user requires one for {needed}")]
    Subject { shown: String, needed: String },
}

/// Checks that the client's certificate chain, its own certificate first, meets its user's requirement.
pub fn check(
    needed: &Certificate,
    tls: Option<&Tls>,
    shown: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), Lacking> {
    let ca = tls.and_then(|tls| tls.clients.as_ref());
    let ca = ca.ok_or(Lacking::Ca)?;
    let (own, between) = shown.split_first().ok_or(Lacking::Certificate)?;
    if !is_readable(own) {
        return Err(Lacking::Version);
    }
    let verified = ca.0.verify_client_cert(own, between, now);
    verified.map_err(Lacking::Trust)?;
    let Certificate::Of(needed) = needed else {
        return Ok(());
    };
    match subject(own) {
        Some(shown) if shown == *needed => Ok(()),
        shown => Err(Lacking::Subject {
            shown: shown.map_or_else(|| "an unreadable subject".to_owned(), |it| it.to_string()),
            needed: needed.to_string(),
        }),
    }
}

/// The certificate's subject. `None` if it has values that are not text.
fn subject(certificate: &CertificateDer<'_>) -> Option<Subject> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let attribute = |attribute: &AttributeTypeAndValue<'_>| {
        let value = attribute.as_str().ok()?;
        Some((attribute.attr_type().to_id_string(), value.to_owned()))
    };
    let levels = certificate.subject().iter_rdn();
    let levels = levels.map(|level| level.iter().map(attribute).collect::<Option<Level>>());
    Some(Subject::new(levels.collect::<Option<_>>()?))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa,
        KeyPair,
    };
    use rustls::pki_types::ServerName;
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use rustls::version::{TLS12, TLS13};
    use rustls::{ClientConfig, ClientConnection, ConnectionCommon, ServerConnection};

    use super::*;

    type Issuer = CertifiedIssuer<'static, KeyPair>;

    fn issuer() -> Issuer {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    /// Issues a certificate that is valid for an hour.
    fn issue(ca: &Issuer, name: &str) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let subject = &mut params.distinguished_name;
        subject.push(DnType::OrganizationName, "Shop, Inc.");
        subject.push(DnType::CommonName, name);
        params.not_after = (SystemTime::now() + Duration::from_secs(3_600)).into();
        let key = KeyPair::generate().unwrap();
        params.signed_by(&key, ca).unwrap().der().clone()
    }

    /// The same certificate, marked as X.509 version 1.
    fn outdated(certificate: &CertificateDer<'_>) -> CertificateDer<'static> {
        let mut der = certificate.to_vec();
        let version = [0xA0, 3, 2, 1, 2];
        let start = der.windows(5).position(|it| it == version).unwrap();
        der[start + 4] = 0;
        der.into()
    }

    /// A router's TLS configuration, and its server certificate.
    fn tls(clients: Option<&Issuer>) -> (Tls, CertificateDer<'static>) {
        let key = KeyPair::generate().unwrap();
        let own = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        let own = own.self_signed(&key).unwrap().der().clone();
        let ca = clients.map(|ca| ClientCa::new(vec![ca.der().clone()]).unwrap());
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        (Tls::new(vec![own.clone()], key, ca).unwrap(), own)
    }

    #[test]
    fn a_client_certificate_is_accepted_or_rejected_with_a_reason() {
        let (ours, foreign) = (issuer(), issuer());
        let ((asking, _), (deaf, _)) = (tls(Some(&ours)), tls(None));
        let app = issue(&ours, "app");
        let now = UnixTime::now();
        let later = UnixTime::since_unix_epoch(Duration::from_secs(now.as_secs() + 7_200));
        let subject = r"CN=app,O=Shop\, Inc.";
        for (needed, tls, shown, now, outcome) in [
            ("any", Some(&asking), Some(&app), now, ""),
            (subject, Some(&asking), Some(&app), now, ""),
            ("any", Some(&asking), None, now, "presented no certificate"),
            ("any", Some(&deaf), None, now, "tls_client_ca"),
            ("any", None, None, now, "tls_client_ca"),
            ("any", Some(&asking), Some(&app), later, "not accepted"),
            (
                "any",
                Some(&asking),
                Some(&outdated(&app)),
                now,
                "version 3",
            ),
            (
                subject,
                Some(&asking),
                Some(&issue(&foreign, "app")),
                now,
                "not accepted",
            ),
            (
                subject,
                Some(&asking),
                Some(&issue(&ours, "other")),
                now,
                r"is for CN=other,O=Shop\, Inc., but the user requires one for CN=app,O=Shop\, Inc.",
            ),
        ] {
            let shown: Vec<_> = shown.into_iter().cloned().collect();
            let checked = check(&needed.parse().unwrap(), tls, &shown, now);
            let told = checked.err().map_or_else(String::new, |it| it.to_string());
            assert!(
                told.contains(outcome) && told.is_empty() == outcome.is_empty(),
                "'{told}' for '{outcome}'"
            );
        }
    }

    /// Transfers the pending TLS bytes from one side to the other.
    fn pass<A, B>(from: &mut ConnectionCommon<A>, to: &mut ConnectionCommon<B>) {
        let mut wire = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut wire).unwrap();
        }
        let mut wire = wire.as_slice();
        while !wire.is_empty() {
            to.read_tls(&mut wire).unwrap();
            to.process_new_packets().unwrap();
        }
    }

    #[test]
    fn the_handshake_accepts_an_unparsable_client_certificate() {
        let (tls, own) = tls(Some(&issuer()));
        let provider = Arc::new(aws_lc_rs::default_provider());
        let key = KeyPair::generate().unwrap();
        let shown = CertificateParams::default().self_signed(&key).unwrap();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let key = provider.key_provider.load_private_key(key).unwrap();
        let shown = CertifiedKey::new(vec![outdated(shown.der())], key);
        let mut roots = RootCertStore::empty();
        roots.add(own).unwrap();
        for version in [&TLS12, &TLS13] {
            let config = ClientConfig::builder_with_provider(provider.clone())
                .with_protocol_versions(&[version])
                .unwrap()
                .with_root_certificates(roots.clone())
                .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(shown.clone())));
            let name = ServerName::try_from("localhost").unwrap();
            let mut client = ClientConnection::new(Arc::new(config), name).unwrap();
            let mut server = ServerConnection::new(tls.port.clone()).unwrap();
            while client.is_handshaking() || server.is_handshaking() {
                pass(&mut client, &mut server);
                pass(&mut server, &mut client);
            }
            assert_eq!(server.peer_certificates(), Some(&shown.cert[..]));
        }
    }
}
