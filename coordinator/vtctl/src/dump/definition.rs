//! Rewrites a CREATE or ALTER statement of a dump for a keyspace: removes the definer and the old host's file paths,
//! switches to InnoDB, and replaces the database name with the keyspace's.

use vt_sql::{Span, Statement, TokenKind};

use super::{
    Item, Settings, Severity,
    session::nearest_collation,
    words::{Words, edited, quoted},
};

/// The words with which a key or a constraint begins.
const KEYS: &str = "primary unique key index constraint foreign fulltext spatial check";
/// MySQL takes a default for these types only in parentheses.
const LARGE_TYPES: &str =
    "tinytext text mediumtext longtext tinyblob blob mediumblob longblob json";

/// In the order in which a parallel import makes them. Rows come after tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Thing {
    Table,
    /// Keys that a dump adds to a table afterwards.
    Keys,
    Function,
    Procedure,
    View,
    Trigger,
    Event,
}

impl Thing {
    pub fn word(self) -> &'static str {
        match self {
            Self::Table => "table",
            Self::Keys => "index",
            Self::Function => "function",
            Self::Procedure => "procedure",
            Self::View => "view",
            Self::Trigger => "trigger",
            Self::Event => "event",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    pub thing: Thing,
    pub name: String,
    /// Of an index or a trigger; otherwise the same as `name`.
    pub table: String,
    pub settings: Settings,
    pub sql: Vec<u8>,
    /// Of a table, in their order.
    pub columns: Vec<String>,
    /// The AUTO_INCREMENT column.
    pub(super) numbered: Option<String>,
    pub(super) generated: Vec<String>,
    /// Where the options begin in `sql`, if the table names no character set or collation.
    pub(super) options_at: Option<usize>,
    /// A trigger on INSERT, or an ALTER TABLE that does more than add keys.
    pub(super) affects_rows: bool,
    /// It copies another table's rows or definition, or renames something.
    pub involves_others: bool,
    /// The table option AUTO_INCREMENT; 0 if it has none.
    pub next_id: u64,
    /// What was rewritten, for people.
    pub differences: Vec<String>,
}

/// What a statement defines, and where its name stands.
pub fn subject(words: &Words<'_>) -> Option<(Thing, usize)> {
    use Thing::{Event, Function, Keys, Procedure, Table, Trigger, View};
    let things = [Table, Keys, Function, Procedure, View, Trigger, Event];
    let thing = |at| Some((things.into_iter().find(|it| words.is(at, it.word()))?, at));
    let (thing, at) = (1..words.tokens.len()).find_map(thing)?;
    let at = words.skip(at + 1, "if not exists");
    match thing {
        Table if words.is(0, "alter") => Some((Keys, at)),
        _ => (words.is(0, "create") && !words.is(1, "temporary")).then_some((thing, at)),
    }
}

/// A definition that is being rewritten.
pub struct Rewrite<'a> {
    words: &'a Words<'a>,
    edits: Vec<(Span, String)>,
    made: Definition,
    /// Why it cannot come.
    obstacle: Option<(Severity, String)>,
}

impl<'a> Rewrite<'a> {
    /// Of the thing whose name is this token.
    pub fn new(words: &'a Words<'a>, thing: Thing, name: usize, settings: &Settings) -> Self {
        let is_of_table = thing <= Thing::Keys;
        let has_target = thing == Thing::Trigger || (thing == Thing::Keys && words.is(0, "create"));
        let on = (name..words.tokens.len()).find(|at| has_target && words.is(*at, "on"));
        let made = Definition {
            thing,
            name: words.name(name),
            table: words.name(on.map_or(name, |on| words.qualified(on + 1).1)),
            settings: if is_of_table {
                settings.for_rows()
            } else {
                settings.clone()
            },
            sql: Vec::new(),
            columns: Vec::new(),
            numbered: None,
            generated: Vec::new(),
            options_at: None,
            affects_rows: thing == Thing::Trigger && words.is(name + 2, "insert"),
            involves_others: false,
            next_id: 0,
            differences: Vec::new(),
        };
        let mut rewrite = Self {
            words,
            edits: Vec::new(),
            made,
            obstacle: None,
        };
        match thing {
            Thing::Table => rewrite.create_table(name + 1),
            Thing::Keys if words.is(0, "alter") => rewrite.alter_table(name + 1),
            Thing::Keys => {}
            _ => rewrite.definer(name),
        }
        rewrite.collations();
        rewrite
    }

