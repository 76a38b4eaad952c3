//! Serves /metrics, /healthz, /readyz, /router-ready, /throttle and a status page. All are read-only.

use std::{fmt::Write, net::SocketAddr, sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{Path, State},
    http::{StatusCode, header},
    response::{Html, IntoResponse},
    routing::get,
};
use prometheus_client::registry::Registry;
use tokio::{net::TcpListener, sync::watch};
use tokio_util::sync::CancellationToken;
use vt_proto::{
    report::{MysqldState, Report},
    routing::{RoutingSnapshot, Writers},
};
use vt_tls::listen::{Incoming, Limits};

use crate::{metrics, mysqld::server_metrics::ServerMetrics, uplink::report::Outgoing};

/// HTTP limits, enough for Prometheus, a load balancer and a few people. The other ports allow as many handshakes.
pub const LIMITS: Limits = Limits {
    connections: 256,
    connections_per_address: 256,
    handshakes: 64,
    handshakes_per_address: 32,
    handshake_time: Duration::from_secs(5),
};

/// Shown instead of error details: the status page has no login, and a MySQL error may quote a row or a user.
const DETAILS: &str = "see `vtctl tablet show`";

/// The data sources of the HTTP pages.
pub struct Pages {
    pub registry: Arc<Registry>,
    /// `None` if the agent is only a router.
    pub mysqld: Option<ServerMetrics>,
    /// `None` if the agent is only a router.
    pub reports: Option<watch::Receiver<Option<Arc<Outgoing>>>>,
    /// Whether the agent is connected to the coordinators' leader.
    pub coordinator: watch::Receiver<bool>,
    /// Returns the current routing snapshot, or `None` if there is no router.
    pub routing: Box<dyn Fn() -> Option<Arc<RoutingSnapshot>> + Send + Sync>,
    /// The router's cell.
    pub cell: Option<vt_proto::ids::CellName>,
}

/// Binds the HTTP port, so that an unavailable port is reported immediately.
pub async fn bind(listen: SocketAddr) -> anyhow::Result<TcpListener> {
    TcpListener::bind(listen).await.map_err(|error| {
        anyhow::anyhow!("http_listen: cannot bind {listen}: {error}; choose another address")
    })
}

/// Serves HTTP requests until cancelled.
pub async fn serve(listener: Incoming, pages: Pages, cancel: CancellationToken) {
    let app = Router::new()
        .route("/", get(status_page))
        .route("/metrics", get(metrics_page))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/router-ready", get(router_ready))
        .route("/throttle/{keyspace}", get(throttle))
        .with_state(Arc::new(pages));
    let serving =
        axum::serve(listener, app).with_graceful_shutdown(async move { cancel.cancelled().await });
    if let Err(error) = serving.await {
        tracing::error!(%error, "the HTTP server for status pages and metrics stopped");
    }
}

async fn metrics_page(State(pages): State<Arc<Pages>>) -> impl IntoResponse {
    if let Some(mysqld) = &pages.mysqld {
        mysqld.refresh().await;
    }
    (
        [(header::CONTENT_TYPE, metrics::CONTENT_TYPE)],
        metrics::text(&pages.registry),
    )
}

/// Pages are served once everything has started. The agent is ready then if its mysqld, if it has one, is running.
async fn ready(State(pages): State<Arc<Pages>>) -> (StatusCode, String) {
    let report = newest(&pages);
    if report.is_none_or(|report| report.mysqld == MysqldState::Running) {
        (StatusCode::OK, "ready\n".to_owned())
    } else {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "mysqld does not answer\n".to_owned(),
        )
    }
}

/// For load balancers. It is not part of `/readyz`, for which the playbooks wait in a drained cell too.
async fn router_ready(State(pages): State<Arc<Pages>>) -> (StatusCode, &'static str) {
    let Some(snapshot) = (pages.routing)() else {
        return (StatusCode::NOT_FOUND, "this agent has no router\n");
    };
    let policy = pages.cell.as_ref().and_then(|it| snapshot.cell_policy(it));
    if policy.is_some_and(|it| it.is_drained) {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "this router's cell is drained\n",
        )
    } else {
        (StatusCode::OK, "ready\n")
    }
}

/// For batch jobs that ask before each chunk.
async fn throttle(
    State(pages): State<Arc<Pages>>,
    Path(name): Path<String>,
) -> (StatusCode, String) {
    let Some(snapshot) = (pages.routing)() else {
        return (
            StatusCode::NOT_FOUND,
            "this agent has no router: ask another\n".to_owned(),
        );
    };
    let reason = match snapshot.keyspace(&name) {
        None => {
            return (
                StatusCode::NOT_FOUND,
                "there is no such keyspace\n".to_owned(),
            );
        }
        Some(_) if !*pages.coordinator.borrow() => {
            Some("no coordinator answers, so the lag is not known".to_owned())
        }
        Some(keyspace) => snapshot.reason_to_throttle(keyspace, Writers::BatchJobs),
    };
    match reason {
        Some(reason) => (StatusCode::TOO_MANY_REQUESTS, reason + "\n"),
        None => (StatusCode::OK, "ok\n".to_owned()),
    }
}

