//! The short path gives the same answers as the full path, and notices what changes under it.
//!
//! These checks run on the server of the differential test.

use std::io::Write;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Value};
use vt_router::{Config, LocalServer};
use vt_wire::command::encode_query;
use vt_wire::packet::put_packet;
use vt_wire::scanner::Answer;

use crate::raw::{NEW, RawClient};
use crate::server::{KeptUser, Mysqld, TestRouter, code};

pub async fn check(server: &Mysqld) {
    let short = TestRouter::start(server, |config| use_socket(config, server));
    let full = TestRouter::start(server, |config| config.has_short_path = false);
    short.spread(&[server], 4).await;
    assert!(full.topology.publish(short.topology.load()));
    for keyspace in ["shop", "spread"] {
        let before = served(&short);
        let expected = run_statements(&full, keyspace).await;
        assert_eq!(run_statements(&short, keyspace).await, expected);
        let count = served(&short) - before;
        assert!(count > 200, "only {count} statements in {keyspace}");
    }
    assert_eq!(served(&full), 0);
    a_client_that_reads_late_gets_every_answer(&short);
    wait_timeout_ends_only_the_idle_session(&full);
    wait_timeout_ends_only_the_idle_session(&short);
    only_the_account_for_any_host_is_used_at_the_socket(server).await;
    a_revoked_right_stops_a_known_statement(&short).await;
}

pub fn use_socket(config: &mut Config, server: &Mysqld) {
    config.local_server = Some(LocalServer {
        endpoint: server.endpoint(),
        socket: server.socket(),
    });
}

/// How many statements the short path has served.
fn served(router: &TestRouter) -> u64 {
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, &router.registry).unwrap();
    let mut lines = text.lines();
    let count = lines.find_map(|it| it.strip_prefix("short_path_queries_total "));
    count.unwrap().parse().unwrap()
}

/// Runs a statement, and describes all that the client gets.
async fn outcome(conn: &mut Conn, sql: &str, values: Option<Vec<Value>>) -> String {
    let rows: Result<Vec<mysql_async::Row>, _> = match &values {
        Some(values) => conn.exec(sql, values.clone()).await,
        None => conn.query(sql).await,
    };
    let rows =
        rows.map(|rows| Vec::from_iter(rows.into_iter().map(|it| (it.columns(), it.unwrap()))));
    let counts = (
        conn.affected_rows(),
        conn.last_insert_id(),
        conn.get_warnings(),
    );
    format!("{sql} {values:?}: {rows:?} {counts:?} {}", conn.info())
}

/// Repeats statements with keys of every kind, in and outside of transactions.
async fn run_statements(router: &TestRouter, keyspace: &str) -> Vec<String> {
    let conn = &mut Conn::new(router.options(keyspace)).await.unwrap();
    let odd = [
        Value::Int(-3),
        Value::NULL,
        "7".into(),
        Value::Double(7.0),
        Value::UInt(u64::MAX),
    ];
    let (mut all, mut odd) = (Vec::new(), odd.into_iter().cycle());
    for id in 1..=40_i64 {
        let (key, own) = (odd.next().unwrap(), Value::Int(id));
        let select = "SELECT name, amount FROM product WHERE amount > ? AND id = ?";
        let update = "UPDATE product SET name = ?, amount = amount + 1 WHERE id = ?";
        let name = if id % 7 == 0 {
            Value::NULL
        } else {
            "it's".into()
        };
        let end = if id % 2 == 0 { "COMMIT" } else { "ROLLBACK" };
        for (sql, values) in [
            (
                format!("INSERT INTO product (id, amount) VALUES ({id}, 1)"),
                None,
            ),
            (
                format!(
                    "INSERT INTO product (id, amount) VALUES ({}, 2)",
                    id / 2 + 1
                ),
                None,
            ),
            ("BEGIN".to_owned(), None),
            (update.to_owned(), Some(vec![name, own.clone()])),
            (
                format!("SELECT * FROM {keyspace}.product WHERE id = {id} FOR UPDATE"),
                None,
            ),
            (end.to_owned(), None),
            (select.to_owned(), Some(vec![0.into(), own.clone()])),
            (
                select.to_owned(),
                Some(vec![(-1).into(), Value::Int(id / 2)]),
            ),
            (
                format!("SELECT amount / 0 FROM product WHERE id = {id}"),
                None,
            ),
            ("SHOW WARNINGS".to_owned(), None),
            (
                format!("SELECT name FROM product WHERE id = {}", key.as_sql(false)),
                None,
            ),
        ] {
            all.push(outcome(conn, &sql, values).await);
        }
        if id % 8 == 0 {
            all.push(outcome(conn, select, Some(vec![0.into(), key])).await);
        }
    }
    conn.query_drop("DELETE FROM product").await.unwrap();
    all
}

