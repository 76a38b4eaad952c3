//! The connection phase and COM_CHANGE_USER: greeting, TLS, password, database.
//!
//! Passwords are never logged. Credentials are compared in constant time, whether or not the user exists.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::timeout;
use vt_wire::auth::{
    CACHING_SHA2_PLUGIN, CLEAR_PLUGIN, DoubleHashes, FAST_AUTH_OK, FULL_AUTH_NEEDED, NATIVE_PLUGIN,
    NONCE_LENGTH, Nonce,
};
use vt_wire::compression::Algorithm;
use vt_wire::handshake::{
    ChangeUser, ClientFirst, Greeting, HandshakeResponse, encode_auth_more_data,
    encode_auth_switch, parse_client_first,
};
use vt_wire::packet::{self, HEADER_LENGTH};
use vt_wire::response::OkPacket;
use vt_wire::{Capabilities, ServerStatus, collation};

use super::End;
use super::client::Client;
use crate::Shared;
use crate::account::shows_certificate;
use crate::backend::Worker;
use crate::error::{OverloadError, RouterError};
use crate::local::databases::select_database;
use crate::net::socket::{Channel, Socket};
use crate::net::tls::Tls;
use crate::net::turn::Turn;
use crate::state::{Account, State};
use crate::stream::cascades::WITHOUT_CASCADES;
use crate::users::{NOBODY, double_hashes};

/// The time limit for a handshake. An application that opens 400 connections at once, and prepares TLS for each, needs
/// more than MySQL's 10 s.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(60);
const FAREWELL_TIME_MAX: Duration = Duration::from_secs(1);
/// The connection attribute that the receiver thread of a MySQL replica sends.
const REPLICA_ATTRIBUTE: &[u8] = b"_client_replication_channel_name";
/// The longest packet accepted before authentication: names, a scramble and attributes.
const HANDSHAKE_PACKET_LENGTH_MAX: usize = 64 << 10;

/// The capabilities that the router offers. Compression is only for clients; server connections do not use it.
const OFFERED: Capabilities = Capabilities::LONG_PASSWORD
    .with(Capabilities::FOUND_ROWS)
    .with(Capabilities::LONG_FLAG)
    .with(Capabilities::CONNECT_WITH_DB)
    .with(Capabilities::COMPRESS)
    .with(Capabilities::LOCAL_FILES)
    .with(Capabilities::IGNORE_SPACE)
    .with(Capabilities::PROTOCOL_41)
    .with(Capabilities::TRANSACTIONS)
    .with(Capabilities::SECURE_CONNECTION)
    .with(Capabilities::MULTI_STATEMENTS)
    .with(Capabilities::MULTI_RESULTS)
    .with(Capabilities::PS_MULTI_RESULTS)
    .with(Capabilities::PLUGIN_AUTH)
    .with(Capabilities::CONNECT_ATTRS)
    .with(Capabilities::PLUGIN_AUTH_LENENC_CLIENT_DATA)
    .with(Capabilities::SESSION_TRACK)
    .with(Capabilities::DEPRECATE_EOF)
    .with(Capabilities::OPTIONAL_RESULTSET_METADATA)
    .with(Capabilities::ZSTD_COMPRESSION)
    .with(Capabilities::QUERY_ATTRIBUTES);

/// The credentials that a client sends, in a handshake or in COM_CHANGE_USER.
struct Claim {
    user: Vec<u8>,
    auth_plugin: Vec<u8>,
    auth_response: Vec<u8>,
    /// The challenge that `auth_response` answers. `None` if it is no longer known, so the client is asked again.
    nonce: Option<Nonce>,
}

/// The result of a password check.
struct Proof {
    is_right: bool,
    has_password: bool,
    /// Whether the client expects a "fast auth success" packet before the OK.
    awaits_word: bool,
    /// The sequence id of the next packet.
    sequence: u8,
}

/// The authentication plugin with which a client proves its password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Plugin {
    Native,
    CachingSha2,
    /// The client sends the password in clear text, over an encrypted connection.
    Clear,
}

