//! `sql_safe_updates` for writes whose rows the router finds with a SELECT, which that mode does not restrict.

use vt_sql::splice::{Splices, quoted};
use vt_sql::syntax::{NodeKind, names::TableId};
use vt_sql::{Lexer, Span};

use super::effects;
use super::pass::{PassOutcome::Unchanged, PassResult};
use crate::sharding::context::Statement;
use crate::sharding::dml::in_place::{self, InPlace};
use crate::sharding::plan::Part;
use crate::sharding::refusal::Refusal;
use crate::sharding::route::derived::table_name;
use crate::sharding::select::target::Target;
use crate::sharding::table::{RoutedTable, changed, stored};

/// An optimizer hint up to its parenthesis, and the table that it names.
type Hint = (&'static str, TableId);

/// Lets one shard judge the statement before any step of it runs.
pub fn run(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> PassResult {
    let (catalog, tree) = (statement.catalog, statement.tree);
    let Some(first) = changed(statement, all).next() else {
        return Ok(Unchanged);
    };
    if !catalog.has_safe_updates() || catalog.is_inner_query() {
        return Ok(Unchanged);
    }
    let clause = |is_it: fn(NodeKind) -> bool| tree.child(tree.root(), is_it);
    let has_limit = clause(|it| matches!(it, NodeKind::Limit { .. })).is_some();
    let condition = clause(|it| it == NodeKind::Where).and_then(|it| tree.span_of_children(it));
    let mut is_changed =
        all.len() > 1 && condition.is_some() || InPlace::of(statement, all).is_none();
    for used in changed(statement, all) {
        is_changed |= used.is_copied || effects::reach_other_shards(statement, used)?;
    }
    match condition {
        _ if !is_changed => return Ok(Unchanged),
        None if has_limit && matches!(statement.kind(), NodeKind::Update { .. }) => {}
        None => return Err(Refusal::UnsafeUpdate),
        Some(_) if has_limit => {}
        Some(condition) if has_plan_by_keys(statement, first, condition)? => {}
        Some(_) => return Err(Refusal::UnsafeUpdate),
    }
    statement.questions.is_safe_update.set(true);
    statement.questions.note_effect();
    Ok(Unchanged)
}

/// MySQL calls a join unsafe if its plan scans a table, which it may do with usable keys if a shard has few rows. So
/// each table of a join is tried as the first, and the changed one after those of subqueries.
fn has_plan_by_keys(
    statement: &Statement<'_>,
    changed: &RoutedTable<'_>,
    condition: Span,
) -> Result<bool, Refusal> {
    let joined = &statement.names.blocks[statement.names.table(changed.id).block.0].tables;
    let firsts = joined.iter().filter(|_| joined.len() > 1);
    let last = (statement.names.tables.len() > 1).then_some(("JOIN_SUFFIX(", changed.id));
    let orders = firsts.map(|it| ("JOIN_PREFIX(", *it)).chain(last);
    for order in [None].into_iter().chain(orders.map(Some)) {
        let shard = changed.shards.first().copied().unwrap_or(0);
        let target = Target::at(&changed.keyspace, shard);
        let trial = statement.without_fetches(|| trial(statement, (condition, order), target))?;
        // A table that this replica set lacks cannot be judged by its keys.
        if !trial.text.holes.is_empty() || statement.questions.is_safe(trial)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The statement on one shard of each table, with a condition that no row meets and that no optimizer foresees.
fn trial(
    statement: &Statement<'_>,
    (condition, order): (Span, Option<Hint>),
    target: Target,
) -> Result<Part, Refusal> {
    let mut splices = Splices::default();
    prefer_keys(statement, order, &mut splices);
    splices.insert(condition.start, "RAND() < 0 AND (");
    splices.insert(condition.end, ")");
    statement.reparse(&splices.apply(statement.sql).bytes, |harmless| {
        let mut all = stored(harmless)?;
        all.iter_mut().for_each(|it| it.shards.clear());
        in_place::part(harmless, target, &all)
    })
}

fn prefer_keys(statement: &Statement<'_>, order: Option<Hint>, splices: &mut Splices) {
    let Statement { tree, sql, .. } = statement;
    for block in &statement.names.blocks {
        let with = tree.child(block.node, |it| matches!(it, NodeKind::With { .. }));
        let start = with.map_or(tree.span(block.node).start, |it| tree.span(it).end);
        let Some(verb) = Lexer::new(&sql[start..], statement.options).next() else {
            continue;
        };
        let indexes = block.tables.iter().map(|it| ("INDEX(", *it));
        let order = order.filter(|it| block.tables.contains(&it.1));
        let mut hints = Vec::new();
        for (hint, table) in indexes.chain(order) {
            let name = quoted(&table_name(statement, table));
            // A `*/` in the name would end the hint.
            if !name.contains(&b'*') {
                hints.extend([hint.as_bytes(), &name, b") "].concat());
            }
        }
        if !hints.is_empty() {
            splices.insert(
                start + verb.span.end,
                [b" /*+ ", &hints[..], b"*/ "].concat(),
            );
        }
    }
}
