//! A copy of what operators see of a [`Core`], so that findings and pages need not be computed on the node's thread.

use super::Core;
use crate::log::{set_members::SetMembers, state::State};

pub struct Mirror {
    copy: Core,
    /// The log index for which the copy's index of members was built.
    indexed: u64,
}

impl Default for Mirror {
    fn default() -> Self {
        Self {
            copy: Core::new(State::default()),
            indexed: 0,
        }
    }
}

impl Mirror {
    /// Copies only the records and reports that have changed.
    pub fn follow(&mut self, core: &Core) {
        let copy = &mut self.copy;
        copy.state.follow(&core.state);
        copy.health.follow(&core.health);
        copy.leading = core.leading;
        copy.publisher.clone_from(&core.publisher);
        copy.blocked.clone_from(&core.blocked);
        copy.refused.clone_from(&core.refused);
    }

    /// It is only for reading, and has neither the recent changes nor the outcomes of requests.
    pub fn core(&mut self) -> &Core {
        let applied = self.copy.state.applied;
        if std::mem::replace(&mut self.indexed, applied) != applied {
            self.copy.members = SetMembers::of(&self.copy.state);
        }
        &self.copy
    }
}
