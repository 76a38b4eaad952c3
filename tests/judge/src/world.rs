//! Keyspaces as a router sees them, all on one server. The schema with the keyspace's name has all rows, and each shard
//! is another schema.

use std::collections::BTreeMap;

use vt_planner::sharding::{
    Catalog, Column, Details, KeyLimits, Keys, Keyspace, PlainReads, ROWS_WORTH_A_PROBE, Shard,
};
use vt_vschema::CompiledKeyspace;

type Owners = Box<dyn Fn(&[u8], &[u8]) -> Vec<usize> + Send + Sync>;

pub struct TestKeyspace {
    pub name: String,
    pub vschema: Option<CompiledKeyspace>,
    pub shards: Vec<Shard>,
    bounds: Vec<(Vec<u8>, Vec<u8>)>,
    owners: Owners,
    columns: BTreeMap<Vec<u8>, Vec<Column>>,
    keys: BTreeMap<Vec<u8>, Keys>,
    details: BTreeMap<Vec<u8>, Details>,
}

#[derive(Default)]
pub struct World {
    pub places: Vec<TestKeyspace>,

    /// The default database, for unqualified table names.
    pub default: Option<String>,
    /// The session has set `div_precision_increment`.
    pub has_own_precision: bool,
    /// The session has an `sql_mode` without strict mode.
    pub is_lenient: bool,
    /// The session's `collation_connection`.
    pub collation: Option<String>,
    pub has_fixed_offset: Option<bool>,
    pub key_limits: KeyLimits,
    /// Rows per batch of a large INSERT .. SELECT. `None`: so few that even small tables need several batches.
    pub batch_rows: Option<usize>,
    /// Overrides how many rows a sorted page must skip before the planner first asks the shards for bounds.
    pub rows_worth_a_probe: Option<u64>,
    pub is_inner_query: bool,
    pub may_shorten_pages: bool,
    pub plain_reads: Option<PlainReads>,
    /// Whether there is a server to ask for views and triggers. If not, none are assumed to exist.
    pub has_server: bool,
}

impl TestKeyspace {
    /// The shards that may hold keyspace ids between `from` and `to`.
    pub fn owners(&self, from: &[u8], to: &[u8]) -> Vec<usize> {
        (self.owners)(from, to)
    }

    /// The name under which a table's definition is kept, as in a router's catalog.
    fn spelling(&self, table: &[u8]) -> Vec<u8> {
        let vschema = self.vschema.as_ref();
        vschema
            .map_or(table.into(), |it| it.spelling(table))
            .into_owned()
    }
}

impl World {
    /// Adds a keyspace with `shards` shards. Without a vschema it is unsharded.
    pub fn add(&mut self, name: &str, vschema: Option<CompiledKeyspace>, shards: usize) {
        let is_sharded = vschema.is_some();
        let shards = if is_sharded { shards } else { 1 };
        let bound = |number: usize| number * 256 / shards;
        let schema = |number: usize| {
            if is_sharded {
                let text = |bound: usize| match bound {
                    0 | 256 => String::new(),
                    bound => format!("{bound:02x}"),
                };
                format!("{name}${}_{}", text(bound(number)), text(bound(number + 1)))
            } else {
                format!("{name}$")
            }
        };
        let bounds: Vec<(Vec<u8>, Vec<u8>)> = (0..shards)
            .map(|number| {
                let bytes = |bound: usize| match bound {
                    0 | 256 => Vec::new(),
                    bound => vec![bound as u8],
                };
                (bytes(bound(number)), bytes(bound(number + 1)))
            })
            .collect();

        self.places.push(TestKeyspace {
            name: name.to_owned(),
            bounds: bounds.clone(),
            vschema,
            shards: (0..shards)
                .map(|number| Shard {
                    schema: schema(number),
                    set: 0,
                })
                .collect(),
            owners: Box::new(move |from, to| {
                let meets = |(own_from, own_to): &(Vec<u8>, Vec<u8>)| {
                    (own_to.is_empty() || from < &own_to[..])
                        && (to.is_empty() || &own_from[..] < to)
                };
                (0..bounds.len()).filter(|it| meets(&bounds[*it])).collect()
            }),
            columns: BTreeMap::new(),
            keys: BTreeMap::new(),
            details: BTreeMap::new(),
        });
    }

