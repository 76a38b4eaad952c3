//! Checks the binary log walker: it stays inside the file and on event boundaries, and finds the transactions that were
//! written.

use vt_wire::Malformed;
use vt_wire::binlog::{
    BinlogWalker, EVENT_HEADER_LENGTH, EventHeader, EventType, MAGIC, READ_LENGTH_MAX,
    TransactionId, TransactionStart, Walk, find_transaction,
};

use crate::choices::Choices;

const VERSION: [u8; 2] = [4, 0];
const SERVER_VERSION_LENGTH: usize = 50;
/// The most events in a generated file.
const EVENTS_MAX: usize = 40;

/// Uses arbitrary bytes as a file, as events after a format description, and as choices for generating a valid file.
pub fn check(input: &[u8]) {
    let mut choices = Choices::new(input);
    let has_checksums = choices.flag();
    let cut = usize::from(choices.u16());
    let bytes = choices.rest();
    walk(bytes, bytes.len());
    walk(&[&MAGIC, bytes].concat(), MAGIC.len() + bytes.len());
    let mut file = File::new(has_checksums);
    let start = file.bytes.len();
    walk(&[&file.bytes, bytes].concat(), start + bytes.len());
    file.fill(&mut Choices::new(bytes));
    file.is_found_in_whole_and_cut(start + cut % (file.bytes.len() - start + 1));
}

/// Walks the file to its end or first error. Returns the transactions found, and the end offset.
fn walk(file: &[u8], length: usize) -> (Vec<TransactionStart>, Option<u64>) {
    let mut walker = BinlogWalker::new(length as u64);
    let mut walk = walker.start();
    let (mut found, mut last_offset) = (Vec::new(), 0);
    loop {
        walk = match walk {
            Walk::Read { offset, length } => {
                assert!(offset >= last_offset, "the walker moved backwards");
                assert!(length <= READ_LENGTH_MAX);
                last_offset = offset;
                let start = (offset as usize).min(file.len());
                let end = (start + length).min(file.len());
                match walker.feed(&file[start..end]) {
                    Ok(walk) => walk,
                    Err(_) => return (found, None),
                }
            }
            Walk::Transaction(transaction) => {
                is_transaction(file, &transaction);
                found.push(transaction);
                walker.resume()
            }
            Walk::End { offset } => {
                assert_eq!(
                    walker.resume(),
                    Walk::End { offset },
                    "more events follow the reported end"
                );
                assert!(is_end(file, offset as usize));
                return (found, Some(offset));
            }
        };
    }
}

fn header_at(file: &[u8], offset: usize) -> Result<EventHeader, Malformed> {
    EventHeader::parse(file.get(offset..).unwrap_or_default())
}

fn is_transaction(file: &[u8], transaction: &TransactionStart) {
    let offset = transaction.offset as usize;
    let Ok(header) = header_at(file, offset) else {
        panic!("a transaction starts where no event starts")
    };
    assert!([EventType::GTID, EventType::GTID_TAGGED].contains(&header.kind));
    assert!(header.kind == EventType::GTID_TAGGED || transaction.id.tag.is_empty());
    assert!(offset + header.length as usize <= file.len());
}

/// Whether `offset` is the end of the file's last complete event.
fn is_end(file: &[u8], offset: usize) -> bool {
    let mut at = MAGIC.len();
    while let Ok(header) = header_at(file, at) {
        match at + header.length as usize {
            end if end <= file.len() => at = end,
            _ => break,
        }
    }
    at == offset
}

/// A generated binary log, with the transactions that the walker must find in it.
struct File {
    bytes: Vec<u8>,
    has_checksums: bool,
    transactions: Vec<TransactionStart>,
}

impl File {
    fn new(has_checksums: bool) -> Self {
        let mut file = Self {
            bytes: MAGIC.to_vec(),
            has_checksums,
            transactions: Vec::new(),
        };
        let mut body = VERSION.to_vec();
        body.resize(VERSION.len() + SERVER_VERSION_LENGTH + 4, b'x');
        body.push(EVENT_HEADER_LENGTH as u8);
        // The header lengths of a few event types, then the checksum algorithm.
        body.extend_from_slice(&[0, 13, 0, 8, u8::from(has_checksums)]);
        // A format description event has a checksum field even if checksums are off.
        if !has_checksums {
            body.extend_from_slice(&[0; 4]);
        }
        file.put(EventType::FORMAT_DESCRIPTION, &body);
        file
    }

