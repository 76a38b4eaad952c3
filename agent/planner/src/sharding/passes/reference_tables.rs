//! Reference tables. One with a source is read and written at the source, because nothing updates
//! its copies. Otherwise a write goes to every copy, and expressions are evaluated once so that the
//! copies stay equal.

use vt_sql::{
    LexOptions,
    builtin::varying_function,
    syntax::{NodeId, NodeKind, names::stored_function},
};
use vt_vschema::{CompiledTable, TableKind, TableName};

use super::pass::{PassOutcome::Unchanged, PassResult, nested_writes, planned, rewritten};
use crate::sharding::catalog::Isolation;
use crate::sharding::context::Statement;
use crate::sharding::dml::by_key::{Change, is_joined};
use crate::sharding::dml::column_values::with_default;
use crate::sharding::dml::insert::Insert;
use crate::sharding::dml::insert_rows::InsertRows;
use crate::sharding::dml::{computed_values, copies};
use crate::sharding::plan::{Answer, Part, Route, StepKind, WriteStep};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::select::target::Target;
use crate::sharding::sql::rename::{Rename, renamed};
use crate::sharding::table::{RoutedTable, changed};

pub fn defaults(insert: &Insert<'_, '_>, given: &mut InsertRows<'_>) -> PassResult {
    if !insert.table.is_copied {
        return Ok(Unchanged);
    }
    rewritten(with_varying_default(insert, given))
}

/// Replaces all expressions in the rows by their values.
pub fn values(insert: &Insert<'_, '_>, given: &mut InsertRows<'_>) -> PassResult {
    if !insert.table.is_copied {
        return Ok(Unchanged);
    }
    let (statement, tree) = (insert.statement, insert.statement.tree);
    let changes = tree.child(tree.root(), |it| it == NodeKind::OnDuplicate);
    let stored = |it: NodeId| stored_function(tree, statement.sql, it).map(String::from_utf8_lossy);
    if let Some(name) = changes.and_then(|it| {
        varying_function(statement.text(it), statement.options)
            .map(Into::into)
            .or_else(|| stored(it))
    }) {
        return construct(format!(
            "{name}() in ON DUPLICATE KEY UPDATE of the reference table {}, whose copies would differ; call it in the new row, and use VALUES()",
            insert.name()
        ));
    }
    let computed = given.computed(statement, |_| true);
    rewritten(computed_values::with_literals(insert, given, &computed)?)
}

pub fn insert_in_copies(insert: &Insert<'_, '_>, given: &mut InsertRows<'_>) -> PassResult {
    if !insert.table.is_copied {
        return Ok(Unchanged);
    }
    let statement = insert.statement;
    let columns = insert.table.columns(statement).iter();
    for column in columns.filter(|it| it.is_numbered) {
        let is_given = |row| {
            let value = given.literal(statement, row, &column.name);
            value.is_some_and(|it| {
                !it.eq_ignore_ascii_case(b"NULL") && (it != b"0" || statement.modes.zero_is_a_value)
            })
        };
        if !given.rows.iter().all(is_given) {
            return construct(format!(
                "INSERT into the reference table {} without a value for its AUTO_INCREMENT column {}; write the value, or give the table a sequence",
                insert.name(),
                column.name
            ));
        }
    }
    each(statement, insert.all, insert.table)
}

/// Writes a default such as UUID() explicitly into the INSERT's rows, so that it is computed once for all copies.
fn with_varying_default(insert: &Insert<'_, '_>, given: &InsertRows<'_>) -> Option<Vec<u8>> {
    let statement = insert.statement;
    insert.table.columns(statement).iter().find_map(|column| {
        let expression = column.default_expression.as_ref()?;
        varying_function(expression.as_bytes(), &LexOptions::default())?;
        with_default(statement, given, column)
    })
}

/// The reference table that an UPDATE or DELETE changes.
fn changed_copies<'s, 'a>(
    statement: &Statement<'_>,
    all: &'s [RoutedTable<'a>],
) -> Result<Option<&'s RoutedTable<'a>>, Refusal> {
    match changed(statement, all).find(|it| it.is_copied) {
        Some(copied) if changed(statement, all).count() > 1 => construct(format!(
            "one UPDATE or DELETE of both the reference table {} and another table; use one statement for each table",
            String::from_utf8_lossy(&copied.name)
        )),
        copied => Ok(copied),
    }
}

