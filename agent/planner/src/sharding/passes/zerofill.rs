//! A union of shards drops ZEROFILL, so a function that reads such a column as a string would miss its zeros.

use vt_sql::{
    splice::Splices,
    syntax::{NodeId, NodeKind, Operator, Prefix},
};

use super::pass::{PassOutcome::Unchanged, PassResult, rewritten};
use crate::sharding::context::Statement;
use crate::sharding::route::derived::TableColumn;
use crate::sharding::select::reduce::is_spread;
use crate::sharding::sql::select_item::keep_names;
use crate::sharding::table::RoutedTable;

const OF_STRINGS: &str = "ASCII BIT_LENGTH CAST CHARACTER_LENGTH CHAR_LENGTH CONCAT CONCAT_WS CONVERT CRC32 FIND_IN_SET \
    GROUP_CONCAT INSERT INSTR LCASE LEFT LENGTH LOCATE LOWER LPAD LTRIM MD5 MID OCTET_LENGTH ORD POSITION QUOTE REGEXP_INSTR \
    REGEXP_LIKE REGEXP_REPLACE REGEXP_SUBSTR REPEAT REPLACE REVERSE RIGHT RPAD RTRIM SHA SHA1 SHA2 STRCMP SUBSTR SUBSTRING \
    SUBSTRING_INDEX TO_BASE64 TRIM UCASE UPPER";

/// Pads those arguments itself. The router pads the columns of the result.
pub fn run<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    let Statement { tree, sql, .. } = statement;
    let mut columns = all.iter().flat_map(|it| it.columns(statement));
    if !is_spread(all) || !columns.any(|it| it.padded_width().is_some()) {
        return Ok(Unchanged);
    }
    let mut splices = Splices::default();
    let nodes = tree.descendants(tree.root());
    for parent in nodes.filter(|it| reads_strings(statement, *it)) {
        for node in tree.children(parent).map(|it| tree.bare(it)) {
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

fn reads_strings(statement: &Statement<'_>, node: NodeId) -> bool {
    match statement.tree.kind(node) {
        NodeKind::Call { .. } => statement.tree.children(node).next().is_some_and(|name| {
            let mut all = OF_STRINGS.split(' ');
            all.any(|it| it.as_bytes().eq_ignore_ascii_case(statement.text(name)))
        }),
        kind => matches!(
            kind,
            NodeKind::Like { .. }
                | NodeKind::Regexp { .. }
                | NodeKind::Operator(Operator::Concat)
                | NodeKind::Prefix(Prefix::Binary)
        ),
    }
}
