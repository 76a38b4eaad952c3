//! REPLACE, INSERT IGNORE and ON DUPLICATE KEY UPDATE when the conflicting row may be in another
//! shard, or lookup vindexes depend on the outcome. Rows are handled one by one, each after a query
//! for its conflicts.

use std::collections::BTreeMap;

use vt_sql::{
    IgnoreCase, Span,
    splice::{qualified, quoted},
    syntax::{NodeId, NodeKind},
    value::is_null,
};
use vt_vschema::{TableVindex, vindex::Destination};

use super::keys_of_insert;
use super::pass::{PassOutcome::Unchanged, PassResult, planned, rewritten};
use crate::sharding::catalog::Isolation;
use crate::sharding::catalog::sequence::NewIds;
use crate::sharding::dml::insert::Insert;
use crate::sharding::dml::insert_rows::{Duplicates, InsertRows};
use crate::sharding::dml::skipped_row::{self, Duplicate};
use crate::sharding::dml::upsert_update::UpsertUpdate;
use crate::sharding::dml::{computed_values, enum_errors, hidden_rows, keyspace_ids, stored_value};
use crate::sharding::lookup::consistent::ConsistentLookup;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::plan::{Answer, Route, StepKind, WriteStep};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::select::target::Target;
use crate::sharding::sql::clauses::has_subquery;
use crate::sharding::sql::literal::Key;
use crate::sharding::table;
use crate::sharding::table::{identity, owners};

/// What the statement does when a new row has a duplicate key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Fails,
    /// REPLACE: the new row replaces the old one.
    Takes,
    /// INSERT IGNORE: the new row is skipped.
    Yields,
    /// ON DUPLICATE KEY UPDATE: the old row is updated.
    Updates(NodeId),
}

fn kind(insert: &Insert<'_, '_>) -> Kind {
    let tree = insert.statement.tree;
    let root = tree.root();
    let updates = tree.child(root, |it| it == NodeKind::OnDuplicate);
    match (tree.kind(root), updates) {
        (_, Some(changes)) => Kind::Updates(changes),
        (NodeKind::Insert { replace: true, .. }, _) => Kind::Takes,
        (NodeKind::Insert { ignore: true, .. }, _) => Kind::Yields,
        _ => Kind::Fails,
    }
}

/// Whether duplicate keys need the planner's help, because the new row's shard cannot handle them alone.
pub fn may_be_elsewhere(
    insert: &Insert<'_, '_>,
    given: Option<&InsertRows<'_>>,
) -> Result<bool, Refusal> {
    let kind = kind(insert);
    if kind == Kind::Fails || insert.vschema.owned_lookups().next().is_some() {
        return Ok(kind != Kind::Fails);
    }
    if hidden_rows::condition(insert.statement).is_some() {
        return Ok(true);
    }
    if insert.table.keyspace.shards.len() < 2 {
        return Ok(false);
    }
    if kind == Kind::Takes && insert.vschema.is_spread() {
        let keys = table::keys(insert.statement, insert.table)?;
        let mut deciding = insert.table.sharding_columns().iter();
        if deciding.any(|column| keys.unique.iter().any(|it| !it.has(column)))
            || !spanning_keys(insert)?.is_empty()
        {
            return Ok(true);
        }
    }
    given.map_or(Ok(false), |it| keys_of_insert::needs_conflicts(insert, it))
}

/// If the planner must search for duplicate keys, splits the INSERT into single rows with literal unique keys.
pub fn unique_keys(insert: &Insert<'_, '_>, given: &mut InsertRows<'_>) -> PassResult {
    insert.check_duplicates()?;
    if !may_be_elsewhere(insert, Some(given))? {
        return Ok(Unchanged);
    }
    if given.rows.len() > 1 {
        return planned(insert.row_by_row(given));
    }
    given.duplicates = Duplicates::Unknown;
    let keys = keys(insert)?;
    let mut computed = given.computed(insert.statement, |name| {
        let mut columns = keys.iter().flatten();
        columns.any(|it| it.eq_ignore_case(name))
    });
    // A subquery must read its rows before the old row's cascades and triggers change them.
    if kind(insert) == Kind::Takes {
        let tree = insert.statement.tree;
        computed.extend(given.values(|_, it| has_subquery(tree, it) && !computed.contains(&it)));
    }
    rewritten(computed_values::with_literals(insert, given, &computed)?)
}

