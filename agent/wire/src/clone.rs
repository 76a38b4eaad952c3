//! The messages of MySQL's CLONE protocol, as far as a receiver with one task needs them. It does not read pages.
//!
//! The plugin's framing is little-endian; InnoDB's descriptors inside it are big-endian.

use crate::{Malformed, PayloadReader};

/// Our version of the CLONE protocol. The donor answers with the lower of this and its own.
const PROTOCOL_VERSION: u32 = 0x0102;
const PROTOCOL_VERSION_OLDEST: u32 = 0x0100;
const DESCRIPTOR_VERSION: u32 = 100;
const INNODB: u8 = 12;
const LOCATOR_LENGTH: u32 = 34;
const LOCK_WAIT_SECONDS: u32 = 60;
const WITHOUT_LOCK: u32 = 1 << 31;
const STAGE_BEGINS: u16 = 1;
const STAGE_ACKNOWLEDGED: u16 = 2;
const FILE_ENCRYPTED: u16 = 4 | 32;
const FILE_DELETED: u16 = 16;

/// The request that makes the donor send the data.
pub const EXECUTE: &[u8] = &[4];
/// The last request on a connection.
pub const EXIT: &[u8] = &[6];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    Begun,
    Files,
    /// The stage that sends the pages that changed while the files were being sent.
    Pages,
    Redo,
    Done,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct File {
    /// The file's number. Redo files are numbered separately from data files.
    pub index: u32,
    /// The file's name, which is empty for redo files.
    pub name: Vec<u8>,
    pub size: u64,
    pub space_id: u32,
    pub space_flags: u32,
    pub encrypted: bool,
    pub deleted: bool,
}

/// The file and offset to which the data in the donor's next message belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    pub file: u32,
    pub offset: u64,
    pub length: u32,
    /// The size to which the tablespace has grown. It is given with page 0 in [`Stage::Pages`].
    pub space_size: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer<'a> {
    /// The locator, which identifies this clone in acknowledgements.
    Locator(&'a [u8]),
    Begins {
        stage: Stage,
        bytes: u64,
    },
    /// A stage has ended, and the donor waits for an [`acknowledgement`] on another connection.
    Ends {
        stage: Stage,
        descriptor: &'a [u8],
    },
    /// Concurrent DDL created, renamed or deleted a file that belongs to a stage of the clone that has not begun.
    File(Stage, File),
    Extent(Extent),
    Data(&'a [u8]),
    Complete,
    Error {
        code: u32,
        message: &'a [u8],
    },
    /// Messages that are ignored: plugins, settings, collations and keepalives.
    Other,
}

/// Builds the first request. Servers before 8.0.27 cannot clone during DDL, so `lock` must be set to block it.
#[must_use]
pub fn begin(lock: bool) -> Vec<u8> {
    let mut out = vec![1];
    out.extend(PROTOCOL_VERSION.to_le_bytes());
    out.extend((LOCK_WAIT_SECONDS | if lock { 0 } else { WITHOUT_LOCK }).to_le_bytes());
    out.push(INNODB);
    out.extend(LOCATOR_LENGTH.to_le_bytes());
    let end = out.len() + LOCATOR_LENGTH as usize;
    out.extend(
        [DESCRIPTOR_VERSION, LOCATOR_LENGTH, 1]
            .map(u32::to_be_bytes)
            .concat(),
    );
    out.resize(end, 0);
    out
}

#[must_use]
pub fn acknowledgement(locator: &[u8], descriptor: &[u8]) -> Vec<u8> {
    let length = (descriptor.len() as u32).to_le_bytes();
    let mut out = [&[5, 0, 0, 0, 0], locator, &length, descriptor].concat();
    if let Some(flags) = out.last_mut() {
        *flags |= STAGE_ACKNOWLEDGED as u8;
    }
    out
}

impl<'a> Answer<'a> {
    /// Parses a donor's message. Anything unexpected is an error, because guessing could corrupt the copy.
    pub fn parse(payload: &'a [u8]) -> Result<Self, Malformed> {
        let mut reader = PayloadReader::new(payload);
        Ok(match reader.u8()? {
            1 if (PROTOCOL_VERSION_OLDEST..=PROTOCOL_VERSION).contains(&reader.u32()?) => {
                Self::Locator(reader.rest())
            }
            2 if reader.array()? == [INNODB, 0] => descriptor(reader.rest())?,
            3 => Self::Data(reader.rest()),
            4..=8 => Self::Other,
            99 => Self::Complete,
            100 => Self::Error {
                code: reader.u32()?,
                message: reader.rest(),
            },
            _ => return Err(Malformed("CLONE message of an unknown kind or version")),
        })
    }
}

fn descriptor(bytes: &[u8]) -> Result<Answer<'_>, Malformed> {
    let reader = &mut PayloadReader::new(bytes);
    if word(reader)? != DESCRIPTOR_VERSION || word(reader)? as usize != bytes.len() {
        return Err(Malformed("CLONE descriptor of an unknown version"));
    }
    let answer = match word(reader)? {
        2 => return Ok(Answer::Other),
        3 => {
            let stage = stage(reader)?;
            reader.take(12)?;
            let (estimate, _on_disk) = (long(reader)?, long(reader)?);
            match u16::from_be_bytes(reader.array()?) {
                flags if flags & STAGE_ACKNOWLEDGED != 0 => Answer::Other,
                flags if flags & STAGE_BEGINS != 0 => Answer::Begins {
                    stage,
                    bytes: estimate,
                },
                _ => Answer::Ends {
                    stage,
                    descriptor: bytes,
                },
            }
        }
        4 => return Ok(Answer::File(stage(reader)?, file(reader)?)),
        5 => {
            reader.take(16)?;
            Answer::Extent(Extent {
                file: word(reader)?,
                length: word(reader)?,
                offset: long(reader)?,
                space_size: long(reader)?,
            })
        }
        _ => return Err(Malformed("CLONE descriptor of an unknown kind")),
    };
    reader
        .is_empty()
        .then_some(answer)
        .ok_or(Malformed("CLONE descriptor with unknown fields"))
}

