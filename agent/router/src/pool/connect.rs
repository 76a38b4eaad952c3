//! Opens a connection to a server: over TCP, TLS or the local server's Unix socket, and logs in.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::rsa::{OAEP_SHA1_MGF1SHA1, OaepPublicEncryptingKey, PublicEncryptingKey};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{ServerName, SubjectPublicKeyInfoDer};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use vt_proto::layouts::{ROUTER_ATTRIBUTE, RouterTag};
use vt_proto::topology::Endpoint;
use vt_tls::dial::explain;
use vt_wire::Capabilities;
use vt_wire::error_code;
use vt_wire::handshake::{Greeting, HandshakeResponse};
use vt_wire::login::{Login as PasswordLogin, LoginError, Next};
use vt_wire::packet::{self, HEADER_LENGTH, put_packet};
use vt_wire::response::ErrPacket;

use super::bucket::Login;
use super::connection::{
    CONNECT_TIME_MAX, ConnectError, Connection, Credentials, Entered, OWN_PACKET_LENGTH_MAX,
};
use super::fence::read_layouts;
use super::limit::Slot;
use super::local_server::{LocalServer, check_account};
use crate::net::polled::Polled;
use crate::net::server_tls::{ServerTls, stays_on_host};
use crate::net::socket::{Channel, Socket};
use crate::topology::Topology;

/// TCP keepalive: a server whose host has vanished is detected after this time and a few probes. Nothing else might end
/// the wait for its response.
const KEEPALIVE_TIME: Duration = Duration::from_secs(60);
/// Any collation that every server has.
const COLLATION: u8 = 45;

/// The parameters of a new connection.
#[derive(Debug, Clone)]
pub struct ConnectOptions {
    pub endpoint: Endpoint,
    pub login: Option<Login>,
    pub capabilities: Capabilities,
    pub collation: u8,
    pub schema: Option<Rc<str>>,
    /// Statements of sessions may run on it, so the router must first know of the server's switches.
    pub is_for_sessions: bool,
}

impl ConnectOptions {
    /// For a connection outside the pool, which only runs the router's own commands.
    pub(super) fn own(endpoint: &Endpoint, login: Option<Login>) -> Self {
        Self {
            endpoint: endpoint.clone(),
            login,
            capabilities: Capabilities::NONE,
            collation: COLLATION,
            schema: None,
            is_for_sessions: false,
        }
    }
}

/// The credentials and TLS mode with which the router logs in to servers, and the routing that it tells them of.
#[derive(Debug, Clone)]
pub struct Access {
    pub credentials: Credentials,
    pub tls: ServerTls,
    pub local: Option<LocalServer>,
    pub topology: Topology,
}

/// Opens a connection and logs in, within [`CONNECT_TIME_MAX`].
pub async fn connect(
    options: ConnectOptions,
    access: &Access,
    slot: Slot,
) -> Result<Box<Connection>, ConnectError> {
    // Boxed, or the futures of all callers would carry the memory for this one.
    let opening = Box::pin(async {
        let limit = Rc::clone(slot.limit());
        let _turn = limit.opening.acquire().await;
        let (topology, fence) = (&access.topology, access.topology.fence());
        // In this order, a switch that the tag misses finds the server in use, and is confirmed there.
        let in_use = options
            .is_for_sessions
            .then(|| fence.use_server(&options.endpoint));
        let tagged = (&options, fence.tag(&topology.load()));
        let mut connection = open(tagged, access, slot).await?;
        if in_use.is_some() {
            read_layouts(&mut connection, topology).await?;
        }
        connection.in_use = in_use;
        Ok(connection)
    });
    let opened = timeout(CONNECT_TIME_MAX, opening).await;
    opened.unwrap_or(Err(ConnectError::TimedOut))
}

type Tagged<'a> = (&'a ConnectOptions, RouterTag);