    fn replace(&mut self, first: usize, last: usize, text: &str) {
        let span = Span::new(self.words.span(first).start, self.words.span(last).end);
        self.edits.push((span, text.to_owned()));
    }

    fn definer(&mut self, name: usize) {
        let words = self.words;
        let Some(at) = (0..name).find(|at| words.is(*at, "definer") && words.is(at + 1, "="))
        else {
            return;
        };
        let has_host = words
            .tokens
            .get(at + 3)
            .is_some_and(|it| it.kind == TokenKind::UserVariable);
        let last = words.skip(at + 3 + usize::from(has_host), "( )") - 1;
        self.replace(at, last, "");
        let user = words.name(at + 2);
        self.made.differences.push(format!(
            "objects with the definer {user} will run with the rights of the importing user"
        ));
    }

    /// `from`: the token after the table's name.
    fn create_table(&mut self, from: usize) {
        let words = self.words;
        let has_list = words.is(from, "(") && !words.is(from + 1, "select like with");
        let end = if has_list { words.after(from) } else { from };
        let mut at = from;
        while at + 1 < end {
            if words.is(at, "( ,") && !words.is(at + 1, KEYS) {
                self.column(at + 1);
            }
            at += 1;
            while at + 1 < end && !words.is(at, ",") {
                at = words.after(at);
            }
        }
        let source = (end..words.tokens.len()).find(|at| words.is(*at, "select like table"));
        self.made.involves_others = source.is_some();
        if !source.is_some_and(|at| words.is(at, "like")) {
            self.made.options_at = Some(words.span(end - 1).end);
        }
        for at in end..source.unwrap_or(words.tokens.len()) {
            self.option(at);
        }
    }

    fn alter_table(&mut self, from: usize) {
        let words = self.words;
        let mut at = from;
        while at < words.tokens.len() {
            if at == from || words.is(at - 1, ",") {
                self.made.affects_rows |= !(words.is(at, "add") && words.is(at + 1, KEYS));
                self.made.involves_others |= words.is(at, "rename exchange");
            }
            at = words.after(at);
        }
        for at in from..words.tokens.len() {
            self.option(at);
        }
    }

    /// The column whose name is this token.
    fn column(&mut self, first: usize) {
        let (words, name) = (self.words, self.words.name(first));
        if words.is(first + 1, "uuid inet4 inet6") {
            let why = format!(
                "MySQL has no type {}: make column {name} a VARCHAR in the dump",
                words.name(first + 1)
            );
            self.obstacle = Some((Severity::Obstacle, why));
        }
        let mut at = first + 1;
        while at < words.tokens.len() && !words.is(at, ", )") {
            if words.is(at, "as") {
                self.made.generated.push(name.clone());
            } else if words.is(at, "auto_increment serial") {
                self.made.numbered = Some(name.clone());
            } else if words.is(at, "default") {
                self.column_default(first, at + 1);
            }
            at = words.after(at);
        }
        self.made.columns.push(name);
    }

