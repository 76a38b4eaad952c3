//! A whole DDL statement: what it does to which objects, and its parts.

use super::clause::{Action, Clause, TableOption};
use super::item::{ForeignKey, TableItem};
use super::words::{Name, ObjectName, Words};
use crate::cursor::{Cursor, Item};
use crate::keyword::Keyword;
use crate::options::LexOptions;
use crate::token::{Span, TokenKind};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Operation {
    Create,
    Alter,
    Drop,
    Rename,
    Truncate,
    /// Any other operation, such as ANALYZE TABLE.
    #[default]
    Other,
}

/// The kinds of schema object, in the order in which a parallel import creates them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    Table,
    Index,
    Function,
    Procedure,
    View,
    Trigger,
    Event,
    Database,
    #[default]
    Other,
}

impl ObjectKind {
    pub fn word(self) -> &'static str {
        match self {
            Self::Table => "table",
            Self::Index => "index",
            Self::Function => "function",
            Self::Procedure => "procedure",
            Self::View => "view",
            Self::Trigger => "trigger",
            Self::Event => "event",
            Self::Database => "database",
            Self::Other => "object",
        }
    }
}

#[derive(Debug, Clone, Default)]
pub struct DdlStatement<'a> {
    sql: &'a [u8],
    items: Vec<Item>,
    /// The index of the first token after the names of the statement's objects.
    body_start: usize,
    pub operation: Operation,
    pub object: ObjectKind,
    pub is_temporary: bool,
    /// The DEFINER clause, and its user.
    pub definer: Option<(Span, Name)>,
    /// The objects named; RENAME TABLE alternates old and new names. For a database's name, use [`crate::classify`].
    pub names: Vec<ObjectName>,
    /// The table of an index or a trigger.
    pub on: Option<ObjectName>,
    /// The ALTER TABLE clauses. CREATE TABLE, CREATE or DROP INDEX, and database options get equivalent clauses.
    pub clauses: Vec<Clause>,
    /// The source table of CREATE TABLE .. LIKE.
    pub like: Option<ObjectName>,
    pub query: Option<TableQuery>,
    pub trigger: Option<Trigger>,
}

/// The query of CREATE TABLE .. SELECT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableQuery {
    pub span: Span,
    /// `Ignore` or `Replace`, if that keyword precedes the query.
    pub on_duplicate: Option<Keyword>,
    /// Whether the query contains SELECT or TABLE, and so is more than a VALUES list.
    pub may_read_tables: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trigger {
    /// The kind of statement that fires the trigger: `Insert`, `Update` or `Delete`.
    pub event: Keyword,
    /// What follows FOR EACH ROW.
    pub body: Span,
}

impl<'a> DdlStatement<'a> {
    /// Parses the first statement of `sql`. A stored program contains semicolons, so it takes the whole text.
    pub fn parse(sql: &'a [u8], options: &LexOptions) -> Self {
        Self::parse_within(sql, Span::new(0, sql.len()), options)
    }

    /// Parses the statement at `span` (a [`crate::Statement::span`]), which may begin inside a version comment.
    pub fn parse_within(sql: &'a [u8], span: Span, options: &LexOptions) -> Self {
        let items = Cursor::new(sql, 0, options).take_while(|it| it.span.end <= span.end);
        Self::of_tokens(sql, items.filter(|it| span.contains(it.span)).collect())
    }

    pub(crate) fn of_tokens(sql: &'a [u8], mut items: Vec<Item>) -> Self {
        use ObjectKind::{Event, Function, Procedure, Trigger};
        let end = items.iter().position(|it| it.kind == TokenKind::Semicolon);
        let end = end.unwrap_or(items.len());
        let (object, at) = find_object(Words { sql, items: &items }.part(0..end));
        if !matches!(object, Trigger | Procedure | Function | Event) {
            items.truncate(end);
        }
        let mut statement = Self::default();
        statement.read(Words { sql, items: &items }, object, at);
        (statement.sql, statement.items) = (sql, items);
        statement
    }

