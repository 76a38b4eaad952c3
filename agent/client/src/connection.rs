//! One connection to a server: the login, packets and plain queries.

use std::{fmt, io, path::PathBuf, time::Duration};

use bytes::{Bytes, BytesMut};
use rustls::pki_types::ServerName;
use thiserror::Error;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpStream, UnixStream},
    time::timeout,
};
use tokio_rustls::TlsConnector;
use vt_proto::topology::Endpoint;
use vt_wire::{
    Capabilities, Malformed, PayloadReader,
    command::{self, CommandByte},
    handshake::{Greeting, HandshakeResponse},
    login::{Login as PasswordLogin, LoginError, Next},
    packet::{self, HEADER_LENGTH, Header, PAYLOAD_LENGTH_MAX},
    response::{self, ErrPacket},
};

use crate::{ClientTls, Secret};

/// The timeout for connecting to a server and logging in.
pub const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
/// The timeout for a statement whose run time does not depend on the number of rows.
pub const QUERY_TIME_MAX: Duration = Duration::from_secs(120);
/// The longest payload accepted in reply to a login or to one of our queries.
const OWN_PAYLOAD_LENGTH_MAX: usize = 16 << 20;
/// The longest payload accepted at all. A binary log event is at most 1 GiB, and a CLONE message a few MiB.
const PAYLOAD_LENGTH_LIMIT: usize = (1 << 30) + (1 << 20);
const READ_LENGTH: usize = 256 << 10;
const UTF8MB4_GENERAL: u8 = 45;

/// A server's address. TCP connections always use TLS.
#[derive(Clone, Debug)]
pub enum Address {
    Socket(PathBuf),
    Tcp(Endpoint, ClientTls),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => write!(f, "{}", path.display()),
            Self::Tcp(endpoint, _) => write!(f, "{}:{}", endpoint.host, endpoint.port),
        }
    }
}

#[derive(Clone)]
pub struct Account {
    pub user: String,
    pub password: Secret,
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Account({})", self.user)
    }
}