/// Tries the Unix socket of the local server first. Whatever fails there is tried over TCP, which gives the error.
async fn open(
    (options, tag): Tagged<'_>,
    access: &Access,
    mut slot: Slot,
) -> Result<Box<Connection>, ConnectError> {
    let own = options.login.as_ref();
    let own = own.map(|login| login.credentials(&access.credentials));
    let credentials = own.as_ref().unwrap_or(&access.credentials);
    let with = |entered, slot| {
        Connection::new(entered, options.schema.clone(), options.login.clone(), slot)
    };
    if let Some(local) = &access.local
        && local.is_for(&options.endpoint, &credentials.user)
        && let Ok(socket) = local.open().await
        && let Ok(entered) = log_in((options, tag), credentials, socket, Transport::Unix).await
    {
        let mut connection = with(entered, slot);
        if check_account(&mut connection).await.is_ok() {
            return Ok(connection);
        }
        slot = connection.slot;
    }
    let entered = enter((options, tag), credentials, &access.tls).await?;
    Ok(with(entered, slot))
}

/// How a connection reaches its server.
enum Transport {
    Unix,
    Tcp,
    Tls(Arc<ClientConfig>),
}

async fn enter(
    options: Tagged<'_>,
    credentials: &Credentials,
    tls: &ServerTls,
) -> Result<Entered, ConnectError> {
    match over_tcp(options, credentials, tls, false).await {
        // The server requires TLS even from its own host.
        Err(ConnectError::Refused {
            code: error_code::SECURE_TRANSPORT_REQUIRED,
            ..
        }) if tls.config().is_some() => over_tcp(options, credentials, tls, true).await,
        entered => entered,
    }
}

async fn over_tcp(
    options: Tagged<'_>,
    credentials: &Credentials,
    tls: &ServerTls,
    insists: bool,
) -> Result<Entered, ConnectError> {
    let Endpoint { host, port } = &options.0.endpoint;
    let stream = TcpStream::connect((host.as_str(), *port)).await?;
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_TIME))?;
    let is_near = stays_on_host(stream.local_addr()?.ip(), stream.peer_addr()?.ip());
    let tls = tls.config().filter(|_| insists || !is_near);
    let socket = Polled::new(stream.into_std()?.into())?;
    log_in(
        options,
        credentials,
        socket,
        tls.map_or(Transport::Tcp, Transport::Tls),
    )
    .await
}

async fn log_in(
    (options, tag): Tagged<'_>,
    credentials: &Credentials,
    socket: Polled,
    transport: Transport,
) -> Result<Entered, ConnectError> {
    let mut channel = Channel::new(Socket::Plain(socket));
    let payload = read_packet(&mut channel, 0).await?;
    if payload.first() == Some(&0xFF) {
        return Err(refused(&payload));
    }
    let greeting = Greeting::parse(&payload)?;
    let login = PasswordLogin::new(credentials.password.expose().as_bytes(), greeting.nonce);
    let is_private = !matches!(transport, Transport::Tcp);
    let mut response = response_to(&greeting, (options, tag), credentials, &login);
    let mut sequence = 1;
    if let Transport::Tls(tls) = transport {
        if !greeting.capabilities.contains(Capabilities::SSL) {
            return Err(ConnectError::NoTls);
        }
        response.capabilities = response.capabilities | Capabilities::SSL;
        write_packet(&mut channel, sequence, &response.encode_ssl_request()).await?;
        channel = begin_tls(channel, tls, &options.endpoint.host).await?;
        sequence += 1;
    }
    write_packet(&mut channel, sequence, &response.encode()).await?;
    authenticate(&mut channel, login, sequence + 1, is_private).await?;
    Ok(Entered {
        channel,
        number: greeting.connection_id,
        capabilities: response.capabilities,
    })
}

