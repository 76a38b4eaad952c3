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
use crate::sharding::context::Statement;
use crate::sharding::dml::by_key::{Change, is_joined};
use crate::sharding::dml::column_values::with_default;
use crate::sharding::dml::computed_values;
use crate::sharding::dml::insert::Insert;
use crate::sharding::dml::insert_rows::InsertRows;
use crate::sharding::plan::{Route, StepKind, WriteStep};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::select::target::Target;
use crate::sharding::sql::rename::{Rename, renamed};
use crate::sharding::table::{RoutedTable, changed};

pub fn insert_at_source(insert: &Insert<'_, '_>) -> PassResult {
    at_source(insert.statement, insert.table)
}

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

pub fn change_at_source(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let Some(copied) = changed(statement, all).find(|it| it.is_copied) else {
        return Ok(Unchanged);
    };
    if changed(statement, all).count() > 1 {
        return construct(format!(
            "one UPDATE or DELETE of both the reference table {} and another table; use one statement for each table",
            String::from_utf8_lossy(&copied.name)
        ));
    }
    at_source(statement, copied)
}

/// If the copies of a reference table might compute different changes, finds the rows once and changes them by key.
pub fn by_key(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let Some(copied) = changed(statement, all).find(|it| it.is_copied) else {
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
    if !is_joined(statement, copied) && !tree.descendants(tree.root()).any(is_open) {
        return Ok(Unchanged);
    }
    let change = Change::of(statement, all, copied, &|_| true)?;
    let rows = change.rows(&[])?;
    nested_writes(statement, Vec::new(), change.by_key(&rows)?, Vec::new())
}

pub fn change_in_copies(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let copied = changed(statement, all).find(|it| it.is_copied);
    copied.map_or(Ok(Unchanged), |it| each(statement, all, it))
}

/// Runs a write on each shard's copy of a reference table. Only the first copy's affected rows are reported.
fn each(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    copied: &RoutedTable<'_>,
) -> PassResult {
    let shards = 0..copied.keyspace.shards.len();
    let steps = shards.map(|shard| {
        let target = Target::at(&copied.keyspace, shard);
        let part = target.part(statement, all, Some(shard))?;
        Ok(WriteStep::new(StepKind::Part(part), shard == 0))
    });
    planned(Route::Steps(steps.collect::<Result<_, Refusal>>()?))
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

/// Routes the client's statement to the reference table's source instead of its copies.
fn at_source(statement: &Statement<'_>, copied: &RoutedTable<'_>) -> PassResult {
    let Some(source) = copied.table.and_then(|it| source(it, copied)) else {
        return Ok(Unchanged);
    };
    let text = renamed(
        statement.sql,
        statement.tree,
        statement.names,
        &[rename(copied, source)],
    );
    planned(Route::Steps(vec![WriteStep::new(
        StepKind::Statement(text),
        true,
    )]))
}

/// Replaces each reference table that the statement reads by its source table.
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
        } else if !statement.names.table(used.id).changes {
            return construct(format!(
                "reading the copies of the reference table {found}, which are not kept up to date; read {found} itself"
            ));
        }
    }
    rewritten(
        (!renames.is_empty())
            .then(|| renamed(statement.sql, statement.tree, statement.names, &renames)),
    )
}
