//! Breaks a write outage down into the phases that `vtctl why` reports, plus the time until a client's next response.

use std::time::SystemTime;

use chrono::{DateTime, Utc};
use serde::Deserialize;

/// The phase from the opening of the new primary until a client gets its next response.
const ROUTE: &str = "route";

/// The output of `vtctl why`.
#[derive(Debug, Deserialize)]
pub struct Why {
    change: Option<Change>,
}

/// The last change of the primary.
#[derive(Debug, Deserialize)]
struct Change {
    phases: Vec<Phase>,
    decided: Vec<TimelineStep>,
}

/// One phase of a change of primary, or of the write gap that clients saw.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Phase {
    pub name: String,
    pub ms: i64,
}

#[derive(Debug, Deserialize)]
struct TimelineStep {
    /// UTC, RFC 3339.
    time: String,
}

impl Why {
    /// The phases of the primary change in order, plus a last one that lasts until writes resumed at `gap_end`.
    pub fn phases(self, gap_end: Option<SystemTime>) -> Vec<Phase> {
        let Some(mut change) = self.change else {
            return Vec::new();
        };
        let last = change.decided.last();
        let opened = last.and_then(|step| DateTime::parse_from_rfc3339(&step.time).ok());
        change
            .phases
            .extend(opened.zip(gap_end).map(|(opened, end)| {
                let after = DateTime::<Utc>::from(end).signed_duration_since(opened);
                Phase {
                    name: ROUTE.to_owned(),
                    ms: after.num_milliseconds(),
                }
            }));
        change.phases
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use serde_json::json;

    use super::*;

    fn phase(name: &str, ms: i64) -> Phase {
        let name = name.to_owned();
        Phase { name, ms }
    }

    #[test]
    fn the_last_phase_of_a_write_outage_ends_when_a_client_gets_its_next_response() {
        let why: Why = serde_json::from_value(json!({
            "change": {
                "phases": [{"name": "promise", "ms": 30}, {"name": "open", "ms": 40}],
                "decided": [{"time": "1970-01-01T00:00:01.100Z"}, {"time": "1970-01-01T00:00:01.170Z"}],
            }
        }))
        .unwrap();
        let end = UNIX_EPOCH + Duration::from_millis(1_182);
        let expected = [phase("promise", 30), phase("open", 40), phase(ROUTE, 12)];
        assert_eq!(why.phases(Some(end)), expected);
    }
}