    /// Assigns consecutive shards to each of `sets` replica sets. Unsharded keyspaces go to the last set.
    pub fn spread(&mut self, sets: usize) {
        for place in &mut self.places {
            let count = place.shards.len();
            for (number, shard) in place.shards.iter_mut().enumerate() {
                shard.set = match count {
                    1 => sets - 1,
                    _ => number * sets.min(count) / count,
                };
            }
        }
    }

    pub fn place(&self, name: &str) -> Option<&TestKeyspace> {
        self.places.iter().find(|it| it.name == name)
    }

    pub fn learn(&mut self, keyspace: &str, table: Vec<u8>, columns: Vec<Column>) {
        let place = self.places.iter_mut().find(|it| it.name == keyspace);
        if let Some(place) = place {
            place.columns.insert(place.spelling(&table), columns);
        }
    }

    pub fn learn_keys(&mut self, keyspace: &str, table: Vec<u8>, keys: Keys) {
        let place = self.places.iter_mut().find(|it| it.name == keyspace);
        if let Some(place) = place {
            place.keys.insert(place.spelling(&table), keys);
        }
    }

    pub fn learn_details(&mut self, keyspace: &str, table: Vec<u8>, details: Details) {
        let place = self.places.iter_mut().find(|it| it.name == keyspace);
        if let Some(place) = place {
            place.details.insert(place.spelling(&table), details);
        }
    }

    /// Drops the table's cached columns and keys, after its definition has changed.
    pub fn forget(&mut self, keyspace: &str, table: &[u8]) {
        let place = self.places.iter_mut().find(|it| it.name == keyspace);
        if let Some(place) = place {
            place.columns.remove(table);
            place.keys.remove(table);
            place.details.remove(table);
        }
    }

    /// The shards whose schema names occur in `text`.
    pub fn named(&self, text: &[u8]) -> Vec<&Shard> {
        let text = String::from_utf8_lossy(text);
        let shards = self.places.iter().flat_map(|it| &it.shards);
        shards
            .filter(|it| text.contains(&format!("`{}`", it.schema)))
            .collect()
    }
}

impl Catalog for World {
    fn keyspace(&self, name: Option<&[u8]>) -> Option<Keyspace<'_>> {
        let name = name.or(self.default.as_ref().map(|it| it.as_bytes()))?;
        let place = self.places.iter().find(|it| it.name.as_bytes() == name)?;
        Some(Keyspace {
            name: &place.name,
            vschema: place.vschema.as_ref(),
            shards: &place.shards,
            owners: &*place.owners,
        })
    }

    fn columns(&self, keyspace: &str, table: &[u8]) -> Option<&[Column]> {
        let place = self.place(keyspace)?;
        place.columns.get(&place.spelling(table)).map(|it| &it[..])
    }

    fn details(&self, keyspace: &str, table: &[u8]) -> Option<&Details> {
        let place = self.place(keyspace)?;
        let known = place.details.get(&place.spelling(table));
        known.or((!self.has_server).then_some(Details::NONE))
    }

    fn key_limits(&self) -> KeyLimits {
        self.key_limits
    }

    fn rows_worth_a_probe(&self) -> u64 {
        self.rows_worth_a_probe.unwrap_or(ROWS_WORTH_A_PROBE)
    }

    fn plain_reads(&self) -> PlainReads {
        self.plain_reads.unwrap_or(PlainReads::Unchecked)
    }

    fn may_shorten_pages(&self) -> bool {
        self.may_shorten_pages
    }

    fn is_inner_query(&self) -> bool {
        self.is_inner_query
    }

    fn is_strict(&self) -> bool {
        !self.is_lenient
    }

    fn collation(&self) -> Option<&str> {
        self.collation.as_deref()
    }

    fn has_fixed_offset(&self) -> Option<bool> {
        self.has_fixed_offset
    }

    fn receives_dates(&self) -> bool {
        true
    }

    fn has_usual_precision(&self) -> bool {
        !self.has_own_precision
    }

    fn batch_rows(&self) -> usize {
        self.batch_rows.unwrap_or(2)
    }

    fn may_claim_rows(&self) -> bool {
        true
    }

    fn range(&self, keyspace: &str, shard: usize) -> Option<(Vec<u8>, Vec<u8>)> {
        self.place(keyspace)?.bounds.get(shard).cloned()
    }

    fn keys(&self, keyspace: &str, table: &[u8]) -> Option<&Keys> {
        let place = self.place(keyspace)?;
        place.keys.get(&place.spelling(table))
    }
}
