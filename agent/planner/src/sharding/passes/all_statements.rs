//! Small passes that all kinds of statements go through.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::syntax::names::Source;
use vt_sql::{Lexer, Span, TokenKind, splice::Splices, syntax::NodeKind};

use super::pass::{PassOutcome::Unchanged, PassResult, planned, rewritten};
use super::{constants, update_delete};
use crate::sharding::catalog::Isolation;
use crate::sharding::context::Statement;
use crate::sharding::plan::Route;
use crate::sharding::refusal::Refusal;
use crate::sharding::route::derived::TableColumn;
use crate::sharding::sql::clauses::without_version_marks;
use crate::sharding::table::RoutedTable;
use crate::sharding::{route, table};

/// Removes syntax that MySQL does not know, or in which a table cannot be replaced by a union of shards.
pub fn plain_syntax(statement: &Statement<'_>) -> PassResult {
    // Remove hints such as `USE VINDEX (a)`: MySQL does not know them, and the planner uses all usable vindexes anyway.
    let tree = statement.tree;
    let mut splices = Splices::default();
    for node in tree.descendants(tree.root()) {
        if tree.kind(node) == NodeKind::VindexHints {
            splices.replace(tree.span(node), Vec::new());
        }
        // MySQL allows no derived table alone in parentheses.
        let (span, mut inner) = (tree.span(node), tree.children(node));
        if tree.kind(node) == NodeKind::Tables
            && statement.text(node).starts_with(b"(")
            && inner
                .next()
                .is_some_and(|it| tree.kind(it) == NodeKind::Table)
            && inner.next().is_none()
        {
            splices.replace(Span::new(span.start, span.start + 1), " ");
            splices.replace(Span::new(span.end - 1, span.end), " ");
        }
    }
    // The syntax `TABLE t` does not allow replacing `t` by a union of shards.
    if splices.is_empty()
        && statement
            .names
            .blocks
            .iter()
            .any(|it| tree.kind(it.node) == NodeKind::Table)
    {
        let words =
            Lexer::new(statement.sql, statement.options).filter(|it| it.kind == TokenKind::Word);
        let mut words: Vec<Span> = words.map(|it| it.span).collect();
        words.retain(|it| it.of(statement.sql).eq_ignore_ascii_case(b"TABLE"));
        for block in statement
            .names
            .blocks
            .iter()
            .filter(|it| tree.kind(it.node) == NodeKind::Table)
        {
            let name = table::path(statement, block.node);
            if let Some(word) = words.iter().rfind(|it| it.end <= name.start) {
                splices.replace(*word, "SELECT * FROM");
            }
        }
    }
    rewritten((!splices.is_empty()).then(|| splices.apply(statement.sql).bytes))
}

pub fn version_comments(statement: &Statement<'_>) -> PassResult {
    if !is_cut_into_clauses(statement) {
        return Ok(Unchanged);
    }
    rewritten(without_version_marks(statement))
}

/// Whether the statement is a write whose clauses the planner may copy into a SELECT.
fn is_cut_into_clauses(statement: &Statement<'_>) -> bool {
    let (tree, root) = (statement.tree, statement.tree.root());
    match tree.kind(root) {
        NodeKind::Insert { .. } => tree.child(root, |it| it == NodeKind::Query).is_some(),
        NodeKind::Update { .. } | NodeKind::Delete { .. } => true,
        _ => false,
    }
}

/// Asks for the table columns and view definitions that the later passes need.
pub fn complete_catalog(statement: &Statement<'_>, all: &mut [RoutedTable<'_>]) -> PassResult {
    match table::unknown(statement, all) {
        Some(question) => Err(statement.questions.learn(question)),
        None => Ok(Unchanged),
    }
}

