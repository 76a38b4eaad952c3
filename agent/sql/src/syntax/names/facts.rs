//! Derives facts such as "column = constant" from WHERE and ON. A fact holds for every row that affects the result, and
//! is derived only for columns whose table is known.

use std::ops::Range;

use super::super::node::{JoinKind, Literal, NodeId, NodeKind, Operator, Prefix};
use super::walk::{Joined, Walker};
use super::{BlockId, ColumnName, Condition, ConditionPlace, Fact, Owner, TableId, Value};

impl Walker<'_> {
    /// Derives "column has value" facts from all WHERE and ON conditions. Called after all columns are resolved.
    pub fn add_facts(&mut self) {
        let mut facts = Vec::new();
        for (index, block) in self.names.blocks.iter().enumerate() {
            for condition in &block.conditions {
                self.facts_of(*condition, BlockId(index), &mut facts);
            }
        }
        for (index, joins) in self.joins.iter().enumerate() {
            for join in joins {
                self.facts_of_using(join, BlockId(index), &mut facts);
            }
        }
        self.names.facts = facts;
    }

    fn facts_of(&self, condition: Condition, block: BlockId, facts: &mut Vec<Fact>) {
        let mut sides = self.tree.children(condition.node);
        let (Some(left), Some(right)) = (sides.next(), sides.next()) else {
            return;
        };
        let (left, right) = (self.tree.bare(left), self.tree.bare(right));
        match self.tree.kind(condition.node) {
            NodeKind::Operator(Operator::Equal) => self.equal(left, right, condition, block, facts),
            NodeKind::In { negated: false } if self.tree.kind(right) == NodeKind::List => {
                let mut values = self.tree.children(right);
                if values.all(|value| self.is_constant(value)) {
                    let value = Value::OneOf(right);
                    self.add(self.column(left), value, condition, block, facts);
                }
            }
            _ => {}
        }
    }

    fn equal(
        &self,
        left: NodeId,
        right: NodeId,
        condition: Condition,
        block: BlockId,
        facts: &mut Vec<Fact>,
    ) {
        if self.tree.kind(left) == NodeKind::Row && self.tree.kind(right) == NodeKind::Row {
            for (left, right) in self.tree.children(left).zip(self.tree.children(right)) {
                let (left, right) = (self.tree.bare(left), self.tree.bare(right));
                self.equal(left, right, condition, block, facts);
            }
            return;
        }
        for (column, other) in [(left, right), (right, left)] {
            let value = match self.column(other) {
                Some(name) => Value::Column(name),
                None if self.is_constant(other) => Value::Constant(other),
                None => continue,
            };
            self.add(self.column(column), value, condition, block, facts);
        }
    }

    fn add(
        &self,
        column: Option<ColumnName>,
        value: Value,
        condition: Condition,
        block: BlockId,
        facts: &mut Vec<Fact>,
    ) {
        let limits = |column: &ColumnName| {
            self.names.table(column.table).block == block
                && self.limits(condition, column.table, block)
        };
        if let Some(column) = column.filter(limits) {
            facts.push(Fact {
                column,
                value,
                condition,
            });
        }
    }

    /// Whether rows of the table that fail the condition can be left out.
    pub(super) fn limits(&self, condition: Condition, table: TableId, block: BlockId) -> bool {
        let ConditionPlace::On(node) = condition.place else {
            return true;
        };
        let join = self.joins[block.0].iter().find(|join| join.node == node);
        join.is_some_and(|join| {
            let right = &self.names.block(block).tables[join.right.clone()];
            self.limits_side(join, right.contains(&table), block)
        })
    }

    /// Whether rows of one side of a join can be left out if they fail its ON condition. For the preserved side of an
    /// outer join, that holds only if WHERE drops the rows that the join fills with NULLs.
    fn limits_side(&self, join: &Joined, is_right: bool, block: BlockId) -> bool {
        let supplied = match join.kind {
            JoinKind::Left | JoinKind::NaturalLeft if !is_right => &join.right,
            JoinKind::Right | JoinKind::NaturalRight if is_right => &join.left,
            _ => return true,
        };
        let block = self.names.block(block);
        let supplied = &block.tables[supplied.clone()];
        let is_supplied = |node| {
            let column = self.column(self.tree.bare(node));
            column.is_some_and(|it| supplied.contains(&it.table))
        };
        let mut conditions = block.conditions.iter();
        conditions.any(|it| {
            let mut sides = self.tree.children(it.node);
            it.place == ConditionPlace::Where
                && match self.tree.kind(it.node) {
                    NodeKind::Operator(Operator::Equal) => sides.any(is_supplied),
                    NodeKind::In { negated: false } => sides.next().is_some_and(is_supplied),
                    _ => false,
                }
        })
    }

    fn column(&self, id: NodeId) -> Option<ColumnName> {
        let Owner::Table(table) = self.names.column(id)?.owner else {
            return None;
        };
        let name = self.tree.children(id).last()?;
        Some(ColumnName {
            table,
            name: self.tree.span(name),
        })
    }

    fn is_constant(&self, id: NodeId) -> bool {
        let id = self.tree.bare(id);
        match self.tree.kind(id) {
            NodeKind::Literal(_) | NodeKind::Parameter => true,
            NodeKind::Prefix(Prefix::Minus | Prefix::Plus) => {
                let inner = self.first_child(id);
                inner.is_some_and(|inner| {
                    self.tree.kind(inner) == NodeKind::Literal(Literal::Number)
                })
            }
            _ => false,
        }
    }

    fn facts_of_using(&self, join: &Joined, block: BlockId, facts: &mut Vec<Fact>) {
        let Some(using) = self.tree.child(join.node, |kind| kind == NodeKind::Using) else {
            return;
        };
        let condition = Condition {
            node: using,
            place: ConditionPlace::On(join.node),
        };
        for name in self.tree.children(using) {
            let name = self.tree.span(name);
            let text = name.name_of(self.sql);
            self.doubt.set(false);
            let owner = |side: &Range<usize>| {
                let table = self.only_owner(block, side.clone(), &text)?;
                Some(ColumnName { table, name })
            };
            let (Some(left), Some(right)) = (owner(&join.left), owner(&join.right)) else {
                continue;
            };
            if self.doubt.get() {
                continue;
            }
            for (column, other, is_right) in [(left, right, false), (right, left, true)] {
                if self.limits_side(join, is_right, block) {
                    facts.push(Fact {
                        column,
                        value: Value::Column(other),
                        condition,
                    });
                }
            }
        }
    }
}
