//! Serves the gRPC port. Other members, the agents of a large cluster and all other callers each have a server of their own.

use std::{io, sync::Arc, time::Duration};

use anyhow::Context;
use futures_util::{Stream, StreamExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tonic::service::Routes;
use vt_tls::{
    listen::{Connection, Incoming},
    role::Role,
    trust::Revoked,
};

use crate::{api, raft::thread::split_members, routing_feed::RoutingFeed};

/// An idle connection is pinged after this time, and closed if the answer takes as long. That detects vanished peers.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// The ping interval for the agents of a large cluster, which keep an idle connection to every member.
const KEEPALIVE_OF_CROWD: Duration = Duration::from_secs(20);
/// The stream limit of one connection. An agent needs two, an operator's tool a few.
const STREAMS_PER_CONNECTION_MAX: u32 = 256;
/// The header size limit of one request: enough for a certificate's name and a little metadata.
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// The most accepted connections that wait for their server. Accepting pauses meanwhile.
const WAITING_MAX: usize = 64;

/// Other members are served on `raft_thread`.
pub(super) async fn serve(
    (incoming, raft_thread, feed): (Incoming, tokio::runtime::Handle, Arc<RoutingFeed>),
    routes: Routes,
    stored_list: Option<Revoked>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    // Waits for the revocation list, or a revoked certificate would be accepted for a moment after each restart.
    if let Some(revoked) = stored_list {
        stop.run_until_cancelled(revoked.known()).await;
    }
    let (members, others) = split_members(incoming);
    let (crowd, others) = split_crowd(others, feed);
    let members = serve_connections(members, KEEPALIVE, routes.clone(), stop.clone());
    let members = AbortOnDropHandle::new(raft_thread.spawn(members));
    tokio::try_join!(
        serve_connections(crowd, KEEPALIVE_OF_CROWD, routes.clone(), stop.clone()),
        serve_connections(others, KEEPALIVE, routes, stop),
        async { members.await? }
    )?;
    Ok(())
}

/// Divides connections into those of agents while the cluster is large, and the rest. Only polling the rest accepts any.
fn split_crowd(
    incoming: impl Stream<Item = io::Result<Connection>>,
    feed: Arc<RoutingFeed>,
) -> (
    impl Stream<Item = io::Result<Connection>>,
    impl Stream<Item = io::Result<Connection>>,
) {
    let (sender, crowd) = mpsc::channel(WAITING_MAX);
    let rest = incoming.filter_map(move |accepted| {
        let role = accepted
            .as_ref()
            .ok()
            .and_then(|it| it.peer().identity.as_ref()?.role);
        let sender =
            (role == Some(Role::Agent) && feed.selections.is_large()).then(|| sender.clone());
        async move {
            let Some(sender) = sender else {
                return Some(accepted);
            };
            drop(sender.send(accepted).await);
            None
        }
    });
    (ReceiverStream::new(crowd), rest)
}

async fn serve_connections(
    incoming: impl Stream<Item = io::Result<Connection>>,
    ping_interval: Duration,
    routes: Routes,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(ping_interval))
        .http2_keepalive_timeout(Some(KEEPALIVE))
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .add_routes(api::guard::guarded(routes))
        .serve_with_incoming_shutdown(incoming, stop.cancelled_owned())
        .await
        .context("the gRPC server has failed")
}
