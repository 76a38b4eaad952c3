//! Requests that change a keyspace's vschema. A change that would make rows unreachable is refused.

use std::collections::{BTreeMap, BTreeSet};

use vt_proto::{audit::EventKind, epoch::Revision, ids::KeyspaceName, topology::VschemaTable};
use vt_sql::{IgnoreCase, LexOptions};
use vt_vschema::{AlterVschema, Finding, Keyspace, VschemaChange, limits};

use super::{command, event, known_keyspace, refuse, whole};
use crate::{
    event::Now,
    log::{
        audit::shorten,
        checks::{check_limits, new_errors},
        command::{Change, Command, RecordKey, RecordValue},
        refusal::Refusal,
        state::State,
        vschema::{BESIDES, RULES, join, of_cluster, parts},
    },
};

/// The maximum number of errors that one refusal lists.
const NAMED_MAX: usize = 5;

/// Sets the vschema of the named tables of a keyspace; others stay as they are.
pub fn apply_vschema(
    state: &State,
    keyspace: &KeyspaceName,
    tables: Vec<(String, String)>,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let known = parts(state, keyspace).collect();
    check(state, keyspace, known, (&tables, None))?;
    whole(write(state, keyspace, tables, request_id, now)?)
}

/// Sets the vschema of the named tables of a keyspace and drops that of all others.
pub fn replace_vschema(
    state: &State,
    keyspace: &KeyspaceName,
    tables: Vec<(String, String)>,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    replace(state, keyspace, (tables, None), request_id, now)
}

/// `renamed` is a table whose entry only follows a new name of a column, so that its rows stay where they are.
fn replace(
    state: &State,
    keyspace: &KeyspaceName,
    (tables, renamed): (Vec<(String, String)>, Option<&String>),
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let besides = parts(state, keyspace).filter(|(name, _)| *name == BESIDES);
    check(state, keyspace, besides.collect(), (&tables, renamed))?;
    let names: BTreeSet<&String> = tables.iter().map(|(name, _)| name).collect();
    let is_kept = |table: &String| table == BESIDES || table == RULES || names.contains(table);
    let own = state.vschema_tables.iter();
    let own = own.filter(|((of, table), _)| of == keyspace && !is_kept(table));
    let dropped: Vec<Change> = own
        .map(|((of, table), record)| {
            let key = RecordKey::VschemaTable(of.clone(), table.clone());
            Change::delete(record.revision, key)
        })
        .collect();
    let mut command = write(state, keyspace, tables, request_id, now)?;
    command.changes.extend(dropped);
    whole(command)
}

/// A keyspace's vschema before and after these tables are applied. None if the keyspace has only one shard, so that no
/// row can be misplaced, or if the change will be refused for its size.
pub fn vschema_change(
    state: &State,
    keyspace: &KeyspaceName,
    tables: &[(String, String)],
    replace: bool,
) -> Option<(String, String)> {
    state.shards_in(keyspace).nth(1)?;
    let kept = parts(state, keyspace).filter(|(name, _)| !replace || *name == BESIDES);
    let mut after: BTreeMap<&str, &str> = kept.collect();
    after.extend(
        tables
            .iter()
            .map(|(name, spec)| (name.as_str(), spec.as_str())),
    );
    check_limits(state, keyspace, &after, tables).ok()?;
    Some((join(parts(state, keyspace)), join(after)))
}

/// Carries out an SQL user's ALTER VSCHEMA. `asked` is the statement's text and the user's name.
pub fn alter_vschema(
    state: &State,
    keyspace: &KeyspaceName,
    asked: (&str, &str),
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    let (statement, user) = asked;
    let invalid = |reason: String| Refusal::Invalid { reason };
    limits::check_statement(statement.as_bytes()).map_err(|error| invalid(error.to_string()))?;
    let change = AlterVschema::parse(statement.as_bytes(), &LexOptions::default());
    let change = change.map_err(|error| invalid(error.to_string()))?;
    let change =
        change.ok_or_else(|| invalid("the statement is not an ALTER VSCHEMA".to_owned()))?;
    let stored: BTreeMap<&str, &str> = parts(state, keyspace).collect();
    let known =
        Keyspace::parse(&join(stored.clone())).map_err(|findings| refused(keyspace, &findings))?;
    let altered = change.apply(keyspace.as_str(), &known.document);
    let altered = altered.map_err(|error| invalid(error.to_string()))?;
    let (besides, tables) = altered.parts();
    let is_same = |name: &String| {
        let before = known.document.tables.get(name);
        before.is_some() && before == altered.tables.get(name)
    };
    // An unchanged table keeps its text and its record, so that the command stays small in a large vschema.
    let text = |(name, spec): (String, String)| match stored.get(name.as_str()) {
        Some(stored) if is_same(&name) => (name, (*stored).to_owned()),
        _ => (name, spec),
    };
    let mut tables: Vec<(String, String)> = tables.into_iter().map(text).collect();
    if altered.sharded
        || state
            .vschema_tables
            .contains_key(&(keyspace.clone(), BESIDES.to_owned()))
    {
        tables.push((BESIDES.to_owned(), besides));
    }
    let renamed = match &change.change {
        VschemaChange::RenameColumn { table, .. } => Some(table),
        _ => None,
    };
    let mut command = replace(state, keyspace, (tables, renamed), request_id, now)?;
    // The keyspace-wide record (`BESIDES`) is always written, so that two concurrent vschema changes conflict.
    command
        .changes
        .retain(|it| !matches!(&it.key, RecordKey::VschemaTable(_, name) if is_same(name)));
    for event in &mut command.events {
        event.message = format!("{statement}, by {user}");
        shorten(event);
    }
    Ok(command)
}

