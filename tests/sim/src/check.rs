//! Checkers for the design's invariants, separate from the code under test. They can read all state and change none.

pub mod acked_writes;
pub mod acknowledgements;
pub mod deposed;
pub mod epochs;
pub mod linearizable;
pub mod one_primary;
pub mod one_writer;
pub mod revisions;
pub mod routing;
pub mod same_state;

/// A one-sentence description of a violated invariant.
pub type Violation = String;
