//! Reference tables. One with a source is read and written at the source, because nothing updates
//! its copies. Otherwise a write goes to every copy, and expressions are evaluated once so that the
//! copies stay equal.

use vt_sql::{
    LexOptions,
    builtin::varying_function,
    syntax::{NodeId, NodeKind, names::stored_function},
};
use vt_vschema::{CompiledTable, TableKind, TableName};

use super::by_key::{Change, is_joined};
use super::column_values::ColumnValues;
use super::insert::Insert;
use super::insert_rows::InsertRows;
use super::{computed_values, insert_select};
use crate::sharding::context::{Handled, Statement};
use crate::sharding::plan::{Route, Step, StepKind};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::select::target::Target;
use crate::sharding::sql::literal::is_literal;
use crate::sharding::sql::rename::{Rename, renamed};
use crate::sharding::table::{RoutedTable, stored};

pub fn insert(
    insert: &Insert<'_, '_>,
    vschema: &CompiledTable,
    given: Option<&InsertRows<'_>>,
) -> Result<Route, Refusal> {
    let statement = insert.statement;
    if let Some(source) = source(vschema, insert.table) {
        return Ok(at_source(statement, insert.table, source));
    }
    let Some(given) = given else {
        return insert_select::as_values(insert);
    };
    let tree = statement.tree;
    if let Some(text) = with_varying_default(insert, given) {
        return statement.again(&text, Handled::default());
    }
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
    let values = given.rows.iter().flat_map(|it| &it.values).copied();
    let is_computed =
        |it: &NodeId| !is_literal(statement, *it) && tree.kind(*it) != NodeKind::Default;
    let values: Vec<NodeId> = values.filter(is_computed).collect();
    if !statement.handled.values && !values.is_empty() {
        return computed_values::again(insert, given, &values);
    }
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

/// The statement with the expression of a default such as UUID() in its rows, so that it is computed once for all copies.
fn with_varying_default(insert: &Insert<'_, '_>, given: &InsertRows<'_>) -> Option<Vec<u8>> {
    let statement = insert.statement;
    insert.table.columns(statement).iter().find_map(|column| {
        let expression = column.default_expression.as_ref()?;
        varying_function(expression.as_bytes(), &LexOptions::default())?;
        let values = ColumnValues::of(given, &column.name);
        let is_default =
            |it: Option<NodeId>| it.is_none_or(|it| statement.tree.kind(it) == NodeKind::Default);
        let defaults: Vec<bool> = values.rows().map(is_default).collect();
        let value = |row: usize| defaults[row].then(|| format!("({expression})"));
        defaults
            .contains(&true)
            .then(|| values.filled(statement, value))
    })
}

pub fn change(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    changed: &[&RoutedTable<'_>],
    copied: &RoutedTable<'_>,
) -> Result<Route, Refusal> {
    if changed.len() > 1 {
        return construct(format!(
            "one UPDATE or DELETE of both the reference table {} and another table; use one statement for each table",
            String::from_utf8_lossy(&copied.name)
        ));
    }
    if let Some(source) = copied.table.and_then(|it| source(it, copied)) {
        return Ok(at_source(statement, copied, source));
    }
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
    let is_joined = is_joined(statement, copied);
    if statement.handled.values || !is_joined && !tree.descendants(tree.root()).any(is_open) {
        return each(statement, all, copied);
    }
    let change = Change::of(statement, all, copied, &|_| true)?;
    let handled = Handled {
        values: true,
        ..Handled::default()
    };
    let steps = change.by_key(&change.rows(&[])?, handled)?;
    Ok(Route::Steps(steps))
}

/// The same for each copy; the first one counts.
fn each(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    copied: &RoutedTable<'_>,
) -> Result<Route, Refusal> {
    let shards = 0..copied.keyspace.shards.len();
    let steps = shards.map(|shard| {
        let target = Target::at(&copied.keyspace, shard);
        let part = target.part(statement, all, Some(shard))?;
        Ok(Step::new(StepKind::Part(part), shard == 0))
    });
    Ok(Route::Steps(steps.collect::<Result<_, Refusal>>()?))
}

/// Where the copies come from, if that is another table.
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

/// The client's statement with the source in place of the copies.
fn at_source(statement: &Statement<'_>, copied: &RoutedTable<'_>, source: &TableName) -> Route {
    let text = renamed(
        statement.sql,
        statement.tree,
        statement.names,
        &[rename(copied, source)],
    );
    Route::Steps(vec![Step::new(StepKind::Statement(text), true)])
}

/// The text with sources in the place of the copies that it reads. None: it reads none.
pub fn with_sources(statement: &Statement<'_>) -> Result<Option<Vec<u8>>, Refusal> {
    let mut renames = Vec::new();
    for used in stored(statement).unwrap_or_default() {
        let Some(found) = used.table.and_then(|it| source(it, &used)) else {
            continue;
        };
        let rename = rename(&used, found);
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
    Ok((!renames.is_empty())
        .then(|| renamed(statement.sql, statement.tree, statement.names, &renames)))
}
