//! What a run of the planner remembers so that a read by a lookup misses no row; see `lookup::whole_reads`.

use std::cell::{Cell, OnceCell};

/// What one run of the planner has decided about its lookups. Each rewrite of the statement is routed again.
#[derive(Default)]
pub struct Guards {
    pub shape: OnceCell<Shape>,
    /// Whether an earlier plan has returned no row.
    pub was_empty: OnceCell<bool>,
    /// The one lookup that is read before and after the snapshots are opened.
    pub repeated: OnceCell<Vec<u8>>,
    /// Set when the statement asks for its snapshots.
    pub has_snapshot: Cell<bool>,
}

/// What the client's statement is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Unguarded,
    /// Each row of the result is one of its only table, and it can run again.
    RowByRow,
    /// Its variables bind it to one connection, so it cannot open snapshots first.
    Bound,
    Other,
}
