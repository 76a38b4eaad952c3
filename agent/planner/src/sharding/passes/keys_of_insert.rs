//! INSERT and REPLACE into a table with keys that span shards.

use vt_sql::{
    IgnoreCase,
    syntax::{NodeId, NodeKind},
};

use super::pass::{PassOutcome::Unchanged, PassResult, planned, rewritten};
use crate::sharding::dml::column_values::{keeps_value, with_default};
use crate::sharding::dml::computed_values;
use crate::sharding::dml::hidden_rows;
use crate::sharding::dml::insert::Insert;
use crate::sharding::dml::insert_rows::{Duplicates, InsertRows};
use crate::sharding::keys::duties::{Duties, Event, take_over};
use crate::sharding::keys::new_rows::NewRows;
use crate::sharding::keys::related::KeyedTable;
use crate::sharding::keys::{parents, unique};
use crate::sharding::plan::{Route, StepKind, WriteStep};
use crate::sharding::refusal::Refusal;
use crate::sharding::sql::key_checks;

/// An INSERT, and the keys that the router enforces for its new rows.
struct KeyedInsert<'s, 'a> {
    insert: &'s Insert<'s, 'a>,
    table: KeyedTable<'s, 'a>,
    duties: Duties<'a>,
}

/// The columns that ON DUPLICATE KEY UPDATE changes.
struct Assigned {
    all: Vec<String>,
    /// Those that get the value of the new row.
    copied: Vec<String>,
}

impl Assigned {
    fn of(insert: &Insert<'_, '_>, changes: NodeId) -> Self {
        let (statement, tree) = (insert.statement, insert.statement.tree);
        let (mut all, mut computed) = (Vec::new(), Vec::new());
        for change in tree.children(changes) {
            let mut sides = tree.children(change);
            let name = sides.next().and_then(|it| statement.column_name(it));
            let Some((name, value)) = name.zip(sides.next()) else {
                continue;
            };
            let column = String::from_utf8_lossy(&name).to_lower_name();
            if keeps_value(statement, &name, value) {
                continue;
            } else if !insert.is_new_value(value, &name.to_ascii_lowercase()) {
                computed.push(column.clone());
            }
            all.push(column);
        }
        let copied = all.iter().filter(|it| !computed.contains(it));
        Assigned {
            copied: copied.cloned().collect(),
            all,
        }
    }

    fn copies(&self, columns: &[String]) -> bool {
        columns
            .iter()
            .all(|it| self.copied.contains(&it.to_lower_name()))
    }
}

impl<'s, 'a> KeyedInsert<'s, 'a> {
    fn of(insert: &'s Insert<'s, 'a>) -> Result<Option<Self>, Refusal> {
        let Some(table) = KeyedTable::of(insert.statement, insert.table) else {
            return Ok(None);
        };
        let duties = Duties::of(&table, &Event::Insert)?;
        Ok(Some(KeyedInsert {
            insert,
            table,
            duties,
        }))
    }

    /// What the statement does to a stored row that has the key of a new one.
    fn on_duplicate(&self) -> Option<(Event, Option<Assigned>)> {
        let assigned = self
            .insert
            .updates()
            .map(|it| Assigned::of(self.insert, it));
        match (assigned, self.insert.statement.kind()) {
            (Some(assigned), _) => Some((Event::Update(assigned.all.clone()), Some(assigned))),
            (None, NodeKind::Insert { replace: true, .. }) => Some((Event::Delete, None)),
            _ => None,
        }
    }

    /// Whether the change of a stored row touches keys that nobody would check. `checks_new_row`: the new row's are.
    fn changes_keys(&self, checks_new_row: bool) -> Result<bool, Refusal> {
        let Some((event, assigned)) = self.on_duplicate() else {
            return Ok(false);
        };
        let duties = Duties::with_checks_off(&self.table, &event, self.duties.misses_parents)?;
        let unique = duties.unique.iter().map(|it| &it.columns);
        let mut written = unique.chain(duties.parents.iter().map(|it| &it.columns));
        let is_checked = |it: &Vec<String>| {
            checks_new_row && assigned.as_ref().is_some_and(|all| all.copies(it))
        };
        Ok(!duties.children.is_empty() || duties.cascades || !written.all(is_checked))
    }

    fn new_rows(&self, given: &InsertRows<'_>) -> Result<NewRows<'s, 'a>, Refusal> {
        NewRows::of_insert(&self.table, self.insert, given, &self.duties)
    }

    fn columns(&self) -> Result<Vec<String>, Refusal> {
        if self.duties.needs_rows() {
            NewRows::columns(&self.table, &self.duties)
        } else {
            Ok(Vec::new())
        }
    }
}

/// Whether the router must see the rows of the statement, so that no server can run its query and store them alone.
pub fn needs_rows(insert: &Insert<'_, '_>) -> Result<bool, Refusal> {
    if hidden_rows::condition(insert.statement).is_some() {
        return Ok(true);
    }
    let Some(keyed) = KeyedInsert::of(insert)? else {
        return Ok(false);
    };
    Ok(!keyed.duties.is_empty() || keyed.changes_keys(false)?)
}