impl Plugin {
    fn name(self) -> &'static [u8] {
        match self {
            Self::Native => NATIVE_PLUGIN,
            Self::CachingSha2 => CACHING_SHA2_PLUGIN,
            Self::Clear => CLEAR_PLUGIN,
        }
    }
}

/// Logs a client in.
pub(super) struct Login<'a> {
    pub worker: &'a Worker,
    pub shared: &'a Shared,
    pub client: &'a mut Client,
    pub state: &'a mut State,
}

pub(super) async fn in_time(login: impl Future<Output = Result<(), End>>) -> Result<(), End> {
    let done = timeout(HANDSHAKE_TIME_MAX, login).await;
    let seconds = HANDSHAKE_TIME_MAX.as_secs();
    done.unwrap_or_else(|_| Err(End::Refused(OverloadError::SlowLogin { seconds }.into())))
}

impl Login<'_> {
    pub(super) async fn shake_hands(&mut self, mut turn: Turn) -> Result<(), End> {
        let result = turn
            .during(Box::pin(in_time(self.shake_hands_unbounded())))
            .await;
        if let Err(End::Refused(error @ RouterError::Overload(OverloadError::SlowLogin { .. }))) =
            &result
        {
            // A client that has not answered the greeting expects this sequence id next.
            drop(timeout(FAREWELL_TIME_MAX, self.client.send(&error.payload(), 2)).await);
        }
        self.audit_login(&result);
        result
    }

    /// Refuses a client before the handshake.
    pub(super) async fn turn_away(&mut self, error: RouterError) -> End {
        self.audit_claim(b"", b"");
        let result = Err(self.client.refuse(error, 0).await);
        self.audit_login(&result);
        result.err().unwrap_or(End::Quit)
    }

    async fn shake_hands_unbounded(&mut self) -> Result<(), End> {
        let mut offered = OFFERED;
        if self.shared.tls.is_some() {
            offered = offered | Capabilities::SSL;
        }
        let nonce = new_nonce();
        let greeting = Greeting {
            server_version: self.shared.server_version.clone().into_bytes(),
            connection_id: self.state.process.id,
            nonce,
            capabilities: offered,
            collation: collation::OF_SERVER,
            status: ServerStatus::AUTOCOMMIT,
            auth_plugin: CACHING_SHA2_PLUGIN.to_vec(),
        };
        self.client.send(&greeting.encode(), 0).await?;
        let (mut response, sequence) = self.read_response(offered).await?;
        self.take_database_from_name(&mut response);
        let mut attributes = response.attributes.iter();
        self.state.stream_client.is_replica = attributes.any(|it| it.0 == REPLICA_ATTRIBUTE);
        self.audit_claim(&response.user, &response.database);
        let claim = Claim {
            user: response.user,
            auth_plugin: if response.auth_plugin.is_empty() {
                NATIVE_PLUGIN.to_vec()
            } else {
                response.auth_plugin
            },
            auth_response: response.auth_response,
            nonce: Some(nonce),
        };
        self.state.common.capabilities = response.capabilities;
        let compression = Algorithm::agreed(response.capabilities, response.zstd_level);
        self.state.set_collation(response.collation);
        let sequence = self.authenticate(claim, sequence).await?;
        // An application may have an administrator's rights, but it selects a database, and vtctl does not.
        let is_operator = self.state.is_administrator() && response.database.is_empty();
        self.client.place = self.shared.clients.enter(is_operator);
        if self.client.place.is_none() {
            return Err(self
                .client
                .refuse(RouterError::TooManyConnections, sequence)
                .await);
        }
        self.state.status = ServerStatus::AUTOCOMMIT;
        self.accept(&response.database, sequence).await?;
        // The OK is the last uncompressed packet.
        if let Some(algorithm) = compression {
            self.client
                .channel
                .compress(algorithm, self.shared.memory.share());
        }
        Ok(())
    }

    /// Replicas and readers of the binary log cannot name a database, so they log in as `USER|DATABASE`.
    fn take_database_from_name(&mut self, response: &mut HandshakeResponse) {
        let Some(at) = response.user.iter().rposition(|byte| *byte == b'|') else {
            return;
        };
        let (snapshot, directory) = (self.worker.topology.load(), &self.shared.directory);
        if directory.find(&response.user, &snapshot).is_none() {
            let mut database = response.user.split_off(at).split_off(1);
            if let Some(rest) = database.strip_suffix(WITHOUT_CASCADES.as_bytes()) {
                (database, self.state.stream_client.waives_cascades) = (rest.to_vec(), true);
            }
            if response.database.is_empty() {
                response.database = database;
            }
        }
    }

    /// Reads the client's handshake response, after starting TLS if requested. Also returns the next sequence id.
    async fn read_response(
        &mut self,
        offered: Capabilities,
    ) -> Result<(HandshakeResponse, u8), End> {
        let mut is_protected = false;
        loop {
            let (payload, sequence) = self.read_handshake_packet().await?;
            match parse_client_first(&payload, offered) {
                Ok(ClientFirst::Response(response))
                    if self.shared.is_tls_required && !is_protected =>
                {
                    self.audit_claim(&response.user, &response.database);
                    return Err(self.client.refuse(RouterError::TlsRequired, sequence).await);
                }
                Ok(ClientFirst::Response(response)) => return Ok((*response, sequence)),
                Ok(ClientFirst::WantsTls(_)) if is_protected || self.shared.tls.is_none() => {
                    let why = "TLS was requested, but is disabled or already active";
                    let error = RouterError::Malformed(why);
                    return Err(self.client.refuse(error, sequence).await);
                }
                Ok(ClientFirst::WantsTls(_)) => {
                    self.start_tls().await?;
                    is_protected = true;
                }
                Err(error) => return Err(self.client.refuse(error.into(), sequence).await),
            }
        }
    }

    async fn start_tls(&mut self) -> Result<(), End> {
        let injected = || {
            End::Refused(RouterError::Malformed(
                "unexpected data after the TLS request",
            ))
        };
        let Some(acceptor) = self.shared.tls.as_ref().map(Tls::acceptor) else {
            return Err(injected());
        };
        let stream = self.client.channel.take_plain().ok_or_else(injected)?;
        let stream = acceptor.accept(stream).await?;
        self.client.channel = Channel::new(Socket::Tls(Box::new(stream)));
        Ok(())
    }

    async fn read_handshake_packet(&mut self) -> Result<(Vec<u8>, u8), End> {
        loop {
            match packet::whole(self.client.channel.input(), HANDSHAKE_PACKET_LENGTH_MAX) {
                Ok(Some(whole)) => {
                    let payload =
                        self.client.channel.input()[HEADER_LENGTH..whole.wire_length].to_vec();
                    self.client.channel.consume(whole.wire_length);
                    return Ok((payload, whole.last_sequence.wrapping_add(1)));
                }
                Ok(None) => {}
                Err(error) => return Err(self.client.refuse(error.into(), 1).await),
            }
            // Never read past this packet: the TLS handshake may follow at once.
            let missing = packet::missing(self.client.channel.input());
            if self.client.channel.fill_at_most(missing).await? == 0 {
                return Err(End::Quit);
            }
        }
    }

    /// Verifies the client's credentials. Returns the sequence id for the OK, which is still to be sent.
    async fn authenticate(&mut self, claim: Claim, sequence: u8) -> Result<u8, End> {
        let snapshot = self.worker.topology.load();
        let peer = self.state.process.peer;
        // A user without its required certificate is treated like an unknown user.
        let known = self
            .shared
            .directory
            .find(&claim.user, &snapshot)
            .filter(|user| shows_certificate(self.shared, &self.client.channel, peer, user));
        let hashes = known.as_deref().map_or(NOBODY, double_hashes);
        let proof = self.prove(&claim, &hashes, sequence).await?;
        let mut sequence = proof.sequence;
        let known = known.filter(|_| proof.is_right);
        let delay = self
            .shared
            .failed_logins
            .note((&claim.user, peer.ip()), known.is_some());
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let Some(user) = known else {
            let error = RouterError::AccessDenied {
                user: String::from_utf8_lossy(&claim.user).into_owned(),
                host: peer.ip().to_string(),
                using_password: proof.has_password,
            };
            return Err(self.client.refuse(error, sequence).await);
        };
        let Some(permit) = self.shared.directory.take_permit(&user) else {
            let error = RouterError::UserConnections {
                user: user.name.to_string(),
                limit: user.connections_max.unwrap_or_default(),
            };
            return Err(self.client.refuse(error, sequence).await);
        };
        if proof.awaits_word {
            self.client
                .send(&encode_auth_more_data(&[FAST_AUTH_OK]), sequence)
                .await?;
            sequence = sequence.wrapping_add(1);
        }
        self.state.user = String::from_utf8_lossy(&claim.user).into_owned();
        self.state.process.set_user(&self.state.user);
        self.state.common.account = Some(Account {
            user,
            snapshot,
            permit: Rc::new(permit),
        });
        Ok(sequence)
    }

    /// Checks the client's password, and requests further authentication data if necessary.
    async fn prove(
        &mut self,
        claim: &Claim,
        hashes: &DoubleHashes,
        mut sequence: u8,
    ) -> Result<Proof, End> {
        let (plugin, answered) = next_plugin(claim, self.client.channel.is_encrypted());
        let asked;
        let (nonce, response) = match answered {
            Some(nonce) => (nonce, &claim.auth_response),
            None => {
                let nonce = new_nonce();
                self.client
                    .send(&encode_auth_switch(plugin.name(), &nonce), sequence)
                    .await?;
                (asked, sequence) = self.read_handshake_packet().await?;
                (nonce, &asked)
            }
        };
        let is_right = verify(hashes, plugin, &nonce, response);
        let has_password = !response.is_empty();
        if is_right || plugin != Plugin::CachingSha2 || !self.client.channel.is_encrypted() {
            return Ok(Proof {
                is_right,
                has_password,
                awaits_word: plugin == Plugin::CachingSha2,
                sequence,
            });
        }
        // Request the password itself over the secure connection, as MySQL does when it has no cached digest.
        self.client
            .send(&encode_auth_more_data(&[FULL_AUTH_NEEDED]), sequence)
            .await?;
        let (password, sequence) = self.read_handshake_packet().await?;
        Ok(Proof {
            is_right: hashes.verify_clear(&password),
            has_password,
            awaits_word: false,
            sequence,
        })
    }

    /// Handles COM_CHANGE_USER. The caller has already reset the session.
    pub(super) async fn change_user(
        &mut self,
        change: ChangeUser,
        sequence: u8,
    ) -> Result<(), End> {
        self.audit_claim(&change.user, &change.database);
        self.state.common.account = None;
        self.state.common.database = None;
        self.state.process.set_database(None);
        let claim = Claim {
            user: change.user,
            auth_plugin: change.auth_plugin,
            auth_response: change.auth_response,
            // The scramble answers the original handshake's challenge, which was not kept.
            nonce: None,
        };
        let sequence = self.authenticate(claim, sequence).await?;
        if let Some(collation) = change.collation {
            // All collation ids above 255 belong to utf8mb4.
            let id = u8::try_from(collation).unwrap_or(collation::OF_SERVER);
            self.state.set_collation(id);
        }
        self.accept(&change.database, sequence).await
    }

    /// Selects the database, if the client has named one, and sends the OK.
    async fn accept(&mut self, database: &[u8], sequence: u8) -> Result<(), End> {
        let rehearsed = database.strip_suffix(b"@rehearsal");
        self.state.is_rehearsal = rehearsed.is_some();
        let database = rehearsed.unwrap_or(database);
        if !database.is_empty()
            && let Err(error) = select_database(self.worker, self.state, database)
        {
            return Err(self.client.refuse(error, sequence).await);
        }
        let ok = OkPacket::default();
        Ok(self.client.send_ok(self.state, ok, sequence).await?)
    }

    fn audit_claim(&mut self, user: &[u8], database: &[u8]) {
        if let Some(trail) = &mut self.client.trail {
            trail.is_encrypted = self.client.channel.is_encrypted();
            trail.claim(self.state, user, database);
        }
    }

    fn audit_login(&mut self, result: &Result<(), End>) {
        if let Some(trail) = &mut self.client.trail {
            trail.end_login(self.state, result, self.client.answered_error.take());
        }
    }
}

