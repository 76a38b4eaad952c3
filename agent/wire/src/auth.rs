//! Password authentication for client and server: `mysql_native_password` and `caching_sha2_password`.
//!
//! The server side holds only double hashes, so it can verify a client without storing a password. RSA is not
//! implemented here: the caller encrypts what [`obfuscate`] returns.

use sha1::Sha1;
use sha2::{Digest, Sha256};

pub const NATIVE_PLUGIN: &[u8] = b"mysql_native_password";
pub const CACHING_SHA2_PLUGIN: &[u8] = b"caching_sha2_password";
/// The plugin that sends the password in clear text, followed by a NUL.
pub const CLEAR_PLUGIN: &[u8] = b"mysql_clear_password";

/// Length of the challenge, without the NUL that ends it on the wire.
pub const NONCE_LENGTH: usize = 20;

/// `caching_sha2_password`: the client sends this byte to request the server's public key.
pub const REQUEST_PUBLIC_KEY: u8 = 2;
/// `caching_sha2_password`: the scramble was right, OK follows.
pub const FAST_AUTH_OK: u8 = 3;
/// `caching_sha2_password`: the server needs the password itself.
pub const FULL_AUTH_NEEDED: u8 = 4;

/// The challenge of one handshake. Its bytes are never zero, as clients read it as a C string.
pub type Nonce = [u8; NONCE_LENGTH];

/// The password hashes that the router stores: SHA1(SHA1(pw)) and SHA256(SHA256(pw)).
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct DoubleHashes {
    pub native: [u8; 20],
    pub sha2: [u8; 32],
}

/// The hashes are never printed, because they allow a dictionary attack on the password.
impl std::fmt::Debug for DoubleHashes {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("DoubleHashes(..)")
    }
}

impl DoubleHashes {
    #[must_use]
    pub fn of_password(password: &[u8]) -> Self {
        Self {
            native: sha1(&[&sha1(&[password])]),
            sha2: sha256(&[&sha256(&[password])]),
        }
    }

    /// Does `response` prove the password by `mysql_native_password`?
    #[must_use]
    pub fn verify_native(&self, nonce: &Nonce, response: &[u8]) -> bool {
        let Ok(mut stage1) = <[u8; 20]>::try_from(response) else {
            return false;
        };
        xor(&mut stage1, &sha1(&[nonce, &self.native]));
        equal_in_constant_time(&sha1(&[&stage1]), &self.native)
    }

    /// Does `response` prove the password by `caching_sha2_password`'s fast path?
    #[must_use]
    pub fn verify_sha2(&self, nonce: &[u8], response: &[u8]) -> bool {
        let Ok(mut stage1) = <[u8; 32]>::try_from(response) else {
            return false;
        };
        xor(&mut stage1, &sha256(&[&self.sha2, nonce]));
        equal_in_constant_time(&sha256(&[&stage1]), &self.sha2)
    }

    /// Is `password`, received in clear text under TLS, the right one? Clients end it with a NUL.
    #[must_use]
    pub fn verify_clear(&self, password: &[u8]) -> bool {
        let password = password.strip_suffix(b"\0").unwrap_or(password);
        equal_in_constant_time(&sha256(&[&sha256(&[password])]), &self.sha2)
    }
}

/// The client's answer by `mysql_native_password`; empty for an empty password.
#[must_use]
pub fn scramble_native(password: &[u8], nonce: &Nonce) -> Vec<u8> {
    if password.is_empty() {
        return Vec::new();
    }
    let mut answer = sha1(&[password]);
    let stage2 = sha1(&[&answer]);
    xor(&mut answer, &sha1(&[nonce, &stage2]));
    answer.to_vec()
}

/// The client's answer by `caching_sha2_password`; empty for an empty password.
#[must_use]
pub fn scramble_sha2(password: &[u8], nonce: &[u8]) -> Vec<u8> {
    if password.is_empty() {
        return Vec::new();
    }
    let mut answer = sha256(&[password]);
    let stage2 = sha256(&[&answer]);
    xor(&mut answer, &sha256(&[&stage2, nonce]));
    answer.to_vec()
}

