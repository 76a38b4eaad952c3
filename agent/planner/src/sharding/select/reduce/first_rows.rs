//! Optimizes pagination: if ORDER BY uses one table and there is a LIMIT, joins only that table's first rows.

use std::collections::BTreeMap;

use vt_sql::{
    IgnoreCase,
    splice::{Splices, quoted_name},
    syntax::{
        NodeId, NodeKind,
        names::{Block, ConditionPlace, has_volatile},
    },
};

use super::keys::{ProbedRows, Row, column_name, primary, question, shard_of};
use super::sizes::has_conditions;
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::limits::KeyLimits;
use crate::sharding::plan::merged::Merged;
use crate::sharding::refusal::Refusal;
use crate::sharding::select::columns::ColumnResolver;
use crate::sharding::select::listing::{has_version_comment, page};
use crate::sharding::select::merge_sort;
use crate::sharding::select::scan::order_index_hint;
use crate::sharding::select::short_page::rows_to_send;
use crate::sharding::sql::select_item::keep_names;
use crate::sharding::table::{RoutedTable, identity, keys};

/// The lowest cost assumed for reading a table's first rows. Those may not fill the page, so this minimum makes the
/// planner read tables with selective conditions first.
const COST_MIN: u64 = 500;

pub struct FirstRows<'a> {
    /// The table's primary key.
    pub key: Vec<&'a Column>,
    /// The ORDER BY columns, each with a flag for DESC.
    order: Vec<(&'a Column, bool)>,
    /// How many of the table's first rows are read.
    pub count: usize,
    /// Whether two rows of the table can be equal in all ORDER BY columns.
    has_ties: bool,
    /// Each row of the table gives at least one row of the result, so `count` rows are sure to fill the page.
    pub is_enough: bool,
    /// The number of rows in a full page.
    pub rows_expected: u64,
}

