//! Edge cases of the protocol: old clients, cursors, long data, resets, refusals, and clients that misbehave.

use std::io::Write;

use mysql_async::SslOpts;
use mysql_async::prelude::Queryable;
use vt_wire::command::CommandByte;
use vt_wire::packet::{HEADER_LENGTH, put_packet};
use vt_wire::response::ErrPacket;
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Answer;
use vt_wire::{Capabilities, ServerStatus};

use crate::raw::{NEW, NEWEST, OLD, RawClient};
use crate::server::{Mysqld, TestRouter, code};

const CLIENT_WITHOUT_OPTIONAL_METADATA: u16 = 3640;

fn value(client: &mut RawClient, capabilities: Capabilities, sql: &str) -> Option<String> {
    let (_, wire) = client.query(sql);
    let result = TextResult::parse(&wire, capabilities).unwrap();
    result.rows[0][0]
        .clone()
        .map(|text| String::from_utf8(text).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_with_old_and_new_capabilities_and_auth_plugins_work() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |_| {});
    let port = router.handle.local_address().port();
    for (capabilities, plugin) in [
        (OLD, "mysql_native_password"),
        (NEW, "mysql_native_password"),
        (OLD, "caching_sha2_password"),
        (NEW, "caching_sha2_password"),
        (NEW, "dialog"),
        (NEWEST, "caching_sha2_password"),
    ] {
        let mut client = RawClient::login(port, capabilities, plugin);
        assert_eq!(
            value(&mut client, capabilities, "SELECT DATABASE()").as_deref(),
            Some("shop")
        );
        // The OK of a SET carries session state changes, which old clients must not get.
        let (summary, wire) = client.query("SET time_zone = '+01:00'");
        assert_eq!(summary.error, None);
        assert_eq!(wire.len() > 11, capabilities != OLD, "{wire:?}");
        assert_eq!(
            value(&mut client, capabilities, "SELECT @@time_zone").as_deref(),
            Some("+01:00")
        );
        cursor(&mut client);
        long_data(&mut client, capabilities);
        let reset = client
            .command(CommandByte::RESET_CONNECTION, b"", Answer::Single)
            .0;
        assert_eq!(reset.error, None);
        assert_eq!(
            value(&mut client, capabilities, "SELECT @@time_zone").as_deref(),
            Some("SYSTEM")
        );
        simple_commands(&mut client);
        client.write_packet(0, b"\x11app\0\x00shop\0\xff\x00caching_sha2_password\0");
        client.finish_login();
        assert_eq!(
            value(&mut client, capabilities, "SELECT DATABASE()").as_deref(),
            Some("shop")
        );
    }
}

/// Sends commands of one packet each, including some that the router refuses.
fn simple_commands(client: &mut RawClient) {
    let statistics = client.command(CommandByte::STATISTICS, b"", Answer::Text).1;
    assert!(statistics[HEADER_LENGTH..].starts_with(b"Uptime: "));
    let cases: [(CommandByte, &[u8], Answer, Option<u16>); 8] = [
        (CommandByte::PING, b"", Answer::Single, None),
        (CommandByte::INIT_DB, b"nosuch", Answer::Single, Some(1049)),
        (CommandByte::SET_OPTION, b"\0\0", Answer::Single, None),
        (CommandByte::FIELD_LIST, b"product\0", Answer::Rows, None),
        (CommandByte::BINLOG_DUMP, b"", Answer::Single, Some(1047)),
        (CommandByte::SHUTDOWN, b"", Answer::Single, Some(1047)),
        (CommandByte::CLONE, b"", Answer::Single, Some(1047)),
        (CommandByte(0x77), b"", Answer::Single, Some(1047)),
    ];
    for (command, arguments, answer, error) in cases {
        assert_eq!(
            client.command(command, arguments, answer).0.error,
            error,
            "{}",
            command.name()
        );
    }
    assert_eq!(client.query("SELECT 1; SELECT 2").0.results, 2);
}

