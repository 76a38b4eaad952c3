//! Tests of commands with and without a client's trace context, before and after it is rewritten for the server.

use prometheus_client::registry::Registry;
use vt_proto::topology::Endpoint;
use vt_sql::{Kind, classify};
use vt_wire::command::encode_query;
use vt_wire::packet::{PAYLOAD_LENGTH_MAX, join_payload, put_packet, whole};
use vt_wire::reader::put_lenenc_bytes;

use super::*;

const CLIENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
const OTHER: &str = "00-11111111111111111111111111111111-2222222222222222-01";
const OWN: &str = "00-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-01";
const ATTRIBUTES: Capabilities = Capabilities::QUERY_ATTRIBUTES;

fn parent(text: &str) -> TraceParent {
    TraceParent::parse(text.as_bytes()).unwrap()
}

fn wire(payload: &[u8]) -> Vec<u8> {
    let mut wire = Vec::new();
    put_packet(&mut wire, 0, payload);
    wire
}

/// Returns the client's trace context in a COM_QUERY, and the payload rewritten with the router's context `OWN`.
fn told(payload: &[u8], text_length: usize, capabilities: Capabilities) -> (Named, Vec<u8>) {
    let mut wire = wire(payload);
    let text = wire.len() - text_length;
    let named = Named::by_query(&wire, text, &LexOptions::default(), capabilities);
    named.replace(&mut wire, &parent(OWN));
    named.add_comment(&mut wire, text, &parent(OWN));
    assert!(whole(&wire, usize::MAX).unwrap().unwrap().is_single());
    (named, join_payload(&wire))
}

#[test]
fn the_server_gets_the_trace_context_exactly_once() {
    let long = "x".repeat(COMMAND_LENGTH_MAX);
    for (sql, parent_of, expected) in [
        ("SELECT 1", None, "/*traceparent='OWN'*/SELECT 1"),
        (
            "SELECT 1 -- one",
            None,
            "/*traceparent='OWN'*/SELECT 1 -- one",
        ),
        (
            "SELECT 1; SELECT 2;",
            None,
            "/*traceparent='OWN'*/SELECT 1; SELECT 2;",
        ),
        (
            "SELECT 1 /*a='b',traceparent='CLIENT'*/",
            Some(CLIENT),
            "SELECT 1 /*a='b',traceparent='OWN'*/",
        ),
        // Empty statements get no trace comment, which would hide their error.
        ("", None, ""),
        (" ; SELECT 1", None, " ; SELECT 1"),
        (
            &format!("SELECT '{long}'"),
            None,
            &format!("SELECT '{long}'"),
        ),
    ] {
        let sql = sql.replace("CLIENT", CLIENT);
        for capabilities in [Capabilities::NONE, ATTRIBUTES] {
            let payload = encode_query(sql.as_bytes(), capabilities);
            let (named, payload) = told(&payload, sql.len(), capabilities);
            assert_eq!(named.parent(), parent_of.map(parent));
            let expected = expected.replace("OWN", OWN);
            assert!(
                payload == encode_query(expected.as_bytes(), capabilities),
                "{sql}"
            );
        }
    }
}

/// Bytes that overflow the packet would be read as the next packet, with content that the client controls.
#[test]
fn a_trace_comment_is_not_added_if_the_packet_would_overflow() {
    let sql = b"SELECT 1";
    let mut payload = b"\x03\x01\x01\x00\x01\xfe\x00\x01a".to_vec();
    put_lenenc_bytes(&mut payload, &vec![b'x'; PAYLOAD_LENGTH_MAX - 40]);
    payload.extend_from_slice(sql);
    let (_, told) = told(&payload, sql.len(), ATTRIBUTES);
    assert!(told == payload);
}

#[test]
fn the_traceparent_attribute_takes_precedence_over_a_comment() {
    let attribute = |value: &str| {
        let head = b"\x03\x01\x01\x00\x01\xfe\x00\x0btraceparent";
        [&head[..], &[value.len() as u8], value.as_bytes()].concat()
    };
    let sql = format!("SELECT 1 /*traceparent='{OTHER}'*/");
    let payload = [&attribute(CLIENT), sql.as_bytes()].concat();
    let (named, payload) = told(&payload, sql.len(), ATTRIBUTES);
    assert_eq!(named.parent(), Some(parent(CLIENT)));
    let expected = sql.replace(OTHER, OWN);
    assert_eq!(payload, [&attribute(OWN), expected.as_bytes()].concat());

    // An unsampled context is left unchanged, because it is not known to be in a comment.
    let sql = format!("SELECT 1 /*traceparent='{}0'*/", &OTHER[..54]);
    let payload = [&attribute(CLIENT), sql.as_bytes()].concat();
    let (_, payload) = told(&payload, sql.len(), ATTRIBUTES);
    assert_eq!(payload, [&attribute(OWN), sql.as_bytes()].concat());
}