/// Chooses the plugin, and returns the challenge that the client has answered. `None`: it must be asked (again).
fn next_plugin(claim: &Claim, is_encrypted: bool) -> (Plugin, Option<Nonce>) {
    let has_response = !claim.auth_response.is_empty();
    match claim.auth_plugin.as_slice() {
        NATIVE_PLUGIN => (Plugin::Native, claim.nonce.filter(|_| has_response)),
        CACHING_SHA2_PLUGIN => (Plugin::CachingSha2, claim.nonce),
        // Accept the cleartext plugin over TLS, because some clients that ask for it support no other.
        CLEAR_PLUGIN if is_encrypted => (Plugin::Clear, claim.nonce.filter(|_| has_response)),
        _ => (Plugin::CachingSha2, None),
    }
}

fn verify(hashes: &DoubleHashes, plugin: Plugin, nonce: &Nonce, response: &[u8]) -> bool {
    match plugin {
        Plugin::Native => hashes.verify_native(nonce, response),
        Plugin::CachingSha2 => {
            // After an auth switch, some clients include the trailing NUL in the challenge.
            let with_end: Vec<u8> = nonce.iter().copied().chain([0]).collect();
            hashes.verify_sha2(nonce, response) || hashes.verify_sha2(&with_end, response)
        }
        Plugin::Clear => hashes.verify_clear(response),
    }
}

