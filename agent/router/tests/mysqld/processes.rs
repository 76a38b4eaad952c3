//! SHOW PROCESSLIST, SHOW VITRAIL SESSIONS and QUERIES, KILL, and clients that disconnect: their statements are killed
//! on the server.

use std::io::{Read, Write};
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use mysql_async::{Compression, Conn, Row, SslOpts};
use vt_kit::eventually;
use vt_proto::routing::ServingState;
use vt_router::users::hash_password;
use vt_wire::Capabilities;
use vt_wire::command::CommandByte;
use vt_wire::packet::put_packet;
use vt_wire::scanner::Answer;

use crate::raw::{NEW, RawClient};
use crate::server::{KeptUser, Mysqld, TestRouter, code, snapshot};

/// A step that takes longer than this is considered to hang.
const PATIENCE: Duration = Duration::from_secs(20);
const STEP: Duration = Duration::from_millis(20);

/// Waits for a session that runs a statement beginning with `part`, and returns its id.
async fn running(app: &mut Conn, part: &str) -> u32 {
    let until = Instant::now() + PATIENCE;
    loop {
        let rows: Vec<Row> = app.query("SHOW FULL PROCESSLIST").await.unwrap();
        let runs = |row: &&Row| {
            let text: Option<String> = row.get("Info").unwrap();
            let command: String = row.get("Command").unwrap();
            command != "Sleep" && text.is_some_and(|text| text.starts_with(part))
        };
        if let Some(row) = rows.iter().find(runs) {
            let user: String = row.get("User").unwrap();
            let database: Option<String> = row.get("db").unwrap();
            assert_eq!((user.as_str(), database.as_deref()), ("app", Some("shop")));
            return row.get("Id").unwrap();
        }
        assert!(Instant::now() < until, "nobody runs {part}: {rows:?}");
        tokio::time::sleep(STEP).await;
    }
}

