//! Pushes joins on sharding keys down: each shard joins and groups its own rows, and the answering server combines the
//! results. Only those are transferred, and the joins use the indexes of the real tables. The shards send either
//! finished rows (`finished`), or columns and partial aggregates (`split`).
//!
//! This applies only where it cannot change the result. Otherwise the answering server reads each table by itself.

mod average;
mod branch;
mod finished;
mod quotients;
mod ranks;
mod shape;
mod source;
mod split;
mod subquery;
mod tail;
mod timestamps;
mod types;

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use vt_sql::{
    splice::Splices,
    syntax::{
        Function, NodeId, NodeKind,
        names::{Block, Owner, TableId, is_repeatable_with_subqueries},
    },
};

use self::finished::Finished;
use self::shape::{Form, Shape, can_run_in_a_shard};
use super::columns::ColumnResolver;
use super::instants::Instant;
use super::listing::outermost_block;
use super::needed_columns::needed;
use super::scan::shards_by_set;
use super::text_search;
use super::union_branches::limits_rows;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::route::derived::select_of;
use crate::sharding::route::unit::{Unit, is_sharded_by};
use crate::sharding::route::whole_groups::{has_whole_groups, own_nodes, own_order};
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::{RoutedTable, unqualify};

/// A column that each shard sends.
struct Partial {
    text: Vec<u8>,
    /// Set if the column is a subquery, whose table names must be rewritten for each shard.
    subquery: Option<NodeId>,
    /// The column's type. `None` if only MySQL knows it.
    column: Option<Column>,
    /// Whether the expression gives the same value on every server.
    is_repeatable: bool,
    /// Whether the shards group by this column.
    is_key: bool,
    /// The aggregate function that combines the values of several shards.
    combiner: Option<&'static str>,
}

/// A query block that runs in the shards.
struct Pushdown<'s, 'a> {
    statement: &'s Statement<'a>,
    all: &'s [RoutedTable<'a>],
    block: &'s Block,
    shape: Shape,
    /// Whether grouping is left to the answering server, since an aggregate like GROUP_CONCAT has no partial results.
    groups_afterwards: bool,
    unit: Unit<'s, 'a>,
    named: ColumnResolver<'s, 'a>,
    instants: Vec<Instant<'a>>,
    /// The edits for all shards: remove keyspace qualifiers, which name no real schema, and preserve YEAR() results.
    unqualified: &'s Splices,
    /// The client's GROUP BY expressions, each with the index of its column among those that the shards send.
    keys: Vec<(NodeId, usize)>,
    /// Set if the shards send final result rows, and not the inputs for computing them.
    finished: Option<Finished>,
    /// For a short page: each shard's LIMIT, and the index of the column that has the shard's number.
    short_page: Option<(u64, usize)>,
    partials: RefCell<Vec<Partial>>,
    splices: RefCell<Splices>,
}

/// Replaces the tables of each block that can be pushed down by the shards' results. Returns the replaced tables.
pub fn push_down(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    set: usize,
    splices: &mut Splices,
) -> BTreeSet<TableId> {
    let tree = statement.tree;
    let mut done = BTreeSet::new();
    if tree.kind(tree.root()) != NodeKind::Query || !all.iter().any(|it| needs_union(it, set)) {
        return done;
    }
    let uses_score = |it| text_search::scores(statement, it) != Ok(Vec::new());
    if !statement.index.peculiarities().defaults.is_empty() || all.iter().any(uses_score) {
        return done;
    }
    let unqualified = unqualified(statement, all);
    for block in outermost_first(statement) {
        // Skip a subquery that already runs in the shards as part of an enclosing query block.
        let is_done = |it: &TableId| done.contains(it);
        if block.tables.iter().any(is_done) {
            continue;
        }
        let Some(mut pushdown) = Pushdown::of(statement, all, block, &unqualified) else {
            continue;
        };
        let tables: Vec<TableId> = pushdown.unit.tables.iter().map(|it| it.id).collect();
        if tables.iter().any(is_done) || !pushdown.is_worthwhile(set) {
            continue;
        }
        if let Some(made) = pushdown.plan(set) {
            splices.extend(made);
            done.extend(tables);
        }
    }
    done
}

