//! The record of a cell (a failure zone), to which tablets refer, and the records of what operators say about cells.

use vt_proto::{
    ids::{CellName, ReplicaSetName},
    topology::{Cell, CellPolicy, PreferredCell},
    wire,
};

use super::{Concerns, Record, RecordKey};

impl Record for Cell {
    type Key = CellName;
    type Wire = wire::Cell;
    const NOUN: &'static str = "cell";
    const IS_HELD: bool = true;

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }
}

impl Record for CellPolicy {
    type Key = CellName;
    type Wire = wire::CellPolicy;
    const NOUN: &'static str = "cell policy";
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl cell`");

    /// No desired state depends on it, and each replica set is looked at every few seconds anyway.
    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }

    fn holds(&self, _format: u32) -> Vec<RecordKey> {
        vec![RecordKey::Cell(self.cell.clone())]
    }
}

impl Record for PreferredCell {
    type Key = ReplicaSetName;
    type Wire = wire::PreferredCell;
    const NOUN: &'static str = "preferred cell";
    const WRITTEN_BY: Option<&'static str> = Some("`vtctl replica-set set`");

    fn concerns(&self) -> Concerns<'_> {
        Concerns::Set(&self.set)
    }
}