/// Whether ON DUPLICATE KEY UPDATE changes a key that the router enforces.
pub fn updates_keys(insert: &Insert<'_, '_>) -> Result<bool, Refusal> {
    KeyedInsert::of(insert)?.map_or(Ok(false), |it| it.changes_keys(false))
}

/// Whether the keys of the table need REPLACE, IGNORE or an upsert to search for the conflicts of each row.
pub fn needs_conflicts(insert: &Insert<'_, '_>, given: &InsertRows<'_>) -> Result<bool, Refusal> {
    let Some(keyed) = KeyedInsert::of(insert)? else {
        return Ok(false);
    };
    if keyed.changes_keys(true)? {
        return Ok(true);
    } else if !keyed.duties.needs_rows() {
        return Ok(false);
    }
    if insert.updates().is_some() && !insert.may_guess_new() && !keyed.duties.unique.is_empty() {
        return Ok(true);
    }
    let new = keyed.new_rows(given)?;
    for key in &keyed.duties.unique {
        if unique::may_be_elsewhere(&new, key)? {
            return Ok(true);
        }
    }
    // A row needs no parent if it is skipped, or updates another.
    Ok(parents::missing(&new, &keyed.duties.parents)?.is_some())
}

/// Writes out a default such as UUID() in a key, so that the next pass can compute it.
pub fn defaults(insert: &Insert<'_, '_>, given: &mut InsertRows<'_>) -> PassResult {
    let Some(keyed) = KeyedInsert::of(insert)? else {
        return Ok(Unchanged);
    };
    let columns = keyed.table.find(&keyed.columns()?)?.into_iter();
    let mut columns = columns.filter(|it| !it.is_generated);
    rewritten(columns.find_map(|it| with_default(insert.statement, given, it)))
}

/// Replaces the expressions in the columns of keys by their values.
pub fn values(insert: &Insert<'_, '_>, given: &mut InsertRows<'_>) -> PassResult {
    key_checks::keep_hint(insert.statement);
    let Some(keyed) = KeyedInsert::of(insert)? else {
        return Ok(Unchanged);
    };
    let mut columns = keyed.columns()?;
    if !columns.is_empty() {
        columns.extend(
            insert
                .vschema
                .vindexes
                .iter()
                .flat_map(|it| it.columns.clone()),
        );
    }
    let is_wanted = |name: &[u8]| columns.iter().any(|it| it.eq_ignore_case(name));
    let computed = given.computed(insert.statement, is_wanted);
    rewritten(computed_values::with_literals(insert, given, &computed)?)
}

/// Turns MySQL's checks off if it would look for a parent in the wrong shard.
pub fn checks_off(insert: &Insert<'_, '_>, _: &mut InsertRows<'_>) -> PassResult {
    if let Some(keyed) = KeyedInsert::of(insert)?.filter(|it| it.duties.misses_parents) {
        take_over(&keyed.table, &Event::Insert)?;
        if let Some((event, _)) = keyed.on_duplicate() {
            take_over(&keyed.table, &event)?;
        }
    }
    Ok(Unchanged)
}

/// Locks the parents of the new rows, and adds the steps that check their unique keys.
pub fn check(insert: &Insert<'_, '_>, given: &mut InsertRows<'_>) -> PassResult {
    let is_stored = given.duplicates != Duplicates::UpdatedInShard;
    let Some(keyed) = KeyedInsert::of(insert)?.filter(|it| is_stored && it.duties.needs_rows())
    else {
        return Ok(Unchanged);
    };
    let (new, mut steps) = (keyed.new_rows(given)?, Vec::new());
    let missing = parents::missing(&new, &keyed.duties.parents)?;
    let has_own_parents = keyed.duties.parents.iter().any(|it| it.child == it.parent);
    match &missing {
        // An earlier row of the statement may be the parent.
        Some(_) if has_own_parents && given.rows.len() > 1 => {
            return planned(insert.row_by_row(given));
        }
        Some(refusal @ Refusal::NoParent(_)) if insert.ignores() => {
            let warning = WriteStep::new(StepKind::Warn(refusal.clone()), false);
            return planned(Route::Steps(vec![warning]));
        }
        _ => {}
    }
    let is_upsert = insert.statement.is_upsert();
    for key in &keyed.duties.unique {
        steps.extend(unique::step(&new, key)?.map(|mut step| {
            step.inserts_one = is_upsert && insert.statement.catalog.repeats_upserts();
            step
        }));
        steps.extend(unique::late_step(&new, key)?);
    }
    // The write runs first, because MySQL reports a duplicate key or a bad value before a missing parent.
    steps.extend(missing.map(|it| WriteStep::new(StepKind::Fail(it), false)));
    insert.statement.questions.key_steps.replace(steps);
    insert.statement.questions.note_effect();
    Ok(Unchanged)
}
