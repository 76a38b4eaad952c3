//! One pass over a tree that collects blocks, tables, columns and conditions. A block's tables are visited before its
//! columns.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;

use super::super::node::{Function, JoinKind, NodeId, NodeKind, Operator};
use super::super::tree::Tree;
use super::{
    Block, BlockId, ColumnUse, Columns, Condition, ConditionPlace, Names, Owner, Source, TableId,
    TableUse,
};
use crate::token::Span;

/// The clause that an expression is in, which decides whether its names may refer to the SELECT list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Clause {
    Any,
    /// ORDER BY: names resolve to the SELECT list first, then to the tables.
    Order,
    /// GROUP BY: names resolve to the tables first, then to the SELECT list.
    Group,
    /// HAVING: names resolve to the grouped columns first, then to the SELECT list, then to the tables.
    Having,
}

/// A join, with its two sides as adjacent ranges of the block's tables.
#[derive(Debug, Clone)]
pub(super) struct Joined {
    pub node: NodeId,
    pub kind: JoinKind,
    pub left: Range<usize>,
    pub right: Range<usize>,
}

/// A table that WITH defines.
#[derive(Debug, Clone, Copy)]
struct Common {
    definition: NodeId,
    first: Option<BlockId>,
}

pub(super) struct Walker<'a> {
    pub tree: &'a Tree,
    pub sql: &'a [u8],
    pub known: &'a dyn Columns,
    pub names: Names,
    /// The joins of each block.
    pub joins: Vec<Vec<Joined>>,
    /// The WITH tables in scope, by lowercase name, with the innermost definition last.
    commons: BTreeMap<Vec<u8>, Vec<Common>>,
    /// The remaining budget of name comparisons.
    pub comparisons: Cell<usize>,
    /// Set if two names compared as different, but a server might treat them as equal.
    pub doubt: Cell<bool>,
}

/// The budget of name comparisons, enough for hundreds of columns. Columns not resolved within it are unknown.
const COMPARISONS_MAX: usize = 200_000;

impl<'a> Walker<'a> {
    pub fn new(tree: &'a Tree, sql: &'a [u8], known: &'a dyn Columns) -> Self {
        Walker {
            tree,
            sql,
            known,
            names: Names::default(),
            joins: Vec::new(),
            commons: BTreeMap::new(),
            comparisons: Cell::new(COMPARISONS_MAX),
            doubt: Cell::new(false),
        }
    }

    pub fn names(mut self) -> Names {
        let root = self.tree.root();
        match self.tree.kind(root) {
            NodeKind::Query => {
                self.query(root, None);
            }
            NodeKind::Insert { .. } => self.insert(root),
            _ => self.change(root),
        }
        self.names
            .columns
            .sort_unstable_by_key(|column| column.node);
        self.mark_changes();
        self.add_facts();
        self.add_filters();
        self.names
    }

    fn child(&self, id: NodeId, kind: NodeKind) -> Option<NodeId> {
        self.tree.child(id, |it| it == kind)
    }

    pub fn first_child(&self, id: NodeId) -> Option<NodeId> {
        self.tree.children(id).next()
    }

    fn add_block(&mut self, node: NodeId, query: NodeId, outer: Option<BlockId>) -> BlockId {
        self.names.blocks.push(Block {
            node,
            query,
            outer,
            tables: Vec::new(),
            conditions: Vec::new(),
            locks: Vec::new(),
        });
        self.joins.push(Vec::new());
        BlockId(self.names.blocks.len() - 1)
    }

    /// Walks a query. Returns its first block, whose select list names the columns.
    fn query(&mut self, query: NodeId, outer: Option<BlockId>) -> Option<BlockId> {
        let mut defined = Vec::new();
        let mut first = None;
        for part in self.tree.children(query) {
            match self.tree.kind(part) {
                NodeKind::With { recursive } => defined = self.with(part, recursive, outer),
                NodeKind::OrderBy => {
                    if let Some(block) = first.or(outer) {
                        self.expression(part, block, Clause::Order);
                    }
                }
                NodeKind::Lock { .. } => self.add_lock(query, part),
                NodeKind::Limit { .. } | NodeKind::Into => {}
                _ => first = self.body(part, query, outer),
            }
        }
        for name in defined {
            if let Some(same) = self.commons.get_mut(&name) {
                same.pop();
            }
        }
        first
    }

