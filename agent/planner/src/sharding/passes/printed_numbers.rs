//! Numbers that a function reads as strings. A union of shards drops ZEROFILL, so the function would miss the zeros. And
//! a temporary table has room for only 22 of the 24 characters that a DOUBLE can have.
//!
//! CASE, IF() and NULLIF() pass on the text of the value that they choose, even if their type is DECIMAL: the zeros of a
//! ZEROFILL column, and the bytes of a BIT. If a temporary table stores their result, it has the digits of that type instead.

use std::collections::BTreeSet;

use vt_sql::{
    splice::{Splices, filled},
    syntax::{Literal, NodeId, NodeKind, Operator, Prefix},
};

use super::pass::{PassOutcome::Unchanged, PassResult, rewritten};
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::route::derived::TableColumn;
use crate::sharding::select::reduce::is_spread;
use crate::sharding::sql::select_item::{keep_names, value_of};
use crate::sharding::table::RoutedTable;

/// The words with which CAST and CONVERT make a string.
const TO_STRING: [&str; 4] = ["BINARY", "CHAR", "NCHAR", "USING"];
const TO_STRINGS: &str = "BIN CONCAT CONCAT_WS CONV DATE_FORMAT ELT FORMAT GROUP_CONCAT HEX LCASE LEFT LOWER LPAD LTRIM MD5 MID \
    REPEAT REPLACE REVERSE RIGHT RPAD RTRIM SUBSTR SUBSTRING SUBSTRING_INDEX TRIM UCASE UPPER";
const ALL: &[usize] = &[];
/// The functions that read arguments as strings, and the positions of those arguments.
const OF_STRINGS: [(&str, &[usize]); 5] = [
    (
        "CONCAT CONCAT_WS FIND_IN_SET GROUP_CONCAT INSTR POSITION REGEXP_LIKE REPLACE STRCMP STR_TO_DATE TRIM",
        ALL,
    ),
    (
        "ASCII BIT_LENGTH CHARACTER_LENGTH CHAR_LENGTH COMPRESS CRC32 LCASE LEFT LENGTH LOWER LTRIM MD5 MID OCTET_LENGTH ORD QUOTE \
         REPEAT REVERSE RIGHT RTRIM SHA SHA1 SHA2 SOUNDEX SUBSTR SUBSTRING TO_BASE64 UCASE UNHEX UPPER",
        &[0],
    ),
    (
        "AES_ENCRYPT LOCATE REGEXP_INSTR REGEXP_SUBSTR SUBSTRING_INDEX",
        &[0, 1],
    ),
    ("LPAD RPAD REGEXP_REPLACE", &[0, 2]),
    ("INSERT", &[0, 3]),
];

pub fn run<'a>(statement: &Statement<'a>, all: &mut [RoutedTable<'a>]) -> PassResult {
    let Statement { tree, sql, .. } = statement;
    let is_double = |it: &Column| it.kind == ColumnKind::Double;
    // The rows of an inner query pass through a derived table even if they come from one shard.
    let (pads, widens) = (is_spread(all), statement.catalog.is_inner_query());
    let mut columns = all.iter().flat_map(|it| it.columns(statement));
    let has_own_text = |it: &Column| it.padded_width().is_some() || it.kind == ColumnKind::Bit;
    if !columns.any(|it| pads && has_own_text(it) || (pads || widens) && is_double(it)) {
        return Ok(Unchanged);
    }
    let (reader, mut splices) = (Reader { statement, all }, Splices::default());
    let strings = tree.descendants(tree.root());
    let strings = strings.flat_map(|it| reader.read_as_strings(it));
    let strings = BTreeSet::from_iter(strings.flat_map(|it| reader.chosen(it)));
    let lists = statement.names.blocks.iter().filter(|_| pads);
    for item in lists.flat_map(|it| tree.items(it.node, NodeKind::SelectList)) {
        let value = value_of(tree, item);
        if reader.needs_own_digits(value) && reader.read_as_strings(value).is_empty() {
            splices.insert(tree.span(value).start, "COALESCE(");
            splices.insert(tree.span(value).end, ")");
        }
    }
    for node in strings {
        let width = reader.column(node).and_then(Column::padded_width);
        if let Some(width) = width.filter(|_| pads) {
            let number = [statement.text(node), b" + 0"].concat();
            let form = format!("LPAD(?, GREATEST({width}, LENGTH(?)), _ascii'0')");
            splices.replace(tree.span(node), filled(&form, &number));
        } else if reader.is_computed_from(node, &is_double) {
            splices.insert(tree.span(node).start, "CONCAT(");
            splices.insert(tree.span(node).end, ", IF(FALSE, '  ', ''))");
        }
    }
    if splices.is_empty() {
        return Ok(Unchanged);
    }
    keep_names(tree, sql, &mut splices);
    rewritten(splices.apply(sql).bytes)
}

struct Reader<'s, 'a> {
    statement: &'s Statement<'a>,
    all: &'s [RoutedTable<'a>],
}

