//! The record of a cell (a failure zone). It refers to no other record; tablets refer to it.

use vt_proto::{ids::CellName, topology::Cell, wire};

use super::{Concerns, Record};
use crate::log::format;

impl Record for Cell {
    type Key = CellName;
    type Wire = wire::Cell;
    const NOUN: &'static str = "cell";
    const FORMAT: u32 = format::FIRST;
    const IS_HELD: bool = true;

    fn concerns(&self) -> Concerns<'_> {
        Concerns::NoSet
    }
}
