//! Limits the memory, tables and query nesting that planning one statement may use.
//!
//! Memory is reserved by estimate before it is used. Reaching a limit refuses the whole statement, even inside an
//! optional rewrite that would otherwise ignore the error.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use vt_sql::{
    LexOptions, Lexer,
    syntax::{
        NodeId, NodeKind, Problem, TOKENS_MAX, Tree,
        names::{Names, Source},
    },
};

use crate::sharding::catalog::Catalog;
use crate::sharding::limits::{AGGREGATES_MAX, QUERY_DEPTH_MAX, TABLE_USES_MAX};
use crate::sharding::refusal::Refusal;

/// The estimated memory per token, for the parse tree and what the planner derives from it.
const BYTES_PER_TOKEN: usize = 64;
/// SQL text counts twice in memory estimates, because it is copied about once more on its way to a server.
const COPIES: usize = 2;
/// Memory up to this size needs no reservation, so ordinary statements never touch the budget that all sessions share.
const FREE_BYTES: usize = 1 << 20;

pub struct Allowance<'a> {
    catalog: &'a dyn Catalog,
    /// The memory for the SQL texts being planned: the current one, and those that it is nested in.
    parsed_bytes: Cell<usize>,
    /// The memory for the SQL generated for servers, which is kept until the statement ends.
    written_bytes: Cell<usize>,
    refusal: RefCell<Option<Refusal>>,
}

impl<'a> Allowance<'a> {
    pub fn new(catalog: &'a dyn Catalog) -> Self {
        Allowance {
            catalog,
            parsed_bytes: Cell::new(0),
            written_bytes: Cell::new(0),
            refusal: RefCell::new(None),
        }
    }

    pub fn refuse(&self, refusal: Refusal) -> Refusal {
        self.refusal.borrow_mut().get_or_insert(refusal).clone()
    }

    fn hold(&self) -> Result<(), Refusal> {
        if let Some(refusal) = &*self.refusal.borrow() {
            return Err(refusal.clone());
        }
        let bytes = self.parsed_bytes.get() + self.written_bytes.get();
        let held = self.catalog.hold_memory(bytes.saturating_sub(FREE_BYTES));
        held.map_err(|it| self.refuse(it))
    }

    /// Reserves memory for parsing `sql`, and then runs `plan`, which parses and plans it.
    pub fn parsing<T>(
        &self,
        sql: &[u8],
        options: &LexOptions,
        plan: impl FnOnce() -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mut tokens = sql.len();
        if tokens > FREE_BYTES / BYTES_PER_TOKEN / 4 {
            let all = Lexer::new(sql, options).filter(|it| !it.kind.is_trivia());
            tokens = all.take(TOKENS_MAX + 1).count();
        }
        if tokens > TOKENS_MAX {
            return Err(self.refuse(Refusal::Construct(Problem::TooManyTokens.to_string())));
        }
        let bytes = self.parsed_bytes.get();
        self.parsed_bytes
            .set(bytes + tokens * BYTES_PER_TOKEN + sql.len() * COPIES);
        let planned = self.hold().and_then(|()| plan());
        self.parsed_bytes.set(bytes);
        planned
    }

    /// Reserves memory for SQL that may be generated many times: for each shard, or for each use of a view or variable.
    pub fn claim(&self, length: usize) -> Result<(), Refusal> {
        self.written_bytes
            .set(self.written_bytes.get() + length * COPIES);
        self.hold()
    }

    /// Collects nested statements, failing if they exceed the memory limit. Their reservation is then released.
    pub fn collect(
        &self,
        texts: impl IntoIterator<Item = Vec<u8>>,
    ) -> Result<Vec<Vec<u8>>, Refusal> {
        let before = self.written_bytes.get();
        let claim = |text: Vec<u8>| self.claim(text.len()).map(|()| text);
        let all = texts.into_iter().map(claim).collect();
        self.written_bytes.set(before);
        all
    }

    pub fn is_exceeded(&self) -> bool {
        self.refusal.borrow().is_some()
    }

    /// Generates SQL and reserves its memory, for a caller that cannot fail. Over a limit it returns an empty text, and
    /// [`Self::finish`] fails later.
    pub fn text(&self, write: impl FnOnce() -> Vec<u8>) -> Vec<u8> {
        if self.is_exceeded() {
            return Vec::new();
        }
        let text = write();
        self.claim(text.len()).map(|()| text).unwrap_or_default()
    }

    /// Releases all memory except that of the SQL for servers. Fails if a limit was reached at any time.
    pub fn finish(&self) -> Result<(), Refusal> {
        self.hold()
    }

    /// Checks the limits on aggregates, tables and depth. A CTE counts at each use, as in the planner and MySQL.
    pub fn check_shape(&self, tree: &Tree, names: &Names) -> Result<(), Refusal> {
        let is_aggregate = |it: &NodeId| matches!(tree.kind(*it), NodeKind::Call { function, .. } if function.is_aggregate());
        let aggregates = || tree.descendants(tree.root()).filter(is_aggregate).count();
        if tree.size() > AGGREGATES_MAX && aggregates() > AGGREGATES_MAX {
            let what = format!("more than {AGGREGATES_MAX} aggregates in one statement; split it");
            return Err(self.refuse(Refusal::Construct(what)));
        }
        if names.blocks.len() == 1 {
            return Ok(());
        }
        let uses = names.tables.iter().map(|it| (it.node, it.source));
        let mut walk = Walk {
            tree,
            sources: uses.collect(),
            definitions: BTreeMap::new(),
        };
        let shape = walk.shape(tree.root());
        let largest = walk.definitions.values().map(|it| it.tables).max();
        let tables = shape.tables.max(names.tables.len());
        let what = if shape.depth > QUERY_DEPTH_MAX {
            format!(
                "more than {QUERY_DEPTH_MAX} levels of subqueries, views and common table expressions; simplify the statement"
            )
        } else if tables.max(largest.unwrap_or(0)) > TABLE_USES_MAX {
            format!(
                "more than {TABLE_USES_MAX} uses of tables in one statement, with those in its views and common table expressions; split it"
            )
        } else {
            return Ok(());
        };
        Err(self.refuse(Refusal::Construct(what)))
    }
}

/// The table count and nesting depth of part of a statement, with each common table expression expanded at each use.
#[derive(Clone, Copy, Default)]
struct Shape {
    tables: usize,
    depth: usize,
}

struct Walk<'a> {
    tree: &'a Tree,
    sources: BTreeMap<NodeId, Source>,
    /// The shapes of the common table expressions seen so far. Each precedes its uses, except recursive ones.
    definitions: BTreeMap<NodeId, Shape>,
}

impl Walk<'_> {
    fn shape(&mut self, node: NodeId) -> Shape {
        let mut shape = Shape::default();
        if let Some(source) = self.sources.get(&node) {
            if let Source::Query { definition, .. } = source {
                shape = self
                    .definitions
                    .get(definition)
                    .copied()
                    .unwrap_or_default();
            }
            shape.tables = shape.tables.saturating_add(1);
        }
        for child in self.tree.children(node) {
            let inner = self.shape(child);
            shape.tables = shape.tables.saturating_add(inner.tables);
            shape.depth = shape.depth.max(inner.depth);
        }
        match self.tree.kind(node) {
            NodeKind::Subquery => shape.depth += 1,
            NodeKind::CommonTable => {
                self.definitions.insert(node, shape);
                // The tables of a common table expression count where it is used, not where it is defined.
                shape.tables = 0;
            }
            _ => {}
        }
        shape
    }
}
