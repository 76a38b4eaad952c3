//! After a forced move or another accepted loss, makes all sequences skip ids before applications write. The lost rows had
//! ids that other systems, or rows on other replica sets, may refer to.

use vt_planner::sharding::COUNTER_TABLE;
use vt_proto::{
    desired::{Desired, Goal},
    epoch::Epoch,
};
use vt_sql::{splice::quoted_name, value::hex};

use super::{ACKNOWLEDGED_LIMIT, STATEMENT_LIMIT, is_without_table};
use crate::mysqld::{
    INTERNAL_SCHEMA,
    admin_conn::{AdminConn, AdminError},
};

/// The ids of 100 s at 10,000 rows a second.
const SKIPPED_IDS: u64 = 1_000_000;
/// At most this share of the ids that a column's type has left is skipped.
const LEFT_DIVISOR: u64 = 10;

pub(super) struct ForcedMove {
    epoch: Epoch,
    schemas: Vec<String>,
}

impl ForcedMove {
    /// The last one before this primary's epoch.
    pub(super) fn before(desired: &Desired) -> Option<Self> {
        let Goal::Primary { schemas, .. } = &desired.goal else {
            return None;
        };
        (desired.forced_epoch > Epoch::ZERO).then(|| Self {
            epoch: desired.forced_epoch,
            schemas: schemas.clone(),
        })
    }

    /// Does nothing if a primary has opened since the move. That wrote its epoch's row after it had skipped the ids.
    pub(super) async fn skip_ids(&self, conn: &mut AdminConn) -> Result<(), AdminError> {
        let opened = format!(
            "SELECT 1 FROM `{INTERNAL_SCHEMA}`.epochs WHERE epoch >= {} LIMIT 1",
            self.epoch
        );
        match conn.row(&opened).await {
            Ok(None) => {}
            Err(error) if !is_without_table(&error) => return Err(error),
            _ => return Ok(()),
        }
        for schema in &self.schemas {
            for update in updates(conn, schema).await? {
                match conn.execute_within(&update, ACKNOWLEDGED_LIMIT).await {
                    // A user's trigger or constraint must not keep the replica set without a primary.
                    Err(error) if error.code().is_some() && !error.ends_connection() => {
                        tracing::error!(%error, update, "a sequence could not skip the ids that the forced move has lost");
                    }
                    done => done?,
                }
            }
        }
        Ok(())
    }
}

/// The statements for the schema's sequence tables, and for the routers' counters of AUTO_INCREMENT columns.
async fn updates(conn: &mut AdminConn, schema: &str) -> Result<Vec<String>, AdminError> {
    let (literal, schema) = (hex(schema.as_bytes()), quoted_name(schema));
    let query = format!(
        "SELECT c.table_name, MAX(IF(c.column_name = 'next_id', c.column_type, '')), \
         MAX(IF(c.extra LIKE '%auto_increment%', c.column_type, '')), \
         SUM(c.column_name IN ('id', 'next_id', 'cache')) = 3 AND (COUNT(*) = 3 OR MAX(t.table_comment) = 'vitess_sequence') \
         FROM information_schema.columns c JOIN information_schema.tables t ON t.table_name = c.table_name \
         WHERE c.table_schema = _utf8mb4 x'{literal}' AND t.table_schema = _utf8mb4 x'{literal}' AND t.table_type = 'BASE TABLE' \
         GROUP BY c.table_name"
    );
    let tables: Vec<(String, String, String, bool)> =
        conn.rows_within(&query, STATEMENT_LIMIT).await?;
    let has_counters = tables.iter().any(|it| it.0 == COUNTER_TABLE);
    let update = |table: &str, column_type: &str, row: &str| {
        let (table, largest) = (quoted_name(table), largest_of(column_type));
        format!(
            "UPDATE {schema}.{table} SET next_id = next_id + LEAST({SKIPPED_IDS}, ({largest} - next_id) DIV {LEFT_DIVISOR}) \
             WHERE {row} AND next_id BETWEEN 0 AND {largest}"
        )
    };
    let mut all = Vec::new();
    for (table, next_id_type, numbered_type, is_sequence) in &tables {
        if *is_sequence {
            all.push(update(table, next_id_type, "id = 0"));
        } else if has_counters && !numbered_type.is_empty() {
            let row = format!("name = 0x{}", hex(table.as_bytes()));
            all.push(update(COUNTER_TABLE, numbered_type, &row));
        }
    }
    Ok(all)
}

/// The largest id of an integer type, as `information_schema` writes that. Other types count as BIGINT.
fn largest_of(column_type: &str) -> u64 {
    let bits = match column_type.split(['(', ' ']).next() {
        Some("tinyint") => 8,
        Some("smallint") => 16,
        Some("mediumint") => 24,
        Some("int") => 32,
        _ => 64,
    };
    u64::MAX >> (64 - bits + u32::from(!column_type.contains("unsigned")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mysqld::testing::TestTablet;

    #[tokio::test]
    #[ignore = "make long SUITE=servers"]
    async fn sequences_skip_ids_once_after_a_forced_move_and_leave_room_in_small_columns() {
        let tablet = TestTablet::up("z-1").await;
        let mut conn = tablet.admin().await;
        conn.carry_out(&[
            "SET GLOBAL read_only = OFF",
            "CREATE DATABASE `shop:80-`",
            "USE `shop:80-`",
            "CREATE TABLE orders (id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY)",
            "CREATE TABLE kinds (id TINYINT AUTO_INCREMENT PRIMARY KEY)",
            "CREATE TABLE _vitrail_sequences (name VARBINARY(256) PRIMARY KEY, next_id BIGINT UNSIGNED NOT NULL)",
            "INSERT INTO _vitrail_sequences VALUES ('orders', 5), ('kinds', 27)",
            "CREATE TABLE numbers (id INT PRIMARY KEY, next_id INT, cache INT)",
            "INSERT INTO numbers VALUES (0, 7, 100)",
            "CREATE TABLE steps (id INT PRIMARY KEY, next_id INT, cache INT, title TEXT)",
            "INSERT INTO steps VALUES (0, 9, 0, 'no sequence')",
        ])
        .await;
        super::super::make_internal_tables(&mut conn).await.unwrap();
        let forced_move = ForcedMove {
            epoch: Epoch(1_004),
            schemas: vec!["shop:80-".to_owned(), "absent".to_owned()],
        };
        for opened in [4, 1_004] {
            let alias = "z-1".parse().unwrap();
            let row = super::super::epoch_row(Epoch(opened), &alias, Default::default());
            conn.execute(&row).await.unwrap();
            forced_move.skip_ids(&mut conn).await.unwrap();
            let all = "SELECT next_id FROM _vitrail_sequences UNION SELECT next_id FROM numbers UNION SELECT next_id FROM steps ORDER BY 1";
            let found: Vec<u64> = conn.rows(all).await.unwrap();
            assert_eq!(found, [9, 37, 1_000_005, 1_000_007]);
        }
    }
}