    fn add_lock(&mut self, query: NodeId, lock: NodeId) {
        let last = self.last_select(query);
        let mut blocks = self.names.blocks.iter_mut();
        if let Some(block) = blocks.rfind(|it| Some(it.node) == last) {
            block.locks.push(lock);
        }
    }

    fn last_select(&self, mut node: NodeId) -> Option<NodeId> {
        loop {
            node = match self.tree.kind(node) {
                NodeKind::Query => self
                    .tree
                    .child(node, |it| !matches!(it, NodeKind::With { .. }))?,
                NodeKind::Subquery | NodeKind::SetOperation { .. } => {
                    self.tree.children(node).last()?
                }
                _ => return Some(node),
            };
        }
    }

    /// Walks a WITH clause, and returns the names that it defines.
    fn with(&mut self, with: NodeId, recursive: bool, outer: Option<BlockId>) -> Vec<Vec<u8>> {
        let mut defined = Vec::new();
        for definition in self.tree.children(with) {
            let name = self.first_child(definition);
            let name = name.map_or(Span::default(), |name| self.tree.span(name));
            let name = name.name_of(self.sql).to_ascii_lowercase();
            let mut common = Common {
                definition,
                first: None,
            };
            if recursive {
                self.commons.entry(name.clone()).or_default().push(common);
            }
            common.first = self.subquery_of(definition, outer);
            let same = self.commons.entry(name.clone()).or_default();
            if recursive {
                same.pop();
            }
            same.push(common);
            defined.push(name);
        }
        defined
    }

    /// Walks the query in a node's Subquery child.
    fn subquery_of(&mut self, id: NodeId, outer: Option<BlockId>) -> Option<BlockId> {
        let subquery = self.child(id, NodeKind::Subquery)?;
        let query = self.first_child(subquery)?;
        self.query(query, outer)
    }

    fn body(&mut self, body: NodeId, query: NodeId, outer: Option<BlockId>) -> Option<BlockId> {
        match self.tree.kind(body) {
            NodeKind::Subquery => {
                let query = self.first_child(body)?;
                self.query(query, outer)
            }
            NodeKind::SetOperation { .. } => {
                let mut first = None;
                for part in self.tree.children(body) {
                    let block = self.body(part, query, outer);
                    first = first.or(block);
                }
                first
            }
            _ => Some(self.select(body, query, outer)),
        }
    }

    /// Walks a SELECT, VALUES or TABLE, and returns its new block.
    fn select(&mut self, select: NodeId, query: NodeId, outer: Option<BlockId>) -> BlockId {
        let block = self.add_block(select, query, outer);
        if self.tree.kind(select) == NodeKind::Table {
            self.table(select, block);
            return block;
        }
        self.from(select, block);
        for clause in self.tree.children(select) {
            let place = match self.tree.kind(clause) {
                NodeKind::From | NodeKind::Into => continue,
                NodeKind::GroupBy { .. } => Clause::Group,
                NodeKind::Having => Clause::Having,
                _ => Clause::Any,
            };
            self.expression(clause, block, place);
        }
        self.where_conditions(select, block);
        block
    }

    /// Walks the tables of a block, then the conditions of their joins.
    fn from(&mut self, parent: NodeId, block: BlockId) {
        let Some(from) = self.child(parent, NodeKind::From) else {
            return;
        };
        for table in self.tree.children(from) {
            self.table(table, block);
        }
        for index in 0..self.joins[block.0].len() {
            let node = self.joins[block.0][index].node;
            if let Some(on) = self.child(node, NodeKind::On) {
                self.expression(on, block, Clause::Any);
                self.conditions(on, block, ConditionPlace::On(node));
            }
        }
    }

    fn where_conditions(&mut self, parent: NodeId, block: BlockId) {
        if let Some(condition) = self.child(parent, NodeKind::Where) {
            self.conditions(condition, block, ConditionPlace::Where);
        }
    }

