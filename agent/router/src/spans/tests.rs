//! Tests of what is sent to collectors, and of spans that no collector accepts.

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use prometheus_client::encoding::text::encode;

use super::*;

const OWN: &[u8] = b"00-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-01";

fn span() -> Span {
    Span::new(TraceParent::parse(OWN).unwrap(), None)
}

fn sent(span: Span) -> (String, Vec<(String, String)>, bool) {
    let mut request = message::request("zone1-100", &[span]);
    let spans = &mut request.resource_spans[0].scope_spans[0].spans;
    let span = spans.pop().unwrap();
    let shown = |value: Value| match value {
        Value::StringValue(text) => text,
        Value::IntValue(number) => number.to_string(),
        other => panic!("{other:?}"),
    };
    let attributes = span.attributes.into_iter().map(|it| {
        let value = it.value.and_then(|value| value.value).unwrap();
        (it.key, shown(value))
    });
    (span.name, attributes.collect(), span.status.is_some())
}

#[test]
fn a_span_has_the_attributes_of_the_opentelemetry_conventions() {
    let server = Server {
        endpoint: Endpoint {
            host: "h1".to_owned(),
            port: 15206,
        },
        role: "primary",
        connection: 7,
    };
    let whole = Span {
        text: b"SELECT c FROM product WHERE id=?".to_vec(),
        database: "shop".to_owned(),
        server: Some(server),
        attempts: 1,
        waited: Duration::from_millis(3),
        problem: Some(Problem::Server(1062)),
        ..span()
    };
    whole.hold(Duration::from_millis(2));
    let (name, attributes, is_error) = sent(whole);
    assert_eq!((name.as_str(), is_error), ("SELECT product", true));
    for expected in [
        ("db.system.name", "mysql"),
        ("db.namespace", "shop"),
        ("db.query.text", "SELECT c FROM product WHERE id=?"),
        ("db.query.summary", "SELECT product"),
        ("db.response.status_code", "1062"),
        ("error.type", "1062"),
        ("server.address", "h1"),
        ("server.port", "15206"),
        ("vitrail.server.role", "primary"),
        ("vitrail.server.connection_id", "7"),
        ("vitrail.wait.primary_us", "2000"),
        ("vitrail.wait.connection_us", "1000"),
    ] {
        let (name, value) = expected;
        assert!(
            attributes.contains(&(name.to_owned(), value.to_owned())),
            "{expected:?}: {attributes:?}"
        );
    }
    let (name, attributes, is_error) = sent(span());
    assert_eq!((name.as_str(), is_error), ("mysql", false));
    let is_known =
        |(name, _): &(String, String)| name.starts_with("server.") || name == "error.type";
    assert!(!attributes.iter().any(is_known), "{attributes:?}");
}

/// A listener that accepts connections and never responds.
async fn silent() -> (tokio::net::TcpListener, Endpoint) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let host = "127.0.0.1".to_owned();
    (listener, Endpoint { host, port })
}

#[tokio::test]
#[ignore = "make long SUITE=servers"]
async fn undelivered_spans_are_counted_as_lost_and_do_not_delay_shutdown() {
    let (_listener, collector) = silent().await;
    let mut registry = Registry::default();
    let (outlet, delivery) = open(&collector, "test".to_owned(), &mut registry).unwrap();
    for _ in 0..QUEUE_LENGTH_MAX + 10 {
        outlet.put(span());
    }
    let lost = || {
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        let line = text
            .lines()
            .find_map(|line| line.strip_prefix("spans_lost_total "));
        line.unwrap().parse::<usize>().unwrap()
    };
    assert_eq!(lost(), 10);
    let cancel = CancellationToken::new();
    let running = tokio::spawn(delivery.run(cancel.clone()));
    tokio::task::yield_now().await;
    cancel.cancel();
    let since = Instant::now();
    running.await.unwrap();
    assert!(since.elapsed() < 2 * LAST_TIME_MAX);
    assert_eq!(lost(), QUEUE_LENGTH_MAX + 10);
}
