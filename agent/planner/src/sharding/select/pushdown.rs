//! Pushes units down: each shard joins and groups its own rows, and the answering server combines the partial results. Only those are
//! transferred, and the joins use the indexes of the real tables.
//!
//! This applies only where it cannot change the result. Otherwise the answering server reads each table by itself.

mod average;
mod shape;
mod source;
mod subquery;
mod tail;

use std::cell::RefCell;

use self::shape::{Form, Shape};
use super::columns::ColumnResolver;
use super::union_branches::limits_rows;
use super::union_types::{Usage, usage};
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::route::unit::Unit;
use crate::sharding::sql::select_item::value_of;
use crate::sharding::table::{RoutedTable, unqualify};
use crate::splice::{Splices, quoted};
use crate::syntax::names::{Block, BlockId, Owner, TableId, is_repeatable_with_subqueries};
use crate::syntax::{Function, Literal, NodeId, NodeKind, Operator, Prefix};

/// What each shard computes for every group.
struct Partial {
    text: Vec<u8>,
    /// Set if it is a subquery: its tables have other names in each shard.
    subquery: Option<NodeId>,
    /// How it is written for another server. None: that is not known.
    column: Option<Column>,
    /// It means the same on every server.
    is_repeatable: bool,
    /// By this the shards group.
    is_key: bool,
}

/// A query block that runs in the shards.
struct Pushdown<'s, 'a> {
    statement: &'s Statement<'a>,
    block: &'s Block,
    shape: Shape,
    unit: Unit<'s, 'a>,
    named: ColumnResolver<'s, 'a>,
    /// Names without the keyspace, which is no schema on any server.
    unqualified: Splices,
    /// Expressions by which the client's text groups.
    keys: Vec<(NodeId, usize)>,
    partials: RefCell<Vec<Partial>>,
    splices: RefCell<Splices>,
}

/// Puts the shards' results in the place of the tables of each block that allows it, and returns those tables.
pub fn push_down(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    set: usize,
    splices: &mut Splices,
) -> Vec<TableId> {
    let mut done = Vec::new();
    let is_spread = |it: &RoutedTable<'_>| !it.is_copied && it.shards.len() > 1;
    if statement.tree.kind(statement.tree.root()) != NodeKind::Query || !all.iter().any(is_spread) {
        return done;
    }
    for (index, block) in statement.names.blocks.iter().enumerate() {
        // A subquery of a unit has gone to the shards with it.
        if block.tables.iter().any(|it| done.contains(it)) {
            continue;
        }
        let Some(mut groups) = Pushdown::of(statement, all, BlockId(index)) else {
            continue;
        };
        if groups.rewrite().is_none() {
            continue;
        }
        if let Some(made) = groups.source(set) {
            splices.extend(groups.splices.into_inner());
            splices.extend(made);
            done.extend(groups.unit.tables.iter().map(|it| it.id));
        }
    }
    done
}

