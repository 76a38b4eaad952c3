//! Opens gRPC channels to coordinators, and explains connection failures.

use std::{
    error::Error,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use hyper_util::rt::TokioIo;
use rustls::{AlertDescription, CertificateError, pki_types::ServerName};
use tokio::{io::AsyncBufReadExt, net::TcpStream, task::spawn_blocking, time::timeout};
use tokio_rustls::TlsConnector;
use tonic::{
    codegen::{Service, http::Uri},
    transport::{Channel, Endpoint},
};

use crate::{files::TlsFiles, listen::Limits, live::Live, role::Leaf, trust::WrongRole};

mod stream;

use stream::{REVOKED, Stream};

/// The timeout for DNS lookup, connection and handshake, unless the caller's endpoint sets its own.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a gRPC channel could not be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what}")]
pub struct DialError {
    pub what: String,
    /// Whether one side refused the other's certificate, so that a retry cannot help.
    pub refused: bool,
    /// Whether the server took the connection and closed it, as it does beyond its limits.
    pub is_busy: bool,
}

/// Where a new connection gets its certificate and CAs.
#[derive(Clone)]
pub(crate) enum Keys {
    Files(TlsFiles),
    Live(Live),
}

/// Connects with TLS if `files` is given, and otherwise in plaintext. The endpoint's address is `http://host:port` in
/// both cases. The files are read for each new connection.
pub fn connect(
    endpoint: Endpoint,
    files: Option<&TlsFiles>,
) -> impl Future<Output = Result<Channel, DialError>> {
    connect_with(endpoint, files.cloned().map(Keys::Files), Duration::ZERO)
}

/// Connects with the last valid certificate loaded, so a daemon with broken TLS files still reaches the coordinators.
pub fn connect_live(
    endpoint: Endpoint,
    live: Option<&Live>,
) -> impl Future<Output = Result<Channel, DialError>> {
    connect_with(endpoint, live.cloned().map(Keys::Live), Duration::ZERO)
}

/// Like `connect_live`, but the endpoint's timeout covers only the TCP connection. The handshake gets as long as the
/// server allows for it.
pub fn connect_patiently(
    endpoint: Endpoint,
    live: Option<&Live>,
) -> impl Future<Output = Result<Channel, DialError>> {
    connect_with(
        endpoint,
        live.cloned().map(Keys::Live),
        Limits::default().handshake_time,
    )
}

async fn connect_with(
    endpoint: Endpoint,
    keys: Option<Keys>,
    handshake_time: Duration,
) -> Result<Channel, DialError> {
    let connected = match keys {
        None => endpoint.connect().await,
        Some(keys) => {
            let tcp_limit = endpoint.get_connect_timeout().unwrap_or(CONNECT_TIMEOUT);
            let limit = tcp_limit + handshake_time;
            let connector = Connector {
                keys,
                tcp_limit,
                limit,
            };
            endpoint
                .connect_timeout(limit)
                .connect_with_connector(connector)
                .await
        }
    };
    connected.map_err(|error| explain(&error))
}

/// Makes the TLS connections of one channel.
struct Connector {
    keys: Keys,
    tcp_limit: Duration,
    limit: Duration,
}

type Connecting = Pin<Box<dyn Future<Output = io::Result<Connection>> + Send>>;
type Connection = TokioIo<Stream>;

impl Service<Uri> for Connector {
    type Response = Connection;
    type Error = io::Error;
    type Future = Connecting;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Connecting {
        let (opening, limit) = (open(self.keys.clone(), uri, self.tcp_limit), self.limit);
        Box::pin(within(limit, opening))
    }
}

async fn within<T>(limit: Duration, step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the connection attempt timed out");
    timeout(limit, step).await.map_err(late)?
}

pub(crate) async fn open(keys: Keys, uri: Uri, tcp_limit: Duration) -> io::Result<Connection> {
    let host = uri.host().unwrap_or_default();
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let port = uri.port_u16().unwrap_or_default();
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let loaded = match keys {
        Keys::Live(live) => live.current(),
        Keys::Files(files) => {
            let loaded = spawn_blocking(move || files.load()).await?;
            Arc::new(loaded.map_err(io::Error::other)?)
        }
    };
    let stream = within(tcp_limit, TcpStream::connect((host, port))).await?;
    stream.set_nodelay(true)?;
    let connector = TlsConnector::from(Arc::clone(&loaded.client));
    let mut stream = connector.connect(name, stream).await?;
    // A server refuses our certificate only after the handshake. It always sends first, so peek at its first byte to
    // confirm that it accepted us.
    if stream.fill_buf().await?.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let presented = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(<[_]>::first);
    let leaf = Leaf::read(presented.map_or(&[][..], |it| &it[..])).map_err(io::Error::other)?;
    Ok(TokioIo::new(Stream::new(
        stream,
        leaf.identity.id,
        loaded.revoked.clone(),
    )))
}

/// The id of the certificate that the coordinator at `host:port` presents now. None if it cannot be reached in time, or
/// if one side refuses the other.
pub async fn presented_id(address: &str, live: &Live, limit: Duration) -> Option<Arc<str>> {
    let uri = format!("http://{address}").parse().ok()?;
    let opened = timeout(limit, open(Keys::Live(live.clone()), uri, limit)).await;
    Some(opened.ok()?.ok()?.into_inner().id)
}

/// Turns a channel's error into a readable explanation.
pub fn explain(error: &(dyn Error + 'static)) -> DialError {
    let mut deepest = error.to_string();
    let (mut next, mut is_busy) = (Some(error), false);
    while let Some(error) = next {
        if let Some(error) = error.downcast_ref::<rustls::Error>() {
            return of_rustls(error);
        }
        deepest = error.to_string();
        let inner = error.downcast_ref::<io::Error>();
        is_busy |= inner.is_some_and(|it| {
            [io::ErrorKind::UnexpectedEof, io::ErrorKind::ConnectionReset].contains(&it.kind())
        });
        next = match inner {
            Some(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                deepest = "the server closed the connection at once: it is stopping, has too many connections, or does not use TLS".to_owned();
                None
            }
            // `io::Error::source` skips the wrapped error, so use `get_ref`.
            Some(error) => error.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => error.source(),
        };
    }
    DialError {
        what: deepest,
        refused: false,
        is_busy,
    }
}

fn of_rustls(error: &rustls::Error) -> DialError {
    let failure = |what: String, refused: bool| DialError {
        what,
        refused,
        is_busy: false,
    };
    let refused = |what: String| failure(what, true);
    match error {
        rustls::Error::AlertReceived(alert) => refused(match alert {
            AlertDescription::CertificateRequired => {
                "the server requires a client certificate".to_owned()
            }
            // `DecryptError` occurs if a CA of the same name has a different key.
            AlertDescription::UnknownCA | AlertDescription::DecryptError => {
                "the server does not trust the CA of the client certificate".to_owned()
            }
            AlertDescription::CertificateExpired => {
                "the client certificate has expired: create a new one with `vtctl pki rotate`"
                    .to_owned()
            }
            AlertDescription::CertificateRevoked => {
                "the client certificate is revoked: create a new one with `vtctl pki rotate ROLE NAME`"
                    .to_owned()
            }
            other => format!("the server refused the connection: {other:?}"),
        }),
        rustls::Error::InvalidCertificate(why) => refused(of_certificate(why)),
        rustls::Error::InvalidMessage(_) => failure("the server does not use TLS".to_owned(), false),
        other => failure(other.to_string(), false),
    }
}

fn of_certificate(why: &CertificateError) -> String {
    match why {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "the server's certificate is signed by a CA that is not in the local CA file".to_owned()
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the server's certificate has expired: create a new one with `vtctl pki rotate`"
                .to_owned()
        }
        CertificateError::Revoked => REVOKED.to_owned(),
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            format!("the server's certificate does not match its host name: {why}")
        }
        CertificateError::Other(other) => match other.0.downcast_ref::<WrongRole>() {
            Some(wrong) => wrong.to_string(),
            None => other.to_string(),
        },
        other => format!("the server's certificate cannot be trusted: {other}"),
    }
}
