//! The query for the tables that CLONE leaves empty.

/// So many are named.
const TABLES_MAX: u32 = 10;

/// Each as `schema.table (ENGINE)`, and whether it was there when the data of this server were copied from another one.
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
