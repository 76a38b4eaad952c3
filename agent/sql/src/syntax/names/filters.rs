//! Finds the conditions that can be applied to a table's rows before the join.

use std::ops::Range;

use super::super::node::{Function, JoinKind, NodeId, NodeKind, Operator, Prefix};
use super::super::tree::Tree;
use super::walk::{Joined, Walker};
use super::{BlockId, Condition, ConditionPlace, Filter, Owner, TableId};
use crate::builtin::is_builtin;

/// Functions that have side effects, or whose result may differ between calls or between servers.
const VOLATILE: [&[u8]; 47] = [
    b"BENCHMARK",
    b"CHARSET",
    b"COERCIBILITY",
    b"COLLATION",
    b"CONNECTION_ID",
    b"CURDATE",
    b"CURRENT_DATE",
    b"CURRENT_ROLE",
    b"CURRENT_TIME",
    b"CURRENT_TIMESTAMP",
    b"CURRENT_USER",
    b"CURTIME",
    b"DATABASE",
    b"DEFAULT",
    b"FOUND_ROWS",
    b"FROM_UNIXTIME",
    b"GET_LOCK",
    b"IS_FREE_LOCK",
    b"IS_USED_LOCK",
    b"LAST_INSERT_ID",
    b"LOAD_FILE",
    b"LOCALTIME",
    b"LOCALTIMESTAMP",
    b"MASTER_POS_WAIT",
    b"MATCH",
    b"NOW",
    b"PS_CURRENT_THREAD_ID",
    b"PS_THREAD_ID",
    b"RAND",
    b"RANDOM_BYTES",
    b"RELEASE_ALL_LOCKS",
    b"RELEASE_LOCK",
    b"ROW_COUNT",
    b"SCHEMA",
    b"SESSION_USER",
    b"SLEEP",
    b"SOURCE_POS_WAIT",
    b"SYSDATE",
    b"SYSTEM_USER",
    b"UNIX_TIMESTAMP",
    b"USER",
    b"UTC_DATE",
    b"UTC_TIME",
    b"UTC_TIMESTAMP",
    b"UUID",
    b"UUID_SHORT",
    b"VERSION",
];

/// The volatile functions that keep one value for a whole statement.
const OF_STATEMENT: [&[u8]; 13] = [
    b"CURDATE",
    b"CURRENT_DATE",
    b"CURRENT_TIME",
    b"CURRENT_TIMESTAMP",
    b"CURTIME",
    b"FROM_UNIXTIME",
    b"LOCALTIME",
    b"LOCALTIMESTAMP",
    b"NOW",
    b"UNIX_TIMESTAMP",
    b"UTC_DATE",
    b"UTC_TIME",
    b"UTC_TIMESTAMP",
];

impl Walker<'_> {
    /// Collects the conditions that can filter a single table before the join. Called after all columns are resolved.
    pub fn add_filters(&mut self) {
        let mut filters = Vec::new();
        for (index, block) in self.names.blocks.iter().enumerate() {
            let block_id = BlockId(index);
            for condition in &block.conditions {
                let Some(table) = self.only_table(condition.node) else {
                    continue;
                };
                let is_here = self.names.table(table).block == block_id;
                if is_here
                    && self.limits(*condition, table, block_id)
                    && self.is_before_nulls(*condition, table, block_id)
                    && is_test_of(self.tree, self.sql, condition.node, is_steady)
                {
                    let condition = condition.node;
                    filters.push(Filter {
                        table,
                        condition,
                        is_repeatable: is_test_of(self.tree, self.sql, condition, is_repeatable),
                    });
                }
            }
        }
        self.names.filters = filters;
    }

    /// The table that all columns of a condition belong to, if there is exactly one.
    fn only_table(&self, condition: NodeId) -> Option<TableId> {
        let mut only = None;
        for node in self.tree.descendants(condition) {
            if self.tree.kind(node) != NodeKind::Column {
                continue;
            }
            let Owner::Table(table) = self.names.column(node)?.owner else {
                return None;
            };
            if only.is_some_and(|only| only != table) {
                return None;
            }
            only = Some(table);
        }
        only
    }

    /// Whether the condition is evaluated before any outer join fills the table with NULLs, which `IS NULL` matches.
    fn is_before_nulls(&self, condition: Condition, table: TableId, block: BlockId) -> bool {
        let tables = &self.names.block(block).tables;
        let Some(index) = tables.iter().position(|it| *it == table) else {
            return false;
        };
        let joins = &self.joins[block.0];
        let supplies = |join: &&Joined| match join.kind {
            JoinKind::Left | JoinKind::NaturalLeft => join.right.contains(&index),
            JoinKind::Right | JoinKind::NaturalRight => join.left.contains(&index),
            _ => false,
        };
        let asked = match condition.place {
            ConditionPlace::Where => None,
            ConditionPlace::On(node) => joins.iter().find(|join| join.node == node),
        };
        joins.iter().filter(supplies).all(|join| {
            // The condition's own join adds its NULLs only after the condition is evaluated.
            asked.is_some_and(|asked| join.node == asked.node || !is_within(join, asked))
        })
    }
}