/// A random challenge like MySQL's: seven-bit bytes without `$` or NUL. NUL would end it early for some clients.
fn new_nonce() -> Nonce {
    let mut nonce = [0; NONCE_LENGTH];
    for byte in &mut nonce {
        *byte = match rand::random_range(1u8..127) {
            b'$' => b'%',
            other => other,
        };
    }
    nonce
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clients_auth_plugin_is_used_or_it_is_asked_to_switch() {
        let (answered, asked) = (Some([7; NONCE_LENGTH]), None);
        let (sha2, native, clear) = (CACHING_SHA2_PLUGIN, NATIVE_PLUGIN, CLEAR_PLUGIN);
        for (named, response, nonce, is_encrypted, expected) in [
            (sha2, "x", answered, false, (Plugin::CachingSha2, answered)),
            (sha2, "", answered, false, (Plugin::CachingSha2, answered)),
            (sha2, "x", None, true, (Plugin::CachingSha2, asked)),
            (native, "x", answered, false, (Plugin::Native, answered)),
            (native, "", answered, false, (Plugin::Native, asked)),
            (b"other", "x", answered, true, (Plugin::CachingSha2, asked)),
            (clear, "x", answered, true, (Plugin::Clear, answered)),
            (clear, "", answered, true, (Plugin::Clear, asked)),
            (clear, "x", None, true, (Plugin::Clear, asked)),
            (clear, "x", answered, false, (Plugin::CachingSha2, asked)),
            (clear, "", None, false, (Plugin::CachingSha2, asked)),
        ] {
            let claim = Claim {
                user: b"app".to_vec(),
                auth_plugin: named.to_vec(),
                auth_response: response.as_bytes().to_vec(),
                nonce,
            };
            let course = next_plugin(&claim, is_encrypted);
            let named = String::from_utf8_lossy(named);
            assert_eq!(course, expected, "{named} with '{response}'");
        }
    }
}
