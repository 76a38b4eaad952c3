//! Plans job queue reads: `SELECT .. LIMIT n FOR UPDATE SKIP LOCKED` over several shards. If each shard locked its own
//! first n rows, other workers would skip jobs that nobody has taken. So candidates are read without locks, then locked
//! by key until there are n, and the statement runs on those rows.
//!
//! Candidates are read at READ UNCOMMITTED. That shows the client's own changes. It shows those of other transactions
//! too, but their rows are locked and would be skipped anyway.

use std::collections::BTreeSet;

use vt_sql::{
    Span,
    splice::{Splices, quoted},
    syntax::{
        NodeId, NodeKind,
        names::{Block, can_run_in_parts},
    },
    value::is_null,
};

use super::pass::{PassOutcome::Unchanged, PassResult, rewritten};
use crate::sharding::catalog::column::ColumnKind;
use crate::sharding::context::Statement;
use crate::sharding::limits::ROWS_ASKED_MAX;
use crate::sharding::plan::Answer;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::refusal::Refusal;
use crate::sharding::select::union_branches::rows_needed;
use crate::sharding::sql::clauses::{
    add_condition, aggregates_rows, order_by, without_version_marks,
};
use crate::sharding::table::{self, RoutedTable, identity};

/// The most keys that one statement locks. With many more, MySQL scans the table and locks all of it.
const KEYS_MAX: usize = 1_000;
/// After this many attempts to lock queue rows, each attempt tries more than needed, to get past locked rows.
const EXACT_ROUNDS: usize = 16;
const ROUNDS_MAX: usize = 256;

/// The primary key and the sharding key of a row, as literals.
type Key<'a> = &'a [Vec<u8>];

/// Unwraps `/*! */` comments in a SKIP LOCKED query, because copying its clauses could cut one in half.
pub fn version_comments<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    rewritten(queue_of(statement, all)?.and_then(|_| without_version_marks(statement)))
}

/// Plans a SKIP LOCKED query over several shards. If that is not possible, each shard locks its own first rows.
pub fn run<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    let Some((table, shape)) = queue_of(statement, all)? else {
        return Ok(Unchanged);
    };
    let queue = Queue {
        statement,
        table,
        shape,
        identity: identity::columns(statement, table)?,
    };
    if !queue.has_plain_keys() {
        return Ok(Unchanged);
    }
    let locked = queue.claim()?;
    rewritten(locked.map(|it| queue.restricted_to(&it).apply(statement.sql).bytes))
}

/// The table and clauses of a SKIP LOCKED query. `None` unless it reads a job queue that spans several shards.
fn queue_of<'s, 'a>(
    statement: &Statement<'a>,
    all: &'s [RoutedTable<'a>],
) -> Result<Option<(&'s RoutedTable<'a>, Shape<'a>)>, Refusal> {
    let ([table], Some(shape)) = (all, Shape::of(statement)) else {
        return Ok(None);
    };
    let is_queue = table.shards.len() > 1
        && !table.is_copied
        && table::keys(statement, table)?.primary().is_some();
    Ok(is_queue.then_some((table, shape)))
}

/// The parts of a query that takes the first unlocked rows of one table.
struct Shape<'a> {
    block: &'a Block,
    lock: NodeId,
    /// The SQL from the first table to the end of WHERE.
    source: Span,
    /// The ORDER BY clause, with aliases and positions of the select list resolved.
    order: Vec<u8>,
    /// The number of rows to lock. It includes those of an OFFSET, as on a single server.
    count: usize,
}

impl<'a> Shape<'a> {
    fn of(statement: &Statement<'a>) -> Option<Self> {
        let Statement { tree, names, .. } = *statement;
        let of_query = |is_it: fn(NodeKind) -> bool| tree.child(tree.root(), is_it);
        let lock = of_query(|it| matches!(it, NodeKind::Lock { waits: false, .. }))?;
        let limit = of_query(|it| matches!(it, NodeKind::Limit { .. }))?;
        let count = usize::try_from(rows_needed(statement, limit)?).ok()?;
        let ([block], [_]) = (&names.blocks[..], &names.tables[..]) else {
            return None;
        };
        let is_plain = |node: NodeId| match tree.kind(node) {
            NodeKind::Select {
                distinct,
                calculates_rows,
            } => !distinct && !calculates_rows,
            NodeKind::Lock { .. } => node == lock,
            NodeKind::GroupBy { .. } | NodeKind::Having | NodeKind::Into | NodeKind::Subquery => {
                false
            }
            _ => true,
        };
        let is_queue = statement
            .text(lock)
            .to_ascii_uppercase()
            .ends_with(b"LOCKED")
            && (1..=KEYS_MAX).contains(&count)
            && statement.catalog.may_claim_rows()
            && tree.descendants(tree.root()).all(is_plain)
            && !aggregates_rows(statement, block)
            && can_run_in_parts(tree, statement.sql);
        if !is_queue {
            return None;
        }
        let from = tree.child(block.node, |it| it == NodeKind::From)?;
        let last = tree
            .child(block.node, |it| it == NodeKind::Where)
            .unwrap_or(from);
        Some(Shape {
            block,
            lock,
            source: Span::new(tree.span(from).start, tree.span(last).end),
            order: order_by(statement, block)?,
            count,
        })
    }
}