/// Pushes a whole listing down to the shards of one replica set, each of which sends at most `rows` rows. The shard's
/// number is appended to the last column, which is the sort key.
pub fn push_short_page(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    set: usize,
    rows: u64,
) -> Option<Splices> {
    let unqualified = unqualified(statement, all);
    let mut pushdown = Pushdown::of(statement, all, outermost_block(statement)?, &unqualified)?;
    (pushdown.unit.tables.len() == all.len()).then_some(())?;
    pushdown.split()?;
    let key = pushdown.value(*pushdown.list().last()?);
    pushdown.short_page = Some((rows, pushdown.partial(key, Vec::new(), None)));
    pushdown.first_rows_of_shard()?;
    let mut splices = pushdown.splices.take();
    let (span, column) = (statement.tree.span(key), pushdown.short_page?.1);
    splices.insert(span.start, "CONCAT(");
    splices.insert(span.end, [b", ", &name_of(column)[..], b")"].concat());
    splices.extend(pushdown.source(set)?);
    Some(splices)
}

fn unqualified(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> Splices {
    let mut splices = Splices::default();
    unqualify(statement, all, &mut splices);
    types::keep_years(statement, &mut splices);
    splices
}

/// Whether the answering server needs a union or a fetch, because the table is not in a single schema on it.
fn needs_union(table: &RoutedTable<'_>, set: usize) -> bool {
    match table.shards[..] {
        _ if table.is_copied => false,
        [] => false,
        // Require `is_narrowed` to exclude plans for PREPARE, which use each table's first shard and cannot ask for
        // types.
        [only] => table.is_narrowed && table.keyspace.shards[only].set != set,
        _ => true,
    }
}

/// The query blocks, outermost first. A common table expression comes after the blocks that use it.
fn outermost_first<'a>(statement: &Statement<'a>) -> Vec<&'a Block> {
    let tree = statement.tree;
    let nodes = tree.descendants(tree.root());
    let definitions = nodes.filter(|it| tree.kind(*it) == NodeKind::CommonTable);
    let mut around = BTreeMap::<NodeId, Vec<_>>::new();
    for span in definitions.map(|it| tree.span(it)) {
        for block in statement.index.blocks_in(span) {
            around
                .entry(block.node)
                .or_default()
                .push(Reverse(span.start));
        }
    }
    let mut blocks: Vec<&Block> = statement.names.blocks.iter().collect();
    blocks.sort_by_key(|it| around.get(&it.node));
    blocks
}

