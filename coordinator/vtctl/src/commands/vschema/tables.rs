//! Reads what the advisor needs to know of a keyspace's tables, through a router. Of rows it reads only checksums.

use std::time::Duration;

use anyhow::Context as _;
use mysql_async::{Conn, Row, prelude::Queryable as _};
use vt_advisor::{Index, Schema, Spread, Table, can_shard_by};
use vt_planner::ddl::{Program, Programs};
use vt_planner::sharding::Column;
use vt_planner::sharding::Keys;
use vt_sql::{IgnoreCase, splice::quoted_name};

use crate::{
    local::login::Login,
    login::{CONNECT_TIMEOUT, connect},
    progress::Progress,
};

const SAMPLE_ROWS: u64 = 2_000;
/// A table with more rows than this is not sampled randomly, because that would read all of them.
const SCANNED_ROWS_MAX: u64 = 2_000_000;
const QUERY_TIMEOUT: Duration = Duration::from_secs(120);
const OVERLOADED: u16 = 9016;
/// There is no pause between attempts, because the router has made each wait for its turn.
const OVERLOAD_ATTEMPTS: usize = 6;

type Fields = Vec<Option<Vec<u8>>>;

pub struct TableReader {
    session: Conn,
}

fn text(field: Option<&Option<Vec<u8>>>) -> String {
    String::from_utf8_lossy(field.and_then(Option::as_deref).unwrap_or_default()).into_owned()
}

/// Whether another attempt may succeed: after a duplicate from a concurrent writer (1062), a lock conflict (1205, 1213,
/// 3572), or a change of primary (9001, 9002).
pub fn is_passing(error: &anyhow::Error) -> bool {
    const CODES: [u16; 6] = [1062, 1205, 1213, 3572, 9001, 9002];
    matches!(error.downcast_ref(), Some(mysql_async::Error::Server(it)) if CODES.contains(&it.code))
}

/// Runs a statement again if the router has held it back or stopped it because its server is overloaded.
async fn despite_overload<T>(
    mut run: impl AsyncFnMut() -> mysql_async::Result<T>,
) -> mysql_async::Result<T> {
    for _ in 1..OVERLOAD_ATTEMPTS {
        match run().await {
            Err(mysql_async::Error::Server(it)) if it.code == OVERLOADED => {}
            answer => return answer,
        }
    }
    run().await
}

pub async fn read(login: &Login, keyspace: &str) -> anyhow::Result<Schema> {
    let mut reader = TableReader::open(login, keyspace).await?;
    let mut schema = Schema {
        keyspace: keyspace.to_owned(),
        ..Schema::default()
    };
    let own = vt_sql::value::string("utf8mb4", keyspace.as_bytes());
    let programs = reader.rows(&Programs::query(keyspace)).await?.into_iter();
    schema.programs = Programs {
        all: programs.filter_map(Program::of_row).collect(),
        foreign_keys: Keys::of_catalog(reader.rows(&Keys::query_of_schema(keyspace)).await?)
            .foreign,
    };
    let sql = format!(
        "SELECT table_name, table_rows, data_length + index_length FROM information_schema.tables \
         WHERE table_schema = {own} AND table_type = 'BASE TABLE' ORDER BY 1"
    );
    let (tables, mut progress) = (reader.texts(&sql).await?, Progress::quietly());
    for [name, rows, bytes] in tables {
        progress.count(&format!("reading table {name}"));
        let mut table = Table {
            bytes: bytes.parse().unwrap_or(0),
            name,
            ..Table::default()
        };
        let read = reader.table(&mut table, rows.parse().unwrap_or(0)).await;
        read.with_context(|| format!("cannot read table {}", table.name))?;
        schema.tables.push(table);
    }
    Ok(schema)
}

impl TableReader {
    pub async fn open(login: &Login, keyspace: &str) -> anyhow::Result<Self> {
        let session = connect(login, keyspace, CONNECT_TIMEOUT).await?;
        Ok(Self { session })
    }

    pub async fn rows(&mut self, sql: &str) -> anyhow::Result<Vec<Fields>> {
        let rows = despite_overload(async || self.session.query::<Row, _>(sql).await);
        let rows = tokio::time::timeout(QUERY_TIMEOUT, rows).await;
        let fields = |row: Row| (0..row.len()).map(|at| row.get(at).flatten()).collect();
        Ok(rows
            .context("the query timed out")??
            .into_iter()
            .map(fields)
            .collect())
    }