    /// MariaDB writes defaults without the parentheses that MySQL needs.
    fn column_default(&mut self, column: usize, value: usize) {
        let words = self.words;
        let is_call = words.kind(value) == Some(TokenKind::Word) && words.is(value + 1, "(");
        let is_clock = words.is(column + 1, "timestamp datetime")
            && words.is(value, "current_timestamp now localtime localtimestamp");
        let is_string = matches!(words.kind(value), Some(TokenKind::Text | TokenKind::Hex));
        let last = if is_call && !is_clock && !words.is(value, "check as") {
            words.after(value + 1) - 1
        } else if is_string && words.is(column + 1, LARGE_TYPES) {
            value
        } else {
            return;
        };
        let (start, end) = (words.span(value).start, words.span(last).end);
        self.edits.push((Span::new(start, start), "(".to_owned()));
        self.edits.push((Span::new(end, end), ")".to_owned()));
        self.made.differences.push(format!(
            "column defaults of table {} become expressions in parentheses",
            self.made.name
        ));
    }

    fn collations(&mut self) {
        let words = self.words;
        for at in (0..words.tokens.len()).filter(|at| words.is(*at, "collate")) {
            let value = words.skip(at + 1, "=");
            let name = words.name(value);
            if let Some(nearest) = nearest_collation(&name) {
                self.replace(value, value, nearest);
                self.made.differences.push(other_collation(&name, nearest));
            }
        }
    }

    fn option(&mut self, at: usize) {
        let (words, table) = (self.words, self.made.name.clone());
        let value = words.skip(at + 1, "=");
        if words.is(at, "engine")
            && words.is(value, "myisam aria memory heap csv archive rocksdb tokudb")
        {
            self.replace(value, value, "InnoDB");
            self.made.differences.push(format!(
                "table {table} becomes InnoDB; it was {}",
                words.name(value)
            ));
        } else if words.is(at, "engine") && value > at + 1 && !words.is(value, "innodb") {
            let why = format!(
                "the engine {} cannot be converted to InnoDB",
                words.name(value)
            );
            self.obstacle = Some((Severity::LeftOut, why));
        } else if words.is(at, "charset character collate") {
            self.made.options_at = None;
        } else if words.is(at, "auto_increment") {
            self.made.next_id = words.name(value).parse().unwrap_or(self.made.next_id);
        } else if (words.is(at, "row_format") && words.is(value, "fixed page"))
            || (words.is(at, "page_checksum transactional") && value > at + 1)
        {
            self.replace(at, value, "");
        } else if (words.is(at, "tablespace")
            && !words.is(at - 1, "add column modify change drop after to ("))
            || (words.is(at, "directory") && words.is(at - 1, "data index"))
        {
            self.replace(at - usize::from(words.is(at, "directory")), value, "");
            self.made.differences.push(format!(
                "table {table} will be stored in its own file in the data directory"
            ));
        }
    }

    /// Puts the keyspace where the old database is named.
    pub fn rename(&mut self, statement: &Statement, database: &str, keyspace: &str) {
        let words = self.words;
        for at in (0..words.tokens.len()).filter(|at| words.is(at + 1, ".")) {
            // With two parts only, the first may be a table that is called like its database.
            let is_schema = statement.schemas.contains(&words.span(at))
                || words.is(at + 3, ". (")
                || words.name(at + 2) == self.made.name
                    && words.is(at.saturating_sub(1), self.made.thing.word());
            if is_schema && words.name(at) == database {
                self.replace(at, at, &quoted(keyspace));
            }
        }
    }

    pub fn finish(mut self) -> Item {
        if let Some((severity, why)) = self.obstacle {
            return Item::Remark(severity, format!("table {}: {why}", self.made.name));
        }
        let sql = self.words.sql;
        // The edits before that position move it.
        self.made.options_at = self.made.options_at.map(|at| {
            let before = self.edits.iter().filter(|(span, _)| span.end <= at);
            edited(&sql[..at], before.cloned().collect()).len()
        });
        self.made.sql = edited(sql, self.edits);
        Item::Definition(self.made)
    }
}

/// The remark for a collation of MariaDB.
pub fn other_collation(name: &str, nearest: &str) -> String {
    format!(
        "MariaDB's collation {name} becomes {nearest}: trailing spaces and newer characters may compare differently"
    )
}