/// If the copies of a reference table might find different rows or compute different changes, finds the rows once and changes them by key.
pub fn by_key(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let Some(copied) = changed_copies(statement, all)? else {
        return Ok(Unchanged);
    };
    let tree = statement.tree;
    let is_open = |it: NodeId| {
        matches!(
            tree.kind(it),
            NodeKind::Call { .. }
                | NodeKind::Subquery
                | NodeKind::UserVariable
                | NodeKind::SystemVariable
                | NodeKind::Opaque
                | NodeKind::Limit { .. }
        )
    };
    let is_open = is_joined(statement, copied) || tree.descendants(tree.root()).any(is_open);
    // With gap locks, the first copy keeps out every writer that could change which rows match in the others.
    let locks_gaps = statement.catalog.isolation() > Isolation::ReadCommitted;
    if !is_open && (locks_gaps || copied.keyspace.shards.len() == 1) {
        return Ok(Unchanged);
    }
    let change = match Change::of(statement, all, copied, &|_| is_open) {
        Err(Refusal::Construct(_)) if !is_open => return in_equal_copies(statement, all, copied),
        Ok(_) if !is_open && statement.catalog.has_safe_updates() => {
            return in_equal_copies(statement, all, copied);
        }
        change => change?,
    };
    let rows = if is_open {
        change.rows(&[])?
    } else if let Answer::Rows(rows) = statement.questions.attempt(change.rows_query(&[])?)? {
        change.matched(rows, 0)?
    } else {
        return in_equal_copies(statement, all, copied);
    };
    // An UPDATE may pass over a new row whose commit has not yet reached its copy. A locking read waits for it.
    if !locks_gaps && !change.is_delete() {
        let (columns, keys) = change.keys(&rows);
        copies::lock_rows(statement, copied, (columns, &keys), b" FOR UPDATE")?;
    }
    nested_writes(statement, Vec::new(), change.by_key(&rows)?, Vec::new())
}

pub fn change_in_copies(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let copied = changed_copies(statement, all)?;
    copied.map_or(Ok(Unchanged), |it| each(statement, all, it))
}

/// Runs a write on each shard's copy of a reference table. Only the first copy's affected rows are reported.
fn each(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    copied: &RoutedTable<'_>,
) -> PassResult {
    let parts = parts(statement, all, copied)?.into_iter().enumerate();
    let steps = parts.map(|(shard, part)| WriteStep::new(StepKind::Part(part), shard == 0));
    planned(Route::Steps(steps.collect()))
}

/// For rows that cannot be listed by their keys. Those of the first copy stay locked, so every other copy has them too, and
/// has the same rows if it has as many.
fn in_equal_copies(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    copied: &RoutedTable<'_>,
) -> PassResult {
    let copies = StepKind::Copies(parts(statement, all, copied)?);
    planned(Route::Steps(vec![WriteStep::new(copies, true)]))
}

fn parts(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    copied: &RoutedTable<'_>,
) -> Result<Vec<Part>, Refusal> {
    let part = |shard| Target::at(&copied.keyspace, shard).part(statement, all, Some(shard));
    (0..copied.keyspace.shards.len()).map(part).collect()
}

/// The source table of a reference table, if it has one other than itself.
fn source<'a>(vschema: &'a CompiledTable, copied: &RoutedTable<'_>) -> Option<&'a TableName> {
    let TableKind::Reference {
        source: Some(source),
    } = &vschema.kind
    else {
        return None;
    };
    let keyspace = source.keyspace.as_deref()?;
    let is_itself = keyspace == copied.keyspace.name && source.table.as_bytes() == &copied.name[..];
    (!is_itself).then_some(source)
}

fn rename(copied: &RoutedTable<'_>, source: &TableName) -> Rename {
    Rename {
        id: copied.id,
        keyspace: source.keyspace.clone().unwrap_or_default(),
        table: source.table.clone(),
    }
}

/// Replaces each reference table that the statement names by its source table.
pub fn sources(statement: &Statement<'_>, all: &mut [RoutedTable<'_>]) -> PassResult {
    let mut renames = Vec::new();
    for used in all {
        let Some(found) = used.table.and_then(|it| source(it, used)) else {
            continue;
        };
        let rename = rename(used, found);
        let home = statement.catalog.keyspace(Some(rename.keyspace.as_bytes()));
        let there = home.and_then(|it| it.vschema?.table(rename.table.as_bytes()));
        let is_chain =
            there.is_some_and(|it| matches!(it.kind, TableKind::Reference { source: Some(_) }));
        if home.is_some() && !is_chain {
            renames.push(rename);
        } else {
            return construct(format!(
                "the copies of the reference table {found}, which are not kept up to date; use {found} itself"
            ));
        }
    }
    rewritten(
        (!renames.is_empty())
            .then(|| renamed(statement.sql, statement.tree, statement.names, &renames)),
    )
}
