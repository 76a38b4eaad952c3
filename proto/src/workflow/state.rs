//! The state of a workflow as operators see it. It is sent as a string in protobuf messages.

use std::fmt;

use crate::wire::WorkflowView;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WorkflowState {
    Preparing,
    Cloning,
    Copying,
    Comparing,
    CatchingUp,
    Ready,
    Switching,
    Switched,
    SwitchedBack,
    Stopped,
    Completing,
    Cancelling,
    Completed,
    Cancelled,
    /// The primaries have not reported, or only a newer coordinator knows this name.
    Unknown(String),
}

const WORDS: [(WorkflowState, &str); 14] = [
    (WorkflowState::Preparing, "preparing"),
    (WorkflowState::Cloning, "cloning"),
    (WorkflowState::Copying, "copying"),
    (WorkflowState::Comparing, "comparing"),
    (WorkflowState::CatchingUp, "catching up"),
    (WorkflowState::Ready, "ready"),
    (WorkflowState::Switching, "switching"),
    (WorkflowState::Switched, "switched"),
    (WorkflowState::SwitchedBack, "switched back"),
    (WorkflowState::Stopped, "stopped"),
    (WorkflowState::Completing, "completing"),
    (WorkflowState::Cancelling, "cancelling"),
    (WorkflowState::Completed, "completed"),
    (WorkflowState::Cancelled, "cancelled"),
];

impl fmt::Display for WorkflowState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = WORDS.into_iter().find(|it| it.0 == *self);
        f.write_str(match self {
            Self::Unknown(word) => word,
            _ => known.map_or("", |it| it.1),
        })
    }
}

impl WorkflowView {
    pub fn state(&self) -> WorkflowState {
        let known = WORDS.into_iter().find(|it| it.1 == self.state);
        known.map_or_else(|| WorkflowState::Unknown(self.state.clone()), |it| it.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_workflow_state_is_printed_as_received_even_if_it_is_unknown() {
        let words = "preparing,cloning,copying,comparing,catching up,ready,switching,switched,switched back,\
                     stopped,completing,cancelling,completed,cancelled,resting";
        for word in words.split(',') {
            let view = WorkflowView {
                state: word.to_owned(),
                ..WorkflowView::default()
            };
            let is_unknown = matches!(view.state(), WorkflowState::Unknown(_));
            assert_eq!(view.state().to_string(), word);
            assert_eq!(is_unknown, word == "resting");
        }
    }
}