    /// Collects the top-level AND terms below a node as conditions.
    fn conditions(&mut self, id: NodeId, block: BlockId, place: ConditionPlace) {
        for child in self.tree.children(id) {
            let node = self.tree.bare(child);
            if self.tree.kind(node) == NodeKind::Operator(Operator::And) {
                self.conditions(node, block, place);
            } else {
                let condition = Condition { node, place };
                self.names.blocks[block.0].conditions.push(condition);
            }
        }
    }

    /// Adds the tables and joins of one item of FROM.
    fn table(&mut self, id: NodeId, block: BlockId) {
        let outer = self.names.block(block).outer;
        let source = match self.tree.kind(id) {
            NodeKind::Join(kind) => return self.join(id, kind, block),
            NodeKind::Tables => {
                for table in self.tree.children(id) {
                    self.table(table, block);
                }
                return;
            }
            NodeKind::Derived { lateral } => {
                // A LATERAL derived table sees the tables before it. Other derived tables see only the outer blocks.
                let outer = if lateral { Some(block) } else { outer };
                Source::Query {
                    definition: id,
                    first: self.subquery_of(id, outer),
                }
            }
            NodeKind::TableFunction => {
                self.expression(id, block, Clause::Any);
                Source::Function
            }
            _ => self.named_source(id),
        };
        self.add_table(id, block, source);
    }

    fn add_table(&mut self, node: NodeId, block: BlockId, source: Source) -> TableId {
        let alias = self.child(node, NodeKind::Alias);
        let alias = alias.and_then(|alias| self.first_child(alias));
        self.names.tables.push(TableUse {
            node,
            block,
            source,
            alias: alias.map(|name| self.tree.span(name)),
            null_supplied: false,
            changes: false,
        });
        let id = TableId(self.names.tables.len() - 1);
        self.names.blocks[block.0].tables.push(id);
        id
    }

    fn named_source(&self, table: NodeId) -> Source {
        let names = self.tree.children(table);
        let names = names.filter(|child| self.tree.kind(*child) == NodeKind::Name);
        let names: Vec<_> = names.map(|name| self.tree.span(name)).collect();
        let name = names.last().copied().unwrap_or_default();
        if names.len() > 1 {
            return Source::Stored {
                schema: Some(names[0]),
                name,
            };
        }
        let common = if self.commons.is_empty() {
            None
        } else {
            self.commons
                .get(&name.name_of(self.sql).to_ascii_lowercase())
        };
        let Some(common) = common.and_then(|same| same.last()) else {
            return Source::Stored { schema: None, name };
        };
        let defined = self.first_child(common.definition);
        let is_same = |id: NodeId| self.tree.span(id).name_of(self.sql) == name.name_of(self.sql);
        if defined.is_some_and(is_same) {
            Source::Query {
                definition: common.definition,
                first: common.first,
            }
        } else {
            Source::Unclear { name }
        }
    }

    fn join(&mut self, id: NodeId, kind: JoinKind, block: BlockId) {
        let mut sides = self.tree.children(id);
        let (Some(left), Some(right)) = (sides.next(), sides.next()) else {
            return;
        };
        let place = |walker: &Self| walker.names.block(block).tables.len();
        let start = place(self);
        self.table(left, block);
        let middle = place(self);
        self.table(right, block);
        let end = place(self);
        let null_supplied = match kind {
            JoinKind::Left | JoinKind::NaturalLeft => middle..end,
            JoinKind::Right | JoinKind::NaturalRight => start..middle,
            _ => 0..0,
        };
        for table in &self.names.blocks[block.0].tables[null_supplied] {
            self.names.tables[table.0].null_supplied = true;
        }
        self.joins[block.0].push(Joined {
            node: id,
            kind,
            left: start..middle,
            right: middle..end,
        });
    }

    pub fn expression(&mut self, id: NodeId, block: BlockId, clause: Clause) {
        match self.tree.kind(id) {
            NodeKind::Column => {
                let owner = self.owner(id, block, clause);
                self.names.columns.push(ColumnUse {
                    node: id,
                    block,
                    owner,
                });
            }
            NodeKind::Subquery => {
                if let Some(query) = self.first_child(id) {
                    self.query(query, Some(block));
                }
            }
            NodeKind::Call {
                function: Function::Values,
                ..
            } => {
                let column = self.tree.children(id).nth(1);
                self.target_column(column, block);
            }
            _ => {
                for child in self.tree.children(id) {
                    self.expression(child, block, clause);
                }
            }
        }
    }

