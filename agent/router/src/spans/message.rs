//! Encodes spans for OTLP, with the names from OpenTelemetry's semantic conventions for MySQL clients.
//!
//! It never includes a statement's literals, nor an error message, which may quote one.

use std::time::{Duration, SystemTime};

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span as Sent, Status};
use opentelemetry_semantic_conventions::SCHEMA_URL;
use opentelemetry_semantic_conventions::attribute as name;
use vt_sql::summarize;

use super::{Problem, Span};

const SYSTEM: &str = "mysql";
const SERVICE: &str = "vitrail-router";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Vitrail's own attribute names, for facts that OpenTelemetry's conventions do not cover.
const ROLE: &str = "vitrail.server.role";
const CONNECTION: &str = "vitrail.server.connection_id";
const ATTEMPTS: &str = "vitrail.attempts";
const WAITED_FOR_PRIMARY: &str = "vitrail.wait.primary_us";
const WAITED_FOR_CONNECTION: &str = "vitrail.wait.connection_us";

/// OTLP span flags: the trace is sampled, and the parent span is known to be in another process.
const SAMPLED: u32 = 1;
const KNOWS_REMOTE: u32 = 0x100;
const IS_REMOTE: u32 = 0x200;

pub fn request(instance: &str, spans: &[Span]) -> ExportTraceServiceRequest {
    let resource = Resource {
        attributes: vec![
            text(name::SERVICE_NAME, SERVICE),
            text(name::SERVICE_VERSION, VERSION),
            text(name::SERVICE_INSTANCE_ID, instance),
        ],
        ..Resource::default()
    };
    let scope = InstrumentationScope {
        name: SERVICE.to_owned(),
        version: VERSION.to_owned(),
        ..InstrumentationScope::default()
    };
    ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans {
            resource: Some(resource),
            scope_spans: vec![ScopeSpans {
                scope: Some(scope),
                spans: spans.iter().map(sent).collect(),
                schema_url: SCHEMA_URL.to_owned(),
            }],
            schema_url: SCHEMA_URL.to_owned(),
        }],
    }
}

fn sent(span: &Span) -> Sent {
    let summary = summarize(&span.text, &span.lex);
    let summary = String::from_utf8_lossy(&summary).into_owned();
    let remote = span.parent.map_or(0, |_| IS_REMOTE);
    Sent {
        trace_id: span.own.trace_id.to_vec(),
        span_id: span.own.span_id.to_vec(),
        parent_span_id: span.parent.map(Vec::from).unwrap_or_default(),
        flags: SAMPLED | KNOWS_REMOTE | remote,
        name: if summary.is_empty() {
            SYSTEM.to_owned()
        } else {
            summary.clone()
        },
        kind: SpanKind::Client.into(),
        start_time_unix_nano: nanoseconds(span.begun),
        end_time_unix_nano: nanoseconds(span.begun + span.elapsed),
        attributes: attributes(span, &summary),
        status: span.problem.map(|_| Status {
            message: String::new(),
            code: StatusCode::Error.into(),
        }),
        ..Sent::default()
    }
}

fn attributes(span: &Span, summary: &str) -> Vec<KeyValue> {
    let held = span.held();
    let mut attributes = vec![
        text(name::DB_SYSTEM_NAME, SYSTEM),
        number(WAITED_FOR_PRIMARY, microseconds(held)),
        number(WAITED_FOR_CONNECTION, microseconds(span.waited - held)),
        number(ATTEMPTS, span.attempts.into()),
    ];
    let query = String::from_utf8_lossy(&span.text);
    for (name, value) in [
        (name::DB_NAMESPACE, span.database.as_str()),
        (name::DB_QUERY_TEXT, &query),
        (name::DB_QUERY_SUMMARY, summary),
        (name::DB_OPERATION_NAME, span.operation.unwrap_or_default()),
    ] {
        if !value.is_empty() {
            attributes.push(text(name, value));
        }
    }
    if let Some(server) = &span.server {
        attributes.extend([
            text(name::SERVER_ADDRESS, &server.endpoint.host),
            number(name::SERVER_PORT, server.endpoint.port.into()),
            text(ROLE, server.role),
            number(CONNECTION, server.connection.into()),
        ]);
    }
    match span.problem {
        None => {}
        Some(Problem::Server(code)) => attributes.extend([
            text(name::DB_RESPONSE_STATUS_CODE, &code.to_string()),
            text(name::ERROR_TYPE, &code.to_string()),
        ]),
        Some(Problem::Router(code)) => attributes.push(text(name::ERROR_TYPE, &code.to_string())),
        Some(Problem::ClientGone) => attributes.push(text(name::ERROR_TYPE, "client_gone")),
    }
    attributes
}

fn text(name: &str, value: &str) -> KeyValue {
    attribute(name, Value::StringValue(value.to_owned()))
}

fn number(name: &str, value: i64) -> KeyValue {
    attribute(name, Value::IntValue(value))
}

fn attribute(name: &str, value: Value) -> KeyValue {
    KeyValue {
        key: name.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}

fn nanoseconds(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_nanos()).unwrap_or(u64::MAX)
}

fn microseconds(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}
