//! DDL that runs separately on each shard: which statements are refused, the SQL for each shard, and the errors that
//! show a shard is already changed, so that a second run can finish an interrupted one.

use std::collections::BTreeSet;

use vt_sql::{
    Kind, LexOptions, Span, Statement, Traits, classify,
    ddl::{Action, DdlStatement, ObjectKind, Operation},
    keyword::Keyword,
    splice::{Splices, quoted},
};
use vt_vschema::CompiledKeyspace;

use crate::sharding::Refusal;

use super::changes::Changes;
use super::foreign::check_foreign_key_mode;
use super::functions::creates_unusable_function;

/// A DDL statement that runs in every shard, with only the schema name changed.
#[derive(Debug, Clone)]
pub struct Definition<'a> {
    pub ddl: DdlStatement<'a>,
    qualifiers: Vec<Span>,
    done: Vec<u16>,
    /// The tables whose columns the statement may change.
    pub tables: Vec<Vec<u8>>,
    /// Whether the statement returns rows, as ANALYZE TABLE does.
    pub has_rows: bool,
    /// Whether a table is named without a keyspace, and so belongs to the session's current keyspace.
    pub has_unqualified_table: bool,
    /// Whether the statement has the keyword TEMPORARY.
    pub is_temporary: bool,
    pub changes: Changes,
    pub source: Option<Source>,
}

/// The query of CREATE TABLE .. SELECT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Source {
    pub query: Span,
    /// The start of the statement that stores the query's rows: INSERT, INSERT IGNORE or REPLACE.
    pub verb: &'static str,
}

impl<'a> Definition<'a> {
    /// Parses DDL for a sharded keyspace, and refuses it if it cannot run on each shard separately.
    pub fn read(
        sql: &'a [u8],
        options: &LexOptions,
        keyspace: &str,
        vschema: &CompiledKeyspace,
    ) -> Result<Self, Refusal> {
        let statement = classify(sql, options);
        let ddl = DdlStatement::parse_within(sql, statement.span, options);
        if let Some(reason) = refused(&statement, &ddl) {
            return refuse(reason);
        }
        let mut names = statement.schemas.iter().map(|it| it.name_of(sql));
        if let Some(other) = names.find(|name| **name != *keyspace.as_bytes()) {
            let other = String::from_utf8_lossy(&other);
            return refuse(format!(
                "a definition in keyspace {keyspace} that refers to {other}, which may be on other servers; name only objects of {keyspace}"
            ));
        }
        let tables = match ddl.object {
            ObjectKind::Trigger => &[],
            _ => ddl.targets(),
        };
        if let Some(child) = tables
            .first()
            .filter(|_| ddl.foreign_keys().next().is_some())
        {
            check_foreign_key_mode(&child.name.bytes, vschema).or_else(refuse)?;
        }
        let source = ddl.query.as_ref().map(|query| Source {
            query: query.span,
            verb: match query.on_duplicate {
                Some(Keyword::Ignore) => "INSERT IGNORE INTO",
                Some(Keyword::Replace) => "REPLACE INTO",
                _ => "INSERT INTO",
            },
        });
        Ok(Definition {
            is_temporary: statement.traits.contains(Traits::TEMPORARY_TABLE),
            changes: Changes::of(&ddl, vschema, options),
            source,
            done: done(&ddl),
            qualifiers: statement.schemas,
            tables: tables.iter().map(|it| it.name.bytes.clone()).collect(),
            has_rows: statement.kind == Kind::Maintenance,
            has_unqualified_table: tables.iter().any(|it| it.schema.is_none()),
            ddl,
        })
    }

    /// The SQL for the shard whose `schema` is the current database. CREATE TABLE .. SELECT creates an empty table.
    pub fn text(&self, schema: &str) -> Vec<u8> {
        self.edits(schema).apply(self.ddl.words().sql).bytes
    }

    /// The query of CREATE TABLE .. SELECT for one shard. It returns no rows, and is run to get its column names.
    pub fn source_text(&self, schema: &str) -> Option<Vec<u8>> {
        Some(
            self.edits(schema)
                .within(self.ddl.words().sql, self.source.as_ref()?.query)
                .bytes,
        )
    }

