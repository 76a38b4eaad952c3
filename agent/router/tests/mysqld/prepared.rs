//! Prepared statements: sessions that prepare the same SQL share a statement on the server, invisibly to clients.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Statement, Value};
use vt_wire::ServerStatus;
use vt_wire::command::CommandByte;
use vt_wire::scanner::Answer;

use crate::raw::{NEW, RawClient};
use crate::server::{KeptUser, Mysqld, TestRouter, code};

/// The number of sessions. It exceeds the number of prepared statements that one server connection caches.
const SESSIONS: i64 = 150;

/// How many statements a server has prepared since it started.
async fn prepared(admin: &mut Conn) -> u64 {
    let query = "SHOW GLOBAL STATUS LIKE 'Com_stmt_prepare'";
    let (_, count): (String, u64) = admin.query_first(query).await.unwrap().unwrap();
    count
}

#[tokio::test]
async fn sessions_that_prepare_the_same_sql_share_one_server_statement() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| config.pool.connections = 1);
    let mut sessions: Vec<(Conn, Statement)> = Vec::new();
    for _ in 0..SESSIONS {
        let mut session = router.connect().await;
        let statement = session.prep("SELECT ? + COUNT(*) FROM product").await;
        sessions.push((session, statement.unwrap()));
    }
    let mut admin = server.admin().await;
    let before = prepared(&mut admin).await;
    for turn in 0..2 {
        for (number, (session, statement)) in (0..).zip(&mut sessions) {
            let sum: Option<i64> = session
                .exec_first(&*statement, (number + turn,))
                .await
                .unwrap();
            assert_eq!(sum, Some(number + turn));
        }
    }
    assert_eq!(prepared(&mut admin).await, before);

    // A session with another `sql_mode` parses SQL differently, so it gets its own statement.
    let (session, _) = &mut sessions[0];
    session
        .query_drop("SET sql_mode = 'ANSI_QUOTES'")
        .await
        .unwrap();
    session
        .query_drop("INSERT INTO product (name) VALUES ('chair')")
        .await
        .unwrap();
    for (number, expected) in [(0, "chair"), (1, "name"), (0, "chair")] {
        let (session, _) = &mut sessions[number];
        let text = "SELECT \"name\" FROM product";
        let found: Option<String> = session.exec_first(text, ()).await.unwrap();
        assert_eq!(found.as_deref(), Some(expected));
    }
}

#[tokio::test]
async fn a_statement_runs_in_the_database_where_it_was_prepared() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let mut app = router.connect().await;
    let count = "SELECT COUNT(*) FROM product WHERE id > ?";
    let statement = app.prep(count).await.unwrap();
    app.query_drop("USE information_schema").await.unwrap();
    let mut admin = server.admin().await;
    let find = "SELECT id FROM information_schema.processlist WHERE user = 'router'";
    for id in admin.query::<u64, _>(find).await.unwrap() {
        admin.query_drop(format!("KILL {id}")).await.unwrap();
    }
    let found: Option<i64> = app.exec_first(&statement, (0,)).await.unwrap();
    assert_eq!(found, Some(0));
    let database: Option<String> = app.query_first("SELECT DATABASE()").await.unwrap();
    assert_eq!(database.as_deref(), Some("information_schema"));
}

