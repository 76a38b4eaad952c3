//! Finds the uses of session variables that the binary log does not carry: in a stored program that sets one, and in the
//! expressions that depend on it.

use super::clause::Action;
use super::divergence::Divergence;
use super::item::{ItemKind, TableItem};
use super::settings::AlterSettings;
use super::statement::DdlStatement;
use super::words::Words;
use crate::LexOptions;
use crate::cursor::Cursor;
use crate::token::TokenKind;

/// The variables of this kind that a stored program assigns, by SET or in a SET_VAR hint.
pub fn settings_of_program(body: &[u8]) -> Vec<&'static str> {
    let items = Vec::from_iter(Cursor::new(body, 0, &LexOptions::default()));
    let words = Words {
        sql: body,
        items: &items,
    };
    let assigns = |at: usize, name: &str| {
        let (before, word) = (at.wrapping_sub(1), words.lowercase(at));
        let is_named = match items[at].kind {
            TokenKind::Word | TokenKind::QuotedName => word == name,
            TokenKind::SystemVariable => word.rsplit(['@', '.']).next() == Some(name),
            _ => false,
        };
        is_named
            && (words.is_any(before, "SET SESSION LOCAL") || words.symbol(before) == b',')
            && items
                .get(at + 1)
                .is_some_and(|it| matches!(body[it.span.start], b'=' | b':'))
    };
    let mut compact = body.to_ascii_lowercase();
    compact.retain(|it| !it.is_ascii_whitespace());
    let compact = String::from_utf8_lossy(&compact);
    let names = Divergence::EXPRESSION_SETTINGS
        .map(|it| it.0)
        .into_iter()
        .chain(AlterSettings::STOPWORDS);
    Vec::from_iter(names.filter(|name| {
        compact.contains(&format!("set_var({name}="))
            || words.positions().any(|at| assigns(at, name))
    }))
}

/// The variable on which the operator or function at this position depends.
pub(super) fn setting_at(words: Words<'_>, at: usize) -> Option<&'static str> {
    match words.symbol(at) {
        b'/' => Some("div_precision_increment"),
        _ if words.is(at, "WEEK") => Some("default_week_format"),
        _ if words.is_any(at, "AES_ENCRYPT AES_DECRYPT") && words.symbol(at + 1) == b'(' => {
            Some("block_encryption_mode")
        }
        _ => None,
    }
}

/// The variables on which the generated columns and indexes of this statement depend.
pub fn settings_of_expressions(statement: &DdlStatement<'_>) -> Vec<&'static str> {
    let (all, mut spans) = (statement.words(), Vec::new());
    for clause in &statement.clauses {
        match &clause.action {
            Action::Redefine(_, column) if column.is_generated => spans.push(clause.span),
            Action::Add(items) => {
                let computes = |it: &&TableItem| {
                    matches!(it.kind, ItemKind::Index { .. })
                        || it.column().is_some_and(|it| it.is_generated)
                };
                spans.extend(items.iter().filter(computes).map(|it| it.span));
            }
            _ => {}
        }
    }
    let parts = spans.into_iter().map(|it| all.within(it));
    // The word may also be the name of a column.
    let calls =
        |words: Words<'_>, at: usize| words.symbol(at) == b'/' || words.symbol(at + 1) == b'(';
    Vec::from_iter(parts.flat_map(|words| {
        words
            .positions()
            .filter(move |at| calls(words, *at))
            .filter_map(move |at| setting_at(words, at))
    }))
}

/// A condition on a table's rows of `information_schema.columns`: a replica keeps or compares the value of an expression
/// that has this text. It does neither for a virtual column that nothing else reads, if it finds rows by a primary key.
pub(super) fn keeps_value_of(text: &str) -> String {
    let exists = |view: &str, condition: &str| {
        format!(
            "EXISTS (SELECT 1 FROM information_schema.{view} AS o WHERE o.table_schema = columns.table_schema \
             AND o.table_name = columns.table_name AND ({condition}))"
        )
    };
    let reads = |expression: &str| {
        format!("LOCATE(LOWER(CONCAT('`', columns.column_name, '`')), LOWER({expression})) > 0")
    };
    let is_checked = format!(
        "o.constraint_name IN (SELECT c.constraint_name FROM information_schema.check_constraints AS c \
         WHERE c.constraint_schema = columns.table_schema AND {})",
        reads("c.check_clause")
    );
    let is_kept = [
        "extra LIKE '%STORED%'".to_owned(),
        format!("NOT {}", exists("statistics", "o.index_name = 'PRIMARY'")),
        exists(
            "statistics",
            &format!(
                "o.column_name = columns.column_name OR {}",
                reads("o.expression")
            ),
        ),
        exists("columns", &reads("o.generation_expression")),
        exists("table_constraints", &is_checked),
    ];
    let is_indexed = exists("statistics", &format!("LOCATE('{text}', o.expression) > 0"));
    format!(
        "SUM(IF(LOCATE('{text}', generation_expression) > 0, {}, FALSE) OR IF(ordinal_position = 1, {is_indexed}, FALSE)) > 0",
        is_kept.join(" OR ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_assignment_of_the_variable_counts() {
        for (body, is_set) in [
            ("BEGIN SET div_precision_increment = 9; END", true),
            ("SET @a = 1, @@SESSION.DIV_PRECISION_INCREMENT := 9", true),
            ("SET LOCAL `div_precision_increment` = 9", true),
            (
                "UPDATE /*+ SET_VAR( div_precision_increment = 9) */ t SET a = 1",
                true,
            ),
            (
                "SET @div_precision_increment = @@div_precision_increment",
                false,
            ),
            (
                "IF @@div_precision_increment = 4 THEN DO 'SET div_precision_increment = 9'; END IF",
                false,
            ),
        ] {
            assert_eq!(
                settings_of_program(body.as_bytes()).len(),
                usize::from(is_set),
                "{body}"
            );
        }
    }
}
