//! Keeps a union of shards from turning a stored date such as 1987-00-00 into 0000-00-00, as any temporary table does
//! under the default `sql_mode`. A query runs in a lenient mode if that makes no other difference, and otherwise fails at
//! such a date.

use vt_sql::{
    splice::filled,
    syntax::{NodeId, NodeKind, Operator, names::Block},
    value::Form,
};

use super::columns::ColumnResolver;
use super::needed_columns::needed;
use super::reduce::is_spread;
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::route::derived::TableColumn;
use crate::sharding::route::whole_groups::{is_grouped, own_nodes};
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::RoutedTable;

/// The functions whose result depends on `sql_mode` if they get a date with a zero in it.
const MAKE_DATES: &str = "ADDDATE ADDTIME CAST CONVERT CONVERT_TZ DATE DATE_ADD DATE_SUB EXTRACT FROM_DAYS GREATEST JSON_VALUE \
    LAST_DAY LEAST MOD STR_TO_DATE SUBDATE SUBTIME TIME TIMEDIFF TIMESTAMP TIMESTAMPADD TIMESTAMPDIFF";
/// Those that do so unless they get a date column.
const READ_DATES: &str = "DATE_FORMAT DAY DAYOFMONTH HOUR MICROSECOND MINUTE MONTH MONTHNAME QUARTER SECOND TIME_FORMAT YEAR";

/// Whether a literal may be a date with a zero month or day. The plan for it is another.
pub fn may_have_zero_part(literal: &[u8]) -> bool {
    literal.windows(3).any(|it| it == b"-00")
}

fn is_date(column: &Column) -> bool {
    matches!(column.form, Form::Date | Form::DateTime)
}

fn dates<'a>(statement: &Statement<'a>, table: &RoutedTable<'_>) -> Vec<&'a Column> {
    if !table.columns(statement).iter().any(is_date) {
        return Vec::new();
    }
    let columns = needed(statement, table)
        .into_iter()
        .flat_map(|it| it.columns);
    columns.filter(|it| is_date(it)).collect()
}

/// The optimizer hint for the lenient mode.
pub fn hint(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> Option<String> {
    let applies = is_spread(all)
        && all.iter().any(|it| !dates(statement, it).is_empty())
        && can_be_lenient(statement, all);
    applies.then(|| "SET_VAR(sql_mode = 'NO_ENGINE_SUBSTITUTION')".to_owned())
}

/// Gives each table with dates a condition that fails at such a date, unless the query gets the hint.
pub fn guard(statement: &Statement<'_>, all: &mut [RoutedTable<'_>]) {
    const FAILURE: &str =
        "a stored date that sql_mode forbids; take NO_ZERO_IN_DATE out of sql_mode";
    if !is_spread(all)
        || statement.catalog.is_inner_query()
        || all.iter().all(|it| dates(statement, it).is_empty())
        || can_be_lenient(statement, all)
    {
        return;
    }
    let resolver = ColumnResolver { statement, all };
    let guards = all.iter().map(|table| {
        let each = dates_at_risk(&resolver, table).into_iter().map(|column| {
            // UUID_TO_BIN raises an error that shows its argument.
            let form = format!(
                "(ISNULL(?) OR NOT ISNULL(DATE(?)) OR ? + 0 = 0 OR LENGTH(UUID_TO_BIN(CONCAT(?, _ascii' is {FAILURE}'))))"
            );
            filled(&form, &resolver.text_of(table.id, column))
        });
        Vec::from_iter(each)
    });
    for (guards, table) in Vec::from_iter(guards).into_iter().zip(all) {
        table.reduction.guards = guards;
    }
}

