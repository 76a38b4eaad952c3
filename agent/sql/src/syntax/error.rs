//! Parse errors. They have a position, and distinguish unexpected input from constructs that the parser does not
//! support, so that a known gap in the parser is not reported as the user's mistake.

use crate::token::Span;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{problem}")]
pub struct SyntaxError {
    /// The byte range of the first unexpected token; empty at the end of the statement.
    pub span: Span,
    pub problem: Problem,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The input is invalid in MySQL, or is valid syntax that this parser does not know.
    #[error("{0} was expected")]
    Expected(&'static str),
    /// Valid MySQL syntax that this parser does not support.
    #[error("{0}; rewrite the query without it")]
    Unsupported(&'static str),
    /// Neither SELECT, INSERT, REPLACE, UPDATE nor DELETE.
    #[error("this kind of statement here; use SELECT, INSERT, REPLACE, UPDATE or DELETE")]
    NoQuery,
    #[error(
        "a statement that is nested too deeply; use at most {} levels of subqueries, {} of parentheses, and {} of operators",
        super::SUBQUERIES_MAX,
        super::NESTING_MAX,
        super::HEIGHT_MAX
    )]
    TooDeep,
    #[error("a join of more than {} tables; split the query", super::TABLES_MAX)]
    TooManyTables,
    #[error(
        "a statement of more than {} words, values and signs; split it",
        super::TOKENS_MAX
    )]
    TooManyTokens,
    #[error("a statement of 4 GiB or more; split it")]
    TooLong,
    /// Servers may parse the SQL differently, because of a version comment or an unknown character set.
    #[error(
        "SQL that servers may read in different ways; use the character set utf8mb4, and no version comments"
    )]
    Unclear,
}