struct Queue<'s, 'a> {
    statement: &'s Statement<'a>,
    table: &'s RoutedTable<'a>,
    shape: Shape<'a>,
    identity: Vec<String>,
}

impl<'a> Queue<'_, 'a> {
    /// Whether the key columns have types whose values, written as literals, match exactly their own row.
    fn has_plain_keys(&self) -> bool {
        self.identity.iter().all(|name| {
            let column = self.table.column(self.statement, name.as_bytes());
            column.is_some_and(|it| {
                it.kind.is_string()
                    || matches!(
                        it.kind,
                        ColumnKind::Integer { .. }
                            | ColumnKind::Decimal
                            | ColumnKind::Date
                            | ColumnKind::DateTime
                    )
            })
        })
    }

    /// Locks the first rows that no other transaction has locked. `None` if they cannot be found by key.
    fn claim(&self) -> Result<Option<Vec<Key<'a>>>, Refusal> {
        let count = self.shape.count;
        let (mut tried, mut locked) = (BTreeSet::new(), Vec::new());
        // Reads extra candidates to allow for a few other workers, since a second read queries every shard again.
        let mut limit = 2 * count + 4;
        for round in 0..ROUNDS_MAX {
            let Some(candidates) = self.candidates(limit)? else {
                return Ok(None);
            };
            let size = batch_size(round, count - locked.len(), tried.len() - locked.len());
            let untried = candidates
                .iter()
                .map(Vec::as_slice)
                .filter(|it| tried.insert(*it));
            let batch: Vec<Key<'a>> = untried.take(size).collect();
            if batch.is_empty() && candidates.len() < limit {
                return Ok(Some(locked));
            } else if batch.is_empty() {
                limit *= 4;
                continue;
            }
            let found = self.lock(&batch)?;
            locked.extend(batch.into_iter().filter(|it| found.contains(it)));
            if locked.len() >= count {
                locked.truncate(count);
                return Ok(Some(locked));
            }
        }
        Ok(None)
    }

    /// The keys of the first rows that match, locked or not.
    fn candidates(&self, limit: usize) -> Result<Option<&'a [Vec<Vec<u8>>]>, Refusal> {
        if limit > ROWS_ASKED_MAX {
            return Ok(None);
        }
        let tail = [&self.shape.order[..], format!(" LIMIT {limit}").as_bytes()].concat();
        let query = self.query(&Splices::default(), &tail);
        Ok(match self.statement.questions.uncommitted(query)? {
            Answer::Rows(rows) if !rows.iter().flatten().any(|it| is_null(it)) => Some(rows),
            _ => None,
        })
    }

    /// Locks the given rows. Returns those that were not locked by others and still match.
    fn lock(&self, keys: &[Key<'_>]) -> Result<BTreeSet<Key<'a>>, Refusal> {
        let tail = [b" ", self.statement.text(self.shape.lock)].concat();
        let query = self.query(&self.restricted_to(keys), &tail);
        let rows = self.statement.questions.rows(query)?;
        Ok(rows.iter().map(Vec::as_slice).collect())
    }

    fn query(&self, splices: &Splices, tail: &[u8]) -> Query {
        let names: Vec<_> = self
            .identity
            .iter()
            .map(|it| quoted(it.as_bytes()))
            .collect();
        let source = splices.within(self.statement.sql, self.shape.source).bytes;
        let sql = [
            b"SELECT ",
            &names.join(&b", "[..])[..],
            b" FROM ",
            &source,
            tail,
        ]
        .concat();
        Query::new(
            sql,
            Item::all(self.table.columns(self.statement), &self.identity),
        )
    }

    /// Restricts the statement to these rows, by primary key. Via another index it would lock every row it scans.
    fn restricted_to(&self, keys: &[Key<'_>]) -> Splices {
        let Statement { tree, names, .. } = self.statement;
        let node = names.table(self.table.id).node;
        let mut splices = Splices::default();
        for hint in tree
            .children(node)
            .filter(|it| tree.kind(*it) == NodeKind::IndexHints)
        {
            splices.replace(tree.span(hint), Vec::new());
        }
        splices.insert(tree.span(node).end, " FORCE INDEX (PRIMARY)");
        let deciding = self.table.sharding_columns();
        let condition = match keys {
            [] => b"FALSE".to_vec(),
            keys => identity::of_rows(&self.identity, deciding, keys),
        };
        add_condition(tree, self.shape.block.node, &condition, &mut splices);
        splices
    }
}

/// How many rows to try to lock in this round. Late rounds try an eighth of the rows skipped so far, if that is more
/// than are missing, and so may lock too many.
fn batch_size(round: usize, missing: usize, skipped: usize) -> usize {
    if round < EXACT_ROUNDS {
        missing
    } else {
        missing.max(skipped / 8).min(KEYS_MAX)
    }
}
