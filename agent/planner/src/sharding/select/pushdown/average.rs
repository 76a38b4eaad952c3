//! Decides when SUM divided by COUNT may replace AVG of exact numbers. Both show the same digits,
//! but AVG keeps more of them in further arithmetic: `AVG(a) * 1000000` is 1333333.3330 where the
//! quotient gives 1333300.

use crate::sharding::context::Statement;
use crate::syntax::{Literal, NodeId, NodeKind, Operator};

/// What gives the sum enough digits for this use of the average. None: no quotient is the same there.
pub fn digits(statement: &Statement<'_>, average: NodeId) -> Option<&'static [u8]> {
    use Operator::{Greater, GreaterEqual, Less, LessEqual};
    const MORE: &[u8] = b" * 1.000000000000";
    let tree = statement.tree;
    let parent = tree
        .descendants(tree.root())
        .find(|it| tree.children(*it).any(|it| it == average))?;
    let others: Vec<NodeId> = tree.children(parent).filter(|it| *it != average).collect();
    match (tree.kind(parent), &others[..]) {
        (NodeKind::SelectList | NodeKind::Aliased | NodeKind::Sort { .. }, _) => {
            (statement.names.blocks.len() == 1).then_some(b"")
        }
        _ if !statement.catalog.has_usual_precision() => None,
        (NodeKind::Operator(Less | LessEqual | Greater | GreaterEqual), [other]) => {
            (tree.kind(*other) == NodeKind::Literal(Literal::Number)).then_some(MORE)
        }
        (NodeKind::Call { .. }, [name, places @ ..])
            if statement.text(*name).eq_ignore_ascii_case(b"ROUND") =>
        {
            places
                .iter()
                .all(|it| matches!(statement.text(*it), [b'0'..=b'4']))
                .then_some(MORE)
        }
        _ => None,
    }
}
