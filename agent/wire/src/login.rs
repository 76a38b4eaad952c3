//! The client side of a login, packet by packet. RSA is not implemented here: the caller does the encryption.

use thiserror::Error;

use crate::{
    Malformed,
    auth::{self, Nonce},
    handshake::AuthPacket,
};

/// The most packets accepted during authentication. A server normally sends OK within five.
const PACKETS_MAX: usize = 8;

/// Why a login failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LoginError {
    /// The server sent an error packet.
    #[error("refused")]
    Refused,
    /// The server asked for an unsupported plugin. This may mean an unknown user, for whom a server picks any plugin.
    #[error("the server asks for an unknown authentication plugin")]
    Plugin,
    #[error("{0}")]
    Protocol(&'static str),
}

impl From<Malformed> for LoginError {
    fn from(error: Malformed) -> Self {
        Self::Protocol(error.0)
    }
}

/// What the client does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next<'a> {
    /// The login has succeeded.
    Done,
    /// Wait for another packet from the server.
    Wait,
    Send(Vec<u8>),
    /// Encrypt `plain` with the PEM public key `key` (RSA-OAEP with SHA-1), and send it.
    SendEncrypted {
        key: &'a [u8],
        plain: Vec<u8>,
    },
}

/// A login in progress, after the server's greeting and the client's handshake response.
pub struct Login<'a> {
    password: &'a [u8],
    nonce: Nonce,
    packets: usize,
}

impl<'a> Login<'a> {
    /// `nonce` is the challenge from the server's greeting.
    #[must_use]
    pub fn new(password: &'a [u8], nonce: Nonce) -> Self {
        Self {
            password,
            nonce,
            packets: 0,
        }
    }

    /// The scrambled password for this plugin, or `None` if the plugin is unknown.
    #[must_use]
    pub fn proof(&self, plugin: &[u8]) -> Option<Vec<u8>> {
        match plugin {
            auth::NATIVE_PLUGIN => Some(auth::scramble_native(self.password, &self.nonce)),
            auth::CACHING_SHA2_PLUGIN => Some(auth::scramble_sha2(self.password, &self.nonce)),
            _ => None,
        }
    }

    /// Handles the server's next packet. `is_private` means that only the server can read the connection.
    pub fn take<'p>(
        &mut self,
        payload: &'p [u8],
        is_private: bool,
    ) -> Result<Next<'p>, LoginError> {
        self.packets += 1;
        if self.packets > PACKETS_MAX {
            return Err(LoginError::Protocol(
                "the server did not finish authentication within the allowed number of packets",
            ));
        }
        Ok(match AuthPacket::parse(payload)? {
            AuthPacket::Ok => Next::Done,
            AuthPacket::Err(_) => return Err(LoginError::Refused),
            AuthPacket::Switch { plugin, nonce } => {
                self.nonce = nonce.try_into().map_err(|_| {
                    LoginError::Protocol("authentication challenge of the wrong length")
                })?;
                Next::Send(self.proof(plugin).ok_or(LoginError::Plugin)?)
            }
            AuthPacket::MoreData([auth::FAST_AUTH_OK]) => Next::Wait,
            AuthPacket::MoreData([auth::FULL_AUTH_NEEDED]) if is_private => {
                Next::Send([self.password, &[0]].concat())
            }
            AuthPacket::MoreData([auth::FULL_AUTH_NEEDED]) => {
                Next::Send(vec![auth::REQUEST_PUBLIC_KEY])
            }
            AuthPacket::MoreData(key) => Next::SendEncrypted {
                key,
                plain: auth::obfuscate(self.password, &self.nonce),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONCE: Nonce = [7; 20];

    #[test]
    fn the_password_is_sent_in_clear_text_only_on_a_private_connection() {
        let needed = [1, auth::FULL_AUTH_NEEDED];
        let mut login = Login::new(b"secret", NONCE);
        assert_eq!(
            login.take(&needed, true),
            Ok(Next::Send(b"secret\0".to_vec()))
        );
        assert_eq!(
            login.take(&needed, false),
            Ok(Next::Send(vec![auth::REQUEST_PUBLIC_KEY]))
        );
        let plain = auth::obfuscate(b"secret", &NONCE);
        let key = b"PEM".as_slice();
        assert_eq!(
            login.take(b"\x01PEM", false),
            Ok(Next::SendEncrypted { key, plain })
        );
        assert_eq!(login.take(&[0, 0, 0], false), Ok(Next::Done));
    }

    #[test]
    fn an_auth_switch_uses_the_new_nonce_and_an_unknown_plugin_fails() {
        let mut login = Login::new(b"secret", NONCE);
        let other = [9; 20];
        let switch = crate::handshake::encode_auth_switch(auth::NATIVE_PLUGIN, &other);
        let proof = auth::scramble_native(b"secret", &other);
        assert_eq!(login.take(&switch, false), Ok(Next::Send(proof)));
        let unknown = crate::handshake::encode_auth_switch(b"kerberos", &other);
        assert_eq!(login.take(&unknown, false), Err(LoginError::Plugin));
    }

    #[test]
    fn a_login_fails_if_the_server_sends_too_many_packets() {
        let mut login = Login::new(b"", NONCE);
        let again = [1, auth::FAST_AUTH_OK];
        for _ in 0..PACKETS_MAX {
            assert_eq!(login.take(&again, false), Ok(Next::Wait));
        }
        assert!(login.take(&again, false).is_err());
    }
}
