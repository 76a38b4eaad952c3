//! Replaces a shard's schema name with the keyspace name in the column definitions sent to the client. Rows are not
//! inspected.

use vt_wire::packet::{HEADER_LENGTH, Header};
use vt_wire::reader::put_lenenc_bytes;
use vt_wire::response::{ERR_BYTE, OK_BYTE, read_column_count};
use vt_wire::scanner::Answer;
use vt_wire::{Capabilities, PayloadReader};

use crate::catalog::Names;
use crate::net::socket::Channel;

/// The prefix of every column definition. A length byte and the schema name follow it.
pub const CATALOG: &[u8] = b"\x03def";

/// Tracks how many column definitions of a response are still to come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Head {
    Count,
    Left(u64),
}

impl Head {
    pub fn of(answer: Answer) -> Self {
        match answer {
            Answer::Results => Self::Count,
            // A PREPARE response has only definitions and no rows.
            Answer::Prepare => Self::Left(u64::MAX),
            _ => Self::Left(0),
        }
    }

    /// Renames schemas in the first `ready` bytes of the input, in place. Returns their new length.
    pub fn rename(
        &mut self,
        server: &mut Channel,
        mut ready: usize,
        names: &Names,
        origins: &mut &[Vec<u8>],
        capabilities: Capabilities,
    ) -> usize {
        let mut at = 0;
        while *self != Self::Left(0)
            && let Some(mut header) = Header::peek(&server.input()[at..ready])
        {
            let body = at + HEADER_LENGTH;
            let Some(payload) = server.input()[..ready].get(body..body + header.length) else {
                *self = Self::Left(0);
                break;
            };
            *self = Self::Left(match (*self, payload.first()) {
                (Self::Left(left), _) => left - 1,
                (Self::Count, Some(&(OK_BYTE | ERR_BYTE))) => 0,
                (Self::Count, _) => match read_column_count(payload, capabilities) {
                    Ok((count, true)) => count,
                    _ => 0,
                },
            });
            if payload.starts_with(CATALOG)
                && let Some(new) = origins
                    .split_off_first()
                    .and_then(|it| with_origin(payload, it))
            {
                server.replace(body, header.length, &new);
                ready = ready - header.length + new.len();
                header.length = new.len();
            } else if let Some([length, rest @ ..]) = payload.strip_prefix(CATALOG)
                && let Some(schema) = rest.get(..usize::from(*length))
                && let Some(keyspace) = names.keyspaces.get(schema)
            {
                let (old, new, field) = (schema.len(), keyspace.len(), body + CATALOG.len());
                header.length = header.length - old + new;
                ready = ready - old + new;
                server.replace(field + 1, old, keyspace.as_bytes());
                server.input_mut()[field] = new as u8;
            }
            server.input_mut()[at..at + 3].copy_from_slice(&header.length.to_le_bytes()[..3]);
            at = body + header.length;
        }
        ready
    }
}

/// Fills a column definition that has no schema with the names and flags of `origin`. It keeps its own type, in which
/// the values are sent. A union may have widened its length, so that is restored if the type is the same.
fn with_origin(own: &[u8], origin: &[u8]) -> Option<Vec<u8>> {
    /// The offsets in the fixed-length part after the names.
    const CHARSET: std::ops::Range<usize> = 1..3;
    const TYPE: usize = 7;
    const FLAGS: std::ops::Range<usize> = 8..10;
    /// The one flag that changes what a binary value means.
    const UNSIGNED: u8 = 32;
    let (([_, schema, _, _, name, _], fixed), (names, flags)) = (fields(own)?, fields(origin)?);
    if !schema.is_empty() || names[1].is_empty() || names[4] != name {
        return None;
    }
    let mut out = Vec::with_capacity(origin.len());
    names.iter().for_each(|it| put_lenenc_bytes(&mut out, it));
    let (ours, theirs) = (fixed.get(FLAGS)?, flags.get(FLAGS)?);
    let is_alike = fixed[CHARSET] == flags[CHARSET] && fixed[TYPE] == flags[TYPE];
    out.extend_from_slice(&(if is_alike { flags } else { fixed })[..FLAGS.start]);
    out.extend([(theirs[0] & !UNSIGNED) | (ours[0] & UNSIGNED), theirs[1]]);
    out.extend_from_slice(&fixed[FLAGS.end..]);
    Some(out)
}

/// The number of characters to which the column's numbers are padded, if it is ZEROFILL.
pub fn padded_width(definition: &[u8]) -> Option<usize> {
    const ZEROFILL: u8 = 64;
    /// The integer types, FLOAT, DOUBLE and DECIMAL. A YEAR has the flag too.
    const NUMBERS: [u8; 8] = [1, 2, 3, 4, 5, 8, 9, 246];
    let (_, &[_, _, _, width, 0, 0, 0, kind, flags, ..]) = fields(definition)? else {
        return None;
    };
    (flags & ZEROFILL != 0 && NUMBERS.contains(&kind)).then_some(width.into())
}

/// Splits a column definition into catalog, schema, table, org_table, name, org_name and the fixed-length rest.
fn fields(definition: &[u8]) -> Option<([&[u8]; 6], &[u8])> {
    let mut reader = PayloadReader::new(definition);
    let mut names = [&[][..]; 6];
    for name in &mut names {
        *name = reader.lenenc_bytes().ok()?;
    }
    Some((names, reader.rest()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition(schema: &str, kind: u8, length: u8) -> Vec<u8> {
        let mut out = Vec::new();
        for name in ["def", schema, "t", "t", "c", "c"] {
            put_lenenc_bytes(&mut out, name.as_bytes());
        }
        out.extend([12, 63, 0, length, 0, 0, 0, kind, 0, 0, 0, 0, 0]);
        out
    }

    #[test]
    fn a_column_of_a_union_gets_its_original_length_unless_its_type_has_changed() {
        let restored = |kind| with_origin(&definition("", kind, 16), &definition("shop", 16, 9));
        assert_eq!(restored(16), Some(definition("shop", 16, 9)));
        assert_eq!(restored(8), Some(definition("shop", 8, 16)));
    }
}
