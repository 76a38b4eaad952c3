//! The metrics and health endpoints, answered from this member's own state. All other paths on this port belong to the
//! console.

use std::{sync::Arc, time::Duration};

use anyhow::Context;
use axum::{
    Router,
    extract::State,
    http::{StatusCode, header},
    response::IntoResponse,
    routing::get,
};
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use vt_coordinator_core::findings::ClusterView;
use vt_tls::listen::{Incoming, Peer};

use crate::{
    console::Console,
    metrics::{self, Metrics},
    node::Handle,
};

/// How long topology metrics are cached. Anybody may scrape, and reading them runs in the loop that decides failovers.
const OBSERVED_AGO_MAX: Duration = Duration::from_secs(2);
const OBSERVE_TIME_MAX: Duration = Duration::from_millis(500);

/// The shared state of the HTTP handlers.
#[derive(Clone)]
pub struct Page {
    console: Arc<Console>,
    handle: Handle,
    metrics: Arc<Metrics>,
    /// When the metrics of the topology were last renewed.
    observed: Arc<Mutex<Option<Instant>>>,
}

impl Page {
    pub fn new(console: Arc<Console>, handle: Handle, metrics: Arc<Metrics>) -> Self {
        Self {
            console,
            handle,
            metrics,
            observed: Arc::default(),
        }
    }
}

/// Serves until `stop`.
pub async fn serve(listener: Incoming, page: Page, stop: CancellationToken) -> anyhow::Result<()> {
    let router = Router::new()
        .route("/metrics", get(metrics_text))
        .route("/healthz", get(health))
        .route("/readyz", get(readiness))
        .with_state(page.clone())
        .merge(page.console.router());
    axum::serve(
        listener,
        router.into_make_service_with_connect_info::<Peer>(),
    )
    .with_graceful_shutdown(stop.cancelled_owned())
    .await
    .context("the HTTP server has failed")
}

async fn metrics_text(State(page): State<Page>) -> impl IntoResponse {
    // The lock is held until the text is rendered, because the series are replaced in place.
    let mut observed = page.observed.lock().await;
    if observed.is_none_or(|it| it.elapsed() >= OBSERVED_AGO_MAX) {
        let metrics = page.metrics.clone();
        let observe = page.handle.read(false, move |core, status| {
            metrics.topology.observe(ClusterView { core, status });
        });
        // A timeout is ignored, so that the other metrics are still served when the main loop hangs.
        drop(timeout(OBSERVE_TIME_MAX, observe).await);
        *observed = Some(Instant::now());
    }
    let content_type = [(header::CONTENT_TYPE, metrics::CONTENT_TYPE)];
    (content_type, page.metrics.text())
}

/// Liveness: OK if the node's loop responds. A full disk is mentioned, but is no reason to restart the process.
async fn health(State(page): State<Page>) -> impl IntoResponse {
    let space = *page.handle.space().borrow();
    match page.handle.read(false, |_, _| ()).await {
        Ok(()) if space.is_enough() => (StatusCode::OK, "ok\n".to_owned()),
        Ok(()) => (StatusCode::OK, format!("alive; {space}\n")),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

/// Readiness: OK if a leader is known, all committed entries are applied, and the disk has space.
async fn readiness(State(page): State<Page>) -> impl IntoResponse {
    let status = page.handle.status().borrow().clone();
    let refuse = |why: String| (StatusCode::SERVICE_UNAVAILABLE, why);
    if status.leader_id.is_none() {
        return refuse("no leader is known: is a majority of the members running?\n".to_owned());
    }
    if status.applied < status.commit {
        let (applied, commit) = (status.applied, status.commit);
        return refuse(format!("catching up: applied {applied} of {commit}\n"));
    }
    let space = *page.handle.space().borrow();
    if !space.is_enough() {
        return refuse(format!("{space}\n"));
    }
    (StatusCode::OK, "ok\n".to_owned())
}
