//! The single mysqld that holds the unsharded rows and all shards, however many replica sets the test simulates.

use std::time::Duration;

use anyhow::Result;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use vt_kit::Mysqld;

pub struct Server(Mysqld);

impl Server {
    pub async fn start() -> Result<Self> {
        Self::start_with(&[]).await
    }

    /// A server on which the case of table names and aliases does not matter.
    pub async fn start_ignoring_case() -> Result<Self> {
        Self::start_with(&["--lower-case-table-names=1"]).await
    }

    async fn start_with(options: &[&str]) -> Result<Self> {
        let server = Self(Mysqld::start(&[SETTINGS, options].concat()).await?);
        server.connect("mysql").await?.query_drop(ZONE).await?;
        Ok(server)
    }

    /// Opens a connection, with `schema` as its default database unless that is empty.
    pub async fn connect(&self, schema: &str) -> Result<Conn> {
        let schema = (!schema.is_empty()).then_some(schema);
        let options = self
            .0
            .root_options()
            .db_name(schema)
            .prefer_socket(true)
            .stmt_cache_size(0)
            // Limit the execution time, because recursive queries over unusual rows may never end.
            .setup(vec!["SET max_execution_time = 2000, time_zone = '+00:00'"]);
        Ok(Conn::new(options).await?)
    }

    /// Whether mysqld has crashed. Waits up to 10 s for it to exit.
    pub async fn has_died(&mut self) -> bool {
        for _ in 0..100 {
            if self.0.has_exited() {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        false
    }

    /// The end of mysqld's error log.
    pub fn log(&self) -> String {
        self.0.log()
    }
}

/// A zone with daylight saving time, as it was in 2024. The host need not have the zone's file.
const ZONE: &str = "INSERT INTO time_zone VALUES (1, 'N'); INSERT INTO time_zone_name VALUES ('Europe/Berlin', 1); \
    INSERT INTO time_zone_transition_type VALUES (1, 0, 3600, 0, 'CET'), (1, 1, 7200, 1, 'CEST'); \
    INSERT INTO time_zone_transition VALUES (1, 1711846800, 1), (1, 1729990800, 0)";

const SETTINGS: &[&str] = &[
    "--skip-log-bin",
    "--innodb-buffer-pool-size=64M",
    "--loose-innodb-redo-log-capacity=32M",
    "--innodb-flush-log-at-trx-commit=0",
    // One tablespace for all tables, because hundreds of them are created and dropped.
    "--innodb-file-per-table=OFF",
    "--innodb-stats-persistent=OFF",
    "--innodb-use-fdatasync=ON",
    "--innodb-flush-method=nosync",
    // The log writer threads would use CPU in spin waits.
    "--innodb-log-writer-threads=OFF",
    "--innodb-use-native-aio=OFF",
    "--table-open-cache-instances=1",
    "--table-open-cache=3000",
    "--max-connections=60",
    "--max-allowed-packet=64M",
    "--cte-max-recursion-depth=200",
];
