//! Replaces AVG by SUM divided by COUNT, where the result is the same. For exact numbers both show the same digits, but
//! AVG keeps more of them in further arithmetic: `AVG(a) * 1000000` is 1333333.3330 where the quotient gives 1333300.

use vt_sql::syntax::{Function, Literal, NodeId, NodeKind, Operator, Prefix, names::Owner};

use super::shape::Form;
use super::{Pushdown, count, is_group_by};
use crate::sharding::catalog::column::ColumnKind;

/// The digits that AVG adds to those of its argument, with the default `div_precision_increment`.
const ADDED_DIGITS: usize = 4;
/// MySQL computes quotients in units of nine digits, and truncates the rest.
const KEPT_DIGITS: usize = 9;
/// The largest scale of a DECIMAL.
const SCALE_MAX: usize = 30;
/// A factor that gives a quotient enough digits that its rounding cannot affect the kept ones.
const MORE_DIGITS: &str = " * 1.00000000000000000000";

/// How a value computed from an average is finally used.
enum Use {
    /// The value is returned, sorted or stored, with only the digits of its type.
    Shown,
    /// The value is compared or rounded, with all its internal digits.
    Consumed,
}

impl Pushdown<'_, '_> {
    /// The SUM / COUNT that replaces the AVG `call`, or its alias, at `place`. `None` if the result could differ.
    pub fn average(&self, call: NodeId, place: NodeId) -> Option<Vec<u8>> {
        let [argument] = self.arguments(call)[..] else {
            return None;
        };
        let of = |function: &[u8]| [function, b"(", &self.text(argument), b")"].concat();
        let column = self.sum(argument);
        let is_double = column
            .as_ref()
            .is_some_and(|it| it.kind == ColumnKind::Double);
        let sum = self.combined("SUM", call, of(b"SUM"), column);
        let count = self.combined("SUM", call, of(b"COUNT"), Some(count()));
        let quotient = |digits: &str| {
            [
                b"(",
                &sum[..],
                digits.as_bytes(),
                b" / NULLIF(",
                &count,
                b", 0))",
            ]
            .concat()
        };
        if is_double || self.is_shown(place) {
            return Some(quotient(""));
        }
        // Give up on ROLLUP, with which MySQL may round an average before using it in arithmetic.
        let has_rollup = self.clause(NodeKind::GroupBy { rollup: true }).is_some();
        if has_rollup || !self.statement.catalog.has_usual_precision() {
            return None;
        }
        let scale = self.scale(argument).map(|it| it + ADDED_DIGITS);
        let Some(scale) = scale.filter(|it| *it <= KEPT_DIGITS) else {
            return self
                .ignores_last_digits(place)
                .then(|| quotient(" * 1.000000000000"));
        };
        let (top, scale, usage) = self.follow(place, scale)?;
        // Allow one arithmetic operation if its result is only displayed, and otherwise none. MySQL 9 rounds after each
        // operation and 8.0 does not, so beyond that they disagree.
        let tree = self.statement.tree;
        let around =
            std::iter::successors(Some(place), |it| self.parent(*it).filter(|_| *it != top));
        let operations = around.filter(|it| matches!(tree.kind(*it), NodeKind::Operator(_)));
        let operations: usize = operations.map(|it| tree.children(it).count() - 1).sum();
        if operations > usize::from(matches!(usage, Use::Shown)) {
            return None;
        }
        if let Use::Shown = usage {
            let span = self.statement.tree.span(top);
            let mut splices = self.splices.borrow_mut();
            splices.insert(span.start, "ROUND(");
            splices.insert(span.end, format!(", {scale})"));
        }
        let digits = format!(", {KEPT_DIGITS})");
        Some([b"TRUNCATE(", &quotient(MORE_DIGITS)[..], digits.as_bytes()].concat())
    }

    /// Rewrites `alias`, which names an average, inside HAVING or an ORDER BY expression, where MySQL keeps all its
    /// digits. `value` is the aliased expression.
    pub fn put_alias_of_average(&self, alias: NodeId, value: NodeId) -> Option<()> {
        let tree = self.statement.tree;
        let is_average = |it: NodeId| {
            tree.kind(it)
                == NodeKind::Call {
                    function: Function::Avg,
                    distinct: false,
                }
                && self
                    .parent(it)
                    .is_some_and(|it| tree.kind(it) != NodeKind::Over)
        };
        let is_of_groups = self.shape.form == Form::Groups && !self.groups_afterwards;
        if !is_of_groups || self.is_shown(alias) || !tree.descendants(value).any(is_average) {
            return Some(());
        }
        if is_average(value) {
            self.replace(alias, self.average(value, alias)?);
            return Some(());
        }
        // If the value is rounded, MySQL drops the extra digits too.
        self.is_rounding(value).then_some(())
    }

    fn parent(&self, node: NodeId) -> Option<NodeId> {
        let tree = self.statement.tree;
        let mut nodes = tree.descendants(tree.root());
        nodes.find(|it| tree.children(*it).any(|it| it == node))
    }

