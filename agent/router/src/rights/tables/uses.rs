//! Finds the tables that a statement uses, and the rights that it needs on each. Pure.

use vt_planner::ddl::Changes;
use vt_planner::vitess::Target;
use vt_proto::user::Rights;
use vt_sql::cursor::Cursor;
use vt_sql::ddl::{DdlStatement, ObjectKind, ObjectName, Words};
use vt_sql::syntax::names::{Names, Source};
use vt_sql::syntax::{Modes, NodeKind, Problem, parse};
use vt_sql::{Kind, LexOptions, Span, Statement, Traits};
use vt_vschema::CompiledKeyspace;

use crate::rights::has;
use crate::users::Needs;

const READ: Rights = Needs::READ.rights;
const WRITE: Rights = Needs::WRITE.rights;
const DDL: Rights = Needs::DDL.rights;

pub(super) struct Use {
    /// `None` means the session's current keyspace.
    pub keyspace: Option<String>,
    pub table: String,
    pub needs: Rights,
    /// The table is read by a write statement that may also change it. The `write` right is enough for that.
    pub may_change: bool,
}

pub(super) enum Uses {
    Tables(Vec<Use>),
    /// The statement needs one of these rights on at least one table of its keyspaces.
    AnyTable(Rights),
    /// Rights on single tables are not enough.
    Keyspace,
    Unknown(Problem),
}

type Dialect<'a> = (&'a LexOptions, Modes);

/// The tables that a statement uses, with the rights that it needs on each. `own` is the session's keyspace.
pub(super) fn uses(statement: &Statement, sql: &[u8], own: &str, dialect: Dialect<'_>) -> Uses {
    // Statements with these traits use tables that the router cannot see, or need schema-level privileges.
    let opaque = Traits::OPEN_VERSION_COMMENT
        | Traits::UNCLEAR
        | Traits::STORED_FUNCTION
        | Traits::NEXT_VALUES
        | Traits::TEMPORARY_TABLE;
    if statement.traits.intersects(opaque) {
        return Uses::Keyspace;
    }
    let (span, options) = (statement.span, dialect.0);
    let items = Cursor::new(sql, 0, options).filter(|it| span.contains(it.span));
    let items = Vec::from_iter(items);
    let words = Words { sql, items: &items };
    // Copy only the tokens, because the span may begin or end inside a version comment.
    let text = |within: Span| {
        let (mut text, mut end) = (Vec::new(), within.start);
        for item in items.iter().filter(|it| within.contains(it.span)) {
            text.extend((item.span.start > end).then_some(b' '));
            text.extend(item.span.of(sql));
            end = item.span.end;
        }
        text
    };
    let from = |at: usize| {
        text(Span::new(
            items.get(at).map_or(span.end, |it| it.span.start),
            span.end,
        ))
    };
    let as_query = |values: &[u8]| [b"SELECT ", values].concat();
    let has_query = |at: usize| {
        words.is(at, "SELECT") || at > 0 && words.symbol(at - 1) == b'(' && words.is(at, "TABLE")
    };
    let has_query = (0..items.len()).any(has_query);
    let ddl = || DdlStatement::parse_within(sql, span, options);
    let queries = match &statement.kind {
        Kind::Select | Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete => vec![from(0)],
        Kind::Do => vec![as_query(&from(1))],
        Kind::Set(assignments) => {
            let values = assignments.iter().map(|it| text(it.value));
            let reading = values.filter(|it| has(it, b"select") || has(it, b"table"));
            reading.map(|it| as_query(&it)).collect()
        }
        Kind::Explain { .. } => {
            let begins = |at: &usize| {
                words.symbol(*at) == b'('
                    || words.is_any(*at, "SELECT WITH INSERT REPLACE UPDATE DELETE TABLE VALUES")
            };
            match (1..items.len()).find(begins) {
                Some(at) => vec![from(at)],
                None => return Uses::AnyTable(READ.with(WRITE).with(DDL)),
            }
        }
        Kind::Show(_) if !has_query && !words.is(1, "OPEN") => {
            return Uses::AnyTable(READ.with(WRITE).with(DDL));
        }
        Kind::Xa => return Uses::AnyTable(WRITE),
        Kind::LoadData { .. } if !has_query => return listed(&ddl(), WRITE),
        Kind::Maintenance => return listed(&ddl(), DDL),
        Kind::Ddl if !has_query => return of_definition(&ddl(), options),
        _ => return Uses::Keyspace,
    };
    let mut all = Vec::new();
    for query in queries {
        match of_query(&query, own, dialect) {
            Ok(found) => all.extend(found),
            Err(problem) => return Uses::Unknown(problem),
        }
    }
    Uses::Tables(all)
}

