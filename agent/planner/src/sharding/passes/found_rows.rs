//! Plans `SQL_CALC_FOUND_ROWS` as two queries: the page without that option, so that its LIMIT
//! reaches the shards, and a count, which the router keeps for `FOUND_ROWS()`.

use vt_sql::{
    Lexer,
    splice::Splices,
    syntax::{NodeId, NodeKind, names::Block},
    value::Form,
};

use super::pass::{PassOutcome::Unchanged, PassResult, nested};
use crate::sharding::context::Statement;
use crate::sharding::plan::Route;
use crate::sharding::plan::merged::{FoundRows, Merged};
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::refusal::Refusal;
use crate::sharding::select::columns::ColumnResolver;
use crate::sharding::select::listing::{
    combines_rows, has_version_comment, number, only_reads, outermost_block,
};
use crate::sharding::table::RoutedTable;

const OPTION: &str = "SQL_CALC_FOUND_ROWS";
/// The options that MySQL accepts only in an outermost SELECT.
const OUTERMOST_OPTIONS: [&str; 4] = [OPTION, "HIGH_PRIORITY", "SQL_BUFFER_RESULT", "SQL_NO_CACHE"];

/// Plans SQL_CALC_FOUND_ROWS as a page query and a count. If it cannot be split, one server does both.
pub fn run<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    let Some((page, count)) = queries(statement, all) else {
        return Ok(Unchanged);
    };
    statement.questions.snapshot()?;
    let query = Query::new(count, vec![Item::Stored("count".to_owned(), Form::Number)]);
    let rows = statement.questions.rows(query)?;
    let counts = rows.iter().map(|row| number(row.first()?));
    let count = counts.sum::<Option<u64>>().ok_or(Refusal::Confused)?;
    nested(statement, [page], move |mut routes| {
        let merged = match routes.pop() {
            Some(Route::One(part)) => Merged::in_turn(vec![part]),
            Some(Route::Appended(parts)) => Merged::in_turn(parts),
            Some(Route::Merged(merged)) => merged,
            _ => return Err(Refusal::Confused),
        };
        Ok(Route::Merged(Merged {
            found_rows: FoundRows::Counted(count),
            ..merged
        }))
    })
}

/// The SQL of the page query and of the count query.
fn queries<'a>(statement: &Statement<'a>, all: &[RoutedTable<'a>]) -> Option<(Vec<u8>, Vec<u8>)> {
    let Statement { tree, sql, .. } = statement;
    let block = outermost_block(statement)?;
    let NodeKind::Select {
        distinct,
        calculates_rows: true,
    } = tree.kind(block.node)
    else {
        return None;
    };
    if !all.iter().any(|it| !it.is_copied && it.shards.len() > 1)
        || statement.catalog.is_inner_query()
        || !statement.catalog.has_snapshot()
        || !only_reads(statement)
        || has_version_comment(statement)
    {
        return None;
    }
    let list = tree.child(block.node, |it| it == NodeKind::SelectList)?;
    let page = without_options(statement, block, list, &[OPTION]).apply(sql);
    let mut count = without_options(statement, block, list, &OUTERMOST_OPTIONS);
    let clauses = tree.children(block.query);
    for clause in
        clauses.filter(|it| matches!(tree.kind(*it), NodeKind::OrderBy | NodeKind::Limit { .. }))
    {
        count.replace(tree.span(clause), Vec::new());
    }
    let whole = tree.span(block.query);
    // Treat a subquery in the select list like an aggregate, because it may contain one that belongs to this block.
    let has_subquery = tree
        .descendants(list)
        .any(|it| tree.kind(it) == NodeKind::Subquery);
    if distinct || has_subquery || combines_rows(statement, block) {
        // The columns of a derived table need different names.
        let names: Vec<_> = (0..width(statement, all, block, list)?)
            .map(|it| format!("c{it}"))
            .collect();
        count.insert(whole.start, "SELECT COUNT(*) FROM (");
        count.insert(
            whole.end,
            format!("\n) AS `found rows` ({})", names.join(", ")),
        );
    } else {
        count.replace(tree.span(list), " COUNT(*) ");
    }
    Some((page.bytes, count.within(sql, whole).bytes))
}

/// Removes these options between SELECT and the select list.
fn without_options(
    statement: &Statement<'_>,
    block: &Block,
    list: NodeId,
    options: &[&str],
) -> Splices {
    let Statement { tree, sql, .. } = statement;
    let tokens = Lexer::new(sql, statement.options).map(|it| it.span);
    let mut splices = Splices::default();
    for span in tokens.take_while(|it| it.end <= tree.span(list).start) {
        let is_it = |option: &&str| option.as_bytes().eq_ignore_ascii_case(span.of(sql));
        if span.start > tree.span(block.node).start && options.iter().any(is_it) {
            splices.replace(span, Vec::new());
        }
    }
    splices
}

/// The number of columns of a select list. `None` if the columns of a `*` are unknown.
fn width<'a>(
    statement: &Statement<'a>,
    all: &[RoutedTable<'a>],
    block: &Block,
    list: NodeId,
) -> Option<usize> {
    let resolver = ColumnResolver { statement, all };
    let width = |item| match statement.tree.kind(item) {
        NodeKind::Star => {
            Some(resolver.columns_of(item, &block.tables)?.len()).filter(|it| *it > 0)
        }
        _ => Some(1),
    };
    statement.tree.children(list).map(width).sum()
}
