//! What drivers, test runners and dumps ask about their session and their database.

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row, SslOpts};

use crate::server::{Mysqld, TestRouter, code};

#[tokio::test]
async fn session_queries_of_tools_get_the_same_answers_as_from_mysql() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.tls = Some(server.tls(None));
        config.packet_length_max = 1 << 20;
    });
    let mut app = router.connect().await;
    assert!(i32::try_from(app.id()).is_ok());
    let id = app.id().to_string();
    for (typed, expected) in [
        ("connection_id()", id.as_str()),
        ("0 + CONNECTION_ID()", &id),
        ("session_user()", "app@127.0.0.1"),
        ("SUBSTRING_INDEX(USER(), '@', 1)", "app"),
        ("current_user", "app@%"),
    ] {
        let sql = format!("select {typed}");
        let rows: [Option<Row>; 2] = [
            app.query_first(&sql).await.unwrap(),
            app.exec_first(&sql, ()).await.unwrap(),
        ];
        for row in rows.map(Option::unwrap) {
            assert_eq!(row.columns_ref()[0].name_str(), typed);
            assert_eq!(row[0].as_sql(false).trim_matches('\''), expected);
        }
    }
    let tls = SslOpts::default()
        .with_danger_accept_invalid_certs(true)
        .with_danger_skip_domain_validation(true);
    let mut secure = Conn::new(router.options("shop").ssl_opts(tls))
        .await
        .unwrap();
    let cipher = "SHOW STATUS LIKE 'Ssl_cipher'";
    for (session, is_secure) in [(&mut app, false), (&mut secure, true)] {
        let text: Vec<(String, String)> = session.query(cipher).await.unwrap();
        assert_eq!(text[0].1.starts_with("TLS_"), is_secure);
        assert_eq!(text, session.exec(cipher, ()).await.unwrap());
    }
    assert_eq!(code(app.query_drop("USE shop\nDO 1").await), 1049);
    assert_eq!(code(app.query_drop("CREATE DATABASE shop").await), 1007);
    app.query_drop("CREATE DATABASE IF NOT EXISTS shop")
        .await
        .unwrap();
    let notes: Vec<(String, u16, String)> = app.query("SHOW WARNINGS").await.unwrap();
    assert_eq!((notes[0].0.as_str(), notes[0].1), ("Note", 1007));
    for line in [
        "SET @@SESSION.SQL_LOG_BIN= 0",
        "SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ ''",
    ] {
        let error = app.query_drop(line).await.unwrap_err().to_string();
        assert!(error.contains("vtctl keyspace import"), "{error}");
    }
    for line in [
        "FLUSH /*!40101 LOCAL */ TABLES",
        "FLUSH TABLES WITH READ LOCK",
    ] {
        let error = app.query_drop(line).await.unwrap_err().to_string();
        assert!(error.contains("--set-gtid-purged=OFF"), "{error}");
    }
    assert_eq!(
        code(
            app.query_drop(format!("SELECT '{}'", "x".repeat(20 << 20)))
                .await
        ),
        1153
    );
}