    /// Whether only the digits of the node's type matter: it is a sort key, or a column of the result or of a
    /// materialized derived table.
    pub fn is_shown(&self, node: NodeId) -> bool {
        let tree = self.statement.tree;
        let mut at = node;
        while let Some(parent) = self.parent(at) {
            match tree.kind(parent) {
                NodeKind::Sort { .. } => return true,
                // Only this block's own derived table counts: MySQL may merge any other into the outer query's
                // expressions.
                NodeKind::Derived { .. } | NodeKind::CommonTable => {
                    return tree.children(at).next() == Some(self.block.query);
                }
                NodeKind::Aliased if self.is_alias_used_outside(parent) => return false,
                NodeKind::Parentheses
                | NodeKind::Aliased
                | NodeKind::SelectList
                | NodeKind::Select { .. }
                | NodeKind::SetOperation { .. }
                | NodeKind::Query
                | NodeKind::Subquery => at = parent,
                _ => return false,
            }
        }
        true
    }

    /// Whether `item` is a select item of an outer block whose HAVING or ORDER BY uses its alias.
    fn is_alias_used_outside(&self, item: NodeId) -> bool {
        let mut columns = self.statement.names.columns.iter();
        !self.list().contains(&item) && columns.any(|it| it.owner == Owner::Item(item))
    }

    /// Follows a value outwards through exact arithmetic. Returns the whole expression, its scale, and how it is used.
    fn follow(&self, node: NodeId, scale: usize) -> Option<(NodeId, usize, Use)> {
        use Operator::{
            Add, Equal, Greater, GreaterEqual, Less, LessEqual, Multiply, NotEqual, Subtract,
        };
        let tree = self.statement.tree;
        let parent = self
            .parent(node)
            .filter(|_| scale + KEPT_DIGITS <= SCALE_MAX)?;
        let others = tree.children(parent).filter(|it| *it != node);
        let scales: Option<Vec<usize>> = others.map(|it| self.result_scale(it)).collect();
        let is_own = tree.span(self.block.query).contains(tree.span(node));
        match tree.kind(parent) {
            NodeKind::Parentheses | NodeKind::Prefix(Prefix::Minus) => self.follow(parent, scale),
            NodeKind::Operator(Multiply) => {
                self.follow(parent, scale + scales?.iter().sum::<usize>())
            }
            NodeKind::Operator(Add | Subtract) => {
                self.follow(parent, scales?.into_iter().fold(scale, usize::max))
            }
            NodeKind::Operator(Equal | NotEqual | Less | LessEqual | Greater | GreaterEqual)
            | NodeKind::Between { .. } => scales.map(|_| (node, scale, Use::Consumed)),
            NodeKind::Call { .. } if self.is_rounding(parent) => Some((node, scale, Use::Consumed)),
            _ if is_own && self.is_shown(node) => Some((node, scale, Use::Shown)),
            // A scalar subquery passes its value on with all digits.
            NodeKind::SelectList | NodeKind::Aliased if is_own && self.is_single_value() => {
                self.follow(self.parent(self.block.query)?, scale)
            }
            _ => None,
        }
    }

    /// Whether the block is a whole query, with one column and at most one row.
    fn is_single_value(&self) -> bool {
        let tree = self.statement.tree;
        tree.children(self.block.query).eq([self.block.node])
            && tree.child(self.block.node, is_group_by).is_none()
            && !(self.shape.is_distinct || self.shape.has_windows)
            && self.list().len() == 1
    }

    /// The scale of an exact numeric expression, which may be an aggregate such as COUNT or SUM.
    fn result_scale(&self, node: NodeId) -> Option<usize> {
        match self.statement.tree.kind(node) {
            NodeKind::Call {
                function: Function::Count,
                ..
            } => Some(0),
            NodeKind::Call {
                function: Function::Sum | Function::Min | Function::Max,
                ..
            } => self.scale(*self.arguments(node).first()?),
            _ => self.scale(node),
        }
    }

    /// Whether the node is a ROUND to no more digits than every average displays.
    fn is_rounding(&self, node: NodeId) -> bool {
        let (statement, tree) = (self.statement, self.statement.tree);
        let parts: Vec<NodeId> = tree.children(node).collect();
        let (NodeKind::Call { .. }, [name, _, places @ ..]) = (tree.kind(node), &parts[..]) else {
            return false;
        };
        statement.text(*name).eq_ignore_ascii_case(b"ROUND")
            && places
                .iter()
                .all(|it| matches!(statement.text(*it), [b'0'..=b'4']))
    }

    /// Whether the expression around this average gives the same result for a quotient with more digits.
    pub fn ignores_last_digits(&self, node: NodeId) -> bool {
        use Operator::{Greater, GreaterEqual, Less, LessEqual};
        let tree = self.statement.tree;
        self.parent(node)
            .is_some_and(|parent| match tree.kind(parent) {
                NodeKind::Operator(Less | LessEqual | Greater | GreaterEqual) => tree
                    .child(parent, |it| it == NodeKind::Literal(Literal::Number))
                    .is_some(),
                _ => self.is_rounding(parent),
            })
    }
}