/// Waits until the server runs a statement beginning with `part`, or until it runs none if `wanted` is false.
async fn wait_for_server(admin: &mut Conn, part: &str, wanted: bool) {
    let sql =
        format!("SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE '{part}%'");
    eventually(part, async || {
        let count: u64 = admin.query_first(sql.as_str()).await.unwrap().unwrap();
        (count > 0) == wanted
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_query_ends_the_statement_but_not_the_session() {
    let server = Mysqld::start().await;
    a_statement_that_waits_for_a_primary_can_be_killed(&server).await;
    let router = TestRouter::start(&server, |_| {});
    let mut killer = router.connect().await;
    for is_pinned in [false, true] {
        let mut app = router.connect().await;
        if is_pinned {
            app.query_drop("SET @kept = 7").await.unwrap();
            app.query_drop("BEGIN").await.unwrap();
        }
        let victim = tokio::spawn(async move {
            let slept: Option<u32> = app.query_first("SELECT SLEEP(61)").await.unwrap();
            (app, slept)
        });
        let id = running(&mut killer, "SELECT SLEEP(61)").await;
        // The router lists the statement earlier than the server. Killed before it sleeps, it would get error 1317.
        server.wait_for_running("User sleep", 1).await;
        killer.query_drop(format!("KILL QUERY {id}")).await.unwrap();
        let (mut app, slept) = victim.await.unwrap();
        // SLEEP() returns 1 when it is interrupted.
        assert_eq!(slept, Some(1));
        for _ in 0..3 {
            let kept: Option<Option<u32>> = app.query_first("SELECT @kept").await.unwrap();
            assert_eq!(kept, Some(is_pinned.then_some(7)));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_ends_a_session_and_its_statement_on_the_server() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    router
        .keep(&[KeptUser::new("other", &[("shop", "read")])])
        .await;
    let mut admin = server.admin().await;
    let mut killer = router.connect().await;
    let mut app = router.connect().await;
    let id = app.id();
    let victim = tokio::spawn(async move { app.query_drop("SELECT SLEEP(62)").await });
    assert_eq!(running(&mut killer, "SELECT SLEEP(62)").await, id);

    let mut other = Conn::new(router.options("shop").user(Some("other")))
        .await
        .unwrap();
    assert_eq!(code(other.query_drop(format!("KILL {id}")).await), 1095);
    assert_eq!(code(killer.query_drop("KILL 4000000").await), 1094);
    let seen: Vec<(u32, String)> = other
        .query_map("SHOW PROCESSLIST", |row: Row| {
            (row.get(0).unwrap(), row.get(1).unwrap())
        })
        .await
        .unwrap();
    assert_eq!(seen, [(other.id(), "other".to_owned())]);

    killer.query_drop(format!("KILL {id}")).await.unwrap();
    // The killed session may still get a last response.
    drop(victim.await.unwrap());
    wait_for_server(&mut admin, "SELECT SLEEP(62)", false).await;
    // The session stays listed until it has closed its client's connection.
    eventually("the session is unknown", async || {
        killer.query_drop(format!("KILL {id}")).await.is_err()
    })
    .await
    .unwrap();
    assert_eq!(code(killer.query_drop(format!("KILL {id}")).await), 1094);

    // An idle session can be killed too, here with COM_PROCESS_KILL, which old tools use.
    let mut idle = router.connect().await;
    let mut raw = RawClient::login(
        router.handle.local_address().port(),
        NEW,
        "caching_sha2_password",
    );
    let killed = raw.command(
        CommandByte::PROCESS_KILL,
        &idle.id().to_le_bytes(),
        Answer::Single,
    );
    assert_eq!(killed.0.error, None);
    eventually("the idle session ends", async || {
        idle.query_drop("DO 1").await.is_err()
    })
    .await
    .unwrap();
}

async fn a_statement_that_waits_for_a_primary_can_be_killed(server: &Mysqld) {
    let router = TestRouter::start(server, |_| {});
    let mut killer = router.connect().await;
    let mut app = router.connect().await;
    router
        .topology
        .publish(snapshot(2, 1, ServingState::Moving, None, &[]));
    let victim = tokio::spawn(async move {
        let result = app
            .query_drop("INSERT INTO product (name) VALUES ('x')")
            .await;
        (app, result)
    });
    let id = running(&mut killer, "INSERT INTO product").await;
    killer.query_drop(format!("KILL QUERY {id}")).await.unwrap();
    let (mut app, result) = victim.await.unwrap();
    assert_eq!(code(result), 1317);
    let endpoint = server.endpoint();
    router
        .topology
        .publish(snapshot(3, 2, ServingState::Serving, Some(endpoint), &[]));
    let count: Option<u32> = app
        .query_first("SELECT COUNT(*) FROM product")
        .await
        .unwrap();
    assert_eq!(count, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_statement_of_a_disconnected_client_is_killed() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| config.pool.connections = 2);
    let mut admin = server.admin().await;
    let port = router.handle.local_address().port();
    // Use more clients than the pool has connections, so that leaking one per client would exhaust the pool.
    for _ in 0..5 {
        let mut leaver = RawClient::login(port, NEW, "caching_sha2_password");
        let mut wire = Vec::new();
        put_packet(&mut wire, 0, b"\x03SELECT SLEEP(63)");
        leaver.stream.write_all(&wire).unwrap();
        wait_for_server(&mut admin, "SELECT SLEEP(63)", true).await;
        drop(leaver);
        wait_for_server(&mut admin, "SELECT SLEEP(63)", false).await;
    }
    let mut app = router.connect().await;
    let one: Option<u32> = app.query_first("SELECT 1").await.unwrap();
    assert_eq!(one, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn show_vitrail_queries_lists_statements_without_their_literals() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.threads = 2;
        config.users.push(hash_password("other", b"secret"));
    });
    let mut apps = [
        router.connect().await,
        router.connect().await,
        router.connect().await,
    ];
    for (number, app) in apps.iter_mut().enumerate() {
        app.query_drop(format!(
            "INSERT INTO product (name, amount) VALUES ('x{number}', {number})"
        ))
        .await
        .unwrap();
        let sql = "SELECT id FROM product WHERE amount >= ? ORDER BY id";
        let found: Vec<u32> = app.exec(sql, (0,)).await.unwrap();
        assert_eq!(found.len(), number + 1);
        assert_eq!(
            code(app.query_drop("SELECT nosuch FROM product").await),
            1054
        );
    }
    // The last statement is counted shortly after its client gets the response.
    let rows = eventually("three errors are counted", async || {
        let rows: Vec<Row> = apps[0].query("SHOW VITRAIL QUERIES").await.unwrap();
        let errors = rows.iter().map(|row| row.get::<u64, _>("Errors").unwrap());
        (errors.sum::<u64>() == 3).then_some(rows)
    })
    .await
    .unwrap();
    let figures = |text: &str| {
        let row = rows
            .iter()
            .find(|row| row.get::<String, _>("Query").unwrap().contains(text));
        let row = row.unwrap_or_else(|| panic!("{text} in {rows:?}"));
        ["Count", "Errors", "Rows", "Affected_rows"].map(|name| row.get::<u64, _>(name).unwrap())
    };
    assert_eq!(figures("INSERT INTO product"), [3, 0, 0, 3]);
    assert_eq!(figures("SELECT id FROM product"), [3, 0, 6, 0]);
    assert_eq!(figures("SELECT nosuch"), [3, 3, 0, 0]);
    for row in &rows {
        let us = |name: &str| row.get::<u64, _>(name).unwrap();
        assert_eq!([us("Shards"), us("Rows_shipped")], [us("Count"), 0]);
        assert_eq!(row.get::<String, _>("Advice").unwrap(), "");
        assert!(
            us("P95_us") <= us("P99_us") && us("P99_us") <= us("Longest_us"),
            "{row:?}"
        );
        assert!(
            us("Total_us") >= us("Longest_us") && us("Average_us") > 0,
            "{row:?}"
        );
        assert!(
            !row.get::<String, _>("Query").unwrap().contains("x0"),
            "{row:?}"
        );
    }
    // An administrator sees what others ran, and nobody else does.
    router
        .keep(&[KeptUser::new("reader", &[("shop", "read")])])
        .await;
    for (user, sees) in [("other", true), ("reader", false)] {
        let mut conn = Conn::new(router.options("shop").user(Some(user)))
            .await
            .unwrap();
        let rows: Vec<Row> = conn.query("SHOW VITRAIL QUERIES").await.unwrap();
        let users: Vec<String> = rows.iter().map(|row| row.get("User").unwrap()).collect();
        assert_eq!(users.iter().any(|it| it != user), sees, "{user}: {users:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_that_exceeds_the_time_limit_is_killed() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.statement_time_max = Some(Duration::from_secs(1));
    });
    let mut app = router.connect().await;
    app.query_drop("SET @kept = 7").await.unwrap();
    let endless = "SELECT COUNT(*) FROM information_schema.columns a JOIN information_schema.columns b \
                   JOIN information_schema.columns c JOIN information_schema.columns d";
    match app.query_drop(endless).await {
        Err(mysql_async::Error::Server(error)) => {
            assert_eq!(error.code, 3024);
            assert!(error.message.contains("after 1000 ms"), "{error}");
        }
        other => panic!("{other:?}"),
    }
    let kept: Option<u32> = app.query_first("SELECT @kept").await.unwrap();
    assert_eq!(kept, Some(7));
}

/// Captures log output, so that a test can inspect it.
#[derive(Clone, Default)]
struct Written(Arc<Mutex<Vec<u8>>>);

impl Write for Written {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_statements_are_logged_without_their_literals() {
    let log = Written::default();
    let writer = log.clone();
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(move || writer.clone())
        .init();
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.slow_statement = Some(Duration::from_millis(300));
        config.log_one_of = NonZeroU32::new(1);
    });
    let mut app = router.connect().await;
    app.query_drop("SELECT 'quick literal'").await.unwrap();
    app.query_drop("SELECT SLEEP(0.4) AS watched, 'secret' FROM DUAL")
        .await
        .unwrap();
    app.exec_drop("SELECT SLEEP(?) AS watched", (0.4,))
        .await
        .unwrap();
    // A statement is logged after its response, but before the next statement's response.
    for _ in 0..2 {
        app.query_drop("SELECT 'quick literal'").await.unwrap();
    }
    let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    // Other tests of this process write to the same log.
    let is_own = |line: &&str| line.contains("slow statement") && line.contains("watched");
    let lines: Vec<&str> = text.lines().filter(is_own).collect();
    assert!(lines.len() >= 2, "{text}");
    for line in lines {
        assert!(
            !line.contains("secret") && line.contains("user=app"),
            "{line}"
        );
    }
    assert!(!text.contains("quick literal"));
    // The fast statements are logged as samples, also without their literals.
    let is_sample = |line: &&str| line.contains("sampled statement");
    let mut samples = text.lines().filter(is_sample);
    assert!(
        samples.any(|line| line.ends_with("statement=SELECT ?")),
        "{text}"
    );
}

#[tokio::test]
async fn the_session_list_shows_which_sessions_hold_a_connection() {
    const LIMIT: Duration = Duration::from_secs(2);
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| config.transaction_time_max = Some(LIMIT));
    router
        .keep(&[KeptUser::new("reader", &[("shop", "read")])])
        .await;
    let mut looks = router.connect().await;
    let (mut open, mut warned, mut keeps) = (
        router.connect().await,
        router.connect().await,
        router.connect().await,
    );
    open.query_drop("BEGIN").await.unwrap();
    warned.query_drop("SELECT 1/0").await.unwrap();
    keeps.query_drop("SET @mine = 1").await.unwrap();
    let number = |conn: &Conn| u64::from(conn.id());
    let held = async |looks: &mut Conn, id: u64| {
        let rows: Vec<Row> = looks.query("SHOW VITRAIL SESSIONS").await.unwrap();
        let found = rows.iter().find(|row| row.get::<u64, _>("Id") == Some(id));
        let row = found.unwrap_or_else(|| panic!("no {id} in {rows:?}"));
        let transaction_ms: Option<u64> = row.get("Transaction_ms").unwrap();
        let kept_for: Option<String> = row.get("Kept_for").unwrap();
        (transaction_ms.is_some(), kept_for)
    };
    let why = |why: &str| Some(why.to_owned());
    let open_id = number(&open);
    assert_eq!(
        held(&mut looks, open_id).await,
        (true, why("an open transaction"))
    );
    assert_eq!(
        held(&mut looks, number(&warned)).await,
        (
            false,
            why("warnings or errors that the client may still read")
        )
    );
    assert_eq!(
        held(&mut looks, number(&keeps)).await,
        (
            false,
            why("session state that exists only on that connection")
        )
    );
    let own = number(&looks);
    assert_eq!(held(&mut looks, own).await, (false, None));
    // A transaction that times out releases its connection, even though its client has sent nothing.
    eventually("the connection is released", async || {
        held(&mut looks, open_id).await == (false, None)
    })
    .await
    .unwrap();
    let mut reader = Conn::new(router.options("shop").user(Some("reader")))
        .await
        .unwrap();
    let rows: Vec<Row> = reader.query("SHOW VITRAIL SESSIONS").await.unwrap();
    assert_eq!(rows.len(), 1, "others are nobody's business: {rows:?}");
}

/// The client neither reads its long response nor disconnects.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_stops_reading_has_its_server_connection_released() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.threads = 1;
        config.pool.connections = 1;
        config.pool.wait = PATIENCE;
        config.client_write_time_max = Duration::from_millis(500);
    });
    let port = router.handle.local_address().port();
    let mut silent = RawClient::login(port, NEW, "caching_sha2_password");
    // A result larger than all socket buffers on the way.
    let long = b"\x03WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE i < 900) SELECT REPEAT('x', 100000) FROM n";
    silent.write_packet(0, long);
    let mut other = router.connect().await;
    let answer: Option<u8> = other.query_first("SELECT 7").await.unwrap();
    assert_eq!(answer, Some(7));
    // The client does not get the rest of the response.
    let (mut taken, mut buffer) = (0, vec![0; 1 << 20]);
    loop {
        match silent.stream.read(&mut buffer) {
            Ok(0) | Err(_) => break,
            Ok(length) => taken += length,
        }
    }
    assert!(taken < 90_000_000, "{taken}");
}

