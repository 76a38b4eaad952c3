//! The optimizer hints that the planner adds to queries.

use vt_sql::syntax::{NodeKind, Operator};
use vt_sql::{LexOptions, Lexer, value::Form};

use super::lists::LONG_LIST;
use super::needed_columns::needed;
use super::reduce::is_spread;
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::plan::{Part, Route};
use crate::sharding::route::derived::TableColumn;
use crate::sharding::table::RoutedTable;

/// Adds optimizer hints to all the plan's statements, for long IN lists, large joins and stored dates.
pub fn with_hints(statement: &Statement<'_>, all: &[RoutedTable<'_>], mut route: Route) -> Route {
    let has_long_list = all.iter().any(|it| it.reduction.has_long_list);
    let dives = has_long_list.then(without_index_dives);
    let hints = [
        dives,
        search_depth(statement, all),
        stored_dates(statement, all),
    ];
    let hints = Vec::from_iter(hints.into_iter().flatten()).join(" ");
    if !hints.is_empty() {
        let hint = |part: &mut Part| add_hints(part, &hints, statement.options);
        route.parts_mut().into_iter().for_each(hint);
        statement.change_fetches(hint);
    }
    route
}

/// Whether a literal may be a date with a zero month or day. The plan for it is another.
pub fn may_have_zero_part(literal: &[u8]) -> bool {
    literal.windows(3).any(|it| it == b"-00")
}

/// Keeps a union from turning a stored date such as 1987-00-00 into 0000-00-00, as any temporary table does under the
/// default `sql_mode`. It is only for a query that computes little from columns, to which that mode makes no other
/// difference. One server may need a temporary table for the others too.
fn stored_dates(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> Option<String> {
    let tree = statement.tree;
    let has_column = |node| {
        tree.descendants(node)
            .any(|it| tree.kind(it) == NodeKind::Column)
    };
    let is_date = |it: &&Column| matches!(it.form, Form::Date | Form::DateTime);
    let shows_stored_value = |call| {
        let mut parts = tree.children(call);
        let name = parts
            .next()
            .map(|it| statement.text(it).to_ascii_uppercase());
        let first = parts
            .next()
            .and_then(|it| TableColumn::of(statement, tree.bare(it)));
        match name.as_deref() {
            Some(b"CONCAT" | b"CONCAT_WS") => true,
            Some(b"YEAR" | b"MONTH" | b"DAY" | b"DAYOFMONTH" | b"DATE_FORMAT") => first
                .and_then(|it| it.stored(statement, all))
                .is_some_and(|it| is_date(&it)),
            _ => false,
        }
    };
    let depends_on_mode = |node| match tree.kind(node) {
        NodeKind::Operator(
            Operator::Subtract | Operator::Divide | Operator::DivideWhole | Operator::Modulo,
        ) => true,
        NodeKind::Call { .. } if shows_stored_value(node) => false,
        NodeKind::Call { .. } => has_column(node) || tree.children(node).count() > 1,
        NodeKind::Literal(_) => may_have_zero_part(statement.text(node)),
        kind => matches!(
            kind,
            NodeKind::Select { distinct: true, .. } | NodeKind::GroupBy { .. } | NodeKind::Interval
        ),
    };
    let reads_dates =
        |table| needed(statement, table).is_ok_and(|it| it.columns.iter().any(is_date));
    let applies = is_spread(all)
        && statement.names.blocks.len() == 1
        && !statement.catalog.is_inner_query()
        && !statement.modes.pads_chars
        && !statement.modes.has_own_dates
        && !statement.options.no_backslash_escapes
        && !statement.sql.windows(2).any(|it| it == b"@@")
        && !tree.descendants(tree.root()).any(depends_on_mode)
        && all.iter().any(reads_dates);
    applies.then(|| "SET_VAR(sql_mode = 'NO_ENGINE_SUBSTITUTION')".to_owned())
}

/// Bounds MySQL's search for the order of a large join. Unions have no keys, by which it would discard most orders early.
fn search_depth(statement: &Statement<'_>, all: &[RoutedTable<'_>]) -> Option<String> {
    const WHOLE_SEARCH_MAX: usize = 8;
    if all.len() <= WHOLE_SEARCH_MAX
        || !is_spread(all) && !all.iter().any(|it| it.reduction.is_required)
    {
        return None;
    }
    // MySQL merges subqueries and derived tables into the join around them.
    let blocks = statement.names.blocks.iter();
    let sizes = blocks.map(|it| statement.index.tables_in(it.node).count());
    let depth = match sizes.max()? {
        ..=WHOLE_SEARCH_MAX => return None,
        size if size <= 20 => 4,
        _ => 2,
    };
    Some(format!("SET_VAR(optimizer_search_depth = {depth})"))
}

/// Estimates long IN lists from statistics. Otherwise each shard makes two index dives for every value.
fn without_index_dives() -> String {
    format!("SET_VAR(eq_range_index_dive_limit = {LONG_LIST})")
}

pub fn skip_index_dives(part: &mut Part, options: &LexOptions) {
    add_hints(part, &without_index_dives(), options);
}

fn add_hints(part: &mut Part, hints: &str, options: &LexOptions) {
    let text = &part.text.bytes;
    let select =
        Lexer::new(text, options).find(|it| it.span.of(text).eq_ignore_ascii_case(b"SELECT"));
    let Some(end) = select.map(|it| it.span.end) else {
        return;
    };
    // Add no hint if there may be one already: a SELECT allows one hint comment, and one SET_VAR per variable.
    let has_own = text[end..].trim_ascii_start().starts_with(b"/*+")
        || text
            .windows(7)
            .any(|it| it.eq_ignore_ascii_case(b"SET_VAR"));
    if !has_own {
        part.text
            .insert(end, format!(" /*+ {hints} */ ").as_bytes());
    }
}