    fn edits(&self, schema: &str) -> Splices {
        let mut edits = Splices::default();
        if let Some(Source { query, .. }) = &self.source {
            edits.insert(query.start, " (");
            edits.insert(query.end, "\n) LIMIT 0");
        }
        for span in &self.qualifiers {
            edits.replace(*span, quoted(schema.as_bytes()));
        }
        edits
    }

    /// Whether only the first shard runs the statement. Each shard with a copy of an event would run it.
    pub fn is_for_first_shard(&self) -> bool {
        self.ddl.object == ObjectKind::Event
    }

    /// The MySQL error codes which mean that a shard has already run this statement.
    pub fn done(&self) -> &[u16] {
        &self.done
    }

    /// Whether an error code means that the shard has already run this statement. If all shards return such an error,
    /// no run was interrupted, and the client gets the error.
    pub fn is_done(&self, code: u16) -> bool {
        self.done.contains(&code)
    }
}

fn refuse<T>(what: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::Construct(what.into()))
}

/// The reason why this statement cannot run on each shard separately, if there is one.
fn refused(statement: &Statement, ddl: &DdlStatement<'_>) -> Option<&'static str> {
    use ObjectKind as K;
    if statement.rest.is_some() {
        return Some("DDL in a multi-statement query; send each statement separately");
    }

    match (&statement.kind, ddl.object) {
        (Kind::Maintenance, K::Table) => None,
        (Kind::Maintenance, _) => Some(
            "CACHE INDEX, LOAD INDEX, or a maintenance statement without the word TABLE; run it in each shard, after USE `keyspace:shard`",
        ),
        (Kind::Ddl, K::Table | K::View | K::Index | K::Trigger) => None,
        (Kind::Ddl, K::Function)
            if ddl.operation == Operation::Create && creates_unusable_function(&ddl.words()) =>
        {
            Some(
                "stored functions that use session variables, session state or a keyspace-qualified name, because they may run \
             on any server; put the function's expression into your statements",
            )
        }
        (Kind::Ddl, K::Function | K::Procedure | K::Event) => None,
        _ => {
            Some("a statement that is not DDL for a table, view, index, trigger, routine or event")
        }
    }
}

/// The error codes for running this statement a second time, as observed with MySQL 9.7.
fn done(ddl: &DdlStatement<'_>) -> Vec<u16> {
    use {ObjectKind as K, Operation as O};
    match (ddl.operation, ddl.object) {
        (O::Create, K::Table | K::View) => vec![1050],
        (O::Create, K::Index) => vec![1061],
        (O::Create, K::Trigger) => vec![1359],
        (O::Create, K::Procedure | K::Function) => vec![1304],
        (O::Drop, K::Table | K::View) => vec![1051],
        (O::Drop, K::Index) => vec![1091],
        (O::Drop, K::Trigger) => vec![1360],
        (O::Drop, K::Procedure | K::Function) => vec![1305],
        (O::Rename, _) => vec![1050, 1146],
        (O::Alter, K::Table) => {
            let codes = BTreeSet::from_iter(ddl.actions().flat_map(done_by_action));
            codes.into_iter().copied().collect()
        }
        _ => Vec::new(),
    }
}

fn done_by_action(action: &Action) -> &'static [u16] {
    use Action as A;
    match action {
        // "Already exists" for a column, an index, the primary key, a foreign key, a check and a partition.
        A::Add(_) | A::AddPartition => &[1060, 1061, 1068, 1826, 3822, 1517],
        // "Does not exist" for a column or index, a check, a constraint and a partition.
        A::DropColumn(_) | A::DropKey | A::DropForeignKey(_) | A::DropPartition => {
            &[1091, 3821, 3940, 1508]
        }
        A::RenameTable(_) => &[1050, 1146],
        // "Does not exist" for a column and for an index.
        A::Redefine(Some(_), _) | A::RenameColumn(..) | A::RenameIndex => &[1054, 1176],
        A::RemovePartitioning => &[1505],
        _ => &[],
    }
}