impl<'s, 'a> Pushdown<'s, 'a> {
    fn of(
        statement: &'s Statement<'a>,
        all: &'s [RoutedTable<'a>],
        block: &'s Block,
        unqualified: &'s Splices,
    ) -> Option<Self> {
        let shape = Shape::of(statement, block)?;
        let unit = Unit::of(statement, all, block, shape.order)?;
        let mut definitions = unit.common_tables.iter();
        let derived = block
            .tables
            .iter()
            .filter_map(|it| select_of(statement, *it));
        let mut orders = derived.map(|it| own_order(statement.tree, it));
        // Do not push down a query without ORDER BY over a sorted derived table: MySQL would keep that table's order.
        let inherits_order =
            shape.order.is_none() && shape.form != Form::Groups && orders.any(|it| it.is_some());
        if inherits_order
            || types::would_change_in_union(statement, all, block)
            || !definitions.all(|it| can_run_in_a_shard(statement, it.1))
        {
            return None;
        }
        let own = own_nodes(statement.tree, block).into_iter();
        let mut functions = own.filter_map(|it| statement.tree.function(it));
        let named = ColumnResolver { statement, all };
        Some(Pushdown {
            statement,
            all,
            block,
            shape,
            groups_afterwards: functions
                .any(|it| matches!(it, Function::GroupConcat | Function::OtherAggregate)),
            unit,
            instants: Instant::all_of(&named, block),
            named,
            unqualified,
            keys: Vec::new(),
            finished: None,
            short_page: None,
            partials: RefCell::default(),
            splices: RefCell::default(),
        })
    }

    fn is_worthwhile(&self, set: usize) -> bool {
        let (shape, tables) = (&self.shape, &self.unit.tables);
        let gains = match (&tables[..], &self.block.tables[..]) {
            ([only], [own]) if only.id != *own || shape.form != Form::Rows => true,
            ([_], [_]) if shape.has_windows || shape.has_having => {
                self.has_whole_groups() || self.top_ranks().is_some()
            }
            // A plain union of one table's shards already applies its conditions, and most limits, in the shards.
            ([only], [_]) => {
                shape.limit.is_some()
                    && (!limits_rows(self.statement, only)
                        || (self.has_far_shards(set) || self.order_hint().is_some())
                            && !self.ships_dates(only, set))
            }
            _ => true,
        };
        let keeps_reduction = |it: &&RoutedTable<'_>| {
            let matters = it.reduction.is_required
                || it.id == self.unit.anchor.id && it.reduction.has_added();
            it.reduction.subqueries.is_empty()
                && (!matters || self.takes_conditions_of(it) && !it.shards.is_empty())
        };
        gains && tables.iter().any(|it| needs_union(it, set)) && tables.iter().all(keeps_reduction)
    }

    /// Whether the conditions that the planner has added to a table can go into the block's WHERE.
    fn takes_conditions_of(&self, table: &RoutedTable<'_>) -> bool {
        self.block.tables.contains(&table.id) && !self.statement.names.table(table.id).null_supplied
    }

    /// Whether dates come from other replica sets. A plain fetch refuses one that `sql_mode` forbids, but a union would
    /// zero it first.
    fn ships_dates(&self, table: &RoutedTable<'_>, set: usize) -> bool {
        shards_by_set(table).keys().any(|it| *it != set)
            && needed(self.statement, table)
                .is_ok_and(|it| it.columns.iter().any(|it| it.is_date()))
    }

    /// Whether more than one of the query block's shards is on a replica set other than `set`.
    fn has_far_shards(&self, set: usize) -> bool {
        let anchor = self.unit.anchor;
        let sets = anchor
            .shards
            .iter()
            .map(|it| anchor.keyspace.shards[*it].set);
        sets.filter(|it| *it != set).count() > 1
    }

    /// Tries both ways to divide the work between the shards and the answering server, the cheaper one first.
    fn plan(&mut self, set: usize) -> Option<Splices> {
        let shape = &self.shape;
        let finishing_sends_less = shape.form == Form::Groups
            || shape.has_windows
            || shape.is_distinct && shape.limit.is_some();
        [finishing_sends_less, !finishing_sends_less]
            .into_iter()
            .find_map(|finishes| {
                (self.keys, self.finished) = Default::default();
                (self.partials, self.splices) = Default::default();
                if finishes {
                    self.finish_in_shards()?
                } else {
                    self.split()?
                }
                let source = self.source(set)?;
                let mut splices = self.splices.take();
                splices.extend(source);
                Some(splices)
            })
    }

    fn is_sharded_by(&self, node: NodeId) -> bool {
        is_sharded_by(self.statement, self.all, self.block, node)
    }

    fn has_whole_groups(&self) -> bool {
        has_whole_groups(self.statement, self.block, |it| self.is_sharded_by(it))
    }

    /// The block's clause of this kind, if it has one.
    fn clause(&self, kind: NodeKind) -> Option<NodeId> {
        self.statement.tree.child(self.block.node, |it| it == kind)
    }

    /// The expressions of ORDER BY, and whether each is descending.
    fn sorts(&self) -> Vec<(NodeId, bool)> {
        let tree = self.statement.tree;
        let sorts = self
            .shape
            .order
            .into_iter()
            .flat_map(|it| tree.children(it));
        let sorts = sorts.filter_map(|sort| {
            let is_descending = tree.kind(sort) == NodeKind::Sort { descending: true };
            Some((tree.children(sort).next()?, is_descending))
        });
        sorts.collect()
    }

    fn list(&self) -> Vec<NodeId> {
        let tree = self.statement.tree;
        let list = tree.child(self.block.node, is_list);
        list.into_iter().flat_map(|it| tree.children(it)).collect()
    }

    fn value(&self, item: NodeId) -> NodeId {
        value_of(self.statement.tree, item)
    }

    fn text(&self, node: NodeId) -> Vec<u8> {
        let span = self.statement.tree.span(node);
        self.unqualified.within(self.statement.sql, span).bytes
    }

    fn arguments(&self, call: NodeId) -> Vec<NodeId> {
        let tree = self.statement.tree;
        let children = tree.children(call);
        children
            .filter(|it| tree.kind(*it) != NodeKind::Name)
            .collect()
    }

    fn owner(&self, node: NodeId) -> Option<Owner> {
        self.statement.names.column(node).map(|it| it.owner)
    }

    /// The select list index that a position in GROUP BY or ORDER BY refers to.
    fn place(&self, node: NodeId) -> Option<usize> {
        let text = self.statement.tree.span(node).of(self.statement.sql);
        let number: usize = std::str::from_utf8(text).ok()?.parse().ok()?;
        number.checked_sub(1)
    }

    fn replace(&self, node: NodeId, with: Vec<u8>) {
        let span = self.statement.tree.span(node);
        self.splices.borrow_mut().replace(span, with);
    }

    /// Adds a column computed from `node` to those that the shards send, unless it is there already. Returns its index.
    fn partial(&self, node: NodeId, text: Vec<u8>, column: Option<Column>) -> usize {
        let Statement { tree, sql, .. } = self.statement;
        let mut partials = self.partials.borrow_mut();
        // MySQL gives two copies of a derived table's BIT column the same name if it sorts by them.
        let bare = |it: &[u8]| Vec::from_iter(it.iter().copied().filter(|it| *it != b'`'));
        let is_bit = column.as_ref().is_some_and(|it| it.kind == ColumnKind::Bit);
        let is_same = |it: &Partial| it.text == text || is_bit && bare(&it.text) == bare(&text);
        if let Some(known) = partials.iter().position(is_same) {
            return known;
        }
        partials.push(Partial {
            text,
            subquery: matches!(tree.kind(node), NodeKind::Subquery | NodeKind::Exists)
                .then_some(node),
            column,
            is_repeatable: is_repeatable_with_subqueries(tree, sql, node),
            is_key: false,
            combiner: None,
        });
        partials.len() - 1
    }
}

fn is_list(kind: NodeKind) -> bool {
    kind == NodeKind::SelectList
}

fn is_group_by(kind: NodeKind) -> bool {
    matches!(kind, NodeKind::GroupBy { .. })
}

fn name_of(partial: usize) -> Vec<u8> {
    format!("`p{partial}`").into_bytes()
}

/// ` ORDER BY .. LIMIT ..` for these expressions, each of which may be descending.
fn order_and_limit(keys: Vec<(Vec<u8>, bool)>, limit: u64) -> Vec<u8> {
    let mut text = Vec::new();
    for (key, is_descending) in keys {
        text.extend_from_slice(if text.is_empty() {
            b" ORDER BY "
        } else {
            b", "
        });
        text.extend(key);
        text.extend_from_slice(if is_descending { b" DESC" } else { b"" });
    }
    text.extend(format!(" LIMIT {limit}").into_bytes());
    text
}

fn count() -> Column {
    Column::of_type("", "bigint", "bigint")
}
