//! SHOW WARNINGS and SHOW ERRORS after a statement that ran on several servers, none of which has all its warnings.

use vt_sql::{Kind, LexOptions, Lexer, Show, TokenKind};
use vt_wire::result_set::Column;

use super::LocalReply;
use crate::backend::diagnostics::Diagnostics;
use crate::error::RouterError;

/// Answers SHOW WARNINGS and SHOW ERRORS. Any other question about the last statement is refused.
pub fn show_diagnostics(
    kept: &Diagnostics,
    kind: &Kind,
    sql: &[u8],
    options: &LexOptions,
) -> Result<LocalReply, RouterError> {
    let Kind::Show(show @ (Show::Warnings | Show::Errors)) = kind else {
        return Err(RouterError::DiagnosticsLost);
    };
    let tokens: Vec<_> = Lexer::new(sql, options).collect();
    let has = |word: &[u8]| {
        tokens
            .iter()
            .any(|it| it.span.of(sql).eq_ignore_ascii_case(word))
    };
    let (title, count) = match show {
        Show::Errors => ("@@session.error_count", u16::from(kept.is_error)),
        _ => ("@@session.warning_count", kept.warnings),
    };
    let numbers = tokens.iter().filter(|it| it.kind == TokenKind::Number);
    let numbers: Vec<usize> = numbers
        .filter_map(|it| std::str::from_utf8(it.span.of(sql)).ok()?.parse().ok())
        .collect();
    let (offset, limit) = match numbers[..] {
        [limit, offset] if has(b"offset") => (offset, limit),
        [offset, limit] => (offset, limit),
        [limit] => (0, limit),
        _ => (0, usize::MAX),
    };
    if has(b"count") {
        return Ok(LocalReply::value(Column::number(title.as_bytes()), count));
    }
    let columns = vec![
        Column::text(b"Level"),
        Column::number(b"Code"),
        Column::text(b"Message"),
    ];
    let conditions = kept.conditions.iter().take(count.into());
    let rows = conditions.skip(offset).take(limit).cloned();
    Ok(LocalReply::rows(columns, rows.collect()))
}
