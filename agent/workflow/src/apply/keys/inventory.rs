//! Lists the tables that exist on the server for a keyspace that is being sharded.

use std::collections::BTreeMap;

use super::job::Job;
use crate::error::{Error, Result};
use crate::frame::session::Session;
use crate::plan::{
    layout::{Extent, Layout, compile, spellings},
    places::Side,
    shard::Layouts,
    table::Name,
};

pub struct Inventory {
    pub layouts: Layouts,
    /// The table names in each old shard. Routers create a lookup table only in the shards where it has rows.
    pub tables: Vec<Vec<String>>,
    /// Each table in the first old shard that has it, in the same order on every server. Lookup tables are left out,
    /// because they are filled anew.
    pub copied: Vec<Name>,
}

impl Inventory {
    pub async fn read(
        session: &mut Session,
        job: &Job,
        side: Side,
        extent: Extent,
    ) -> Result<Self> {
        let (mut tables, mut first) = (Vec::new(), BTreeMap::new());
        let case = session.name_case().await?;
        let spellings = spellings(&job.vschemas, case).map_err(Error::Stop)?;
        let respell = |it: String| spellings.get(&case.key(&it)).cloned().unwrap_or(it);
        for schema in job.places.old_schemas(side) {
            let own = Vec::from_iter(session.tables(&schema).await?.into_iter().map(respell));
            for table in &own {
                let entry = first.entry(table.clone());
                entry.or_insert_with(|| Name::new(&schema, table));
            }
            tables.push(own);
        }
        let layout = |is_new: bool, tables: &[String]| -> Result<Layout> {
            let ranges = job.workflow.layout(is_new).map(|(ranges, _)| ranges);
            Ok(Layout {
                keyspace: job.workflow.keyspace.to_string(),
                vschema: compile(&job.vschemas[usize::from(is_new)], tables)
                    .map_err(Error::Stop)?,
                ranges: ranges.unwrap_or_default(),
                schemas: if is_new {
                    job.places.new_schemas(side)
                } else {
                    job.places.old_schemas(side)
                },
                is_new,
                extent,
            })
        };
        let all = Vec::from_iter(first.keys().cloned());
        let old = layout(false, &all)?;
        first.retain(|table, _| !old.is_lookup_table(table, &all));
        let new = layout(true, &Vec::from_iter(first.keys().cloned()))?;
        let mut copied = Vec::from_iter(first.into_values());
        copied.sort_by_cached_key(|it| case.key(&it.table));
        Ok(Self {
            layouts: Layouts { old, new },
            tables,
            copied,
        })
    }

    /// The qualified name of `table` in each old shard that has it.
    pub fn instances(&self, table: &str) -> Vec<Name> {
        let shards = self.layouts.old.schemas.iter().zip(&self.tables);
        let having = shards.filter(|(_, tables)| tables.iter().any(|it| it == table));
        having.map(|(schema, _)| Name::new(schema, table)).collect()
    }
}
