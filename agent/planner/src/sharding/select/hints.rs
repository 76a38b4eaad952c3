//! The optimizer hints that the planner adds to queries.

use vt_sql::{LexOptions, Lexer};

use super::lists::LONG_LIST;
use super::reduce::is_spread;
use super::stored_dates;
use crate::sharding::context::Statement;
use crate::sharding::plan::{Part, Route};
use crate::sharding::table::RoutedTable;

/// Adds optimizer hints to all the plan's statements, for long IN lists, large joins and stored dates.
pub fn with_hints(statement: &Statement<'_>, all: &[RoutedTable<'_>], mut route: Route) -> Route {
    let has_long_list = all.iter().any(|it| it.reduction.has_long_list);
    let dives = has_long_list.then(without_index_dives);
    let hints = [
        dives,
        search_depth(statement, all),
        stored_dates::hint(statement, all),
    ];
    let hints = Vec::from_iter(hints.into_iter().flatten()).join(" ");
    if !hints.is_empty() {
        let hint = |part: &mut Part| add_hints(part, &hints, statement.options);
        route.parts_mut().into_iter().for_each(hint);
        statement.change_fetches(hint);
    }
    route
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
    let Some(end) = end_of_select(text, options) else {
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

/// Where the first SELECT ends that is not in a WITH clause. MySQL reads that clause once for each use of its tables, and
/// would warn of a repeated hint.
fn end_of_select(text: &[u8], options: &LexOptions) -> Option<usize> {
    let (mut depth, mut depth_of_with) = (0, None);
    for token in Lexer::new(text, options) {
        let is = |word: &str| token.span.of(text).eq_ignore_ascii_case(word.as_bytes());
        depth += i32::from(is("(")) - i32::from(is(")"));
        if is("WITH") {
            depth_of_with.get_or_insert(depth);
        } else if is("SELECT") && depth_of_with.is_none_or(|it| depth <= it) {
            return Some(token.span.end);
        }
    }
    None
}