fn file(reader: &mut PayloadReader<'_>) -> Result<File, Malformed> {
    let (size, _allocated) = (long(reader)?, long(reader)?);
    let (space_flags, _block_size) = (word(reader)?, word(reader)?);
    let flags = u16::from_be_bytes(reader.array()?);
    let (space_id, index, _chunks) = (word(reader)?, word(reader)?, long(reader)?);
    let length = word(reader)? as usize;
    let name = PayloadReader::new(reader.take(length)?)
        .nul_bytes_or_rest()
        .to_vec();
    Ok(File {
        index,
        name,
        size,
        space_id,
        space_flags,
        encrypted: flags & FILE_ENCRYPTED != 0,
        deleted: flags & FILE_DELETED != 0,
    })
}

fn stage(reader: &mut PayloadReader<'_>) -> Result<Stage, Malformed> {
    Ok(match word(reader)? {
        1 => Stage::Begun,
        2 => Stage::Files,
        3 => Stage::Pages,
        4 => Stage::Redo,
        5 => Stage::Done,
        _ => return Err(Malformed("unknown stage of CLONE")),
    })
}

fn word(reader: &mut PayloadReader<'_>) -> Result<u32, Malformed> {
    reader.array().map(u32::from_be_bytes)
}

fn long(reader: &mut PayloadReader<'_>) -> Result<u64, Malformed> {
    reader.array().map(u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn message(version: u32, kind: u32, fields: &[u8]) -> Vec<u8> {
        let head = [version, fields.len() as u32 + 12, kind]
            .map(u32::to_be_bytes)
            .concat();
        [&[2, INNODB, 0], &head[..], fields].concat()
    }

    #[test]
    fn unknown_clone_messages_from_a_newer_server_are_refused() {
        assert!(matches!(
            Answer::parse(&message(100, 5, &[0; 40])),
            Ok(Answer::Extent(_))
        ));
        for later in [
            message(101, 5, &[0; 40]),
            message(100, 5, &[0; 44]),
            message(100, 6, &[]),
            vec![1, 3, 1, 0, 0],
            vec![9],
        ] {
            assert!(Answer::parse(&later).is_err(), "{later:?}");
        }
    }

    proptest! {
        #[test]
        fn a_truncated_clone_protocol_descriptor_is_refused(kind in 2..6_u32, fields in prop::collection::vec(0..4_u8, 0..80)) {
            let whole = message(100, kind, &fields);
            let _ = Answer::parse(&whole);
            prop_assert!(Answer::parse(&whole[..whole.len() - 1]).is_err());
        }
    }
}