/// Serialises upserts of the same lookup value. Otherwise each could lock a gap of the owner table and wait for the
/// other's lookup row on another connection, a deadlock that no server can detect.
pub fn lock_lookups(insert: &Insert<'_, '_>, given: &mut InsertRows<'_>) -> PassResult {
    if given.duplicates != Duplicates::Unknown {
        return Ok(Unchanged);
    }
    for (vindex, lookup) in insert.vschema.owned_lookups() {
        let consistent = ConsistentLookup::of(insert.statement, insert.table, vindex)
            .filter(|_| lookup.is_unique);
        if let Some(consistent) = consistent
            && let Some(values) = values(insert, given, &vindex.columns)?
            && let Ok([id]) = keyspace_ids::of_rows(insert, given).as_deref()
        {
            consistent.lock(&Vec::from_iter(values.iter().map(Vec::as_slice)), id)?;
        }
    }
    Ok(Unchanged)
}

/// Finds the rows that conflict with the new one. Leaves the statement unchanged if it can go to the new row's shard.
pub fn conflicts(insert: &Insert<'_, '_>, given: &mut InsertRows<'_>) -> PassResult {
    if given.duplicates != Duplicates::Unknown {
        return Ok(Unchanged);
    }
    let statement = insert.statement;
    let is_optimistic = insert.may_guess_new()
        && (insert.vschema.owned_lookups().next().is_some() || !spanning_keys(insert)?.is_empty());
    let keys = keys(insert)?;
    let conflicts = Conflicts::of(insert, given, &keys, is_optimistic)?;
    let Some(first) = &conflicts.first else {
        // A row that IGNORE skips in its shard does no harm, unless it has left lookup entries.
        let may_skip =
            kind(insert) == Kind::Yields && insert.vschema.owned_lookups().next().is_none();
        if !may_skip && keys.iter().any(|it| is_computed(insert, given, it)) {
            statement.questions.must_insert.set(true);
        }
        // Without a gap lock, a row can still arrive. Its shard must not replace or update that one alone.
        let may_arrive = statement.catalog.isolation() == Isolation::ReadCommitted
            && kind(insert) != Kind::Yields;
        given.duplicates = if is_optimistic || may_arrive {
            Duplicates::NoneSoFar
        } else {
            Duplicates::LeftToShard
        };
        return Ok(Unchanged);
    };
    hidden_rows::check(insert, &conflicts.condition(insert))?;
    match kind(insert) {
        Kind::Fails | Kind::Yields => planned(Route::Steps(skipped_row::steps(insert, first)?)),
        Kind::Takes if keys.len() == 1 && stays_in_place(insert, given, &conflicts)? => {
            given.duplicates = Duplicates::ReplacedInShard;
            Ok(Unchanged)
        }
        Kind::Takes => {
            let table = qualified(insert.table.keyspace.name, &insert.table.name);
            // MySQL deletes one row after the other, and the cascades of one may take the next along, uncounted.
            let has_children = !table::keys(statement, insert.table)?.referencing.is_empty();
            let condition = if has_children && conflicts.rows.len() > 1 {
                identity::condition(&first.key, &[], &[&first.values])
            } else {
                conflicts.condition(insert)
            };
            let sql = [b"DELETE FROM ", &table[..], b" WHERE ", &condition].concat();
            let steps = [sql, statement.sql.to_vec()];
            let steps = steps.map(|it| WriteStep::new(StepKind::Statement(it), true));
            planned(Route::Steps(steps.into()))
        }
        Kind::Updates(changes) => update_conflict(insert, given, &conflicts, changes),
    }
}

/// Whether MySQL can run a REPLACE itself, because the new row has the shard and the lookup entries of the old one. It then
/// counts only one row if nothing changes.
fn stays_in_place(
    insert: &Insert<'_, '_>,
    given: &InsertRows<'_>,
    conflicts: &Conflicts<'_>,
) -> Result<bool, Refusal> {
    let statement = insert.statement;
    let old = conflicts.first.as_ref().map(|it| &it.id);
    if !conflicts.is_by_own_key
        || !table::keys(statement, insert.table)?.referencing.is_empty()
        || keyspace_ids::of_rows(insert, given)?.first() != old
    {
        return Ok(false);
    }
    let lookups = insert.vschema.owned_lookups();
    let columns = Vec::from_iter(lookups.flat_map(|it| it.0.columns.clone()));
    if columns.is_empty() {
        return Ok(true);
    }
    let is_literal = |it: &String| given.literal(statement, &given.rows[0], it).is_some();
    if !columns.iter().all(is_literal) {
        return Ok(false);
    }
    let Some(values) = values(insert, given, &columns)? else {
        return Ok(false);
    };
    let same = identity::condition(&columns, &[], &[&values]);
    let condition = [conflicts.condition(insert), same].join(&b" AND "[..]);
    enum_errors::has_row(statement, insert.table, &condition)
}