impl<'a> Reader<'_, 'a> {
    fn column(&self, node: NodeId) -> Option<&'a Column> {
        TableColumn::of(self.statement, node)?.stored(self.statement, self.all)
    }

    /// Whether the node is such a column, or arithmetic with one.
    fn is_computed_from(&self, node: NodeId, is_it: &impl Fn(&Column) -> bool) -> bool {
        use Operator::{Add, Divide, Multiply, Subtract};
        let tree = self.statement.tree;
        match tree.kind(node) {
            NodeKind::Operator(Add | Subtract | Multiply | Divide)
            | NodeKind::Prefix(Prefix::Minus)
            | NodeKind::Parentheses => {
                let mut operands = tree.children(node);
                operands.any(|it| self.is_computed_from(it, is_it))
            }
            _ => self.column(node).is_some_and(is_it),
        }
    }

    /// One string among the possible results of an expression makes them all strings.
    fn if_one_is_a_string(&self, results: Vec<NodeId>) -> Vec<NodeId> {
        let tree = self.statement.tree;
        let is_string = |node: NodeId| match tree.kind(node) {
            NodeKind::Literal(Literal::Text | Literal::JoinedText) => true,
            NodeKind::Call { .. } => self.statement.calls(node, TO_STRINGS),
            _ => self
                .column(node)
                .is_some_and(|it| it.kind.is_string() || it.has_members()),
        };
        let has_string = results
            .iter()
            .flat_map(|it| self.chosen(*it))
            .any(is_string);
        if has_string { results } else { Vec::new() }
    }

    fn results_of_case(&self, case: NodeId) -> Vec<NodeId> {
        let tree = self.statement.tree;
        let arms = tree.children(case);
        let arms = arms.filter(|it| matches!(tree.kind(*it), NodeKind::When | NodeKind::Else));
        arms.filter_map(|it| tree.children(it).last()).collect()
    }

    /// The values of which a CASE, IF() or NULLIF() returns one, through any depth of these. Otherwise the node itself.
    fn chosen(&self, node: NodeId) -> Vec<NodeId> {
        let (statement, tree) = (self.statement, self.statement.tree);
        let node = tree.bare(node);
        // NULLIF() also compares its value, and would compare a printed one with a string as text.
        let is_number = |it: NodeId| {
            let kind = self.column(tree.bare(it)).map(|it| it.kind);
            tree.kind(it) == NodeKind::Literal(Literal::Number)
                || matches!(kind, Some(ColumnKind::Integer { .. } | ColumnKind::Decimal))
        };
        let results = match tree.kind(node) {
            NodeKind::Case => self.results_of_case(node),
            _ if statement.calls(node, "IF") => tree.children(node).skip(2).collect(),
            _ if statement.calls(node, "NULLIF")
                && tree.children(node).last().is_some_and(is_number) =>
            {
                tree.children(node).skip(1).take(1).collect()
            }
            _ => return vec![node],
        };
        results.into_iter().flat_map(|it| self.chosen(it)).collect()
    }

    /// Whether a selected choice must have the digits of its type, as it has on one server if that stores the result. A
    /// ZEROFILL would otherwise have neither those nor its zeros. A BIT would come as bytes where only one server's plan
    /// for a join or for groups has a temporary table.
    fn needs_own_digits(&self, node: NodeId) -> bool {
        let Statement { tree, names, .. } = self.statement;
        let mut values = self.chosen(node);
        values.retain(|it| tree.kind(*it) != NodeKind::Literal(Literal::Null));
        let columns = Vec::from_iter(values.iter().filter_map(|it| self.column(*it)));
        let bits = columns
            .iter()
            .filter(|it| it.kind == ColumnKind::Bit)
            .count();
        let has = |is_it: fn(NodeKind) -> bool| {
            let mut nodes = tree.descendants(tree.root());
            nodes.any(|it| is_it(tree.kind(it)))
        };
        let may_be_stored = || {
            names.tables.len() > 1 && has(|it| it == NodeKind::OrderBy)
                || has(|it| matches!(it, NodeKind::GroupBy { .. }))
        };
        values.len() > 1 && columns.iter().any(|it| it.padded_width().is_some())
            || (1..values.len()).contains(&bits) && may_be_stored()
    }

    /// The children or grandchildren of a node that it reads as strings.
    fn read_as_strings(&self, node: NodeId) -> Vec<NodeId> {
        let tree = self.statement.tree;
        match tree.kind(node) {
            NodeKind::Call { .. } => self.string_arguments(node),
            NodeKind::Case => self.if_one_is_a_string(self.results_of_case(node)),
            NodeKind::Like { .. }
            | NodeKind::Regexp { .. }
            | NodeKind::Operator(Operator::Concat)
            | NodeKind::Prefix(Prefix::Binary) => tree.children(node).collect(),
            _ => Vec::new(),
        }
    }

    fn string_arguments(&self, call: NodeId) -> Vec<NodeId> {
        let Statement { tree, sql, .. } = self.statement;
        let is = |functions| self.statement.calls(call, functions);
        let mut all = Vec::from_iter(tree.children(call).skip(1));
        let Some(first) = all.first().copied() else {
            return all;
        };
        let is_to_string = || {
            let behind = &sql[tree.span(first).end..tree.span(call).end];
            let mut words = behind.split(|it| !it.is_ascii_alphabetic());
            words.any(|it| {
                TO_STRING
                    .iter()
                    .any(|word| it.eq_ignore_ascii_case(word.as_bytes()))
            })
        };
        match OF_STRINGS.iter().find(|it| is(it.0)) {
            Some((_, [])) => all,
            Some((_, places)) => places
                .iter()
                .filter_map(|it| all.get(*it).copied())
                .collect(),
            None if is("CAST CONVERT") && is_to_string() => vec![first],
            None if is("ELT MAKE_SET") => all.split_off(1),
            None if is("COALESCE GREATEST IFNULL LEAST") => self.if_one_is_a_string(all),
            None if is("IF") => self.if_one_is_a_string(all.split_off(1)),
            None => Vec::new(),
        }
    }
}
