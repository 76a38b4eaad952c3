//! Checks prepared statements and query attributes: the parts of the parameters add up to the input, and attributes are
//! skipped correctly.

use vt_wire::attributes::{self, null_bitmap_length};
use vt_wire::command::{Command, CommandByte, encode};
use vt_wire::prepared::{PARAMETER_COUNT_AVAILABLE, Parameters, PrepareOk, replace_statement_id};
use vt_wire::reader::{put_lenenc, put_lenenc_bytes};
use vt_wire::{Capabilities, PayloadReader};

use crate::choices::Choices;

/// Parameter types with their fixed value length. `None` means that the value has a length prefix.
const FIXED: [(u8, Option<usize>); 6] = [
    (1, Some(1)),
    (2, Some(2)),
    (3, Some(4)),
    (4, Some(4)),
    (5, Some(8)),
    (8, Some(8)),
];
/// The time, date, string and blob types, whose values have a length prefix.
const BEHIND_LENGTH: [u8; 7] = [7, 10, 11, 12, 253, 252, 0];
/// The flag bytes that may follow a parameter type: signed and unsigned.
const FLAGS: [u8; 2] = [0, 0x80];
/// The longest value that has a one-byte length prefix.
const LENGTH_MAX: usize = 250;

/// Parses arbitrary bytes as PREPARE_OK and as parameters, then generates query attributes from them.
pub fn check(input: &[u8]) {
    let mut choices = Choices::new(input);
    let prepared = match choices.byte() {
        255 => choices.u16(),
        few => u16::from(few),
    };
    let flags = choices.byte();
    let capabilities = choices.capabilities();
    let statement_id = choices.u32();
    let bytes = choices.rest();
    let has_room = replace_statement_id(&mut bytes.to_vec(), statement_id).is_ok();
    assert_eq!(has_room, bytes.len() >= 5);
    prepare_ok(bytes, statement_id);
    parameters(bytes, prepared, flags, capabilities);
    let mut choices = Choices::new(bytes);
    let values = Values::new(&mut choices);
    values.are_passed_over(choices.rest());
    values.are_cut_into_parts();
}

fn prepare_ok(payload: &[u8], statement_id: u32) {
    let Ok(prepared) = PrepareOk::parse(payload) else {
        return;
    };
    let mut again = Vec::new();
    prepared.put(&mut again);
    assert_eq!(PrepareOk::parse(&again), Ok(prepared));
    assert_eq!(replace_statement_id(&mut again, statement_id), Ok(()));
    let expected = PrepareOk {
        statement_id,
        ..prepared
    };
    assert_eq!(PrepareOk::parse(&again), Ok(expected));
}

fn parameters(bytes: &[u8], prepared: u16, flags: u8, capabilities: Capabilities) {
    let parse = |bytes| Parameters::parse(bytes, prepared, flags, capabilities);
    let Ok(Some(found)) = parse(bytes) else {
        return;
    };
    let are_named = capabilities.contains(Capabilities::QUERY_ATTRIBUTES);
    assert!(found.count > 0 && (are_named || found.count == prepared));
    if let Some(types) = found.types {
        assert_eq!(
            found.with_types(types),
            bytes,
            "the parts do not add up to the input"
        );
    }
    // Substitute made-up types, as if they came from an earlier execution.
    let mut types = Vec::new();
    for _ in 0..found.count {
        types.extend_from_slice(&[8, 0]);
        if are_named {
            put_lenenc_bytes(&mut types, b"n");
        }
    }
    let with_types = found.with_types(&types);
    let Ok(Some(again)) = parse(&with_types) else {
        panic!("cannot be read with its types")
    };
    assert_eq!((again.count, again.types), (found.count, Some(&types[..])));
    assert_eq!(again.with_types(&types), with_types);
    // The same bytes must also parse as part of a COM_STMT_EXECUTE.
    let arguments = [&[7, 0, 0, 0, flags, 1, 0, 0, 0], bytes].concat();
    let execute = encode(CommandByte::STMT_EXECUTE, &arguments);
    let expected = Command::StmtExecute {
        statement_id: 7,
        flags,
        parameters: bytes,
    };
    assert_eq!(Command::parse(&execute, capabilities), Ok(expected));
}

/// Values with types and names, as a client sends them.
struct Values {
    count: u16,
    types: Vec<u8>,
    /// The bytes after the count: the NULL bitmap, the types and the values. Empty if there are no values.
    bytes: Vec<u8>,
}

impl Values {
    /// Generates valid values from the fuzz input.
    fn new(choices: &mut Choices<'_>) -> Self {
        let count = u16::from(choices.byte() % 20);
        let mut nulls = vec![0; null_bitmap_length(count)];
        let (mut types, mut values) = (Vec::new(), Vec::new());
        for index in 0..count {
            let is_null = choices.byte().is_multiple_of(4);
            let (kind, length) = if choices.flag() {
                choices.of(&FIXED)
            } else {
                (choices.of(&BEHIND_LENGTH), None)
            };
            types.extend_from_slice(&[kind, choices.of(&FLAGS)]);
            put_lenenc_bytes(&mut types, choices.text());
            match length {
                _ if is_null => nulls[usize::from(index / 8)] |= 1 << (index % 8),
                Some(length) => values.extend((0..length).map(|_| choices.byte())),
                None => {
                    let text = choices.text();
                    put_lenenc_bytes(&mut values, &text[..text.len().min(LENGTH_MAX)]);
                }
            }
        }
        let bytes = match count {
            0 => Vec::new(),
            _ => [&nulls[..], &[1], &types, &values].concat(),
        };
        Self {
            count,
            types,
            bytes,
        }
    }

    /// Checks that these attributes are skipped before a query's text, and that truncated ones are rejected.
    fn are_passed_over(&self, text: &[u8]) {
        let mut arguments = Vec::new();
        put_lenenc(&mut arguments, u64::from(self.count));
        arguments.push(1);
        arguments.extend_from_slice(&self.bytes);
        assert!(attributes::skip(&arguments[..arguments.len() - 1]).is_err());
        arguments.extend_from_slice(text);
        assert_eq!(attributes::skip(&arguments), Ok(text));
        let query = encode(CommandByte::QUERY, &arguments);
        let parsed = Command::parse(&query, Capabilities::QUERY_ATTRIBUTES);
        assert_eq!(parsed, Ok(Command::Query(text)));
    }

    /// Checks that these attributes are parsed in the execution of a statement that has no parameters of its own.
    fn are_cut_into_parts(&self) {
        let mut bytes = Vec::new();
        put_lenenc(&mut bytes, u64::from(self.count));
        bytes.extend_from_slice(&self.bytes);
        let flags = PARAMETER_COUNT_AVAILABLE;
        let found = Parameters::parse(&bytes, 0, flags, Capabilities::QUERY_ATTRIBUTES);
        let found = found.map(|found| found.map(|found| (found.count, found.types)));
        let expected = (self.count > 0).then_some((self.count, Some(&self.types[..])));
        assert_eq!(found, Ok(expected));
        let mut reader = PayloadReader::new(&self.types);
        let types = attributes::take_types(&mut reader, self.count, true);
        assert_eq!(types, Ok(&self.types[..]));
        assert!(reader.is_empty());
    }
}