/// Plans ON DUPLICATE KEY UPDATE when a conflicting row exists.
fn update_conflict(
    insert: &Insert<'_, '_>,
    given: &mut InsertRows<'_>,
    conflicts: &Conflicts<'_>,
    changes: NodeId,
) -> PassResult {
    let ids = keyspace_ids::of_rows(insert, given)?;
    let place = |id| owners(insert.table, Destination::One(id));
    let new = ids.into_iter().next().map(place);
    let is_here = conflicts.shards.iter().all(|it| Some(it) == new.as_ref());
    let lookups = insert.vschema.owned_lookups().map(|it| it.0);
    let is_mysqls = conflicts.is_by_own_key && !keys_of_insert::updates_keys(insert)?;
    if is_here && is_mysqls && !sets_any(insert, changes, lookups) {
        // The conflict is in the new row's shard and no lookup changes, so MySQL can run the upsert itself.
        given.duplicates = Duplicates::UpdatedInShard;
        return Ok(Unchanged);
    }
    if conflicts.rows.len() > 1 {
        return construct(format!(
            "ON DUPLICATE KEY UPDATE that conflicts with several rows of {}; UPDATE those rows by their keys",
            insert.name()
        ));
    }
    let has_triggers = table::details(insert.statement, insert.table)?.has_triggers();
    let update = UpsertUpdate::of(insert, changes);
    if (has_triggers || update.depends_on_types())
        && is_mysqls
        && !insert.table.is_copied
        && !sets_any(insert, changes, insert.vschema.vindexes.iter())
        && let [shard] = conflicts.shards[0][..]
    {
        // The new row meets the locked one in that row's shard, where MySQL converts its values and fires each trigger once.
        return planned(Route::Steps(insert.whole(shard)?.into_steps()?));
    }
    let computed = given.computed(insert.statement, |name| update.needs_literal(name));
    if !computed.is_empty() {
        return rewritten(computed_values::with_literals(insert, given, &computed)?);
    }
    let mut step = WriteStep::new(update.step(given, &conflicts.condition(insert))?, true);
    step.twice = true;
    step.insert_id = conflicts.id(insert);
    let trial = trial(insert, conflicts, changes, has_triggers)?;
    planned(Route::Steps(trial.into_iter().chain([step]).collect()))
}

/// The columns of each unique key, those of lookup vindexes included.
fn keys(insert: &Insert<'_, '_>) -> Result<Vec<Vec<String>>, Refusal> {
    let known = table::keys(insert.statement, insert.table)?;
    if let Some(key) = known.unique.iter().find(|it| !it.is_plain) {
        return construct(format!(
            "REPLACE, IGNORE or ON DUPLICATE KEY UPDATE on table {}, whose unique key {} is on an expression or a column prefix; look for the row with SELECT, then INSERT or UPDATE it",
            insert.name(),
            key.name
        ));
    }
    let details = table::details(insert.statement, insert.table)?;
    let mut columns = known.unique.iter().flat_map(|it| &it.columns);
    if let Some(column) = columns.find(|it| details.is_set_by_trigger(it)) {
        return construct(format!(
            "REPLACE, IGNORE or ON DUPLICATE KEY UPDATE on table {}, whose unique column {column} is set by a trigger; look for the row with SELECT, then INSERT or UPDATE it",
            insert.name()
        ));
    }
    // MySQL meets the primary key first.
    let others = known
        .unique
        .iter()
        .filter(|it| Some(*it) != known.primary());
    let all = known.primary().into_iter().chain(others);
    let mut keys = Vec::from_iter(all.map(|it| it.columns.clone()));
    for (vindex, lookup) in insert.vschema.owned_lookups() {
        let is_known = known.unique.iter().any(|key| {
            let mut columns = vindex.columns.iter();
            key.columns.len() == vindex.columns.len() && columns.all(|it| key.has(it))
        });
        if lookup.is_unique && !is_known {
            keys.push(vindex.columns.clone());
        }
    }
    Ok(keys)
}

/// The columns of the unique keys that the router checks in all shards after the INSERT.
fn spanning_keys<'a>(insert: &Insert<'_, 'a>) -> Result<Vec<&'a [String]>, Refusal> {
    let all = table::keys(insert.statement, insert.table)?.unique.iter();
    let spanning =
        all.filter(|it| it.spans_shards(insert.vschema, insert.table.columns(insert.statement)));
    Ok(spanning.map(|it| &it.columns[..]).collect())
}