/// Also tests TLS and compression (unsent buffered bytes could block the close) and the router's own responses.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_does_not_read_is_disconnected() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.tls = Some(server.tls(None));
        config.client_write_time_max = Duration::from_millis(500);
    });
    let tls = SslOpts::default()
        .with_danger_accept_invalid_certs(true)
        .with_danger_skip_domain_validation(true);
    let long = "WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE i < 300) \
        SELECT RANDOM_BYTES(1024) FROM n a, n b";
    let mut silent = Vec::new();
    for options in [
        router.options("shop").ssl_opts(tls),
        router.options("shop").compression(Compression::default()),
    ] {
        let mut client = Conn::new(options).await.unwrap();
        drop(client.query_iter(long).await.unwrap());
        silent.push(client);
    }
    let port = router.handle.local_address().port();
    let mut hasty = RawClient::login(port, NEW, "caching_sha2_password");
    let mut commands = Vec::new();
    put_packet(&mut commands, 0, b"\x03SHOW FULL PROCESSLIST");
    hasty.stream.set_write_timeout(Some(PATIENCE)).unwrap();
    // The router may disconnect this client before it has sent all its commands.
    let _ = hasty.stream.write_all(&commands.repeat(50_000));

    let (mut other, until) = (router.connect().await, Instant::now() + 3 * PATIENCE);
    loop {
        let rows: Vec<Row> = other.query("SHOW PROCESSLIST").await.unwrap();
        if rows.len() == 1 {
            break;
        }
        assert!(Instant::now() < until, "{rows:?}");
        tokio::time::sleep(STEP).await;
    }
}

