//! Limits on the size of one statement, and on the rows that the router holds for it.

/// The default limit on the memory for planning one statement; see [`super::Catalog::hold_memory`].
pub const MEMORY_BYTES_MAX: usize = 1 << 30;
/// The most levels of nested queries, including through common table expressions. MySQL allows 63.
pub const QUERY_DEPTH_MAX: usize = 100;
/// The most table references in one statement, counting repeats.
pub const TABLE_USES_MAX: usize = 2_000;
/// The most aggregates in a statement, as planning time is quadratic in them. It equals MySQL's column limit per table.
pub const AGGREGATES_MAX: usize = 4_096;
/// The most times that a statement is rewritten in a row. Each level of views or nested statements counts once.
pub const REWRITES_MAX: usize = 200;

/// The most rows in the answer to one planner question. The router holds them in memory.
pub const ROWS_ASKED_MAX: usize = 100_000;
/// By default, about how many rows of a large INSERT .. SELECT pass through the router at a time.
pub const BATCH_ROWS: usize = 20_000;

/// How many rows a sorted page must discard to justify a query for its bounds. Either costs a few ms at this size.
pub const ROWS_WORTH_A_PROBE: u64 = 4_000;

/// The default limit on the size, as SQL text, of the rows fetched from other servers for one statement.
pub const SHIPPED_BYTES_MAX: usize = 48 << 20;

/// Limits on passing join keys from one table to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyLimits {
    /// The most keys passed to one table. MySQL stops using indexes at about twice the default.
    pub keys_max: usize,
    /// Keys are passed even where reading the whole table would be cheaper. Tests use that for small tables.
    pub ignores_costs: bool,
}

impl Default for KeyLimits {
    fn default() -> Self {
        KeyLimits {
            keys_max: 20_000,
            ignores_costs: false,
        }
    }
}
/// The most keys in one statement. With many more, MySQL stops using an index for them.
pub const KEYS_PER_STATEMENT: usize = 1_000;
