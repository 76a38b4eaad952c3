//! Users that require a client certificate in addition to their password.

use mysql_async::prelude::Queryable;
use mysql_async::{ChangeUserOpts, ClientIdentity, Conn, Error, SslOpts};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair,
};
use vt_router::net::tls::ClientCa;

use crate::server::{KeptUser, Mysqld, TestRouter, code};

const ACCESS_DENIED: u16 = 1045;
const GRANTS: &[(&str, &str)] = &[("shop", "read")];

struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn of_clients(&self) -> ClientCa {
        ClientCa::new(vec![self.0.der().clone()]).unwrap()
    }

    /// Issues a client certificate and its key.
    fn issue(&self, name: &str) -> ClientIdentity {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let subject = &mut params.distinguished_name;
        subject.push(DnType::OrganizationName, "Shop");
        subject.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap().pem();
        ClientIdentity::new(
            certificate.into_bytes().into(),
            key.serialize_pem().into_bytes().into(),
        )
    }
}

fn user<'a>(name: &'a str, certificate: Option<&'a str>) -> KeptUser<'a> {
    KeptUser {
        certificate,
        ..KeptUser::new(name, GRANTS)
    }
}

async fn login(
    router: &TestRouter,
    user: &'static str,
    shown: Option<&ClientIdentity>,
) -> Result<Conn, Error> {
    let tls = SslOpts::default()
        .with_danger_accept_invalid_certs(true)
        .with_danger_skip_domain_validation(true)
        .with_client_identity(shown.cloned());
    let options = router.options("shop").user(Some(user));
    Conn::new(options.ssl_opts(tls)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_that_requires_a_certificate_logs_in_only_with_the_right_one() {
    let server = Mysqld::start().await;
    let (ours, foreign) = (Ca::new(), Ca::new());
    let tls = server.tls(Some(ours.of_clients()));
    let router = TestRouter::start(&server, |config| config.tls = Some(tls));
    router
        .keep(&[
            user("free", None),
            user("known", Some("any")),
            user("named", Some("CN=app,O=Shop")),
        ])
        .await;
    let (app, other, stranger) = (ours.issue("app"), ours.issue("other"), foreign.issue("app"));
    for (name, shown, may_enter) in [
        ("free", None, true),
        ("free", Some(&stranger), true),
        ("known", None, false),
        ("known", Some(&stranger), false),
        ("known", Some(&other), true),
        ("named", Some(&other), false),
        ("named", Some(&stranger), false),
        ("named", Some(&app), true),
    ] {
        match login(&router, name, shown).await {
            Ok(mut conn) => {
                assert!(may_enter, "{name}");
                conn.query_drop("SELECT * FROM product").await.unwrap();
            }
            Err(error) => {
                assert!(!may_enter, "{name}: {error}");
                let told = error.to_string();
                let expected =
                    format!("Access denied for user '{name}'@'127.0.0.1' (using password: YES)");
                assert!(told.contains(&expected), "{told}");
                assert_eq!(code(Err::<(), _>(error)), ACCESS_DENIED);
            }
        }
    }
    let plain = Conn::new(router.options("shop").user(Some("known"))).await;
    assert_eq!(code(plain), ACCESS_DENIED);
}

#[tokio::test(flavor = "multi_thread")]
async fn change_user_requires_the_new_users_certificate() {
    let server = Mysqld::start().await;
    let ca = Ca::new();
    let tls = server.tls(Some(ca.of_clients()));
    let router = TestRouter::start(&server, |config| config.tls = Some(tls));
    router
        .keep(&[user("free", None), user("named", Some("CN=app,O=Shop"))])
        .await;
    let named = || ChangeUserOpts::new().with_user(Some("named".to_owned()));
    let mut without = login(&router, "free", None).await.unwrap();
    assert_eq!(code(without.change_user(named()).await), ACCESS_DENIED);
    let mut with = login(&router, "free", Some(&ca.issue("app")))
        .await
        .unwrap();
    with.change_user(named()).await.unwrap();
    let who: Option<String> = with.query_first("SELECT CURRENT_USER()").await.unwrap();
    assert_eq!(who.as_deref(), Some("named@%"));
}

#[tokio::test(flavor = "multi_thread")]
async fn open_sessions_without_a_certificate_end_when_one_becomes_required() {
    let server = Mysqld::start().await;
    let ca = Ca::new();
    let tls = server.tls(Some(ca.of_clients()));
    let router = TestRouter::start(&server, |config| config.tls = Some(tls));
    router.keep(&[user("app", None)]).await;
    let mut without = login(&router, "app", None).await.unwrap();
    let mut with = login(&router, "app", Some(&ca.issue("app"))).await.unwrap();
    router.keep(&[user("app", Some("any"))]).await;
    assert_eq!(code(without.query_drop("DO 1").await), ACCESS_DENIED);
    with.query_drop("DO 1").await.unwrap();
    router.keep(&[user("app", None)]).await;
    login(&router, "app", None).await.unwrap();
}
