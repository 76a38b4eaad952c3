//! Checks client commands: frames are found by their lengths alone, and a command that is written parses back to the
//! same value.

use vt_wire::command::{Command, CommandByte, encode, encode_query};
use vt_wire::packet::{
    FrameError, HEADER_LENGTH, Header, join_payload, missing, put_packet, whole,
};
use vt_wire::prepared::replace_statement_id;
use vt_wire::{Capabilities, attributes};

use crate::choices::Choices;

/// Parses arbitrary bytes as a client's packets and as a command.
pub fn check(input: &[u8]) {
    let mut choices = Choices::new(input);
    let capabilities = choices.capabilities();
    let limit_bytes = usize::from(choices.u16());
    let statement_id = choices.u32();
    let bytes = choices.rest();
    assert!(join_payload(bytes).len() <= bytes.len());
    frames(bytes, limit_bytes);
    command(bytes, capabilities, statement_id);
    if let Ok(Some(found)) = whole(bytes, limit_bytes) {
        command(
            &join_payload(&bytes[..found.wire_length]),
            capabilities,
            statement_id,
        );
    }
    if let Ok(text) = attributes::skip(bytes) {
        assert!(bytes.ends_with(text));
    }
}

fn frames(buffer: &[u8], limit_bytes: usize) {
    match whole(buffer, limit_bytes) {
        Ok(None) => {
            assert_ne!(missing(buffer), 0, "a complete frame was not found");
            let mut more = buffer.to_vec();
            more.resize(buffer.len() + missing(buffer).min(1 << 16), 0);
            assert!(missing(&more) < missing(buffer) || more.len() == HEADER_LENGTH);
        }
        Ok(Some(found)) => {
            let wire = &buffer[..found.wire_length];
            let payload = join_payload(wire);
            assert_eq!(payload.len(), found.payload_length);
            assert!(payload.len() <= limit_bytes);
            let mut again = Vec::new();
            let next = put_packet(&mut again, found.first_sequence, &payload);
            assert_eq!(again, wire);
            assert_eq!(next, found.last_sequence.wrapping_add(1));
            assert_eq!(
                found.is_single(),
                found.first_sequence == found.last_sequence
            );
            assert_eq!(whole(&wire[..wire.len() - 1], limit_bytes), Ok(None));
            assert_eq!(missing(buffer), 0);
        }
        Err(FrameError::TooLong { limit_bytes: told }) => {
            assert_eq!(told, limit_bytes);
            let announced = Header::peek(buffer).map_or(0, |header| header.length);
            assert!(announced > limit_bytes, "no packet here is continued");
        }
        Err(FrameError::OutOfOrder { expected, got }) => assert_ne!(expected, got),
    }
}

fn command(payload: &[u8], capabilities: Capabilities, statement_id: u32) {
    let Ok(command) = Command::parse(payload, capabilities) else {
        return;
    };
    assert!(!command.title().is_empty());
    assert!(payload.ends_with(command.text()));
    let again = encoded(&command, capabilities);
    assert_eq!(Command::parse(&again, capabilities), Ok(command));

    if let Some(expected) = with_statement_id(command, statement_id) {
        let mut other = payload.to_vec();
        assert_eq!(replace_statement_id(&mut other, statement_id), Ok(()));
        assert_eq!(Command::parse(&other, capabilities), Ok(expected));
    }
}

fn encoded(command: &Command<'_>, capabilities: Capabilities) -> Vec<u8> {
    match *command {
        Command::Quit => encode(CommandByte::QUIT, &[]),
        Command::InitDb(name) => encode(CommandByte::INIT_DB, name),
        Command::Query(sql) => encode_query(sql, capabilities),
        Command::FieldList(table) => encode(CommandByte::FIELD_LIST, table),
        Command::Statistics => encode(CommandByte::STATISTICS, &[]),
        Command::ProcessKill(id) => encode(CommandByte::PROCESS_KILL, &id.to_le_bytes()),
        Command::Ping => encode(CommandByte::PING, &[]),
        Command::ChangeUser(arguments) => encode(CommandByte::CHANGE_USER, arguments),
        Command::ResetConnection => encode(CommandByte::RESET_CONNECTION, &[]),
        Command::SetOption(option) => encode(CommandByte::SET_OPTION, &option.to_le_bytes()),
        Command::StmtPrepare(sql) => encode(CommandByte::STMT_PREPARE, sql),
        Command::StmtExecute {
            statement_id,
            flags,
            parameters,
        } => {
            let fixed = [
                &statement_id.to_le_bytes()[..],
                &[flags],
                &1u32.to_le_bytes(),
            ]
            .concat();
            encode(CommandByte::STMT_EXECUTE, &[&fixed, parameters].concat())
        }
        Command::StmtSendLongData {
            statement_id,
            parameter,
            data,
        } => {
            let fixed = [&statement_id.to_le_bytes()[..], &parameter.to_le_bytes()].concat();
            encode(CommandByte::STMT_SEND_LONG_DATA, &[&fixed, data].concat())
        }
        Command::StmtClose { statement_id } => {
            encode(CommandByte::STMT_CLOSE, &statement_id.to_le_bytes())
        }
        Command::StmtReset { statement_id } => {
            encode(CommandByte::STMT_RESET, &statement_id.to_le_bytes())
        }
        Command::StmtFetch {
            statement_id,
            row_count,
        } => {
            let fixed = [statement_id.to_le_bytes(), row_count.to_le_bytes()].concat();
            encode(CommandByte::STMT_FETCH, &fixed)
        }
        Command::Other(byte) => encode(byte, &[]),
    }
}

/// The same command with another prepared statement id, or `None` if the command has no such id.
fn with_statement_id(mut command: Command<'_>, id: u32) -> Option<Command<'_>> {
    match &mut command {
        Command::StmtExecute { statement_id, .. }
        | Command::StmtSendLongData { statement_id, .. }
        | Command::StmtClose { statement_id }
        | Command::StmtReset { statement_id }
        | Command::StmtFetch { statement_id, .. } => *statement_id = id,
        _ => return None,
    }
    Some(command)
}
