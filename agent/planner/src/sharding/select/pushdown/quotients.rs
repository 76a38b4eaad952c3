//! SUM and AVG of quotients, without GROUP BY. MySQL 8.0 adds up more digits of each quotient than its type shows, and
//! rounds only the total. Partial sums of that type would each be rounded, so the shards send them with more digits.

use vt_sql::syntax::{Function, NodeId, NodeKind, Operator};

use super::{Pushdown, count, is_group_by};
use crate::sharding::catalog::column::ColumnKind;

impl Pushdown<'_, '_> {
    /// Whether the call is a SUM or AVG of quotients without GROUP BY. With GROUP BY, MySQL usually rounds after each
    /// row, as the shards do.
    pub fn adds_quotients(&self, call: NodeId, function: Function) -> bool {
        let tree = self.statement.tree;
        let divides = |it| tree.kind(it) == NodeKind::Operator(Operator::Divide);
        matches!(function, Function::Sum | Function::Avg)
            && tree.child(self.block.node, is_group_by).is_none()
            && tree.descendants(call).any(divides)
    }

    /// The SQL that replaces a SUM or AVG of quotients. `None` if its extra digits matter or its type is not yet known.
    pub fn sum_of_quotients(&self, call: NodeId, function: Function) -> Option<Vec<u8>> {
        let argument = self.text(*self.arguments(call).first()?);
        let column = self.ask_type(call)?;
        let is_exact = column.kind == ColumnKind::Decimal;
        let digits: &[u8] = if is_exact {
            b" * 1.000000000000000000"
        } else {
            b""
        };
        let partial = [b"SUM((", &argument[..], b")", digits, b")"].concat();
        let mut value = self.combined("SUM", call, partial, None);
        if function == Function::Avg {
            let partial = [b"COUNT(", &argument[..], b")"].concat();
            let rows = self.combined("SUM", call, partial, Some(count()));
            value = [b"(", &value[..], b" / NULLIF(", &rows, b", 0))"].concat();
        }
        let has_usual_digits = self.statement.catalog.has_usual_precision();
        if !is_exact || has_usual_digits && self.ignores_last_digits(call) {
            return Some(value);
        }
        let scale = format!(", {})", column.size(1)?);
        self.is_shown(call)
            .then(|| [b"ROUND(", &value[..], scale.as_bytes()].concat())
    }
}