/// Whether the expressions of a condition are fit. The score of MATCH depends on the table's other rows, but whether a row
/// matches does not, unless the query is expanded.
fn is_test_of(
    tree: &Tree,
    sql: &[u8],
    condition: NodeId,
    is_fit: fn(&Tree, &[u8], NodeId) -> bool,
) -> bool {
    let is_search = |node: NodeId| {
        let (node, mut parts) = (tree.bare(node), tree.children(tree.bare(node)).skip(1));
        let mode = || &sql[tree.span_of_children(node).map_or(0, |it| it.end)..tree.span(node).end];
        matches!(tree.kind(node), NodeKind::Call { .. })
            && function_name(tree, sql, node).eq_ignore_ascii_case(b"MATCH")
            && !mode()
                .windows(9)
                .any(|it| it.eq_ignore_ascii_case(b"EXPANSION"))
            && parts.all(|it| is_fit(tree, sql, it))
    };
    let node = tree.bare(condition);
    let mut operands = tree.children(node);
    match tree.kind(node) {
        NodeKind::Operator(Operator::And | Operator::Or) | NodeKind::Prefix(Prefix::Not) => {
            operands.all(|it| is_test_of(tree, sql, it, is_fit))
        }
        NodeKind::Operator(Operator::Greater)
            if operands.next().is_some_and(is_search)
                && operands.all(|it| tree.span(it).of(sql) == b"0") =>
        {
            true
        }
        _ => is_search(node) || is_fit(tree, sql, node),
    }
}

/// Whether an expression has the same value on any server, however often it is evaluated.
pub fn is_repeatable(tree: &Tree, sql: &[u8], expression: NodeId) -> bool {
    let is_volatile = |name: &[u8]| VOLATILE.iter().any(|it| it.eq_ignore_ascii_case(name));
    is_pure(tree, sql, expression, is_volatile)
}

/// Like [`is_repeatable`], but allows subqueries, whose tables the other server must have.
pub fn is_repeatable_with_subqueries(tree: &Tree, sql: &[u8], node: NodeId) -> bool {
    let mut inner = tree.children(node);
    match tree.kind(node) {
        NodeKind::Call {
            function: Function::Other,
            ..
        } => {
            let name = inner.next().map_or(&[][..], |it| tree.span(it).of(sql));
            is_builtin(name)
                && !VOLATILE.iter().any(|it| it.eq_ignore_ascii_case(name))
                && inner.all(|it| is_repeatable_with_subqueries(tree, sql, it))
        }
        NodeKind::Parameter
        | NodeKind::UserVariable
        | NodeKind::SystemVariable
        | NodeKind::NextValues
        | NodeKind::Opaque
        | NodeKind::Default => false,
        _ => inner.all(|it| is_repeatable_with_subqueries(tree, sql, it)),
    }
}

