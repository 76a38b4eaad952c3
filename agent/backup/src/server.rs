//! A server's address and account, and the small queries that the rest of this crate runs on it.

use std::time::Duration;

use vt_client::{Account, Address, Connection, QUERY_TIME_MAX};
use vt_proto::gtid::GtidSet;
use vt_wire::Malformed;

use crate::error::{BackupError, Result};
use vt_sql::value::hex;

/// The timeout for statements that read a whole table or server.
pub(crate) const SCAN_TIME_MAX: Duration = Duration::from_secs(24 * 3600);
pub(crate) const SYSTEM_SCHEMAS: &str =
    "('mysql', 'sys', 'performance_schema', 'information_schema')";

#[derive(Clone, Debug)]
pub struct Server {
    pub address: Address,
    pub account: Account,
}

impl Server {
    pub(crate) async fn connect(&self) -> Result<Connection> {
        let opened = Connection::open(&self.address, &self.account).await;
        opened.map_err(|reason| BackupError::Login {
            address: self.address.to_string(),
            reason,
        })
    }
}

/// Query helpers for a connection, which return this crate's error type.
pub(crate) trait Queries {
    fn connection(&mut self) -> &mut Connection;

    async fn run(&mut self, sql: &str) -> Result<()> {
        Ok(self
            .connection()
            .query(sql, QUERY_TIME_MAX)
            .await
            .map(drop)?)
    }

    /// Runs a query and returns rows of `N` strings. NULL becomes an empty string.
    async fn texts<const N: usize>(
        &mut self,
        sql: &str,
        limit: Duration,
    ) -> Result<Vec<[String; N]>> {
        let rows = self.connection().query(sql, limit).await?;
        let text = |value: Option<bytes::Bytes>| {
            String::from_utf8_lossy(&value.unwrap_or_default()).into_owned()
        };
        Ok(rows
            .iter()
            .map(|row| std::array::from_fn(|column| text(row.get(column).cloned().flatten())))
            .collect())
    }

    async fn column(&mut self, sql: &str) -> Result<Vec<String>> {
        Ok(self.texts::<1>(sql, QUERY_TIME_MAX).await?.into_flattened())
    }

    async fn global(&mut self, name: &str) -> Result<String> {
        Ok(self
            .column(&format!("SELECT @@GLOBAL.{name}"))
            .await?
            .concat())
    }

    async fn executed(&mut self) -> Result<GtidSet> {
        parse_set(&self.global("gtid_executed").await?)
    }

    /// The GTIDs that InnoDB may have committed by now: one enters `gtid_executed` only a moment after its commit.
    async fn executed_at_most(&mut self) -> Result<GtidSet> {
        let owned = parse_set(&without_owners(&self.global("gtid_owned").await?))?;
        Ok(self.executed().await?.union(&owned))
    }
}

impl Queries for Connection {
    fn connection(&mut self) -> &mut Connection {
        self
    }
}

/// The GTIDs that a reader may have seen by now, including commits that are not in `gtid_executed` yet.
pub async fn executed_at_most(connection: &mut Connection) -> Result<GtidSet> {
    connection.executed_at_most().await
}

pub(crate) fn parse_set(text: &str) -> Result<GtidSet> {
    Ok(text
        .parse()
        .map_err(|_| Malformed("received an invalid GTID set"))?)
}

/// Converts `gtid_owned`, which has `#thread` after each number and may lack commas, to GTID set syntax.
fn without_owners(owned: &str) -> String {
    const UUID_LENGTH: usize = 36;
    let mut set = String::new();
    for part in owned.split(':') {
        let (number, rest) = part.split_once('#').unwrap_or((part, ""));
        set.push_str(number);
        if let Some(uuid) = rest
            .len()
            .checked_sub(UUID_LENGTH)
            .and_then(|start| rest.get(start..))
        {
            set.extend([",", uuid]);
        }
        set.push(':');
    }
    set.pop();
    set
}

/// Major, minor and patch of a text like `8.4.2-log`.
pub(crate) fn release(version: &str) -> [u32; 3] {
    let mut numbers = version.split(|letter: char| !letter.is_ascii_digit());
    std::array::from_fn(|_| {
        numbers
            .next()
            .and_then(|number| number.parse().ok())
            .unwrap_or(0)
    })
}

/// Formats text as a SQL literal that means the same in every SQL mode.
pub(crate) fn constant(text: &str) -> String {
    format!("_utf8mb4 X'{}'", hex(text.as_bytes()))
}

/// A random single-use password, short enough for CHANGE REPLICATION SOURCE.
pub(crate) fn random_password() -> String {
    format!("Aa1-{:028x}", rand::random::<u128>() >> 16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gtid_owned_is_converted_to_a_gtid_set() {
        let [a, b] = ["1", "2"].map(|digit| format!("{digit}e11fa47-71ca-11e1-9e33-c80aa9429562"));
        for comma in ["", ",", ",\n"] {
            assert_eq!(
                without_owners(&format!("{a}:5#12:7#13{comma}{b}:tag:1#9")),
                format!("{a}:5:7,{b}:tag:1")
            );
        }
        assert_eq!(without_owners(""), "");
    }
}
