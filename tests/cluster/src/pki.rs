//! Generates certificates for a group under test: a CA, and one certificate for each member, for operators and for an
//! agent.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

/// The file mode of private keys: readable only by their owner.
const KEY_MODE: u32 = 0o600;

/// The TLS configuration of clients, by role.
#[derive(Clone)]
pub struct Credentials {
    pub operator: ClientTlsConfig,
    pub agent: ClientTlsConfig,
    /// The paths of an agent's certificate, key and CA.
    pub agent_files: [std::path::PathBuf; 3],
}

/// Generates the certificates. Those of the members, one for each host, and one of an agent are written to files in `directory`.
pub fn make(directory: &Path, hosts: &[String]) -> anyhow::Result<Credentials> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
        .distinguished_name
        .push(DnType::CommonName, "CA of a test");
    let ca = CertifiedIssuer::self_signed(params, new_key()?)?;
    let members = hosts
        .iter()
        .map(|it| ("coordinator", std::slice::from_ref(it)));
    for (member, (role, hosts)) in members.chain([("agent", &[][..])]).enumerate() {
        let (certificate, key) = issue(&ca, role, hosts)?;
        let [path_of_certificate, path_of_key, path_of_ca] = paths(directory, member);
        fs::write(path_of_ca, ca.pem())?;
        fs::write(path_of_certificate, certificate)?;
        fs::write(&path_of_key, key)?;
        fs::set_permissions(&path_of_key, fs::Permissions::from_mode(KEY_MODE))?;
    }
    let client = |role| {
        let (certificate, key) = issue(&ca, role, &[])?;
        let shown = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca.pem()));
        anyhow::Ok(shown.identity(Identity::from_pem(certificate, key)))
    };
    Ok(Credentials {
        operator: client("operator")?,
        agent: client("agent")?,
        agent_files: paths(directory, hosts.len()),
    })
}

/// The paths of a member's certificate, key and CA.
pub fn paths(directory: &Path, member: usize) -> [std::path::PathBuf; 3] {
    let number = member + 1;
    ["certificate", "key", "ca"].map(|what| directory.join(format!("member{number}.{what}.pem")))
}

fn issue(
    ca: &CertifiedIssuer<'_, KeyPair>,
    role: &str,
    hosts: &[String],
) -> anyhow::Result<(String, String)> {
    let mut params = CertificateParams::new(hosts)?;
    let name = hosts.first().map_or(role, String::as_str);
    params.distinguished_name.push(DnType::CommonName, name);
    params
        .distinguished_name
        .push(DnType::OrganizationalUnitName, role);
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ClientAuth,
        ExtendedKeyUsagePurpose::ServerAuth,
    ];
    let key = new_key()?;
    let certificate = params.signed_by(&key, ca)?;
    Ok((certificate.pem(), key.serialize_pem()))
}

/// Of the kind that `vtctl pki` makes. Handshakes with rcgen's default take several times as long.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}
