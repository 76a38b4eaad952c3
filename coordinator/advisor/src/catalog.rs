//! A keyspace as the planner would see it after sharding.

use std::collections::BTreeMap;

use vt_planner::sharding::{Catalog, Column, ColumnKind, Keys, Keyspace, Owners, Shard};
use vt_vschema::CompiledKeyspace;

use crate::schema::Schema;

/// How many shards there will be, and on how many replica sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cluster {
    /// The number of shards, at most 256.
    pub shards: usize,
    /// The number of replica sets, at most `shards`.
    pub sets: usize,
}

/// The tables and shards of a keyspace, which are the same for every candidate vschema.
pub struct Tables<'a> {
    pub schema: &'a Schema,
    pub cluster: Cluster,
    shards: Vec<Shard>,
    owners: Box<Owners>,
    definitions: BTreeMap<&'a [u8], (Vec<Column>, Keys)>,
}

/// The keyspace's tables as sharded by one candidate vschema.
pub struct Sharded<'a> {
    pub tables: &'a Tables<'a>,
    pub vschema: CompiledKeyspace,
    lookups: BTreeMap<Vec<u8>, (Vec<Column>, Keys)>,
}

impl Cluster {
    pub fn set_of(self, shard: usize) -> usize {
        shard * self.sets / self.shards
    }

    /// A shard's first keyspace id, and the first one after the shard. An empty id means unbounded.
    fn range(self, shard: usize) -> (Vec<u8>, Vec<u8>) {
        let bound = |shard| {
            Vec::from_iter(
                u8::try_from(shard * 256 / self.shards)
                    .ok()
                    .filter(|it| *it > 0),
            )
        };
        (bound(shard), bound(shard + 1))
    }
}

/// Widens a column's type, because the substitute values in a recorded workload may be larger than the real ones.
fn widened(column: &Column) -> Column {
    let mut column = column.clone();
    match &mut column.kind {
        ColumnKind::Integer { max, .. } => *max = (*max).max(i32::MAX.into()),
        ColumnKind::FixedBinary(length) => *length = (*length).max(32),
        _ => {}
    }
    if let Some((name, _)) = column
        .definition
        .split_once('(')
        .filter(|_| column.kind.is_string())
    {
        column.definition = format!("{name}(255)");
    }
    column
}

impl<'a> Tables<'a> {
    pub fn new(schema: &'a Schema, cluster: Cluster) -> Self {
        let shard = |number| Shard {
            schema: format!("{}${number}", schema.keyspace),
            set: cluster.set_of(number),
        };
        let ranges = Vec::from_iter((0..cluster.shards).map(|it| cluster.range(it)));
        let owners = move |from: &[u8], to: &[u8]| {
            let meets = |(start, end): &(Vec<u8>, Vec<u8>)| {
                (end.is_empty() || from < &end[..]) && (to.is_empty() || &start[..] < to)
            };
            (0..ranges.len()).filter(|it| meets(&ranges[*it])).collect()
        };
        let definitions = schema.tables.iter().map(|table| {
            let columns = table.columns.iter().map(widened).collect();
            (table.name.as_bytes(), (columns, schema.keys(table)))
        });
        Self {
            schema,
            cluster,
            shards: (0..cluster.shards).map(shard).collect(),
            owners: Box::new(owners),
            definitions: definitions.collect(),
        }
    }

    /// Applies a vschema to the tables, and adds the lookup tables that a workflow would create.
    pub fn sharded(&'a self, document: vt_vschema::Keyspace) -> Result<Sharded<'a>, String> {
        let vschema = document.compile().map_err(|findings| {
            Vec::from_iter(findings.iter().map(ToString::to_string)).join("; ")
        })?;
        let mut lookups = BTreeMap::new();
        for (name, entry) in vschema.tables() {
            let Some((columns, _)) = self.definitions.get(name) else {
                continue;
            };
            for (vindex, lookup) in entry.owned_lookups() {
                let from = vindex
                    .columns
                    .iter()
                    .zip(&lookup.from)
                    .filter_map(|(own, name)| {
                        let like = columns
                            .iter()
                            .find(|it| it.name.eq_ignore_ascii_case(own))?;
                        Some(Column {
                            name: name.clone(),
                            is_numbered: false,
                            ..like.clone()
                        })
                    });
                let to = Column::of_type(&lookup.to, "varbinary", "varbinary(128)");
                let key = lookup
                    .from
                    .iter()
                    .chain((!lookup.is_unique).then_some(&lookup.to));
                let keys = Keys::of_rows(key.map(|it| ("PRIMARY".to_owned(), it.clone())));
                lookups.insert(
                    lookup.table_name().into(),
                    (from.chain([to]).collect(), keys),
                );
            }
        }
        Ok(Sharded {
            tables: self,
            vschema,
            lookups,
        })
    }
}

impl Sharded<'_> {
    fn definition(&self, table: &[u8]) -> Option<&(Vec<Column>, Keys)> {
        self.tables
            .definitions
            .get(table)
            .or(self.lookups.get(table))
    }
}

impl Catalog for Sharded<'_> {
    fn keyspace(&self, name: Option<&[u8]>) -> Option<Keyspace<'_>> {
        let own = &self.tables.schema.keyspace;
        name.is_none_or(|it| it == own.as_bytes())
            .then(|| Keyspace {
                name: own,
                vschema: Some(&self.vschema),
                shards: &self.tables.shards,
                owners: &*self.tables.owners,
            })
    }

    fn columns(&self, _: &str, table: &[u8]) -> Option<&[Column]> {
        Some(self.definition(table).map_or(&[], |it| &it.0))
    }

    fn keys(&self, _: &str, table: &[u8]) -> Option<&Keys> {
        self.definition(table).map(|it| &it.1)
    }

    fn range(&self, _: &str, shard: usize) -> Option<(Vec<u8>, Vec<u8>)> {
        Some(self.tables.cluster.range(shard))
    }

    fn may_claim_rows(&self) -> bool {
        true
    }

    fn repeats_upserts(&self) -> bool {
        true
    }
}
