//! Classifies SQL as a [`Statement`]. The first words give the kind; one pass over the rest finds the traits, the
//! schema names and the end. Nothing is rejected: an unknown statement is `Kind::Other`, and the server decides whether
//! it is valid.

mod body;
mod definition;
mod head;
mod program;
mod session;
mod set;
mod transaction;

use crate::cursor::Cursor;
use crate::options::LexOptions;
use crate::statement::{Kind, Statement};
use crate::token::{Span, TokenKind};
use crate::traits::Traits;

/// The kind and traits that follow from a statement's first words.
pub(crate) struct Head {
    kind: Kind,
    traits: Traits,
    /// CREATE PROCEDURE, FUNCTION, TRIGGER, EVENT: a body with semicolons of its own may follow.
    is_program: bool,
}

impl Head {
    fn of(kind: Kind) -> Head {
        Head {
            kind,
            traits: Traits::NONE,
            is_program: false,
        }
    }

    fn with(kind: Kind, traits: Traits) -> Head {
        Head {
            kind,
            traits,
            is_program: false,
        }
    }
}

/// Classifies the first statement of a text.
pub fn classify(sql: &[u8], options: &LexOptions) -> Statement {
    classify_at(sql, 0, options)
}

/// Classifies every statement of a text, in order. It yields at least one, which may be empty.
pub fn statements<'a>(
    sql: &'a [u8],
    options: &'a LexOptions,
) -> impl Iterator<Item = Statement> + 'a {
    let mut from = Some(0);
    std::iter::from_fn(move || {
        let statement = classify_at(sql, from?, options);
        from = statement.rest;
        Some(statement)
    })
}

fn classify_at(sql: &[u8], offset: usize, options: &LexOptions) -> Statement {
    let mut cursor = Cursor::new(sql, offset, options);
    let start = cursor.clone();
    let Some(first) = cursor
        .next()
        .filter(|item| item.kind != TokenKind::Semicolon)
    else {
        return empty(sql, start);
    };
    let head = head::head(first, &mut cursor.of_one_statement());
    body::Scanner::new(start, head).scan(first.span.start)
}

fn empty(sql: &[u8], mut cursor: Cursor<'_>) -> Statement {
    let at = cursor.next().map_or(sql.len(), |item| item.span.start);
    let rest = cursor.rest();
    Statement {
        span: Span::new(at, at),
        kind: Kind::Empty,
        traits: cursor.passed,
        schemas: Vec::new(),
        rest,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_comment_opening_a_later_statement_does_not_hide_the_statements_after_it() {
        let sql = b"DO 1; /*!50000 SELECT 2 */* 3; DROP TABLE t; -- */";
        let options = LexOptions::default();
        let kinds = Vec::from_iter(statements(sql, &options).map(|it| it.kind));
        assert_eq!(kinds, [Kind::Do, Kind::Select, Kind::Ddl]);
    }
}