    fn insert(&mut self, insert: NodeId) {
        let block = self.add_block(insert, insert, None);
        let Some(target) = self.tree.child(insert, |kind| kind == NodeKind::Table) else {
            return;
        };
        let source = self.named_source(target);
        let table = self.add_table(target, block, source);
        self.names.tables[table.0].changes = true;
        if let Some(alias) = self.child(insert, NodeKind::RowAlias) {
            let row = self.add_table(alias, block, Source::NewRow);
            let name = self.first_child(alias).map(|name| self.tree.span(name));
            self.names.tables[row.0].alias = name;
        }
        for part in self.tree.children(insert) {
            match self.tree.kind(part) {
                NodeKind::Table | NodeKind::RowAlias => {}
                // ON DUPLICATE KEY UPDATE may refer to the columns of this query's tables.
                NodeKind::Query => {
                    let selected = self.query(part, None);
                    self.names.blocks[block.0].outer = selected;
                }
                NodeKind::Columns => {
                    for column in self.tree.children(part) {
                        self.target_column(Some(column), block);
                    }
                }
                NodeKind::Assignments | NodeKind::OnDuplicate => {
                    for assignment in self.tree.children(part) {
                        let mut sides = self.tree.children(assignment);
                        self.target_column(sides.next(), block);
                        if let Some(value) = sides.next() {
                            self.expression(value, block, Clause::Any);
                        }
                    }
                }
                _ => self.expression(part, block, Clause::Any),
            }
        }
    }

    /// Records a column that can only belong to the INSERT's target table.
    fn target_column(&mut self, column: Option<NodeId>, block: BlockId) {
        let target = self.names.block(block).tables.first();
        if let (Some(node), Some(target)) = (column, target) {
            let owner = Owner::Table(*target);
            self.names.columns.push(ColumnUse { node, block, owner });
        }
    }

    /// Walks an UPDATE or a DELETE.
    fn change(&mut self, root: NodeId) {
        let with = self.tree.children(root).next();
        if let Some(with) = with
            && let NodeKind::With { recursive } = self.tree.kind(with)
        {
            // The WITH tables stay in scope until the end of the statement.
            self.with(with, recursive, None);
        }
        let block = self.add_block(root, root, None);
        self.from(root, block);
        for part in self.tree.children(root) {
            match self.tree.kind(part) {
                NodeKind::With { .. } | NodeKind::From => {}
                NodeKind::Targets => self.targets(part, block),
                _ => self.expression(part, block, Clause::Any),
            }
        }
        self.where_conditions(root, block);
    }

    fn targets(&mut self, targets: NodeId, block: BlockId) {
        for target in self.tree.children(targets) {
            let parts: Vec<_> = self.tree.children(target).collect();
            if let Some(table) = self.table_named(&parts, block) {
                self.names.tables[table.0].changes = true;
            }
        }
    }

    /// Marks the written tables: those with assigned columns in an UPDATE, or the table of a single-table DELETE.
    fn mark_changes(&mut self) {
        let root = self.tree.root();
        let assignments = match self.tree.kind(root) {
            NodeKind::Update { .. } => self.child(root, NodeKind::Assignments),
            NodeKind::Delete { .. } if self.child(root, NodeKind::Targets).is_none() => {
                let block = self.names.blocks.iter().find(|block| block.node == root);
                if let Some(table) = block.and_then(|block| block.tables.first()) {
                    self.names.tables[table.0].changes = true;
                }
                None
            }
            _ => None,
        };
        let Some(assignments) = assignments else {
            return;
        };
        for assignment in self.tree.children(assignments) {
            let column = self.first_child(assignment);
            let column = column.and_then(|column| self.names.column(column));
            if let Some(Owner::Table(table)) = column.map(|column| column.owner) {
                self.names.tables[table.0].changes = true;
            }
        }
    }
}
