//! The source's side of a replica's login, up to its request for the binary log. It listens on loopback and accepts one
//! replica, with a randomly generated password.

use std::{net::Ipv4Addr, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use vt_client::{ConnectionError, QUERY_TIME_MAX, within};
use vt_wire::{
    Capabilities, ServerStatus,
    auth::{CACHING_SHA2_PLUGIN, DoubleHashes, FAST_AUTH_OK, Nonce},
    command::CommandByte,
    handshake::{ClientFirst, Greeting, encode_auth_more_data, parse_client_first},
    packet::{HEADER_LENGTH, Header, put_packet},
    response::{ErrPacket, OK_BYTE},
    result_set::{Column, TextResult},
};

use crate::{
    replay::SERVER_ID,
    server::{SCAN_TIME_MAX, random_password},
};

type Result<T> = std::result::Result<T, ConnectionError>;

const SERVER_UUID: &str = "00000000-0000-4000-8000-000000000001";
const OFFERED: Capabilities = Capabilities::PROTOCOL_41
    .with(Capabilities::LONG_PASSWORD)
    .with(Capabilities::SECURE_CONNECTION)
    .with(Capabilities::PLUGIN_AUTH)
    .with(Capabilities::TRANSACTIONS);
const OK: &[u8] = &[OK_BYTE, 0, 0, 2, 0, 0, 0];
const ER_UNKNOWN_SYSTEM_VARIABLE: u16 = 1193;
const REQUEST_LENGTH_MAX: usize = 4 << 20;
const LOGINS_AT_ONCE: usize = 8;
const LOGIN_TIME_MAX: Duration = Duration::from_secs(30);

pub struct ReplicaLogin {
    listener: TcpListener,
    port: u16,
    version: String,
    password: String,
}

/// The connection of a replica that has logged in and waits for binary log events.
pub struct Replica {
    stream: TcpStream,
    output: Vec<u8>,
    sequence: u8,
}

impl ReplicaLogin {
    pub async fn open(version: &str) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        Ok(Self {
            port: listener.local_addr()?.port(),
            listener,
            version: version.to_owned(),
            password: random_password(),
        })
    }

    /// The CHANGE REPLICATION SOURCE statement that points a server at this listener.
    pub fn statement(&self) -> String {
        format!(
            "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {}, SOURCE_USER = 'archive', SOURCE_PASSWORD = '{}', \
             SOURCE_SSL = 0, SOURCE_AUTO_POSITION = 1, SOURCE_HEARTBEAT_PERIOD = 0, SOURCE_RETRY_COUNT = 1, SOURCE_CONNECT_RETRY = 1",
            self.port, self.password
        )
    }

    pub async fn admit(self) -> Result<Replica> {
        let mut logins = FuturesUnordered::new();
        within(QUERY_TIME_MAX, async {
            loop {
                tokio::select! {
                    accepted = self.listener.accept(), if logins.len() < LOGINS_AT_ONCE => logins.push(within(LOGIN_TIME_MAX, self.greet(accepted?.0))),
                    Some(login) = logins.next() => match login {
                        Ok(replica) => return Ok(replica),
                        Err(error) => tracing::warn!(%error, "a login to the restore's temporary replication source failed"),
                    },
                }
            }
        }).await
    }

    async fn greet(&self, stream: TcpStream) -> Result<Replica> {
        stream.set_nodelay(true)?;
        let mut replica = Replica {
            stream,
            output: Vec::new(),
            sequence: 0,
        };
        let nonce: Nonce = std::array::from_fn(|_| rand::random_range(b'0'..=b'z'));
        let greeting = Greeting {
            server_version: self.version.clone().into_bytes(),
            connection_id: 1,
            nonce,
            capabilities: OFFERED,
            collation: 255,
            status: ServerStatus::AUTOCOMMIT,
            auth_plugin: CACHING_SHA2_PLUGIN.to_vec(),
        };
        replica.put(&greeting.encode());
        match parse_client_first(&replica.exchange().await?, OFFERED)? {
            ClientFirst::Response(login)
                if DoubleHashes::of_password(self.password.as_bytes())
                    .verify_sha2(&nonce, &login.auth_response) => {}
            _ => return Err(ConnectionError::Protocol("wrong password")),
        }
        replica.put(&encode_auth_more_data(&[FAST_AUTH_OK]));
        replica.put(OK);
        loop {
            let request = replica.exchange().await?;
            match request
                .split_first()
                .map(|(command, rest)| (CommandByte(*command), rest))
            {
                Some((CommandByte::BINLOG_DUMP_GTID, _)) => return Ok(replica),
                Some((CommandByte::QUERY, sql)) => {
                    replica.answer(&String::from_utf8_lossy(sql).to_lowercase())
                }
                Some((CommandByte::REGISTER_REPLICA | CommandByte::PING, _)) => replica.put(OK),
                _ => {
                    return Err(ConnectionError::Protocol(
                        "unexpected command before the binary log request",
                    ));
                }
            }
        }
    }
}