/// The answers fill the sockets' buffers, so one of them is written only in part.
fn a_client_that_reads_late_gets_every_answer(router: &TestRouter) {
    const STATEMENTS: usize = 2_000;
    let port = router.handle.local_address().port();
    let mut client = RawClient::login(port, NEW, "caching_sha2_password");
    let mut wire = Vec::new();
    for number in 0..STATEMENTS {
        let sql = format!("SELECT REPEAT('x', 12000) AS a, 'row {number}.' AS b");
        put_packet(&mut wire, 0, &encode_query(sql.as_bytes(), NEW));
    }
    let mut writer = client.stream.try_clone().unwrap();
    let writing = std::thread::spawn(move || writer.write_all(&wire).unwrap());
    let mut before = None;
    while before.replace(served(router)) != Some(served(router)) {
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    for number in 0..STATEMENTS {
        let (summary, answer) = client.read_answer(Answer::Results);
        let end = String::from_utf8_lossy(&answer[answer.len() - 40..]).into_owned();
        assert!(
            summary.rows == 1 && end.contains(&format!("row {number}.")),
            "{end}"
        );
    }
    writing.join().unwrap();
}

/// The server closes the pooled connection at the same time, with an error that the next session must not get.
fn wait_timeout_ends_only_the_idle_session(router: &TestRouter) {
    let port = router.handle.local_address().port();
    let [mut idle, mut next] =
        [(); 2].map(|()| RawClient::login(port, NEW, "caching_sha2_password"));
    for sql in ["SET wait_timeout = 2", "SELECT 1", "SELECT 2"] {
        assert_eq!(idle.query(sql).0.error, None);
    }
    let (_, error) = idle.read_packet().unwrap();
    assert_eq!(error[1..3], 4031_u16.to_le_bytes());
    assert_eq!(idle.read_packet(), None);
    assert_eq!(next.query("SELECT 1").0.rows, 1);
}

async fn only_the_account_for_any_host_is_used_at_the_socket(server: &Mysqld) {
    let seen = async || {
        let router = TestRouter::start(server, |config| use_socket(config, server));
        let sql = "SELECT host FROM information_schema.processlist WHERE id = CONNECTION_ID()";
        let host: Option<String> = router.connect().await.query_first(sql).await.unwrap();
        host.unwrap()
    };
    assert_eq!(seen().await, "localhost");
    let mut admin = server.admin().await;
    for password in ["router-password", "another"] {
        let create = format!(
            "CREATE USER router@localhost IDENTIFIED BY '{password}'; GRANT ALL ON *.* TO router@localhost"
        );
        admin.query_drop(create).await.unwrap();
        let host = seen().await;
        assert!(host.contains(':'), "{host} is not a TCP address");
        admin
            .query_drop("DROP USER router@localhost")
            .await
            .unwrap();
    }
}

async fn a_revoked_right_stops_a_known_statement(router: &TestRouter) {
    router
        .keep(&[KeptUser::new("ada", &[("shop", "read,write")])])
        .await;
    let options = router.options("shop").user(Some("ada"));
    let mut conn = Conn::new(options).await.unwrap();
    let (text, prepared) = (
        "DELETE FROM product WHERE id = 1",
        "DELETE FROM product WHERE id = ?",
    );
    let before = served(router);
    for _ in 0..3 {
        conn.query_drop(text).await.unwrap();
        conn.exec_drop(prepared, (1,)).await.unwrap();
    }
    assert!(served(router) > before);
    router
        .keep(&[KeptUser::new("ada", &[("shop", "read")])])
        .await;
    for _ in 0..3 {
        assert_eq!(code(conn.query_drop(text).await), 1142);
        assert_eq!(code(conn.exec_drop(prepared, (1,)).await), 1142);
    }
}