fn response_to(
    greeting: &Greeting,
    (options, tag): Tagged<'_>,
    credentials: &Credentials,
    login: &PasswordLogin<'_>,
) -> HandshakeResponse {
    let mut wanted = options.capabilities
        | Capabilities::PROTOCOL_41
        | Capabilities::SECURE_CONNECTION
        | Capabilities::PLUGIN_AUTH
        | Capabilities::PLUGIN_AUTH_LENENC_CLIENT_DATA
        | Capabilities::SESSION_TRACK
        | Capabilities::TRANSACTIONS
        | Capabilities::CONNECT_ATTRS
        | Capabilities::LONG_FLAG;
    if options.schema.is_some() {
        wanted = wanted | Capabilities::CONNECT_WITH_DB;
    }
    let schema = options.schema.as_deref().unwrap_or_default();
    HandshakeResponse {
        capabilities: wanted & greeting.capabilities,
        max_packet_size: 1 << 30,
        collation: options.collation,
        user: credentials.user.clone().into_bytes(),
        auth_response: login.proof(&greeting.auth_plugin).unwrap_or_default(),
        database: schema.as_bytes().to_vec(),
        auth_plugin: greeting.auth_plugin.clone(),
        attributes: vec![(ROUTER_ATTRIBUTE.into(), tag.to_string().into())],
        zstd_level: 0,
    }
}

/// Runs the TLS handshake, after the request for TLS has been sent.
async fn begin_tls(
    mut channel: Channel,
    config: Arc<ClientConfig>,
    host: &str,
) -> Result<Channel, ConnectError> {
    let name = ServerName::try_from(host.to_owned()).map_err(|_| {
        ConnectError::Tls(format!(
            "'{host}' is not a valid host name for a certificate"
        ))
    })?;
    let stream = channel.take_plain().ok_or(ConnectError::Protocol(
        "the server sent data before the TLS handshake",
    ))?;
    let stream = TlsConnector::from(config).connect(name, stream).await;
    let stream = stream.map_err(tls_failed)?;
    Ok(Channel::new(Socket::TlsToServer(Box::new(stream))))
}

/// Classifies a TLS error. A broken connection or a plain-text shutdown message is temporary; others are not.
fn tls_failed(error: io::Error) -> ConnectError {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    match inner {
        None | Some(rustls::Error::InvalidMessage(_)) => ConnectError::Unreachable(error),
        Some(_) => ConnectError::Tls(explain(&error).what),
    }
}

/// `is_private`: nobody else can read the connection, so the server expects the password as it is.
async fn authenticate(
    channel: &mut Channel,
    mut login: PasswordLogin<'_>,
    mut sequence: u8,
    is_private: bool,
) -> Result<(), ConnectError> {
    loop {
        let payload = read_packet(channel, sequence).await?;
        sequence += 1;
        let next = login.take(&payload, is_private);
        let reply = match next.map_err(|error| login_failed(error, &payload))? {
            Next::Done if channel.input().is_empty() => return Ok(()),
            Next::Done => return Err(of_others()),
            Next::Wait => continue,
            Next::Send(reply) => reply,
            Next::SendEncrypted { key, plain } => encrypt(key, &plain)?,
        };
        write_packet(channel, sequence, &reply).await?;
        sequence += 1;
    }
}

fn login_failed(error: LoginError, payload: &[u8]) -> ConnectError {
    match error {
        LoginError::Refused => refused(payload),
        LoginError::Plugin => ConnectError::Plugin,
        LoginError::Protocol(what) => ConnectError::Protocol(what),
    }
}

/// Encrypts the password with RSA-OAEP, using the public key that the server sent.
fn encrypt(pem: &[u8], plain: &[u8]) -> Result<Vec<u8>, ConnectError> {
    let unusable = ConnectError::Protocol("the server's public key cannot be used");
    let Ok(der) = SubjectPublicKeyInfoDer::from_pem_slice(pem) else {
        return Err(unusable);
    };
    let Ok(key) =
        PublicEncryptingKey::from_der(&der).and_then(|key| Ok(OaepPublicEncryptingKey::new(key)?))
    else {
        return Err(unusable);
    };
    let mut cipher = vec![0; key.ciphertext_size()];
    match key.encrypt(&OAEP_SHA1_MGF1SHA1, plain, &mut cipher, None) {
        Ok(cipher) => Ok(cipher.to_vec()),
        Err(_) => Err(unusable),
    }
}

fn refused(payload: &[u8]) -> ConnectError {
    match ErrPacket::parse(payload) {
        Ok(error) => ConnectError::Refused {
            code: error.code,
            message: String::from_utf8_lossy(error.message).into_owned(),
        },
        Err(error) => error.into(),
    }
}

/// The error for an out-of-sequence packet, which may have been meant for a killed session (see `kill`).
fn of_others() -> ConnectError {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the server sent a packet that is meant for another session",
    )
    .into()
}

