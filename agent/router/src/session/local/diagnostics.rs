//! SHOW WARNINGS and SHOW ERRORS after a statement that ran on several servers, none of which has all its warnings.

use vt_sql::{Kind, Lexer, Show, TokenKind};
use vt_wire::result_set::{Column, TextResult};

use crate::error::RouterError;
use crate::session::{End, Session};

impl Session {
    /// Answers SHOW WARNINGS and SHOW ERRORS. Whatever else still asks about the last statement is refused.
    pub(in crate::session) async fn show_diagnostics(
        &mut self,
        kind: &Kind,
        sql: &[u8],
        sequence: u8,
    ) -> Result<(), End> {
        let (Some(kept), Kind::Show(show @ (Show::Warnings | Show::Errors))) =
            (&self.context.diagnostics, kind)
        else {
            return self
                .reply_error(&RouterError::DiagnosticsLost, sequence)
                .await;
        };
        let tokens: Vec<_> = Lexer::new(sql, &self.state.lex).collect();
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
        let result = match has(b"count") {
            true => TextResult {
                columns: vec![Column::number(title.as_bytes())],
                rows: vec![vec![Some(count.to_string().into_bytes())]],
            },
            false => TextResult {
                columns: vec![
                    Column::text(b"Level"),
                    Column::number(b"Code"),
                    Column::text(b"Message"),
                ],
                rows: kept
                    .conditions
                    .iter()
                    .take(count.into())
                    .skip(offset)
                    .take(limit)
                    .cloned()
                    .collect(),
            },
        };
        self.reply_result(&result, sequence).await
    }
}
