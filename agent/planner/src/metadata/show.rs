//! Rewrites SHOW, SET and DO token by token, because the parser builds no tree for them.

use vt_sql::{
    LexOptions, Statement, TokenKind,
    cursor::{Cursor, Item},
    splice::{Splices, quoted},
    string_value, unquote,
};

use super::{AnsweringShard, literal, own_names, qualifiers};

/// SHOW statements that cover all schemas: their two keywords, and the columns with the schema and the object's name.
const OF_ALL: [(&str, &str, &str, &str); 4] = [
    ("procedure", "status", "Db", "Name"),
    ("function", "status", "Db", "Name"),
    ("library", "status", "Db", "Name"),
    ("open", "tables", "`Database`", "`Table`"),
];

pub fn rewrite(
    sql: &[u8],
    options: &LexOptions,
    place: &AnsweringShard<'_>,
    statement: &Statement,
) -> Vec<u8> {
    let mut edits = Splices::default();
    for span in qualifiers(sql, place, statement) {
        edits.replace(span, quoted(place.schema.as_bytes()));
    }
    let items: Vec<_> = Cursor::new(sql, statement.span.start, options)
        .of_one_statement()
        .collect();
    // The name of the column in SHOW TABLES.
    let own_column = format!("Tables_in_{}", place.keyspace);
    for item in &items {
        let name = unquote(item.span.of(sql));
        if item.kind.is_name() && name.eq_ignore_ascii_case(own_column.as_bytes()) {
            let name = format!("Tables_in_{}", place.schema);
            edits.replace(item.span, quoted(name.as_bytes()));
        }
    }
    for three in items.windows(3) {
        let [column, _, value] = three else {
            continue;
        };
        let name = unquote(column.span.of(sql));
        let names_schema = column.kind.is_name()
            && (name.eq_ignore_ascii_case(b"db") || name.eq_ignore_ascii_case(b"database"));
        let text = string_value(value.span.of(sql), options);
        if names_schema && value.kind == TokenKind::Text && place.is_keyspace(&text) {
            edits.replace(value.span, literal(place.schema));
        }
    }
    hide(sql, &items, place, &mut edits);
    edits.apply(sql).bytes
}

/// Adds a filter that hides the objects of other shards from a SHOW statement.
fn hide(sql: &[u8], items: &[Item], place: &AnsweringShard<'_>, edits: &mut Splices) {
    let is = |at: usize, word: &str| {
        let item = items.get(at);
        item.is_some_and(|it| it.span.of(sql).eq_ignore_ascii_case(word.as_bytes()))
    };
    let Some((_, _, schema, name)) = OF_ALL.iter().find(|it| is(1, it.0) && is(2, it.1)) else {
        return;
    };
    let Some(last) = items.last().filter(|_| place.hidden().next().is_some()) else {
        return;
    };
    let end = last.span.end;
    let condition = format!("{schema} NOT IN {}", place.hidden_list(str::to_owned));
    let rest = items.iter().skip(3);
    let filter = rest
        .enumerate()
        .find(|(index, _)| is(index + 3, "like") || is(index + 3, "where"));
    match filter {
        None => edits.insert(end, format!(" WHERE {condition}")),
        Some((index, like)) if is(index + 3, "like") => {
            edits.insert(like.span.start, format!("WHERE {name} "));
            edits.insert(end, format!(" AND {condition}"));
        }
        Some((_, wanted)) => {
            edits.insert(wanted.span.end, format!(" {condition} AND ("));
            edits.insert(end, ")");
        }
    }
}

/// Replaces DATABASE() by the keyspace's name, so that the client's variables never get a shard's schema name.
pub fn with_name(
    sql: &[u8],
    options: &LexOptions,
    place: &AnsweringShard<'_>,
    statement: &Statement,
) -> Vec<u8> {
    let mut edits = Splices::default();
    for span in own_names(sql, statement.span.start, options) {
        edits.replace(span, literal(place.keyspace));
    }
    edits.apply(sql).bytes
}