    /// Parses the operation, names and clauses. `at` is the token after the object keyword, such as TABLE.
    fn read(&mut self, words: Words<'_>, object: ObjectKind, mut at: usize) {
        self.object = object;
        self.operation = match words.items.first().map(|it| it.keyword) {
            Some(Keyword::Create) => Operation::Create,
            Some(Keyword::Alter) => Operation::Alter,
            Some(Keyword::Drop) => Operation::Drop,
            Some(Keyword::Rename) => Operation::Rename,
            Some(Keyword::Truncate) => Operation::Truncate,
            _ => Operation::Other,
        };
        self.is_temporary = words.is(1, "TEMPORARY");
        self.definer = read_definer(words.part(0..at));
        at = words.skip(at, "IF NOT EXISTS");
        while object != ObjectKind::Database
            && let Some(name) = words.object_name(at)
        {
            self.names.push(name);
            at = words.table_name(at) + 1;
            if words.symbol(at) != b',' && !(words.is(0, "RENAME") && words.is(at, "TO")) {
                break;
            }
            at += 1;
        }
        self.body_start = at;
        let body = words.rest(at);
        let on = body.rest(body.find("ON").map_or(usize::MAX, |it| it + 1));
        match (self.operation, object) {
            (Operation::Create, ObjectKind::Table) => self.read_table(body),
            (Operation::Alter, ObjectKind::Table) => self.clauses = Clause::read_all(body),
            (_, ObjectKind::Database) => self.clauses.push(Clause::of_options(body)),
            (Operation::Create | Operation::Drop, ObjectKind::Index) => self.read_index(words, on),
            (Operation::Create, ObjectKind::Trigger) => {
                self.on = on.object_name(0);
                let is_each_row = |at: &usize| on.is(*at, "EACH") && on.is(at + 1, "ROW");
                let each = on.positions().find(is_each_row);
                self.trigger = body.items.get(1).zip(each).map(|(event, at)| Trigger {
                    event: event.keyword,
                    body: on.rest(at + 2).span(),
                });
            }
            _ => {}
        }
    }

    fn read_table(&mut self, body: Words<'_>) {
        use Keyword as K;
        let first = usize::from(body.symbol(0) == b'(');
        if body.is(first, "LIKE") {
            self.like = body.object_name(first + 1);
            return;
        }
        let start = body.outermost().find(|&at| {
            let first = body.items[at..].iter().find(|it| it.symbol != b'(');
            first.is_some_and(|it| matches!(it.keyword, K::Select | K::With | K::Table | K::Values))
        });
        let is_choice = |it: &K| matches!(it, K::Ignore | K::Replace);
        self.query = start.map(|at| {
            let before = body.items[..at].iter().rfind(|it| it.keyword != K::As);
            TableQuery {
                span: body.rest(at).span(),
                on_duplicate: before.map(|it| it.keyword).filter(is_choice),
                may_read_tables: body.rest(at).find("SELECT TABLE").is_some(),
            }
        });
        let mut rest = body.part(0..start.unwrap_or(usize::MAX));
        if rest.symbol(0) == b'(' {
            let list = rest.part(0..rest.after(0));
            self.clauses.push(Clause::new(list, Action::add_list(list)));
            rest = rest.rest(list.items.len());
        }
        self.clauses
            .extend((!rest.items.is_empty()).then(|| Clause::of_options(rest)));
    }

    /// Parses CREATE or DROP INDEX. The first clause spans the text after the table's name, up to ALGORITHM or LOCK.
    fn read_index(&mut self, words: Words<'_>, on: Words<'_>) {
        self.on = on.object_name(0);
        let rest = on.rest(on.table_name(0) + 1);
        let is_choice = |at: &usize| rest.is_any(*at, "ALGORITHM LOCK");
        let choices = Vec::from_iter(rest.outermost().filter(is_choice));
        let action = match self.operation {
            Operation::Create => Action::Add(vec![TableItem::read(words.rest(1))]),
            _ => Action::DropKey,
        };
        let end = choices.first().map_or(usize::MAX, |it| *it);
        self.clauses.push(Clause::new(rest.part(0..end), action));
        self.clauses
            .extend(choices.iter().map(|&at| Clause::read(rest.rest(at))));
    }

