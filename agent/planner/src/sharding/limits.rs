//! Limits on the rows that the router holds for one statement.

/// So many rows may answer one question: they are held by the router.
pub const ROWS_ASKED_MAX: usize = 100_000;

/// So many rows of one table may be sent to another server for one statement.
pub const ROWS_SHIPPED_MAX: usize = 10_000;
