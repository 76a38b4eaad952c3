//! Classifies a server's error: the statement certainly did not run, or its outcome is unknown.
//!
//! It sees only the error; the caller decides what happens to the statement.

use vt_wire::error_code::{self, ErrorCode};
use vt_wire::response::ErrPacket;

/// Errors after which a statement may be sent again elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotRun {
    /// The server is read-only: it is no longer the primary, or not yet.
    ReadOnly,
    /// The server does not know the prepared statement.
    UnknownStatement,
}

/// If `error` shows that the statement did not run and may be resent, returns the reason.
#[must_use]
pub fn not_run(error: &ErrPacket<'_>, is_primary: bool, executes: bool) -> Option<NotRun> {
    match error.code {
        error_code::UNKNOWN_STATEMENT_HANDLER if executes && is_of_command(error.message) => {
            Some(NotRun::UnknownStatement)
        }
        code if is_primary && refuses_writes(code, error.message) => Some(NotRun::ReadOnly),
        _ => None,
    }
}

/// Whether a commit failed during or after the binary log write, so that replicas or the restarted server may have it.
/// With `binlog_error_action=ABORT_SERVER`, the server exits after the first of these errors.
#[must_use]
pub fn leaves_outcome_open(code: ErrorCode) -> bool {
    matches!(
        code,
        error_code::BINLOG_LOGGING_IMPOSSIBLE | error_code::ERROR_DURING_COMMIT
    )
}

/// Whether an "unknown statement handler" message, in any language, is about a COM_STMT command. From a partly run
/// procedure it names EXECUTE or DEALLOCATE, even if a statement there is called `mysql_stmt_precheck`.
fn is_of_command(message: &[u8]) -> bool {
    let is_of_text = contains(message, b"EXECUTE") || contains(message, b"DEALLOCATE");
    contains(message, b"mysql_stmt_precheck") && !is_of_text
}

fn contains(message: &[u8], part: &[u8]) -> bool {
    message.windows(part.len()).any(|it| it == part)
}

/// Whether the error means the server takes no writes. Error 1290 has many causes, but always names the option.
#[must_use]
pub fn refuses_writes(code: ErrorCode, message: &[u8]) -> bool {
    match code {
        error_code::READ_ONLY_MODE | error_code::OFFLINE_MODE => true,
        error_code::OPTION_PREVENTS_STATEMENT => {
            contains(message, b"read-only") || contains(message, b"read_only")
        }
        _ => false,
    }
}

/// Whether this is error 1227 about the privilege to set another user as DEFINER, which MySQL 8.2 renamed.
#[must_use]
pub fn refuses_definer(error: &ErrPacket<'_>) -> bool {
    error.code == 1227
        && (contains(error.message, b"_DEFINER") || contains(error.message, b"SET_USER_ID"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNKNOWN: Option<NotRun> = Some(NotRun::UnknownStatement);
    const READ_ONLY: Option<NotRun> = Some(NotRun::ReadOnly);

    /// The error code and message, whether it comes from a primary, and the expected result for an EXECUTE.
    const CASES: [(ErrorCode, &str, bool, Option<NotRun>); 10] = [
        (
            1290,
            "running with the --super-read-only option so it cannot",
            true,
            READ_ONLY,
        ),
        (
            1290,
            "running with the --super-read-only option so it cannot",
            false,
            None,
        ),
        (
            1290,
            "running with the --secure-file-priv option so it cannot",
            true,
            None,
        ),
        (1836, "Running in read-only mode", true, READ_ONLY),
        (
            3032,
            "The server is currently in offline mode",
            true,
            READ_ONLY,
        ),
        (1062, "Duplicate entry", true, None),
        (
            1243,
            "Unknown prepared statement handler (7) given to mysql_stmt_precheck",
            false,
            UNKNOWN,
        ),
        (
            1243,
            "Ok\u{e4}nd PREPARED STATEMENT id (7) var given till mysql_stmt_precheck",
            false,
            UNKNOWN,
        ),
        // An error from inside a procedure never means "did not run", whatever its prepared statements are named.
        (
            1243,
            "Unknown prepared statement handler (s) given to EXECUTE",
            false,
            None,
        ),
        (
            1243,
            "Unknown prepared statement handler (mysql_stmt_precheck) given to DEALLOCATE PREPARE",
            false,
            None,
        ),
    ];

    #[test]
    fn errors_that_show_a_statement_did_not_run_are_recognized() {
        for (code, message, is_primary, expected) in CASES {
            let error = ErrPacket {
                code,
                sql_state: *b"HY000",
                message: message.as_bytes(),
            };
            assert_eq!(not_run(&error, is_primary, true), expected, "{error:?}");
            // `UnknownStatement` applies only when a prepared statement is executed.
            let other = expected.filter(|reason| *reason != NotRun::UnknownStatement);
            assert_eq!(not_run(&error, is_primary, false), other, "{error:?}");
        }
    }
}
