//! The operations that a benchmark runs on either system. Both clients use tonic and have the same design, so that
//! their overhead is equal.

use std::{fmt, net::SocketAddr, time::Duration};

use anyhow::Context;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};

use crate::pki::Credentials;

/// How long a member on this machine may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The request timeout. No benchmark request takes this long on a healthy group.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// All clients share at most this many connections, as concurrent requests of a real cluster's processes do.
pub const CONNECTIONS_MAX: usize = 16;
/// The size in bytes of each value that the benchmark writes.
pub const VALUE_BYTES: usize = 200;

/// A member's client address, and the certificates that clients present there (`None` without TLS).
#[derive(Clone)]
pub struct ApiEndpoint {
    pub address: SocketAddr,
    pub shown: Option<Credentials>,
}

impl ApiEndpoint {
    /// The endpoint for connecting with an agent's certificate.
    pub fn endpoint_of_agents(&self) -> anyhow::Result<Endpoint> {
        self.endpoint_with(self.shown.as_ref().map(|shown| &shown.agent))
    }

    fn endpoint_with(&self, shown: Option<&ClientTlsConfig>) -> anyhow::Result<Endpoint> {
        let scheme = if shown.is_some() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{}", self.address))?
            .tcp_nodelay(true)
            .connect_timeout(CONNECT_TIMEOUT);
        Ok(match shown {
            Some(shown) => endpoint.tls_config(shown.clone())?,
            None => endpoint,
        })
    }

    /// Opens a new connection as an operator.
    pub async fn connect(&self) -> anyhow::Result<Channel> {
        let shown = self.shown.as_ref().map(|shown| &shown.operator);
        let connected = self.endpoint_with(shown)?.connect().await;
        connected.with_context(|| format!("connect to {self}"))
    }

    /// Opens a new connection as an agent.
    pub async fn connect_as_agent(&self) -> anyhow::Result<Channel> {
        let connected = self.endpoint_of_agents()?.connect().await;
        connected.with_context(|| format!("connect to {self}"))
    }
}

impl fmt::Display for ApiEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}

/// A benchmark client of Vitrail's coordinator or of etcd. Each client reads and writes its own record.
pub trait Client: Sized + Send + 'static {
    /// A stream of changes to a record.
    type Watch: Send + 'static;

    /// Creates the client for the record with this number, connected to the member at `door`.
    fn new(door: &ApiEndpoint, channel: Channel, number: usize) -> Self;

    /// Whether the connected member is the leader of a working group.
    fn leads(&mut self) -> impl Future<Output = anyhow::Result<bool>> + Send;

    /// Ensures that the record exists.
    fn prepare(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Replaces the record; returns when that is committed.
    fn write(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Reads the record, linearizably.
    fn read(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Starts watching the record; returns once the server has confirmed the watch.
    fn watch(&mut self) -> impl Future<Output = anyhow::Result<Self::Watch>> + Send;

    /// Waits for the next change.
    fn changed(watch: &mut Self::Watch) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// Creates `count` clients of one member, and ensures that each one's record exists.
pub async fn clients<C: Client>(door: &ApiEndpoint, count: usize) -> anyhow::Result<Vec<C>> {
    let mut channels = Vec::new();
    for _ in 0..count.min(CONNECTIONS_MAX) {
        channels.push(door.connect().await?);
    }
    let mut clients = Vec::with_capacity(count);
    for (number, channel) in (0..count).zip(channels.iter().cycle()) {
        let mut client = C::new(door, channel.clone(), number);
        tokio::time::timeout(REQUEST_TIMEOUT, client.prepare())
            .await
            .with_context(|| format!("{door} does not take record {number}"))??;
        clients.push(client);
    }
    Ok(clients)
}

/// A JSON value of the standard size that differs for each write. Both systems get the same values.
pub fn value(count: u64) -> String {
    let mut value = format!("{{\"count\":{count},\"columns\":\"");
    while value.len() < VALUE_BYTES - 2 {
        value.push('x');
    }
    value.push_str("\"}");
    value
}