impl<'s, 'a> Pushdown<'s, 'a> {
    fn of(statement: &'s Statement<'a>, all: &'s [RoutedTable<'a>], id: BlockId) -> Option<Self> {
        let block = statement.names.block(id);
        let shape = Shape::of(statement, block)?;
        let unit = Unit::of(statement, all, block, shape.order)?;
        // The union of one table's shards gets its conditions, and most limits, without this.
        let gains_nothing = matches!(unit.tables[..], [only] if shape.limit.is_none() || limits_rows(statement, only));
        if shape.form == Form::Rows && gains_nothing {
            return None;
        }
        let mut unqualified = Splices::default();
        unqualify(statement, all, &mut unqualified);
        Some(Pushdown {
            statement,
            block,
            shape,
            unit,
            named: ColumnResolver { statement, all },
            unqualified,
            keys: Vec::new(),
            partials: RefCell::default(),
            splices: RefCell::default(),
        })
    }

    fn list(&self) -> Vec<NodeId> {
        let tree = self.statement.tree;
        let list = tree.child(self.block.node, is_list);
        list.into_iter().flat_map(|it| tree.children(it)).collect()
    }

    fn value(&self, item: NodeId) -> NodeId {
        value_of(self.statement.tree, item)
    }

    fn text(&self, node: NodeId) -> Vec<u8> {
        let span = self.statement.tree.span(node);
        self.unqualified.within(self.statement.sql, span).bytes
    }

    /// Replaces everything that reads the tables. None: the groups of a shard do not have it.
    fn rewrite(&mut self) -> Option<()> {
        let tree = self.statement.tree;
        let list = self.list();
        let group = tree.child(self.block.node, is_group_by);
        for node in group.into_iter().flat_map(|it| tree.children(it)) {
            let key = match (tree.kind(tree.bare(node)), self.owner(tree.bare(node))) {
                (NodeKind::Literal(Literal::Number), _) => {
                    if list.iter().any(|it| tree.kind(*it) == NodeKind::Star) {
                        return None;
                    }
                    self.value(*list.get(self.place(node)?)?)
                }
                (_, Some(Owner::Item(item))) => self.value(item),
                _ => tree.bare(node),
            };
            if matches!(tree.kind(key), NodeKind::Literal(_)) {
                return None;
            }
            let number = self.key(key);
            self.keys.push((key, number));
            self.replace(node, name_of(number));
        }
        if self.shape.form == Form::Distinct {
            for item in &list {
                if tree.kind(*item) == NodeKind::Star {
                    return None;
                }
                let value = self.value(*item);
                let number = self.key(value);
                self.keys.push((value, number));
            }
        }
        for item in &list {
            match tree.kind(*item) {
                NodeKind::Star => self.star(*item)?,
                _ => self.put(self.value(*item))?,
            }
        }
        if let Some(having) = tree.child(self.block.node, |it| it == NodeKind::Having) {
            self.put_children(having)?;
        }
        for sort in self
            .shape
            .order
            .into_iter()
            .flat_map(|it| tree.children(it))
        {
            self.put_children(sort)?;
        }
        if self.partials.borrow().is_empty() {
            // `SELECT 1` needs rows, whatever is in them.
            self.partial(list[0], b"1".to_vec(), Some(count()));
        }
        Some(())
    }

    fn owner(&self, node: NodeId) -> Option<Owner> {
        self.statement.names.column(node).map(|it| it.owner)
    }

    /// The item that a number in GROUP BY or ORDER BY means.
    fn place(&self, node: NodeId) -> Option<usize> {
        let text = self.statement.tree.span(node).of(self.statement.sql);
        let number: usize = std::str::from_utf8(text).ok()?.parse().ok()?;
        number.checked_sub(1)
    }

    fn replace(&self, node: NodeId, with: Vec<u8>) {
        let span = self.statement.tree.span(node);
        self.splices.borrow_mut().replace(span, with);
    }

    /// Adds a column to what shards send, unless they do. It reads this node.
    fn partial(&self, node: NodeId, text: Vec<u8>, column: Option<Column>) -> usize {
        let Statement { tree, sql, .. } = self.statement;
        let mut partials = self.partials.borrow_mut();
        if let Some(known) = partials.iter().position(|it| it.text == text) {
            return known;
        }
        let column = column.map(|it| Column {
            name: format!("p{}", partials.len()),
            ..it
        });
        partials.push(Partial {
            text,
            subquery: matches!(tree.kind(node), NodeKind::Subquery | NodeKind::Exists)
                .then_some(node),
            column,
            is_repeatable: is_repeatable_with_subqueries(tree, sql, node),
            is_key: false,
        });
        partials.len() - 1
    }

    fn key(&self, node: NodeId) -> usize {
        let number = self.partial(node, self.text(node), self.column(node));
        self.partials.borrow_mut()[number].is_key = true;
        number
    }

    fn put_children(&self, parent: NodeId) -> Option<()> {
        self.statement
            .tree
            .children(parent)
            .try_for_each(|node| self.put(node))
    }

    /// Replaces what an expression reads, where it stands in another one or in a clause.
    fn put(&self, node: NodeId) -> Option<()> {
        let tree = self.statement.tree;
        let bare = tree.bare(node);
        // The names and places of items stay.
        if matches!(self.owner(bare), Some(Owner::Item(_)))
            || matches!(tree.kind(bare), NodeKind::Literal(_))
        {
            return Some(());
        }
        if let Some(with) = self.value_of(bare) {
            self.replace(node, with);
            return Some(());
        }
        match tree.kind(bare) {
            NodeKind::Column | NodeKind::Quantified { .. } => None,
            NodeKind::In { .. } if tree.child(bare, |it| it == NodeKind::Subquery).is_some() => {
                None
            }
            NodeKind::Subquery | NodeKind::Exists => self.subquery(bare),
            NodeKind::Call { function, distinct } if function != Function::Other => {
                self.aggregate(bare, function, distinct)
            }
            _ => self.put_children(bare),
        }
    }

    /// What stands for an expression that is grouped by, or for a column. None: it is neither.
    fn value_of(&self, node: NodeId) -> Option<Vec<u8>> {
        let known = self
            .keys
            .iter()
            .find(|(key, _)| is_same(self.statement, *key, node));
        match known {
            Some((_, number)) => Some(name_of(*number)),
            None => match self.owner(node)? {
                Owner::Table(table) => {
                    self.single(node, self.text(node), (table, self.named.stored(node)?.1))
                }
                _ => None,
            },
        }
    }

    /// A column of a single row, or one that is the same in all rows of a group. Whether it is, the shards' servers say.
    fn single(
        &self,
        node: NodeId,
        text: Vec<u8>,
        (table, column): (TableId, &Column),
    ) -> Option<Vec<u8>> {
        let tree = self.statement.tree;
        if self.shape.form == Form::Rows {
            // The information schema shows a `?` for some members of an ENUM, which then could not be restored.
            let is_exact = !column
                .definition
                .contains(['?', char::REPLACEMENT_CHARACTER]);
            return is_exact.then(|| name_of(self.partial(node, text, Some(column.clone()))));
        }
        let group = tree.child(self.block.node, is_group_by)?;
        if tree.kind(group) == (NodeKind::GroupBy { rollup: true }) {
            return None;
        }
        let number = self.partial(node, text, Some(column.clone()));
        let keys: Vec<NodeId> = self.keys.iter().map(|it| it.0).collect();
        if self.named.joins_group((table, column), &keys) {
            self.splices
                .borrow_mut()
                .insert(tree.span(group).end, [b", ", &name_of(number)[..]].concat());
            return Some(name_of(number));
        }
        // ANY_VALUE makes a text of an ENUM.
        if column.kind == ColumnKind::Named && usage(self.statement, &column.name) != Usage::Listed
        {
            return None;
        }
        Some([b"ANY_VALUE(", &name_of(number)[..], b")"].concat())
    }

    /// All columns that a star stands for.
    fn star(&self, star: NodeId) -> Option<()> {
        let columns = self.named.columns_of(star, &self.block.tables)?;
        let mut items = Vec::new();
        for (table, column) in columns {
            let text = self.named.text_of(table, column);
            let name = quoted(column.name.as_bytes());
            let known = self.keys.iter().find(|(key, _)| {
                self.column(*key).is_some_and(|it| it.name == column.name)
                    && self.owner(*key) == Some(Owner::Table(table))
            });
            let value = match known {
                Some((_, number)) => name_of(*number),
                None => self.single(star, text, (table, column))?,
            };
            items.push([&value[..], b" AS ", &name].concat());
        }
        self.replace(star, items.join(&b", "[..]));
        Some(())
    }

    fn aggregate(&self, call: NodeId, function: Function, distinct: bool) -> Option<()> {
        let tree = self.statement.tree;
        let arguments = tree.children(call);
        let arguments: Vec<_> = arguments
            .filter(|it| tree.kind(*it) != NodeKind::Name)
            .collect();
        let is_order_free = matches!(function, Function::Min | Function::Max);
        if distinct && !is_order_free {
            // Each value makes a group of its own in the shards: here they are told apart.
            for argument in arguments {
                let with = name_of(self.key(argument));
                self.replace(argument, with);
            }
            return Some(());
        }
        let [argument] = arguments[..] else {
            return None;
        };
        let whole = self.text(call);
        let of = |function: &[u8]| [function, b"(", &self.text(argument), b")"].concat();
        let part = |text: Vec<u8>, column| name_of(self.partial(argument, text, column));
        let gather = |function: &[u8], part: &[u8]| [function, b"(", part, b")"].concat();
        let with = match function {
            Function::Count => {
                let sum = gather(b"SUM", &part(whole, Some(count())));
                [b"CAST(COALESCE(", &sum[..], b", 0) AS SIGNED)"].concat()
            }
            Function::Sum => gather(b"SUM", &part(whole, self.sum(argument))),
            Function::Avg => {
                let sum = gather(b"SUM", &part(of(b"SUM"), self.sum(argument)));
                let count = gather(b"SUM", &part(of(b"COUNT"), Some(count())));
                let is_double = self
                    .sum(argument)
                    .is_some_and(|it| it.kind == ColumnKind::Double);
                let digits = if is_double {
                    b""
                } else {
                    average::digits(self.statement, call)?
                };
                [b"(", &sum[..], digits, b" / NULLIF(", &count, b", 0))"].concat()
            }
            Function::Min => gather(b"MIN", &part(whole, self.column(argument))),
            Function::Max => gather(b"MAX", &part(whole, self.column(argument))),
            Function::AnyValue => gather(b"ANY_VALUE", &part(whole, self.column(argument))),
            Function::BitAnd => gather(b"BIT_AND", &part(whole, None)),
            Function::BitOr => gather(b"BIT_OR", &part(whole, None)),
            Function::BitXor => gather(b"BIT_XOR", &part(whole, None)),
            _ => return None,
        };
        self.replace(call, with);
        Some(())
    }

    /// The type of a stored column, or of a number that is exact.
    fn column(&self, node: NodeId) -> Option<Column> {
        if let Some((_, column)) = self.named.stored(node) {
            return Some(column.clone());
        }
        let mut inner = self
            .statement
            .tree
            .descendants(node)
            .filter_map(|it| self.named.stored(it));
        match self.scale(node)? {
            0 => inner
                .all(|(_, it)| matches!(it.kind, ColumnKind::Integer { min: ..0, .. }))
                .then(count),
            _ => self.sum(node),
        }
    }

    fn sum(&self, argument: NodeId) -> Option<Column> {
        if let Some(scale) = self.scale(argument) {
            return Some(Column::of_type(
                "",
                "decimal",
                &format!("decimal(65,{})", scale.min(30)),
            ));
        }
        let column = self.column(argument)?;
        matches!(&column.definition[..], "double" | "float")
            .then(|| Column::of_type("", "double", "double"))
    }

    /// The digits behind the point of an exact number. None: it is something else.
    fn scale(&self, node: NodeId) -> Option<usize> {
        let tree = self.statement.tree;
        let mut parts = tree.children(node).map(|it| self.scale(it));
        match tree.kind(node) {
            NodeKind::Column => {
                let (_, column) = self.named.stored(node)?;
                match column.kind {
                    ColumnKind::Integer { .. } => Some(0),
                    ColumnKind::Decimal => column.size(1),
                    _ => None,
                }
            }
            NodeKind::Literal(Literal::Number) => {
                let text = self.statement.text(node);
                let is_exact = text.iter().all(|it| it.is_ascii_digit() || *it == b'.');
                is_exact.then(|| text.iter().rev().position(|it| *it == b'.').unwrap_or(0))
            }
            NodeKind::Operator(Operator::Multiply) => parts.sum(),
            NodeKind::Operator(Operator::Add | Operator::Subtract)
            | NodeKind::Parentheses
            | NodeKind::Prefix(Prefix::Minus) => parts.try_fold(0, |most, it| Some(it?.max(most))),
            _ => None,
        }
    }
}

