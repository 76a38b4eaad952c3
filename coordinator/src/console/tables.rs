//! The tables of a keyspace, for its page: how each is sharded, how large it is, and how many of its statements scatter.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use vt_coordinator_core::log::vschema;
use vt_proto::{ids::KeyspaceName, text::bytes_text, wire::StatementKind};
use vt_sql::{LexOptions, Lexer, TokenKind};
use vt_vschema::{Keyspace, Table};

use super::{
    graph::NUMBER,
    parts::{encoded, or_dash, table},
    view::View,
};

/// In SQL, a list of tables begins after one of these keywords, and ends at one of `AFTER_TABLES`.
const BEFORE_TABLES: [&str; 4] = ["FROM", "JOIN", "UPDATE", "INTO"];
const AFTER_TABLES: [&str; 12] = [
    "WHERE", "SET", "ON", "USING", "SELECT", "VALUES", "GROUP", "HAVING", "ORDER", "LIMIT",
    "UNION", "FOR",
];

/// The names in a statement's lists of tables. Its text may be cut off, so it is not parsed.
fn tables_in(text: &str) -> BTreeSet<String> {
    let (sql, mut names, mut is_in_list, mut is_due) =
        (text.as_bytes(), BTreeSet::new(), false, false);
    for token in Lexer::new(sql, &LexOptions::default()).filter(|it| !it.kind.is_trivia()) {
        let word = token.span.of(sql);
        let is_among = |words: &[&str]| {
            words
                .iter()
                .any(|it| it.as_bytes().eq_ignore_ascii_case(word))
        };
        let is_name = matches!(token.kind, TokenKind::Word | TokenKind::QuotedName);
        if is_among(&BEFORE_TABLES) {
            (is_in_list, is_due) = (true, true);
        } else if is_among(&AFTER_TABLES) || word == b"(" && !is_due {
            (is_in_list, is_due) = (false, false);
        } else if is_name && std::mem::take(&mut is_due) {
            names.insert(String::from_utf8_lossy(&token.span.name_of(sql)).into_owned());
        } else if matches!(word, b"," | b".") {
            is_due = is_in_list;
        }
    }
    names
}

#[derive(Default)]
struct Use {
    count: u64,
    multi_shard_count: u64,
    per_s: f64,
}

fn uses<'a>(statements: impl Iterator<Item = &'a StatementKind>) -> BTreeMap<String, Use> {
    let mut uses = BTreeMap::<String, Use>::new();
    for kind in statements {
        for name in tables_in(&kind.text) {
            let sum = uses.entry(name).or_default();
            sum.count += kind.count;
            sum.multi_shard_count += kind.multi_shard_count;
            sum.per_s += kind.per_s;
        }
    }
    uses
}

/// A table's sharding key, and its other vindexes.
fn keys(document: &Keyspace, table: Option<&Table>) -> [String; 2] {
    let vindexes = table.into_iter().flat_map(|it| &it.column_vindexes);
    let mut keys = vindexes.map(|it| {
        let kind = document
            .vindexes
            .get(&it.name)
            .map_or(&it.name, |it| &it.type_name);
        format!("{} ({kind})", it.columns.join(", "))
    });
    let first = keys.next().or_else(|| match table {
        Some(table) if table.type_name == "reference" => Some("copied to every shard".to_owned()),
        Some(table) if !table.pinned.is_empty() => Some("pinned to one shard".to_owned()),
        Some(table) if !table.type_name.is_empty() => Some(table.type_name.clone()),
        _ => document.sharded.then(|| "not in the vschema".to_owned()),
    });
    let others = Vec::from_iter(keys).join("; ");
    [
        or_dash(first),
        or_dash((!others.is_empty()).then_some(others)),
    ]
}

pub fn of_keyspace(view: &View<'_>, name: &KeyspaceName) -> Markup {
    let parsed = Keyspace::parse(&vschema::join(vschema::parts(view.state(), name)));
    let (document, sizes) = (
        parsed.map(|it| it.document).unwrap_or_default(),
        &view.sizes.tables,
    );
    let uses = uses(
        view.activity
            .statements
            .iter()
            .filter(|it| it.database == name.as_str()),
    );
    let names = BTreeSet::from_iter(sizes.keys().chain(document.tables.keys()));
    let mut names = Vec::from_iter(names.into_iter().filter(|it| view.shows(|| it.to_string())));
    names.sort_by_key(|it| std::cmp::Reverse(sizes.get(*it).map(|it| it.bytes)));
    let columns = "Table|Sharding key|Other vindexes|Rows in all shards, estimated|Size|Statements/s|Scatters";
    html! {
        (table("Tables", columns, names, |name| html! {
            @let [key, others] = keys(&document, document.tables.get(name));
            @let (size, used) = (sizes.get(name).filter(|_| view.sizes.is_complete), uses.get(name));
            th scope="row" { (name) }
            td { (key) }
            td { (others) }
            td { (or_dash(size.map(|it| it.rows))) }
            td.nw { (or_dash(size.map(|it| bytes_text(it.bytes)))) }
            td { (NUMBER.text(used.map(|it| it.per_s))) }
            td.nw { @match used.filter(|_| document.sharded) {
                Some(used) => a href={ "/queries?q=" (encoded(name)) } { ((100 * used.multi_shard_count).div_ceil(used.count.max(1))) " %" },
                None => "-",
            } }
        }))
        @if !view.sizes.is_complete { p.warn { "Sizes are missing, because a primary did not answer." } }
        @if document.sharded { p.q { "A scatter is a statement that asked more than one shard. Statements are those of the last minute or two." } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_names_are_extracted_from_a_statement_without_columns_or_aliases() {
        for (text, expected) in [
            (
                "SELECT item FROM `order` item, b AS c JOIN shop.d ON e = f, g WHERE h IN (SELECT i FROM j)",
                "b d j order shop",
            ),
            ("INSERT INTO a (b, c) VALUES (?) ON DUPLICATE KEY", "a"),
            ("update a set b = ?, c = ?", "a"),
            ("SELECT a FROM (SELECT b, c FROM d) e FOR UPDATE", "d"),
        ] {
            assert_eq!(
                Vec::from_iter(tables_in(text)).join(" "),
                expected,
                "{text}"
            );
        }
    }
}
