//! Parses SELECT, INSERT, REPLACE, UPDATE and DELETE into trees, with MySQL's precedence. A tree is never modified or
//! printed as SQL: the planner rewrites a statement by replacing byte ranges of the original.
//!
//! ```
//! use vt_sql::LexOptions;
//! use vt_sql::syntax::{Modes, NodeKind, parse};
//!
//! let sql = b"SELECT a FROM t WHERE id = 7";
//! let tree = parse(sql, &LexOptions::default(), Modes::default()).unwrap();
//! let table = tree.descendants(tree.root()).find(|id| tree.kind(*id) == NodeKind::Table).unwrap();
//! assert_eq!(tree.span(table).of(sql), b"t");
//! ```
//!
//! The parser does not decide whether a statement is valid: the server checks names, types and many rare constructs. If
//! the parser returns a tree, the server parses the statement in the same way.

mod arguments;
mod builder;
mod cursor;
mod error;
mod expression;
mod function;
pub mod names;
mod node;
mod parser;
mod primary;
mod query;
mod table;
#[cfg(test)]
mod tests;
mod token;
mod tree;
mod window;
mod word;
mod write;

pub use error::{Problem, SyntaxError};
pub use node::{
    Function, JoinKind, Literal, Node, NodeId, NodeKind, Operator, Prefix, SetOperator, Test,
};
pub use tree::Tree;

use crate::options::LexOptions;

/// The deepest nesting of parentheses and prefix operators. MySQL allows more, but real SQL needs less.
pub const NESTING_MAX: usize = 100;
/// The most levels of subqueries, as in MySQL.
pub const SUBQUERIES_MAX: usize = 63;
/// The most nodes from the root to a leaf, so that recursive functions can walk a tree.
pub const HEIGHT_MAX: usize = 500;

/// The most tokens in a statement. Each takes about 30 bytes, including its share of the tree.
pub const TOKENS_MAX: usize = 16_000_000;
/// The most array entries reserved in advance. A long statement may have few tokens, because one literal can fill it.
const RESERVED_MAX: usize = 4_096;

/// The most tables in one FROM clause, including those in parentheses. It is MySQL's limit.
pub const TABLES_MAX: usize = 61;

/// The `sql_mode` flags that change operator precedence or inserted values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Modes {
    /// PIPES_AS_CONCAT: `||` concatenates.
    pub pipes_as_concat: bool,
    /// HIGH_NOT_PRECEDENCE: `NOT a = b` is `(NOT a) = b`.
    pub high_not_precedence: bool,
    /// NO_AUTO_VALUE_ON_ZERO: an inserted 0 is stored, and generates no AUTO_INCREMENT value.
    pub zero_is_a_value: bool,
    /// PAD_CHAR_TO_FULL_LENGTH: a CHAR value is read with its trailing spaces.
    pub pads_chars: bool,
    /// ALLOW_INVALID_DATES or TIME_TRUNCATE_FRACTIONAL: a string may stand for another time.
    pub has_own_dates: bool,
}

impl Modes {
    /// Reads a `sql_mode` value, as the session tracker reports it.
    pub fn of_sql_mode(sql_mode: &[u8]) -> Self {
        let has = |wanted: &[u8]| {
            sql_mode
                .split(|byte| *byte == b',')
                .any(|mode| mode.trim_ascii().eq_ignore_ascii_case(wanted))
        };
        Modes {
            pipes_as_concat: has(b"PIPES_AS_CONCAT") || has(b"ANSI"),
            high_not_precedence: has(b"HIGH_NOT_PRECEDENCE"),
            zero_is_a_value: has(b"NO_AUTO_VALUE_ON_ZERO"),
            has_own_dates: has(b"ALLOW_INVALID_DATES") || has(b"TIME_TRUNCATE_FRACTIONAL"),
            pads_chars: has(b"PAD_CHAR_TO_FULL_LENGTH"),
        }
    }
}

/// Parses the first statement of a text.
pub fn parse(sql: &[u8], options: &LexOptions, modes: Modes) -> Result<Tree, SyntaxError> {
    parse_from(sql, 0, options, modes)
}

/// Parses the statement that begins at `offset`. Its spans still count from the start of `sql`.
pub fn parse_from(
    sql: &[u8],
    offset: usize,
    options: &LexOptions,
    modes: Modes,
) -> Result<Tree, SyntaxError> {
    let tokens = token::tokens(sql, offset, options)?;
    let nodes = builder::TreeBuilder::for_tokens(tokens.len());
    let mut parser = parser::Parser::new(cursor::Cursor::new(sql, tokens, modes), nodes);
    let root = parser.query_or_write();
    match root.and_then(|root| parser.cursor.expect_end().map(|()| root)) {
        Ok(root) => Ok(parser.nodes.into_tree(root)),
        Err(cursor::Stop) => Err(parser.cursor.error.unwrap_or(SyntaxError {
            span: crate::token::Span::new(offset, offset),
            problem: Problem::NoQuery,
        })),
    }
}

/// Parses the queries and writes within a first statement of any kind, such as the SELECT of a CREATE VIEW, and skips
/// the rest. `TABLE t` counts as a query, also in `ALTER TABLE t`.
pub fn parse_embedded(sql: &[u8], options: &LexOptions, modes: Modes) -> Vec<Tree> {
    let mut trees = Vec::new();
    let Ok(tokens) = token::tokens(sql, 0, options) else {
        return trees;
    };
    let mut cursor = cursor::Cursor::new(sql, tokens, modes);
    while cursor.what() != token::What::End {
        // A parenthesis may open an expression as well as a query.
        if cursor.accept_sign(token::Sign::Open) {
            continue;
        }
        let start = cursor.here();
        let mut parser = parser::Parser::new(cursor, builder::TreeBuilder::for_tokens(0));
        if let Ok(root) = parser.query_or_write() {
            trees.push(parser.nodes.into_tree(root));
        }
        cursor = parser.cursor;
        if cursor.here() == start {
            cursor.step();
        }
    }
    trees
}
