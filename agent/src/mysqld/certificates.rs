//! Makes mysqld reload its TLS files when they change. mysqld may use the agent's certificate, and by itself reads it
//! only at startup.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::time::sleep;
use vt_tls::live::Live;

use super::admin_conn::{AdminConn, AdminError};
use crate::config::Secret;

/// The pause before a failed TLS reload is retried. The login may have been blocked, or the files may get fixed.
const RETRY_PAUSE: Duration = Duration::from_secs(30);
/// The timeout of the TLS reload, which only reads two small files.
const RELOAD_LIMIT: Duration = Duration::from_secs(5);

/// Makes the mysqld at `socket` reload its TLS files after each change; never returns. It reloads once at the start,
/// because the files may have changed while no agent was running.
pub async fn renew(mut live: Live, socket: PathBuf, password: Secret) {
    loop {
        while let Err(error) = reload(&socket, &password).await {
            if matches!(error, AdminError::Unreachable(_)) {
                // mysqld is down, and will read the files when it starts.
                break;
            }
            tracing::warn!(%error, "mysqld could not reload its TLS certificate and keeps the old one; retrying");
            sleep(RETRY_PAUSE).await;
        }
        live.changed().await;
    }
}

async fn reload(socket: &Path, password: &Secret) -> Result<(), AdminError> {
    let mut conn = AdminConn::connect(socket, password.expose()).await?;
    conn.execute_within("ALTER INSTANCE RELOAD TLS", RELOAD_LIMIT)
        .await
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use mysql_async::prelude::Queryable as _;
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose,
        IsCa, KeyPair,
    };
    use vt_kit::{Mysqld, eventually};
    use vt_tls::{files::TlsFiles, metrics::TlsMetrics, role::Role};

    use super::*;

    /// Writes an agent certificate that is signed by a new CA and expires in `year`.
    fn issue(files: &TlsFiles, year: i32) {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params
            .distinguished_name
            .push(DnType::OrganizationalUnitName, "agent");
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ClientAuth,
            ExtendedKeyUsagePurpose::ServerAuth,
        ];
        params.not_after = rcgen::date_time_ymd(year, 6, 1);
        let key = KeyPair::generate().unwrap();
        fs::write(
            &files.certificate,
            params.signed_by(&key, &ca).unwrap().pem(),
        )
        .unwrap();
        fs::write(&files.key, key.serialize_pem()).unwrap();
        fs::set_permissions(&files.key, fs::Permissions::from_mode(0o600)).unwrap();
        fs::write(&files.ca, ca.pem()).unwrap();
    }

    #[tokio::test]
    async fn a_read_only_server_that_requires_tls_reloads_a_new_certificate() {
        let folder = tempfile::tempdir().unwrap();
        let [certificate, key, ca] = ["cert", "key", "ca"].map(|it| folder.path().join(it));
        let options = [("cert", &certificate), ("key", &key), ("ca", &ca)]
            .map(|(name, path)| format!("--ssl-{name}={}", path.display()));
        let files = TlsFiles {
            certificate,
            key,
            ca,
        };
        issue(&files, 2101);
        let server = Mysqld::start(&options.each_ref().map(String::as_str))
            .await
            .unwrap();
        let mut root = server.root().await.unwrap();
        let setup = "CREATE USER vt_admin@localhost IDENTIFIED BY 'admin-password';
            GRANT CONNECTION_ADMIN ON *.* TO vt_admin@localhost;
            SET GLOBAL require_secure_transport = ON, GLOBAL super_read_only = ON";
        root.query_drop(setup).await.unwrap();
        let live = Live::start(files.clone(), Role::Agent, TlsMetrics::default());
        let password = Secret::new("admin-password");
        tokio::spawn(renew(live.await.unwrap(), server.socket(), password));

        issue(&files, 2102);
        let reloaded = eventually("mysqld has the new certificate", async || {
            let expiry = root.query_first("SHOW GLOBAL STATUS LIKE 'Ssl_server_not_after'");
            let (_, expiry): (String, String) = expiry.await.unwrap().unwrap();
            expiry.contains("2102")
        });
        reloaded.await.unwrap();
    }
}
