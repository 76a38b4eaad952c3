//! Reads the events inside a compressed transaction (`binlog_transaction_compression`). They have no checksums.

use std::io::Read;

use super::{Event, statement, table_of};
use crate::{
    Malformed, PayloadReader,
    binlog::{EVENT_HEADER_LENGTH, EventHeader, EventType, edit::content},
};

const FIELD_END: u64 = 0;
const FIELD_COMPRESSION: u64 = 2;
const ZSTD: u64 = 0;
const UNCOMPRESSED: u64 = 255;
const DAMAGED: Malformed = Malformed("compressed transaction that cannot be decompressed");

/// Decompresses one event at a time, because the transaction may be far larger than its compressed form.
pub struct Payload<'a> {
    source: Box<dyn Read + 'a>,
    event: Vec<u8>,
}

impl<'a> Payload<'a> {
    /// Returns `None` if the event is not a compressed transaction.
    pub fn open(event: &'a [u8], has_checksum: bool) -> Result<Option<Self>, Malformed> {
        if EventHeader::parse(event)?.kind != EventType::TRANSACTION_PAYLOAD {
            return Ok(None);
        }
        let (mut reader, mut compression) =
            (PayloadReader::new(content(event, has_checksum)), None);
        reader.take(EVENT_HEADER_LENGTH)?;
        loop {
            match reader.lenenc()? {
                FIELD_END => break,
                FIELD_COMPRESSION => {
                    compression = Some(PayloadReader::new(reader.lenenc_bytes()?).lenenc()?)
                }
                _ => _ = reader.lenenc_bytes()?,
            }
        }
        let source: Box<dyn Read + 'a> = match compression {
            Some(ZSTD) => Box::new(zstd::Decoder::with_buffer(reader.rest()).map_err(|_| DAMAGED)?),
            Some(UNCOMPRESSED) => Box::new(reader.rest()),
            _ => return Err(Malformed("transaction with an unknown kind of compression")),
        };
        Ok(Some(Self {
            source,
            event: Vec::new(),
        }))
    }

    /// The next event with its bytes.
    pub fn next_event(&mut self) -> Result<Option<(Event<'_>, &[u8])>, Malformed> {
        self.event.clear();
        if self.append(EVENT_HEADER_LENGTH)? == 0 {
            return Ok(None);
        }
        let header = EventHeader::parse(&self.event)?;
        let length = header.length as usize - EVENT_HEADER_LENGTH;
        if self.append(length)? < length {
            return Err(DAMAGED);
        }
        let found = match header.kind {
            EventType::QUERY => statement(PayloadReader::new(&self.event[EVENT_HEADER_LENGTH..]))?,
            EventType::TABLE_MAP => {
                let (schema, table) = table_of(&self.event)?;
                Event::Table { schema, table }
            }
            _ => Event::Inside,
        };
        Ok(Some((found, &self.event)))
    }

    fn append(&mut self, length: usize) -> Result<usize, Malformed> {
        let mut part = (&mut self.source).take(length as u64);
        part.read_to_end(&mut self.event).map_err(|_| DAMAGED)
    }
}
