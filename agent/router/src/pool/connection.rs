//! One connection to a server: connecting, authenticating, and the router's own short commands.
//!
//! It knows nothing of sessions. A connection that was interrupted in the middle of a response is marked and never
//! reused.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::rsa::{OAEP_SHA1_MGF1SHA1, OaepPublicEncryptingKey, PublicEncryptingKey};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{ServerName, SubjectPublicKeyInfoDer};
use socket2::{SockRef, TcpKeepalive};
use thiserror::Error;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use vt_proto::topology::Endpoint;
use vt_tls::dial::explain;
use vt_wire::error_code::{self, ErrorCode};
use vt_wire::handshake::{Greeting, HandshakeResponse};
use vt_wire::login::{Login as PasswordLogin, LoginError, Next};
use vt_wire::packet::{self, HEADER_LENGTH, put_packet};
use vt_wire::response::ErrPacket;
use vt_wire::scanner::{Answer, Event, ResponseScanner, Summary};
use vt_wire::{Capabilities, Malformed};

use super::bucket::{Login, Slot};
use super::insert_id::InsertId;
use super::prepared::Statements;
use super::settings::Settings;
use crate::net::server_tls::{ServerTls, stays_on_host};
use crate::net::socket::{Channel, Socket};

/// The timeout for connecting and logging in. A slower server is treated as unreachable.
pub const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
/// TCP keepalive: a server whose host has vanished is detected after this time and a few probes. Nothing else might end
/// the wait for its response.
const KEEPALIVE_TIME: Duration = Duration::from_secs(60);
/// The longest packet that a server may send in response to the router's own commands.
const OWN_PACKET_LENGTH_MAX: usize = 1 << 20;

/// The account with which the router logs in to servers.
#[derive(Clone)]
pub struct Credentials {
    pub user: String,
    pub password: vt_client::Secret,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Credentials({})", self.user)
    }
}

/// Why connecting failed.
#[derive(Debug, Error)]
pub enum ConnectError {
    #[error("unreachable: {0}")]
    Unreachable(#[from] io::Error),
    #[error("no answer within {} ms", CONNECT_TIME_MAX.as_millis())]
    TimedOut,
    #[error("error {code}: {message}")]
    Refused { code: ErrorCode, message: String },
    #[error(
        "the server does not offer TLS, which connections to other hosts require: enable TLS there, or set server_tls = \"off\" in [router]"
    )]
    NoTls,
    #[error("TLS with the server failed: {0}")]
    Tls(String),
    /// This can also mean an unknown user, for which MySQL requests any plugin that it has.
    #[error("the server asks for an unknown authentication plugin")]
    Plugin,
    #[error("{0}")]
    Protocol(&'static str),
}

impl From<Malformed> for ConnectError {
    fn from(error: Malformed) -> Self {
        Self::Protocol(error.0)
    }
}

/// A connection and what is known of its session state.
#[derive(Debug)]
pub struct Connection {
    pub channel: Channel,
    /// The server's connection id, as used in KILL.
    pub number: u32,
    pub capabilities: Capabilities,
    /// Whether a command was sent whose response is not complete.
    pub is_busy: bool,
    pub owner: Option<u64>,
    pub settings: Rc<Settings>,
    pub schema: Option<Rc<str>>,
    /// The user that it logged in as. `None` for the routers' own account.
    pub login: Option<Login>,
    /// Whether the server has denied this user something that the router allows.
    was_denied: bool,
    pub insert_id: InsertId,
    /// The number of the last statement it answered for its session. Zero after a new owner or a router command.
    pub answered: u64,
    /// Whether it has session state that only a reset removes.
    pub needs_reset: bool,
    /// Whether session state tracking has been enabled on the server.
    pub is_tracked: bool,
    pub statements: Statements,
    /// Commands without a response (COM_STMT_CLOSE), which are sent before the next command.
    pub outstanding: Vec<u8>,
    pub opened: Instant,
    pub last_used: Instant,
    pub slot: Slot,
    /// While it is checked out: its slot in the keyspace's share of the pool.
    pub share: Option<Slot>,
    /// The task that is killing its statement over another connection. Nothing may be sent until that finishes, or the
    /// KILL could hit the new command.
    pub killing: Option<JoinHandle<()>>,
}

