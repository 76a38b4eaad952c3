//! Reads the sizes of tables from the statistics that InnoDB keeps anyway.

use std::path::Path;

use vt_proto::wire::TableSize;

use super::admin_conn::{AdminConn, AdminError};
use vt_sql::value::hex;

/// The most tables returned. The console shows fewer, and the answer must fit in one message.
const TABLES_MAX: usize = 10_000;

/// Returns each table's size, summed over these schemas, largest first.
pub async fn find(
    socket: &Path,
    password: &str,
    schemas: &[&str],
) -> Result<Vec<TableSize>, AdminError> {
    let schemas = Vec::from_iter(
        schemas
            .iter()
            .map(|it| format!("X'{}'", hex(it.as_bytes()))),
    )
    .join(", ");
    // A partition is listed as table#p#partition.
    let query = format!(
        "SELECT SUBSTRING_INDEX(table_name, '#p#', 1), CAST(SUM(n_rows) AS UNSIGNED), \
         CAST(SUM(clustered_index_size + sum_of_other_index_sizes) * @@innodb_page_size AS UNSIGNED) \
         FROM mysql.innodb_table_stats WHERE database_name IN ({schemas}) GROUP BY 1 ORDER BY 3 DESC LIMIT {TABLES_MAX}"
    );
    let mut conn = AdminConn::connect(socket, password).await?;
    let size = |(table, rows, bytes)| TableSize { table, rows, bytes };
    Ok(conn.rows(&query).await?.into_iter().map(size).collect())
}
