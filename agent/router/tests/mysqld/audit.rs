//! The audit log and the PROXY protocol. These checks run on the server of another test.

use std::io::Write as _;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{ChangeUserOpts, Conn};
use vt_router::AuditSettings;
use vt_wire::auth::scramble_native;
use vt_wire::command::CommandByte;
use vt_wire::handshake::{Greeting, HandshakeResponse};
use vt_wire::scanner::Answer;

use crate::raw::{NEW, RawClient};
use crate::server::{KeptUser, Mysqld, TestRouter, code};

/// A router whose audit lines go to a file.
struct Audited {
    router: TestRouter,
    log: tempfile::NamedTempFile,
}

impl Audited {
    fn start(server: &Mysqld, users: &[&str], proxy: &str) -> Self {
        let log = tempfile::NamedTempFile::new().unwrap();
        let writer = tracing_subscriber::fmt().with_ansi(false);
        let writer = writer.with_writer(log.reopen().unwrap()).finish();
        let router = tracing::subscriber::with_default(writer, || {
            TestRouter::start(server, |config| {
                let users = users.iter().map(ToString::to_string).collect();
                config.audit = Some(AuditSettings { users });
                config.proxies = vec![proxy.parse().unwrap()];
            })
        });
        Self { router, log }
    }

    async fn text(self) -> String {
        self.router.handle.drain(Duration::from_secs(20)).await;
        std::fs::read_to_string(self.log.path()).unwrap()
    }
}

/// Asserts that each line contains all `|`-separated parts of the corresponding pattern.
#[track_caller]
fn assert_lines(text: &str, patterns: &[&str]) {
    assert_eq!(text.lines().count(), patterns.len(), "{text}");
    for (line, pattern) in text.lines().zip(patterns) {
        let fits = pattern.split('|').all(|part| line.contains(part));
        assert!(fits, "{line}\nlacks {pattern}\n{text}");
    }
    assert!(!text.contains("secret"), "{text}");
}

pub async fn check(server: &Mysqld) {
    logins_refusals_and_ddl(server).await;
    every_statement_of_a_chosen_user(server).await;
    a_load_balancer_names_the_client(server).await;
}

async fn logins_refusals_and_ddl(server: &Mysqld) {
    let audited = Audited::start(server, &["other"], "192.0.2.1");
    let router = &audited.router;
    router
        .keep(&[KeptUser::new("ann", &[("shop", "read")])])
        .await;
    let forger = router.options("shop").user(Some("x\nevent=\"ddl\""));
    assert_eq!(code(Conn::new(forger).await), 1045);
    let mut app = router.connect().await;
    for sql in [
        "SELECT 1",
        "SELECT nothing",
        "/* secret */ CREATE TABLE a (b CHAR(9) DEFAULT 'secret')",
        "DO 1; /*!50000 DROP TABLE a */; SELECT nothing",
        "CREATE USER u IDENTIFIED BY 'secret'",
        "SIGNAL SQLSTATE '42000' SET MYSQL_ERRNO = 1143",
        "SET @v = 'DROP TABLE IF EXISTS v'",
        "PREPARE s FROM @v",
        "EXECUTE s",
    ] {
        // Errors are checked in the audit lines below. Those of a query's later statements arrive with their results.
        if let Ok(result) = app.query_iter(sql).await {
            let _ = result.drop_result().await;
        }
    }
    app.exec_drop("DO ?", (1,)).await.unwrap();
    app.exec_drop("DROP TABLE IF EXISTS p", ()).await.unwrap();
    let ann = ChangeUserOpts::default().with_user(Some("ann".to_owned()));
    app.change_user(ann).await.unwrap();
    let delete = "DELETE FROM product WHERE name = 'secret'";
    assert_eq!(code(app.query_drop(delete).await), 1142);
    app.disconnect().await.unwrap();
    let patterns = [
        r#"event="login" outcome="failed" error=1045 user="x\nevent=\"ddl\"""#,
        r#"event="login" outcome="ok" user="app" client=127.0.0.1:|database="shop""#,
        r#"event="ddl" outcome="ok"|"CREATE TABLE a(b CHAR(?)DEFAULT ?)""#,
        r#"event="ddl" outcome="unknown" error=1054|"DROP TABLE a;""#,
        r#"event="refusal" outcome="failed" error=1235|"CREATE USER u IDENTIFIED...""#,
        r#"event="refusal" outcome="failed" error=1143|"SIGNAL"#,
        r#"event="ddl" outcome="ok"|"PREPARE s FROM @v: DROP TABLE IF EXISTS v""#,
        r#"event="statement" outcome="ok"|"EXECUTE s""#,
        r#"event="ddl" outcome="ok"|command="Execute" statement="DROP TABLE IF EXISTS p""#,
        r#"event="login" outcome="ok" user="ann"|command="Change user""#,
        r#"event="refusal" outcome="failed" error=1142 user="ann"|"DELETE FROM product WHERE name=?""#,
    ];
    assert_lines(&audited.text().await, &patterns);
}