/// Executes with a read-only cursor and fetches row by row.
fn cursor(client: &mut RawClient) {
    let sql = b"SELECT 1 UNION ALL SELECT 2 UNION ALL SELECT 3";
    let (_, wire) = client.command(CommandByte::STMT_PREPARE, sql, Answer::Prepare);
    let id = &wire[5..9];
    let execute = [id, &[1, 1, 0, 0, 0]].concat();
    let opened = client
        .command(CommandByte::STMT_EXECUTE, &execute, Answer::Cursor)
        .0;
    assert!(
        opened.status.contains(ServerStatus::CURSOR_EXISTS),
        "{opened:?}"
    );
    let fetch = [id, &2u32.to_le_bytes()].concat();
    let first = client
        .command(CommandByte::STMT_FETCH, &fetch, Answer::Rows)
        .0;
    assert!(
        !first.status.contains(ServerStatus::LAST_ROW_SENT),
        "{first:?}"
    );
    let last = client
        .command(CommandByte::STMT_FETCH, &fetch, Answer::Rows)
        .0;
    assert!(
        last.status.contains(ServerStatus::LAST_ROW_SENT),
        "{last:?}"
    );
    assert_eq!(
        client
            .command(CommandByte::STMT_RESET, id, Answer::Single)
            .0
            .error,
        None
    );
    client.write_packet(0, &[&[CommandByte::STMT_CLOSE.0], id].concat());
    assert_eq!(
        client
            .command(CommandByte::STMT_EXECUTE, &execute, Answer::Results)
            .0
            .error,
        Some(1243)
    );
}

/// Sends a parameter in pieces, with COM_STMT_SEND_LONG_DATA.
fn long_data(client: &mut RawClient, capabilities: Capabilities) {
    let (_, wire) = client.command(
        CommandByte::STMT_PREPARE,
        b"SELECT LENGTH(?) + 1",
        Answer::Prepare,
    );
    let id = &wire[5..9];
    for piece in [&b"abc"[..], b"de"] {
        client.write_packet(
            0,
            &[&[CommandByte::STMT_SEND_LONG_DATA.0], id, &[0, 0], piece].concat(),
        );
    }
    // A client with query attributes also sends the number of values, and their names: here an empty one.
    let (count, name): (&[u8], &[u8]) = if capabilities.contains(Capabilities::QUERY_ATTRIBUTES) {
        (&[1], &[0])
    } else {
        (&[], &[])
    };
    let head = [id, &[0, 1, 0, 0, 0]].concat();
    let execute = [&head, count, &[0], &[1], &[0xFC, 0], name].concat();
    let (summary, wire) = client.command(CommandByte::STMT_EXECUTE, &execute, Answer::Results);
    assert_eq!(summary.error, None);
    let row = [0, 0, 6, 0, 0, 0, 0, 0, 0, 0];
    assert!(wire.windows(row.len()).any(|part| part == row), "{wire:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn misbehaving_clients_do_not_disrupt_other_sessions() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.packet_length_max = 1 << 20;
        config.connections_max = 8;
    });
    let port = router.handle.local_address().port();
    let mut good = RawClient::login(port, NEW, "caching_sha2_password");
    let error = |client: &mut RawClient| {
        ErrPacket::parse(&client.read_packet().unwrap().1)
            .unwrap()
            .code
    };

    let mut oversized = RawClient::login(port, NEW, "caching_sha2_password");
    oversized
        .stream
        .write_all(&[0xFF, 0xFF, 0xFF, 0, 3])
        .unwrap();
    assert_eq!(error(&mut oversized), 1153);
    assert_eq!(oversized.read_packet(), None);

    let mut disordered = RawClient::login(port, NEW, "caching_sha2_password");
    disordered.write_packet(7, b"\x03SELECT 1");
    assert_eq!(error(&mut disordered), 1156);

    let mut short = RawClient::login(port, NEW, "caching_sha2_password");
    short.write_packet(0, b"\x17\x01");
    assert_eq!(error(&mut short), 1835);

    let mut rude = RawClient::open(port, NEW);
    rude.read_packet().unwrap();
    rude.write_packet(1, b"GET / HTTP/1.1");
    assert_eq!(error(&mut rude), 1835);

    // The client disconnects during its response. Its server connection must not return to the pool.
    let mut leaver = RawClient::login(port, NEW, "caching_sha2_password");
    let mut wire = Vec::new();
    put_packet(&mut wire, 0, b"\x03SELECT REPEAT('x', 30000000)");
    leaver.stream.write_all(&wire).unwrap();
    drop(leaver);

    for _ in 0..20 {
        assert_eq!(value(&mut good, NEW, "SELECT 42").as_deref(), Some("42"));
    }
    let join = |_| RawClient::begin_login(port, NEW, "caching_sha2_password");
    let mut crowd: Vec<RawClient> = (0..10).map(join).collect();
    let refusals = crowd.iter_mut().filter_map(|client| {
        let mut packets = std::iter::from_fn(|| client.read_packet());
        let (_, last) = packets.find(|(_, it)| matches!(it[0], 0 | 0xFF)).unwrap();
        (last[0] == 0xFF).then(|| ErrPacket::parse(&last).unwrap().code)
    });
    let refusals = Vec::from_iter(refusals);
    assert!(refusals.len() >= 3, "{refusals:?}");
    assert!(refusals.iter().all(|it| *it == 1040), "{refusals:?}");
    assert_eq!(value(&mut good, NEW, "SELECT 42").as_deref(), Some("42"));
}

