//! Applies the rewrites that all statements get, and passes each statement to the planner for its
//! kind.

use vt_sql::{Lexer, Span, TokenKind, splice::Splices, syntax::NodeKind};

use crate::sharding::context::{Handled, Statement};
use crate::sharding::dml::{insert, reference_tables, sequence, update_delete};
use crate::sharding::plan::Route;
use crate::sharding::refusal::Refusal;
use crate::sharding::select::{constants, skip_locked, vindex_table};
use crate::sharding::sql::clauses::without_version_marks;
use crate::sharding::{select, table, variables, views};

/// Chooses the planner for the kind of statement.
pub fn dispatch(statement: &Statement<'_>) -> Result<Route, Refusal> {
    if let Some(next) = sequence::next(statement) {
        return next;
    }
    if let Some(text) = rewritten(statement)? {
        return statement.again(&text, Handled::default());
    }
    if is_cut_into_clauses(statement)
        && let Some(text) = without_version_marks(statement)
    {
        return statement.again(&text, Handled::default());
    }
    if let Some(answer) = vindex_table::route(statement) {
        return answer;
    }
    if let Some(question) = table::unknown(statement) {
        return Err(statement.questions.learn(question));
    }
    let all = table::stored(statement)?;
    if let Some(text) = views::expanded(statement, &all)? {
        return statement.again(&text, Handled::default());
    }
    if let Some(text) = variables::with_values(statement, &all)? {
        return statement.again(&text, Handled::default());
    }
    if constants::stores_time(statement, &all) {
        statement.questions.reads_clock.set(true);
    }
    update_delete::check_targets(statement)?;
    table::check_column_spellings(statement, &all)?;
    match statement.tree.kind(statement.tree.root()) {
        NodeKind::Insert { .. } => insert::route(statement),
        NodeKind::Update { .. } | NodeKind::Delete { .. } => update_delete::route(statement),
        _ if let Some(route) = variables::assignment(statement)? => Ok(route),
        _ => skip_locked::route(statement)?.map_or_else(|| select::route(statement), Ok),
    }
}

/// Whether it is a write whose plan may make a query of its clauses.
fn is_cut_into_clauses(statement: &Statement<'_>) -> bool {
    let (tree, root) = (statement.tree, statement.tree.root());
    match tree.kind(root) {
        NodeKind::Insert { .. } => tree.child(root, |it| it == NodeKind::Query).is_some(),
        NodeKind::Update { .. } | NodeKind::Delete { .. } => true,
        _ => false,
    }
}

/// The text that is planned in the place of this one, if there is another.
pub fn rewritten(statement: &Statement<'_>) -> Result<Option<Vec<u8>>, Refusal> {
    // No server knows `USE VINDEX (a)`, and every vindex that can narrow the shards does.
    let tree = statement.tree;
    let mut splices = Splices::default();
    for node in tree.descendants(tree.root()) {
        if tree.kind(node) == NodeKind::VindexHints {
            splices.replace(tree.span(node), Vec::new());
        }
    }
    // `TABLE t` has no place for a union of shards.
    if splices.is_empty()
        && statement
            .names
            .blocks
            .iter()
            .any(|it| tree.kind(it.node) == NodeKind::Table)
    {
        let words =
            Lexer::new(statement.sql, statement.options).filter(|it| it.kind == TokenKind::Word);
        let mut words: Vec<Span> = words.map(|it| it.span).collect();
        words.retain(|it| it.of(statement.sql).eq_ignore_ascii_case(b"TABLE"));
        for block in statement
            .names
            .blocks
            .iter()
            .filter(|it| tree.kind(it.node) == NodeKind::Table)
        {
            let name = table::path(statement, block.node);
            if let Some(word) = words.iter().rfind(|it| it.end <= name.start) {
                splices.replace(*word, "SELECT * FROM");
            }
        }
    }
    match splices.is_empty() {
        true => reference_tables::with_sources(statement),
        false => Ok(Some(splices.apply(statement.sql).bytes)),
    }
}
