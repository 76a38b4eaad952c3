//! Shrinks a failing statement for as long as it still fails: it removes clauses and items, and replaces expressions by
//! their parts.

use vt_sql::{
    LexOptions, Span,
    syntax::{Modes, NodeId, NodeKind, Tree, parse},
};

/// Slightly simplified variants of the statement, the shortest first.
pub fn smaller(sql: &[u8]) -> Vec<Vec<u8>> {
    let Ok(tree) = parse(sql, &LexOptions::default(), Modes::default()) else {
        return Vec::new();
    };
    let mut texts = Vec::new();
    for node in tree.descendants(tree.root()) {
        let span = tree.span(node);
        match tree.kind(node) {
            NodeKind::Where
            | NodeKind::Having
            | NodeKind::GroupBy { .. }
            | NodeKind::OrderBy
            | NodeKind::Limit { .. } => texts.push(replaced(sql, span, b"")),
            NodeKind::SelectList | NodeKind::List | NodeKind::From => {
                texts.extend(with_fewer(&tree, sql, node));
            }
            NodeKind::Subquery if node != tree.root() => {
                texts.push(replaced(sql, span, b"(SELECT 1)"))
            }
            NodeKind::Derived { .. } | NodeKind::Name | NodeKind::Column | NodeKind::Alias => {}
            _ => {}
        }
        let is_open = matches!(
            tree.kind(node),
            NodeKind::Operator(_)
                | NodeKind::Prefix(_)
                | NodeKind::Call { .. }
                | NodeKind::Case
                | NodeKind::When
                | NodeKind::Parentheses
                | NodeKind::Is { .. }
                | NodeKind::Join(_)
                | NodeKind::SetOperation { .. }
                | NodeKind::Aliased
                | NodeKind::Between { .. }
        );
        if is_open {
            let parts = tree.children(node).filter(|it| is_whole(tree.kind(*it)));
            texts.extend(parts.map(|it| replaced(sql, span, tree.span(it).of(sql))));
        }
    }
    texts.retain(|it| it.len() < sql.len());
    texts.sort_by_key(Vec::len);
    texts
}

/// Whether a syntax node of this kind is complete enough to replace its parent when a statement is shrunk.
fn is_whole(kind: NodeKind) -> bool {
    !matches!(
        kind,
        NodeKind::Name | NodeKind::On | NodeKind::Using | NodeKind::Word | NodeKind::Else
    )
}

fn replaced(sql: &[u8], span: Span, with: &[u8]) -> Vec<u8> {
    [&sql[..span.start], with, &sql[span.end..]].concat()
}

/// Variants of the statement, each of which omits one item of `list`.
fn with_fewer(tree: &Tree, sql: &[u8], list: NodeId) -> Vec<Vec<u8>> {
    let items: Vec<Span> = tree.children(list).map(|it| tree.span(it)).collect();
    if items.len() < 2 {
        return Vec::new();
    }
    let whole = Span::new(items[0].start, items[items.len() - 1].end);
    (0..items.len())
        .map(|left_out| {
            let kept = items.iter().enumerate();
            let kept = kept.filter(|(index, _)| *index != left_out);
            let kept: Vec<&[u8]> = kept.map(|(_, it)| it.of(sql)).collect();
            replaced(sql, whole, &kept.join(&b", "[..]))
        })
        .collect()
}