    pub fn words(&self) -> Words<'_> {
        let (sql, items) = (self.sql, &self.items);
        Words { sql, items }
    }

    /// The tokens after the names of the statement's objects.
    pub fn body(&self) -> Words<'_> {
        self.words().rest(self.body_start)
    }

    /// The table that an index or trigger is on; for other DDL, the objects that the statement names.
    pub fn targets(&self) -> &[ObjectName] {
        match self.object {
            ObjectKind::Index | ObjectKind::Trigger => self.on.as_slice(),
            _ => &self.names,
        }
    }

    /// What follows DO in CREATE or ALTER EVENT.
    pub fn event_body(&self) -> Option<Span> {
        let rest = self.body();
        // DO is not reserved, so it may be the new name after RENAME TO.
        let is_name = |at: usize| at > 0 && (rest.is(at - 1, "TO") || rest.symbol(at - 1) == b'.');
        let at = rest
            .positions()
            .find(|at| rest.is(*at, "DO") && !is_name(*at))?;
        (self.object == ObjectKind::Event).then(|| rest.rest(at + 1).span())
    }

    pub fn actions(&self) -> impl Iterator<Item = &Action> {
        self.clauses.iter().map(|it| &it.action)
    }

    pub fn options(&self) -> impl Iterator<Item = &TableOption> {
        self.clauses.iter().flat_map(|it| &it.options)
    }

    pub fn foreign_keys(&self) -> impl Iterator<Item = &ForeignKey> {
        self.actions().flat_map(Action::foreign_keys)
    }

    /// The tables whose definition the statement may change. Unlike [`Self::changed_tables`], it leaves out TRUNCATE
    /// and the tables that are only referred to.
    pub fn redefined_tables(&self) -> Vec<ObjectName> {
        let mut tables = self.changed_tables();
        let is_truncate = self.words().is(0, "TRUNCATE");
        tables.truncate(if is_truncate { 0 } else { self.targets().len() });
        tables
    }

    /// The tables whose definition or rows the statement may change, and those that it references in a foreign key or
    /// copies with TABLE. Temporary tables are left out.
    pub fn changed_tables(&self) -> Vec<ObjectName> {
        let words = self.words();
        let is_of_tables = match self.object {
            // Require TABLE as the second word, to exclude ALTER VSCHEMA, which has it later.
            ObjectKind::Table => words.is_any(1, "TABLE TABLES") || words.is(0, "TRUNCATE"),
            object => matches!(object, ObjectKind::Index | ObjectKind::Trigger),
        };
        if !is_of_tables || self.operation == Operation::Other {
            return Vec::new();
        }
        let mut tables = self.targets().to_vec();
        for action in self.actions() {
            tables.extend(action.foreign_keys().iter().map(|it| it.parent.clone()));
            if let Action::RenameTable(other) | Action::ExchangePartition(other) = action {
                tables.push(other.clone());
            }
        }
        let query = words.within(self.query.as_ref().map_or(Span::default(), |it| it.span));
        let copied = query.positions().filter(|at| query.is(*at, "TABLE"));
        tables.extend(copied.filter_map(|at| query.object_name(at + 1)));
        tables
    }
}

/// Finds the object keyword, such as TABLE, and the index after it. Skips a word after `=`: it is a definer's name.
fn find_object(words: Words<'_>) -> (ObjectKind, usize) {
    if words.is(0, "TRUNCATE") {
        return (ObjectKind::Table, words.skip(1, "TABLE"));
    }
    let kind = |at: usize| match words.items[at].keyword {
        _ if words.symbol(at - 1) == b'=' => None,
        Keyword::Database | Keyword::Schema if at == 1 => Some(ObjectKind::Database),
        Keyword::Table | Keyword::Tables => Some(ObjectKind::Table),
        Keyword::View => Some(ObjectKind::View),
        Keyword::Index => Some(ObjectKind::Index),
        Keyword::Trigger => Some(ObjectKind::Trigger),
        Keyword::Procedure => Some(ObjectKind::Procedure),
        Keyword::Function => Some(ObjectKind::Function),
        Keyword::Event => Some(ObjectKind::Event),
        _ => None,
    };
    let found = (1..words.items.len()).find_map(|at| Some((kind(at)?, at + 1)));
    found.unwrap_or((ObjectKind::Other, words.items.len()))
}

/// Parses `DEFINER = user`, `DEFINER = user@host` or `DEFINER = CURRENT_USER()`.
fn read_definer(head: Words<'_>) -> Option<(Span, Name)> {
    let words = head.rest(head.find("DEFINER")?);
    let has_more = words.items.get(3)?.kind == TokenKind::UserVariable || words.symbol(3) == b'(';
    let end = if has_more { words.after(3) } else { 3 };
    let user = words.name_at(2).filter(|_| words.symbol(1) == b'=')?;
    Some((words.part(0..end).span(), user))
}

/// The first table that a definition names, without its schema.
pub fn defined_table(sql: &[u8], options: &LexOptions) -> Option<Vec<u8>> {
    use ObjectKind::{Index, Table, View};
    let statement = DdlStatement::parse(sql, options);
    let table = statement.targets().first()?;
    matches!(statement.object, Table | View | Index).then(|| table.name.bytes.clone())
}

/// [`DdlStatement::changed_tables`], each with its schema if one is named.
pub fn changed_tables(sql: &[u8], options: &LexOptions) -> Vec<(Option<String>, String)> {
    let tables = DdlStatement::parse(sql, options).changed_tables();
    tables.iter().map(ObjectName::texts).collect()
}