/// The parameters of a new connection.
#[derive(Debug, Clone)]
pub struct ConnectOptions {
    pub endpoint: Endpoint,
    pub login: Option<Login>,
    pub capabilities: Capabilities,
    pub collation: u8,
    pub schema: Option<Rc<str>>,
}

/// The credentials and TLS mode with which the router logs in to servers.
#[derive(Debug, Clone)]
pub struct Access {
    pub credentials: Credentials,
    pub tls: ServerTls,
}

/// Opens a connection and logs in, within [`CONNECT_TIME_MAX`].
pub async fn connect(
    options: ConnectOptions,
    access: &Access,
    slot: Slot,
) -> Result<Connection, ConnectError> {
    // Boxed, or each of the many sessions would carry the memory for this future.
    let entered = timeout(CONNECT_TIME_MAX, Box::pin(enter(&options, access))).await;
    let entered = entered.unwrap_or(Err(ConnectError::TimedOut))?;
    Ok(Connection {
        channel: entered.channel,
        number: entered.number,
        capabilities: entered.capabilities,
        is_busy: false,
        owner: None,
        settings: Rc::new(Settings::new()),
        schema: options.schema,
        login: options.login,
        was_denied: false,
        insert_id: InsertId::Known(0),
        answered: 0,
        needs_reset: false,
        is_tracked: false,
        statements: Statements::default(),
        outstanding: Vec::new(),
        opened: Instant::now(),
        last_used: Instant::now(),
        slot,
        share: None,
        killing: None,
    })
}

/// A connection that has logged in.
struct Entered {
    channel: Channel,
    number: u32,
    capabilities: Capabilities,
}

async fn enter(options: &ConnectOptions, access: &Access) -> Result<Entered, ConnectError> {
    match log_in(options, access, false).await {
        // The server requires TLS even from its own host.
        Err(ConnectError::Refused {
            code: error_code::SECURE_TRANSPORT_REQUIRED,
            ..
        }) if access.tls.config().is_some() => log_in(options, access, true).await,
        entered => entered,
    }
}

async fn log_in(
    options: &ConnectOptions,
    access: &Access,
    insists: bool,
) -> Result<Entered, ConnectError> {
    let Endpoint { host, port } = &options.endpoint;
    let stream = TcpStream::connect((host.as_str(), *port)).await?;
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_TIME))?;
    let is_near = stays_on_host(stream.local_addr()?.ip(), stream.peer_addr()?.ip());
    let tls = access.tls.config().filter(|_| insists || !is_near);
    let mut channel = Channel::new(Socket::Plain(stream));
    let payload = read_packet(&mut channel, 0).await?;
    if payload.first() == Some(&0xFF) {
        return Err(refused(&payload));
    }
    let greeting = Greeting::parse(&payload)?;
    let own = options.login.as_ref();
    let own = own.map(|login| login.credentials(&access.credentials));
    let credentials = own.as_ref().unwrap_or(&access.credentials);
    let login = PasswordLogin::new(credentials.password.expose().as_bytes(), greeting.nonce);
    let mut response = response_to(&greeting, options, credentials, &login);
    let mut sequence = 1;
    if let Some(tls) = tls {
        if !greeting.capabilities.contains(Capabilities::SSL) {
            return Err(ConnectError::NoTls);
        }
        response.capabilities = response.capabilities | Capabilities::SSL;
        write_packet(&mut channel, sequence, &response.encode_ssl_request()).await?;
        channel = begin_tls(channel, tls, host).await?;
        sequence += 1;
    }
    write_packet(&mut channel, sequence, &response.encode()).await?;
    authenticate(&mut channel, login, sequence + 1).await?;
    Ok(Entered {
        channel,
        number: greeting.connection_id,
        capabilities: response.capabilities,
    })
}

