//! Conversions between protobuf messages and domain types. Only this module knows both. It makes no decisions and does
//! no I/O.
//!
//! Conversion to protobuf cannot fail (`From`). Conversion from protobuf validates everything (`TryFrom`), and an error
//! names the invalid field. Most conversions are only a list of fields: see `messages!` in `field`.

use std::{fmt::Display, str::FromStr};

#[macro_use]
mod field;

mod agent;
mod backups;
mod follow;
mod keys;
mod routing;
mod topology;
mod user;
mod workflow;

pub use field::Field;
pub use routing::{UpdateError, read_update};
pub use user::{grants, password_hashes};

const MISSING: &str = "it is missing";

/// An invalid protobuf message: the field and the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("field '{field}' of the message is not valid: {reason}")]
pub struct ConvertError {
    /// The path of the field, as in `replication.source.port`.
    pub field: String,
    /// Why the field is invalid.
    pub reason: String,
}

impl ConvertError {
    pub fn new(field: &str, reason: impl Display) -> Self {
        Self {
            field: field.to_owned(),
            reason: reason.to_string(),
        }
    }

    /// The error for a required field that is not set.
    pub fn missing(field: &str) -> Self {
        Self::new(field, MISSING)
    }

    /// Prefixes the error's field path with `parent`, the field of the enclosing message.
    #[must_use]
    pub fn within(self, parent: &str) -> Self {
        Self {
            field: format!("{parent}.{}", self.field),
            reason: self.reason,
        }
    }
}

/// Converts a required message field to its domain type.
pub fn required<W, D>(field: &str, value: Option<W>) -> Result<D, ConvertError>
where
    D: TryFrom<W, Error = ConvertError>,
{
    let value = value.ok_or_else(|| ConvertError::missing(field))?;
    D::try_from(value).map_err(|error| error.within(field))
}

/// Converts each message of a list to its domain type. An error includes the index, as in `shards[2].range`.
pub fn list<W, D>(field: &str, values: Vec<W>) -> Result<Vec<D>, ConvertError>
where
    D: TryFrom<W, Error = ConvertError>,
{
    let convert = |(index, value)| {
        D::try_from(value).map_err(|error: ConvertError| error.within(&format!("{field}[{index}]")))
    };
    values.into_iter().enumerate().map(convert).collect()
}

pub fn parse<D>(field: &str, text: &str) -> Result<D, ConvertError>
where
    D: FromStr,
    D::Err: Display,
{
    text.parse()
        .map_err(|error| ConvertError::new(field, error))
}

/// Parses a string field, or returns `None` if it is empty.
pub fn parse_unless_empty<D>(field: &str, text: &str) -> Result<Option<D>, ConvertError>
where
    D: FromStr,
    D::Err: Display,
{
    if text.is_empty() {
        return Ok(None);
    }
    parse(field, text).map(Some)
}