/// Commands that arrive slowly are buffered until complete. One memory limit covers those of all clients.
#[tokio::test(flavor = "multi_thread")]
async fn partial_commands_of_all_clients_share_one_memory_limit() {
    let length = &u32::to_le_bytes(6 << 20)[..3];
    let server = Mysqld::start().await;
    one_budget(&server, NEW, &[length, &[0, 3]].concat()).await;
    // Repeat the check with a compressed frame, which also is buffered until it is complete.
    let compressed = NEW.with(Capabilities::COMPRESS);
    one_budget(&server, compressed, &[length, &[0, 0, 0, 1]].concat()).await;
}

/// Checks the memory limit while a slow client has sent `head` and five of its command's six megabytes.
async fn one_budget(server: &Mysqld, capabilities: Capabilities, head: &[u8]) {
    const MEMORY_MAX: usize = 8 << 20;
    const MEMORY_EXHAUSTED: u16 = 9013;
    let router = TestRouter::start(server, |config| config.memory_max = MEMORY_MAX);
    let port = router.handle.local_address().port();
    let mut slow = RawClient::login(port, capabilities, "caching_sha2_password");
    slow.stream.write_all(head).unwrap();
    slow.stream.write_all(&vec![b' '; 5 << 20]).unwrap();

    let mut other = router.connect().await;
    let long = format!("SELECT LENGTH('{}')", "x".repeat(5 << 20));
    let until = Instant::now() + PATIENCE;
    // Repeat until the router has read the slow client's data.
    let refused = loop {
        let answer: Result<Option<u64>, _> = other.query_first(&long).await;
        match answer {
            Ok(length) => assert_eq!(length, Some(5 << 20)),
            Err(error) => break error,
        }
        assert!(Instant::now() < until);
    };
    // The client may still have been writing when it was refused, and then gets an I/O error instead.
    if let mysql_async::Error::Server(error) = refused {
        assert_eq!(error.code, MEMORY_EXHAUSTED, "{error}");
    }
    // Short commands need none of the budget, and the slow client's memory is freed when it disconnects.
    let mut other = router.connect().await;
    let answer: Option<u8> = other.query_first("SELECT 7").await.unwrap();
    assert_eq!(answer, Some(7));
    drop(slow);
    let until = Instant::now() + PATIENCE;
    loop {
        let answer: Result<Option<u64>, _> = other.query_first(&long).await;
        match answer {
            Ok(length) => break assert_eq!(length, Some(5 << 20)),
            Err(_) => other = router.connect().await,
        }
        assert!(Instant::now() < until);
    }
}