fn response_to(
    greeting: &Greeting,
    options: &ConnectOptions,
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
        attributes: Vec::new(),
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

async fn authenticate(
    channel: &mut Channel,
    mut login: PasswordLogin<'_>,
    mut sequence: u8,
) -> Result<(), ConnectError> {
    loop {
        let payload = read_packet(channel, sequence).await?;
        sequence += 1;
        let next = login.take(&payload, channel.is_encrypted());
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

/// The response to one of the router's own commands.
#[derive(Debug, Default)]
pub struct OwnAnswer {
    pub wire: Vec<u8>,
    pub summary: Summary,
    pub error: Option<(ErrorCode, String)>,
    pub prepared: Option<vt_wire::prepared::PrepareOk>,
}

impl Connection {
    /// Sends the commands together and reads a response for each. The caller sets the timeout. If it cancels halfway,
    /// the connection stays marked as busy and is never reused.
    pub async fn exchange(
        &mut self,
        commands: &[u8],
        answers: &[Answer],
    ) -> Result<Vec<OwnAnswer>, ConnectError> {
        self.is_busy = true;
        self.answered = 0;
        self.channel.write(commands).await?;
        let mut own = Vec::with_capacity(answers.len());
        for answer in answers {
            own.push(self.read_own_answer(*answer).await?);
        }
        self.is_busy = false;
        Ok(own)
    }

    async fn read_own_answer(&mut self, answer: Answer) -> Result<OwnAnswer, ConnectError> {
        let mut scanner = ResponseScanner::new(answer, self.capabilities);
        let mut own = OwnAnswer::default();
        loop {
            let step = scanner.feed(self.channel.input())?;
            // The definitions after a PREPARE's OK are not kept: they are not needed, and may be many.
            let is_kept = own.prepared.is_none();
            match step.event {
                Some(Event::Err(error)) => {
                    own.error = Some((
                        error.code,
                        String::from_utf8_lossy(error.message).into_owned(),
                    ));
                }
                Some(Event::Prepared(prepared)) => own.prepared = Some(prepared),
                Some(Event::LocalInfile) => {
                    return Err(ConnectError::Protocol(
                        "unexpected request for a LOCAL INFILE file",
                    ));
                }
                _ => {}
            }
            let (consumed, done, has_event) = (step.consumed, step.done, step.event.is_some());
            if is_kept {
                own.wire
                    .extend_from_slice(&self.channel.input()[..consumed]);
            }
            self.channel.consume(consumed);
            if done {
                own.summary = *scanner.summary();
                return Ok(own);
            }
            if own.wire.len() > OWN_PACKET_LENGTH_MAX {
                return Err(ConnectError::Protocol("the server's answer is too long"));
            }
            if !has_event && self.channel.fill().await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }

    /// Whether the connection is older than `life`, less up to 25% so that connections do not all expire at once.
    #[must_use]
    pub fn is_old(&self, life: Duration, now: Instant) -> bool {
        let less = life / 64 * (self.number % 16);
        now - self.opened > life - less
    }

    /// Records an access-denied error. MySQL reads privileges at login, which may have been before a GRANT.
    pub fn note_error(&mut self, code: ErrorCode) {
        let is_denial = matches!(
            code,
            error_code::DATABASE_ACCESS_DENIED
                | error_code::TABLE_ACCESS_DENIED
                | error_code::COLUMN_ACCESS_DENIED
                | error_code::SPECIFIC_ACCESS_DENIED
                | error_code::ROUTINE_ACCESS_DENIED
        );
        self.was_denied |= is_denial && self.login.is_some();
    }

    /// Whether a new connection with this login would have the same rights, as far as the router can tell.
    #[must_use]
    pub fn has_rights_of(&self, login: Option<&Login>) -> bool {
        !self.was_denied && self.login.as_ref() == login
    }

    /// Whether the connection is between two commands, with no unread input.
    #[must_use]
    pub fn is_at_boundary(&self) -> bool {
        !self.is_busy && self.channel.input().is_empty()
    }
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

    const COLLATION: u8 = 45;
    const OK: &[u8] = &[0, 0, 0, 2, 0, 0, 0];

    /// Logs in to a mock server that sends `first`, waits for the client's response, and then sends `then`.
    async fn enter(first: Vec<u8>, then: Vec<u8>) -> Result<(), ConnectError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let options = ConnectOptions {
            endpoint: Endpoint {
                host: "127.0.0.1".to_owned(),
                port: listener.local_addr().unwrap().port(),
            },
            login: None,
            capabilities: Capabilities::NONE,
            collation: COLLATION,
            schema: None,
        };
        let access = Access {
            credentials: Credentials {
                user: "router".to_owned(),
                password: "secret".into(),
            },
            tls: ServerTls::Off,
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
            log_in(&options, &access, false).await.map(|_| ())
        });
        entered
    }

    /// A packet that MySQL meant for a killed session must fail only the connection that receives it.
    #[tokio::test]
    async fn packets_of_other_sessions_are_detected_by_their_sequence_id() {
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
