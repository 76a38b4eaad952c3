//! A CREATE or ALTER of a dump, rewritten for a keyspace: no foreign definer, InnoDB, no files of the old host, the keyspace's name.

use vt_planner::{Span, Statement, TokenKind};

use super::{
    Item, Settings, Severity,
    words::{Words, quoted},
};

/// In the order in which they are made. Rows come after tables, so that no trigger fires for them.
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
    pub settings: Settings,
    pub sql: Vec<u8>,
    /// Of a table, in their order.
    pub columns: Vec<String>,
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
    obstacle: Option<String>,
}

impl<'a> Rewrite<'a> {
    /// Of the thing whose name is this token.
    pub fn new(words: &'a Words<'a>, thing: Thing, name: usize, settings: &Settings) -> Self {
        let is_of_table = thing <= Thing::Keys;
        let made = Definition {
            thing,
            name: words.name(name),
            settings: if is_of_table {
                settings.for_rows()
            } else {
                settings.clone()
            },
            sql: Vec::new(),
            columns: Vec::new(),
            next_id: 0,
            differences: Vec::new(),
        };
        let mut rewrite = Self {
            words,
            edits: Vec::new(),
            made,
            obstacle: None,
        };
        match is_of_table {
            true => rewrite.table(name + 1),
            false => rewrite.definer(name),
        }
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
            "what {user} defined runs with the rights of the user who imports"
        ));
    }

    fn table(&mut self, from: usize) {
        let words = self.words;
        let (mut depth, mut has_ended) = (0, !words.is(from, "("));
        for at in from..words.tokens.len() {
            depth += i32::from(words.is(at, "(")) - i32::from(words.is(at, ")"));
            has_ended |= depth == 0;
            let keys = "primary unique key index constraint foreign fulltext spatial check like";
            if has_ended {
                self.option(at);
            } else if depth == 1 && words.is(at, "( ,") && !words.is(at + 1, keys) {
                self.made.columns.push(words.name(at + 1));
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
            self.obstacle = Some(format!(
                "InnoDB cannot take the place of the engine {}",
                words.name(value)
            ));
        } else if words.is(at, "auto_increment") {
            self.made.next_id = words.name(value).parse().unwrap_or(self.made.next_id);
        } else if (words.is(at, "row_format") && words.is(value, "fixed page"))
            || words.is(at, "page_checksum transactional")
        {
            self.replace(at, value, "");
        } else if words.is(at, "tablespace")
            || (words.is(at, "directory") && words.is(at - 1, "data index"))
        {
            self.replace(at - usize::from(words.is(at, "directory")), value, "");
            self.made.differences.push(format!(
                "table {table} gets a file of its own in the data directory"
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
        if let Some(why) = self.obstacle {
            return Item::Remark(
                Severity::LeftOut,
                format!("table {}: {why}", self.made.name),
            );
        }
        self.edits.sort();
        let (sql, mut at) = (self.words.sql, 0);
        for (span, text) in self.edits {
            self.made.sql.extend(Span::new(at, span.start).of(sql));
            self.made.sql.extend(text.as_bytes());
            at = span.end;
        }
        self.made.sql.extend(&sql[at..]);
        Item::Definition(self.made)
    }
}
