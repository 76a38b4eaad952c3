//! DDL that runs separately on each shard: which statements are refused, the SQL for each shard, and the errors that
//! show a shard is already changed, so that a second run can finish an interrupted one.

use vt_sql::{
    Kind, LexOptions, Span, Statement, Traits, classify, cursor::Cursor, ddl::Words,
    keyword::Keyword,
};
use vt_vschema::CompiledKeyspace;

use crate::sharding::Refusal;

use super::changes::Changes;
use super::edits::{Edits, quoted};
use super::foreign;
use super::functions::creates_unusable_function;

/// One statement that is the same in every shard, but for the schema's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition<'a> {
    sql: &'a [u8],
    qualifiers: Vec<Span>,
    done: Vec<u16>,
    /// Tables whose columns may be others afterwards.
    pub tables: Vec<Vec<u8>>,
    /// Servers answer with rows, as to ANALYZE TABLE.
    pub has_rows: bool,
    /// One of these tables is named without a keyspace, so it is one of the session's own.
    pub has_unqualified_table: bool,
    /// It says TEMPORARY.
    pub is_temporary: bool,
    pub changes: Changes,
    pub source: Option<Source>,
}

/// The query of CREATE TABLE .. SELECT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub query: Span,
    /// The statement that stores its rows, up to the table's name: INSERT, INSERT IGNORE or REPLACE.
    pub verb: &'static str,
}

impl<'a> Definition<'a> {
    /// Reads a statement that was sent to a sharded keyspace, and refuses what the shards cannot do one by one.
    pub fn read(
        sql: &'a [u8],
        options: &LexOptions,
        keyspace: &str,
        vschema: &CompiledKeyspace,
    ) -> Result<Self, Refusal> {
        let statement = classify(sql, options);
        // The body of a trigger has semicolons of its own.
        let items = Cursor::new(sql, statement.span.start, options);
        let items: Vec<_> = items
            .take_while(|it| it.span.end <= statement.span.end)
            .collect();
        let text = Words { sql, items: &items };
        let thing = text.thing();
        if let Some(reason) = refused(&statement, &text, thing) {
            return refuse(reason);
        }
        let mut names = statement.schemas.iter().map(|it| it.name_of(sql));
        if let Some(other) = names.find(|name| **name != *keyspace.as_bytes()) {
            let other = String::from_utf8_lossy(&other);
            return refuse(format!(
                "a definition in keyspace {keyspace} that refers to {other}, which may be on other servers; name only objects of {keyspace}"
            ));
        }
        let (tables, has_unqualified_table) = text.tables(thing);
        if thing == Keyword::Table
            && let Some(child) = tables.first()
        {
            foreign::check(&text, child, vschema)?;
        }
        let start = query_start(&text).filter(|_| thing == Keyword::Table && text.is(0, "create"));
        let source = start.map(|at| {
            let before = at - 1 - usize::from(text.is(at - 1, "as"));
            let verbs = [
                ("ignore", "INSERT IGNORE INTO"),
                ("replace", "REPLACE INTO"),
            ];
            Source {
                query: Span::new(items[at].span.start, statement.span.end),
                verb: verbs
                    .iter()
                    .find(|it| text.is(before, it.0))
                    .map_or("INSERT INTO", |it| it.1),
            }
        });
        Ok(Definition {
            sql,
            is_temporary: statement.traits.contains(Traits::TEMPORARY_TABLE),
            changes: Changes::read_in(vschema, sql, options),
            source,
            done: done(&text, thing),
            qualifiers: statement.schemas,
            tables,
            has_rows: statement.kind == Kind::Maintenance,
            has_unqualified_table,
        })
    }

    /// The text for the shard with that schema, in which the connection is. A table that a query fills is created empty.
    pub fn text(&self, schema: &str) -> Vec<u8> {
        self.edits(schema).apply(self.sql)
    }

    /// The query of CREATE TABLE .. SELECT for one shard, without rows. It tells the names of its columns.
    pub fn source_text(&self, schema: &str) -> Option<Vec<u8>> {
        Some(
            self.edits(schema)
                .within(self.sql, self.source.as_ref()?.query)
                .bytes,
        )
    }

    fn edits(&self, schema: &str) -> Edits {
        let mut edits = Edits::default();
        if let Some(Source { query, .. }) = &self.source {
            edits.insert(query.start, " (");
            edits.insert(query.end, "\n) LIMIT 0");
        }
        for span in &self.qualifiers {
            edits.replace(*span, quoted(schema.as_bytes()));
        }
        edits
    }

    /// Errors of a server that say that the shard has been changed before.
    pub fn done(&self) -> &[u16] {
        &self.done
    }

    /// Whether a server's error says that the shard has been changed before. Where all shards say so there was nothing to
    /// finish, and the error is the client's.
    pub fn is_done(&self, code: u16) -> bool {
        self.done.contains(&code)
    }
}

fn refuse<T>(what: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::Construct(what.into()))
}