/// The expression that an entry of GROUP BY stands for: that of the item whose name or number it is, or itself.
pub fn key_of(statement: &Statement<'_>, block: &Block, node: NodeId) -> NodeId {
    let Statement { tree, names, .. } = statement;
    let node = tree.bare(node);
    let numbered = || {
        let place: usize = std::str::from_utf8(statement.text(node))
            .ok()?
            .parse()
            .ok()?;
        tree.children(tree.child(block.node, is_list)?)
            .nth(place.checked_sub(1)?)
    };
    let item = match names.column(node).map(|it| it.owner) {
        Some(Owner::Item(item)) => Some(item),
        _ => numbered(),
    };
    item.map_or(node, |it| value_of(tree, it))
}

/// Whether two expressions are one: the same column, or the same text with the same columns.
pub fn is_same(statement: &Statement<'_>, one: NodeId, other: NodeId) -> bool {
    let Statement {
        tree, names, sql, ..
    } = statement;
    let owner = |node: NodeId| names.column(node).map(|it| it.owner);
    let name = |node: NodeId| {
        let name = tree.children(node).last()?;
        Some(tree.span(name).name_of(sql).to_ascii_lowercase())
    };
    match (tree.kind(one), tree.kind(other)) {
        (NodeKind::Column, NodeKind::Column) => {
            owner(one) == owner(other) && name(one) == name(other)
        }
        (NodeKind::Column, _) | (_, NodeKind::Column) => false,
        _ if tree.span(one).of(sql) != tree.span(other).of(sql) => false,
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

fn is_list(kind: NodeKind) -> bool {
    kind == NodeKind::SelectList
}

fn is_group_by(kind: NodeKind) -> bool {
    matches!(kind, NodeKind::GroupBy { .. })
}

fn name_of(partial: usize) -> Vec<u8> {
    format!("`p{partial}`").into_bytes()
}

fn count() -> Column {
    Column::of_type("", "bigint", "bigint")
}
