//! Keeps a union of shards from turning a stored date such as 1987-00-00 into 0000-00-00, as any temporary table does
//! under the default `sql_mode`. A query runs in a lenient mode if that makes no other difference, and otherwise fails at
//! such a date.

use std::collections::BTreeSet;

use vt_sql::{
    splice::filled,
    syntax::{Function, NodeId, NodeKind, Operator, names::Block},
    value::Form,
};

use super::columns::ColumnResolver;
use super::needed_columns::needed;
use super::reduce::is_spread;
use super::repeated_hour::sorted_in_unions;
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::route::derived::TableColumn;
use crate::sharding::route::whole_groups::{is_grouped, is_same, key_of, own_nodes, own_order};
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::RoutedTable;
use crate::sharding::table::reduction::Guards;

/// The functions whose result depends on `sql_mode` if they get a date with a zero in it.
const MAKE_DATES: &str = "ADDDATE ADDTIME CAST CONVERT CONVERT_TZ DATE DATE_ADD DATE_SUB EXTRACT FROM_DAYS GREATEST JSON_VALUE \
    LAST_DAY LEAST MOD STR_TO_DATE SUBDATE SUBTIME TIME TIMEDIFF TIMESTAMP TIMESTAMPADD TIMESTAMPDIFF";
/// Those that do so unless they get a date column.
const READ_DATES: &str = "DATE_FORMAT DAY DAYOFMONTH HOUR MICROSECOND MINUTE MONTH MONTHNAME QUARTER SECOND TIME_FORMAT YEAR";
/// Those that may return such a date as it is.
const PASS_DATES: &str = "ANY_VALUE COALESCE GREATEST IF IFNULL LEAST NULLIF";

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
pub fn hint<'a>(statement: &Statement<'a>, all: &[RoutedTable<'a>]) -> Option<String> {
    let applies = is_spread(all)
        && all.iter().any(|it| !dates(statement, it).is_empty())
        && can_be_lenient(statement, all);
    applies.then(|| "SET_VAR(sql_mode = 'NO_ENGINE_SUBSTITUTION')".to_owned())
}

/// Gives each table with dates the conditions that fail at such a date, unless the query gets the hint.
pub fn guard<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) {
    if !is_spread(all)
        || statement.catalog.is_inner_query()
        || all.iter().all(|it| dates(statement, it).is_empty())
        || can_be_lenient(statement, all)
    {
        return;
    }
    let resolver = ColumnResolver { statement, all };
    let guards = Vec::from_iter(all.iter().map(|it| guards_of(&resolver, it)));
    for (guards, table) in guards.into_iter().zip(all) {
        table.reduction.guards = guards;
    }
}

fn condition(value: &[u8]) -> Vec<u8> {
    const FAILURE: &str =
        "a stored date that sql_mode forbids; take NO_ZERO_IN_DATE out of sql_mode";
    // UUID_TO_BIN raises an error that shows its argument.
    let form = format!(
        "(ISNULL(?) OR ? + 0 = 0 OR NOT ISNULL(DATE(?)) OR LENGTH(UUID_TO_BIN(CONCAT(?, _ascii' is {FAILURE}'))))"
    );
    filled(&form, value)
}