/// Whether an expression has the same value each time that one statement on one server evaluates it.
fn is_steady(tree: &Tree, sql: &[u8], expression: NodeId) -> bool {
    let is_volatile = |name: &[u8]| {
        let is_it = |it: &&[u8]| it.eq_ignore_ascii_case(name);
        VOLATILE.iter().any(is_it) && !OF_STATEMENT.iter().any(is_it)
    };
    is_pure(tree, sql, expression, is_volatile)
}

/// Whether something in the statement may have another value each time that it is computed.
pub fn has_volatile(tree: &Tree, sql: &[u8]) -> bool {
    tree.descendants(tree.root())
        .any(|node| match tree.kind(node) {
            NodeKind::UserVariable | NodeKind::Opaque => true,
            NodeKind::Call {
                function: Function::Other,
                ..
            } => !is_steady(tree, sql, node),
            _ => false,
        })
}

/// Whether the statement can be split into several: nothing in it has side effects, or depends on the connection or on
/// earlier rows. Each part gets its own NOW().
pub fn can_run_in_parts(tree: &Tree, sql: &[u8]) -> bool {
    let is_harmless = |call: NodeId| {
        let name = function_name(tree, sql, call);
        let is_it = |it: &&[u8]| it.eq_ignore_ascii_case(name);
        is_builtin(name)
            && (!VOLATILE.iter().any(is_it)
                || OF_STATEMENT.iter().any(is_it)
                || name.eq_ignore_ascii_case(b"UUID"))
    };
    tree.descendants(tree.root())
        .all(|node| match tree.kind(node) {
            NodeKind::Parameter
            | NodeKind::UserVariable
            | NodeKind::SystemVariable
            | NodeKind::NextValues
            | NodeKind::Opaque => false,
            NodeKind::Call {
                function: Function::Other,
                ..
            } => is_harmless(node),
            _ => true,
        })
}

/// The name of the first function below `node` that is not built into MySQL.
pub fn stored_function<'a>(tree: &Tree, sql: &'a [u8], node: NodeId) -> Option<&'a [u8]> {
    let calls = tree.descendants(node).filter(|it| {
        matches!(
            tree.kind(*it),
            NodeKind::Call {
                function: Function::Other,
                ..
            }
        )
    });
    let mut names = calls.filter_map(|it| Some(tree.span(tree.children(it).next()?).of(sql)));
    names.find(|it| !is_builtin(it) && !it.eq_ignore_ascii_case(b"INSERT"))
}

fn function_name<'a>(tree: &Tree, sql: &'a [u8], call: NodeId) -> &'a [u8] {
    let text = tree.span(call).of(sql);
    let is_name = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b'_';
    &text[..text.iter().take_while(is_name).count()]
}

fn is_pure(
    tree: &Tree,
    sql: &[u8],
    expression: NodeId,
    is_volatile: impl Fn(&[u8]) -> bool,
) -> bool {
    let is_steady_call = |call: NodeId| {
        let name = function_name(tree, sql, call);
        is_builtin(name) && !is_volatile(name)
    };
    let mut nodes = tree.descendants(expression);
    nodes.all(|node| match tree.kind(node) {
        NodeKind::Subquery
        | NodeKind::Parameter
        | NodeKind::UserVariable
        | NodeKind::SystemVariable
        | NodeKind::NextValues
        | NodeKind::Opaque
        | NodeKind::Default
        | NodeKind::Over => false,
        // A schema-qualified column is excluded, because its schema would have to be resolved again.
        NodeKind::Column => tree.children(node).count() < 3,
        NodeKind::Call { function, .. } => function == Function::Other && is_steady_call(node),
        _ => true,
    })
}

fn is_within(join: &Joined, around: &Joined) -> bool {
    let all = |join: &Joined| -> Range<usize> { join.left.start..join.right.end };
    let (inner, outer) = (all(join), all(around));
    inner.start >= outer.start && inner.end <= outer.end
}
