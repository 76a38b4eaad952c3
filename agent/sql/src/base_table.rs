//! Makes a statement fail if one of its tables has been replaced by a view.
//!
//! The agent reads and writes users' tables with an account that may do everything. A view with SQL SECURITY INVOKER
//! would run its query and its functions with those rights. MySQL refuses an index hint on a view before it runs any of it.

use std::{collections::BTreeSet, fmt::Display};

/// An index hint that makes a statement fail on a view. It affects only GROUP BY. The table must have no other hint.
pub const NOT_A_VIEW: &str = "USE INDEX FOR GROUP BY ()";

/// SQL that fails if a table is a view, for statements that take no index hints, such as INSERT. Its metadata locks
/// keep the tables from being replaced until the transaction ends.
pub fn hold_tables(tables: impl IntoIterator<Item = impl Display>) -> String {
    // Under LOCK TABLES, a statement may name each table only once.
    let each = tables
        .into_iter()
        .map(|it| format!("(SELECT 1 FROM {it} {NOT_A_VIEW} LIMIT 0)"));
    format!(
        "DO {}",
        Vec::from_iter(BTreeSet::from_iter(each)).join(", ")
    )
}

/// Whether a server's error means that [`NOT_A_VIEW`] was applied to a view.
pub fn is_view_error(code: u16, message: &str) -> bool {
    /// MySQL's ER_KEY_DOES_NOT_EXITS.
    const NO_SUCH_KEY: u16 = 1176;
    code == NO_SUCH_KEY && message.contains("'(null)'")
}