    fn put(&mut self, kind: EventType, body: &[u8]) {
        let start = self.bytes.len();
        let sum_length = if self.has_checksums { 4 } else { 0 };
        let length = (EVENT_HEADER_LENGTH + body.len() + sum_length) as u32;
        self.bytes
            .extend_from_slice(&[1, 2, 3, 4, kind.0, 5, 6, 7, 8]);
        self.bytes.extend_from_slice(&length.to_le_bytes());
        self.bytes.extend_from_slice(&[0; 6]);
        self.bytes.extend_from_slice(body);
        if self.has_checksums {
            let sum = crc32fast::hash(&self.bytes[start..]);
            self.bytes.extend_from_slice(&sum.to_le_bytes());
        }
    }

    fn put_transaction(&mut self, id: TransactionId, behind: &[u8]) {
        let offset = self.bytes.len() as u64;
        if id.tag.is_empty() {
            let body = [&[1], &id.sid[..], &id.gno.to_le_bytes(), behind].concat();
            self.put(EventType::GTID, &body);
        } else {
            self.put(EventType::GTID_TAGGED, &[&tagged(&id)[..], behind].concat());
        }
        self.transactions.push(TransactionStart { offset, id });
    }

    /// Appends events, chosen by the fuzz input.
    fn fill(&mut self, choices: &mut Choices<'_>) {
        for _ in 0..EVENTS_MAX {
            if choices.is_empty() {
                return;
            }
            let kind = choices.byte();
            if kind.is_multiple_of(4) {
                let kind =
                    choices.of(&[EventType::ROTATE, EventType::ANONYMOUS_GTID, EventType(2)]);
                self.put(kind, choices.text());
                continue;
            }
            let tag = if kind % 4 == 1 { choices.text() } else { &[] };
            let id = TransactionId {
                sid: std::array::from_fn(|index| match index {
                    0..3 => choices.byte(),
                    _ => kind,
                }),
                tag: tag.to_vec(),
                gno: (u64::from(choices.u32()) << 31 | u64::from(choices.byte())) >> (kind % 64),
            };
            let behind = choices.text();
            self.put_transaction(id, behind);
        }
    }

    fn is_found_in_whole_and_cut(&self, cut: usize) {
        let end = Some(self.bytes.len() as u64);
        assert_eq!(
            walk(&self.bytes, self.bytes.len()),
            (self.transactions.clone(), end)
        );
        if let Some(last) = self.transactions.last() {
            let found = find_transaction(&self.bytes, |id| *id == last.id);
            let first = self.transactions.iter().find(|it| it.id == last.id);
            assert_eq!(found, Ok(first.cloned()));
        }
        let (found, end) = walk(&self.bytes[..cut], cut);
        assert!(end.is_some(), "a torn event is an error");
        let whole = self.transactions.iter().take_while(|it| {
            let start = it.offset as usize;
            header_at(&self.bytes, start).is_ok_and(|header| start + header.length as usize <= cut)
        });
        assert!(whole.eq(&found));
    }
}

/// The body of a tagged GTID event: numbered fields, encoded as variable-length integers.
fn tagged(id: &TransactionId) -> Vec<u8> {
    let mut body = Vec::new();
    // The event's version, total length and last mandatory field; then field 0 (flags) and field 1 (the UUID).
    for value in [1, 100, 5, 0, 1, 1] {
        put_variable(&mut body, value);
    }
    for byte in id.sid {
        put_variable(&mut body, u64::from(byte));
    }
    put_variable(&mut body, 2);
    put_variable(&mut body, id.gno << 1);
    put_variable(&mut body, 3);
    put_variable(&mut body, id.tag.len() as u64);
    body.extend_from_slice(&id.tag);
    body
}

/// Writes a variable-length integer. The first byte's trailing ones count the extra bytes; higher bits hold the value.
fn put_variable(out: &mut Vec<u8>, value: u64) {
    let more = (0..8)
        .find(|more| value >> (7 * (more + 1)) == 0)
        .unwrap_or(8);
    let ones = (1u16 << more) - 1;
    let bytes = match more {
        0..7 => value << (more + 1) | u64::from(ones),
        _ => value,
    };
    if more >= 7 {
        out.push(ones as u8);
        out.extend_from_slice(&bytes.to_le_bytes()[..more as usize]);
    } else {
        out.extend_from_slice(&bytes.to_le_bytes()[..=more as usize]);
    }
}
