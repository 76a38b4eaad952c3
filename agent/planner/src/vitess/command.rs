//! Recognizes Vitess's statements by their first words.

use vt_sql::{
    LexOptions, TokenKind,
    cursor::{Cursor, Item},
    keyword::Keyword,
    string_value,
};
use vt_vschema::{AlterVschema, AlterVschemaError, TableName};

use super::Like;

/// A statement that Vitess has and MySQL does not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// SHOW VITESS_SHARDS: the column `Shards`, with values like `keyspace/-80`. LIKE filters on them.
    Shards(Option<Like>),
    /// SHOW VITESS_TABLETS: `Cell`, `Keyspace`, `Shard`, `TabletType`, `State`, `Alias`, `Hostname`, `PrimaryTermStartTime`. LIKE
    /// compares the host's name.
    Tablets(Option<Like>),
    /// SHOW VITESS_REPLICATION_STATUS: `Keyspace`, `Shard`, `TabletType`, `Alias`, `Hostname`, `ReplicationSource`,
    /// `ReplicationHealth`, `ReplicationLag`, `ThrottlerStatus`
    ReplicationStatus(Option<Like>),
    /// SHOW VITESS_TARGET, which returns the column `Target`.
    Target,
    /// SHOW VITESS_METADATA VARIABLES, which returns the columns `Key` and `Value`.
    Metadata(Option<Like>),
    /// SHOW KEYSPACES or SHOW VITESS_KEYSPACES, which return the column `Database`.
    Keyspaces(Option<Like>),
    /// SHOW VSCHEMA TABLES, answered by [`super::tables`].
    VschemaTables,
    /// SHOW VSCHEMA KEYSPACES, answered by [`super::keyspaces`].
    VschemaKeyspaces,
    /// SHOW VSCHEMA VINDEXES: see [`super::vindexes`], or [`super::table_vindexes`] if a table is given.
    VschemaVindexes(Option<TableName>),
    /// SHOW GLOBAL GTID_EXECUTED [FROM keyspace], which returns `db_name`, `gtid_executed` and `shard`.
    GtidExecuted(Option<String>),
    AlterVschema(AlterVschema),
    /// SHOW VITESS_MIGRATIONS. LIKE compares the uuid and the status.
    Migrations(Option<Like>),
    /// ALTER VITESS_MIGRATION and REVERT VITESS_MIGRATION
    Migration {
        uuid: String,
        /// The requested action. `None` if it is not supported.
        verb: Option<MigrationVerb>,
    },
    /// SHOW VITRAIL RECORDING (not in Vitess), which returns `Transaction`, `Statement` and `Skipped`.
    Recording,
    /// SHOW VITRAIL EXPORT (not in Vitess), which returns `Programs` and `Partial_commits`.
    Export,
    Vexplain {
        /// The kind of VEXPLAIN. `None` if the statement names none.
        what: Option<Vexplain>,
        /// The byte offset of the statement to explain.
        from: usize,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationVerb {
    Cancel,
    Complete,
    ForceCutover,
    Retry,
    Cleanup,
    Revert,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Vexplain {
    /// Shows the plan; see [`super::plan`].
    Plan,
    /// Runs the statement and lists the queries sent to each shard.
    Queries,
    /// Like `Queries`, with MySQL's own plan for each query.
    All,
    /// Runs the statement and shows its plan with what happened at run time.
    Trace,
    /// Lists the columns used to filter, join and group; see [`super::keys`].
    Keys,
}

impl Command {
    /// Parses `sql` if it is one of these commands. For any other statement it reads at most two words.
    pub fn find(sql: &[u8], options: &LexOptions) -> Result<Option<Self>, AlterVschemaError> {
        let mut cursor = Cursor::new(sql, 0, options).of_one_statement();
        let words = CommandReader { sql, options };
        let first = cursor.next();
        if words.is(cursor.peek(), "vitess_migration")
            && (words.is(first, "alter") || words.is(first, "revert"))
        {
            return Ok(Some(words.migration(words.is(first, "revert"), cursor)));
        }
        Ok(match first.map_or(Keyword::None, |it| it.keyword) {
            Keyword::Show => words.show(cursor),
            Keyword::Alter => AlterVschema::parse(sql, options)?.map(Command::AlterVschema),
            Keyword::Vexplain => Some(words.vexplain(cursor)),
            _ => None,
        })
    }
}

struct CommandReader<'a> {
    sql: &'a [u8],
    options: &'a LexOptions,
}

impl CommandReader<'_> {
    fn is(&self, item: Option<Item>, word: &str) -> bool {
        item.is_some_and(|it| {
            it.kind == TokenKind::Word && it.span.of(self.sql).eq_ignore_ascii_case(word.as_bytes())
        })
    }

    fn show(&self, mut cursor: Cursor<'_>) -> Option<Command> {
        let word = cursor.next()?;
        let name = word.span.of(self.sql).to_ascii_lowercase();
        Some(match name.as_slice() {
            b"vitess_shards" => Command::Shards(self.like(cursor)),
            b"vitess_tablets" => Command::Tablets(self.like(cursor)),
            b"vitess_replication_status" => Command::ReplicationStatus(self.like(cursor)),
            b"vitess_migrations" => Command::Migrations(self.like(cursor)),
            b"vitrail" if self.is(cursor.peek(), "export") => Command::Export,
            b"vitrail" if self.is(cursor.next(), "recording") => Command::Recording,
            b"vitess_target" => Command::Target,
            b"vitess_metadata" if cursor.accept(Keyword::Variables) => {
                Command::Metadata(self.like(cursor))
            }
            b"global" if self.is(cursor.next(), "gtid_executed") => {
                Command::GtidExecuted(self.table(cursor).map(|it| it.table))
            }
            b"keyspaces" | b"vitess_keyspaces" => Command::Keyspaces(self.like(cursor)),
            b"vschema" => match cursor.next()? {
                it if it.keyword == Keyword::Tables => Command::VschemaTables,
                it if self.is(Some(it), "keyspaces") => Command::VschemaKeyspaces,
                it if self.is(Some(it), "vindexes") => Command::VschemaVindexes(self.table(cursor)),
                _ => return None,
            },
            _ => return None,
        })
    }

    fn migration(&self, is_revert: bool, mut cursor: Cursor<'_>) -> Command {
        const VERBS: [(&str, MigrationVerb); 5] = [
            ("cancel", MigrationVerb::Cancel),
            ("complete", MigrationVerb::Complete),
            ("force_cutover", MigrationVerb::ForceCutover),
            ("retry", MigrationVerb::Retry),
            ("cleanup", MigrationVerb::Cleanup),
        ];
        let uuid = cursor.nth(1).filter(|it| it.kind == TokenKind::Text);
        let verb = match &Vec::from_iter(cursor)[..] {
            [] if is_revert => Some(MigrationVerb::Revert),
            [word] if !is_revert => VERBS
                .iter()
                .find(|it| self.is(Some(*word), it.0))
                .map(|it| it.1),
            _ => None,
        };
        let text = uuid.map(|it| string_value(it.span.of(self.sql), self.options));
        Command::Migration {
            uuid: String::from_utf8_lossy(&text.unwrap_or_default()).into_owned(),
            verb: uuid.and(verb),
        }
    }

    /// Parses `LIKE 'pattern'`. A WHERE clause is ignored, as in Vitess.
    fn like(&self, mut cursor: Cursor<'_>) -> Option<Like> {
        if !cursor.accept(Keyword::Like) {
            return None;
        }
        let pattern = cursor.next().filter(|it| it.kind == TokenKind::Text)?;
        let value = string_value(pattern.span.of(self.sql), self.options);
        Some(Like::new(value))
    }

    /// Parses `ON keyspace.table` or `FROM table`.
    fn table(&self, mut cursor: Cursor<'_>) -> Option<TableName> {
        cursor
            .next()
            .filter(|it| matches!(it.keyword, Keyword::On | Keyword::From))?;
        let mut names = Vec::new();
        while let Some(item) = cursor.next() {
            let name = item.span.name_of(self.sql);
            names.push(String::from_utf8_lossy(&name).into_owned());
            if cursor.next().is_none_or(|it| it.symbol != b'.') {
                break;
            }
        }
        let table = names.pop()?;
        let keyspace = names.pop();
        Some(TableName { keyspace, table })
    }

    /// Parses the optional kind after VEXPLAIN. That is unambiguous: no statement starts with one of these words.
    fn vexplain(&self, mut cursor: Cursor<'_>) -> Command {
        const WORDS: [(&str, Vexplain); 5] = [
            ("plan", Vexplain::Plan),
            ("queries", Vexplain::Queries),
            ("all", Vexplain::All),
            ("trace", Vexplain::Trace),
            ("keys", Vexplain::Keys),
        ];
        let next = cursor.peek();
        let found = WORDS.iter().find(|(word, _)| self.is(next, word));
        if found.is_some() {
            cursor.next();
        }
        Command::Vexplain {
            what: found.map(|(_, what)| *what),
            from: cursor.peek().map_or(self.sql.len(), |it| it.span.start),
        }
    }
}
