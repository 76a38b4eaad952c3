//! Queries that are cut from the client's write, to find its rows or to compute its values.
//!
//! A write reads the latest rows of its other tables, and locks them. A SELECT does that only in the blocks that have a
//! locking clause of their own. So [`QueryBuilder`] is the only way to get a [`Query`] with the client's expressions, and it
//! adds those clauses to whatever it copies.

use vt_sql::{
    LexOptions, Lexer,
    splice::Splices,
    syntax::{
        NodeId, NodeKind, Tree,
        names::{self, Block, Names, TableId, has_volatile},
    },
};

use super::{Item, Query};
use crate::sharding::catalog::{Catalog, Isolation, home};

/// The lock that one MySQL server takes on the rows that it reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowLock {
    Shared,
    Exclusive,
}

/// A client's statement, as the source of queries.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    pub sql: &'a [u8],
    pub tree: &'a Tree,
    pub names: &'a Names,
    pub catalog: &'a dyn Catalog,
}

impl<'a> Source<'a> {
    /// Whether MySQL takes shared locks on the rows of the tables for which the statement has no locking clause.
    pub fn locks_all_reads(&self) -> bool {
        let (tree, level) = (self.tree, self.catalog.isolation());
        let is_exempt = match tree.kind(tree.root()) {
            NodeKind::Query => return level == Isolation::Serializable,
            NodeKind::Insert { .. } => tree
                .child(tree.root(), |it| it == NodeKind::Query)
                .is_some(),
            NodeKind::Update { .. } => self.own_block().is_none_or(|it| it.tables.len() == 1),
            _ => false,
        };
        // Below REPEATABLE READ, InnoDB exempts only INSERT .. SELECT and an UPDATE without a join.
        level > Isolation::ReadCommitted || !is_exempt
    }

    /// The FOR UPDATE or FOR SHARE clause for a table.
    pub fn clause(&self, table: TableId) -> Option<NodeId> {
        let (tree, used) = (self.tree, self.names.table(table));
        let names::Source::Stored { schema, name } = used.source else {
            return None;
        };
        let is_named = |node: NodeId| {
            let last = tree.span(tree.children(node).last().unwrap_or(node));
            let (named, own) = (last.name_of(self.sql), used.alias.unwrap_or(name));
            let schema = schema.map(|it| it.name_of(self.sql));
            home(self.catalog, schema.as_deref())
                .is_some_and(|it| it.0.is_same_table(&named, &own.name_of(self.sql)))
        };
        let mut locks = self.names.block(used.block).locks.iter().copied();
        locks.find(|lock| {
            let mut named = tree.children(*lock).peekable();
            named.peek().is_none() || named.any(is_named)
        })
    }

    /// The lock on the rows that the statement reads of a table. `None` if it reads them from a snapshot, or only inserts.
    pub fn lock(&self, table: TableId) -> Option<RowLock> {
        if self.names.table(table).changes {
            let inserts = matches!(self.tree.kind(self.tree.root()), NodeKind::Insert { .. });
            return (!inserts).then_some(RowLock::Exclusive);
        }
        match self.clause(table).map(|it| self.tree.kind(it)) {
            Some(NodeKind::Lock {
                exclusive: true, ..
            }) => Some(RowLock::Exclusive),
            Some(_) => Some(RowLock::Shared),
            None => self.locks_all_reads().then_some(RowLock::Shared),
        }
    }

    /// Begins a query.
    pub fn query(self) -> QueryBuilder<'a> {
        let locks = self.locks_all_reads().then(|| self.shared_locks());
        QueryBuilder {
            source: self,
            locks: locks.unwrap_or_default(),
            sql: Vec::new(),
        }
    }

    /// The whole statement, with a lock in each of its blocks.
    pub fn all_shared(&self) -> Vec<u8> {
        self.shared_locks().apply(self.sql).bytes
    }

    /// The block of the write itself.
    fn own_block(&self) -> Option<&'a Block> {
        let changed = self.names.tables.iter().find(|it| it.changes)?;
        Some(self.names.block(changed.block))
    }

    /// The names by which a locking clause refers to the block's tables that `is_wanted` selects. It leaves out derived
    /// tables and those of MySQL's own schemas, which take no lock.
    fn lockable(&self, block: &Block, is_wanted: impl Fn(TableId) -> bool) -> Vec<&'a [u8]> {
        let name = |id: &TableId| {
            let table = self.names.table(*id);
            let names::Source::Stored { schema, name } = table.source else {
                return None;
            };
            home(
                self.catalog,
                schema.map(|it| it.name_of(self.sql)).as_deref(),
            )?;
            is_wanted(*id).then(|| table.alias.unwrap_or(name).of(self.sql))
        };
        block.tables.iter().filter_map(name).collect()
    }

    /// Adds FOR SHARE for each table that has no locking clause, except in the block of the write itself.
    fn shared_locks(&self) -> Splices {
        let (tree, own) = (self.tree, self.own_block().map(|it| it.node));
        let mut splices = Splices::default();
        for block in self.names.blocks.iter().filter(|it| Some(it.node) != own) {
            let unlocked = self.lockable(block, |it| self.clause(it).is_none());
            let is_stored = |it: &&TableId| {
                matches!(self.names.table(**it).source, names::Source::Stored { .. })
            };
            let clause = match unlocked.len() {
                0 => continue,
                count if count == block.tables.iter().filter(is_stored).count() => {
                    b" FOR SHARE".to_vec()
                }
                _ => [b" FOR SHARE OF ", &unlocked.join(&b", "[..])[..]].concat(),
            };
            if let Some(last) = block.locks.last() {
                splices.insert(tree.span(*last).end, clause);
            } else if tree.children(block.query).any(|it| it == block.node) {
                splices.insert(tree.span(block.query).end, clause);
            } else {
                // Use parentheses: a clause after a UNION would lock only its last SELECT.
                splices.insert(tree.span(block.node).start, "(");
                splices.insert(tree.span(block.node).end, [&clause[..], b")"].concat());
            }
        }
        splices
    }
}