/// The PREPARE response for this many parameters is longer than any other that the router reads for itself.
#[tokio::test]
async fn a_statement_with_65535_parameters_is_prepared_again_on_a_new_connection() {
    const VALUES: usize = 65_535;
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let mut app = router.connect().await;
    let sql = format!("SELECT 7 IN ({})", vec!["?"; VALUES].join(","));
    let statement = app.prep(sql).await.unwrap();
    server.kill_sessions_of_the_router().await;
    let found = app
        .exec_first(&statement, vec![Value::Int(7); VALUES])
        .await;
    assert_eq!(found.unwrap(), Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cursor_survives_another_execution_of_the_same_sql() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let port = router.handle.local_address().port();
    let mut client = RawClient::login(port, NEW, "caching_sha2_password");
    let sql = b"SELECT 1 UNION ALL SELECT 2 UNION ALL SELECT 3";
    let mut prepare = || {
        let wire = client.command(CommandByte::STMT_PREPARE, sql, Answer::Prepare);
        wire.1[5..9].to_vec()
    };
    let (first, second) = (prepare(), prepare());
    let execute = |id: &[u8]| [id, &[1, 1, 0, 0, 0]].concat();
    let fetch = |id: &[u8]| [id, &1u32.to_le_bytes()].concat();
    let mut run = |command, arguments: &[u8], answer| client.command(command, arguments, answer).0;
    for id in [&first, &second] {
        let opened = run(CommandByte::STMT_EXECUTE, &execute(id), Answer::Cursor);
        assert!(opened.status.contains(ServerStatus::CURSOR_EXISTS));
    }
    for id in [&first, &second, &first] {
        let fetched = run(CommandByte::STMT_FETCH, &fetch(id), Answer::Rows);
        assert_eq!((fetched.error, fetched.rows), (None, 1));
    }
    // Closing one statement does not close the other.
    client.write_packet(0, &[&[CommandByte::STMT_CLOSE.0], &first[..]].concat());
    let fetched = client.command(CommandByte::STMT_FETCH, &fetch(&second), Answer::Rows);
    assert_eq!((fetched.0.error, fetched.0.rows), (None, 1));
}

/// Clients send long data again before each execution, whether or not the last one succeeded.
#[tokio::test(flavor = "multi_thread")]
async fn long_data_belongs_to_one_execution_only() {
    const TRANSACTION_LOST: u16 = 9002;
    const USER_LIMIT_REACHED: u16 = 1226;
    const SQL: &[u8] = b"SELECT LENGTH(?) + 1";
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let port = router.handle.local_address().port();
    let mut client = RawClient::login(port, NEW, "caching_sha2_password");
    let (_, wire) = client.command(CommandByte::STMT_PREPARE, SQL, Answer::Prepare);
    let id = &wire[5..9];
    let execute = |client: &mut RawClient| {
        let long_data = [CommandByte::STMT_SEND_LONG_DATA.0];
        client.write_packet(0, &[&long_data, id, &[0, 0], b"abc"].concat());
        // One parameter, of type BLOB.
        let execute = [id, &[0, 1, 0, 0, 0, 0, 1, 0xFC, 0]].concat();
        let (summary, wire) = client.command(CommandByte::STMT_EXECUTE, &execute, Answer::Results);
        let row = [0, 0, 4, 0, 0, 0, 0, 0, 0, 0];
        let is_right = wire.windows(row.len()).any(|part| part == row);
        assert!(is_right || summary.error.is_some(), "{wire:?}");
        summary.error
    };
    client.query("BEGIN");
    server.kill_sessions_of_the_router().await;
    for _ in 0..2 {
        assert_eq!(execute(&mut client), Some(TRANSACTION_LOST));
    }
    client.query("ROLLBACK");
    assert_eq!(execute(&mut client), None);

    let mut user = KeptUser::new("app", &[("*", "read")]);
    user.statements_per_second_max = Some(1);
    router.keep(&[user]).await;
    // Repeat until the rate limit refuses one: on a slow machine a second may pass between two executions.
    let refused = std::iter::repeat_with(|| execute(&mut client)).find_map(|error| error);
    assert_eq!(refused, Some(USER_LIMIT_REACHED));
    router.keep(&[KeptUser::new("app", &[("*", "read")])]).await;
    assert_eq!(execute(&mut client), None);

    // Long data for a parameter that does not exist makes the server refuse the statement.
    let long_data = [CommandByte::STMT_SEND_LONG_DATA.0];
    client.write_packet(0, &[&long_data, id, &[9, 0], b"abc"].concat());
    assert!(execute(&mut client).is_some());
    assert_eq!(execute(&mut client), None);
}

/// A session in a transaction whose statement must be prepared again, on a table that another session is altering.
struct Waiting {
    app: Conn,
    statement: Statement,
    reader: Conn,
    altering: tokio::task::JoinHandle<()>,
}

impl Waiting {
    async fn begin(server: &Mysqld, router: &TestRouter) -> Self {
        let mut app = router.connect().await;
        let statement = app.prep("SELECT COUNT(*) FROM product").await.unwrap();
        server.kill_sessions_of_the_router().await;
        for sql in ["BEGIN", "INSERT INTO other VALUES (1)"] {
            app.query_drop(sql).await.unwrap();
        }
        let (mut reader, mut admin) = (server.admin().await, server.admin().await);
        for sql in ["BEGIN", "SELECT * FROM shop.product"] {
            reader.query_drop(sql).await.unwrap();
        }
        let altering = tokio::spawn(async move {
            let alter = "ALTER TABLE shop.product COMMENT 'new'";
            admin.query_drop(alter).await.unwrap();
        });
        server
            .wait_for_running("metadata lock ALTER TABLE", 1)
            .await;
        Self {
            app,
            statement,
            reader,
            altering,
        }
    }

    /// Commits both transactions, and then waits for the ALTER. It locks the table twice, and the session's statement
    /// may have got the table in between.
    async fn end(mut self) {
        self.reader.query_drop("COMMIT").await.unwrap();
        self.app.query_drop("COMMIT").await.unwrap();
        self.altering.await.unwrap();
    }
}

async fn server_with_another_table() -> Mysqld {
    let server = Mysqld::start().await;
    let table = "CREATE TABLE shop.other (id INT)";
    server.admin().await.query_drop(table).await.unwrap();
    server
}

async fn others(server: &Mysqld) -> Option<u32> {
    let count = "SELECT COUNT(*) FROM shop.other";
    server.admin().await.query_first(count).await.unwrap()
}

/// Preparing again may wait long for locks, just as the statement itself may.
#[tokio::test]
async fn preparing_a_statement_again_waits_for_locks_without_a_short_timeout() {
    let server = server_with_another_table().await;
    let router = TestRouter::start(&server, |_| {});
    let mut waiting = Waiting::begin(&server, &router).await;
    let count = waiting.app.exec_first(&waiting.statement, ());
    let release = async {
        tokio::time::sleep(Duration::from_secs(6)).await;
        waiting.reader.query_drop("COMMIT").await.unwrap();
    };
    let (count, ()) = tokio::join!(count, release);
    assert_eq!(count.unwrap(), Some(0));
    waiting.end().await;
    assert_eq!(others(&server).await, Some(1));
}

#[tokio::test]
async fn a_blocked_prepare_can_be_interrupted_without_ending_the_transaction() {
    const INTERRUPTED: u16 = 1317;
    const LOCK_WAIT: u16 = 1205;
    const TOO_LONG: u16 = 3024;
    let server = server_with_another_table().await;
    let router = TestRouter::start(&server, |config| {
        config.statement_time_max = Some(Duration::from_secs(3));
    });
    let mut killer = router.connect().await;
    for (rows, expected) in [(1, INTERRUPTED), (2, TOO_LONG), (3, LOCK_WAIT)] {
        let mut waiting = Waiting::begin(&server, &router).await;
        if expected == LOCK_WAIT {
            let limit = "SET lock_wait_timeout = 1";
            waiting.app.query_drop(limit).await.unwrap();
        }
        let id = waiting.app.id();
        let run = waiting.app.exec_drop(&waiting.statement, ());
        let kill = async {
            if expected == INTERRUPTED {
                server.wait_for_running("SELECT COUNT", 1).await;
                killer.query_drop(format!("KILL QUERY {id}")).await.unwrap();
            }
        };
        let (outcome, ()) = tokio::join!(run, kill);
        assert_eq!(code(outcome), expected);
        waiting.end().await;
        assert_eq!(others(&server).await, Some(rows));
    }
}

/// A deadlock rolls the transaction back, and the client has to know.
#[tokio::test]
async fn an_error_from_preparing_again_reaches_the_client_unchanged() {
    const DEADLOCK: u16 = 1213;
    const NO_TABLE: u16 = 1146;
    let server = server_with_another_table().await;
    let router = TestRouter::start(&server, |_| {});
    let mut app = router.connect().await;
    let statement = app.prep("SELECT COUNT(*) FROM other").await.unwrap();
    server.kill_sessions_of_the_router().await;
    for sql in ["BEGIN", "INSERT INTO product (name) VALUES ('a')"] {
        app.query_drop(sql).await.unwrap();
    }
    // The RENAME locks `other`, and waits for `product`.
    let mut admin = server.admin().await;
    let renaming = tokio::spawn(async move {
        let rename = "RENAME TABLE shop.other TO shop.z, shop.product TO shop.y";
        admin.query_drop(rename).await
    });
    server
        .wait_for_running("metadata lock RENAME TABLE", 1)
        .await;
    assert_eq!(code(app.exec_drop(&statement, ()).await), DEADLOCK);
    renaming.await.unwrap().unwrap();
    assert_eq!(code(app.exec_drop(&statement, ()).await), NO_TABLE);
}
