//! Keyspace ids, and the destinations that a vindex maps a row to. An id is a byte string, and a shard is a range of
//! ids. This module does not know the shards.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;

/// Longer ids are allocated on the heap. Only vindexes that keep the client's own bytes produce them.
const INLINE_LENGTH_MAX: usize = 22;

/// The byte string, of any length, that decides a row's shard. Ids are compared byte by byte.
#[derive(Clone)]
pub struct KeyspaceId(Bytes);

#[derive(Clone)]
enum Bytes {
    Inline {
        length: u8,
        bytes: [u8; INLINE_LENGTH_MAX],
    },
    Long(Box<[u8]>),
}

impl KeyspaceId {
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Bytes::Inline { length, bytes } => &bytes[..usize::from(*length)],
            Bytes::Long(bytes) => bytes,
        }
    }

    /// The smallest id greater than all ids with this prefix, or `None` if there is none.
    pub fn after_prefix(&self) -> Option<KeyspaceId> {
        let last = self.iter().rposition(|byte| *byte != 0xFF)?;
        let mut bytes = self[..=last].to_vec();
        bytes[last] += 1;
        Some(KeyspaceId::from(bytes.as_slice()))
    }

    /// The smallest id greater than this one.
    pub fn next(&self) -> KeyspaceId {
        let mut bytes = self.to_vec();
        bytes.push(0);
        KeyspaceId::from(bytes.as_slice())
    }
}

impl From<&[u8]> for KeyspaceId {
    #[inline]
    fn from(id: &[u8]) -> Self {
        if id.len() > INLINE_LENGTH_MAX {
            return KeyspaceId(Bytes::Long(id.into()));
        }
        let mut bytes = [0; INLINE_LENGTH_MAX];
        bytes[..id.len()].copy_from_slice(id);
        KeyspaceId(Bytes::Inline {
            length: id.len() as u8,
            bytes,
        })
    }
}

impl<const N: usize> From<[u8; N]> for KeyspaceId {
    #[inline]
    fn from(id: [u8; N]) -> Self {
        KeyspaceId::from(id.as_slice())
    }
}

impl Deref for KeyspaceId {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl Borrow<[u8]> for KeyspaceId {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl PartialEq for KeyspaceId {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for KeyspaceId {}

impl PartialOrd for KeyspaceId {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for KeyspaceId {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl std::hash::Hash for KeyspaceId {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

/// Prints the id in hexadecimal, as operators read and write it.
impl fmt::Display for KeyspaceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for KeyspaceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyspaceId({self})")
    }
}

/// The keyspace ids that rows with given values can have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    One(KeyspaceId),
    /// The ids from `from` (inclusive) to `to` (exclusive). Without `to` there is no upper bound.
    Range {
        from: KeyspaceId,
        to: Option<KeyspaceId>,
    },
    /// No row can have these values: reads find nothing, and writes of them must be refused.
    None,
}

impl Destination {
    pub fn of_prefix(prefix: &[u8]) -> Self {
        let from = KeyspaceId::from(prefix);
        let to = from.after_prefix();
        Destination::Range { from, to }
    }
}

impl<T: Into<KeyspaceId>> From<Option<T>> for Destination {
    fn from(id: Option<T>) -> Self {
        id.map_or(Destination::None, |id| Destination::One(id.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_of_every_length_compare_by_their_bytes() {
        let ids = [
            vec![],
            vec![0],
            vec![1; 22],
            vec![1; 23],
            vec![1; 40],
            vec![2],
        ];
        for (index, bytes) in ids.iter().enumerate() {
            let id = KeyspaceId::from(bytes.as_slice());
            assert_eq!(id.as_bytes(), bytes);
            assert!(id.next() > id);
            assert!(ids[index + 1..].iter().all(|more| id.as_bytes() < more));
        }
        assert_eq!(KeyspaceId::from([0x0A, 0xFF]).to_string(), "0aff");
        assert!(size_of::<KeyspaceId>() <= 24);
    }

    #[test]
    fn after_prefix_returns_the_first_id_without_that_prefix() {
        let after = |prefix: &[u8]| {
            KeyspaceId::from(prefix)
                .after_prefix()
                .map(|id| id.to_vec())
        };
        assert_eq!(after(&[1, 2]), Some(vec![1, 3]));
        assert_eq!(after(&[1, 0xFF]), Some(vec![2]));
        assert_eq!(after(&[0xFF, 0xFF]), None);
        assert_eq!(after(&[]), None);
    }
}
