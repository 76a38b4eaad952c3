//! Classifies errors as temporary, or as stopping the workflow until an operator acts.

use vt_backup::BackupError;
use vt_client::ConnectionError;
use vt_proto::{
    wire::{SwitchVerification as Verification, WorkflowInput, WorkflowReport},
    workflow::{Phase, UNVERIFIED},
};
use vt_sql::base_table::is_view_error;
use vt_wire::Malformed;

pub type Result<T> = std::result::Result<T, Error>;

pub const DUPLICATE_ENTRY: u16 = 1062;
pub const LOCK_WAIT_TIMEOUT: u16 = 1205;
pub const INTERRUPTED: u16 = 1317;
const DEADLOCK: u16 = 1213;
const LOG_UNREADABLE: u16 = 1236;
/// Too many connections, a shutdown, a failed commit, a read-only or offline server, a killed connection.
const SERVER_UNAVAILABLE: [u16; 8] = [1040, 1053, 1180, 1290, 1836, 1927, 3032, 3169];
/// The maximum length of an error message that is stored in a record.
const MESSAGE_LENGTH_MAX: usize = 1_000;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A temporary error: the engine reconnects and continues from its saved position.
    #[error("{0}")]
    Temporary(String),
    #[error("{message} (error {code})")]
    Server { code: u16, message: String },
    #[error("{0}")]
    Stop(String),
    /// DDL has made the copy useless.
    #[error("{0}")]
    TableChanged(String),
    /// A comparison has found rows that differ.
    #[error("{0}")]
    Different(String),
}

impl Error {
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Server { code, .. } => Some(*code),
            _ => None,
        }
    }

    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Temporary(_) => true,
            Self::Server { code, .. } => {
                SERVER_UNAVAILABLE.contains(code)
                    || [LOCK_WAIT_TIMEOUT, DEADLOCK, INTERRUPTED].contains(code)
            }
            Self::Stop(_) | Self::TableChanged(_) | Self::Different(_) => false,
        }
    }

    /// The message for a report. Its prefix tells the coordinator whether the old tables are kept.
    pub fn message(&self, report: &WorkflowReport, input: &WorkflowInput) -> String {
        let workflow = input.order.as_ref().and_then(|it| it.workflow.as_ref());
        let must_verify = workflow.is_some_and(|it| it.phase() == Phase::Cleaning && !it.force);
        let is_unverified = report.verification() >= Verification::Interrupted;
        let text = match self {
            Self::Different(_) if is_unverified => format!("{UNVERIFIED}: {self}"),
            _ if is_unverified && must_verify && !self.is_temporary() => {
                format!("{UNVERIFIED}, because the old tables can no longer be compared: {self}")
            }
            _ => self.to_string(),
        };
        text.chars().take(MESSAGE_LENGTH_MAX).collect()
    }
}

impl From<ConnectionError> for Error {
    fn from(error: ConnectionError) -> Self {
        match error {
            ConnectionError::Refused {
                code: LOG_UNREADABLE,
                message,
            } => Self::Stop(format!(
                "the binary log no longer has the changes that the copy needs: cancel or complete the workflow. MySQL says: {message}"
            )),
            ConnectionError::Refused { code, message } if is_view_error(code, &message) => {
                Self::Stop(format!(
                    "a table has been replaced by a view: cancel the workflow, or put the table back. MySQL says: {message}"
                ))
            }
            ConnectionError::Refused { code, message } => Self::Server { code, message },
            other => Self::Temporary(format!("mysqld: {other}")),
        }
    }
}

impl From<BackupError> for Error {
    fn from(error: BackupError) -> Self {
        match error {
            BackupError::Server(error) => error.into(),
            other => Self::Stop(other.to_string()),
        }
    }
}

impl From<Malformed> for Error {
    fn from(error: Malformed) -> Self {
        Self::Stop(format!(
            "the binary log has a {}, which a workflow cannot read: cancel or complete the workflow",
            error.0
        ))
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::Temporary(format!("the file for changed keys: {error}"))
    }
}
