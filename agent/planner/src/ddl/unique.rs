//! Decides how a new unique key is checked against existing rows, because each shard finds only its own duplicates.

use vt_sql::ddl::{Action, KeyPart};
use vt_vschema::TableVindex;

use super::changes::Changes;

#[derive(Debug, PartialEq, Eq)]
pub enum UniqueCheck {
    /// Search these columns for duplicates. They have the names from before the statement.
    Search(Vec<KeyPart>),
    /// The key's values do not exist yet. Give this warning.
    Warn(&'static str),
}

const NOT_CHECKED: &str = "could not check a new unique key for duplicates across shards, because it has an expression \
    or a new column; to have it checked, add the column or a generated one first, and the key in a second statement";

/// Whether rows with equal values in this key are always in the same shard.
pub fn is_within_shard<'a>(
    key: impl Iterator<Item = &'a KeyPart> + Clone,
    primary: &TableVindex,
) -> bool {
    let has = |name: &String| {
        key.clone()
            .any(|it| it.column == *name && it.prefix.is_none())
    };
    primary.columns.iter().all(has)
}

impl Changes {
    /// The checks for the unique keys that the statement adds to a table with this primary vindex.
    pub fn unique_checks(&self, primary: Option<&TableVindex>) -> Vec<UniqueCheck> {
        let added = |part: &KeyPart| {
            let items = self.actions.iter().flat_map(|action| match action {
                Action::Add(items) => &items[..],
                _ => &[],
            });
            let mut columns = items.filter_map(|it| it.column());
            columns.find(|it| it.name.lowercase() == part.column)
        };
        let check = |key: &Vec<Option<KeyPart>>| {
            let columns = key.iter().flatten();
            if columns
                .clone()
                .filter_map(added)
                .any(|it| it.starts_as_null)
            {
                None
            } else if key
                .iter()
                .all(|it| it.as_ref().is_some_and(|it| added(it).is_none()))
            {
                Some(UniqueCheck::Search(
                    columns.map(|it| self.before(it)).collect(),
                ))
            } else {
                let may_span_shards = !is_within_shard(columns, primary?);
                may_span_shards.then_some(UniqueCheck::Warn(NOT_CHECKED))
            }
        };
        self.unique_keys.iter().filter_map(check).collect()
    }

    /// The key part with the name that its column has before the statement.
    fn before(&self, part: &KeyPart) -> KeyPart {
        let old_name = self.actions.iter().find_map(|action| match action {
            Action::RenameColumn(from, to) if to.lowercase() == part.column => Some(from),
            Action::Redefine(Some(from), to) if to.name.lowercase() == part.column => Some(from),
            _ => None,
        });
        KeyPart {
            column: old_name.map_or(part.column.clone(), |it| it.lowercase()),
            prefix: part.prefix,
        }
    }
}
