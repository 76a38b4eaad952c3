//! A REPLACE through a view must not delete a row that the view hides. Once the statement names the base table, a comment
//! carries the view's condition, because its rows are planned one by one from their texts alone.

use vt_sql::{Lexer, digits_value, splice::qualified, syntax::NodeKind, value::hex};

use super::enum_errors::has_row_in;
use super::insert::Insert;
use crate::sharding::context::Statement;
use crate::sharding::refusal::Refusal;

/// The name of the base table in the condition.
pub const ALIAS: &[u8] = b"vt_view";
const START: &str = "/* view shows ";
const END: &str = " */";

/// The comment that goes before the table's name.
pub fn comment(condition: &[u8]) -> Vec<u8> {
    format!("{START}0x{}{END} ", hex(condition)).into_bytes()
}

/// The condition in the statement's comment, if it has one.
pub fn condition(statement: &Statement<'_>) -> Option<Vec<u8>> {
    let tree = statement.tree;
    let is_replace = matches!(statement.kind(), NodeKind::Insert { replace: true, .. });
    let table = tree.child(tree.root(), |it| is_replace && it == NodeKind::Table)?;
    let head = &statement.sql[..tree.span(table).start];
    Lexer::new(head, statement.options).find_map(|token| {
        let rest = token.span.of(head).strip_prefix(START.as_bytes())?;
        digits_value(rest.strip_suffix(END.as_bytes())?)
    })
}

/// Fails if the view hides one of the rows that the new row conflicts with.
pub fn check(insert: &Insert<'_, '_>, conflicts: &[u8]) -> Result<(), Refusal> {
    let Some(shown) = condition(insert.statement) else {
        return Ok(());
    };
    let table = qualified(insert.table.keyspace.name, &insert.table.name);
    let from = [&table[..], b" AS ", ALIAS].concat();
    let is_hidden = [b"(", conflicts, b") AND (", &shown, b") IS NOT TRUE"].concat();
    if has_row_in(insert.statement, &from, &is_hidden)? {
        return Err(Refusal::HiddenRows);
    }
    Ok(())
}
