//! Checks the existing rows of a table against a new key that spans shards. It reads one page of values at a time, so
//! the table may be of any size. Routers must already enforce the key for new writes.

use vt_sql::splice::{qualified, quoted};
use vt_sql::{IgnoreCase, LexOptions};

use super::new_rows::exact;
use super::unique::list;
use crate::sharding::catalog::Shard;
use crate::sharding::catalog::column::Column;
use crate::sharding::catalog::keys::ForeignKey;
use crate::sharding::limits::KEYS_PER_STATEMENT;
use crate::sharding::plan::Part;
use crate::sharding::plan::key_steps::{KeyValues, UniqueSearch};
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::table::identity::condition;

/// The values of a key's columns in each shard of a table.
pub struct KeyScan {
    shards: Vec<Shard>,
    table: Vec<u8>,
    names: Vec<String>,
    columns: Vec<Column>,
}

impl KeyScan {
    /// `all` are the table's columns, and `names` those of the key.
    pub fn new(shards: &[Shard], table: &[u8], all: &[Column], names: &[String]) -> Self {
        let find = |name: &String| all.iter().find(|it| it.name.eq_ignore_case(name)).cloned();
        KeyScan {
            shards: shards.to_vec(),
            table: table.to_vec(),
            names: names.to_vec(),
            columns: names.iter().filter_map(find).collect(),
        }
    }

    /// The search for duplicates in the shards before this one. The later ones search this one in their turn.
    pub fn search(&self, key: &str, shard: usize) -> UniqueSearch {
        UniqueSearch::new(
            &self.shards[..shard],
            &self.table,
            key,
            self.columns.iter().collect(),
        )
    }

    fn query(&self, shard: usize, rest: &[u8]) -> Query {
        let shard = &self.shards[shard];
        let table = qualified(&shard.schema, &self.table);
        let sql = [
            b"SELECT DISTINCT ",
            &list(&self.names)[..],
            b" FROM ",
            &table,
            b" WHERE ",
            rest,
        ];
        let part = Part::new(shard.set, shard.schema.clone(), sql.concat());
        Query::of_parts(vec![part], Item::all(&self.columns, &self.names))
    }

    /// The query for the values after `last`, in ascending order.
    pub fn next_page(&self, shard: usize, last: Option<&KeyValues>) -> Query {
        let names = Vec::from_iter(self.names.iter().map(|it| quoted(it.as_bytes())));
        let mut filter = [&names.join(&b" IS NOT NULL AND "[..])[..], b" IS NOT NULL"].concat();
        if let Some(last) = last {
            // An ENUM sorts by the number of its member, but is compared with a text as text.
            let later = (0..names.len()).map(|at| {
                let equal =
                    (0..at).map(|it| [&names[it][..], b" = ", &last[it], b" AND "].concat());
                let equal = Vec::from_iter(equal).concat();
                [&equal[..], &names[at], b" > ", &last[at]].concat()
            });
            filter.extend(
                [
                    b" AND (",
                    &Vec::from_iter(later).join(&b" OR "[..])[..],
                    b")",
                ]
                .concat(),
            );
        }
        let order = self.columns.iter().zip(&names).map(|(column, name)| {
            if column.has_members() {
                [b"CONCAT(", &name[..], b")"].concat()
            } else {
                name.clone()
            }
        });
        let order = Vec::from_iter(order).join(&b", "[..]);
        let limit = format!(" LIMIT {KEYS_PER_STATEMENT} FOR SHARE");
        self.query(
            shard,
            &[&filter[..], b" ORDER BY ", &order, limit.as_bytes()].concat(),
        )
    }

    /// The query for the parents of these values of a foreign key, over all shards of the keyspace.
    pub fn parents(&self, keyspace: &str, key: &ForeignKey, values: &[KeyValues]) -> Query {
        let (names, values) = (
            &key.parent_columns,
            Vec::from_iter(values.iter().map(Vec::as_slice)),
        );
        let sql = [
            b"SELECT ",
            &list(names)[..],
            b" FROM ",
            &qualified(keyspace, key.parent.as_bytes()),
            b" WHERE ",
            &condition(names, &names[..1], &values),
            b" FOR SHARE",
        ];
        Query::new(sql.concat(), Item::all(&self.columns, &self.names))
    }

    /// The values of `page` that are not among `found` in exactly the same spelling.
    pub fn unmatched<'p>(
        &self,
        page: &'p [KeyValues],
        found: &[KeyValues],
        options: &LexOptions,
    ) -> Vec<&'p KeyValues> {
        let exact = |values: &KeyValues| {
            let pairs = values.iter().zip(&self.columns);
            Vec::from_iter(pairs.map(|(value, column)| exact(value, column, options)))
        };
        let found = std::collections::BTreeSet::from_iter(found.iter().map(exact));
        page.iter()
            .filter(|it| !found.contains(&exact(it)))
            .collect()
    }
}