fn newest(pages: &Pages) -> Option<Report> {
    let reports = pages.reports.as_ref()?;
    let newest = reports.borrow().clone()?;
    Some(newest.report.clone())
}

async fn status_page(State(pages): State<Arc<Pages>>) -> Html<String> {
    let mut rows = Vec::new();
    let coordinator = if *pages.coordinator.borrow() {
        "connected"
    } else {
        "not reachable; the agent continues with its last known state"
    };
    rows.push(("coordinator", coordinator.to_owned()));
    if let Some(report) = newest(&pages) {
        rows.extend(report_rows(&report));
    }
    let snapshot = (pages.routing)();
    let mut page = String::from(
        "<!doctype html><meta charset=\"utf-8\"><meta http-equiv=\"refresh\" content=\"2\"><title>vt-agent</title>\
         <style>body{font:14px sans-serif;margin:2em}td,th{padding:2px 12px 2px 0;text-align:left;vertical-align:top}</style>\
         <h1>vt-agent</h1><table>",
    );
    for (name, value) in rows {
        // Writing to a string does not fail.
        let _ = write!(page, "<tr><th>{name}<td>{}", escaped(&value));
    }
    page.push_str("</table>");
    if let Some(snapshot) = snapshot {
        page.push_str(&routing_table(&snapshot));
    }
    page.push_str("<p><a href=\"/metrics\">metrics</a>\n");
    Html(page)
}

fn report_rows(report: &Report) -> Vec<(&'static str, String)> {
    let or_none = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
    let mut rows = vec![
        ("tablet", report.tablet.alias.to_string()),
        ("replica set", report.tablet.replica_set.to_string()),
        (
            "mysqld",
            format!("{}, start number {}", report.mysqld, report.incarnation),
        ),
        (
            "serving as primary in epoch",
            or_none(report.serving.map(|epoch| epoch.to_string())),
        ),
        ("promised epoch", report.promised.to_string()),
        ("generation", report.generation.to_string()),
        (
            "waiting",
            or_none(report.blocked.as_ref().map(|_| format!("yes: {DETAILS}"))),
        ),
        (
            "executed",
            or_none(report.gtid.as_ref().map(|gtid| gtid.executed.to_string())),
        ),
    ];
    if let Some(channel) = &report.replication {
        rows.push((
            "replicates from",
            format!(
                "{}:{}, IO {:?}, SQL {:?}, lag {} ms{}",
                channel.source.host,
                channel.source.port,
                channel.io,
                channel.sql,
                or_none(channel.lag_ms.map(|lag_ms| lag_ms.to_string())),
                channel
                    .error
                    .as_ref()
                    .map_or(String::new(), |_| format!(", with an error: {DETAILS}"))
            ),
        ));
    }
    rows
}

fn routing_table(snapshot: &RoutingSnapshot) -> String {
    let mut text = format!(
        "<h2>Routing</h2><p>revision {}<table><tr><th>replica set<th>epoch<th>state<th>primary<th>replicas",
        snapshot.version.revision
    );
    for set in &snapshot.replica_sets {
        let primary = set
            .primary
            .as_ref()
            .map_or("-".to_owned(), |(alias, place)| {
                format!("{alias} ({}:{})", place.host, place.port)
            });
        let replicas: Vec<String> = set
            .replicas
            .iter()
            .map(|replica| {
                format!(
                    "{}{}",
                    replica.alias,
                    if replica.healthy {
                        ""
                    } else {
                        " (not healthy)"
                    }
                )
            })
            .collect();
        let _ = write!(
            text,
            "<tr><td>{}<td>{}<td>{:?}<td>{}<td>{}",
            escaped(set.name.as_str()),
            set.epoch,
            set.state,
            escaped(&primary),
            escaped(&replicas.join(", "))
        );
    }
    text.push_str("</table><table><tr><th>keyspace<th>shards");
    for keyspace in &snapshot.keyspaces {
        let shards: Vec<String> = keyspace
            .shards
            .iter()
            .map(|shard| format!("{} on {}", shard.range, shard.replica_set))
            .collect();
        let _ = write!(
            text,
            "<tr><td>{}<td>{}",
            escaped(keyspace.name.as_str()),
            escaped(&shards.join(", "))
        );
    }
    text.push_str("</table>");
    text
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}
