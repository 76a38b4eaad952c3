//! Keeps a query from reading whole tables where its joins and subqueries cross shards. The tables are visited from the
//! smallest on. A probe reads the join keys of each, and they become conditions on the tables that are joined to it.
//! Tables that share their sharding key need no probe: they are compared inside each shard.
//!
//! The client's statement stays as it is, and still decides which rows match. So an added condition may let too many
//! rows through, and a wrong estimate costs time but never rows.

mod alternatives;
mod edges;
mod first_rows;
mod keys;
mod probed_rows;
mod sizes;
mod subqueries;

use std::collections::BTreeSet;

use vt_sql::syntax::{NodeKind, names::TableId};

use self::edges::Edge;
use self::first_rows::FirstRows;
use self::keys::ProbedRows;
use self::sizes::{Size, Source};
use super::target::pushed_down;
use super::union_branches::limits_rows;
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::limits::KeyLimits;
use crate::sharding::refusal::Refusal;
use crate::sharding::route::joins::{follow_joins, sharding_key_of};
use crate::sharding::table::RoutedTable;

/// With at most this many rows, reading a whole table costs less than an extra query for join keys to filter it.
const FEW_ROWS: u64 = 200;
/// A table with at most this many rows is probed just to find out which shards they are in.
const ROWS_TO_LOCATE: u64 = 32;
/// A table whose known cost (roughly, in rows) is below this has its join keys read without an EXPLAIN first.
const CHEAP: u64 = 500;

/// Adds conditions to the tables, and narrows their shards. If it returns SQL, that must be planned instead.
pub fn reduce<'a>(
    statement: &Statement<'a>,
    all: &mut [RoutedTable<'a>],
) -> Result<Option<Vec<u8>>, Refusal> {
    if statement.names.tables.len() < 2 || !is_spread(all) || !may_reduce(statement, all) {
        return Ok(None);
    }
    let pushed = pushed_down(statement, all)?;
    let mut edges = edges::find(statement, all)?;
    let in_unit = |index: usize| all[index].is_copied || pushed.contains(&all[index].id);
    if (0..all.len()).all(in_unit)
        && edges
            .iter()
            .all(|it| it.is_in_shard || all[it.target.table].is_copied)
    {
        return Ok(None);
    }
    let absorbed = subqueries::absorb(statement, all, &edges, &pushed);
    edges.retain(|it| !absorbed.contains(&it.source.table) && !absorbed.contains(&it.target.table));
    alternatives::add_implied(statement, all);
    let (mut first_rows, mut sizes) = (Vec::new(), Vec::new());
    for (index, table) in all.iter().enumerate() {
        let is_read_whole = table.shards.len() > 1
            && !(pushed.contains(&table.id)
                || absorbed.contains(&index)
                || limits_rows(statement, table));
        let matters = is_read_whole || edges.iter().any(|it| it.source.table == index);
        let first = if matters {
            FirstRows::of(statement, all, table, statement.catalog.key_limits())?
        } else {
            None
        };
        if let Some(text) = first
            .as_ref()
            .and_then(|it| it.without_ties(statement, table))
        {
            return Ok(Some(text));
        }
        first_rows.push(first);
        sizes.push(if matters {
            sizes::known(statement, table)?
        } else {
            None
        });
    }
    let mut reduced = reduce_until_enough(statement, all, (&edges, &pushed), first_rows, &sizes)?;
    all.swap_with_slice(&mut reduced);
    for index in absorbed {
        all[index].shards.clear();
    }
    Ok(None)
}

