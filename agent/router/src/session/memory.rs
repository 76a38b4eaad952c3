//! Charges a session's running commands, and the data that its prepared statements keep, to the router's memory budget.

use std::io;

use crate::error::RouterError;
use crate::net::memory::{FREE, Share};
use crate::state::{Prepared, State};

/// Shorter commands are not counted while they come; what is kept of them is.
const COUNTED_LENGTH_MIN: usize = FREE / 2;
/// What a name takes in memory, which is much more than in a text.
const NAME_LENGTH: usize = 64;
/// A command that comes in several packets is kept as one too.
const PACKET_LENGTH_MAX: usize = (1 << 24) - 1;

pub(super) struct MemoryCharge {
    share: Share,
    /// What it holds of the memory is to be counted when this command is over.
    pub recounts: bool,
}

impl MemoryCharge {
    pub(super) fn new(share: Share) -> Self {
        let recounts = false;
        Self { share, recounts }
    }

    /// Counts what was read of a command so far; an error if the router has no room for it, or `read` says so.
    pub(super) fn hold_command(
        &mut self,
        state: &State,
        length: usize,
        read: &io::Result<usize>,
    ) -> Result<(), RouterError> {
        if matches!(read, Err(error) if error.kind() == io::ErrorKind::OutOfMemory) {
            return Err(self.memory_exhausted());
        }

        if length < COUNTED_LENGTH_MIN {
            return Ok(());
        }
        let copies = 1 + usize::from(length > PACKET_LENGTH_MAX);
        self.hold_besides(state, copies * length)
    }

    /// Counts so many bytes beside what prepared statements keep, for as long as the command runs; an error if the router has no
    /// room for them.
    pub(super) fn hold_besides(&mut self, state: &State, bytes: usize) -> Result<(), RouterError> {
        self.recounts = true;
        match self.share.hold(kept(state) + bytes) {
            true => Ok(()),
            false => Err(self.memory_exhausted()),
        }
    }

    fn memory_exhausted(&self) -> RouterError {
        RouterError::MemoryExhausted {
            limit_mib: self.share.limit() >> 20,
        }
    }

    /// Counts the types that a statement keeps since this command, which is so long. It keeps none if the router has no room for them.
    pub(super) fn hold_types(
        &mut self,
        state: &mut State,
        id: u32,
        length: usize,
    ) -> Result<(), RouterError> {
        let held = self.hold_besides(state, length);
        if held.is_err()
            && let Some(statement) = state.statements.get_mut(&id)
        {
            (statement.types, statement.typed) = (Vec::new(), 0);
        }
        held
    }

    /// A command is over. What is kept of it was counted while it was under way, so there is room for it.
    pub(super) fn hold_kept(&mut self, state: &State) {
        if std::mem::take(&mut self.recounts) {
            let _ = self.share.hold(kept(state));
        }
    }
}

fn kept(state: &State) -> usize {
    let statements = state.statements.values();
    let length = |it: &Prepared| {
        let prepared = kept_of_text(it.prepare_wire.len(), &it.schemas);
        prepared
            + it.over_shards.as_ref().map_or(0, |it| it.len())
            + it.types.len()
            + it.long_data.len()
    };
    statements.map(length).sum()
}

/// What is kept of the text of a prepared statement, from its packets to the keyspaces that it names.
pub(super) fn kept_of_text(wire_length: usize, schemas: &[String]) -> usize {
    size_of::<Prepared>() + wire_length + schemas.len() * NAME_LENGTH
}
