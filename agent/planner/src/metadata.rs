//! Schema metadata of a sharded keyspace. Each shard is a separate schema, but clients see one schema with the
//! keyspace's name. One shard answers their SHOW statements and `information_schema` queries: the statement is
//! rewritten to use that shard's schema name, and [`Renames`] changes the names back in the result.
//!
//! ```
//! use vt_sql::LexOptions;
//! use vt_planner::metadata::{AnsweringShard, rewrite};
//! use vt_sql::syntax::Modes;
//!
//! let shards = ["shop$_80", "shop$80_"];
//! let place = AnsweringShard { keyspace: "shop", schema: "shop$_80", shards: &shards, has_lookups: false, next_ids: &Default::default() };
//! let sql = b"SELECT table_name FROM information_schema.tables WHERE table_schema = 'shop'";
//! let text = rewrite(sql, &LexOptions::default(), Modes::default(), &place)?;
//! assert!(text.ends_with(b"WHERE table_schema = 'shop$_80'"));
//! # Ok::<(), vt_planner::sharding::Refusal>(())
//! ```

mod hide;
mod query;
mod renames;
mod session;
mod show;
mod subject;
mod tables;

use std::borrow::Cow;
use std::collections::BTreeMap;

use vt_sql::{
    Kind, LexOptions, Span, Statement, TokenKind, classify, cursor::Cursor, syntax::Modes,
};

use vt_vschema::OWN_LOOKUP_SUFFIX;

use crate::sharding::Refusal;
use vt_sql::value::hex;

pub use renames::Renames;
pub use session::{Fact, with_facts};
pub use subject::{Question, Subject};

/// The next AUTO_INCREMENT value over all shards, by table. For other tables the answering shard's own value is right.
pub type NextIds = BTreeMap<String, u64>;

/// The result of SHOW CREATE TABLE with this next id. `None` if it needs no change.
pub fn with_next_id(definition: &[u8], id: u64) -> Option<Vec<u8>> {
    const ENGINE: &[u8] = b"\n) ENGINE=InnoDB ";
    let end = definition
        .windows(ENGINE.len())
        .position(|it| it == ENGINE)?
        + ENGINE.len();
    let (head, options) = definition.split_at(end);
    let rest = match options.strip_prefix(b"AUTO_INCREMENT=") {
        Some(rest) => rest.splitn(2, |it| *it == b' ').nth(1)?,
        None => options,
    };
    (id > 1).then(|| [head, format!("AUTO_INCREMENT={id} ").as_bytes(), rest].concat())
}

/// A sharded keyspace, and the shard that answers metadata queries for it.
#[derive(Debug, Clone, Copy)]
pub struct AnsweringShard<'a> {
    pub keyspace: &'a str,
    /// The answering shard's schema, which is the connection's current database.
    pub schema: &'a str,
    /// All shard schemas that this server may have, of any keyspace. Clients must not see them.
    pub shards: &'a [&'a str],
    /// Whether routers keep lookup tables in the keyspace. Migration tools must not see those either.
    pub has_lookups: bool,
    pub next_ids: &'a NextIds,
}

impl AnsweringShard<'_> {
    fn hidden(&self) -> impl Iterator<Item = &str> {
        let others = self.shards.iter().copied();
        others.filter(|shard| *shard != self.schema)
    }

    /// The schemas to hide as a SQL list, such as `('shop$40_80', 'shop$80_')`.
    fn hidden_list(&self, name: impl Fn(&str) -> String) -> String {
        let names: Vec<_> = self.hidden().map(|it| literal(&name(it))).collect();
        format!("({})", names.join(", "))
    }

    fn is_keyspace(&self, name: &[u8]) -> bool {
        name == self.keyspace.as_bytes()
    }
}

