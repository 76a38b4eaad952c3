//! Reads from replicas: which server runs which statement, and that a session reads its own writes.

use std::time::Duration;

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row, Value};
use vt_proto::routing::ServingState::Serving;
use vt_proto::user::{STREAM_USER, stream_password};
use vt_wire::command::CommandByte;
use vt_wire::packet::HEADER_LENGTH;
use vt_wire::response::OkPacket;
use vt_wire::scanner::Answer;
use vt_wire::session_track::{SessionChange, SessionChanges};

use crate::raw::{NEW, RawClient};
use crate::server::{Mysqld, TestRouter, code, snapshot};

/// Longer than a replica on an idle machine needs to apply a row.
const PATIENCE: Duration = Duration::from_secs(60);

struct Pair {
    primary: Mysqld,
    replica: Mysqld,
}

impl Pair {
    async fn start() -> Self {
        let (primary, replica) = (Mysqld::start_logging().await, Mysqld::start_logging().await);
        replica.follow(&primary).await;
        Self { primary, replica }
    }

    fn router(&self, read_wait: Duration) -> TestRouter {
        let router = TestRouter::start(&self.primary, |config| config.read_wait = read_wait);
        let (primary, replica) = (self.primary.endpoint(), self.replica.endpoint());
        let routes = snapshot(2, 1, Serving, Some(primary), &[replica]);
        assert!(router.topology.publish(routes));
        router
    }

    async fn at_replica(&self, sql: &str) {
        self.replica.admin().await.query_drop(sql).await.unwrap();
    }
}

async fn connect(router: &TestRouter, database: &str) -> Conn {
    Conn::new(router.options(database)).await.unwrap()
}

const INSERT: &str = "INSERT INTO product (name) VALUES ('own')";
const WHO: &str = "SELECT COUNT(*), @@port FROM product";

/// The row count, and the port of the server that answered.
async fn read(app: &mut Conn) -> (u32, u16) {
    app.query_first(WHO).await.unwrap().unwrap()
}

#[tokio::test]
async fn plain_reads_go_to_a_replica_and_everything_else_to_the_primary() {
    let pair = Pair::start().await;
    let (primary, replica) = (pair.primary.port, pair.replica.port);
    let router = pair.router(PATIENCE);
    let mut app = connect(&router, "shop@split").await;
    assert_eq!(read(&mut app).await, (0, replica));
    for rows in 1..4 {
        app.query_drop(INSERT).await.unwrap();
        assert_eq!(
            read(&mut app).await,
            (rows, replica),
            "it waits for what was written"
        );
        let prepared: Option<(u32, u16)> = app.exec_first(WHO, ()).await.unwrap();
        assert_eq!(prepared, Some((rows, replica)));
    }
    app.exec_drop("INSERT INTO product (name) VALUES (?)", ("prepared",))
        .await
        .unwrap();
    let id: Option<u32> = app.query_first("SELECT LAST_INSERT_ID()").await.unwrap();
    assert_eq!(id, Some(4));
    for transaction in ["BEGIN", "START TRANSACTION READ ONLY", "SET autocommit = 0"] {
        app.query_drop(transaction).await.unwrap();
        assert_eq!(read(&mut app).await, (4, primary), "{transaction}");
        app.query_drop("COMMIT").await.unwrap();
    }
    app.query_drop("SET autocommit = 1").await.unwrap();
    let port: Option<u16> = app
        .query_first("SELECT @@port FROM product LIMIT 1 FOR UPDATE")
        .await
        .unwrap();
    assert_eq!(port, Some(primary));
    // Lock functions run on the primary, where sessions take their locks.
    let mut locker = connect(&router, "shop").await;
    let lock = "SELECT GET_LOCK('a', 0)";
    locker.query_drop(lock).await.unwrap();
    let is_free: Option<u8> = app.query_first("SELECT IS_FREE_LOCK('a')").await.unwrap();
    assert_eq!(is_free, Some(0));
    // SHOW WARNINGS goes to the server that raised the warning.
    app.query_drop("SELECT 1 / 0, @@port").await.unwrap();
    let warnings: Vec<(String, u16, String)> = app.query("SHOW WARNINGS").await.unwrap();
    assert_eq!(warnings.first().map(|warning| warning.1), Some(1365));
    assert_eq!(read(&mut app).await, (4, replica));
    app.query_drop("SET NAMES utf8mb4 COLLATE utf8mb4_bin")
        .await
        .unwrap();
    let compared: Option<(u8, u16)> = app.query_first("SELECT 'a' = 'A', @@port").await.unwrap();
    assert_eq!(compared, Some((0, replica)));
    app.query_drop("SET @pinned = 1").await.unwrap();
    assert_eq!(
        read(&mut app).await,
        (4, primary),
        "the session keeps its connection"
    );
}