/// Each command is short, but together they count against the memory limit.
#[tokio::test(flavor = "multi_thread")]
async fn prepared_statements_and_long_data_count_against_the_memory_limit() {
    const MEMORY_MAX: usize = 1 << 20;
    const MEMORY_EXHAUSTED: u16 = 9013;
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| config.memory_max = MEMORY_MAX);
    let port = router.handle.local_address().port();
    let mut client = RawClient::login(port, NEW, "caching_sha2_password");
    let text = format!("SELECT ? /* {} */", "x".repeat(30 << 10)).into_bytes();
    let prepare = |client: &mut RawClient| {
        let (summary, _) = client.command(CommandByte::STMT_PREPARE, &text, Answer::Prepare);
        summary.error
    };
    let room = (MEMORY_MAX >> 10) / 30;
    let refused = (0..2 * room).find(|_| prepare(&mut client).is_some());
    let kept = refused.expect("all were kept");
    assert!((room / 2..room + 4).contains(&kept), "{kept}");
    assert_eq!(prepare(&mut client), Some(MEMORY_EXHAUSTED));
    // Closing one statement makes room for one more.
    client.write_packet(0, b"\x19\x01\0\0\0");
    assert_eq!(prepare(&mut client), None);
    assert_eq!(prepare(&mut client), Some(MEMORY_EXHAUSTED));

    // Long data has no response, so the router closes the session when it exceeds the limit.
    let mut piece = b"\x18\x02\0\0\0\0\0".to_vec();
    piece.extend_from_slice(&[b'x'; 20 << 10]);
    for _ in 0..4 {
        client.write_packet(0, &piece);
    }
    let mut rest = Vec::new();
    // The read may fail with a connection reset, if the router left some long data unread.
    let _ = client.stream.read_to_end(&mut rest);
    let mut other = router.connect().await;
    let answer: Option<u8> = other.query_first("SELECT 7").await.unwrap();
    assert_eq!(answer, Some(7));
}