fn keyspace_of(qualifier: &[u8]) -> String {
    Target::of_shards(qualifier).map_or_else(
        || String::from_utf8_lossy(qualifier).into_owned(),
        |it| it.keyspace,
    )
}

fn of_query(sql: &[u8], own: &str, (options, modes): Dialect<'_>) -> Result<Vec<Use>, Problem> {
    let tree = parse(sql, options, modes).map_err(|it| it.problem)?;
    let names = Names::of(&tree, sql, &());
    let root = tree.root();
    let writes = matches!(
        tree.kind(root),
        NodeKind::Insert { .. } | NodeKind::Update { .. } | NodeKind::Delete { .. }
    );
    let same = |one: Span, other: Span| {
        let (one, other) = (one.name_of(sql), other.name_of(sql));
        one.eq_ignore_ascii_case(&other)
    };
    let keyspace = |schema: Option<Span>| schema.map(|it| keyspace_of(&it.name_of(sql)));
    let home = |schema| keyspace(schema).unwrap_or_else(|| own.to_owned());
    let is_changed = |read_in: Option<Span>, read: Span| {
        let mut changed = names.tables.iter().filter(|it| it.changes);
        changed.any(|it| match it.source {
            Source::Stored { schema, name } => same(name, read) && home(schema) == home(read_in),
            _ => false,
        })
    };
    let mut all = Vec::new();
    for table in &names.tables {
        let (schema, name) = match table.source {
            Source::Stored { schema, name } => (schema, name),
            Source::Unclear { name } => (None, name),
            _ => continue,
        };
        let is_locked = names.block(table.block).locks.iter().any(|lock| {
            let mut listed = tree.children(*lock).peekable();
            listed.peek().is_none()
                || listed.any(|it| same(tree.span(it), table.alias.unwrap_or(name)))
        });
        // In a multi-table UPDATE, only MySQL knows the table of an unqualified column, so it does the remaining check.
        let is_joined = matches!(tree.kind(root), NodeKind::Update { .. })
            && names.block(table.block).node == root;
        let needs = if table.changes {
            WRITE
        } else if !writes && is_locked {
            READ.with(WRITE)
        } else {
            READ
        };
        all.push(Use {
            keyspace: keyspace(schema),
            table: String::from_utf8_lossy(&name.name_of(sql)).into_owned(),
            needs,
            may_change: is_joined || is_changed(schema, name),
        });
    }
    Ok(all)
}

/// Parses the comma-separated tables after the word TABLE or TABLES.
fn listed(ddl: &DdlStatement<'_>, needs: Rights) -> Uses {
    if ddl.object != ObjectKind::Table || ddl.names.is_empty() {
        return Uses::Keyspace;
    }
    let used = |it: &ObjectName| Use {
        keyspace: it.schema.as_ref().map(|it| keyspace_of(&it.bytes)),
        table: it.name.text(),
        needs,
        may_change: false,
    };
    Uses::Tables(ddl.names.iter().map(used).collect())
}

/// The tables that DDL on tables and indexes uses. A rename changes the vschema, so it needs keyspace rights.
fn of_definition(ddl: &DdlStatement<'_>, options: &LexOptions) -> Uses {
    let tables = ddl.changed_tables();
    let renames = Changes::of(ddl, &CompiledKeyspace::default(), options).renames;
    if ddl.object == ObjectKind::Trigger || tables.is_empty() || !renames.is_empty() {
        return Uses::Keyspace;
    }
    let used = tables
        .iter()
        .map(ObjectName::texts)
        .map(|(keyspace, table)| Use {
            keyspace,
            table,
            needs: DDL,
            may_change: false,
        });
    Uses::Tables(used.collect())
}
