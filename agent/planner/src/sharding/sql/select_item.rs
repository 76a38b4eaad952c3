//! Items of a select list: their expressions, and the column names that a rewrite must preserve.

use vt_sql::syntax::{Modes, parse};
use vt_sql::{LexOptions, Lexer, Token, TokenKind};
use vt_sql::{
    splice::{Splices, quoted},
    syntax::{NodeId, NodeKind, Tree},
};

/// MySQL names an unaliased column after its SQL text. If a rewrite changes that, adds the old text as an alias.
pub fn keep_names(tree: &Tree, sql: &[u8], splices: &mut Splices) {
    /// MySQL truncates a generated column name to this many characters.
    const LENGTH_MAX: usize = 255;
    let lists = tree.descendants(tree.root());
    let lists = lists.filter(|it| tree.kind(*it) == NodeKind::SelectList);
    for item in lists.flat_map(|it| tree.children(it)) {
        let span = tree.span(item);
        if matches!(tree.kind(item), NodeKind::Aliased | NodeKind::Star) || !splices.touch(span) {
            continue;
        }
        let name = match tree.kind(tree.bare(item)) {
            NodeKind::Column => tree.children(tree.bare(item)).last(),
            _ => None,
        };
        let name = match name {
            Some(name) => tree.span(name).name_of(sql).into_owned(),
            None => span.of(sql).to_vec(),
        };
        let name: String = String::from_utf8_lossy(&name)
            .chars()
            .take(LENGTH_MAX)
            .collect();
        splices.insert(span.end, [b" AS ", &quoted(name.as_bytes())[..]].concat());
    }
}

/// A query in which each select item with a `?` has its name as an alias, so that a value can take the place of the `?`.
/// `None` if it needs none.
pub fn with_names_of_parameters(sql: &[u8], options: &LexOptions, modes: Modes) -> Option<Vec<u8>> {
    let is = |token: &Token, word: &str| token.span.of(sql).eq_ignore_ascii_case(word.as_bytes());
    let mut tokens = Lexer::new(sql, options).filter(|it| !it.kind.is_trivia());
    tokens.next().filter(|it| is(it, "SELECT"))?;
    let mut depth = 0;
    let list = tokens.take_while(|it| {
        depth += i32::from(is(it, "(")) - i32::from(is(it, ")"));
        depth > 0 || !is(it, "FROM")
    });
    let mut splices = Splices::default();
    list.filter(|it| it.kind == TokenKind::Placeholder)
        .for_each(|it| splices.replace(it.span, "?"));
    if splices.is_empty() {
        return None;
    }
    keep_names(&parse(sql, options, modes).ok()?, sql, &mut splices);
    Some(splices.apply(sql).bytes)
}

/// The expression of a select list item, without its alias.
pub fn value_of(tree: &Tree, item: NodeId) -> NodeId {
    let value = match tree.kind(item) {
        NodeKind::Aliased => tree.children(item).next().unwrap_or(item),
        _ => item,
    };
    tree.bare(value)
}
