//! Prints a tree as the original statement with parentheses around every operation.

use crate::syntax::{NodeId, NodeKind, Operator, Tree};

/// Whether parentheses around this kind of node are always valid in MySQL, and show its grouping.
fn is_operation(kind: NodeKind) -> bool {
    matches!(
        kind,
        NodeKind::Prefix(_)
            | NodeKind::Operator(_)
            | NodeKind::Is { .. }
            | NodeKind::In { .. }
            | NodeKind::Between { .. }
            | NodeKind::Like { .. }
            | NodeKind::Regexp { .. }
            | NodeKind::MemberOf
            | NodeKind::SoundsLike
            | NodeKind::Collate
            | NodeKind::Join(_)
            | NodeKind::SetOperation { .. }
    )
}

fn is_chain(kind: NodeKind) -> bool {
    matches!(kind, NodeKind::Operator(_) | NodeKind::SetOperation { .. })
}

/// Prints the node with parentheses. The text between its children is copied from the SQL.
pub fn grouped(tree: &Tree, sql: &str, id: NodeId) -> String {
    let span = tree.span(id);
    let kind = tree.kind(id);
    let mut text = String::new();
    let mut at = span.start;
    let children: Vec<_> = tree.children(id).collect();
    for (index, child) in children.iter().enumerate() {
        let child_span = tree.span(*child);
        text.push_str(&sql[at..child_span.start]);
        text.push_str(&grouped(tree, sql, *child));
        at = child_span.end;
        // A chain is grouped from the left.
        if index > 0 && index + 1 < children.len() && is_chain(kind) {
            text.insert(0, '(');
            text.push(')');
        }
    }
    text.push_str(&sql[at..span.end]);
    if is_operation(kind) {
        format!("({text})")
    } else {
        text
    }
}

/// Each line has a `sql_mode`, an expression and its parenthesized form. Another test checks grouping against MySQL.
#[test]
fn operators_group_as_in_mysql() {
    super::check_lines("grouping.tsv", |fields| {
        let sql = format!("SELECT {}", fields[1]);
        match super::parse_in(&sql, fields[0]) {
            Ok(tree) => grouped(&tree, &sql, tree.root()).split_off("SELECT ".len()),
            Err(error) => format!("error: {error}"),
        }
    });
}

#[test]
fn a_long_chain_of_one_operator_is_one_node() {
    let sql = format!("SELECT {}1", "a + ".repeat(10_000));
    let tree = super::parse_in(&sql, "").unwrap();
    let is_sum = |id: &NodeId| tree.kind(*id) == NodeKind::Operator(Operator::Add);
    let sum = tree.descendants(tree.root()).find(is_sum).unwrap();
    assert_eq!(tree.children(sum).count(), 10_001);
}