/// A session that turned column definitions off gets none on any connection. Other sessions still get them.
#[tokio::test(flavor = "multi_thread")]
async fn resultset_metadata_none_affects_only_its_own_session() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| config.pool.connections = 1);
    let port = router.handle.local_address().port();
    let able = NEW.with(Capabilities::OPTIONAL_RESULTSET_METADATA);
    let mut sparing = RawClient::login(port, able, "caching_sha2_password");
    let mut other = RawClient::login(port, able, "caching_sha2_password");
    let names = |client: &mut RawClient| {
        let (_, wire) = client.query("SELECT 7 AS seven");
        let result = TextResult::parse(&wire, able).unwrap();
        assert_eq!(result.rows, [[Some(b"7".to_vec())]]);
        let columns = result.columns.into_iter();
        columns.map(|column| column.name).collect::<Vec<_>>()
    };
    sparing.query("SET resultset_metadata = NONE");
    for id in ["1", "2"] {
        // Before another session gets the connection, the router reads LAST_INSERT_ID(), here without metadata.
        sparing.query("INSERT INTO product (name) VALUES ('chair')");
        assert_eq!(names(&mut other), [b"seven"]);
        let last = value(&mut sparing, able, "SELECT LAST_INSERT_ID()");
        assert_eq!(last.as_deref(), Some(id));
        server.kill_sessions_of_the_router().await;
        assert_eq!(names(&mut sparing), [b""]);
    }
    let mut unable = RawClient::login(port, NEW, "caching_sha2_password");
    let (refused, _) = unable.query("SET resultset_metadata = NONE");
    assert_eq!(refused.error, Some(CLIENT_WITHOUT_OPTIONAL_METADATA));
}

#[tokio::test]
async fn required_tls_is_enforced_and_the_audit_log_is_written() {
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| {
        config.tls = Some(server.tls(None));
        config.is_tls_required = true;
    });
    let in_clear_text = mysql_async::Conn::new(router.options("shop")).await;
    assert_eq!(code(in_clear_text), 3159);
    let tls = SslOpts::default()
        .with_danger_accept_invalid_certs(true)
        .with_danger_skip_domain_validation(true);
    let mut app = mysql_async::Conn::new(router.options("shop").ssl_opts(tls))
        .await
        .unwrap();
    let large = "x".repeat(3 << 20);
    let length: Option<usize> = app.exec_first("SELECT LENGTH(?)", (&large,)).await.unwrap();
    assert_eq!(length, Some(large.len()));
    let back: Option<String> = app
        .query_first("SELECT REPEAT('x', 3145728)")
        .await
        .unwrap();
    assert_eq!(back, Some(large));
    crate::audit::check(&server).await;
}

/// While multi-statement queries are enabled, the session uses a different server connection.
#[tokio::test(flavor = "multi_thread")]
async fn last_insert_id_is_preserved_when_a_session_switches_server_connections() {
    const SEVERAL_ON: &[u8] = &[0, 0];
    const SEVERAL_OFF: &[u8] = &[1, 0];
    const DIAGNOSTICS_LOST: u16 = 9009;
    const ID: &str = "SELECT LAST_INSERT_ID()";
    let server = Mysqld::start().await;
    let router = TestRouter::start(&server, |config| config.pool.connections = 2);
    let port = router.handle.local_address().port();
    let mut client = RawClient::login(port, NEW, "caching_sha2_password");
    let mut other = RawClient::login(port, NEW, "caching_sha2_password");
    let insert = "INSERT INTO product (name) VALUES ('a')";
    for last in [2, 4] {
        client.query(insert);
        client.command(CommandByte::SET_OPTION, SEVERAL_ON, Answer::Rows);
        client.query(insert);
        client.command(CommandByte::SET_OPTION, SEVERAL_OFF, Answer::Rows);
        if last == 4 {
            // The other session takes the older of the two connections.
            assert_eq!(value(&mut other, NEW, ID).as_deref(), Some("0"));
        }
        let rows = client.query("SELECT ROW_COUNT()").0;
        assert_eq!(rows.error, Some(DIAGNOSTICS_LOST));
        let id = value(&mut client, NEW, ID);
        assert_eq!(id, Some(last.to_string()));
    }
}
