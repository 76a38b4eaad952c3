//! The reasons for which a command is rejected, as an error type that callers can match on.

use vt_proto::epoch::Revision;

use crate::log::records::RecordKey;

/// The maximum bytes of a stored reason: a few sentences, as up to [`crate::log::format::requests_max`] are kept.
pub const REASON_LENGTH_MAX: usize = 1_024;

/// Why a command had no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Somebody else changed the record since it was read.
    #[error("{key} is at revision {found}, not at {expected}: read it again and retry")]
    Conflict {
        key: RecordKey,
        expected: Revision,
        found: Revision,
    },
    /// The change would break an invariant.
    #[error("{reason}")]
    Invalid { reason: String },
    /// The object that the request refers to does not exist.
    #[error("{reason}")]
    Missing { reason: String },
    /// The object that the request would create already exists.
    #[error("{reason}")]
    Exists { reason: String },
}

impl Refusal {
    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Refusal::Invalid {
            reason: reason.into(),
        }
    }

    /// The refusal with a reason that can be stored: not empty, and not longer than [`REASON_LENGTH_MAX`].
    pub(crate) fn bounded(mut self) -> Self {
        if let Refusal::Invalid { reason }
        | Refusal::Missing { reason }
        | Refusal::Exists { reason } = &mut self
        {
            const MORE: &str = "...";
            if reason.len() > REASON_LENGTH_MAX {
                reason.truncate(reason.floor_char_boundary(REASON_LENGTH_MAX - MORE.len()));
                reason.push_str(MORE);
            }
            if reason.is_empty() {
                reason.push_str("refused");
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_reason_is_truncated_at_a_character_boundary() {
        let cut = |reason: &str| Refusal::invalid(reason).bounded().to_string();
        let longest = "x".repeat(REASON_LENGTH_MAX);
        let cases = [
            ("", "refused".to_owned()),
            ("no", "no".to_owned()),
            (&longest, longest.clone()),
            (&format!("{longest}y"), format!("{}...", &longest[3..])),
            // Each character takes two bytes, and the limit falls inside one of them.
            (
                &"\u{e9}".repeat(600),
                format!("{}...", "\u{e9}".repeat(510)),
            ),
        ];
        for (given, expected) in cases {
            assert_eq!(cut(given), expected);
            assert!(expected.len() <= REASON_LENGTH_MAX);
            assert_eq!(cut(&expected), expected, "cut once");
        }
    }
}
