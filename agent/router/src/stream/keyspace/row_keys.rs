//! Identifies the rows of one shard's table, and the values of unique keys that they hold. Pure.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use vt_proto::key_history::{Key, KeyColumn};
use vt_sql::ddl::decode;
use vt_vschema::vindex::fold_text;
use vt_wire::binlog::rows::keyed::{KeyedTable, Row};

use crate::definitions::KeysInForce;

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
    /// The other keys that span shards.
    keys: Vec<Columns>,
    /// The cascading foreign keys that refer to it, and its own, each with the hash of its name in this shard.
    children: Vec<(Value, Columns, bool)>,
    parents: Vec<(Value, Columns)>,
    /// The marks of the tables from which a cascade can reach it by way of another.
    ancestors: Vec<Value>,
}

/// The number and collation of each column of a key.
type Columns = Vec<(usize, String)>;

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
        known: Option<&KeysInForce>,
    ) -> Self {
        let (name, shard) = (String::from_utf8_lossy(&place.1).into_owned(), &place.0);
        let columns = |key: &Key, name: fn(&KeyColumn) -> &str| -> Option<Columns> {
            let all = key.columns.iter();
            all.map(|it| Some((layout.position(name(it).as_bytes())?, it.collation.clone())))
                .collect()
        };
        let (mut keys, mut children, mut parents) = (Vec::new(), Vec::new(), Vec::new());
        let (mut has_plain_key, mut has_spanning_keys) = (has_primary_key, false);
        for key in known
            .iter()
            .flat_map(|it| &it.all)
            .filter(|it| it.table == name || it.parent == name)
        {
            let is_exact = key.columns.iter().all(|it| it.collation.is_empty());
            let own = columns(key, |it| &it.name).filter(|_| key.table == name);
            if key.is_unique() {
                has_spanning_keys = true;
                if let Some(own) = own.filter(|_| key.name != "PRIMARY" || !is_exact) {
                    has_plain_key &= key.name != "PRIMARY";
                    keys.push(own);
                }
                continue;
            }
            let mark = hash((shard, &key.table, &key.name));
            parents.extend(own.map(|it| (mark, it)));
            // Texts with the same hash may differ, so only other values show for sure which children are deleted.
            let deletes = is_exact && key.delete_rule == "CASCADE";
            let referenced = columns(key, |it| &it.of_parent).filter(|_| key.parent == name);
            children.extend(referenced.map(|it| (mark, it, deletes)));
        }
        let ancestors = known.iter().flat_map(|it| it.far_ancestors(&name));
        let ancestors =
            Vec::from_iter(ancestors.map(|it| hash((shard, Name::from(it.as_bytes())))));
        Self {
            place,
            layout,
            has_plain_key,
            has_spanning_keys,
            keys,
            children,
            parents,
            ancestors,
        }
    }

    pub fn has_keys(&self) -> bool {
        self.has_plain_key || !self.keys.is_empty() || !self.children.is_empty()
    }

    pub fn id_of(&self, row: &Row<'_>) -> RowId {
        hash((&self.place, self.layout.key_of(row)))
    }

    /// A key with a NULL holds no value.
    fn value_of(&self, columns: &Columns, row: &Row<'_>) -> Option<Vec<Vec<u8>>> {
        let part = |(at, collation): &(usize, String)| {
            let stored = (*row.get(at)?)?;
            let text = self.layout.string(*at, stored);
            Some(match text {
                Some(text) if !collation.is_empty() => comparable(text, collation),
                _ => text.unwrap_or(stored).to_vec(),
            })
        };
        columns.iter().map(part).collect()
    }

    pub fn values_of(&self, row: &Row<'_>) -> Vec<Value> {
        let name = &self.place.1;
        let spanning = self.keys.iter().filter_map(|key| {
            let numbers = Vec::from_iter(key.iter().map(|it| it.0));
            Some(hash((name, numbers, self.value_of(key, row)?)))
        });
        let plain = self
            .has_plain_key
            .then(|| hash((name, self.layout.key_of(row))));
        Vec::from_iter(plain.into_iter().chain(spanning))
    }

    /// The marks of this row's children, each with whether its DELETE surely deletes them.
    pub fn as_parent(&self, row: &Row<'_>) -> Vec<(Value, bool)> {
        let all = self.children.iter();
        Vec::from_iter(all.filter_map(|(key, columns, deletes)| {
            Some((hash((key, self.value_of(columns, row)?)), *deletes))
        }))
    }

    /// The mark of all rows that a cascade from this table can reach by way of another.
    pub fn as_ancestor(&self) -> Value {
        hash(&self.place)
    }

    /// The marks of the changes that would cascade to this row.
    pub fn as_child(&self, row: &Row<'_>) -> Box<[Value]> {
        let own = self
            .parents
            .iter()
            .filter_map(|(key, columns)| Some(hash((key, self.value_of(columns, row)?))));
        own.chain(self.ancestors.iter().copied()).collect()
    }

    pub fn is_child(&self) -> bool {
        !self.parents.is_empty()
    }
}
