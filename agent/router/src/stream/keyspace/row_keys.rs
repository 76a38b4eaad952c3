//! Identifies the rows of one shard's table, and the values of unique keys that they hold. Pure.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use vt_sql::ddl::decode;
use vt_vschema::vindex::fold_text;
use vt_wire::binlog::rows::keyed::{KeyedTable, Row};

use crate::definitions::TableKeys;

pub type Name = Rc<[u8]>;
/// The names of a shard and of a table.
pub type Place = (Name, Name);
/// A hash of a row's place and primary key.
pub type RowId = u64;
/// A hash of a table, one of its unique keys and a value of that. Values that MySQL takes for equal have the same hash.
pub type Value = u64;

#[derive(PartialEq, Eq)]
pub struct Table {
    pub place: Place,
    pub layout: KeyedTable,
    /// Whether the primary key is compared as it is stored. The log names that key, so this needs no catalog.
    has_plain_key: bool,
    /// Whether the vschema lets a value of one of its unique keys pass between shards.
    pub has_spanning_keys: bool,
    /// A remembered row may be gone, by a cascade that was not logged.
    pub is_child: bool,
    /// The number and collation of each column of the other keys that span shards.
    keys: Vec<Vec<(usize, String)>>,
}

fn hash(parts: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    parts.hash(&mut hasher);
    hasher.finish()
}

/// Texts that differ may get the same result too, which only repeats a row needlessly.
fn comparable(text: &[u8], collation: &str) -> Vec<u8> {
    let (text, mut weights) = (text.trim_ascii_end(), Vec::new());
    match collation.split('_').next() {
        _ if collation.ends_with("_bin") => weights.extend(text),
        Some(charset @ ("utf8mb4" | "utf8mb3" | "utf8" | "latin1")) => {
            fold_text(decode(text, charset).as_bytes(), |it| weights.extend(it));
        }
        _ => weights.extend(text.to_ascii_lowercase()),
    }
    weights
}

impl Table {
    pub fn new(
        place: Place,
        (layout, has_primary_key): (KeyedTable, bool),
        known: Option<&TableKeys>,
    ) -> Self {
        let spanning = known.map(|it| &it.spanning);
        let (mut keys, mut has_plain_key) = (Vec::new(), has_primary_key);
        for (name, columns) in spanning.into_iter().flatten() {
            if name == "PRIMARY" && columns.iter().all(|it| it.1.is_empty()) {
                continue;
            }
            let found = columns
                .iter()
                .map(|it| Some((layout.position(it.0.as_bytes())?, it.1.clone())));
            if let Some(key) = found.collect() {
                has_plain_key &= name != "PRIMARY";
                keys.push(key);
            }
        }
        let has_spanning_keys = spanning.is_some_and(|it| !it.is_empty());
        Self {
            place,
            layout,
            has_plain_key,
            has_spanning_keys,
            is_child: known.is_some_and(|it| it.is_child),
            keys,
        }
    }

    pub fn has_keys(&self) -> bool {
        self.has_plain_key || !self.keys.is_empty()
    }

    pub fn id_of(&self, row: &Row<'_>) -> RowId {
        hash((&self.place, self.layout.key_of(row)))
    }

    /// A key with a NULL holds no value.
    pub fn values_of(&self, row: &Row<'_>) -> Vec<Value> {
        let part = |(at, collation): &(usize, String)| {
            let stored = (*row.get(at)?)?;
            let text = self
                .layout
                .string(*at, stored)
                .filter(|_| !collation.is_empty());
            Some((
                *at,
                text.map_or_else(|| stored.to_vec(), |it| comparable(it, collation)),
            ))
        };
        let name = &self.place.1;
        let keys = self.keys.iter();
        let spanning = keys.filter_map(|key| {
            Some(hash((
                name,
                key.iter().map(part).collect::<Option<Vec<_>>>()?,
            )))
        });
        let plain = self
            .has_plain_key
            .then(|| hash((name, self.layout.key_of(row))));
        Vec::from_iter(plain.into_iter().chain(spanning))
    }
}