fn guards_of(resolver: &ColumnResolver<'_, '_>, table: &RoutedTable<'_>) -> Guards {
    let (statement, tree) = (resolver.statement, resolver.statement.tree);
    let block = statement.names.block(statement.names.table(table.id).block);
    let dates = dates(statement, table);
    let of_column = |it: &&Column| condition(&resolver.text_of(table.id, it));
    let rows = Vec::from_iter(dates.iter().map(of_column));
    let mut sent = SentValues::of(statement, block);
    let has_star = |it| tree.kind(it) == NodeKind::Star;
    if !has_groups(statement, block) && !aggregates(statement, block)
        || tree.items(block.node, NodeKind::SelectList).any(has_star)
    {
        return Guards {
            grouped_rows: rows.clone(),
            rows,
            groups: Vec::new(),
        };
    }
    let is_sent = |it: &&Column| resolver.has_column(&sent.columns, table.id, &it.name);
    let is_of_date = |call: &NodeId| {
        let arguments = Vec::from_iter(tree.children(*call).skip(1));
        let mut dates = dates.iter();
        dates.any(|it| resolver.has_column(&arguments, table.id, &it.name))
    };
    sent.extremes.retain(is_of_date);
    let of_call = |call: &NodeId| {
        let (name, column) = (tree.children(*call).next()?, tree.children(*call).nth(1)?);
        let column = resolver.text_of(table.id, resolver.stored(column)?.1);
        Some(condition(
            &[statement.text(name), b"(", &column, b")"].concat(),
        ))
    };
    Guards {
        rows,
        grouped_rows: Vec::from_iter(dates.iter().filter(|it| is_sent(it)).map(of_column)),
        groups: Vec::from_iter(BTreeSet::from_iter(
            sent.extremes.iter().filter_map(of_call),
        )),
    }
}

/// What shards that group their own rows send with the value of a column, and not only computed from it.
#[derive(Default)]
struct SentValues {
    columns: Vec<NodeId>,
    /// MIN() and MAX() of a column. A condition on each row would keep the shards from finding those in an index.
    extremes: Vec<NodeId>,
}

impl SentValues {
    fn of(statement: &Statement<'_>, block: &Block) -> Self {
        let (tree, mut sent) = (statement.tree, Self::default());
        let groups = tree.child(block.node, |it| matches!(it, NodeKind::GroupBy { .. }));
        let keys = groups.into_iter().flat_map(|it| tree.children(it));
        let mut keys = Vec::from_iter(keys.map(|it| key_of(statement, block, it)));
        if tree.is_distinct(block.node) == Some(true) && !aggregates(statement, block) {
            let items = tree.items(block.node, NodeKind::SelectList);
            keys.extend(items.map(|it| value_of(tree, it)));
        }
        let is_result = |it| {
            matches!(
                it,
                NodeKind::SelectList | NodeKind::Having | NodeKind::Windows
            )
        };
        let clauses = tree
            .children(block.node)
            .filter(|it| is_result(tree.kind(*it)));
        let mut open = Vec::from_iter(clauses.chain(own_order(tree, block)));
        while let Some(node) = open.pop() {
            let arguments = || tree.children(node).skip(1);
            match tree.kind(node) {
                _ if keys.iter().any(|it| is_same(statement, *it, node)) => {}
                NodeKind::Column if TableColumn::of(statement, node).is_some() => {
                    sent.columns.push(node)
                }
                // The arguments of a window function are computed after the union.
                NodeKind::Over => open.extend(tree.children(node).flat_map(|it| tree.children(it))),
                NodeKind::Call { function, distinct } if function.is_aggregate() => {
                    match function {
                        Function::Min | Function::Max
                            if arguments()
                                .all(|it| tree.kind(tree.bare(it)) == NodeKind::Column) =>
                        {
                            sent.extremes.push(node)
                        }
                        Function::Count | Function::Sum | Function::Avg if !distinct => {}
                        _ => arguments().for_each(|it| sent.add_passed(statement, it)),
                    }
                }
                _ => open.extend(tree.children(node)),
            }
        }
        keys.into_iter()
            .for_each(|it| sent.add_passed(statement, it));
        sent
    }

    /// Adds the columns whose value an expression may return.
    fn add_passed(&mut self, statement: &Statement<'_>, value: NodeId) {
        let (tree, mut open) = (statement.tree, vec![value]);
        while let Some(node) = open.pop() {
            match tree.kind(node) {
                NodeKind::Column => self.columns.push(node),
                NodeKind::Case | NodeKind::When | NodeKind::Else | NodeKind::Parentheses => {
                    open.extend(tree.children(node))
                }
                _ if statement.calls(node, PASS_DATES) => open.extend(tree.children(node)),
                _ => {}
            }
        }
    }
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

fn can_be_lenient<'a>(statement: &Statement<'a>, all: &[RoutedTable<'a>]) -> bool {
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
        && sorted_in_unions(statement, all).is_empty()
}