#[tokio::test]
async fn the_primary_answers_a_read_if_the_replica_lacks_the_sessions_write() {
    let pair = Pair::start().await;
    let (primary, replica) = (pair.primary.port, pair.replica.port);
    let router = pair.router(Duration::from_millis(20));
    let mut app = connect(&router, "shop@split").await;
    pair.at_replica("STOP REPLICA SQL_THREAD").await;
    app.query_drop(INSERT).await.unwrap();
    for _ in 0..2 {
        assert_eq!(read(&mut app).await, (1, primary));
    }
    app.query_drop("SET vitrail_read_wait_ms = 0")
        .await
        .unwrap();
    assert_eq!(read(&mut app).await, (0, replica), "it does not mind");
    app.query_drop("SET vitrail_read_wait_ms = DEFAULT")
        .await
        .unwrap();
    assert_eq!(read(&mut app).await, (1, primary));
    let several = "SET vitrail_read_wait_ms = 1; SELECT 1";
    assert_eq!(code(app.query_drop(several).await), 1235);
    assert_eq!(
        code(app.query_drop("SET vitrail_none = 1").await),
        1193,
        "as of any other variable that is not there"
    );
    let mut stranger = connect(&router, "shop@split").await;
    assert_eq!(read(&mut stranger).await, (0, replica), "it wrote nothing");
    // A session on `shop@replica` falls back to the primary too.
    app.query_drop("USE `shop@replica`").await.unwrap();
    assert_eq!(read(&mut app).await, (1, primary));
    // Only plain reads fall back to the primary.
    for (statement, expected) in [
        ("BEGIN", 9011),
        ("SELECT COUNT(*) INTO @rows FROM product", 9011),
        ("CREATE TEMPORARY TABLE r AS SELECT * FROM product", 9011),
        ("COMMIT AND CHAIN", 9011),
        (INSERT, 1290),
    ] {
        let outcome = app.query_drop(statement).await;
        assert_eq!(code(outcome), expected, "{statement}");
    }
    app.query_drop("USE `shop@rdonly`").await.unwrap();
    assert_eq!(code(app.query_drop(WHO).await), 9007, "there is none");
    // A session pinned to a replica that lacks its write gets an error: the primary lacks its session state.
    let mut bound = connect(&router, "shop").await;
    bound.query_drop(INSERT).await.unwrap();
    for statement in ["USE `shop@replica`", "SET @kept = 1"] {
        bound.query_drop(statement).await.unwrap();
    }
    assert_eq!(code(bound.query_drop(WHO).await), 9011);
    bound
        .query_drop("SET vitrail_read_wait_ms = 0")
        .await
        .unwrap();
    let kept: Option<u8> = bound.query_first("SELECT @kept").await.unwrap();
    assert_eq!(kept, Some(1), "the session goes on");
    let mut keeps = connect(&router, "shop@replica").await;
    keeps.query_drop("SET @kept = 1").await.unwrap();
    keeps.query_drop("USE shop").await.unwrap();
    assert_eq!(code(keeps.query_drop(INSERT).await), 9003);
    pair.at_replica("START REPLICA SQL_THREAD").await;
    let patient = pair.router(PATIENCE);
    let mut app = connect(&patient, "shop@split").await;
    app.query_drop(INSERT).await.unwrap();
    assert_eq!(read(&mut app).await, (3, replica));
}

