//! The envelope of every object: a prefix, a head and further parts. Each is sealed (encrypted and authenticated)
//! separately. This module does no I/O.
//!
//! An object's key is derived from its name and a random salt, and a part's nonce is its number. So no nonce is used
//! twice, and a part that was moved within the object or to another name fails authentication.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use serde::{Serialize, de::DeserializeOwned};

use crate::error::{Result, StoreError};

const MAGIC: &[u8; 4] = b"VTB1";
const SALT_LENGTH: usize = 16;
const TAG_LENGTH: usize = 16;
/// The size of an object's prefix: the magic, the salt and the length of the head.
const PREFIX_LENGTH: usize = 24;

/// A store's data key. In an unencrypted store it is public, and is used only for the keyed checksums.
#[derive(Clone)]
pub(crate) struct Cipher {
    pub key: [u8; 32],
    pub encrypts: bool,
}

/// Encrypts and authenticates the parts of one stored object, and decrypts them. The object's head is part 0.
pub(crate) struct Seal {
    pub name: String,
    salt: [u8; SALT_LENGTH],
    key: [u8; 32],
    aes: Option<LessSafeKey>,
}

/// An object whose head was found intact.
pub(crate) struct Opened {
    pub seal: Seal,
    pub head: Vec<u8>,
    /// The offset in the object at which the data after the head begins.
    pub body: usize,
}

impl Cipher {
    pub fn seal(&self, name: &str) -> Seal {
        self.salted(name, rand::random())
    }

    fn salted(&self, name: &str, salt: [u8; SALT_LENGTH]) -> Seal {
        let material = [&self.key[..], &salt, name.as_bytes()].concat();
        let key = blake3::derive_key("vitrail backup 1 object", &material);
        let aes = || UnboundKey::new(&AES_256_GCM, &key).expect("the key has 32 bytes");
        Seal {
            name: name.to_owned(),
            salt,
            key,
            aes: self.encrypts.then(aes).map(LessSafeKey::new),
        }
    }

    /// Decrypts and verifies an object's head. `bytes` need not extend beyond the head.
    pub fn open(&self, name: &str, bytes: &[u8]) -> Result<Opened> {
        let damaged = || StoreError::Damaged(name.to_owned());
        let body = head_end(bytes).ok_or_else(damaged)?;
        let salt = bytes[MAGIC.len()..].first_chunk().ok_or_else(damaged)?;
        let seal = self.salted(name, *salt);
        let head = seal.open(0, bytes.get(PREFIX_LENGTH..body).ok_or_else(damaged)?)?;
        Ok(Opened { seal, head, body })
    }
}

/// How many bytes of an object are needed for its head.
pub(crate) fn head_end(bytes: &[u8]) -> Option<usize> {
    let length = bytes
        .strip_prefix(MAGIC)?
        .get(SALT_LENGTH..)?
        .first_chunk()?;
    Some(PREFIX_LENGTH + u32::from_le_bytes(*length) as usize)
}

impl Seal {
    /// Appends one part of an object to `out`, encrypted or, in an unencrypted store, with a keyed checksum.
    pub fn put(&self, part: u32, plain: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(plain);
        match &self.aes {
            Some(aes) => {
                let tag =
                    aes.seal_in_place_separate_tag(nonce(part), Aad::empty(), &mut out[start..]);
                out.extend_from_slice(tag.expect("a part is shorter than 64 GiB").as_ref());
            }
            None => out.extend_from_slice(&self.checksum(part, plain).as_bytes()[..TAG_LENGTH]),
        }
    }

    /// Assembles the complete object from its prefix, head and body.
    pub fn finish(&self, head: &[u8], body: &[u8]) -> Vec<u8> {
        let length = head.len() + TAG_LENGTH;
        let mut out = Vec::with_capacity(PREFIX_LENGTH + length + body.len());
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&self.salt);
        out.extend_from_slice(
            &u32::try_from(length)
                .expect("a head is shorter than 4 GiB")
                .to_le_bytes(),
        );
        self.put(0, head, &mut out);
        out.extend_from_slice(body);
        out
    }

    pub fn open(&self, part: u32, sealed: &[u8]) -> Result<Vec<u8>> {
        let (content, tag) = sealed
            .split_last_chunk::<TAG_LENGTH>()
            .ok_or_else(|| self.damaged())?;
        let mut plain = sealed.to_vec();
        let intact = match &self.aes {
            Some(aes) => aes
                .open_in_place(nonce(part), Aad::empty(), &mut plain)
                .is_ok(),
            None => self.checksum(part, content).as_bytes().starts_with(tag),
        };
        plain.truncate(content.len());
        intact.then_some(plain).ok_or_else(|| self.damaged())
    }

    pub fn expand(&self, compressed: &[u8]) -> Result<Vec<u8>> {
        zstd::decode_all(compressed).map_err(|_| self.damaged())
    }

    /// Decompresses and parses JSON that [`encode`] wrote.
    pub fn decode<T: DeserializeOwned>(&self, compressed: &[u8]) -> Result<T> {
        serde_json::from_slice(&self.expand(compressed)?).map_err(|_| self.damaged())
    }

    pub fn damaged(&self) -> StoreError {
        StoreError::Damaged(self.name.clone())
    }

    fn checksum(&self, part: u32, plain: &[u8]) -> blake3::Hash {
        blake3::Hasher::new_keyed(&self.key)
            .update(plain)
            .update(&part.to_le_bytes())
            .finalize()
    }
}

fn nonce(part: u32) -> Nonce {
    let mut bytes = [0; 12];
    bytes[..4].copy_from_slice(&part.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

pub(crate) fn compress(plain: &[u8]) -> Vec<u8> {
    zstd::bulk::compress(plain, 3).expect("compression in memory does not fail")
}

/// Encodes a value as compressed JSON.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    compress(&serde_json::to_vec(value).expect("all keys are texts"))
}