async fn read_packet(channel: &mut Channel, sequence: u8) -> Result<Vec<u8>, ConnectError> {
    loop {
        let whole = packet::whole(channel.input(), OWN_PACKET_LENGTH_MAX)
            .map_err(|_| ConnectError::Protocol("packet too long or out of order"))?;
        if let Some(whole) = whole {
            let payload = channel.input()[HEADER_LENGTH..whole.wire_length].to_vec();
            channel.consume(whole.wire_length);
            // An error packet that a server sends instead of its greeting may have any sequence id.
            let is_refusal = payload.first() == Some(&0xFF);
            return if whole.first_sequence == sequence || is_refusal {
                Ok(payload)
            } else {
                Err(of_others())
            };
        }
        if channel.fill().await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
    }
}

async fn write_packet(
    channel: &mut Channel,
    sequence: u8,
    payload: &[u8],
) -> Result<(), ConnectError> {
    let mut wire = Vec::with_capacity(payload.len() + HEADER_LENGTH);
    put_packet(&mut wire, sequence, payload);
    Ok(channel.write(&wire).await?)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use vt_wire::{ServerStatus, auth};

    use super::*;

    fn packet(sequence: u8, payload: &[u8]) -> Vec<u8> {
        let mut wire = Vec::new();
        put_packet(&mut wire, sequence, payload);
        wire
    }

    fn greeting() -> Vec<u8> {
        let greeting = Greeting {
            server_version: b"9.7.4".to_vec(),
            connection_id: 7,
            nonce: *b"0123456789abcdefghij",
            capabilities: Capabilities::PROTOCOL_41
                | Capabilities::SECURE_CONNECTION
                | Capabilities::PLUGIN_AUTH,
            collation: COLLATION,
            status: ServerStatus::AUTOCOMMIT,
            auth_plugin: auth::NATIVE_PLUGIN.to_vec(),
        };
        packet(0, &greeting.encode())
    }

    const OK: &[u8] = &[0, 0, 0, 2, 0, 0, 0];

    /// Logs in to a mock server that sends `first`, waits for the client's response, and then sends `then`.
    async fn enter(first: Vec<u8>, then: Vec<u8>) -> Result<(), ConnectError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint {
            host: "127.0.0.1".to_owned(),
            port: listener.local_addr().unwrap().port(),
        };
        let options = ConnectOptions::own(&endpoint, None);
        let tag = RouterTag::parse("1@1").unwrap();
        let credentials = Credentials {
            user: "router".to_owned(),
            password: "secret".into(),
        };
        let serving = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(&first).await.unwrap();
            let mut answer = [0; 512];
            // In some cases the client is expected to have disconnected.
            if socket
                .read(&mut answer)
                .await
                .is_ok_and(|length| length > 0)
            {
                let _ = socket.write_all(&then).await;
            }
            socket
        };
        let (_socket, entered) = tokio::join!(serving, async {
            over_tcp((&options, tag), &credentials, &ServerTls::Off, false)
                .await
                .map(|_| ())
        });
        entered
    }

    /// A packet that MySQL meant for a killed session must fail only the connection that receives it.
    #[test]
    fn packets_of_other_sessions_are_detected_by_their_sequence_id() {
        crate::net::event_loop::run(send_packets_of_others()).unwrap();
    }

    async fn send_packets_of_others() {
        enter(greeting(), packet(2, OK)).await.unwrap();
        let count = packet(1, &[1]);
        for (name, first, then) in [
            (
                "before the greeting",
                [count.clone(), greeting()].concat(),
                packet(2, OK),
            ),
            ("in place of the answer", greeting(), packet(1, OK)),
            (
                "behind the greeting",
                [greeting(), packet(1, OK)].concat(),
                packet(2, OK),
            ),
            (
                "behind the answer",
                greeting(),
                [packet(2, OK), count].concat(),
            ),
        ] {
            let entered = enter(first, then).await;
            let passes = matches!(entered, Err(ConnectError::Unreachable(_)));
            assert!(passes, "{name}: {entered:?}");
        }
    }
}