#[tokio::test]
async fn vexplain_shows_the_routing_without_running_the_statement() {
    let primary = Mysqld::start_logging().await;
    let router = TestRouter::start(&primary, |_| {});
    let mut app = connect(&router, "shop@split").await;
    app.query_drop(INSERT).await.unwrap();
    let server = format!("127.0.0.1:{}", primary.port);
    let cases: [(&str, &[(&str, &str)]); 5] = [
        (
            "SELECT 1 FROM product",
            &[
                ("plan", "forward read"),
                ("target", "replica (of split)"),
                ("replica set", "rs0"),
                ("server", &server),
                ("schema there", "shop"),
                ("connection", "any pooled connection"),
            ],
        ),
        (
            "INSERT INTO product (name) VALUES ('never')",
            &[("plan", "forward write"), ("target", "primary (of split)")],
        ),
        ("SELECT GET_LOCK('a', 1)", &[("traits", "advisory_lock")]),
        ("SHOW DATABASES", &[("answered by", "this router")]),
        ("SELECT * FROM elsewhere.t", &[("plan", "forward read")]),
    ];
    for (sql, expected) in cases {
        let rows: Vec<(String, String)> = app.query(format!("VEXPLAIN {sql}")).await.unwrap();
        for (name, value) in expected {
            let has = rows.contains(&((*name).to_owned(), (*value).to_owned()));
            assert!(has, "{sql}: no {name} = {value} in {rows:?}");
        }
    }
    for (database, sql, then) in [
        ("shop@split", "SELECT 1", Some("the primary answers")),
        ("shop@replica", "BEGIN", Some("error 9011")),
        ("shop@replica", "SET @a = 1", None),
        ("shop@split", "SELECT 1", Some("the primary answers")),
    ] {
        app.query_drop(format!("USE `{database}`")).await.unwrap();
        let rows: Vec<(String, String)> = app.query(format!("VEXPLAIN {sql}")).await.unwrap();
        let waits = rows.iter().find(|(name, _)| name == "waits for");
        let is_told = match (waits, then) {
            (Some((_, what)), Some(then)) => what.ends_with(&format!(":1 for 200 ms, then {then}")),
            (waits, then) => waits.is_none() && then.is_none(),
        };
        assert!(is_told, "{sql}: {rows:?}");
    }
    app.query_drop("BEGIN").await.unwrap();
    app.query_drop(INSERT).await.unwrap();
    let rows: Vec<(String, String)> = app.query("VEXPLAIN SELECT 1").await.unwrap();
    let kept = (
        "connection".to_owned(),
        "kept for an open transaction".to_owned(),
    );
    assert!(rows.contains(&kept), "{rows:?}");
    app.query_drop("ROLLBACK").await.unwrap();
    let count: Option<u32> = app
        .query_first("SELECT COUNT(*) FROM product")
        .await
        .unwrap();
    assert_eq!(count, Some(1), "nothing of what was explained was done");
    let several = app.query_drop("VEXPLAIN SELECT 1; SELECT 2").await;
    assert_eq!(code(several), 1235);
}

#[tokio::test]
async fn reads_go_to_the_primary_when_the_replica_is_lost() {
    let mut pair = Pair::start().await;
    let router = pair.router(PATIENCE);
    let mut app = connect(&router, "shop@split").await;
    app.query_drop(INSERT).await.unwrap();
    assert_eq!(read(&mut app).await, (1, pair.replica.port));
    pair.replica.kill();
    for _ in 0..3 {
        assert_eq!(read(&mut app).await, (1, pair.primary.port));
    }
    let none = snapshot(3, 1, Serving, Some(pair.primary.endpoint()), &[]);
    assert!(router.topology.publish(none));
    assert_eq!(read(&mut app).await, (1, pair.primary.port));
}

/// At each change of primary the replicas stop serving briefly, and one of them becomes the primary.
#[tokio::test]
async fn a_read_continues_on_a_replica_that_pauses_and_becomes_primary() {
    let pair = Pair::start().await;
    let router = pair.router(PATIENCE);
    let mut app = connect(&router, "shop@replica").await;
    // Use a transaction, in which the router never retries a statement.
    app.query_drop("START TRANSACTION READ ONLY").await.unwrap();
    let news = async {
        pair.replica.wait_for_running("SLEEP", 1).await;
        let none = snapshot(3, 1, Serving, Some(pair.primary.endpoint()), &[]);
        assert!(router.topology.publish(none));
        tokio::time::sleep(Duration::from_millis(400)).await;
        let next = snapshot(4, 2, Serving, Some(pair.replica.endpoint()), &[]);
        assert!(router.topology.publish(next));
    };
    let (read, ()) = tokio::join!(app.query_drop("SELECT SLEEP(3)"), news);
    read.unwrap();
    app.query_drop("COMMIT").await.unwrap();
}

