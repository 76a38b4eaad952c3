//! UPDATE and DELETE that touch keys which span shards. A locking query finds the rows, they are changed by key, and
//! further steps then check the keys and run their cascades.

use vt_sql::{IgnoreCase, value::is_null};

use super::lookup_writes;
use super::pass::{PassOutcome::Unchanged, PassResult, nested_writes, planned};
use crate::sharding::context::Statement;
use crate::sharding::dml::by_key::{Change, MatchedRow};
use crate::sharding::dml::joined_rows::rows_of_each;
use crate::sharding::keys::children::{self, LostValues};
use crate::sharding::keys::duties::{Duties, Event, take_over};
use crate::sharding::keys::new_rows::{NewRow, NewRows, Stored, exact};
use crate::sharding::keys::related::KeyedTable;
use crate::sharding::keys::{parents, unique};
use crate::sharding::plan::{Route, StepKind, WriteStep};
use crate::sharding::refusal::Refusal;
use crate::sharding::sql::key_checks;
use crate::sharding::table::{RoutedTable, changed, only_changed, shard_of};

/// The most statements by key that are planned in advance if each asks for its rows again. Their cost is quadratic.
const NESTED_MAX: usize = 4;

pub fn run(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    key_checks::keep_hint(statement);
    let Some(used) = only_changed(statement, all) else {
        return several_tables(statement, all);
    };
    let Some(table) = KeyedTable::of(statement, used) else {
        return Ok(Unchanged);
    };
    let event = Event::of(statement, used);
    let duties = Duties::of(&table, &event)?;
    if duties.misses_parents || duties.cascades && !duties.needs_rows() {
        take_over(&table, &event)?;
    }
    if !duties.needs_rows() {
        return Ok(Unchanged);
    }
    let columns = NewRows::columns(&table, &duties)?;
    let is_needed = |name: &str| columns.iter().any(|it| it.eq_ignore_case(name));
    let change = Change::of(statement, all, used, &is_needed)?;
    let rows = change.rows(&columns)?;
    let write = KeyedChange {
        new: new_rows(&table, (&change, used, &event), &columns, &rows)?,
        columns: &columns,
        rows: &rows,
        event: &event,
    };
    let steps = write.children(&duties, &change)?;
    let last = [write.checks(&duties)?, steps.clone()].concat();
    let is_update = event != Event::Delete;
    let has_own_parents = duties.parents.iter().any(|it| it.child == it.parent);
    // One row's new value may be another's old one, or its parent.
    if rows.len() > 1 && is_update && (!steps.is_empty() || has_own_parents) {
        return later(statement, change.each_by_key(&rows));
    }
    let texts = statement.allowance.collect(change.by_key(&rows)?)?;
    let asks_again = used.is_copied
        || lookup_writes::is_affected(statement, used)
        || is_update && event.touches(used.sharding_columns());
    if asks_again && texts.len() > NESTED_MAX {
        return later(statement, texts);
    }
    if duties.cascades && !(is_update && steps.is_empty()) {
        take_over(&table, &event)?;
    }
    nested_writes(statement, Vec::new(), texts, last)
}

/// Plans the statements only when their turn comes, so that each sees the effects of the earlier ones.
fn later(statement: &Statement<'_>, texts: impl IntoIterator<Item = Vec<u8>>) -> PassResult {
    let texts = statement.allowance.collect(texts)?.into_iter();
    let steps = texts.map(|it| WriteStep::new(StepKind::Statement(it), true));
    planned(Route::Steps(steps.collect()))
}

fn several_tables(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let mut has_duties = false;
    for used in changed(statement, all) {
        if let Some(table) = KeyedTable::of(statement, used) {
            has_duties |= !Duties::of(&table, &Event::of(statement, used))?.is_empty();
        }
    }
    if !has_duties {
        return Ok(Unchanged);
    }
    let mut texts = Vec::new();
    for (change, rows) in rows_of_each(statement, all)? {
        texts.extend(change.by_key(&rows)?);
    }
    later(statement, texts)
}