#[test]
fn the_trace_context_of_an_execute_is_read_from_its_attribute() {
    let types = b"\x03\0\0\xfe\0\x0btraceparent";
    let execute = |has_types: bool, value: &str| {
        let types: &[u8] = if has_types { types } else { b"" };
        let head: &[u8] = b"\x17\x05\0\0\0\0\x01\0\0\0\x02\0";
        let values = [b"\x07\0\0\0\x37", value.as_bytes()].concat();
        wire(&[head, &[u8::from(has_types)], types, &values].concat())
    };
    for has_types in [true, false] {
        let mut wire = execute(has_types, CLIENT);
        let named = Named::by_execution(&wire, 1, types, ATTRIBUTES);
        assert_eq!(named.parent(), Some(parent(CLIENT)));
        named.replace(&mut wire, &parent(OWN));
        assert_eq!(wire, execute(has_types, OWN));
        // With two parameters, both values belong to the statement, and neither is an attribute.
        assert_eq!(
            Named::by_execution(&wire, 2, types, ATTRIBUTES),
            Named::default()
        );
    }
}

/// The router classifies the client's text, while the server runs the text with the comment.
#[test]
fn a_leading_trace_comment_does_not_change_the_classification() {
    let options = LexOptions::default();
    for sql in [
        "SELECT * FROM shop.product",
        "/*!50000 SELECT */ 1",
        "SELECT /*+ MAX_EXECUTION_TIME(10) */ 1",
        "-- a comment\nBEGIN",
        "/* open",
        "# nothing",
        "(SELECT 1) UNION (SELECT 2); COMMIT",
    ] {
        let commented = format!("/*traceparent='{OWN}'*/{sql}");
        let (before, after) = (
            classify(sql.as_bytes(), &options),
            classify(commented.as_bytes(), &options),
        );
        assert_eq!(
            (before.traits, before.schemas.len()),
            (after.traits, after.schemas.len())
        );
        assert_eq!(before.kind == Kind::Empty, after.kind == Kind::Empty);
        assert_eq!(before.rest.is_some(), after.rest.is_some());
        let key = |sql: &str| {
            let mut key = Vec::new();
            vt_sql::append_key(sql.as_bytes(), &options, &mut key);
            key
        };
        assert_eq!(key(sql), key(&commented));
    }
}

fn sampler(one_of: Option<u32>) -> Sampler {
    let collector = Endpoint {
        host: "127.0.0.1".to_owned(),
        port: 1,
    };
    let opened = crate::spans::open(&collector, String::new(), &mut Registry::default());
    let (outlet, _) = opened.unwrap();
    Sampler::new(Tracing {
        outlet,
        one_of: one_of.and_then(NonZeroU32::new),
        tells_server: false,
    })
}

#[tokio::test]
async fn a_clients_sampled_flag_overrides_the_routers_sampling() {
    for one_of in [None, Some(1)] {
        let sampler = sampler(one_of);
        let sampled = parent(CLIENT);
        let span = sampler.begin(Some(sampled)).unwrap();
        assert_eq!(span.own.trace_id, sampled.trace_id);
        assert_ne!(span.own.span_id, sampled.span_id);
        assert_eq!(span.parent, Some(sampled.span_id));
        let passed_over = TraceParent {
            is_sampled: false,
            ..sampled
        };
        assert!(sampler.begin(Some(passed_over)).is_none());
        assert_eq!(sampler.begin(None).is_some(), one_of.is_some());
    }
}

#[tokio::test]
async fn one_in_n_statements_starts_a_trace_at_random_positions() {
    let sampler = sampler(Some(10));
    let mut places = [0; 10];
    for index in 0..100_000 {
        if let Some(span) = sampler.begin(None) {
            assert_eq!(span.parent, None);
            places[index % 10] += 1;
        }
    }
    let sum: usize = places.iter().sum();
    assert!((9_000..11_000).contains(&sum), "{places:?}");
    assert!(places.iter().all(|count| *count > 500), "{places:?}");
}