/// Whether the INSERT would get a duplicate key error if another session stored this key meanwhile, in any shard.
fn is_guarded(insert: &Insert<'_, '_>, key: &[String], values: &[Vec<u8>]) -> bool {
    let (statement, vschema) = (insert.statement, insert.vschema);
    let place = |column: &str| key.iter().position(|it| it.eq_ignore_case(column));
    let lookups = vschema
        .owned_lookups()
        .filter(|it| it.1.is_unique)
        .map(|it| it.0);
    let mut vindexes = vschema.primary().into_iter().chain(lookups);
    // A freshly generated id cannot conflict, because no other session gets the same one.
    let is_new = |new: &NewIds| {
        let id =
            place(&new.column).and_then(|at| std::str::from_utf8(&values[at]).ok()?.parse().ok());
        new.table == insert.table.name && id.is_some_and(|it| new.ids.contains(&it))
    };
    vindexes.any(|it| it.columns.iter().all(|it| place(it).is_some()))
        || statement
            .questions
            .new_ids
            .borrow()
            .iter()
            .chain(statement.catalog.outer_new_ids())
            .any(is_new)
}

/// The existing rows that have a duplicate key with a new row.
struct Conflicts<'a> {
    identity: Vec<String>,
    rows: Vec<&'a [Vec<u8>]>,
    /// The shards of each conflicting row.
    shards: Vec<Vec<usize>>,
    /// Whether a unique key of the table itself has a conflict, and not only a lookup vindex.
    is_by_own_key: bool,
    first: Option<Duplicate>,
}

impl<'a> Conflicts<'a> {
    /// Finds the conflicting rows. With `is_optimistic` it locks only rows that exist: a locking read of a missing key
    /// would lock a gap, and two upserts that then insert into the same gap deadlock.
    fn of(
        insert: &Insert<'_, 'a>,
        given: &InsertRows<'_>,
        keys: &[Vec<String>],
        is_optimistic: bool,
    ) -> Result<Self, Refusal> {
        let statement = insert.statement;
        let identity = identity::columns(statement, insert.table)?;
        let names: Vec<_> = identity.iter().map(|it| quoted(it.as_bytes())).collect();
        let mut found = BTreeMap::new();
        let known = table::keys(statement, insert.table)?;
        let (own, primary) = (&known.unique, known.primary().map(|it| &it.columns));
        let (mut is_by_own_key, mut first) = (false, None);
        for key in keys.iter().filter(|it| !is_computed(insert, given, it)) {
            let Some(values) = values(insert, given, key)? else {
                continue;
            };
            let condition = identity::condition(key, &[], &[&values]);
            let query = [
                b"SELECT ",
                &names.join(&b", "[..])[..],
                b" FROM ",
                &qualified(insert.table.keyspace.name, &insert.table.name),
                b" WHERE ",
                &condition,
            ]
            .concat();
            let items = Item::all(insert.table.columns(statement), &identity);
            let questions = statement.questions;
            if is_optimistic
                && (is_guarded(insert, key, &values) || spanning_keys(insert)?.contains(&&key[..]))
                && *questions.uncommitted(Query::new(query.clone(), items.clone()))?
                    == Answer::Rows(Vec::new())
            {
                continue;
            }
            for row in questions.rows(Query::new([&query[..], b" FOR UPDATE"].concat(), items))? {
                let value = |column: &str| {
                    let place = identity.iter().position(|it| it.eq_ignore_case(column));
                    row.get(place?).map(Vec::as_slice)
                };
                is_by_own_key |= own.iter().any(|it| it.columns == *key);
                let id = identity::id(statement, insert.table, value)?;
                first.get_or_insert_with(|| Duplicate {
                    key: key.clone(),
                    values: values.clone(),
                    id: id.clone(),
                    is_own_key: is_by_own_key,
                });
                found.insert(row.as_slice(), owners(insert.table, Destination::One(id)));
            }
            // Only REPLACE goes on to the other keys after a conflict in the primary key.
            if Some(key) == primary && !found.is_empty() && kind(insert) != Kind::Takes {
                break;
            }
        }
        let (rows, shards): (Vec<_>, _) = found.into_iter().unzip();
        enum_errors::check_keys(statement, insert.table, &identity, &rows)?;
        Ok(Conflicts {
            identity,
            rows,
            shards,
            is_by_own_key,
            first,
        })
    }

