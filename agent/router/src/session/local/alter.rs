//! What the router asks a session's connection before an ALTER TABLE.

use vt_interpreter::Row;
use vt_sql::ddl::AlterSettings;
use vt_sql::splice::qualified;

use crate::backend::Failure;
use crate::backend::own_account::if_table_exists;
use crate::catalog::is_sharded;
use crate::execute::ServerStatement;
use crate::session::Session;

impl Session {
    async fn own_row(&mut self, sql: Vec<u8>) -> Result<Option<Row>, Failure> {
        let target = self.state.lease_target();
        let mut result = self
            .executor()
            .result_of(&ServerStatement { target, sql })
            .await?;
        Ok(result.rows.pop())
    }

    /// None: the session has settings that a workflow cannot take over. The server is asked, because the router does
    /// not track all of them, and does not know their defaults.
    pub(super) async fn alter_settings(&mut self) -> Result<Option<AlterSettings>, Failure> {
        let mut settings = AlterSettings::default();
        let items = AlterSettings::NAMES
            .map(|it| format!("CAST(NULLIF(@@{it}, {}) AS BINARY)", settings.value(it)));
        let has_own_clock = "NULLIF(ABS(TIMESTAMPDIFF(MINUTE, NOW(), SYSDATE())), 0)";
        let sql = format!("SELECT {}, {has_own_clock} LIMIT 1", items.join(", "));
        let row = self.own_row(sql.into_bytes()).await?.unwrap_or_default();
        let mut pairs = AlterSettings::NAMES
            .into_iter()
            .chain(["timestamp"])
            .zip(row);
        let are_usable = pairs.all(|(name, value)| {
            value.is_none_or(|it| settings.set(name, &String::from_utf8_lossy(&it)).is_some())
        });
        Ok(are_usable.then_some(settings))
    }

    /// Whether the name means a temporary table in this session. It is in the client's character set.
    pub(super) async fn is_temporary(
        &mut self,
        keyspace: &str,
        table: &[u8],
    ) -> Result<bool, Failure> {
        let has_shards = self
            .worker
            .topology
            .load()
            .keyspace(keyspace)
            .is_some_and(is_sharded);
        if has_shards || !self.state.pins.state {
            let mut known = self.state.pins.temporary_tables.iter();
            return Ok(known.any(|it| it.keyspace == keyspace && it.name == table));
        }
        let sql = [b"SHOW CREATE TABLE ", &qualified(keyspace, table)[..]].concat();
        let row = if_table_exists(self.own_row(sql).await)?.flatten();
        let mut definition = row.and_then(|mut it| it.pop()?).unwrap_or_default();
        // Results may be in UTF-16.
        definition.retain(|it| *it != 0);
        Ok(definition.starts_with(b"CREATE TEMPORARY"))
    }
}
