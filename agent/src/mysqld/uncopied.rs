//! The query for the tables that CLONE leaves empty.

/// The most tables that the query returns.
const TABLES_MAX: u32 = 10;

/// Selects each non-InnoDB table as `schema.table (ENGINE)`, and whether it existed when this server was cloned.
#[must_use]
pub fn query() -> String {
    format!(
        "SELECT CONCAT(table_schema, '.', table_name, ' (', engine, ')'), COALESCE(create_time <= \
         (SELECT MAX(end_time) FROM performance_schema.clone_status WHERE state = 'Completed'), 0) \
         FROM information_schema.tables WHERE table_type = 'BASE TABLE' AND engine <> 'InnoDB' \
         AND table_schema NOT IN ('mysql', 'sys', 'performance_schema', 'information_schema') \
         ORDER BY table_schema, table_name LIMIT {TABLES_MAX}"
    )
}