    /// The AUTO_INCREMENT value of the first row, if that is part of its primary key.
    fn id(&self, insert: &Insert<'_, '_>) -> Option<u64> {
        let is_numbered = |name: &String| {
            insert
                .table
                .column(insert.statement, name.as_bytes())
                .is_some_and(|it| it.is_numbered)
        };
        let value = self
            .rows
            .first()?
            .get(self.identity.iter().position(is_numbered)?)?;
        str::from_utf8(value).ok()?.parse().ok()
    }

    fn condition(&self, insert: &Insert<'_, '_>) -> Vec<u8> {
        let deciding = insert.table.sharding_columns();
        identity::of_rows(&self.identity, deciding, &self.rows)
    }
}

/// Whether only the server knows the new row's value for a column of this key.
fn is_computed(insert: &Insert<'_, '_>, given: &InsertRows<'_>, key: &[String]) -> bool {
    let statement = insert.statement;
    let mut columns = key
        .iter()
        .filter_map(|it| insert.table.column(statement, it.as_bytes()));
    columns.any(|column| {
        let is_null = given
            .literal(statement, &given.rows[0], &column.name)
            .is_some_and(is_null);
        column.is_generated || is_null && !column.is_nullable && !column.is_numbered
    })
}

/// The new row's values for a key. `None` if one is NULL or generated by AUTO_INCREMENT, so that no row can conflict.
fn values(
    insert: &Insert<'_, '_>,
    given: &InsertRows<'_>,
    key: &[String],
) -> Result<Option<Vec<Vec<u8>>>, Refusal> {
    let (statement, mut values) = (insert.statement, Vec::new());
    for column in key {
        let value = given.literal(insert.statement, &given.rows[0], column);
        let definition = insert.table.column(statement, column.as_bytes());
        let is_numbered = definition.is_some_and(|it| it.is_numbered);
        let is_zero = given.key(statement, &given.rows[0], column) == Key::Integer(0);
        match value {
            _ if is_numbered && is_zero && !statement.modes.zero_is_a_value => return Ok(None),
            Some(value) if value.eq_ignore_ascii_case(b"NULL") => return Ok(None),
            Some(value) => values.push(stored_value::of(
                insert.statement,
                insert.table,
                column,
                value,
            )?),
            None if is_numbered => return Ok(None),
            None => return Err(Refusal::NoKey(column.clone())),
        }
    }
    Ok(Some(values))
}

/// Runs the statement with a no-op update in the conflicting row's shard, so that MySQL validates the new row and fires
/// its INSERT triggers, as it does before an update. `None` if no key of the table itself would reject the new row.
fn trial(
    insert: &Insert<'_, '_>,
    conflicts: &Conflicts<'_>,
    changes: NodeId,
    has_triggers: bool,
) -> Result<Option<WriteStep>, Refusal> {
    let (statement, tree) = (insert.statement, insert.statement.tree);
    let ([shard], Some(first), true) = (
        &conflicts.shards[0][..],
        tree.children(changes).next(),
        conflicts.is_by_own_key,
    ) else {
        return Ok(None);
    };
    let target = Target::at(&insert.table.keyspace, *shard);
    let mut splices = target.splices(statement, insert.all, Some(*shard))?;
    if has_triggers {
        // Even a no-op update would fire the UPDATE triggers a second time.
        splices.replace(tree.span(changes), "");
    } else {
        let (table, column) = (&insert.table.name, quoted(conflicts.identity[0].as_bytes()));
        splices.replace(
            Span::new(tree.span(first).start, tree.span(changes).end),
            [&column[..], b" = ", &quoted(table), b".", &column].concat(),
        );
    }
    let mut step = WriteStep::new(StepKind::Part(target.spliced(statement, splices)), false);
    step.meets_duplicate = has_triggers;
    Ok(Some(step))
}

/// Whether the update assigns a column of one of these vindexes.
fn sets_any<'v>(
    insert: &Insert<'_, '_>,
    changes: NodeId,
    vindexes: impl Iterator<Item = &'v TableVindex>,
) -> bool {
    let columns = Vec::from_iter(vindexes.flat_map(|it| &it.columns));
    let statement = insert.statement;
    let tree = statement.tree;
    let mut assigned = tree.children(changes).filter_map(|change| {
        let column = tree.children(change).next()?;
        let name = tree.span(tree.children(column).last()?);
        Some(name.name_of(statement.sql))
    });
    assigned.any(|name| columns.iter().any(|it| it.eq_ignore_case(&name)))
}