/// Two replicas have the same data, and one of them is in the router's cell.
#[tokio::test]
async fn a_session_prefers_a_replica_in_its_own_cell_unless_it_lags() {
    let pair = Pair::start().await;
    let other = Mysqld::start_logging().await;
    other.follow(&pair.primary).await;
    let router = TestRouter::start(&pair.primary, |config| {
        config.cell = Some("zone2".parse().unwrap());
        config.replica_lag_ms_max = Some(1_000);
    });
    let publish = |revision, lag_ms| {
        let replicas = [pair.replica.endpoint(), other.endpoint()];
        let primary = pair.primary.endpoint();
        let mut routes = snapshot(revision, 1, Serving, Some(primary), &replicas);
        let set = std::sync::Arc::make_mut(&mut routes.replica_sets[0]);
        set.replicas[1].alias = "zone2-7".parse().unwrap();
        set.replicas[1].lag_ms = lag_ms;
        assert!(router.topology.publish(routes));
    };
    publish(2, Some(0));
    let mut app = connect(&router, "shop@replica").await;
    assert_eq!(read(&mut app).await.1, other.port);
    for (revision, lag_ms) in [(3, Some(1_001)), (4, None)] {
        publish(revision, lag_ms);
        assert_eq!(read(&mut app).await.1, pair.replica.port, "{lag_ms:?}");
    }
    publish(5, Some(1_000));
    assert_eq!(
        read(&mut app).await.1,
        pair.replica.port,
        "its reads would go back in time"
    );
    publish(6, Some(400));
    assert_eq!(read(&mut app).await.1, other.port, "it comes back");
    // A session may set a higher or lower lag limit than the router's.
    const LAG: &str = "SELECT @@vitrail_replica_lag_max_ms";
    let shown: Option<u64> = app.query_first(LAG).await.unwrap();
    assert_eq!(shown, Some(1_000));
    for (limit, port) in [
        ("399", pair.replica.port),
        ("400", other.port),
        ("399", pair.replica.port),
        ("DEFAULT", other.port),
    ] {
        app.query_drop(format!("SET vitrail_replica_lag_max_ms = {limit}"))
            .await
            .unwrap();
        assert_eq!(read(&mut app).await.1, port, "{limit}");
    }
    app.query_drop("SET @@session.vitrail_replica_lag_max_ms = 399")
        .await
        .unwrap();
    app.reset().await.unwrap();
    assert_eq!(read(&mut app).await.1, other.port);
}

/// While other sessions are reading, a new session goes to the replica with the least load.
#[tokio::test]
async fn new_sessions_go_to_the_least_busy_replica() {
    let pair = Pair::start().await;
    let other = Mysqld::start_logging().await;
    other.follow(&pair.primary).await;
    let router = TestRouter::start(&pair.primary, |config| config.threads = 1);
    let replicas = [pair.replica.endpoint(), other.endpoint()];
    let primary = pair.primary.endpoint();
    let routes = snapshot(2, 1, Serving, Some(primary), &replicas);
    assert!(router.topology.publish(routes));
    let mut busy = connect(&router, "shop@replica").await;
    let (_, first) = read(&mut busy).await;
    busy.query_drop("SELECT GET_LOCK('a', 0)").await.unwrap();
    for _ in 0..4 {
        let mut app = connect(&router, "shop@replica").await;
        let (_, next) = read(&mut app).await;
        assert_ne!(next, first, "its one connection is in use");
    }
    a_position_is_never_ahead_of_the_reads(&pair, &other, &router).await;
}

/// Waits until the replica has applied all that the primary has now.
async fn catch_up(replica: &Mysqld, primary: &Mysqld) {
    let all = executed(&mut primary.admin().await).await;
    let wait = format!("SELECT WAIT_FOR_EXECUTED_GTID_SET('{all}', 60)");
    let timed_out: Option<u8> = replica.admin().await.query_first(wait).await.unwrap();
    assert_eq!(timed_out, Some(0));
}