/// Of the dates in groups, only those that are returned as they are. Shards aggregate the others before any union, and a
/// condition on each row would keep them from finding MIN() and MAX() in an index.
fn dates_at_risk<'a>(
    resolver: &ColumnResolver<'_, 'a>,
    table: &RoutedTable<'_>,
) -> Vec<&'a Column> {
    let (statement, tree) = (resolver.statement, resolver.statement.tree);
    let block = statement.names.block(statement.names.table(table.id).block);
    let mut all = dates(statement, table);
    if has_groups(statement, block) || aggregates(statement, block) {
        let items = Vec::from_iter(
            tree.items(block.node, NodeKind::SelectList)
                .map(|it| value_of(tree, it)),
        );
        let has_star = items.iter().any(|it| tree.kind(*it) == NodeKind::Star);
        all.retain(|it| has_star || resolver.has_column(&items, table.id, &it.name));
    }
    all
}

fn has_groups(statement: &Statement<'_>, block: &Block) -> bool {
    let tree = statement.tree;
    let is_grouping = |it| matches!(it, NodeKind::GroupBy { .. } | NodeKind::Having);
    tree.is_distinct(block.node) == Some(true) || tree.child(block.node, is_grouping).is_some()
}

fn aggregates(statement: &Statement<'_>, block: &Block) -> bool {
    is_grouped(statement.tree, &own_nodes(statement.tree, block))
}

/// Whether a node has a column that is not inside an aggregate, which ONLY_FULL_GROUP_BY might refuse.
fn has_plain_column(statement: &Statement<'_>, node: NodeId) -> bool {
    let tree = statement.tree;
    match tree.kind(node) {
        NodeKind::Column | NodeKind::Star => true,
        NodeKind::Call { function, .. } if function.is_aggregate() => false,
        _ => tree
            .children(node)
            .any(|it| has_plain_column(statement, it)),
    }
}

/// Whether the type of a CAST or CONVERT is DATE, TIME, DATETIME or YEAR.
fn has_word_of_dates(text: &[u8]) -> bool {
    let is_it = |it: &[u8]| {
        [b"DATE", b"TIME", b"YEAR"]
            .iter()
            .any(|word| it.eq_ignore_ascii_case(*word))
    };
    text.windows(4).any(is_it)
}

fn can_be_lenient(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> bool {
    let Statement { tree, sql, .. } = statement;
    let first_end = |call| tree.children(call).nth(1).map(|it| tree.span(it).end);
    let call_depends_on_mode = |call| {
        let first = tree.children(call).nth(1).map(|it| tree.bare(it));
        let first = first.and_then(|it| TableColumn::of(statement, it)?.stored(statement, all));
        let type_name = first_end(call).map(|it| &sql[it..tree.span(call).end]);
        let makes_no_date = statement.calls(call, "CAST CONVERT")
            && type_name.is_some_and(|it| !has_word_of_dates(it));
        statement.calls(call, MAKE_DATES) && !makes_no_date
            || statement.calls(call, READ_DATES) && !first.is_some_and(is_date)
    };
    let depends_on_mode = |node| match tree.kind(node) {
        NodeKind::Operator(
            Operator::Subtract | Operator::Divide | Operator::DivideWhole | Operator::Modulo,
        ) => true,
        NodeKind::Call { .. } => call_depends_on_mode(node),
        NodeKind::Literal(_) => may_have_zero_part(statement.text(node)),
        // A SELECT takes one comment with hints, and the first SELECT of a WITH clause is not the query's own.
        kind => matches!(
            kind,
            NodeKind::Interval | NodeKind::Hints | NodeKind::With { .. } | NodeKind::SystemVariable
        ),
    };
    let is_checked_by_mode = |block: &Block| {
        let list = tree.child(block.node, |it| it == NodeKind::SelectList);
        has_groups(statement, block)
            || aggregates(statement, block)
                && list.is_some_and(|it| has_plain_column(statement, it))
    };
    !statement.catalog.is_inner_query()
        && !statement.modes.pads_chars
        && !statement.modes.has_own_dates
        && !statement.options.no_backslash_escapes
        && !statement.names.blocks.iter().any(is_checked_by_mode)
        && !tree.descendants(tree.root()).any(depends_on_mode)
}
