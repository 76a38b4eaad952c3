//! Charges a session's running commands, and the data that its prepared statements keep, to the router's memory budget.

use std::io;

use crate::error::RouterError;
use crate::net::memory::{FREE, Share};
use crate::state::{Prepared, State};

/// Commands shorter than this are not charged to the memory budget while they arrive; only data kept from them is.
pub(super) const COUNTED_LENGTH_MIN: usize = FREE / 2;
/// The memory charged for one stored name, which is much more than its length in the SQL.
const NAME_LENGTH: usize = 64;
/// A command longer than one packet is also stored joined, so it is charged twice.
const PACKET_LENGTH_MAX: usize = (1 << 24) - 1;

pub(super) struct MemoryCharge {
    share: Share,
    /// Whether to recompute the session's memory use when this command ends.
    pub recounts: bool,
}

impl MemoryCharge {
    pub(super) fn new(share: Share) -> Self {
        let recounts = false;
        Self { share, recounts }
    }

    /// Charges the part of a command read so far. Fails if the budget has no room, or if `read` failed for that reason.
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

    /// Charges `bytes`, on top of what prepared statements keep, while the command runs. Fails if over budget.
    pub(super) fn hold_besides(&mut self, state: &State, bytes: usize) -> Result<(), RouterError> {
        self.recounts = true;
        if self.share.hold(kept(state) + bytes) {
            Ok(())
        } else {
            Err(self.memory_exhausted())
        }
    }

    fn memory_exhausted(&self) -> RouterError {
        RouterError::MemoryExhausted {
            limit_mib: self.share.limit() >> 20,
        }
    }

    /// Charges a prepared statement's parameter types to the memory budget. If there is no room, drops the types.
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

    /// After a command, charges only what prepared statements keep. It was charged before, so this cannot fail.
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

/// The memory that a prepared statement keeps: its packets, and the names of its keyspaces.
pub(super) fn kept_of_text(wire_length: usize, schemas: &[String]) -> usize {
    size_of::<Prepared>() + wire_length + schemas.len() * NAME_LENGTH
}
