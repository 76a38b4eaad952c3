//! Tests TLS between the router and MySQL. On one host the router uses TLS only if the server requires it, so the test
//! servers set `require_secure_transport`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};
use vt_kit::eventually_ok;
use vt_router::net::server_tls::ServerTls;
use vt_tls::files::TlsFiles;
use vt_tls::live::Live;
use vt_tls::metrics::TlsMetrics;
use vt_tls::role::Role;

use crate::server::{Mysqld, TestRouter, code};

const STATEMENT_TOO_LONG: u16 = 3024;

async fn set(server: &Mysqld, statements: &[&str]) {
    let mut admin = server.admin().await;
    for sql in statements {
        admin.query_drop(*sql).await.unwrap();
    }
}

/// The TLS cipher of the server connection that a new session gets; empty if it is unencrypted.
async fn cipher(router: &TestRouter) -> String {
    let mut app = router.connect().await;
    // `DO 0` sends the query to the server. Without it, the router would report the client connection's cipher.
    let status = app.query_first("SHOW SESSION STATUS LIKE 'Ssl_cipher'; DO 0");
    let (_, cipher): (String, String) = status.await.unwrap().unwrap();
    cipher
}

/// The error message that a client gets when it connects to the router.
async fn refusal(router: &TestRouter) -> String {
    let connected = mysql_async::Conn::new(router.options("shop")).await;
    connected.map(drop).unwrap_err().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_router_uses_tls_if_the_server_requires_it() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.server_tls = ServerTls::encrypt().unwrap();
        config.statement_time_max = Some(Duration::from_secs(3));
    });
    let plain = TestRouter::start(&server, |_| {});
    assert_eq!(cipher(&router).await, "", "nothing leaves the host");
    set(&server, &["SET GLOBAL require_secure_transport = ON"]).await;
    server.kill_sessions_of_the_router().await;
    let told = refusal(&plain).await;
    assert!(told.contains("insecure transport"), "{told}");
    assert_ne!(cipher(&router).await, "");

    let mut app = router.connect().await;
    let large = "x".repeat(3 << 20);
    let back: Option<String> = app.exec_first("SELECT ?", (&large,)).await.unwrap();
    assert!(back.as_ref() == Some(&large));
    for name in ["one", "two", "three"] {
        // A write is never retried, so the router must detect the dead connection before it sends one.
        server.kill_sessions_of_the_router().await;
        let insert = format!("INSERT INTO product (name) VALUES ('{name}')");
        app.query_drop(insert).await.unwrap();
    }
    let endless = "SELECT COUNT(*) FROM information_schema.columns a JOIN information_schema.columns b \
                   JOIN information_schema.columns c JOIN information_schema.columns d";
    assert_eq!(code(app.query_drop(endless).await), STATEMENT_TOO_LONG);
    let names: Vec<String> = app.query("SELECT name FROM product").await.unwrap();
    assert_eq!(names, ["one", "two", "three"]);
}

/// Creates a CA, and a certificate signed by it for an agent on `host`.
fn issue(directory: &Path, host: &str) -> TlsFiles {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let mut params = CertificateParams::new([host.to_owned()]).unwrap();
    let unit = DnType::OrganizationalUnitName;
    params.distinguished_name.push(unit, "agent");
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ClientAuth,
        ExtendedKeyUsagePurpose::ServerAuth,
    ];
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, &ca).unwrap();
    fs::create_dir_all(directory).unwrap();
    let files = TlsFiles {
        certificate: directory.join("certificate.pem"),
        key: directory.join("key.pem"),
        ca: directory.join("ca.pem"),
    };
    fs::write(&files.certificate, certificate.pem()).unwrap();
    fs::write(&files.key, key.serialize_pem()).unwrap();
    fs::set_permissions(&files.key, fs::Permissions::from_mode(0o600)).unwrap();
    fs::write(&files.ca, ca.pem()).unwrap();
    files
}

async fn show(server: &Mysqld, files: &TlsFiles) {
    let all = [
        ("cert", &files.certificate),
        ("key", &files.key),
        ("ca", &files.ca),
    ];
    let all = all.map(|(what, path)| format!("ssl_{what} = '{}'", path.display()));
    let change = format!("SET GLOBAL {}", all.join(", GLOBAL "));
    set(server, &[&change, "ALTER INSTANCE RELOAD TLS"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_certificate_must_have_the_right_ca_and_host() {
    let server = Mysqld::start().await;
    let directory = tempfile::tempdir().unwrap();
    let right = issue(&directory.path().join("right"), "127.0.0.1");
    let live = Live::start(right.clone(), Role::Agent, TlsMetrics::default());
    let live = live.await.unwrap();
    let router = TestRouter::start(&server, |config| {
        config.server_tls = ServerTls::Verify(live);
    });
    set(&server, &["SET GLOBAL require_secure_transport = ON"]).await;
    let told = refusal(&router).await;
    assert!(
        told.contains("TLS with the server failed: the server's certificate"),
        "{told}"
    );
    let foreign = issue(&directory.path().join("foreign"), "127.0.0.1");
    show(&server, &foreign).await;
    let told = refusal(&router).await;
    assert!(told.contains("not in the local CA file"), "{told}");
    show(&server, &right).await;
    assert_ne!(cipher(&router).await, "");

    let other = issue(&directory.path().join("other"), "10.0.0.1");
    let live = Live::start(other.clone(), Role::Agent, TlsMetrics::default());
    let live = live.await.unwrap();
    let router = TestRouter::start(&server, |config| {
        config.server_tls = ServerTls::Verify(live);
    });
    show(&server, &other).await;
    let told = refusal(&router).await;
    assert!(told.contains("does not match its host name"), "{told}");
}

/// The agent's certificate files change, and so does the server's certificate, without any restart.
#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_replaced_without_a_restart() {
    let server = Mysqld::start().await;
    let directory = tempfile::tempdir().unwrap();
    let files = issue(directory.path(), "127.0.0.1");
    let live = Live::start(files.clone(), Role::Agent, TlsMetrics::default());
    let mut live = live.await.unwrap();
    let shown = live.clone();
    let router = TestRouter::start(&server, |config| {
        config.server_tls = ServerTls::Verify(shown);
    });
    show(&server, &files).await;
    set(&server, &["SET GLOBAL require_secure_transport = ON"]).await;
    assert_ne!(cipher(&router).await, "");
    // The new certificate has another CA, so the old one is no longer accepted.
    issue(directory.path(), "127.0.0.1");
    live.changed().await;
    set(&server, &["ALTER INSTANCE RELOAD TLS"]).await;
    server.kill_sessions_of_the_router().await;
    let login = async || mysql_async::Conn::new(router.options("shop")).await;
    eventually_ok("a login", login).await.unwrap();
    assert_ne!(cipher(&router).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_tls_is_refused_if_tls_is_required() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.server_tls = ServerTls::encrypt().unwrap();
    });
    set(
        &server,
        &[
            "SET GLOBAL require_secure_transport = ON",
            "SET GLOBAL ssl_cert = 'nowhere.pem'",
            "ALTER INSTANCE RELOAD TLS NO ROLLBACK ON ERROR",
        ],
    )
    .await;
    let told = refusal(&router).await;
    assert!(told.contains("does not offer TLS"), "{told}");
    assert!(told.contains("server_tls"), "{told}");
}