async fn executed(session: &mut Conn) -> String {
    let set = session.query_first("SELECT @@GLOBAL.gtid_executed").await;
    set.unwrap().unwrap()
}

async fn position(session: &mut Conn) -> String {
    let status: Option<(String, u64, String, String, String)> =
        session.query_first("SHOW BINARY LOG STATUS").await.unwrap();
    status.unwrap().4
}

/// Checks that the GTID position a connector gets is not ahead of its reads. The replica `late` lacks a row.
async fn a_position_is_never_ahead_of_the_reads(pair: &Pair, late: &Mysqld, router: &TestRouter) {
    let mut admin = pair.primary.admin().await;
    let password = stream_password("router-password");
    for sql in [
        format!("CREATE USER {STREAM_USER}@'%' IDENTIFIED BY '{password}'"),
        format!("GRANT REPLICATION CLIENT ON *.* TO {STREAM_USER}@'%'"),
    ] {
        admin.query_drop(sql).await.unwrap();
    }
    catch_up(late, &pair.primary).await;
    late.admin().await.query_drop("STOP REPLICA").await.unwrap();
    let insert = "INSERT INTO shop.product (name) VALUES ('new')";
    admin.query_drop(insert).await.unwrap();
    catch_up(&pair.replica, &pair.primary).await;
    for _ in 0..4 {
        let mut reader = connect(router, "shop@replica").await;
        assert_eq!(position(&mut reader).await, executed(&mut reader).await);
    }
    let serve = |revision, replica: &Mysqld| {
        let primary = Some(pair.primary.endpoint());
        let routes = snapshot(revision, 1, Serving, primary, &[replica.endpoint()]);
        assert!(router.topology.publish(routes));
    };
    for (revision, database) in [(3, "shop@replica"), (5, "shop@split")] {
        serve(revision, &pair.replica);
        let mut reader = connect(router, database).await;
        position(&mut reader).await;
        serve(revision + 1, late);
        let found = read(&mut reader).await;
        assert_eq!(found, (1, pair.primary.port), "{database}");
    }
}

#[tokio::test]
async fn clients_get_gtids_only_if_they_enable_session_track_gtids() {
    let primary = Mysqld::start_logging().await;
    let router = TestRouter::start(&primary, |_| {});
    let port = router.handle.local_address().port();
    let mut app = RawClient::login(port, NEW, "caching_sha2_password");
    let mut run = |sql: &str| app.command(CommandByte::QUERY, sql.as_bytes(), Answer::Results);
    let cases = [
        (None, false),
        (Some("OWN_GTID"), true),
        (Some("ALL_GTIDS"), true),
        (Some("OFF"), false),
    ];
    for (setting, is_told) in cases {
        if let Some(setting) = setting {
            run(&format!("SET SESSION session_track_gtids = {setting}"));
        }
        let (_, wire) = run(INSERT);
        let ok = OkPacket::parse(&wire[HEADER_LENGTH..], NEW).unwrap();
        let mut changes = SessionChanges::new(ok.session_state).flatten();
        let told = changes.any(|change| matches!(change, SessionChange::Gtids(_)));
        assert_eq!(told, is_told, "{setting:?}");
    }
}

/// `session_track_system_variables` is stored only on the server connection, so it is lost when that is lost.
#[tokio::test]
async fn a_lost_connection_resets_the_tracked_variables_to_the_default() {
    const SESSION_STATE_LOST: u16 = 9003;
    let primary = Mysqld::start().await;
    let router = TestRouter::start(&primary, |_| {});
    let port = router.handle.local_address().port();
    let mut app = RawClient::login(port, NEW, "caching_sha2_password");
    let told = |app: &mut RawClient| {
        let set = b"SET SESSION group_concat_max_len = 2000";
        let (_, wire) = app.command(CommandByte::QUERY, set, Answer::Results);
        let ok = OkPacket::parse(&wire[HEADER_LENGTH..], NEW).unwrap();
        SessionChanges::new(ok.session_state).flatten().count()
    };
    assert_eq!(told(&mut app), 0);
    app.query("SET SESSION session_track_system_variables = '*'");
    assert!(told(&mut app) > 0);
    primary.kill_sessions_of_the_router().await;
    let (lost, _) = app.query("DO 1");
    assert_eq!(lost.error, Some(SESSION_STATE_LOST));
    assert_eq!(told(&mut app), 0);
}