/// Refuses a vschema that would lose or hide rows. An unsharded keyspace may store anything, as in earlier releases.
fn check<'a>(
    state: &State,
    keyspace: &KeyspaceName,
    mut parts: BTreeMap<&'a str, &'a str>,
    (tables, renamed): (&'a [(String, String)], Option<&String>),
) -> Result<(), Refusal> {
    known_keyspace(state, keyspace)?;
    super::workflows::check_idle(state, keyspace, false)?;
    if tables.iter().any(|(name, _)| name == RULES) {
        return refuse(format!("'{RULES}' is not a valid table name"));
    }
    parts.extend(
        tables
            .iter()
            .map(|(name, spec)| (name.as_str(), spec.as_str())),
    );
    check_limits(state, keyspace, &parts, tables)?;
    let shards = state.shards_in(keyspace).count();
    let is_sharded = parts.contains_key(BESIDES) || shards > 1;
    if !is_sharded {
        return Ok(());
    }
    let text = join(parts);
    let parsed = Keyspace::parse(&text).map_err(|findings| refused(keyspace, &findings))?;
    if shards > 1 && !parsed.document.sharded {
        return refuse(format!(
            "keyspace {keyspace} has {shards} shards: its vschema must say \"sharded\": true"
        ));
    }
    let mut findings = parsed.document.check();
    findings.retain(Finding::is_error);
    if !findings.is_empty() {
        return Err(refused(keyspace, &findings));
    }
    let before = of_cluster(state);
    let old = before
        .keyspaces
        .get(keyspace.as_str())
        .filter(|_| shards > 1);
    if let Some(table) = old
        .and_then(|old| displaced(old, &parsed.document))
        .filter(|it| Some(*it) != renamed)
    {
        return refuse(format!(
            "the rows of {keyspace}.{table} are distributed by its current vschema and would not be found by the new one: copy them into a new table. \
             If the table is empty, send ALTER VSCHEMA DROP TABLE {table} first"
        ));
    }
    let mut after = before.clone();
    after
        .keyspaces
        .insert(keyspace.to_string(), parsed.document);
    match new_errors(&before, &after).as_slice() {
        [] => Ok(()),
        findings => Err(refused(keyspace, findings)),
    }
}

/// Finds a table whose rows would belong in other shards under the new vschema.
fn displaced<'a>(old: &'a Keyspace, new: &Keyspace) -> Option<&'a String> {
    let placement = |keyspace: &Keyspace, name: &String| {
        let table = keyspace.tables.get(name)?;
        let first = table.column_vindexes.first().and_then(|first| {
            let vindex = keyspace.vindexes.get(&first.name)?;
            let columns = first.columns.join("\0").to_lower_name();
            Some((columns, vindex.type_name.clone(), vindex.params.clone()))
        });
        Some((table.type_name.clone(), table.pinned.clone(), first))
    };
    let mut kept = old
        .tables
        .keys()
        .filter(|name| new.tables.contains_key(*name));
    kept.find(|name| placement(old, name) != placement(new, name))
}

fn refused(keyspace: &KeyspaceName, findings: &[Finding]) -> Refusal {
    let named: Vec<String> = findings
        .iter()
        .take(NAMED_MAX)
        .map(ToString::to_string)
        .collect();
    let more = match findings.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!("; and {more} more"),
    };
    Refusal::Invalid {
        reason: format!(
            "the vschema of {keyspace} would be invalid: {}{more}",
            named.join("; ")
        ),
    }
}

fn write(
    state: &State,
    keyspace: &KeyspaceName,
    tables: Vec<(String, String)>,
    request_id: &str,
    now: Now,
) -> Result<Command, Refusal> {
    if tables.is_empty() {
        return refuse("a vschema must have at least one table".to_owned());
    }
    let key = RecordKey::Keyspace(keyspace.clone());
    let count = tables.iter().filter(|(name, _)| name != BESIDES).count();
    let message = format!("a vschema of {count} tables was applied");
    let event = event(now, EventKind::VschemaApplied, &key, message);
    let changes = tables.into_iter().map(|(table, spec_json)| {
        let known = state.vschema_tables.get(&(keyspace.clone(), table.clone()));
        let revision = known.map_or(Revision::ZERO, |known| known.revision);
        let value = VschemaTable {
            keyspace: keyspace.clone(),
            table,
            spec_json,
        };
        Change::put(revision, RecordValue::VschemaTable(value))
    });
    Ok(command(request_id, changes.collect(), event))
}
