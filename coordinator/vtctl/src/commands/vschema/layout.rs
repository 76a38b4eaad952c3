//! Where the rows of a keyspace are, for the commands that compare them.

use anyhow::Context as _;
use vt_planner::sharding::{CheckedTable, Column};
use vt_sql::splice::quoted_name;
use vt_vschema::{CompiledKeyspace, Keyspace};

use super::tables::TableReader;
use crate::{
    client::Client,
    failure::{Failure, Kind},
    local::login::Login,
    views::keyspace::Vschema,
};

/// A keyspace's vschema and shard ranges, which together determine the shard of each row.
#[derive(PartialEq)]
pub struct Layout {
    pub keyspace: String,
    vschema: Vschema,
    pub ranges: Vec<String>,
}

impl Layout {
    pub async fn read(
        client: &mut Client,
        reader: &mut TableReader,
        keyspace: &str,
    ) -> anyhow::Result<Self> {
        let (shards, prefix) = (
            reader.texts("SHOW VITESS_SHARDS").await?,
            format!("{keyspace}/"),
        );
        let ranges = shards.iter().filter_map(|[it]| it.strip_prefix(&prefix));
        Ok(Self {
            keyspace: keyspace.to_owned(),
            ranges: ranges.map(str::to_owned).collect(),
            vschema: super::fetch(client, keyspace.to_owned()).await?,
        })
    }

    pub fn compile(&self) -> anyhow::Result<CompiledKeyspace> {
        let compiled = Keyspace::parse(&serde_json::to_string(&self.vschema)?)
            .and_then(|it| it.document.compile());
        compiled.ok().with_context(|| {
            format!(
                "cannot read the vschema of {}; use the vtctl of the cluster's release",
                self.keyspace
            )
        })
    }

    /// The table, whose key is empty if it has none.
    pub async fn table(&self, login: &Login, table: &str) -> anyhow::Result<CheckedTable> {
        let mut reader = TableReader::open(login, &self.keyspace).await?;
        let columns = reader
            .rows(&format!("SHOW FULL COLUMNS FROM {}", quoted_name(table)))
            .await?;
        // SHOW INDEX lists the primary key first, so it is preferred as the key that identifies rows.
        let parts = reader
            .texts::<10>(&format!("SHOW INDEX FROM {}", quoted_name(table)))
            .await?;
        let identifies = |[_, non_unique, _, _, column, .., nullable]: &[String; 10]| {
            non_unique == "0" && !column.is_empty() && nullable.is_empty()
        };
        let key = parts
            .chunk_by(|one, other| one[2] == other[2])
            .find(|it| it.iter().all(identifies));
        let is_sharded = self.ranges.len() > 1
            && self
                .compile()?
                .table(table.as_bytes())
                .is_some_and(|it| it.primary().is_some());
        Ok(CheckedTable {
            keyspace: self.keyspace.clone(),
            name: table.to_owned(),
            columns: columns.into_iter().filter_map(Column::of_shown).collect(),
            key: key
                .unwrap_or_default()
                .iter()
                .map(|it| it[4].clone())
                .collect(),
            ranges: if is_sharded {
                self.ranges.clone()
            } else {
                Vec::new()
            },
        })
    }

    /// Fails if the shards or the vschema have changed since they were read. No workflow can switch while the tables are
    /// locked.
    pub async fn check(&self, client: &mut Client, reader: &mut TableReader) -> anyhow::Result<()> {
        let keyspace = &self.keyspace;
        if Layout::read(client, reader, keyspace).await? == *self {
            return Ok(());
        }
        let failure = Failure::new(
            Kind::Failed,
            format!("the shards or the vschema of {keyspace} have changed meanwhile"),
        );
        Err(failure.next("run this command again").into())
    }
}