async fn every_statement_of_a_chosen_user(server: &Mysqld) {
    let audited = Audited::start(server, &["app"], "192.0.2.1");
    let port = audited.router.handle.local_address().port();
    let mut client = RawClient::login(port, NEW, "mysql_native_password");
    client.query("SELECT 'secret'");
    client.query("SELECT nothing");
    client.execute_with_blobs("DO ?", &[b"secret"]);
    client.command(CommandByte::PING, b"", Answer::Single);
    client.command(CommandByte::INIT_DB, b"shop", Answer::Single);
    client.command(CommandByte::FIELD_LIST, b"product\0", Answer::Rows);
    client.command(CommandByte::SHUTDOWN, b"", Answer::Single);
    drop(client);
    let patterns = [
        r#"event="login" outcome="ok""#,
        r#"event="statement" outcome="ok"|command="Query" statement="SELECT ?""#,
        r#"event="statement" outcome="failed" error=1054"#,
        r#"command="Prepare" statement="DO ?""#,
        r#"command="Execute" statement="DO ?""#,
        r#"command="Init DB" statement="shop""#,
        r#"command="Field List" statement="product""#,
        r#"event="refusal"|command="COM_SHUTDOWN""#,
    ];
    assert_lines(&audited.text().await, &patterns);
}

async fn a_load_balancer_names_the_client(server: &Mysqld) {
    let audited = Audited::start(server, &[], "127.0.0.0/8");
    let port = audited.router.handle.local_address().port();
    let binary = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x07\x0a\0\0\x01\0\x09\0\x50";
    for header in [&b"PROXY TCP4 192.0.2.7 10.0.0.1 9 80\r\n"[..], binary] {
        let mut client = RawClient::open(port, NEW);
        client.stream.write_all(header).unwrap();
        let greeting = Greeting::parse(&client.read_packet().unwrap().1).unwrap();
        let response = HandshakeResponse {
            capabilities: NEW,
            max_packet_size: 1 << 24,
            collation: 45,
            user: b"app".to_vec(),
            auth_response: scramble_native(b"secret", &greeting.nonce),
            database: b"shop".to_vec(),
            auth_plugin: b"mysql_native_password".to_vec(),
            attributes: Vec::new(),
            zstd_level: 0,
        };
        client.write_packet(1, &response.encode());
        client.finish_login();
        let (_, sessions) = client.query("SHOW PROCESSLIST");
        assert!(String::from_utf8_lossy(&sessions).contains("192.0.2.7:9"));
    }
    // A load balancer's health check connects and disconnects at once.
    drop(RawClient::open(port, NEW));
    let mut wrong = RawClient::open(port, NEW);
    wrong.stream.write_all(b"PROXY TCP4\r\n").unwrap();
    let (_, error) = wrong.read_packet().unwrap();
    assert!(String::from_utf8_lossy(&error).contains("proxy_protocol_from"));
    let named = r#"outcome="ok"|client=192.0.2.7:9 proxy=127.0.0.1:"#;
    let refused = r#"outcome="failed" error=1043 user="" client=127.0.0.1:"#;
    assert_lines(&audited.text().await, &[named, named, refused]);

    // A PROXY header from an address that is not a trusted proxy is treated as a malformed handshake.
    let audited = Audited::start(server, &[], "192.0.2.1");
    let mut client = RawClient::open(audited.router.handle.local_address().port(), NEW);
    client.read_packet().unwrap();
    client.stream.write_all(b"PROXY UNKNOWN\r\n").unwrap();
    assert_eq!(client.read_packet().unwrap().1[0], 0xFF);
}