/// The NUL-terminated password XORed with the challenge, which is the plaintext for RSA (OAEP, SHA-1).
#[must_use]
pub fn obfuscate(password: &[u8], nonce: &Nonce) -> Vec<u8> {
    let mut text: Vec<u8> = password.iter().copied().chain([0]).collect();
    for (byte, mask) in text.iter_mut().zip(nonce.iter().cycle()) {
        *byte ^= mask;
    }
    text
}

/// Compares in a time that does not depend on the position of the first difference.
#[must_use]
pub fn equal_in_constant_time(left: &[u8], right: &[u8]) -> bool {
    left.len() == right.len()
        && std::hint::black_box(
            left.iter()
                .zip(right)
                .fold(0u8, |seen, (a, b)| seen | (a ^ b)),
        ) == 0
}

fn sha1(parts: &[&[u8]]) -> [u8; 20] {
    let mut hash = Sha1::new();
    for part in parts {
        hash.update(part);
    }
    hash.finalize().into()
}

fn sha256(parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(part);
    }
    hash.finalize().into()
}

fn xor(target: &mut [u8], mask: &[u8]) {
    for (byte, mask) in target.iter_mut().zip(mask) {
        *byte ^= mask;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NONCE: Nonce = *b"0123456789abcdefghij";

    /// The expected value is the result of MySQL's old `PASSWORD('secret')`, without the leading `*`.
    #[test]
    fn the_mysql_native_password_hash_equals_the_one_mysql_computes() {
        let hashes = DoubleHashes::of_password(b"secret");
        let hex: String = hashes
            .native
            .iter()
            .map(|byte| format!("{byte:02X}"))
            .collect();
        assert_eq!(hex, "14E65567ABDB5135D0CFD9A70B3032C179A49EE7");
    }

    #[test]
    fn password_hashes_are_hidden_in_debug_output() {
        assert_eq!(
            format!("{:?}", DoubleHashes::of_password(b"secret")),
            "DoubleHashes(..)"
        );
    }

    #[test]
    fn auth_responses_of_a_wrong_length_are_refused() {
        let hashes = DoubleHashes::of_password(b"secret");
        for length in [0, 1, 19, 20, 21, 31, 32, 33] {
            assert!(!hashes.verify_native(&NONCE, &vec![0; length]));
            assert!(!hashes.verify_sha2(&NONCE, &vec![0; length]));
        }
    }

    #[test]
    fn xor_with_the_nonce_recovers_an_obfuscated_password() {
        let long = b"a password that is longer than the challenge";
        let mut text = obfuscate(long, &NONCE);
        for (byte, mask) in text.iter_mut().zip(NONCE.iter().cycle()) {
            *byte ^= mask;
        }
        assert_eq!(text, [long.as_slice(), b"\0"].concat());
    }

    proptest! {
        #[test]
        fn only_the_right_password_is_accepted(
            password in proptest::collection::vec(1u8.., 1..40),
            other in proptest::collection::vec(1u8.., 1..40),
        ) {
            let hashes = DoubleHashes::of_password(&password);
            prop_assert!(hashes.verify_native(&NONCE, &scramble_native(&password, &NONCE)));
            prop_assert!(hashes.verify_sha2(&NONCE, &scramble_sha2(&password, &NONCE)));
            prop_assert!(hashes.verify_clear(&password));
            prop_assert!(hashes.verify_clear(&[&password[..], b"\0"].concat()));
            if other != password {
                prop_assert!(!hashes.verify_native(&NONCE, &scramble_native(&other, &NONCE)));
                prop_assert!(!hashes.verify_sha2(&NONCE, &scramble_sha2(&other, &NONCE)));
                prop_assert!(!hashes.verify_clear(&other));
            }
        }
    }
}
