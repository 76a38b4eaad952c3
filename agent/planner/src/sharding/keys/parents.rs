//! Finds the parent rows that new values of a foreign key refer to, and locks them in shared mode, as InnoDB does.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::{IgnoreCase, splice::qualified};

use super::new_rows::{NewRows, Stored, exact};
use super::related::KeyedTable;
use super::unique::list;
use crate::sharding::catalog::column::Column;
use crate::sharding::catalog::keys::ForeignKey;
use crate::sharding::plan::Answer;
use crate::sharding::plan::key_steps::KeyValues;
use crate::sharding::plan::query::{Item, Query, by_set};
use crate::sharding::refusal::Refusal;
use crate::sharding::table::identity::{self, condition};
use crate::sharding::table::shard_of;

/// Each query makes the planner begin again, so there are few of them.
const VALUES_PER_QUERY: usize = 5_000;

/// The error for the first of these keys that a new row would break, or that cannot be checked.
pub fn missing(new: &NewRows<'_, '_>, keys: &[&ForeignKey]) -> Result<Option<Refusal>, Refusal> {
    for key in keys {
        let (table, parent) = (&new.table, new.table.other(&key.parent)?);
        let no_parent = || Refusal::NoParent(key.describe(table.keyspace.name));
        let (own, mut wanted) = (table.find(&key.columns)?, BTreeMap::new());
        let exact = |values: &KeyValues| exact_values(table, &own, values);
        for row in &new.rows {
            let is_kept = |it: &String| row.trusts(it) && !new.is_automatic(it);
            if !table.statement.is_insert() && key.columns.iter().all(is_kept) {
                continue;
            }
            match new.stored(row, &key.columns)? {
                Stored::Null => {}
                Stored::Values(values) => drop(wanted.insert(exact(&values), values)),
                Stored::Unknown(column) => return Ok(new.unknown::<()>(&key.name, &column).err()),
            }
        }
        // A row may be its own parent.
        if let ([row], true) = (&new.rows[..], key.child == key.parent)
            && let Stored::Values(values) = new.stored(row, &key.parent_columns)?
        {
            wanted.remove(&exact(&values));
        }
        let first = new.rows.iter().map(|it| it.shard).min();
        let Some(near) = first.filter(|_| !wanted.is_empty()) else {
            continue;
        };
        // The parent table may have been dropped while the checks were off.
        if parent.columns()?.is_empty() {
            return Ok(Some(no_parent()));
        }
        let search = ParentSearch::new(parent, key, near)?;
        if !search.has_all(&Vec::from_iter(wanted.into_values()))? {
            return Ok(Some(no_parent()));
        }
    }
    Ok(None)
}

/// Locks the parents of rows that move, for the values `wanted` of a key. `near` is the first shard that they move to.
pub fn lock(
    table: &KeyedTable<'_, '_>,
    key: &ForeignKey,
    near: usize,
    wanted: BTreeSet<KeyValues>,
) -> Result<(), Refusal> {
    let parent = table.other(&key.parent)?;
    if wanted.is_empty() || parent.columns()?.is_empty() {
        return Ok(());
    }
    let search = ParentSearch::new(parent, key, near)?;
    for wanted in Vec::from_iter(wanted).chunks(VALUES_PER_QUERY) {
        search.lock(search.by_shard(wanted)?)?;
    }
    Ok(())
}

fn is_copied(table: &KeyedTable<'_, '_>) -> bool {
    !table.entry.is_spread() && table.entry.pinned.is_none()
}

fn exact_values(table: &KeyedTable<'_, '_>, columns: &[&Column], values: &[Vec<u8>]) -> KeyValues {
    let pairs = values.iter().zip(columns);
    let options = table.statement.options;
    pairs.map(|(value, it)| exact(value, it, options)).collect()
}

struct ParentSearch<'s, 'a> {
    parent: KeyedTable<'s, 'a>,
    names: &'s [String],
    columns: Vec<&'a Column>,
    /// The first shard of the children, whose copy of a reference table is locked. Writers go through the copies in order.
    near: usize,
}

impl<'s, 'a> ParentSearch<'s, 'a> {
    fn new(parent: KeyedTable<'s, 'a>, key: &'s ForeignKey, near: usize) -> Result<Self, Refusal> {
        parent.statement.questions.relies_on_locks.set(true);
        Ok(ParentSearch {
            columns: parent.find(&key.parent_columns)?,
            names: &key.parent_columns,
            near,
            parent,
        })
    }

