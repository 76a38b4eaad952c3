//! A listing is a query without groups that reads one table, or tables joined on their sharding keys. Its result is the
//! rows of all shards together.

use vt_sql::syntax::{
    NodeId, NodeKind,
    names::{Block, has_volatile, is_repeatable_with_subqueries},
};

use crate::sharding::context::Statement;
use crate::sharding::plan::merged::Page;
use crate::sharding::route::unit::Unit;
use crate::sharding::sql::clauses::aggregates_rows;
use crate::sharding::table::RoutedTable;

pub struct Listing<'s, 'a> {
    pub statement: &'s Statement<'a>,
    pub all: &'s [RoutedTable<'a>],
    pub block: &'s Block,
    /// The table whose shards the result rows come from.
    pub anchor: &'s RoutedTable<'a>,
    pub list: NodeId,
    pub order: Option<NodeId>,
    /// The LIMIT clause and its numbers.
    pub limit: Option<(NodeId, Page)>,
}

impl<'s, 'a> Listing<'s, 'a> {
    /// Analyses a query that each shard can answer row by row. `None` if it groups, locks, or varies by server.
    pub fn of(statement: &'s Statement<'a>, all: &'s [RoutedTable<'a>]) -> Option<Self> {
        let Statement { tree, sql, .. } = statement;
        let block = outermost_block(statement)?;
        let plain = NodeKind::Select {
            distinct: false,
            calculates_rows: false,
        };
        if tree.kind(block.node) != plain
            || combines_rows(statement, block)
            || !only_reads(statement)
        {
            return None;
        }
        let list = tree.child(block.node, |it| it == NodeKind::SelectList)?;
        let order = tree.child(block.query, |it| it == NodeKind::OrderBy);
        let limit = match tree.child(block.query, |it| matches!(it, NodeKind::Limit { .. })) {
            Some(node) => Some((node, page(statement, node)?)),
            None => None,
        };
        // Leave a LIMIT query that selects NOW() or the like to one server, so that all rows get the same value. The
        // LIMIT keeps the rows to transfer few.
        if limit.is_some() && !is_repeatable_with_subqueries(tree, sql, list) {
            return None;
        }
        let unit = Unit::of(statement, all, block, order)?;
        (unit.tables.len() == all.len()).then_some(Listing {
            statement,
            all,
            block,
            anchor: unit.anchor,
            list,
            order,
            limit,
        })
    }
}

/// The statement's top-level SELECT. `None` if the statement is a UNION, or is in parentheses.
pub fn outermost_block<'a>(statement: &Statement<'a>) -> Option<&'a Block> {
    let tree = statement.tree;
    let select = tree.child(tree.root(), |it| matches!(it, NodeKind::Select { .. }))?;
    statement.index.block_of(select)
}

/// Whether the block has groups, aggregates, HAVING or window functions of its own.
pub fn combines_rows(statement: &Statement<'_>, block: &Block) -> bool {
    let tree = statement.tree;
    let is_grouping = |it| {
        matches!(
            it,
            NodeKind::GroupBy { .. } | NodeKind::Having | NodeKind::Windows
        )
    };
    tree.child(block.node, is_grouping).is_some() || aggregates_rows(statement, block)
}

/// Whether the statement has no side effects and, apart from the clock, depends only on its tables.
/// It may then run in pieces, on several servers or more than once.
pub fn only_reads(statement: &Statement<'_>) -> bool {
    let Statement { tree, sql, .. } = statement;
    let needs_one_server = |node| {
        matches!(
            tree.kind(node),
            NodeKind::Lock { .. }
                | NodeKind::Into
                | NodeKind::SystemVariable
                | NodeKind::Parameter
                | NodeKind::NextValues
        )
    };
    !tree.descendants(tree.root()).any(needs_one_server)
        && (is_repeatable_with_subqueries(tree, sql, tree.root()) || !has_volatile(tree, sql))
}

/// Whether a clause that is cut out of the text might hold only one end of a `/*! ... */` comment.
pub fn has_version_comment(statement: &Statement<'_>) -> bool {
    statement.sql.windows(3).any(|it| it == b"/*!")
}

/// The offset and count of a LIMIT clause. `None` if they are not literals, or the count is 0.
pub fn page(statement: &Statement<'_>, limit: NodeId) -> Option<Page> {
    let tree = statement.tree;
    let numbers = tree.children(limit).map(|it| number(statement.text(it)));
    let numbers: Vec<u64> = numbers.collect::<Option<_>>()?;
    let (offset, count) = match (&numbers[..], tree.kind(limit)) {
        ([count], _) => (0, *count),
        ([offset, count], NodeKind::Limit { offset_first: true }) | ([count, offset], _) => {
            (*offset, *count)
        }
        _ => return None,
    };
    (count > 0).then_some(Page { offset, count })
}

/// The value of an integer literal.
pub fn number(literal: &[u8]) -> Option<u64> {
    std::str::from_utf8(literal).ok()?.parse().ok()
}