/// The rows after an UPDATE. There are none after a DELETE.
fn new_rows<'s, 'a>(
    table: &KeyedTable<'s, 'a>,
    (change, used, event): (&Change<'_, '_>, &'s RoutedTable<'s>, &Event),
    columns: &[String],
    rows: &[MatchedRow<'_>],
) -> Result<NewRows<'s, 'a>, Refusal> {
    let mut new = NewRows::new(table, used, event)?;
    let (definitions, options) = (table.find(columns)?, table.statement.options);
    for row in rows.iter().filter(|_| !change.is_delete()) {
        let mut after = NewRow {
            shard: shard_of(used, change.new_id(row)?)?,
            values: Default::default(),
            trusted: Vec::new(),
        };
        for ((name, column), old) in columns.iter().zip(&definitions).zip(row.more) {
            let value = change.new_value(row, name).unwrap_or(old);
            if value == old || exact(value, column, options) == exact(old, column, options) {
                after.trusted.push(name.clone());
            }
            after.values.insert(name.clone(), value.to_vec());
        }
        new.rows.push(after);
    }
    Ok(new)
}

/// The rows of an UPDATE or DELETE, before and after it.
struct KeyedChange<'s, 'a> {
    event: &'s Event,
    /// The extra columns that were read with the rows.
    columns: &'s [String],
    rows: &'s [MatchedRow<'s>],
    new: NewRows<'s, 'a>,
}

impl KeyedChange<'_, '_> {
    /// The steps that check the new values.
    fn checks(&self, duties: &Duties<'_>) -> Result<Vec<WriteStep>, Refusal> {
        let missing = parents::missing(&self.new, &duties.parents)?;
        let mut steps = Vec::new();
        for key in &duties.unique {
            steps.extend(unique::step(&self.new, key)?);
        }
        steps.extend(missing.map(|it| WriteStep::new(StepKind::Fail(it), false)));
        Ok(steps)
    }

    /// The steps for the children of the values that the write removes.
    fn children(
        &self,
        duties: &Duties<'_>,
        change: &Change<'_, '_>,
    ) -> Result<Vec<WriteStep>, Refusal> {
        let primary = self.new.table.keys()?.primary();
        let mut steps = Vec::new();
        for key in &duties.children {
            let (names, mut lost) = (&key.parent_columns, Vec::new());
            for (index, row) in self.rows.iter().enumerate() {
                let old = self.old_values(row, names);
                let new = match self.new.rows.get(index) {
                    None => Vec::new(),
                    Some(new)
                        if names
                            .iter()
                            .all(|it| new.trusts(it) && !self.new.is_automatic(it)) =>
                    {
                        continue;
                    }
                    Some(new) => self.new_values(new, &key.name, names)?,
                };
                // InnoDB looks for children before it changes the row, which a later search would no longer find.
                if key.child == key.parent
                    && self.event.in_children(key).is_none()
                    && !old.iter().any(|it| is_null(it))
                    && old == self.old_values(row, &key.columns)
                {
                    let error = Refusal::HasChildren(key.describe(self.new.table.keyspace.name));
                    steps.push(WriteStep::new(StepKind::Fail(error), false));
                }
                let record = match primary.filter(|_| !new.is_empty()) {
                    Some(primary) => change.new_identity(row, &primary.columns),
                    None => new.clone(),
                };
                lost.push(LostValues { old, new, record });
            }
            steps.extend(children::steps(&self.new.table, key, self.event, lost)?);
        }
        Ok(steps)
    }

    fn old_values(&self, row: &MatchedRow<'_>, names: &[String]) -> Vec<Vec<u8>> {
        let value = |name: &String| {
            let place = self.columns.iter().position(|it| it.eq_ignore_case(name))?;
            row.more.get(place).cloned()
        };
        names.iter().filter_map(value).collect()
    }

    fn new_values(
        &self,
        row: &NewRow,
        key: &str,
        names: &[String],
    ) -> Result<Vec<Vec<u8>>, Refusal> {
        let each = names
            .chunks(1)
            .map(|name| match self.new.stored(row, name)? {
                Stored::Null => Ok(b"NULL".to_vec()),
                Stored::Values(value) => Ok(value.concat()),
                Stored::Unknown(column) => self.new.unknown(key, &column),
            });
        each.collect()
    }
}