/// Whether the tables span several shards or replica sets, so that no single server can run the statement as it is.
pub fn is_spread(all: &[RoutedTable<'_>]) -> bool {
    all.iter().any(|it| !it.is_copied && it.shards.len() > 1) || spans_sets(all)
}

fn spans_sets(all: &[RoutedTable<'_>]) -> bool {
    let tables = all.iter().filter(|it| !it.is_copied);
    let mut sets =
        tables.flat_map(|it| it.shards.iter().map(|shard| it.keyspace.shards[*shard].set));
    let first = sets.next();
    sets.any(|it| Some(it) != first)
}

/// Whether join keys may be passed between tables. Not with MATCH, which needs the real table; INTO, which returns no
/// rows to end the transaction with; or user variables, which stay on the first probe's connection.
pub fn may_reduce(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> bool {
    let tree = statement.tree;
    !tree
        .descendants(tree.root())
        .any(|node| match tree.kind(node) {
            NodeKind::Call { .. } | NodeKind::Opaque => {
                let start = statement.text(node).get(..5).unwrap_or_default();
                start.eq_ignore_ascii_case(b"MATCH")
            }
            NodeKind::UserVariable => spans_sets(all),
            kind => kind == NodeKind::Into,
        })
}

/// Adds join-key conditions to the tables. If a table's first rows give too few results, repeats with more rows.
fn reduce_until_enough<'a>(
    statement: &Statement<'a>,
    all: &[RoutedTable<'a>],
    (edges, pushed): (&[Edge<'a>], &BTreeSet<TableId>),
    mut first_rows: Vec<Option<FirstRows<'a>>>,
    sizes: &[Option<Size>],
) -> Result<Vec<RoutedTable<'a>>, Refusal> {
    let limits = statement.catalog.key_limits();
    loop {
        let mut reducer = Reducer {
            statement,
            all: all.to_vec(),
            edges,
            pushed,
            limits,
            first_rows: &first_rows,
            sizes: sizes.to_vec(),
            is_visited: vec![false; all.len()],
            is_probed: vec![false; all.len()],
            passed: Vec::new(),
            has_estimates: false,
            uncertain: None,
        };
        while let Some(next) = reducer.next()? {
            reducer.visit(next)?;
        }
        let Reducer {
            all: reduced,
            uncertain,
            ..
        } = reducer;
        let Some((first, index)) = uncertain.and_then(|it| Some((first_rows[it].take()?, it)))
        else {
            return Ok(reduced);
        };
        match statement.questions.rows_returned(first.rows_expected) {
            Some(returned) => first_rows[index] = first.with_more(returned, limits),
            None => return Ok(reduced),
        }
    }
}

/// One pass that sends join keys from table to table. Each per-table list is in the order of `all`.
struct Reducer<'s, 'a> {
    statement: &'s Statement<'a>,
    all: Vec<RoutedTable<'a>>,
    edges: &'s [Edge<'a>],
    /// The tables whose joins run in the shards.
    pushed: &'s BTreeSet<TableId>,
    limits: KeyLimits,
    first_rows: &'s [Option<FirstRows<'a>>],
    /// Each table's estimated size. `None` if it is not known without asking a server.
    sizes: Vec<Option<Size>>,
    is_visited: Vec<bool>,
    /// Whether each table's join keys have been read. After that, the table gets no further conditions.
    is_probed: Vec<bool>,
    /// Pairs of table indexes: a source, and a target that the source's keys have reduced.
    passed: Vec<(usize, usize)>,
    has_estimates: bool,
    /// The table that is limited to its first rows, which may turn out to be too few.
    uncertain: Option<usize>,
}

impl<'s, 'a> Reducer<'s, 'a> {
    /// The join edges from `source` to tables that can still get conditions, except tables that sent it their keys.
    fn open_edges(&self, source: usize) -> impl Iterator<Item = &'s Edge<'a>> {
        self.edges.iter().filter(move |it| {
            let target = it.target.table;
            it.source.table == source
                && !self.is_probed[target]
                && !self.passed.contains(&(target, source))
        })
    }

    /// The next table to read join keys from: the one where that is cheapest.
    fn next(&mut self) -> Result<Option<usize>, Refusal> {
        let is_source = |it: &usize| {
            !self.is_visited[*it]
                && (self.first_rows[*it].is_some()
                    || self.open_edges(*it).any(|it| self.may_gain(it)))
        };
        let sources: Vec<usize> = (0..self.all.len()).filter(is_source).collect();
        let cost = |index: usize| {
            let own = self.sizes[index].map(Size::cost);
            let is_rival =
                |it: &usize| *it != index && sizes::has_conditions(self.statement, &self.all[*it]);
            match &self.first_rows[index] {
                Some(first) if first.is_enough || !sources.iter().any(is_rival) => Some(0),
                Some(first) if self.has_estimates => {
                    Some(own.unwrap_or(u64::MAX).min(first.cost()))
                }
                _ => own,
            }
        };
        let best = sources
            .iter()
            .filter_map(|it| Some((cost(*it)?, *it)))
            .min();
        if sources.is_empty() || self.has_estimates || best.is_some_and(|it| it.0 < CHEAP) {
            return Ok(best.map(|it| it.1));
        }
        self.has_estimates = true;
        sizes::estimate(self.statement, &self.all, &self.is_visited, &mut self.sizes)?;
        self.next()
    }

    /// Whether filtering the edge's target table helps: it is read as a union of shards, or joined to further tables.
    fn may_gain(&self, edge: &Edge<'_>) -> bool {
        let (index, source) = (edge.target.table, edge.source.table);
        let target = &self.all[index];
        if target.is_copied && !self.all[source].is_copied || target.shards.is_empty() {
            return false;
        }
        // Do not pass on the keys of a large unfiltered parent table: they would exclude no row of its child table.
        let is_whole = !sizes::has_conditions(self.statement, &self.all[source])
            && self.first_rows[source].is_none();
        let is_large = self.sizes[source]
            .is_some_and(|it| it.matching > FEW_ROWS || self.all[source].is_copied);
        if is_whole && is_large && edge.source.is_unique && !edge.target.is_unique {
            return false;
        }
        let is_beside = edge.is_in_shard && !target.is_copied && target.shards.len() == 1;
        let is_costly = !target.is_copied && !is_beside;
        is_costly
            || !self.is_visited[index] && self.open_edges(index).any(|it| it.target.table != source)
    }

    /// How many keys are worth sending along an edge. Each is looked up in all the target's shards, unless it is their sharding key.
    fn keys_max(&self, edge: &Edge<'_>) -> u64 {
        let target = &self.all[edge.target.table];
        let lookups = if sharding_key_of(target, edge.target.column).is_some() {
            1
        } else {
            target.shards.len().max(1) as u64
        };
        let most = self.limits.keys_max as u64;
        match self.sizes[edge.target.table].filter(|it| {
            !self.limits.ignores_costs && (it.source != Source::Guess || it.total.is_some())
        }) {
            Some(size) if size.examined <= FEW_ROWS => 0,
            Some(size) if lookups == 1 => most.min(size.examined / 2),
            Some(size) => most.min(size.examined * 2 / lookups),
            None => most,
        }
    }

    fn visit(&mut self, index: usize) -> Result<(), Refusal> {
        self.is_visited[index] = true;
        let edges: Vec<&Edge<'a>> = self
            .open_edges(index)
            .filter(|it| self.may_gain(it))
            .collect();
        let found = self.probe(index, &edges)?;
        for edge in &edges {
            let keys_max = self.keys_max(edge).max(ROWS_TO_LOCATE) as usize;
            let target = &mut self.all[edge.target.table];
            let sent = found
                .as_ref()
                .and_then(|it| it.send(self.statement, edge, target, keys_max));
            let rows = match sent {
                Some(keys) => Some(keys as u64),
                None if edge.is_in_shard && self.join_in_shards(edge, &edges) => {
                    self.sizes[index].map(|it| it.matching)
                }
                None => continue,
            };
            let target = edge.target.table;
            self.passed.push((index, target));
            if let Some(rows) = rows {
                self.sizes[target] = sizes::after_join(
                    edge,
                    self.sizes[index],
                    self.sizes[target],
                    rows,
                    sent.is_some(),
                );
            }
        }
        if found.is_some() {
            self.is_probed[index] = true;
            follow_joins(self.statement, &mut self.all);
        }
        Ok(())
    }

    /// Reads the join keys that the edges need, if worth a round trip, and restricts the table to the rows found.
    fn probe(
        &mut self,
        index: usize,
        edges: &[&Edge<'a>],
    ) -> Result<Option<ProbedRows<'a>>, Refusal> {
        let (statement, table) = (self.statement, &self.all[index]);
        if table.is_copied && edges.iter().all(|it| it.is_in_shard) {
            return Ok(None);
        }
        let is_small = self.sizes[index]
            .is_some_and(|it| it.source == Source::UniqueKey && it.examined <= FEW_ROWS);
        if let Some(first) = self.first_rows[index]
            .as_ref()
            .filter(|it| it.is_enough || !is_small)
            && let Some((found, is_whole)) = first.probe(
                statement,
                table,
                [
                    source_columns(edges.iter().copied()),
                    self.further(table, first.count as u64),
                ],
            )?
        {
            self.uncertain = self
                .uncertain
                .or((!is_whole && !first.is_enough).then_some(index));
            found.restrict(statement, &mut self.all[index], &first.key);
            self.all[index].reduction.is_required |= !is_whole;
            return Ok(Some(found));
        }
        let rows = self.sizes[index].map_or(0, |it| it.matching);
        let is_tiny = rows <= ROWS_TO_LOCATE && table.shards.len() > 1 && !table.is_copied;
        let is_worth = |it: &&Edge<'a>| {
            let keys_max = self.keys_max(it);
            (is_tiny
                || !edges
                    .iter()
                    .any(|other| other.is_in_shard && other.target.table == it.target.table))
                && keys_max > 0
                && (rows <= keys_max * 2 || self.limits.ignores_costs)
        };
        let wanted: Vec<&Edge<'a>> = edges.iter().copied().filter(is_worth).collect();
        let Some(rows_max) = wanted.iter().map(|it| self.keys_max(it)).max() else {
            return Ok(None);
        };
        // With few rows, sending their keys is cheaper for the shards than a semi-join.
        let sent = if rows <= FEW_ROWS { edges } else { &wanted[..] };
        let mut columns = source_columns(sent.iter().copied());
        // Also read primary keys, to find these rows again cheaply. With many rows, read only the join keys, whose
        // repeats DISTINCT can then remove.
        let expects_repeats = rows > rows_max / 2 && rows > FEW_ROWS;
        let primary = keys::primary(statement, table)?.filter(|it| {
            !expects_repeats
                && (table.reduction.has_added()
                    || rows <= FEW_ROWS
                    || it.iter().all(|it| columns.contains(it)))
        });
        let primary = primary.unwrap_or_default();
        columns.retain(|it| !primary.contains(it));
        columns.extend(&primary);
        let is_distinct = primary.is_empty() && rows > FEW_ROWS;
        let further = if is_distinct {
            Vec::new()
        } else {
            self.further(table, rows)
        };
        let columns = [columns, further];
        let found = keys::probe(statement, table, columns, rows_max as usize, is_distinct)?;
        match &found {
            Some(found) => found.restrict(statement, &mut self.all[index], &primary),
            None => self.sizes[index] = None,
        }
        Ok(found)
    }

    /// The columns that a probe of about `rows` rows reads besides the keys.
    fn further(&self, table: &RoutedTable<'a>, rows: u64) -> Vec<&'a Column> {
        if self.pushed.contains(&table.id) {
            return Vec::new();
        }
        probed_rows::columns(self.statement, table, rows)
    }

    /// Filters the edge's target table by a subquery on its source table. Returns false if that would drop no row.
    fn join_in_shards(&mut self, edge: &Edge<'a>, edges: &[&Edge<'a>]) -> bool {
        let is_same = |it: &&Edge<'a>| it.target.table == edge.target.table;
        let same: Vec<&Edge<'a>> = edges.iter().copied().filter(is_same).collect();
        let source = &self.all[edge.source.table];
        let is_first = same
            .iter()
            .find(|it| it.is_in_shard)
            .is_some_and(|it| std::ptr::eq(*it, edge));
        if !is_first || !sizes::has_conditions(self.statement, source) {
            return false;
        }
        let conditions =
            subqueries::semi_join(self.statement, source, &self.all[edge.target.table], &same);
        let bytes: usize = conditions.iter().map(|it| it.1.len()).sum();
        if bytes > keys::SQL_BYTES_MAX {
            return false;
        }
        for (shard, condition) in conditions {
            self.all[edge.target.table]
                .reduction
                .add_joined(shard, condition);
        }
        true
    }
}

fn source_columns<'e, 'a: 'e>(edges: impl Iterator<Item = &'e Edge<'a>>) -> Vec<&'a Column> {
    let mut columns = Vec::new();
    for edge in edges {
        if !columns.contains(&edge.source.column) {
            columns.push(edge.source.column);
        }
    }
    columns
}
