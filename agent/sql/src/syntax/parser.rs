//! The parser state that all grammar rules share: the cursor, the nodes built so far, and the limits.

use super::builder::{Children, TreeBuilder};
use super::cursor::{Cursor, Parsed};
use super::error::Problem;
use super::node::{NodeId, NodeKind};
use super::token::Sign;
use super::{HEIGHT_MAX, NESTING_MAX, SUBQUERIES_MAX};

/// The parser's methods are the grammar rules that build nodes. Rules that only read tokens belong to [`Cursor`].
pub(super) struct Parser<'a> {
    pub cursor: Cursor<'a>,
    pub nodes: TreeBuilder,
    nesting: usize,
    /// How many queries enclose the next token.
    queries: usize,
    /// The number of tables in the query block that is being parsed.
    pub tables: usize,
}

impl<'a> Parser<'a> {
    pub fn new(cursor: Cursor<'a>, nodes: TreeBuilder) -> Self {
        Parser {
            cursor,
            nodes,
            nesting: 0,
            queries: 0,
            tables: 0,
        }
    }

    /// Runs a rule, and adds its node, if it has one, to `children`.
    #[inline]
    pub fn child<T: Into<Option<NodeId>>>(
        &mut self,
        children: &mut Children,
        rule: impl FnOnce(&mut Self) -> Parsed<T>,
    ) -> Parsed<()> {
        let node = rule(self)?;
        self.nodes.add(children, node);
        Ok(())
    }

    pub fn name(&mut self) -> Parsed {
        if !self.cursor.is_name() {
            return self.cursor.expected("a name");
        }
        self.leaf(NodeKind::Name)
    }

    /// Runs `inner` one nesting level deeper. Fails beyond `NESTING_MAX`.
    #[inline]
    pub fn nested<T>(&mut self, inner: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        // The statement and each subquery take two levels for themselves: one for the query, and one for a clause.
        if self.nesting >= NESTING_MAX + 2 * self.queries.max(1) {
            return self.cursor.fail(Problem::TooDeep);
        }
        self.nesting += 1;
        let result = inner(self);
        self.nesting -= 1;
        result
    }

    /// Like `nested`, for a query. Fails beyond `SUBQUERIES_MAX`.
    pub fn nested_query<T>(&mut self, inner: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        if self.queries == SUBQUERIES_MAX {
            return self.cursor.fail(Problem::TooDeep);
        }
        self.queries += 1;
        let result = self.nested(inner);
        self.queries -= 1;
        result
    }

    /// Consumes the next token as a node without children.
    pub fn leaf(&mut self, kind: NodeKind) -> Parsed {
        let start = self.cursor.here();
        self.cursor.step();
        self.finish(kind, start, Children::default())
    }

    /// Creates a node that spans from `start` to the last consumed token.
    pub fn finish(&mut self, kind: NodeKind, start: u32, children: Children) -> Parsed {
        let end = self.cursor.end_of_last().max(start);
        if usize::from(children.height) >= HEIGHT_MAX {
            return self.cursor.fail(Problem::TooDeep);
        }
        Ok(self.nodes.push(kind, start, end, children))
    }

    pub fn wrap(&mut self, kind: NodeKind, start: u32, child: NodeId) -> Parsed {
        let children = self.nodes.siblings(&[child]);
        self.finish(kind, start, children)
    }

    /// Parses a comma-separated list of items, without any surrounding parentheses.
    pub fn list(&mut self, kind: NodeKind, mut item: impl FnMut(&mut Self) -> Parsed) -> Parsed {
        let start = self.cursor.here();
        let mut children = Children::default();
        loop {
            self.child(&mut children, &mut item)?;
            if !self.cursor.accept_sign(Sign::Comma) {
                return self.finish(kind, start, children);
            }
        }
    }

    /// Parses a comma-separated list in parentheses, which become part of the node. `may_be_empty` allows an empty one.
    pub fn list_in_parentheses(
        &mut self,
        kind: NodeKind,
        may_be_empty: bool,
        mut item: impl FnMut(&mut Self) -> Parsed,
    ) -> Parsed {
        let start = self.cursor.here();
        self.cursor.open()?;
        let mut children = Children::default();
        if !(may_be_empty && self.cursor.is_sign(Sign::Close)) {
            loop {
                self.child(&mut children, &mut item)?;
                if !self.cursor.accept_sign(Sign::Comma) {
                    break;
                }
            }
        }
        self.cursor.close()?;
        self.finish(kind, start, children)
    }
}
