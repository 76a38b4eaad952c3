//! The clauses of ALTER TABLE, and the options of a table.

use super::item::{ColumnDefinition, Encoding, ForeignKey, TableItem};
use super::words::{Name, ObjectName, Words};
use crate::token::Span;

/// The options that are parsed. DIRECTORY follows DATA or INDEX, and the last two are MariaDB's.
const OPTIONS: &str =
    "ENGINE AUTO_INCREMENT ROW_FORMAT TABLESPACE DIRECTORY PAGE_CHECKSUM TRANSACTIONAL";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Clause {
    pub span: Span,
    pub action: Action,
    /// The table options in this clause. Several may follow each other without commas, and partitions have their own.
    pub options: Vec<TableOption>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Adds columns, indexes or constraints. Also represents the column list of CREATE TABLE, and CREATE INDEX.
    Add(Vec<TableItem>),
    /// MODIFY, or CHANGE with the column's old name.
    Redefine(Option<Name>, Box<ColumnDefinition>),
    DropColumn(Name),
    DropForeignKey(Name),
    /// Drops an index, or a constraint of any kind.
    DropKey,
    /// RENAME COLUMN, with the old and the new name.
    RenameColumn(Name, Name),
    RenameIndex,
    RenameTable(ObjectName),
    /// CONVERT TO CHARACTER SET
    Convert(Encoding),
    /// Table options that set the default character set or collation.
    SetDefaults(Encoding),
    AddPartition,
    DropPartition,
    TruncatePartition,
    ExchangePartition(ObjectName),
    /// Any other work on partitions, and DISCARD or IMPORT TABLESPACE.
    MaintainStorage,
    RemovePartitioning,
    Algorithm(Name),
    Lock,
    OrderBy,
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableOption {
    pub span: Span,
    /// The option's name in upper case, such as `ENGINE`.
    pub name: &'static str,
    pub has_equals_sign: bool,
    pub value: Name,
    pub is_of_partition: bool,
}

impl Clause {
    pub(super) fn new(words: Words<'_>, action: Action) -> Self {
        Self {
            span: words.span(),
            action,
            options: Vec::new(),
        }
    }

    /// Reads all that follows the name in ALTER TABLE.
    pub(super) fn read_all(words: Words<'_>) -> Vec<Self> {
        let count = words.items.len();
        // PARTITION BY and REMOVE PARTITIONING start a new clause without a comma before them.
        let partitioning = words.outermost().find(|&at| {
            words.is(at, "PARTITION") && words.is(at + 1, "BY")
                || words.is(at, "REMOVE") && words.is(at + 1, "PARTITIONING") && at + 2 == count
        });
        let mut clauses = words.part(0..partitioning.unwrap_or(count)).split();
        clauses.extend(partitioning.map(|at| words.rest(at)));
        clauses.into_iter().map(Self::read).collect()
    }

    pub(super) fn read(words: Words<'_>) -> Self {
        let verb = words.lowercase(0);
        let verb = if words.is(0, &verb) { &verb[..] } else { "" };
        if words.is(1, "PARTITION") || words.is_any(0, "DISCARD IMPORT") {
            let other = words.find("TABLE").and_then(|at| words.object_name(at + 1));
            let action = match (verb, other) {
                ("add", _) => Action::AddPartition,
                ("drop", _) => Action::DropPartition,
                ("truncate", _) => Action::TruncatePartition,
                ("exchange", Some(other)) => Action::ExchangePartition(other),
                _ => Action::MaintainStorage,
            };
            return Self::with_options(words, action);
        }
        let rest = words.rest(words.skip(1, "COLUMN"));
        let column = |from| ColumnDefinition::read(rest.rest(from));
        let action = match verb {
            "add" if rest.symbol(0) == b'(' => Some(Action::add_list(rest)),
            "add" => Some(Action::Add(vec![TableItem::read(rest)])),
            "modify" => column(0).map(|it| Action::Redefine(None, it)),
            "change" => column(1).map(|it| Action::Redefine(rest.name_at(0), it)),
            "drop" if words.is(1, "FOREIGN") => words.name_at(3).map(Action::DropForeignKey),
            "drop" if words.is_any(1, "INDEX KEY PRIMARY CHECK CONSTRAINT") => {
                Some(Action::DropKey)
            }
            "drop" => rest.name_at(0).map(Action::DropColumn),
            "rename" if words.is(1, "COLUMN") => {
                let names = rest.name_at(0).zip(rest.name_at(2));
                names.map(|(from, to)| Action::RenameColumn(from, to))
            }
            "rename" if words.is_any(1, "INDEX KEY") => Some(Action::RenameIndex),
            "rename" => {
                let at = 1 + usize::from(words.is_any(1, "TO AS") || words.symbol(1) == b'=');
                words.object_name(at).map(Action::RenameTable)
            }
            "convert" => Some(Action::Convert(Encoding::read(words))),
            "remove" => Some(Action::RemovePartitioning),
            "algorithm" => words.value_after(0).map(Action::Algorithm),
            "lock" => Some(Action::Lock),
            "order" => Some(Action::OrderBy),
            "alter" => None,
            _ => return Self::of_options(words),
        };
        Self::new(words, action.unwrap_or(Action::Other))
    }

    pub(super) fn of_options(words: Words<'_>) -> Self {
        let encoding = Encoding::read(words);
        let action = match (&encoding.charset, &encoding.collation) {
            (None, None) => Action::Other,
            _ => Action::SetDefaults(encoding),
        };
        Self::with_options(words, action)
    }

    fn with_options(words: Words<'_>, action: Action) -> Self {
        let mut clause = Self::new(words, action);
        clause.options = read_options(words);
        clause
    }
}

impl Action {
    pub(super) fn add_list(words: Words<'_>) -> Self {
        Self::Add(words.list().into_iter().map(TableItem::read).collect())
    }

    /// The columns that this action adds or redefines.
    pub fn columns(&self) -> Vec<&ColumnDefinition> {
        match self {
            Self::Add(items) => items.iter().filter_map(TableItem::column).collect(),
            Self::Redefine(_, column) => vec![column],
            _ => Vec::new(),
        }
    }

    /// The foreign keys that this action adds, including those in a column definition.
    pub fn foreign_keys(&self) -> Vec<&ForeignKey> {
        match self {
            Self::Add(items) => items.iter().filter_map(TableItem::foreign_key).collect(),
            Self::Redefine(_, column) => Vec::from_iter(&column.references),
            _ => Vec::new(),
        }
    }
}

fn read_options(words: Words<'_>) -> Vec<TableOption> {
    let outermost = Vec::from_iter(words.outermost());
    let read = |at: usize| {
        let name = OPTIONS.split(' ').find(|it| words.is(at, it))?;
        let (before, is_directory) = (at.wrapping_sub(1), name == "DIRECTORY");
        let is_name = b"(=".contains(&words.symbol(before))
            || words.is_any(before, "PARTITION SUBPARTITION")
            || is_directory && !words.is_any(before, "DATA INDEX");
        let value = words.value_after(at).filter(|_| !is_name)?;
        let first = words.items[at - usize::from(is_directory)];
        Some(TableOption {
            span: Span::new(first.span.start, value.span.end),
            name,
            has_equals_sign: words.symbol(at + 1) == b'=',
            value,
            is_of_partition: !outermost.contains(&at),
        })
    };
    words.positions().filter_map(read).collect()
}
