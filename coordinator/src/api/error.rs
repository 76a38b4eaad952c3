//! Converts refusals to gRPC statuses: the code, whether the request may be retried, and the leader's address.

use std::{fmt::Display, str::FromStr};

use tonic::{
    Code, Status,
    metadata::{Ascii, MetadataKey, MetadataMap, MetadataValue},
};
use vt_coordinator_core::log::refusal::Refusal;
use vt_proto::convert::{ConvertError, parse};

use crate::node::{ReadError, WriteError};
use vt_proto::{LEADER_KEY, RETRY_AFTER_KEY, RETRYABLE_KEY, WANTS_ROUTING_KEY};

/// The error of a member that is not the leader. Callers go to the leader's address if there is one, or else retry.
pub fn not_leader(leader: Option<String>) -> Status {
    match leader.filter(|leader| !leader.is_empty()) {
        Some(leader) => {
            let message = format!("this coordinator is not the leader: ask {leader}");
            with(Code::FailedPrecondition, message, LEADER_KEY, &leader)
        }
        None => retry("there is no leader now: ask again in a moment".to_owned()),
    }
}

/// A retryable error. The request may or may not have taken effect.
pub fn retry(message: String) -> Status {
    with(Code::Unavailable, message, RETRYABLE_KEY, "true")
}

/// Asks a router to call again with the routing that it has kept.
pub fn wants_routing() -> Status {
    let message = "this coordinator has no topology yet".to_owned();
    with(Code::Unavailable, message, WANTS_ROUTING_KEY, "true")
}

pub fn stopping() -> Status {
    retry("this coordinator is stopping".to_owned())
}

/// A retryable error for a request that was not started.
pub fn exhausted(message: String) -> Status {
    with(Code::ResourceExhausted, message, RETRYABLE_KEY, "true")
}

/// Like [`exhausted`], and says when to come back.
pub fn retry_after(pause_ms: u64) -> Status {
    let mut status = exhausted(format!(
        "the leader is overloaded: try again in {pause_ms} ms"
    ));
    status
        .metadata_mut()
        .insert(RETRY_AFTER_KEY, pause_ms.into());
    status
}

/// The gRPC status for a failed write.
pub fn of_write(error: WriteError) -> Status {
    match error {
        WriteError::NotLeader { leader } => not_leader(leader),
        WriteError::Refused(refusal) => of_refusal(&refusal),
        WriteError::TooLarge => Status::invalid_argument(error.to_string()),
        WriteError::Late => Status::deadline_exceeded(error.to_string()),
        WriteError::Busy | WriteError::DiskFull | WriteError::Unknown | WriteError::Stopped => {
            retry(error.to_string())
        }
    }
}

/// The gRPC status for a failed read.
pub fn of_read(error: ReadError) -> Status {
    match error {
        ReadError::NotLeader { leader } => not_leader(leader),
        ReadError::Busy | ReadError::TimedOut | ReadError::Stopped => retry(error.to_string()),
    }
}

/// The gRPC status for a refusal of the core.
pub fn of_refusal(refusal: &Refusal) -> Status {
    match refusal {
        Refusal::Conflict { .. } => Status::aborted(refusal.to_string()),
        Refusal::Invalid { .. } => Status::failed_precondition(refusal.to_string()),
        Refusal::Missing { .. } => Status::not_found(refusal.to_string()),
        Refusal::Exists { .. } => Status::already_exists(refusal.to_string()),
    }
}

/// The gRPC status for an invalid message.
pub fn of_conversion(error: &ConvertError) -> Status {
    Status::invalid_argument(error.to_string())
}

/// Parses one field of a request.
pub fn field<T: FromStr<Err: Display>>(name: &str, text: &str) -> Result<T, Status> {
    parse(name, text).map_err(|error| of_conversion(&error))
}

fn with(code: Code, message: String, key: &'static str, value: &str) -> Status {
    let mut metadata = MetadataMap::new();
    let value = MetadataValue::<Ascii>::try_from(value);
    // An address that is not a valid header value is unusable anyway. The message still names it.
    if let Ok(value) = value {
        metadata.insert(MetadataKey::from_static(key), value);
    }
    Status::with_metadata(code, message, metadata)
}

#[cfg(test)]
mod tests {
    use vt_coordinator_core::log::command::RecordKey;
    use vt_proto::epoch::Revision;

    use super::*;

    fn shown(status: &Status) -> (Code, Option<&str>, Option<&str>) {
        let text = |key| {
            status
                .metadata()
                .get(key)
                .and_then(|value| value.to_str().ok())
        };
        (status.code(), text(LEADER_KEY), text(RETRYABLE_KEY))
    }

    #[test]
    fn write_errors_carry_the_leaders_address_or_a_retry_flag() {
        let conflict = Refusal::Conflict {
            key: RecordKey::SchemaChange(1),
            expected: Revision(1),
            found: Revision(2),
        };
        let invalid = Refusal::Invalid {
            reason: "no".to_owned(),
        };
        let leader = Some("b:2".to_owned());
        let cases = [
            (
                WriteError::NotLeader { leader },
                (Code::FailedPrecondition, Some("b:2"), None),
            ),
            (
                WriteError::NotLeader { leader: None },
                (Code::Unavailable, None, Some("true")),
            ),
            (WriteError::Refused(conflict), (Code::Aborted, None, None)),
            (
                WriteError::Refused(invalid),
                (Code::FailedPrecondition, None, None),
            ),
            (WriteError::Busy, (Code::Unavailable, None, Some("true"))),
            (WriteError::Unknown, (Code::Unavailable, None, Some("true"))),
            (WriteError::TooLarge, (Code::InvalidArgument, None, None)),
        ];
        for (error, expected) in cases {
            assert_eq!(shown(&of_write(error)), expected);
        }
    }

    #[test]
    fn read_errors_carry_the_leaders_address_or_a_retry_flag() {
        let leader = Some("b:2".to_owned());
        assert_eq!(
            shown(&of_read(ReadError::NotLeader { leader })),
            (Code::FailedPrecondition, Some("b:2"), None)
        );
        assert_eq!(
            shown(&of_read(ReadError::TimedOut)),
            (Code::Unavailable, None, Some("true"))
        );
    }
}