    pub async fn texts<const N: usize>(&mut self, sql: &str) -> anyhow::Result<Vec<[String; N]>> {
        let rows = self.rows(sql).await?;
        Ok(rows
            .iter()
            .map(|row| std::array::from_fn(|at| text(row.get(at))))
            .collect())
    }

    async fn table(&mut self, table: &mut Table, estimated_rows: u64) -> anyhow::Result<()> {
        let own = quoted_name(&table.name);
        let columns = self.rows(&format!("SHOW FULL COLUMNS FROM {own}")).await?;
        table.columns = columns.into_iter().filter_map(Column::of_shown).collect();
        let parts = self.texts::<8>(&format!("SHOW INDEX FROM {own}")).await?;
        let column = |[_, _, _, _, column, _, _, prefix]: &[String; 8]| {
            if prefix.is_empty() {
                column.to_lower_name()
            } else {
                String::new()
            }
        };
        for parts in parts.chunk_by(|one, other| one[2] == other[2]) {
            table.indexes.push(Index {
                name: parts[0][2].clone(),
                is_unique: parts[0][1] == "0",
                columns: parts.iter().map(column).collect(),
            });
        }
        // Count the rows, up to a limit, because the server's estimate may be far too low just after a bulk load.
        let sql = format!(
            "SELECT COUNT(*) FROM (SELECT 1 FROM {own} LIMIT {}) AS t",
            SCANNED_ROWS_MAX + 1
        );
        let rows = match estimated_rows {
            ..=SCANNED_ROWS_MAX => self.texts::<1>(&sql).await?.concat().concat().parse()?,
            more => more,
        };
        self.sample(table, rows).await?;
        if rows > SCANNED_ROWS_MAX {
            // A large table's sample has only its first rows, which share a key prefix, so prefer index statistics.
            for part in parts.iter().filter(|it| it[3] == "1") {
                if let (Some(spread), Ok(values @ 1.0..)) =
                    (table.spreads.get_mut(&column(part)), part[6].parse::<f64>())
                {
                    (spread.largest, spread.distinct) = (1.0 / values, values / rows as f64);
                }
            }
        }
        Ok(())
    }

    async fn sample(&mut self, table: &mut Table, rows: u64) -> anyhow::Result<()> {
        let columns = Vec::from_iter(table.columns.iter().filter(|it| can_shard_by(it)));
        let items = columns
            .iter()
            .map(|it| format!("CRC32({}), ", quoted_name(&it.name)));
        // The server's figure for the size may be a day old. InnoDB adds about 20 bytes to a row.
        let sizes = table
            .columns
            .iter()
            .map(|it| format!("IFNULL(LENGTH({}), 0) + ", quoted_name(&it.name)));
        let share = match rows {
            ..=SCANNED_ROWS_MAX => SAMPLE_ROWS as f64 / rows.max(1) as f64,
            _ => 1.0,
        };
        let sql = format!(
            "SELECT {}{}20 FROM {} WHERE RAND() < {share} LIMIT {}",
            String::from_iter(items),
            String::from_iter(sizes),
            quoted_name(&table.name),
            2 * SAMPLE_ROWS
        );
        let sample = self.rows(&sql).await?;
        for (at, column) in columns.iter().enumerate() {
            let spread = Spread::of(sample.iter().map(|row| text(row.get(at)).parse().ok()));
            table
                .spreads
                .extend(spread.map(|it| (column.name.to_lower_name(), it)));
        }
        let bytes: u64 = sample
            .iter()
            .filter_map(|row| text(row.last()).parse::<u64>().ok())
            .sum();
        table.bytes = table
            .bytes
            .max((bytes / sample.len().max(1) as u64).saturating_mul(rows));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_overload_is_retried_and_not_for_ever() {
        for (code, failures, expected) in [
            (OVERLOADED, 2, (true, 3)),
            (OVERLOADED, 99, (false, OVERLOAD_ATTEMPTS)),
            (1146, 2, (false, 1)),
        ] {
            let mut attempts = 0;
            let answer = despite_overload(async || {
                attempts += 1;
                if attempts > failures {
                    return Ok(());
                }
                Err(mysql_async::Error::Server(mysql_async::ServerError {
                    code,
                    message: String::new(),
                    state: String::new(),
                }))
            });
            assert_eq!((answer.await.is_ok(), attempts), expected);
        }
    }
}
