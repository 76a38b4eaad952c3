//! The character set of a logged statement. MySQL logs the text as the client sent it.

use super::EVENT_HEADER_LENGTH;
use crate::{Malformed, PayloadReader, collation};

/// The `character_set_client` of a QUERY event.
#[must_use]
pub fn statement_charset(event: &[u8]) -> &'static str {
    // All collations above 255 belong to utf8mb4.
    let id = client_collation(event)
        .ok()
        .and_then(|it| u8::try_from(it).ok());
    id.and_then(collation::by_id)
        .map_or("utf8mb4", |it| it.character_set)
}

/// Reads the client collation (status variable 4). Only flags, SQL mode, catalog and AUTO_INCREMENT precede it.
fn client_collation(event: &[u8]) -> Result<u16, Malformed> {
    let mut reader = PayloadReader::new(event);
    reader.take(EVENT_HEADER_LENGTH + 11)?;
    let length = reader.u16()?;
    let mut status = PayloadReader::new(reader.take(length.into())?);
    loop {
        let length = match status.u8()? {
            0 | 3 => 4,
            1 => 8,
            6 => status.u8()?,
            4 => return status.u16(),
            _ => return Err(Malformed("query event without a character set")),
        };
        status.take(length.into())?;
    }
}
