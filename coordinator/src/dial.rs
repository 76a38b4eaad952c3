//! The one place where this program opens connections to other coordinators.

use std::time::Duration;

use tonic::transport::{Channel, Endpoint};
use vt_tls::{
    dial::{DialError, connect_live},
    live::Live,
};

/// The timeout for connecting to a member. Retrying is up to the caller.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The keepalive interval, which detects connections to vanished hosts.
const KEEPALIVE: Duration = Duration::from_secs(2);

/// Opens connections to other members: with this member's certificate, or in plaintext if it has none.
#[derive(Clone, Default)]
pub struct Dialer {
    tls: Option<Live>,
}

impl Dialer {
    pub fn new(tls: Option<Live>) -> Self {
        Self { tls }
    }

    /// A channel to the member at `host:port`.
    pub async fn dial(&self, address: &str) -> Result<Channel, DialError> {
        let endpoint =
            Endpoint::from_shared(format!("http://{address}")).map_err(|error| DialError {
                what: format!("'{address}' is not a valid address: {error}"),
                refused: false,
                is_busy: false,
            })?;
        let endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true)
            .tcp_nodelay(true);
        connect_live(endpoint, self.tls.as_ref()).await
    }
}
