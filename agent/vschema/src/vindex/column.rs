//! The single-column vindex functions that compute a keyspace id. `multicol` combines them.

use std::collections::BTreeMap;
use std::hash::Hasher as _;

use md5::{Digest as _, Md5};
use twox_hash::XxHash64;

use super::function::Reads;
use super::id::KeyspaceId;
use super::params::ParamReader;
use super::value::{TextBuffer, Value};
use super::{VindexError, des, unicode};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Column {
    Hash,
    XxHash,
    Binary,
    BinaryMd5,
    Numeric,
    ReverseBits,
    StaticMap {
        numbers: BTreeMap<u64, u64>,
        /// The vindex function for numbers that are not in the static map.
        fallback: Option<Box<Column>>,
    },
    LooseXxHash,
    LooseMd5,
    TextXxHash,
}

impl Column {
    /// Returns `None` if `type_name` is not a single-column function.
    pub fn new(type_name: &str, params: &mut ParamReader<'_>) -> Result<Option<Self>, VindexError> {
        Ok(Some(match type_name {
            "hash" => Column::Hash,
            "xxhash" => Column::XxHash,
            "binary" => Column::Binary,
            "binary_md5" => Column::BinaryMd5,
            "numeric" => Column::Numeric,
            "reverse_bits" => Column::ReverseBits,
            "numeric_static_map" => static_map(params)?,
            "unicode_loose_xxhash" => Column::LooseXxHash,
            "unicode_loose_md5" => Column::LooseMd5,
            super::TEXT_XXHASH => Column::TextXxHash,
            _ => return Ok(None),
        }))
    }

    pub fn cost(&self) -> u32 {
        match self {
            Column::Binary | Column::Numeric => 0,
            _ => 1,
        }
    }

    pub fn reads(&self) -> Reads {
        match self {
            Column::Hash | Column::Numeric | Column::ReverseBits | Column::StaticMap { .. } => {
                Reads::Numbers
            }
            Column::XxHash | Column::Binary | Column::BinaryMd5 => Reads::Bytes,
            Column::LooseXxHash | Column::LooseMd5 | Column::TextXxHash => Reads::LooseText,
        }
    }

    /// Returns the keyspace id of a value, or `None` if no row can have this value.
    #[inline]
    pub fn id(&self, value: Value<'_>) -> Option<KeyspaceId> {
        let text = &mut TextBuffer::default();
        Some(match self {
            Column::Hash => match (value.bits(), value) {
                (Some(bits), _) => des::block(bits).to_be_bytes().into(),
                (None, Value::Bytes(text)) => return hash_of_text(text),
                // Vitess has no place for NULL. The other functions take it for ''.
                (None, _) => return hash_of_text(b""),
            },
            Column::XxHash => xxhash(value.text(text)).into(),
            Column::Binary => value.text(text).into(),
            Column::BinaryMd5 => md5(value.text(text)).into(),
            Column::Numeric => value.unsigned()?.to_be_bytes().into(),
            Column::ReverseBits => value.unsigned()?.reverse_bits().to_be_bytes().into(),
            Column::StaticMap { numbers, fallback } => {
                let number = value.unsigned()?;
                match (numbers.get(&number), fallback) {
                    (Some(mapped), _) => mapped.to_be_bytes().into(),
                    (None, Some(fallback)) => fallback.id(value)?,
                    (None, None) => number.to_be_bytes().into(),
                }
            }
            Column::LooseXxHash => {
                let mut hasher = XxHash64::with_seed(0);
                unicode::fold(value.text(text), |piece| hasher.write(piece))?;
                hasher.finish().to_le_bytes().into()
            }
            Column::TextXxHash => {
                let mut hasher = XxHash64::with_seed(0);
                unicode::collated::fold(value.text(text), |piece| hasher.write(piece))?;
                hasher.finish().to_le_bytes().into()
            }
            Column::LooseMd5 => {
                let mut hasher = Md5::new();
                unicode::fold(value.text(text), |piece| hasher.update(piece))?;
                <[u8; 16]>::from(hasher.finalize()).into()
            }
        })
    }

    /// Returns the value that maps to this keyspace id, if the function is reversible.
    pub fn value<'a>(&self, id: &'a [u8]) -> Option<Value<'a>> {
        let number = || id.try_into().ok().map(u64::from_be_bytes);
        match self {
            Column::Hash => Some(Value::Unsigned(des::block(number()?))),
            Column::Numeric => Some(Value::Unsigned(number()?)),
            Column::ReverseBits => Some(Value::Unsigned(number()?.reverse_bits())),
            Column::Binary => Some(Value::Bytes(id)),
            _ => None,
        }
    }
}

pub(super) fn xxhash(bytes: &[u8]) -> [u8; 8] {
    XxHash64::oneshot(0, bytes).to_le_bytes()
}

pub(super) fn md5(bytes: &[u8]) -> [u8; 16] {
    Md5::digest(bytes).into()
}

fn static_map(params: &mut ParamReader<'_>) -> Result<Column, VindexError> {
    if params.get("json_path").is_some() {
        let expected =
            "omitted, because routers do not read files: put the file's text into `json`";
        return Err(params.wrong("json_path", expected));
    }
    let json = params.need("json", "the numbers, as in `{\"1\": 2}`")?;
    let wrong = || params.wrong("json", "a JSON object of numbers, as in `{\"1\": 2}`");
    let numbers: BTreeMap<u64, u64> = serde_json::from_str(json).map_err(|_| wrong())?;
    let Some(name) = params.get("fallback_type") else {
        let fallback = None;
        return Ok(Column::StaticMap { numbers, fallback });
    };
    // The fallback function gets no params, so it cannot itself be a `numeric_static_map`.
    let none = super::Params::new();
    let fallback = Column::new(name, &mut ParamReader::new(name, &none))?;
    let fallback = fallback.ok_or_else(|| params.wrong("fallback_type", OF_ONE_COLUMN))?;
    Ok(Column::StaticMap {
        numbers,
        fallback: Some(Box::new(fallback)),
    })
}

pub(super) const OF_ONE_COLUMN: &str =
    "a single-column vindex type that needs no lookup table, such as `hash` or `xxhash`";

/// Text that compares equal to a number is in that number's shard, so that an integer column can become a text column.
#[cold]
fn hash_of_text(text: &[u8]) -> Option<KeyspaceId> {
    let digits = unicode::as_number(text).unwrap_or_default();
    let number = digits.parse().map(Value::Unsigned);
    match number.or_else(|_| digits.parse().map(Value::Signed)) {
        Ok(number) => Column::Hash.id(number),
        Err(_) => Column::TextXxHash.id(Value::Bytes(text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_puts_text_where_equal_text_and_an_equal_number_are() {
        let id = |text: &str| Column::Hash.id(Value::Bytes(text.as_bytes())).unwrap();
        for (text, number) in [
            ("17", 17),
            ("17  ", 17),
            ("\u{ff11}\u{ff17}", 17),
            ("-5", -5),
        ] {
            assert_eq!(
                Some(id(text)),
                Column::Hash.id(Value::Signed(number)),
                "{text}"
            );
        }
        assert_eq!(id("Ann"), id("ann "));
        assert_ne!(id("ann"), id("bob"));
    }
}
