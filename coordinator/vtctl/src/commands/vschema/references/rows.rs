//! The rows of a reference table as exact literals: the SQL that reads and replaces them, and how two copies differ.

use std::collections::BTreeMap;

use vt_planner::sharding::{CheckedTable, Column, Refusal};
use vt_sql::splice::quoted_name;

use super::{Difference, EXAMPLES_MAX};

/// A row's key as literals. All rows of a table without a key have the empty one.
pub type Key = Vec<String>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    pub key: Key,
    values: Vec<String>,
    /// The key for people.
    shown: String,
}

pub struct Copies {
    pub table: CheckedTable,
    /// The table's name with its keyspace. Without that, a transaction in chosen shards stays on one replica set.
    path: String,
    key: Vec<Column>,
    stored: Vec<Column>,
}

impl Copies {
    pub fn of(keyspace: &str, table: CheckedTable) -> Result<Self, Refusal> {
        let stored = table.columns.iter().filter(|it| !it.is_generated);
        Ok(Copies {
            path: format!("{}.{}", quoted_name(keyspace), quoted_name(&table.name)),
            key: table.key_columns()?,
            stored: stored.cloned().collect(),
            table,
        })
    }

    pub fn has_key(&self) -> bool {
        !self.key.is_empty()
    }

    /// The query for the first `count` rows that meet `condition`, in a session that has chosen a shard.
    pub fn select(&self, condition: &str, count: usize) -> String {
        let all = self.key.iter().chain(&self.stored);
        let list = Vec::from_iter(all.map(|it| it.form.select(&quoted_name(&it.name)))).join(", ");
        let order = if self.has_key() {
            format!(" ORDER BY {}", names(&self.key))
        } else {
            String::new()
        };
        let name = &self.path;
        format!("SELECT {list} FROM {name} WHERE {condition}{order} LIMIT {count}")
    }

    pub fn read(&self, fields: &[Option<Vec<u8>>]) -> Result<Row, Refusal> {
        let (mut key, mut shown) = (Vec::new(), Vec::new());
        for (column, field) in self.key.iter().chain(&self.stored).zip(fields) {
            let value = column.form.read(field.as_deref());
            let value = value.map_err(|it| Refusal::Inexact(column.name.clone(), it))?;
            if key.len() < self.key.len() {
                shown.push(CheckedTable::shown(&value));
            }
            key.push(value.literal());
        }
        Ok(Row {
            values: key.split_off(self.key.len()),
            shown: shown.join(", "),
            key,
        })
    }

    /// The condition for the rows after one key, up to and including another.
    pub fn between(&self, after: Option<&Key>, last: Option<&Key>) -> String {
        let after = after.map(|it| self.table.after(it));
        let up_to = last.map(|it| format!("NOT {}", self.table.after(it)));
        let all = [Some("TRUE".to_owned()), after, up_to];
        Vec::from_iter(all.into_iter().flatten()).join(" AND ")
    }

    pub fn with_keys(&self, keys: &[&Key]) -> String {
        if !self.has_key() {
            return "TRUE".to_owned();
        }
        let rows = Vec::from_iter(keys.iter().map(|it| format!("({})", it.join(", "))));
        format!("({}) IN ({})", names(&self.key), rows.join(", "))
    }

    pub fn delete(&self, keys: &[&Key]) -> String {
        format!("DELETE FROM {} WHERE {}", self.path, self.with_keys(keys))
    }

    pub fn insert(&self, row: &Row) -> String {
        let (name, list) = (&self.path, names(&self.stored));
        format!(
            "INSERT INTO {name} ({list}) VALUES ({})",
            row.values.join(", ")
        )
    }
}

fn names(columns: &[Column]) -> String {
    Vec::from_iter(columns.iter().map(|it| quoted_name(&it.name))).join(", ")
}

/// The keys of the rows that only one of two copies has, and what that amounts to.
pub fn compare<'r>(model: &'r [Row], copy: &'r [Row]) -> (Vec<&'r Key>, Difference) {
    let mut surplus = BTreeMap::<&Row, isize>::new();
    for (rows, sign) in [(model, 1), (copy, -1)] {
        for row in rows {
            *surplus.entry(row).or_default() += sign;
        }
    }
    let rows = Vec::from_iter(surplus.into_iter().filter(|it| it.1 != 0));
    let (mut keys, mut difference) = (Vec::new(), Difference::default());
    for rows in rows.chunk_by(|one, other| one.0.key == other.0.key) {
        let count = |sign: isize| -> usize {
            let counts = rows.iter().filter(|it| it.1.signum() == sign);
            counts.map(|it| it.1.unsigned_abs()).sum()
        };
        let (row, missing, extra) = (rows[0].0, count(1), count(-1));
        let changed = usize::from(!row.key.is_empty()) * missing.min(extra);
        difference.changed += changed;
        difference.missing += missing - changed;
        difference.extra += extra - changed;
        if keys.len() < EXAMPLES_MAX && !row.key.is_empty() {
            difference.examples.push(row.shown.clone());
        }
        keys.push(&row.key);
    }
    (keys, difference)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(all: &[(&str, &str)]) -> Vec<Row> {
        let row = |(key, value): &(&str, &str)| Row {
            key: key.split_whitespace().map(str::to_owned).collect(),
            values: vec![(*value).to_owned()],
            shown: (*key).to_owned(),
        };
        all.iter().map(row).collect()
    }

    #[test]
    fn rows_are_missing_extra_or_changed_by_their_key() {
        let model = rows(&[("1", "a"), ("2", "b"), ("3", "c")]);
        let copy = rows(&[("4", "d"), ("2", "B"), ("1", "a")]);
        let (keys, found) = compare(&model, &copy);
        assert_eq!((found.missing, found.extra, found.changed), (1, 1, 1));
        assert_eq!(found.examples, ["2", "3", "4"]);
        assert_eq!(keys.len(), 3);
    }

    #[test]
    fn rows_without_a_key_count_as_often_as_they_occur() {
        let model = rows(&[("", "a"), ("", "a"), ("", "b")]);
        let copy = rows(&[("", "b"), ("", "c"), ("", "a")]);
        let (keys, found) = compare(&model, &copy);
        assert_eq!((found.missing, found.extra, found.changed), (1, 1, 0));
        assert_eq!(keys, [&Key::new()]);
        assert!(compare(&model, &model).0.is_empty());
    }
}
