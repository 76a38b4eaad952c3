//! What a new session of the engine does first. It follows from the order and from what the server has, so the engine
//! can be killed between any two statements.

use vt_proto::workflow::{Phase, Workflow};

use super::places::Side;

/// What the engine's state table says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Noted {
    pub is_prepared: bool,
    pub switched: bool,
    pub is_cleaning: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The last session ended between the switch and its note.
    NoteSwitch,
    Clean,
    Prepare,
    Copy,
    WaitForOrder,
}

/// Whether the new tables are in use, and what to do. The tables say so, unless some of them have been dropped already.
pub fn resume(workflow: &Workflow, noted: Option<Noted>, side: Side) -> (bool, Start) {
    let is_ending = workflow.phase == Phase::Cleaning;
    let switched = match noted {
        Some(noted) if noted.is_cleaning => noted.switched,
        None if is_ending => workflow.switched,
        _ => side == Side::New,
    };
    let start = match noted {
        Some(noted) if noted.switched != switched => Start::NoteSwitch,
        // The operator has decided about the other side, so nothing is dropped.
        _ if is_ending && workflow.switched != switched => Start::WaitForOrder,
        _ if is_ending => Start::Clean,
        _ if workflow.error.is_some() => Start::WaitForOrder,
        Some(noted) if noted.is_prepared => Start::Copy,
        _ => Start::Prepare,
    };
    (switched, start)
}
