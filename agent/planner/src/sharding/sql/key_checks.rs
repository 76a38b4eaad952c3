//! Whether foreign keys apply to a statement.

use vt_sql::syntax::NodeKind;

use crate::sharding::context::Statement;

/// Whether foreign keys apply to the statement, by the session's setting and by its own hint.
pub fn are_on(statement: &Statement<'_>) -> bool {
    let hinted = statement
        .questions
        .key_checks_hint
        .get()
        .or_else(|| hint(statement));
    hinted.unwrap_or(statement.catalog.checks_foreign_keys())
}

/// Keeps the statement's hint for its rewrites, which may lose it.
pub fn keep_hint(statement: &Statement<'_>) {
    let questions = statement.questions;
    if let Some(are_on) = hint(statement) {
        questions.key_checks_hint.set(Some(are_on));
        questions.skips_key_checks.update(|it| it || !are_on);
    }
}

/// The value that the statement's own hint gives `foreign_key_checks`.
fn hint(statement: &Statement<'_>) -> Option<bool> {
    let tree = statement.tree;
    let hints = statement.text(tree.child(tree.root(), |it| it == NodeKind::Hints)?);
    let mut text = String::from_utf8_lossy(hints).to_ascii_lowercase();
    text.retain(|it| !it.is_ascii_whitespace() && !"'\"`".contains(it));
    let (_, value) = text.split_once("set_var(foreign_key_checks=")?;
    Some(!value.starts_with("off") && !value.starts_with('0'))
}