/// A query that is being put together from parts of a write.
pub struct QueryBuilder<'a> {
    source: Source<'a>,
    locks: Splices,
    sql: Vec<u8>,
}

impl QueryBuilder<'_> {
    /// Appends text of the planner's own, which reads no table.
    pub fn text(&mut self, text: impl AsRef<[u8]>) -> &mut Self {
        self.sql.extend_from_slice(text.as_ref());
        self
    }

    /// Appends a part of the client's statement.
    pub fn node(&mut self, node: NodeId) -> &mut Self {
        let Source { sql, tree, .. } = self.source;
        self.text(self.locks.within(sql, tree.span(node)).bytes)
    }

    /// Adds these columns of the client's statement to its select list `list`, wherever that is appended.
    pub fn select_too(&mut self, list: NodeId, columns: &[NodeId]) -> &mut Self {
        let Source { sql, tree, .. } = self.source;
        for (at, column) in columns.iter().enumerate() {
            let alias = format!(" AS `vt read {at}`");
            let item = [b", ", tree.span(*column).of(sql), alias.as_bytes()].concat();
            self.locks.insert(tree.span(list).end, item);
        }
        self
    }

    /// Appends the locking clause of an UPDATE or DELETE: exclusive for the changed tables, and shared for the others.
    pub fn locks_of_write(&mut self) -> &mut Self {
        let source = self.source;
        let tables = |changes: bool| {
            let is_wanted = |it| source.names.table(it).changes == changes;
            let names = source.own_block().map(|it| source.lockable(it, is_wanted));
            names.unwrap_or_default()
        };
        let (changed, joined) = (tables(true), tables(false));
        let mut names = [&changed[..], &joined].concat();
        names.sort_unstable();
        // OF cannot tell apart two tables of one name in different keyspaces.
        if joined.is_empty() || names.windows(2).any(|it| it[0] == it[1]) {
            return self.text(" FOR UPDATE");
        }
        self.text(" FOR UPDATE OF ").text(changed.join(&b", "[..]));
        self.text(" FOR SHARE OF ").text(joined.join(&b", "[..]))
    }

    /// Removes the options that MySQL accepts only in an outermost SELECT. None of them changes its rows.
    pub fn without_options(&mut self, options: &LexOptions) -> &mut Self {
        const OPTIONS: [&[u8]; 3] = [
            b"HIGH_PRIORITY",
            b"SQL_BUFFER_RESULT",
            b"SQL_CALC_FOUND_ROWS",
        ];
        let tokens = Lexer::new(&self.sql, options).map(|it| it.span.of(&self.sql));
        let kept = tokens.filter(|token| !OPTIONS.iter().any(|it| it.eq_ignore_ascii_case(token)));
        self.sql = kept.flatten().copied().collect();
        self
    }

    /// Takes the query, whose columns are `items`. The next one can then be put together.
    pub fn finish(&mut self, items: Vec<Item>) -> Query {
        let tree = self.source.tree;
        let is_nested = tree
            .child(tree.root(), |it| it == NodeKind::Query)
            .is_some_and(|query| {
                let has = |wanted: fn(NodeKind) -> bool| tree.child(query, wanted).is_some();
                has(|it| matches!(it, NodeKind::OrderBy | NodeKind::Limit { .. }))
                    && !has(|it| matches!(it, NodeKind::Select { .. }))
            });
        Query {
            is_volatile: has_volatile(tree, self.source.sql),
            is_nested,
            ..Query::new(std::mem::take(&mut self.sql), items)
        }
    }
}
