//! Traced statements: the spans that the collector receives, and the trace context that the server receives.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use prometheus_client::registry::Registry;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use vt_proto::routing::ServingState;
use vt_proto::topology::Endpoint;
use vt_router::Tracing;
use vt_router::spans;
use vt_wire::command::CommandByte;
use vt_wire::scanner::Answer;

use crate::raw::{NEWEST, RawClient};
use crate::server::{Mysqld, TestRouter, code, snapshot};

/// How long to wait for a span. Normally it arrives within a second or two.
const SPAN_TIME_MAX: Duration = Duration::from_secs(30);
const HELD_TIME: Duration = Duration::from_millis(200);

/// A mock collector that receives spans.
struct Receiver {
    spans: mpsc::UnboundedSender<Span>,
}

#[tonic::async_trait]
impl TraceService for Receiver {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let resources = request.into_inner().resource_spans.into_iter();
        let scopes = resources.flat_map(|resource| resource.scope_spans);
        for span in scopes.flat_map(|scope| scope.spans) {
            self.spans.send(span).unwrap();
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

struct Traced {
    server: Mysqld,
    router: TestRouter,
    admin: Conn,
    spans: mpsc::UnboundedReceiver<Span>,
}

impl Traced {
    /// Starts a server with the general log on, and a router that traces.
    async fn start(one_of: u32) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let collector = Endpoint {
            host: "127.0.0.1".to_owned(),
            port: listener.local_addr().unwrap().port(),
        };
        let (sender, spans) = mpsc::unbounded_channel();
        let service = TraceServiceServer::new(Receiver { spans: sender });
        let serving = tonic::transport::Server::builder().add_service(service);
        tokio::spawn(serving.serve_with_incoming(TcpListenerStream::new(listener)));
        let opened = spans::open(&collector, "test".to_owned(), &mut Registry::default());
        let (outlet, delivery) = opened.unwrap();
        tokio::spawn(delivery.run(CancellationToken::new()));

        let server = Mysqld::start().await;
        let mut admin = server.admin().await;
        for sql in [
            "SET GLOBAL log_output = 'TABLE'",
            "SET GLOBAL general_log = 1",
        ] {
            admin.query_drop(sql).await.unwrap();
        }
        let router = TestRouter::start(&server, |config| {
            config.tracing = Some(Tracing {
                outlet,
                one_of: NonZeroU32::new(one_of),
                tells_server: true,
            });
        });
        Self {
            server,
            router,
            admin,
            spans,
        }
    }

    async fn span(&mut self) -> Span {
        let span = timeout(SPAN_TIME_MAX, self.spans.recv()).await;
        span.unwrap().unwrap()
    }

    /// The statements containing `part` that the server got from the router.
    async fn texts(&mut self, part: &str) -> Vec<String> {
        let sql = "SELECT CONVERT(argument USING utf8mb4) FROM mysql.general_log \
                   WHERE user_host LIKE 'router%' AND LOCATE(?, argument) > 0 ORDER BY event_time";
        self.admin.exec(sql, (part,)).await.unwrap()
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The `traceparent` value that the server should get for a span.
fn traceparent(span: &Span) -> String {
    format!("00-{}-{}-01", hex(&span.trace_id), hex(&span.span_id))
}

fn attributes(span: &Span) -> BTreeMap<&str, String> {
    let shown = |value: &Value| match value {
        Value::StringValue(text) => text.clone(),
        Value::IntValue(number) => number.to_string(),
        other => panic!("{other:?}"),
    };
    let attributes = span.attributes.iter().map(|it| {
        let value = it.value.as_ref().and_then(|value| value.value.as_ref());
        (it.key.as_str(), shown(value.unwrap()))
    });
    attributes.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_traced_statement_has_a_span_and_a_traceparent_on_the_server() {
    let mut traced = Traced::start(1).await;
    let mut client = traced.router.connect().await;
    let sql = "SELECT name FROM product WHERE id = 4711";
    client.query_drop(sql).await.unwrap();
    let span = loop {
        let span = traced.span().await;
        if span.name == "SELECT product" {
            break span;
        }
    };
    assert!(span.parent_span_id.is_empty() && span.end_time_unix_nano > span.start_time_unix_nano);
    let told = attributes(&span);
    assert_eq!(told["db.query.text"], "SELECT name FROM product WHERE id=?");
    assert_eq!(told["server.port"], traced.server.port.to_string());
    assert_eq!(told["vitrail.server.role"], "primary");
    let expected = format!("/*traceparent='{}'*/{sql}", traceparent(&span));
    assert_eq!(traced.texts("4711").await, [expected]);

    assert_eq!(code(client.query_drop("SELECT 1 FROM nowhere").await), 1146);
    let failed = traced.span().await;
    assert_eq!(attributes(&failed)["db.response.status_code"], "1146");

    // A stored procedure's body gets no trace comment, and an empty query is still an error.
    client
        .query_drop("CREATE PROCEDURE one() SELECT 1")
        .await
        .unwrap();
    let kept =
        "SELECT routine_definition FROM information_schema.routines WHERE routine_name = 'one'";
    let kept: Option<String> = traced.admin.query_first(kept).await.unwrap();
    assert_eq!(kept.as_deref(), Some("SELECT 1"));
    assert_eq!(code(client.query_drop("").await), 1065);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_span_records_the_time_spent_waiting_for_the_primary() {
    let mut traced = Traced::start(1).await;
    let mut client = traced.router.connect().await;
    let endpoint = Some(traced.server.endpoint());
    let moving = snapshot(2, 1, ServingState::Moving, endpoint.clone(), &[]);
    assert!(traced.router.topology.publish(moving));
    let held = tokio::spawn(async move { client.query_drop("DELETE FROM product").await });
    tokio::time::sleep(HELD_TIME).await;
    let serving = snapshot(3, 2, ServingState::Serving, endpoint, &[]);
    assert!(traced.router.topology.publish(serving));
    held.await.unwrap().unwrap();
    let span = loop {
        let span = traced.span().await;
        if span.name == "DELETE product" {
            break span;
        }
    };
    let told = attributes(&span);
    let waited = |what: &str| Duration::from_micros(told[what].parse().unwrap());
    // Expect only half of the outage as waiting time, because the statement was sent after the outage began.
    assert!(
        waited("vitrail.wait.primary_us") > HELD_TIME / 2,
        "{told:?}"
    );
    assert!(waited("vitrail.wait.connection_us") > Duration::ZERO);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clients_traceparent_becomes_the_parent_of_its_spans() {
    const SAMPLED: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let mut traced = Traced::start(0).await;
    let port = traced.router.handle.local_address().port();
    let mut client = RawClient::login(port, NEWEST, "caching_sha2_password");
    client.query("USE shop");
    client.query("SELECT 1");
    let passed_over = SAMPLED.replace("-01", "-00");
    client.query(&format!("SELECT 2 /*traceparent='{passed_over}'*/"));
    client.query(&format!(
        "SELECT 4711 /*route='%2F',traceparent='{SAMPLED}'*/"
    ));
    let belongs = |span: &Span| {
        assert_eq!(hex(&span.trace_id), SAMPLED[3..35]);
        assert_eq!(hex(&span.parent_span_id), SAMPLED[36..52]);
    };
    // The first two statements have no span.
    let span = traced.span().await;
    belongs(&span);
    let expected = format!(
        "SELECT 4711 /*route='%2F',traceparent='{}'*/",
        traceparent(&span)
    );
    assert_eq!(traced.texts("4711").await, [expected]);

    // A prepared statement's SQL is sent unchanged. Its first execution joins the trace named in its comment; later
    // executions join a trace only through a `traceparent` query attribute.
    let text = format!("SELECT ?, 4712 /*traceparent='{SAMPLED}'*/");
    let (_, wire) = client.command(CommandByte::STMT_PREPARE, text.as_bytes(), Answer::Prepare);
    let id = wire[5..9].to_vec();
    let plain = [&id[..], b"\x08\x01\0\0\0\x01\0\x01\x01\0\0\x07"].concat();
    let named = b"\x08\x01\0\0\0\x02\0\x01\x01\0\0\xfe\0\x0btraceparent\x07\x37";
    let named = [&id[..], named, SAMPLED.as_bytes()].concat();
    for execute in [&plain, &plain, &named] {
        let (summary, _) = client.command(CommandByte::STMT_EXECUTE, execute, Answer::Results);
        assert_eq!((summary.error, summary.rows), (None, 1));
    }
    for operation in ["PREPARE", "EXECUTE", "EXECUTE"] {
        let span = traced.span().await;
        belongs(&span);
        assert_eq!(attributes(&span)["db.operation.name"], operation);
    }
    // A server prepares a statement again once it has seen the parameter types, so ignore duplicates.
    let mut prepared = traced.texts("?, 4712").await;
    prepared.dedup();
    assert_eq!(prepared, [text]);
    // The second execution had no span, and nothing else came.
    assert!(traced.spans.try_recv().is_err());
}
