//! Recognises the differences between two results that are no wrong answers.

use crate::statement_result::StatementResult;

/// The error message, if the statement was refused only when sharded: as unsupported (error 1235), or for an invalid
/// sharding key that IGNORE would adjust on a single server.
pub fn refusal<'a>(
    sql: &str,
    expected: &StatementResult,
    found: &'a StatementResult,
) -> Option<&'a str> {
    match found {
        _ if expected.code() == found.code() => None,
        StatementResult::Failed {
            code: 1235,
            message,
        } => Some(message),
        StatementResult::Failed {
            code: 1048 | 1406,
            message,
        } if message.contains("shard") => Some(message),
        StatementResult::Failed {
            code: 1411,
            message,
        } if message.contains("sql_mode forbids") => Some("a stored date that sql_mode forbids"),
        // A documented difference: a row sent to its shard alone becomes a one-row INSERT, which rejects a bad NULL in
        // every sql_mode.
        StatementResult::Failed {
            code: 1048,
            message,
        } if expected.code().is_none() && sql.contains("), (") => Some(message),
        _ => None,
    }
}

/// The result as one server shows it if its plan has a temporary table, which loses a stored date with a zero part.
pub fn with_zeroed_dates(found: &StatementResult) -> StatementResult {
    let mut zeroed = found.clone();
    if let StatementResult::Rows { rows, .. } = &mut zeroed {
        let cells = rows.iter_mut().flatten().flatten();
        for cell in cells.filter(|it| it.len() == 10 && it.ends_with(b"-00-00")) {
            cell[..4].fill(b'0');
        }
    }
    zeroed
}