/// An error in connecting to a server or in communicating with it.
#[derive(Debug, Error)]
pub enum ConnectionError {
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
    #[error("timed out after {} s", .0.as_secs())]
    TimedOut(Duration),
    #[error("error {code}: {message}")]
    Refused { code: u16, message: String },
    #[error("{0}")]
    Protocol(&'static str),
}

impl From<Malformed> for ConnectionError {
    fn from(error: Malformed) -> Self {
        Self::Protocol(error.0)
    }
}

impl ConnectionError {
    /// Converts the server's error packet into an error.
    pub fn refused(payload: &[u8]) -> Self {
        match ErrPacket::parse(payload) {
            Ok(error) => Self::Refused {
                code: error.code,
                message: String::from_utf8_lossy(error.message).into_owned(),
            },
            Err(error) => error.into(),
        }
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A row of text columns; `None`: NULL.
pub type Row = Vec<Option<Bytes>>;

/// A logged-in connection to a MySQL server.
pub struct Connection {
    stream: Box<dyn Stream>,
    input: BytesMut,
    output: Vec<u8>,
    /// The sequence number of the next packet, in either direction.
    sequence: u8,
    capabilities: Capabilities,
    /// The version that the server reported, such as `8.4.2`.
    pub version: String,
    /// The connection id, as used by KILL.
    pub number: u32,
    /// The affected row count of the last statement without a result set.
    pub affected_rows: u64,
}

/// Joins the payloads of several packets in place, because a copy would double the memory for a huge row.
fn joined(mut wire: BytesMut) -> Bytes {
    let (mut from, mut length) = (0, 0);
    while let Some(header) = Header::peek(&wire[from..]) {
        let start = from + HEADER_LENGTH;
        from = start + header.length;
        wire.copy_within(start..from, length);
        length += header.length;
    }
    wire.truncate(length);
    wire.freeze()
}

impl Connection {
    /// Connects to the server and logs in, within [`CONNECT_TIME_MAX`].
    pub async fn open(address: &Address, account: &Account) -> Result<Self, ConnectionError> {
        within(CONNECT_TIME_MAX, Box::pin(enter(address, account))).await
    }

    /// Sends a command. Its answer begins at sequence number 1.
    pub async fn command(
        &mut self,
        command: CommandByte,
        arguments: &[u8],
    ) -> Result<(), ConnectionError> {
        self.sequence = 0;
        self.send(&command::encode(command, arguments)).await
    }

    /// Whether all bytes read from the socket have been consumed.
    pub fn is_drained(&self) -> bool {
        self.input.is_empty()
    }

    /// Resets the packet sequence number to 0.
    pub fn restart_sequence(&mut self) {
        self.sequence = 0;
    }

    /// Sends a payload as the next packets.
    pub async fn send(&mut self, payload: &[u8]) -> Result<(), ConnectionError> {
        self.output.clear();
        self.sequence = packet::put_packet(&mut self.output, self.sequence, payload);
        self.stream.write_all(&self.output).await?;
        Ok(self.stream.flush().await?)
    }

    /// Reads the next complete payload. It has no timeout, and is cancel safe.
    pub async fn payload(&mut self) -> Result<Bytes, ConnectionError> {
        self.payload_within(PAYLOAD_LENGTH_LIMIT).await
    }

    async fn payload_within(&mut self, limit: usize) -> Result<Bytes, ConnectionError> {
        loop {
            if let Some(header) = Header::peek(&self.input)
                && header.length < PAYLOAD_LENGTH_MAX
            {
                // The usual case: one packet, taken without a copy.
                if self.input.len() >= HEADER_LENGTH + header.length {
                    let mut packet = self.input.split_to(HEADER_LENGTH + header.length);
                    self.sequence = header.sequence.wrapping_add(1);
                    return Ok(packet.split_off(HEADER_LENGTH).freeze());
                }
                self.input
                    .reserve(packet::missing(&self.input).max(READ_LENGTH));
            } else {
                let whole = packet::whole(&self.input, limit)
                    .map_err(|_| ConnectionError::Protocol("packet too long or out of order"))?;
                if let Some(whole) = whole {
                    let wire = self.input.split_to(whole.wire_length);
                    self.sequence = whole.last_sequence.wrapping_add(1);
                    return Ok(joined(wire));
                }
                self.input.reserve(READ_LENGTH);
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }

    /// Runs a statement and returns its rows. Fails if it takes longer than `limit`.
    pub async fn query(&mut self, sql: &str, limit: Duration) -> Result<Vec<Row>, ConnectionError> {
        within(limit, self.rows(sql)).await
    }

    async fn rows(&mut self, sql: &str) -> Result<Vec<Row>, ConnectionError> {
        let columns = self.begin_query(sql.as_bytes()).await?;
        let mut rows = Vec::new();
        while columns > 0
            && let Some(row) = self.next_row(columns).await?
        {
            rows.push(row);
        }
        Ok(rows)
    }

    /// Sends a statement and returns its column count, or 0 if it has no result set. The caller sets the timeout.
    pub async fn begin_query(&mut self, sql: &[u8]) -> Result<usize, ConnectionError> {
        self.command(CommandByte::QUERY, sql).await?;
        let first = self.payload_within(OWN_PAYLOAD_LENGTH_MAX).await?;
        match first.first() {
            Some(&response::OK_BYTE) => {
                self.affected_rows = PayloadReader::new(&first[1..]).lenenc()?;
                return Ok(0);
            }
            Some(&response::ERR_BYTE) => return Err(ConnectionError::refused(&first)),
            _ => {}
        }
        let columns = PayloadReader::new(&first).lenenc()? as usize;
        for _ in 0..columns {
            self.payload_within(OWN_PAYLOAD_LENGTH_MAX).await?;
        }
        if !self.capabilities.contains(Capabilities::DEPRECATE_EOF) {
            self.payload_within(OWN_PAYLOAD_LENGTH_MAX).await?;
        }
        Ok(columns)
    }

    /// Reads the next row after `begin_query`. The caller sets the timeout.
    pub async fn next_row(&mut self, columns: usize) -> Result<Option<Row>, ConnectionError> {
        let payload = self.payload().await?;
        match payload.first() {
            Some(&response::ERR_BYTE) => Err(ConnectionError::refused(&payload)),
            Some(&response::EOF_BYTE) if payload.len() < PAYLOAD_LENGTH_MAX => Ok(None),
            _ => row(&payload, columns).map(Some),
        }
    }
}

/// Runs an exchange with a server under a timeout. After a timeout, the connection cannot be used again.
pub async fn within<T>(
    limit: Duration,
    exchange: impl Future<Output = Result<T, ConnectionError>>,
) -> Result<T, ConnectionError> {
    timeout(limit, exchange)
        .await
        .unwrap_or(Err(ConnectionError::TimedOut(limit)))
}

fn row(payload: &Bytes, columns: usize) -> Result<Row, ConnectionError> {
    const NULL: u8 = 0xFB;
    let mut reader = PayloadReader::new(payload);
    let mut row = Vec::with_capacity(columns);
    for _ in 0..columns {
        let rest = reader.rest();
        reader = PayloadReader::new(rest);
        row.push(match rest.first() {
            Some(&NULL) => {
                reader.u8()?;
                None
            }
            _ => Some(payload.slice_ref(reader.lenenc_bytes()?)),
        });
    }
    Ok(row)
}

async fn enter(address: &Address, account: &Account) -> Result<Connection, ConnectionError> {
    let plain: Box<dyn Stream> = match address {
        Address::Socket(path) => Box::new(UnixStream::connect(path).await?),
        Address::Tcp(endpoint, _) => {
            let stream = TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await?;
            stream.set_nodelay(true)?;
            Box::new(stream)
        }
    };
    let mut connection = Connection {
        stream: plain,
        input: BytesMut::new(),
        output: Vec::new(),
        sequence: 0,
        capabilities: Capabilities::NONE,
        version: String::new(),
        number: 0,
        affected_rows: 0,
    };
    let payload = connection.payload_within(OWN_PAYLOAD_LENGTH_MAX).await?;
    if payload.first() == Some(&response::ERR_BYTE) {
        return Err(ConnectionError::refused(&payload));
    }
    let greeting = Greeting::parse(&payload)?;
    let mut login = PasswordLogin::new(account.password.expose().as_bytes(), greeting.nonce);
    let mut answer = answer_to(&greeting, account, &login);
    connection.number = greeting.connection_id;
    connection.version = String::from_utf8_lossy(&greeting.server_version).into_owned();
    if let Address::Tcp(endpoint, tls) = address {
        if !greeting.capabilities.contains(Capabilities::SSL) {
            return Err(ConnectionError::Protocol(
                "the server does not offer TLS, which is required for TCP connections: enable TLS on that server",
            ));
        }
        answer.capabilities = answer.capabilities | Capabilities::SSL;
        connection.send(&answer.encode_ssl_request()).await?;
        let name = ServerName::try_from(endpoint.host.clone()).map_err(|_| {
            ConnectionError::Protocol("the server's host name is not a valid TLS server name")
        })?;
        let connector = TlsConnector::from(tls.config().await?);
        let plain = std::mem::replace(&mut connection.stream, Box::new(tokio::io::empty()));
        connection.stream = Box::new(connector.connect(name, plain).await?);
    }
    connection.capabilities = answer.capabilities;
    connection.send(&answer.encode()).await?;
    loop {
        let payload = connection.payload_within(OWN_PAYLOAD_LENGTH_MAX).await?;
        // Both a Unix socket and TLS count as a secure channel for the password.
        match login.take(&payload, true) {
            Ok(Next::Done) => return Ok(connection),
            Ok(Next::Wait) => {}
            Ok(Next::Send(reply)) => connection.send(&reply).await?,
            Ok(Next::SendEncrypted { .. }) => {
                return Err(ConnectionError::Protocol(
                    "the server sent a public key that was not requested",
                ));
            }
            Err(LoginError::Refused) => return Err(ConnectionError::refused(&payload)),
            Err(LoginError::Plugin) => {
                return Err(ConnectionError::Protocol(
                    "the server asks for an unknown authentication plugin",
                ));
            }
            Err(LoginError::Protocol(what)) => return Err(ConnectionError::Protocol(what)),
        }
    }
}

fn answer_to(
    greeting: &Greeting,
    account: &Account,
    login: &PasswordLogin<'_>,
) -> HandshakeResponse {
    let wanted = Capabilities::PROTOCOL_41
        | Capabilities::SECURE_CONNECTION
        | Capabilities::PLUGIN_AUTH
        | Capabilities::PLUGIN_AUTH_LENENC_CLIENT_DATA
        | Capabilities::TRANSACTIONS
        | Capabilities::LONG_FLAG;
    HandshakeResponse {
        capabilities: wanted & greeting.capabilities,
        max_packet_size: 1 << 30,
        collation: UTF8MB4_GENERAL,
        user: account.user.clone().into_bytes(),
        auth_response: login.proof(&greeting.auth_plugin).unwrap_or_default(),
        auth_plugin: greeting.auth_plugin.clone(),
        ..HandshakeResponse::default()
    }
}