/// Why the shards cannot do it one by one.
fn refused(statement: &Statement, text: &Words<'_>, thing: Keyword) -> Option<&'static str> {
    use Keyword as K;
    if statement.rest.is_some() {
        return Some("DDL in a multi-statement query; send each statement separately");
    }

    match (&statement.kind, thing) {
        (Kind::Maintenance, _) if !is_table_at(text, 1) => Some(
            "CACHE INDEX, LOAD INDEX, or a maintenance statement without the word TABLE; run it in each shard, after USE `keyspace:shard`",
        ),
        (Kind::Maintenance, _) => None,

        (Kind::Ddl, K::Trigger) if reaches_other_rows(text) => Some(
            "triggers that read or write other rows, which may be in other shards; do that in the application's transaction",
        ),
        (Kind::Ddl, K::Table | K::View | K::Index | K::Trigger) => None,
        // A session that has chosen shards may have made them.
        (Kind::Ddl, K::Procedure | K::Function) if text.is(0, "drop") => None,
        (Kind::Ddl, K::Function) if creates_unusable_function(text) => Some(
            "stored functions that use tables, session variables, session state or a keyspace-qualified name, because they would see \
             only one shard; put the function's query into your statements",
        ),
        (Kind::Ddl, K::Function) => None,
        (Kind::Ddl, _) => Some(
            "stored procedures and events, which would see only one shard; send their statements from the application",
        ),
        _ => Some("a statement that is not DDL for a table, view, index, trigger or function"),
    }
}

/// `ANALYZE [NO_WRITE_TO_BINLOG | LOCAL] TABLE`
fn is_table_at(text: &Words<'_>, from: usize) -> bool {
    (from..from + 2).any(|at| text.is(at, "table") || text.is(at, "tables"))
}

/// Where the query of CREATE TABLE begins, if it has one.
fn query_start(text: &Words<'_>) -> Option<usize> {
    let table = text
        .items
        .iter()
        .position(|it| it.keyword == Keyword::Table)?;
    text.outermost(table + 1..text.items.len()).find(|at| {
        let first = (*at..text.items.len()).find(|it| text.symbol(*it) != b'(');
        let word = first.map_or(Keyword::None, |it| text.items[it].keyword);
        matches!(
            word,
            Keyword::Select | Keyword::With | Keyword::Table | Keyword::Values
        ) && !first.is_some_and(|it| text.is(it + 1, "parser"))
    })
}

/// Whether the body of a trigger does more than to set values of its own row.
fn reaches_other_rows(text: &Words<'_>) -> bool {
    let body = (0..text.items.len()).find(|at| text.is(*at, "each") && text.is(at + 1, "row"));
    let Some(body) = body.filter(|_| text.is(0, "create")) else {
        return false;
    };
    (body..text.items.len()).any(|at| match text.items[at].keyword {
        Keyword::Select | Keyword::Update | Keyword::Delete | Keyword::Call => true,
        // They are functions, too.
        Keyword::Insert | Keyword::Replace => text.symbol(at + 1) != b'(',
        _ => false,
    })
}

/// The errors of a server that has done it already: of MySQL 9.7, when each statement is sent twice.
fn done(text: &Words<'_>, thing: Keyword) -> Vec<u16> {
    use Keyword as K;
    let first = text.items.first().map_or(K::None, |it| it.keyword);
    match (first, thing) {
        (K::Create, K::Table | K::View) => vec![1050],
        (K::Create, K::Index) => vec![1061],
        (K::Create, K::Trigger) => vec![1359],
        (K::Create, K::Function) => vec![1304],
        (K::Drop, K::Table | K::View) => vec![1051],
        (K::Drop, K::Index) => vec![1091],
        (K::Drop, K::Trigger) => vec![1360],
        (K::Drop, K::Procedure | K::Function) => vec![1305],
        (K::Rename, _) => vec![1050, 1146],
        (K::Alter, K::Table) => done_by_actions(text),
        _ => Vec::new(),
    }
}

fn done_by_actions(text: &Words<'_>) -> Vec<u16> {
    let mut codes: Vec<u16> = Vec::new();
    for at in 0..text.items.len() {
        if text.is(at, "add") {
            // A column, an index, the primary key, a foreign key, a condition, a partition
            codes.extend([1060, 1061, 1068, 1826, 3822, 1517]);
        } else if text.is(at, "drop") {
            // A column or index, a condition, any of both, a partition
            codes.extend([1091, 3821, 3940, 1508]);
        } else if text.is(at, "rename") && !is_part(text, at + 1) {
            codes.extend([1050, 1146]);
        } else if text.is(at, "change") || text.is(at, "rename") {
            // A column, an index
            codes.extend([1054, 1176]);
        } else if text.is(at, "remove") {
            codes.push(1505);
        }
    }
    codes.sort_unstable();
    codes.dedup();
    codes
}

/// Whether a part of a table is renamed, and not the table.
fn is_part(text: &Words<'_>, at: usize) -> bool {
    let mut words = ["column", "index", "key"].iter();
    words.any(|it| text.is(at, it))
}
