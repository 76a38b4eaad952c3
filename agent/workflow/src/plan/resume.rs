//! Decides the first step of a new engine session. It depends only on the coordinator's order and the server's state,
//! so the engine can be killed between any two statements.

use vt_proto::workflow::{Phase, Workflow};

use super::places::Side;

/// The flags stored in the engine's state table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Noted {
    pub is_prepared: bool,
    pub switched: bool,
    pub is_cleaning: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The last session ended after the switch, but before recording it in the state table.
    NoteSwitch,
    Clean,
    Prepare,
    Copy,
    WaitForOrder,
}

/// Whether the new tables are in use, and the first step. The tables' location decides, unless cleanup has begun.
pub fn resume(workflow: &Workflow, noted: Option<Noted>, side: Side) -> (bool, Start) {
    let is_ending = workflow.phase == Phase::Cleaning;
    let switched = match noted {
        Some(noted) if noted.is_cleaning => noted.switched,
        None if is_ending => workflow.switched,
        _ => side == Side::New,
    };
    let start = match noted {
        Some(noted) if noted.switched != switched => Start::NoteSwitch,
        // The cleanup was ordered for the opposite switch state and would drop the tables in use, so it waits.
        _ if is_ending && workflow.switched != switched => Start::WaitForOrder,
        _ if is_ending => Start::Clean,
        _ if workflow.error.is_some() => Start::WaitForOrder,
        Some(noted) if noted.is_prepared => Start::Copy,
        _ => Start::Prepare,
    };
    (switched, start)
}

/// One lost primary is more likely a failure of its host than a crash that the switch has caused.
pub const LOST_PRIMARIES_MAX: u64 = 2;

/// An attempt to switch. It is stored before the first DDL statement, and removed once the switch is recorded.
#[derive(Debug, PartialEq, Eq)]
pub struct Attempt {
    /// Identifies the primary's mysqld until it restarts.
    pub server: String,
    /// How many attempts just before this one have lost their primary.
    pub lost_primaries: u64,
}

impl Attempt {
    pub fn after(unfinished: Option<&Self>, server: String) -> Self {
        let lost = unfinished.filter(|it| it.server != server);
        Self {
            lost_primaries: lost.map_or(0, |it| it.lost_primaries + 1),
            server,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_primaries_that_are_lost_in_a_row_count() {
        let mut last = None;
        let counts = ["a", "b", "b", "a restarted", "c"].map(|server| {
            let attempt = Attempt::after(last.as_ref(), server.to_owned());
            last.insert(attempt).lost_primaries
        });
        assert_eq!(counts, [0, 1, 0, 1, 2]);
    }
}
