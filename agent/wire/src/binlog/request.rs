//! `COM_BINLOG_DUMP_GTID`: a replica's request for every transaction that it lacks.

use crate::{Malformed, PayloadReader};

const NON_BLOCK: u16 = 1;
const BY_GTID: u16 = 4;
/// The marker of a GTID set with tags: a 1 in both the first and the last byte of its 8-byte UUID count.
const TAGGED: u64 = 1 << 56 | 1;

/// The GTID numbers of one source server, as inclusive intervals.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Intervals {
    pub sid: [u8; 16],
    /// The GTID tag, of at most 32 bytes. Empty if there is none.
    pub tag: Vec<u8>,
    pub intervals: Vec<(u64, u64)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DumpRequest {
    pub server_id: u32,
    pub have: Vec<Intervals>,
    /// Whether the source ends the stream at the end of its log, instead of waiting for more.
    pub ends: bool,
}

impl DumpRequest {
    /// Parses the command's arguments. The file name and position are ignored, because they apply to one server only.
    pub fn parse(arguments: &[u8]) -> Result<Self, Malformed> {
        let mut reader = PayloadReader::new(arguments);
        let (flags, server_id, name_length) = (reader.u16()?, reader.u32()?, reader.u32()?);
        reader.take(name_length as usize)?;
        reader.u64()?;
        let length = if reader.is_empty() { 0 } else { reader.u32()? };
        Ok(Self {
            server_id,
            have: parse_set(PayloadReader::new(reader.take(length as usize)?))?,
            ends: flags & NON_BLOCK != 0,
        })
    }

    /// Encodes the command's arguments.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let count = self.have.len() as u64;
        // Use the tagged encoding only if a GTID has a tag, because servers before 8.3 cannot read it.
        let tagged = self.have.iter().any(|source| !source.tag.is_empty());
        let head = if tagged { TAGGED | count << 8 } else { count };
        let mut set = head.to_le_bytes().to_vec();
        for source in &self.have {
            set.extend(source.sid);
            if tagged {
                set.push((source.tag.len() as u8) << 1);
                set.extend(&source.tag);
            }
            set.extend((source.intervals.len() as u64).to_le_bytes());
            for (from, to) in &source.intervals {
                set.extend([*from, to.saturating_add(1)].map(u64::to_le_bytes).concat());
            }
        }
        let flags = BY_GTID | if self.ends { NON_BLOCK } else { 0 };
        let (no_name, position) = ([0; 4], 4_u64.to_le_bytes());
        [
            &flags.to_le_bytes()[..],
            &self.server_id.to_le_bytes(),
            &no_name,
            &position,
            &(set.len() as u32).to_le_bytes(),
            &set,
        ]
        .concat()
    }
}

fn parse_set(mut reader: PayloadReader<'_>) -> Result<Vec<Intervals>, Malformed> {
    let head = if reader.is_empty() { 0 } else { reader.u64()? };
    let tagged = head & TAGGED == TAGGED;
    let count = if tagged { (head ^ TAGGED) >> 8 } else { head };
    let mut sources = Vec::new();
    for _ in 0..count {
        let mut source = Intervals {
            sid: reader.array()?,
            ..Intervals::default()
        };
        if tagged {
            let length = reader.u8()? >> 1;
            source.tag = reader.take(length.into())?.to_vec();
        }
        for _ in 0..reader.u64()? {
            let (from, behind) = (reader.u64()?, reader.u64()?);
            if from == 0 || behind <= from || behind > i64::MAX.cast_unsigned() {
                return Err(Malformed("GTID interval that is empty or out of range"));
            }
            source.intervals.push((from, behind - 1));
        }
        sources.push(source);
    }
    Ok(sources)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_request_round_trips_and_a_truncated_one_is_refused() {
        for (tag, ends) in [("", false), ("night", true)] {
            let source = |sid| Intervals {
                sid: [sid; 16],
                tag: tag.into(),
                intervals: vec![(1, 5), (9, 9)],
            };
            let mut request = DumpRequest {
                server_id: 7,
                have: vec![source(1), source(2)],
                ends,
            };
            let bytes = request.encode();
            assert_eq!(DumpRequest::parse(&bytes).as_ref(), Ok(&request));
            assert!((19..bytes.len()).all(|end| DumpRequest::parse(&bytes[..end]).is_err()));
            request.have[0].intervals[0] = (0, 5);
            assert!(DumpRequest::parse(&request.encode()).is_err());
        }
    }
}
