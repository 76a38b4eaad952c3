//! A union of shards drops ZEROFILL, so a function that reads such a column as a string would miss its zeros.

use vt_sql::{
    splice::Splices,
    syntax::{Literal, NodeId, NodeKind, Operator, Prefix},
};

use super::pass::{PassOutcome::Unchanged, PassResult, rewritten};
use crate::sharding::context::Statement;
use crate::sharding::route::derived::TableColumn;
use crate::sharding::select::reduce::is_spread;
use crate::sharding::sql::select_item::keep_names;
use crate::sharding::table::RoutedTable;

/// The functions that read all their arguments as strings.
const OF_STRINGS: &str =
    "CONCAT CONCAT_WS FIND_IN_SET GROUP_CONCAT INSTR POSITION REGEXP_LIKE REPLACE STRCMP TRIM";
/// Those that read the first so.
const OF_A_STRING: &str = "ASCII BIT_LENGTH CHARACTER_LENGTH CHAR_LENGTH CRC32 INSERT LCASE LEFT LENGTH LOCATE LOWER LPAD LTRIM \
    MD5 MID OCTET_LENGTH ORD QUOTE REGEXP_INSTR REGEXP_REPLACE REGEXP_SUBSTR REPEAT REVERSE RIGHT RPAD RTRIM SHA SHA1 SHA2 SUBSTR \
    SUBSTRING SUBSTRING_INDEX TO_BASE64 UCASE UPPER";

/// Pads those arguments itself. The router pads the columns of the result.
pub fn run<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    let Statement { tree, sql, .. } = statement;
    let mut columns = all.iter().flat_map(|it| it.columns(statement));
    if !is_spread(all) || !columns.any(|it| it.padded_width().is_some()) {
        return Ok(Unchanged);
    }
    let mut splices = Splices::default();
    let nodes = tree.descendants(tree.root());
    for parent in nodes {
        for node in read_as_strings(statement, parent)
            .into_iter()
            .map(|it| tree.bare(it))
        {
            let column = TableColumn::of(statement, node).and_then(|it| it.stored(statement, all));
            if let Some(width) = column.and_then(|it| it.padded_width()) {
                let number = [statement.text(node), b" + 0"].concat();
                let form = format!("LPAD(?, GREATEST({width}, LENGTH(?)), _ascii'0')");
                let pieces = Vec::from_iter(form.split('?').map(str::as_bytes));
                splices.replace(tree.span(node), pieces.join(&number[..]));
            }
        }
    }
    if splices.is_empty() {
        return Ok(Unchanged);
    }
    keep_names(tree, sql, &mut splices);
    rewritten(splices.apply(sql).bytes)
}

/// The children of a node that it reads as strings.
fn read_as_strings(statement: &Statement<'_>, node: NodeId) -> Vec<NodeId> {
    let tree = statement.tree;
    let is = |word: &[u8], words: &str| {
        words
            .split(' ')
            .any(|it| it.as_bytes().eq_ignore_ascii_case(word))
    };
    let children = || tree.children(node);
    // One string among the possible results makes them all strings.
    let results = |skipped| {
        let has_string = children()
            .skip(skipped)
            .any(|it| tree.kind(it) == NodeKind::Literal(Literal::Text));
        Vec::from_iter(children().skip(skipped).filter(|_| has_string))
    };
    match tree.kind(node) {
        NodeKind::Call { .. } => {
            let (name, first) = (
                children().next().map_or(&b""[..], |it| statement.text(it)),
                children().nth(1),
            );
            let behind = first.map_or(&b""[..], |it| {
                &statement.sql[tree.span(it).end..tree.span(node).end]
            });
            let is_to_string = || {
                behind
                    .split(|it| !it.is_ascii_alphabetic())
                    .any(|it| is(it, "BINARY CHAR NCHAR USING"))
            };
            match name {
                _ if is(name, OF_STRINGS) => children().skip(1).collect(),
                _ if is(name, OF_A_STRING) || is(name, "CAST CONVERT") && is_to_string() => {
                    Vec::from_iter(first)
                }
                _ if is(name, "COALESCE IFNULL") => results(1),
                _ if is(name, "IF") => results(2),
                _ => Vec::new(),
            }
        }
        NodeKind::Like { .. }
        | NodeKind::Regexp { .. }
        | NodeKind::Operator(Operator::Concat)
        | NodeKind::Prefix(Prefix::Binary) => children().collect(),
        _ => Vec::new(),
    }
}
