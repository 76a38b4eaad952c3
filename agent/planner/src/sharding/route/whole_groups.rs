//! Decides whether each group and window partition of a query block is entirely in one shard, because its key contains
//! the sharding key.

use vt_sql::{
    IgnoreCase, Lexer, TokenKind,
    syntax::{
        Literal, NodeId, NodeKind, Tree,
        names::{Block, Owner},
    },
};

use crate::sharding::context::Statement;
use crate::sharding::sql::select_item::value_of;

/// Whether each row of the block, before DISTINCT and LIMIT, is made of rows of one shard. `is_key` recognizes the sharding key.
pub fn has_whole_groups(
    statement: &Statement<'_>,
    block: &Block,
    is_key: impl Fn(NodeId) -> bool,
) -> bool {
    let tree = statement.tree;
    let own = own_nodes(tree, block);
    // A window that refers to a named window inherits its partitions, and the named one is checked separately.
    let is_partitioned = |window: &NodeId| {
        tree.children(*window).any(|part| match tree.kind(part) {
            NodeKind::Name => true,
            NodeKind::PartitionBy => tree.children(part).any(|it| is_key(tree.bare(it))),
            _ => false,
        })
    };
    let mut windows = own.iter().filter(|it| tree.kind(**it) == NodeKind::Window);
    let keys = group_keys(statement, block).unwrap_or_default();
    windows.all(is_partitioned) && (!is_grouped(tree, &own) || keys.into_iter().any(&is_key))
}

/// The ORDER BY that sorts the rows of this block alone.
pub fn own_order(tree: &Tree, block: &Block) -> Option<NodeId> {
    let is_whole = tree.children(block.query).any(|it| it == block.node);
    tree.child(block.query, |it| is_whole && it == NodeKind::OrderBy)
}

/// The nodes of a block and of its ORDER BY, without what is inside subqueries.
pub fn own_nodes(tree: &Tree, block: &Block) -> Vec<NodeId> {
    let mut open: Vec<NodeId> = [block.node]
        .into_iter()
        .chain(own_order(tree, block))
        .collect();
    let mut found = Vec::new();
    while let Some(node) = open.pop() {
        found.push(node);
        if tree.kind(node) != NodeKind::Subquery {
            open.extend(tree.children(node));
        }
    }
    found
}

/// Whether a block with these [`own_nodes`] has GROUP BY, or an aggregate that is no window function.
pub fn is_grouped(tree: &Tree, own: &[NodeId]) -> bool {
    let overs = own.iter().filter(|it| tree.kind(**it) == NodeKind::Over);
    let windowed: Vec<NodeId> = overs.filter_map(|it| tree.children(*it).next()).collect();
    own.iter().any(|it| match tree.kind(*it) {
        NodeKind::Call { function, .. } => function.is_aggregate() && !windowed.contains(it),
        kind => matches!(kind, NodeKind::GroupBy { .. }),
    })
}

/// A block's GROUP BY expressions. `None` if it has no GROUP BY, has ROLLUP, or uses positions together with `*`.
pub fn group_keys(statement: &Statement<'_>, block: &Block) -> Option<Vec<NodeId>> {
    let tree = statement.tree;
    let group = tree.child(block.node, |it| it == NodeKind::GroupBy { rollup: false })?;
    let list = tree.child(block.node, |it| it == NodeKind::SelectList)?;
    let has_star = tree.child(list, |it| it == NodeKind::Star).is_some();
    let keys = tree.children(group).map(|it| {
        let is_position = tree.kind(tree.bare(it)) == NodeKind::Literal(Literal::Number);
        (!(is_position && has_star)).then(|| key_of(statement, block, it))
    });
    keys.collect()
}

/// Resolves a GROUP BY entry: an alias or position gives the select item's expression, and anything else is unchanged.
pub fn key_of(statement: &Statement<'_>, block: &Block, node: NodeId) -> NodeId {
    let Statement { tree, names, .. } = statement;
    let node = tree.bare(node);
    let numbered = || {
        let place: usize = std::str::from_utf8(statement.text(node))
            .ok()?
            .parse()
            .ok()?;
        tree.children(tree.child(block.node, |it| it == NodeKind::SelectList)?)
            .nth(place.checked_sub(1)?)
    };
    let item = match names.column(node).map(|it| it.owner) {
        Some(Owner::Item(item)) => Some(item),
        _ => numbered(),
    };
    item.map_or(node, |it| value_of(tree, it))
}

/// Whether two expressions are equivalent: the same column, or the same tokens with the same columns.
pub fn is_same(statement: &Statement<'_>, one: NodeId, other: NodeId) -> bool {
    let Statement {
        tree, names, sql, ..
    } = statement;
    let owner = |node: NodeId| names.column(node).map(|it| it.owner);
    let name = |node: NodeId| {
        let name = tree.children(node).last()?;
        Some(tree.span(name).name_of(sql).to_lower_name().into_bytes())
    };
    match (tree.kind(one), tree.kind(other)) {
        (NodeKind::Column, NodeKind::Column) => {
            owner(one) == owner(other) && name(one) == name(other)
        }
        (NodeKind::Column, _) | (_, NodeKind::Column) => false,
        _ if !has_same_tokens(statement, one, other) => false,
        _ => {
            let owners = |node| {
                let columns = tree.descendants(node);
                let columns = columns.filter(|it| tree.kind(*it) == NodeKind::Column);
                columns.map(owner).collect::<Vec<_>>()
            };
            owners(one) == owners(other)
        }
    }
}

/// Spaces do not matter, nor does letter case outside strings. Names that differ in case may still have other owners.
fn has_same_tokens(statement: &Statement<'_>, one: NodeId, other: NodeId) -> bool {
    let tokens = |node| {
        let text = statement.text(node);
        let tokens = Lexer::new(text, statement.options).filter(|it| !it.kind.is_trivia());
        tokens.map(move |it| (it.kind, it.span.of(text)))
    };
    let mut others = tokens(other);
    let is_same = |(kind, text): (TokenKind, &[u8])| {
        others.next().is_some_and(|(_, it)| {
            it == text || kind != TokenKind::Text && it.eq_ignore_ascii_case(text)
        })
    };
    statement.tree.kind(one) == statement.tree.kind(other)
        && tokens(one).all(is_same)
        && others.next().is_none()
}