/// The router's internal wait for replication between two statements must not overwrite FOUND_ROWS() or warnings.
#[tokio::test]
async fn found_rows_and_warnings_of_a_replica_read_stay_available() {
    let pair = Pair::start().await;
    let router = pair.router(PATIENCE);
    for database in ["shop@replica", "shop@split"] {
        let mut app = connect(&router, "shop").await;
        for _ in 0..3 {
            app.query_drop(INSERT).await.unwrap();
        }
        app.query_drop(format!("USE `{database}`")).await.unwrap();
        app.query_drop("SELECT * FROM product LIMIT 3")
            .await
            .unwrap();
        // Wait until the router's cached position of the replica expires, which takes one second.
        tokio::time::sleep(Duration::from_millis(1_100)).await;
        let rows: Option<i64> = app.query_first("SELECT FOUND_ROWS()").await.unwrap();
        assert_eq!(rows, Some(3), "{database}");
        for asked in ["SHOW WARNINGS", "SHOW COUNT(*) WARNINGS"] {
            app.query_drop("SELECT 1 / 0").await.unwrap();
            tokio::time::sleep(Duration::from_millis(1_100)).await;
            let told: Vec<Row> = app.query(asked).await.unwrap();
            assert_eq!(told.len(), 1, "{database}: {asked}");
            assert_ne!(told[0].as_ref(0), Some(&Value::Bytes(b"0".to_vec())));
        }
    }
}

/// Checks FOUND_ROWS() and ROW_COUNT() after qualified and unqualified names, and after router-answered statements.
#[tokio::test]
async fn row_counts_come_from_the_server_that_ran_the_last_statement() {
    const FOUND: &str = "SELECT FOUND_ROWS()";
    const CHANGED: &str = "SELECT ROW_COUNT()";
    let pair = Pair::start().await;
    let router = pair.router(PATIENCE);
    let mut app = connect(&router, "shop@split").await;
    for _ in 0..3 {
        app.query_drop(INSERT).await.unwrap();
    }
    for (before, asked, expected) in [
        (&["SELECT * FROM product LIMIT 2"][..], FOUND, 2),
        (&["UPDATE shop.product SET amount = 1"], CHANGED, 3),
        (&["SELECT * FROM shop.product LIMIT 2"], FOUND, 2),
        (&["SET SESSION sort_buffer_size = 300000"], CHANGED, 0),
        (
            &[
                "SELECT * FROM product LIMIT 2",
                "SET vitrail_read_wait_ms = 9",
            ],
            FOUND,
            2,
        ),
    ] {
        for sql in before {
            app.query_drop(*sql).await.unwrap();
        }
        let count: Option<i64> = app.query_first(asked).await.unwrap();
        assert_eq!(count, Some(expected), "{before:?}");
    }
}

#[tokio::test]
async fn a_session_with_read_write_splitting_keeps_its_last_insert_id_and_row_counts() {
    let pair = Pair::start().await;
    let router = pair.router(Duration::from_millis(50));
    let mut app = connect(&router, "shop@split").await;
    for (first, question, expected) in [
        ("SELECT LAST_INSERT_ID(41)", "SELECT LAST_INSERT_ID()", 41),
        ("SELECT 1 UNION SELECT 2", "SELECT FOUND_ROWS()", 2),
        ("SELECT 1", "SELECT ROW_COUNT()", -1),
        (INSERT, "SELECT ROW_COUNT()", 1),
    ] {
        app.query_drop(first).await.unwrap();
        let found: Option<i64> = app.exec_first(question, ()).await.unwrap();
        assert_eq!(found, Some(expected), "{first}");
    }
    pair.at_replica("STOP REPLICA SQL_THREAD").await;
    app.query_drop(INSERT).await.unwrap();
    app.reset().await.unwrap();
    assert_eq!(read(&mut app).await, (2, pair.primary.port));
}