impl<'a> FirstRows<'a> {
    pub fn of(
        statement: &Statement<'a>,
        all: &[RoutedTable<'a>],
        table: &RoutedTable<'a>,
        limits: KeyLimits,
    ) -> Result<Option<Self>, Refusal> {
        let Statement {
            tree, names, sql, ..
        } = statement;
        let block = names.block(names.table(table.id).block);
        let is_whole = tree.children(block.query).any(|it| it == block.node);
        let limit = tree.child(block.query, |it| matches!(it, NodeKind::Limit { .. }));
        let page = limit
            .and_then(|it| page(statement, it))
            .map(|it| (it.end(), it.count));
        let (Some((needed, rows_expected)), Some(order)) =
            (page, order_of(statement, all, table, block))
        else {
            return Ok(None);
        };
        if !is_whole
            || table.is_copied
            || names.table(table.id).null_supplied
            || needed > limits.keys_max as u64
        {
            return Ok(None);
        }
        let Some(key) = primary(statement, table)? else {
            return Ok(None);
        };
        let is_sorted = |name: &String| {
            order
                .iter()
                .any(|it| it.0.name.eq_ignore_case(name) && !it.0.is_nullable)
        };
        let has_ties = !keys(statement, table)?
            .unique
            .iter()
            .any(|it| it.is_plain && it.columns.iter().all(is_sorted));
        let is_distinct = tree.is_distinct(block.node) == Some(true);
        let can_sort = |it: &&Column| it.is_visible && merge_sort::is_sorted_in_full(it);
        if has_ties && (is_distinct || !key.iter().all(can_sort) || has_version_comment(statement))
        {
            return Ok(None);
        }
        let is_enough = keeps_all_rows(statement, table, block);
        let may_run_again = !statement.catalog.is_inner_query()
            && block.query == tree.root()
            && !has_volatile(tree, sql);
        if !(is_enough || may_run_again) || !is_made_row_by_row(statement, all, table, block)? {
            return Ok(None);
        }
        let count = if is_enough || limits.ignores_costs {
            needed as usize
        } else {
            (needed as usize * 3 / 2 + 8).min(limits.keys_max)
        };
        Ok(Some(FirstRows {
            key,
            order,
            count,
            has_ties,
            is_enough,
            rows_expected,
        }))
    }

    /// Appends the table's primary key to ORDER BY; `None` if the order has no ties. With ties, each OFFSET would pick
    /// different first rows, and pages would overlap.
    pub fn without_ties(
        &self,
        statement: &Statement<'_>,
        table: &RoutedTable<'_>,
    ) -> Option<Vec<u8>> {
        let Statement { tree, names, .. } = statement;
        let query = names.block(names.table(table.id).block).query;
        // Sort the added key like the last ORDER BY column, so that an index, which ends with the key, still gives the
        // order.
        let direction: &[u8] = if self.order.last().is_some_and(|it| it.1) {
            b" DESC"
        } else {
            b""
        };
        let missing = self
            .key
            .iter()
            .filter(|it| self.order.iter().all(|sorted| sorted.0 != **it));
        let sorts: Vec<_> = missing
            .map(|it| [&column_name(statement, table, it)[..], direction].concat())
            .collect();
        if !self.has_ties || sorts.is_empty() {
            return None;
        }
        let (sorts, mut splices) = (sorts.join(&b", "[..]), Splices::default());
        match tree.child(query, |it| it == NodeKind::OrderBy) {
            Some(order) => splices.insert(tree.span(order).end, [b", ", &sorts[..], b" "].concat()),
            None => {
                let limit = tree.child(query, |it| matches!(it, NodeKind::Limit { .. }))?;
                splices.insert(
                    tree.span(limit).start,
                    [b" ORDER BY ", &sorts[..], b" "].concat(),
                );
            }
        }
        keep_names(tree, statement.sql, &mut splices);
        Some(splices.apply(statement.sql).bytes)
    }

    /// The cost of reading the first rows, in the units of [`super::sizes::Size::cost`].
    pub fn cost(&self) -> u64 {
        (self.count as u64 * 4).max(COST_MIN)
    }

    /// Raises the row count for a retry after too few rows were `returned`. `None`: join the whole table.
    pub fn with_more(self, returned: u64, limits: KeyLimits) -> Option<Self> {
        let factor = (2 * self.rows_expected / returned.max(1)).clamp(4, 16) as usize;
        let count = (self.count * factor).min(limits.keys_max);
        (count > self.count && returned < self.rows_expected).then_some(FirstRows { count, ..self })
    }

    /// Reads `columns` of the table's first rows, and whether those are all its rows. `None` if it cannot be exact.
    pub fn probe(
        &self,
        statement: &Statement<'a>,
        table: &RoutedTable<'a>,
        [mut columns, further]: [Vec<&'a Column>; 2],
    ) -> Result<Option<(ProbedRows<'a>, bool)>, Refusal> {
        columns.retain(|it| !self.key.contains(it));
        columns.extend(&self.key);
        let named = self
            .order
            .iter()
            .map(|(it, descends)| (*it, quoted_name(&it.name), *descends));
        let Some((sort_key, merged)) = merge_sort::sort_key(named) else {
            return Ok(None);
        };
        let sorts = self.order.iter().map(|(column, descends)| {
            quoted_name(&column.name) + if *descends { " DESC" } else { "" }
        });
        let order = format!(" ORDER BY {}", sorts.collect::<Vec<_>>().join(", "));
        let share = rows_to_send(self.count as u64, table.shards.len()) as usize;
        for per_shard in [share, self.count] {
            let limit = format!("{order} LIMIT {per_shard}");
            let reads_in_order = !has_conditions(statement, table);
            let hint = reads_in_order
                .then(|| order_index_hint(statement, table.id, per_shard as u64))
                .flatten()
                .unwrap_or_default();
            let probe = question(
                statement,
                table,
                [&columns, &further],
                (&hint, &sort_key),
                (limit.as_bytes(), None),
            );
            let Some(rows) = statement.questions.probe(probe)? else {
                return Ok(None);
            };
            if let Some((rows, is_whole)) = first_of(rows, &merged, per_shard, self.count) {
                return Ok(Some((
                    ProbedRows {
                        columns,
                        further,
                        rows,
                    },
                    is_whole,
                )));
            }
        }
        Ok(None)
    }
}

/// The first `count` rows of a table, from up to `per_shard` first rows of each shard, and whether there are no others. None: a shard
/// may have more rows that come before some of these.
fn first_of<'r>(
    rows: &'r [Row],
    order: &Merged,
    per_shard: usize,
    count: usize,
) -> Option<(Vec<&'r Row>, bool)> {
    let mut sorted: Vec<&Row> = rows.iter().collect();
    sorted.sort_by(|one, other| order.compare(&one[1], &other[1]));
    let mut seen: BTreeMap<usize, usize> = BTreeMap::new();
    let last_known = sorted.iter().find(|row| {
        let seen = seen.entry(shard_of(row)).or_default();
        *seen += 1;
        *seen == per_shard
    });
    let is_whole = last_known.is_none() && sorted.len() <= count;
    if let Some(last) = last_known
        && order.compare(&sorted.get(count - 1)?[1], &last[1]).is_gt()
    {
        return None;
    }
    sorted.truncate(count);
    Some((sorted, is_whole))
}

/// The ORDER BY columns, with a flag for DESC. `None` if the block sorts by anything but this table's columns.
fn order_of<'a>(
    statement: &Statement<'a>,
    all: &[RoutedTable<'a>],
    table: &RoutedTable<'_>,
    block: &Block,
) -> Option<Vec<(&'a Column, bool)>> {
    let tree = statement.tree;
    let sorts = tree.items(block.query, NodeKind::OrderBy).map(|sort| {
        let (owner, column) =
            ColumnResolver { statement, all }.sorted(tree.children(sort).next()?, block)?;
        let descends = tree.kind(sort) == NodeKind::Sort { descending: true };
        (owner == table.id && merge_sort::is_sorted_in_full(column)).then_some((column, descends))
    });
    sorts.collect()
}

/// Whether only the table's own conditions can drop one of its rows.
fn keeps_all_rows(statement: &Statement<'_>, table: &RoutedTable<'_>, block: &Block) -> bool {
    let Statement { tree, names, .. } = statement;
    let is_own = |node: NodeId| {
        let mut filters = statement.index.filters_of(table.id);
        filters.any(|it| it.condition == node && it.is_repeatable)
            || table.reduction.subqueries.contains(&node)
    };
    tree.is_distinct(block.node) == Some(false)
        && tree
            .child(block.node, |it| it == NodeKind::Having)
            .is_none()
        && block
            .tables
            .iter()
            .all(|it| *it == table.id || names.table(*it).null_supplied)
        && block
            .conditions
            .iter()
            .all(|it| it.place != ConditionPlace::Where || is_own(it.node))
}

/// Whether each result row of the block comes from one row of the table, and depends on no other of its rows.
fn is_made_row_by_row<'a>(
    statement: &Statement<'a>,
    all: &[RoutedTable<'a>],
    table: &RoutedTable<'_>,
    block: &Block,
) -> Result<bool, Refusal> {
    let Statement { tree, names, .. } = statement;
    let spans_rows = |it| matches!(tree.kind(it), NodeKind::Over | NodeKind::UserVariable);
    if !matches!(
        tree.kind(block.node),
        NodeKind::Select {
            calculates_rows: false,
            ..
        }
    ) || tree.descendants(block.query).any(spans_rows)
    {
        return Ok(false);
    }
    if let Some(group) = tree.child(block.node, |it| matches!(it, NodeKind::GroupBy { .. })) {
        let keys = tree
            .children(group)
            .filter_map(|it| ColumnResolver { statement, all }.stored(it));
        let keys: Vec<_> = keys.filter(|it| it.0 == table.id).collect();
        let is_grouped = |name: &String| keys.iter().any(|it| it.1.name.eq_ignore_case(name));
        let has_totals = tree.kind(group) == NodeKind::GroupBy { rollup: true };
        return Ok(!has_totals && identity::columns(statement, table)?.iter().all(is_grouped));
    }
    let is_in_subquery = |call: NodeId| {
        let mut subqueries = tree
            .descendants(block.query)
            .filter(|it| tree.kind(*it) == NodeKind::Subquery);
        let mut columns = tree.descendants(call).filter_map(|it| names.column(it));
        subqueries.any(|it| tree.span(it).contains(tree.span(call)))
            && !columns.any(|it| names.is_correlated(it))
    };
    let is_aggregate = |it: &NodeId| matches!(tree.kind(*it), NodeKind::Call { function, .. } if function.is_aggregate());
    Ok(tree
        .descendants(block.query)
        .filter(is_aggregate)
        .all(is_in_subquery))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_the_first_rows_gives_no_result_if_a_shard_may_have_unread_earlier_rows() {
        let column = Column::of_type("id", "int", "int");
        let (_, order) = merge_sort::sort_key([(&column, String::new(), false)]).unwrap();
        let first = |rows: &[(u8, u8)], per_shard, count| {
            let row =
                |(shard, id): &(u8, u8)| vec![shard.to_string().into(), format!("|{id}").into()];
            let rows: Vec<Row> = rows.iter().map(row).collect();
            let (rows, is_whole) = first_of(&rows, &order, per_shard, count)?;
            let ids: Vec<u8> = rows.iter().flat_map(|it| it[1].clone()).collect();
            Some((String::from_utf8(ids).unwrap(), is_whole))
        };
        let rows = [(0, 1), (0, 3), (1, 2), (1, 10)];
        assert_eq!(first(&rows, 2, 3), Some(("|1|2|3".to_owned(), false)));
        assert_eq!(first(&rows, 2, 4), None);
        assert_eq!(first(&rows, 3, 4), Some(("|1|2|3|10".to_owned(), true)));
        assert_eq!(first(&rows, 3, 2), Some(("|1|2".to_owned(), false)));
        assert_eq!(first(&[], 3, 2), Some((String::new(), true)));
    }
}