    fn has_all(&self, wanted: &[KeyValues]) -> Result<bool, Refusal> {
        let exact = |values: &[Vec<u8>]| exact_values(&self.parent, &self.columns, values);
        for wanted in wanted.chunks(VALUES_PER_QUERY) {
            let found = self.lock(self.by_shard(wanted)?)?;
            if wanted.len() == 1 && !found.is_empty() {
                continue;
            }
            let found = BTreeSet::from_iter(found.iter().map(|it| exact(it)));
            // The server may find the others in another spelling, or in a transaction that was still open.
            for values in wanted.iter().filter(|it| !found.contains(&exact(it))) {
                let query = self.query(self.names, std::slice::from_ref(values), " FOR SHARE")?;
                if self.parent.statement.questions.rows(query)?.is_empty() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// A query over all shards, for the columns `selected` of the rows with these values.
    fn query(
        &self,
        selected: &[String],
        values: &[KeyValues],
        lock: &str,
    ) -> Result<Query, Refusal> {
        let values = Vec::from_iter(values.iter().map(Vec::as_slice));
        let sql = [
            b"SELECT ",
            &list(selected)[..],
            b" FROM ",
            &self.parent.path(),
            b" WHERE ",
            &condition(self.names, &self.names[..1], &values),
            lock.as_bytes(),
        ];
        let items = Item::all(self.parent.columns()?, selected);
        Ok(Query::new(sql.concat(), items))
    }

    /// Sorts the values by the shard of their row. A locking read in any other shard would lock a gap, and block the
    /// next INSERT there. Values whose shard is unknown are left out.
    fn by_shard(&self, wanted: &[KeyValues]) -> Result<BTreeMap<usize, Vec<KeyValues>>, Refusal> {
        let entry = self.parent.entry;
        if is_copied(&self.parent) {
            return Ok(BTreeMap::from([(self.near, wanted.to_vec())]));
        }
        let is_named = |name: &&String| self.names.iter().any(|it| it.eq_ignore_case(*name));
        let others = entry.sharding_columns().iter().filter(|it| !is_named(it));
        let selected = Vec::from_iter(self.names.iter().chain(others).cloned());
        let questions = self.parent.statement.questions;
        let rows = if selected.len() == self.names.len() {
            wanted
        } else {
            match questions.uncommitted(self.query(&selected, wanted, "")?)? {
                Answer::Rows(rows) => rows,
                _ => questions.rows(self.query(&selected, wanted, " FOR SHARE")?)?,
            }
        };
        self.parent.routed(|statement, used| {
            let mut shards = BTreeMap::<_, Vec<_>>::new();
            for row in rows {
                let value = |name: &str| {
                    let place = selected.iter().position(|it| it.eq_ignore_case(name))?;
                    row.get(place).map(Vec::as_slice)
                };
                if let Ok(id) = identity::id(statement, used, value) {
                    let values = row[..self.names.len()].to_vec();
                    shards.entry(shard_of(used, id)?).or_default().push(values);
                }
            }
            Ok(shards)
        })
    }

    /// Locks the rows with these values, and returns their values.
    fn lock(&self, by_shard: BTreeMap<usize, Vec<KeyValues>>) -> Result<&'a [KeyValues], Refusal> {
        // DISTINCT makes MySQL use a temporary table.
        let is_named = |name: &String| self.names.iter().any(|it| it.eq_ignore_case(name));
        let mut keys = self.parent.keys()?.unique.iter();
        let is_unique = keys.any(|it| it.is_plain && it.columns.iter().all(is_named));
        let select: &[u8] = if is_unique {
            b"SELECT "
        } else {
            b"SELECT DISTINCT "
        };
        let parts = by_set(by_shard.iter().map(|(index, values)| {
            let shard = &self.parent.keyspace.shards[*index];
            let sql = [
                select,
                &list(self.names)[..],
                b" FROM ",
                &qualified(&shard.schema, &self.parent.name),
                b" WHERE ",
                &condition(
                    self.names,
                    &[],
                    &Vec::from_iter(values.iter().map(Vec::as_slice)),
                ),
                b" FOR SHARE",
            ];
            (shard, sql.concat())
        }));
        if parts.is_empty() {
            return Ok(&[]);
        }
        let items = Item::all(self.parent.columns()?, self.names);
        self.parent
            .statement
            .questions
            .rows(Query::of_parts(parts, items))
    }
}