/// A union of shards takes over the lock of its table, so no server would see a wrong name after OF.
fn check_locked_names(statement: &Statement<'_>) -> Result<(), Refusal> {
    let Statement {
        tree, names, sql, ..
    } = statement;
    for block in &names.blocks {
        for named in block.locks.iter().flat_map(|it| tree.children(*it)) {
            let name = tree
                .span(tree.children(named).last().unwrap_or(named))
                .name_of(sql);
            // MySQL compares the spelling, also with `lower_case_table_names`.
            let mut tables = block.tables.iter().map(|it| names.table(*it));
            let has_name = tables.any(|table| match (table.alias, &table.source) {
                (Some(own), _) | (None, &Source::Stored { name: own, .. }) => {
                    own.name_of(sql) == name
                }
                _ => true,
            });
            if !has_name {
                return Err(Refusal::UnknownInLock(
                    String::from_utf8_lossy(&name).into_owned(),
                ));
            }
        }
    }
    Ok(())
}

pub fn checks<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    if constants::stores_time(statement, all) {
        statement.questions.reads_clock.set(true);
    }
    update_delete::check_targets(statement)?;
    check_locked_names(statement)?;
    for used in
        table::changed(statement, all).filter(|it| statement.is_insert() && it.is_unlisted())
    {
        let details = statement.catalog.details(used.keyspace.name, &used.name);
        if details.is_some_and(|it| it.may_have_entry) {
            return Err(Refusal::Unrouted(format!(
                "this router has no coordinator, so it cannot tell whether the empty table {} has been sharded; try again later",
                String::from_utf8_lossy(&used.name)
            )));
        }
    }
    // A write that finds no row sends its assignments to no server.
    let defaults = statement.index.peculiarities().defaults.iter();
    for call in defaults.filter(|_| matches!(statement.kind(), NodeKind::Update { .. })) {
        let column = statement.tree.children(*call).last();
        let column = column.and_then(|it| TableColumn::of(statement, it)?.stored(statement, all));
        if let Some(column) = column
            .filter(|it| it.lacks_default && !it.is_of_view && !it.definition.starts_with("enum"))
        {
            return Err(Refusal::NoDefault(column.name.clone()));
        }
    }
    table::check_column_spellings(statement, all)?;
    Ok(Unchanged)
}

/// Routes a statement without a keyspace's table to any server. An INSERT is left for a later pass to refuse.
pub fn no_tables<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    if all.is_empty() && !statement.is_insert() {
        return planned(Route::Anywhere);
    }
    Ok(Unchanged)
}

pub fn routing<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    route::narrow(statement, all).map(|()| Unchanged)
}

/// Has the caller watch for rows that change shards, where no gap lock stops them; see `plan::moves`.
pub fn watch_moves<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    let has_gap_locks = statement.catalog.isolation() > Isolation::ReadCommitted;
    let mut watched = BTreeMap::<_, (&RoutedTable<'_>, BTreeSet<usize>)>::new();
    for used in all.iter().filter(|it| it.shards.len() > 1) {
        let columns = used.sharding_columns();
        let is_locked = statement.source().lock(used.id).is_some();
        if columns.is_empty() || !(is_locked || table::is_unlocked_source(statement, used)) {
            continue;
        }
        if has_gap_locks {
            let sets = used.shards.iter().map(|it| used.keyspace.shards[*it].set);
            let spans_sets = sets.clone().min() != sets.max();
            (statement.questions.relies_on_gaps).update(|it| it || is_locked && spans_sets);
            continue;
        }
        // A row that leaves one of the listed primary keys for another is a new row on one server too.
        let is_listed = |it: &String| table::facts(statement, used.id, it).next().is_some();
        if is_locked
            && used.is_narrowed
            && columns.iter().all(is_listed)
            && let Some(primary) = table::keys(statement, used)?.primary()
            && columns.iter().all(|it| primary.has(it))
        {
            continue;
        }
        let entry = watched.entry((used.keyspace.name, &used.name));
        let (_, shards) = entry.or_insert((used, BTreeSet::new()));
        shards.extend(&used.shards);
    }
    for (used, shards) in watched.into_values() {
        (statement.questions).watch_moves(table::moving_rows(used, shards))?;
    }
    Ok(Unchanged)
}