/// Rewrites a metadata statement so that one shard can answer for the keyspace. Other statements are returned
/// unchanged.
///
/// Names of the keyspace's tables are rewritten only after EXPLAIN, DESCRIBE and SHOW.
pub fn rewrite<'a>(
    sql: &'a [u8],
    options: &LexOptions,
    modes: Modes,
    place: &AnsweringShard<'_>,
) -> Result<Cow<'a, [u8]>, Refusal> {
    if !may_ask(sql) {
        return Ok(Cow::Borrowed(sql));
    }
    let statement = classify(sql, options);
    let text = match &statement.kind {
        Kind::Show(_) => show::rewrite(sql, options, place, &statement),
        Kind::Explain { .. } => query::explained(sql, options, modes, place, &statement)?,
        Kind::Select | Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete => {
            query::rewrite(sql, 0, options, modes, place)?
        }
        Kind::Set(_) | Kind::Do
            if statement
                .schemas
                .iter()
                .any(|it| it.name_of(sql).eq_ignore_ascii_case(b"information_schema")) =>
        {
            let what =
                "information_schema in DO, or in SET of a system variable; use SELECT ... INTO";
            return Err(Refusal::Construct(what.to_owned()));
        }
        Kind::Set(_) | Kind::Do => show::with_name(sql, options, place, &statement),
        _ => return Ok(Cow::Borrowed(sql)),
    };
    Ok(if text == sql {
        Cow::Borrowed(sql)
    } else {
        Cow::Owned(text)
    })
}

/// A cheap byte scan, run for every statement, for whether it may be a metadata statement. DATABASE() and SCHEMA() may
/// appear anywhere, and the search for "schema" also finds `information_schema`.
fn may_ask(sql: &[u8]) -> bool {
    // SHOW, DESCRIBE, EXPLAIN, and the comments that may precede them.
    const BEGINNINGS: [&[u8]; 6] = [b"show", b"desc", b"expl", b"/", b"-", b"#"];
    let start = sql.trim_ascii_start();
    BEGINNINGS.iter().any(|word| begins(start, word))
        || sql.iter().enumerate().any(|(at, byte)| match byte {
            b's' | b'S' => begins(&sql[at..], b"schema"),
            b'd' | b'D' => begins(&sql[at..], b"database"),
            _ => false,
        })
}

/// Whether `text` starts with `word`, ignoring case.
fn begins(text: &[u8], word: &[u8]) -> bool {
    let start = text.get(..word.len());
    start.is_some_and(|it| it.eq_ignore_ascii_case(word))
}

/// A condition that hides the lookup tables which routers keep. `None` if the statement asks for one by its name.
fn hide_lookups(sql: &[u8], column: &str) -> Option<String> {
    let length = OWN_LOOKUP_SUFFIX.len();
    let is_named = contains(sql, OWN_LOOKUP_SUFFIX.as_bytes())
        || contains(sql, hex(OWN_LOOKUP_SUFFIX.as_bytes()).as_bytes());
    (!is_named).then(|| format!("RIGHT({column}, {length}) <> '{OWN_LOOKUP_SUFFIX}'"))
}

fn contains(text: &[u8], word: &[u8]) -> bool {
    text.windows(word.len())
        .any(|it| it.eq_ignore_ascii_case(word))
}

/// The spans of the `DATABASE()` and `SCHEMA()` calls from byte offset `from` on.
fn own_names(sql: &[u8], from: usize, options: &LexOptions) -> Vec<Span> {
    let mut found = Vec::new();
    let cursor = Cursor::new(sql, from, options).of_one_statement();
    let items: Vec<_> = cursor.collect();
    for three in items.windows(3) {
        let [word, open, close] = three else {
            continue;
        };
        let is_call = word.kind == TokenKind::Word && (open.symbol, close.symbol) == (b'(', b')');
        let name = word.span.of(sql);
        if is_call
            && (name.eq_ignore_ascii_case(b"database") || name.eq_ignore_ascii_case(b"schema"))
        {
            found.push(Span::new(word.span.start, close.span.end));
        }
    }
    found
}

/// The spans in which the statement names the keyspace, before a dot or after FROM.
fn qualifiers(sql: &[u8], place: &AnsweringShard<'_>, statement: &Statement) -> Vec<Span> {
    let is_keyspace = |span: &&Span| place.is_keyspace(&span.name_of(sql));
    statement
        .schemas
        .iter()
        .filter(is_keyspace)
        .copied()
        .collect()
}

/// A string literal that means the same in every `sql_mode`.
fn literal(text: &str) -> String {
    if text.contains('\\') {
        format!("_utf8mb4 x'{}'", hex(text.as_bytes()))
    } else {
        format!("'{}'", text.replace('\'', "''"))
    }
}
