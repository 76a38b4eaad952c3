//! Query attributes reach the server with the statement that they belong to, and with no other.

use mysql_async::prelude::Queryable;
use vt_wire::attributes;
use vt_wire::command::CommandByte;
use vt_wire::error_code;
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Answer;

use crate::raw::{NEWEST, RawClient};
use crate::server::{KeptUser, Mysqld, TestRouter};

const ASKED: &str = "SELECT mysql_query_attribute_string('trace')";

/// The protocol's type code for a string.
const VAR_STRING: [u8; 2] = [0xFD, 0];

fn named(name: &str) -> Vec<u8> {
    [&VAR_STRING[..], &[name.len() as u8], name.as_bytes()].concat()
}

fn text(value: &str) -> Vec<u8> {
    [&[value.len() as u8], value.as_bytes()].concat()
}

/// Starts a router and a client, and installs the server component that returns query attributes.
async fn ask_for_attributes(server: &Mysqld) -> (TestRouter, RawClient) {
    let mut admin = server.admin().await;
    admin
        .query_drop("INSTALL COMPONENT 'file://component_query_attributes'")
        .await
        .unwrap();
    let router = TestRouter::start(server, |_| {});
    let port = router.handle.local_address().port();
    let client = RawClient::login(port, NEWEST, "caching_sha2_password");
    (router, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn query_attributes_reach_the_server() {
    let server = Mysqld::start().await;
    let (_router, mut client) = ask_for_attributes(&server).await;
    for trace in ["a", "00-b7ad6b7169203331-01"] {
        let attributes = [&[1, 1, 0, 1][..], &named("trace"), &text(trace)].concat();
        let payload = [&attributes, ASKED.as_bytes()].concat();
        let (_, wire) = client.command(CommandByte::QUERY, &payload, Answer::Results);
        let result = TextResult::parse(&wire, NEWEST).unwrap();
        assert_eq!(result.rows, [[Some(trace.as_bytes().to_vec())]]);
        // The next statement has no attributes.
        let (_, wire) = client.query(ASKED);
        assert_eq!(TextResult::parse(&wire, NEWEST).unwrap().rows, [[None]]);
        // A setting makes the router send a statement of its own on another connection.
        assert_eq!(client.query("SET time_zone = '+02:00'").0.error, None);
    }
}

/// Executes with an attribute after the parameter, then again without types, on a server that never got them.
#[tokio::test(flavor = "multi_thread")]
async fn attributes_of_prepared_statements_reach_the_server() {
    let mut server = Mysqld::start().await;
    let (_router, mut client) = ask_for_attributes(&server).await;
    let sql = b"SELECT CONCAT(?, mysql_query_attribute_string('trace'))";
    let (_, wire) = client.command(CommandByte::STMT_PREPARE, sql, Answer::Prepare);
    let id = wire[5..9].to_vec();
    let head = [&id[..], &[8, 1, 0, 0, 0], &[2, 0]].concat();
    let types = [named(""), named("trace")].concat();
    let values = [text("left-"), text("right")].concat();
    for is_first in [true, false] {
        let (has_types, types) = if is_first {
            ([1], &types[..])
        } else {
            ([0], &[][..])
        };
        let execute = [&head[..], &has_types, types, &values].concat();
        let (summary, wire) = client.command(CommandByte::STMT_EXECUTE, &execute, Answer::Results);
        assert_eq!(summary.error, None);
        let expected = b"\x0aleft-right";
        assert!(
            wire.windows(expected.len()).any(|part| part == expected),
            "{wire:?}"
        );
        if is_first {
            server.kill();
            server.restart().await;
        }
    }
}

/// Tries attributes of all types and flags, with values of every possible length. The router must find the same SQL as
/// the server runs, unless the server refuses the packet.
#[tokio::test(flavor = "multi_thread")]
async fn the_router_and_the_server_find_the_same_sql_after_attributes() {
    const TEXT: &[u8] = b"SELECT 4711";
    const VALUES: [&[u8]; 8] = [
        b"",
        &[7],
        &[7; 2],
        &[7; 4],
        &[7; 8],
        b"\0",
        b"\x01a",
        b"\xfc\x01\0a",
    ];
    let server = Mysqld::start().await;
    server.admit_app().await;
    let mut client = RawClient::login(server.port, NEWEST, "caching_sha2_password");
    let mut count = 0;
    for kind in 0..=u8::MAX {
        for (flags, value) in [0, 0x80, 1, 0x40]
            .map(|flags| VALUES.map(|it| (flags, it)))
            .concat()
        {
            let arguments = [&[1, 1, 0, 1, kind, flags, 0], value, TEXT].concat();
            let (summary, _) = client.command(CommandByte::QUERY, &arguments, Answer::Results);
            let Ok(read) = attributes::skip(&arguments) else {
                continue;
            };
            let is_same = match summary.error {
                None => read == TEXT,
                Some(error_code::MALFORMED_PACKET) => true,
                // The server found SQL other than `TEXT`, which is invalid. The router must not find `TEXT` either.
                Some(_) => read != TEXT,
            };
            assert!(is_same, "{kind:#x} {flags:#x} {value:?}");
            count += u32::from(summary.error.is_none());
        }
    }
    assert!(count > 100, "{count}");
}

/// Sends attributes whose length a naive parser reads differently from the server, which would then run unchecked SQL.
#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_attribute_cannot_hide_sql_from_the_router() {
    const HIDDEN: &str = "SELECT c FROM stock.t";
    let server = Mysqld::start().await;
    let mut admin = server.admin().await;
    for sql in [
        "CREATE DATABASE stock",
        "CREATE TABLE stock.t (c VARCHAR(20))",
        "INSERT INTO stock.t VALUES ('hidden')",
    ] {
        admin.query_drop(sql).await.unwrap();
    }
    let router = TestRouter::start(&server, |_| {});
    router
        .keep(&[KeptUser::new("app", &[("shop", "read")])])
        .await;
    let port = router.handle.local_address().port();
    // The length is sent in two bytes, although MySQL reads only one length byte for a date.
    let padded = format!("\u{0}{HIDDEN} -- {}DO 1", " ".repeat(246 - HIDDEN.len()));
    for (kind, value) in [
        // The types YEAR, INT24, NULL, and TINY with an invalid flag byte.
        (0x000D_u16, format!("\x08xDO 1-- {HIDDEN}").into_bytes()),
        (0x0009, format!("\x0AxxxDO 1-- {HIDDEN}").into_bytes()),
        (0x0006, format!("\x0ADO 1   -- {HIDDEN}").into_bytes()),
        (0x0101, format!("\x07DO 1-- {HIDDEN}").into_bytes()),
        (0x000C, [&[0xFC, 0], padded.as_bytes()].concat()),
    ] {
        let mut client = RawClient::login(port, NEWEST, "caching_sha2_password");
        let [low, high] = kind.to_le_bytes();
        let arguments = [&[1, 1, 0, 1, low, high, 0][..], &value].concat();
        let (summary, wire) = client.command(CommandByte::QUERY, &arguments, Answer::Results);
        let is_told = wire.windows(6).any(|part| part == b"hidden");
        assert!(summary.error.is_some() && !is_told, "{kind:#x}");
    }
}
