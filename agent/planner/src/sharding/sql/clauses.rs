//! Reads and extends the clauses of a query block.

use vt_sql::{
    Lexer, TokenKind,
    splice::Splices,
    syntax::{
        Literal, NodeId, NodeKind, Tree,
        names::{Block, ColumnName, Owner},
    },
};

use crate::sharding::context::Statement;
use crate::sharding::sql::select_item::value_of;

pub fn has_subquery(tree: &Tree, node: NodeId) -> bool {
    let mut nodes = tree.descendants(node);
    nodes.any(|it| tree.kind(it) == NodeKind::Subquery)
}

/// The table column that an expression refers to, if it is a plain column reference.
pub fn column_of(statement: &Statement<'_>, node: NodeId) -> Option<ColumnName> {
    let node = statement.tree.bare(node);
    let Owner::Table(table) = statement.names.column(node)?.owner else {
        return None;
    };
    let name = statement.tree.span(statement.tree.children(node).last()?);
    Some(ColumnName { table, name })
}

/// The query block of a subquery that consists of a single SELECT.
pub fn only_block<'a>(statement: &Statement<'a>, subquery: NodeId) -> Option<&'a Block> {
    let tree = statement.tree;
    let select = tree.child(tree.children(subquery).next()?, |it| {
        matches!(it, NodeKind::Select { .. })
    })?;
    statement.index.block_of(select)
}

/// Whether an aggregate or window function may work on the rows of this block. In `(SELECT SUM(t.a))` the sum belongs to the block of `t`.
pub fn aggregates_rows(statement: &Statement<'_>, block: &Block) -> bool {
    let Statement { tree, names, .. } = statement;
    let nodes = || tree.descendants(block.query);
    let is_nested = |node: NodeId| {
        let mut subqueries = nodes().filter(|it| tree.kind(*it) == NodeKind::Subquery);
        subqueries.any(|it| tree.span(it).contains(tree.span(node)))
    };
    let may_be_own = |node: NodeId| match names.column(node).map(|it| it.owner) {
        Some(Owner::Table(table)) => block.tables.contains(&table),
        owner => owner.is_some(),
    };
    nodes().any(|node| match tree.kind(node) {
        NodeKind::Over => !is_nested(node),
        NodeKind::Call { function, .. } if function.is_aggregate() => {
            !is_nested(node) || tree.descendants(node).any(may_be_own)
        }
        _ => false,
    })
}

/// The expression behind an ORDER BY or GROUP BY item, which may be an alias or position. `None` if uncertain.
pub fn resolved(statement: &Statement<'_>, block: &Block, item: NodeId) -> Option<NodeId> {
    let Statement { tree, names, .. } = statement;
    let item = tree.bare(item);
    let is_number = |node: NodeId| tree.kind(node) == NodeKind::Literal(Literal::Number);
    let value = match names.column(item).map(|it| it.owner) {
        Some(Owner::Item(listed)) => value_of(tree, listed),
        _ if is_number(item) => {
            let position: usize = std::str::from_utf8(statement.text(item))
                .ok()?
                .parse()
                .ok()?;
            let list = tree.child(block.node, |it| it == NodeKind::SelectList)?;
            let mut before_star = tree
                .children(list)
                .take_while(|it| tree.kind(*it) != NodeKind::Star);
            value_of(tree, before_star.nth(position.checked_sub(1)?)?)
        }
        _ => item,
    };
    let mut columns = tree.descendants(value).filter_map(|it| names.column(it));
    (!is_number(value) && columns.all(|it| matches!(it.owner, Owner::Table(_)))).then_some(value)
}

/// The block's ORDER BY clause, with the aliases and positions of its select list resolved. `None` if one is uncertain.
pub fn order_by(statement: &Statement<'_>, block: &Block) -> Option<Vec<u8>> {
    let tree = statement.tree;
    let order = tree.child(block.query, |it| it == NodeKind::OrderBy);
    let mut text = Vec::new();
    for sort in order.into_iter().flat_map(|it| tree.children(it)) {
        let value = resolved(statement, block, tree.children(sort).next()?)?;
        text.extend_from_slice(if text.is_empty() {
            b" ORDER BY "
        } else {
            b", "
        });
        text.extend_from_slice(statement.text(value));
        if tree.kind(sort) == (NodeKind::Sort { descending: true }) {
            text.extend_from_slice(b" DESC");
        }
    }
    Some(text)
}

/// Adds a condition to the WHERE of a SELECT that has a FROM.
pub fn add_condition(tree: &Tree, select: NodeId, condition: &[u8], splices: &mut Splices) {
    let clause = |kind: NodeKind| tree.child(select, |it| it == kind);
    if let Some(own) = clause(NodeKind::Where).and_then(|it| tree.children(it).next()) {
        splices.insert(tree.span(own).start, "(");
        splices.insert(tree.span(own).end, [b") AND (", condition, b")"].concat());
    } else if let Some(from) = clause(NodeKind::From) {
        splices.insert(tree.span(from).end, [b" WHERE (", condition, b")"].concat());
    }
}

/// Removes the markers of `/*! ... */` comments and keeps their code, because an extracted clause might contain only
/// one of the two markers. `None` if there are no such comments.
pub fn without_version_marks(statement: &Statement<'_>) -> Option<Vec<u8>> {
    if !statement.sql.windows(3).any(|it| it == b"/*!") {
        return None;
    }
    let mut splices = Splices::default();
    for token in Lexer::new(statement.sql, statement.options) {
        if let TokenKind::VersionCommentOpen | TokenKind::VersionCommentClose = token.kind {
            splices.replace(token.span, " ");
        }
    }
    (!splices.is_empty()).then(|| splices.apply(statement.sql).bytes)
}