impl Replica {
    fn put(&mut self, payload: &[u8]) {
        self.sequence = put_packet(&mut self.output, self.sequence, payload);
    }

    pub fn put_event(&mut self, event: &[u8]) {
        self.put(&[&[OK_BYTE], event].concat());
    }

    pub async fn flush(&mut self) -> Result<()> {
        let output = std::mem::take(&mut self.output);
        within(SCAN_TIME_MAX, async {
            Ok(self.stream.write_all(&output).await?)
        })
        .await
    }

    /// Flushes the buffered output, and reads the next packet.
    async fn exchange(&mut self) -> Result<Vec<u8>> {
        self.flush().await?;
        let mut bytes = vec![0; HEADER_LENGTH];
        self.stream.read_exact(&mut bytes).await?;
        let header = Header::peek(&bytes)
            .filter(|header| header.length <= REQUEST_LENGTH_MAX)
            .ok_or(ConnectionError::Protocol("packet too long"))?;
        self.sequence = header.sequence.wrapping_add(1);
        bytes.resize(header.length, 0);
        self.stream.read_exact(&mut bytes).await?;
        Ok(bytes)
    }

    fn answer(&mut self, sql: &str) {
        let known = [
            ("unix_timestamp", (vt_store::now_ms() / 1000).to_string()),
            ("server_id", SERVER_ID.to_string()),
            ("server_uuid", SERVER_UUID.into()),
            ("binlog_checksum", "CRC32".into()),
            ("gtid_mode", "ON".into()),
        ];
        if sql.starts_with("set ") {
            self.put(OK);
        } else if let Some((name, value)) = known.into_iter().find(|(name, _)| sql.contains(name)) {
            let result = TextResult {
                columns: vec![Column::text(name.as_bytes())],
                rows: vec![vec![Some(value.into_bytes())]],
            };
            self.sequence = result.put(
                &mut self.output,
                self.sequence,
                ServerStatus::AUTOCOMMIT,
                OFFERED,
            );
        } else {
            // On "Unknown system variable", a replica assumes an older source and continues.
            let mut error = Vec::new();
            ErrPacket {
                code: ER_UNKNOWN_SYSTEM_VARIABLE,
                sql_state: *b"HY000",
                message: b"Unknown system variable",
            }
            .put(&mut error);
            self.put(&error);
        }
    }
}

#[cfg(test)]
mod tests {
    use vt_wire::{auth::scramble_sha2, handshake::HandshakeResponse};

    use super::*;

    async fn log_in(port: u16, password: &str) -> Result<Vec<u8>> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        let mut peer = Replica {
            stream,
            output: Vec::new(),
            sequence: 0,
        };
        let auth_response = scramble_sha2(
            password.as_bytes(),
            &Greeting::parse(&peer.exchange().await?)?.nonce,
        );
        peer.put(
            &HandshakeResponse {
                capabilities: OFFERED,
                auth_response,
                ..HandshakeResponse::default()
            }
            .encode(),
        );
        peer.exchange().await
    }

    #[tokio::test]
    async fn login_succeeds_only_with_the_generated_password() {
        let login = ReplicaLogin::open("8.4.2").await.unwrap();
        let (port, password) = (login.port, login.password.clone());
        tokio::spawn(login.admit());
        let _silent = TcpStream::connect((Ipv4Addr::LOCALHOST, port))
            .await
            .unwrap();
        assert!(log_in(port, "").await.is_err() && log_in(port, "another").await.is_err());
        assert_eq!(
            log_in(port, &password).await.unwrap(),
            encode_auth_more_data(&[FAST_AUTH_OK])
        );
    }
}
