//! Chooses the key by which a schema change finds a row in both the old and the new table.
//!
//! A unique key is best. Any other columns do too, because the engine replaces all rows that have a changed value: it
//! then takes those of an index, for the ranges, and adds more, so that few rows share a value.

use vt_sql::{IgnoreCase, LexOptions, ddl::TableChange};

use super::key::{Encoding, Key};
use super::table::{Index, Table, keeps_identity};

/// The most rows of a table without a usable index. It is copied by one statement, and scanned for every change.
pub const UNINDEXED_ROWS_MAX: u64 = 200_000;
const COLUMNS_MAX: usize = 8;

struct Sides<'a> {
    change: &'a TableChange,
    old: &'a Table,
    new: &'a Table,
}

/// The keys in the old and in the new table. `nulled` names old columns that a foreign key can set to NULL, which would
/// give a row another key without an event in the binary log.
pub fn choose(
    change: &TableChange,
    [old, new]: [&Table; 2],
    nulled: &[String],
) -> Result<[Key; 2], String> {
    let sides = Sides { change, old, new };
    let mut unique = Key::all_unique(old).filter_map(|it| sides.unique(it));
    unique.next().or_else(|| sides.by_values(nulled)).ok_or_else(|| {
        format!("it leaves no column of table {} unchanged by which a row can be found again; change some columns first and the others afterwards, or first add a column that stays", old.name)
    })
}

/// The key for a copy of a table that has no unique key. It has nullable columns only if there are no others.
pub fn by_values(table: &Table) -> Option<Key> {
    let change = TableChange::parse("ALTER TABLE t FORCE", &LexOptions::default())?;
    let nullable = table.columns.iter().filter(|it| it.is_nullable);
    let nullable = Vec::from_iter(nullable.map(|it| it.name.to_lower_name()));
    let sides = Sides {
        change: &change,
        old: table,
        new: table,
    };
    let [key, _] = sides
        .by_values(&nullable)
        .or_else(|| sides.by_values(&[]))?;
    Some(key)
}

impl Sides<'_> {
    /// The new name of an old column whose values stay equal or different.
    fn kept(&self, name: &str) -> Option<String> {
        let (before, new_name) = (self.old.column(name)?, self.change.new_name(name)?);
        let after = self.new.column(&new_name)?;
        let is_same = if before.is_generated {
            let is_virtual = self.old.virtual_columns.contains(&name.to_lower_name());
            before == after && !is_virtual && self.old.expressions == self.new.expressions
        } else {
            !after.is_generated
        };
        Encoding::of_any(before)?;
        (is_same && keeps_identity(before, after)).then_some(new_name)
    }

    fn unique(&self, key: Key) -> Option<[Key; 2]> {
        let names = key.columns.iter().map(|it| self.kept(&it.name));
        let names: Vec<String> = names.collect::<Option<_>>()?;
        let mut indexes = self.new.indexes.iter();
        let index = indexes.find(|it| it.columns.starts_with(&names))?;
        let mut new_key = Key::of_any(self.new, &index.name, &names)?;
        new_key.is_unique = Key::all_unique(self.new).any(|it| it.columns == new_key.columns);
        Some([key, new_key])
    }

    /// The number of first columns of an old index that begin an index of the new table too, and that index.
    fn shared(&self, index: &Index, nulled: &[String]) -> Option<(usize, &Index)> {
        let usable = index.parts.iter().take_while(|it| !nulled.contains(it));
        let names = Vec::from_iter(usable.map_while(|it| self.kept(it)));
        let count = |other: &Index| {
            names
                .iter()
                .zip(&other.parts)
                .take_while(|it| it.0 == it.1)
                .count()
        };
        let all = self.new.indexes.iter().rev().map(|it| (count(it), it));
        all.max_by_key(|it| it.0).filter(|it| it.0 > 0)
    }

    fn by_values(&self, nulled: &[String]) -> Option<[Key; 2]> {
        let pairs = self.old.indexes.iter().rev().filter_map(|index| {
            let (count, other) = self.shared(index, nulled)?;
            Some((count, [index, other]))
        });
        let best = pairs
            .max_by_key(|(count, [old, _])| (old.is_unique && *count == old.parts.len(), *count));
        let indexed = best.map_or(0, |it| it.0);
        let mut names = best.map_or(Vec::new(), |(_, [old, _])| old.parts[..indexed].to_vec());
        let mut others = Vec::from_iter(self.old.columns.iter().filter(|it| {
            let name = it.name.to_lower_name();
            !it.is_generated
                && !names.contains(&name)
                && !nulled.contains(&name)
                && self.kept(&name).is_some()
        }));
        // Columns that can be NULL, or are of an unusual type, make slow conditions, so they are the last resort.
        let is_cheap =
            |it: &&_| Encoding::of(it).is_some_and(|it| it != Encoding::Enum) && !it.is_nullable;
        if !names.is_empty() || others.iter().any(is_cheap) {
            others.retain(is_cheap);
        }
        let room = COLUMNS_MAX.saturating_sub(names.len());
        names.extend(others.iter().take(room).map(|it| it.name.to_lower_name()));
        let new_names = Vec::from_iter(names.iter().filter_map(|it| self.kept(it)));
        let key = |side: usize, table, names: &[String]| {
            let index = best.map(|it| it.1[side]);
            Some(Key {
                indexed,
                has_prefix: index.is_some_and(|it| it.columns[..indexed] != it.parts[..indexed]),
                is_unique: false,
                ..Key::of_any(table, index.map_or("", |it| &it.name), names)?
            })
        };
        (!names.is_empty()).then_some([key(0, self.old, &names)?, key(1, self.new, &new_names)?])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::table::tests::table;

    fn chosen(old: &Table, new: &Table, nulled: &[String]) -> (String, usize, bool) {
        let change = TableChange::parse("ALTER TABLE t FORCE", &LexOptions::default());
        let [key, _] = choose(&change.unwrap(), [old, new], nulled).unwrap();
        (key.names().replace('`', ""), key.indexed, key.is_unique)
    }

    #[test]
    fn a_table_without_a_unique_key_is_copied_by_the_values_of_an_index_and_further_columns() {
        let columns = ["a int", "b int null", "c int", "d json", "e double"];
        let (mut old, new) = (table(&columns, &["b a"]), table(&columns, &["b c"]));
        old.indexes[0].is_unique = false;
        assert_eq!(chosen(&old, &new, &[]), ("b, a, c".to_owned(), 1, false));
        let nulled = ["b".to_owned()];
        assert_eq!(chosen(&old, &new, &nulled), ("a, c".to_owned(), 0, false));
    }

    #[test]
    fn a_key_of_a_usual_type_is_preferred_as_in_earlier_releases() {
        let both = table(&["f double", "n int"], &["f", "n"]);
        assert_eq!(chosen(&both, &both, &[]), ("n".to_owned(), 1, true));
        let only = table(&["f double", "n int"], &["f"]);
        assert_eq!(chosen(&only, &only, &[]), ("f".to_owned(), 1, true));
    }
}
