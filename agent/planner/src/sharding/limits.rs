//! Limits on the rows that the router holds for one statement.

/// So many rows may answer one question: they are held by the router.
pub const ROWS_ASKED_MAX: usize = 100_000;

/// The default for [`super::Catalog::rows_worth_a_probe`]. Copying and sorting so many rows takes a few milliseconds, as a probe does.
pub const ROWS_WORTH_A_PROBE: u64 = 4_000;

/// The default for [`super::Catalog::shipped_bytes_max`].
pub const SHIPPED_BYTES_MAX: usize = 48 << 20;
