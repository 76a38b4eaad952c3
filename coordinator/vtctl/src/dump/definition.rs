//! Rewrites a CREATE or ALTER statement of a dump for a keyspace: removes the definer and the old host's file paths,
//! switches to InnoDB, and replaces the database name with the keyspace's.

use vt_sql::ddl::{Action, ColumnDefinition, DdlStatement, ObjectKind, Operation, TableOption};
use vt_sql::{Span, Statement, TokenKind, keyword::Keyword, splice::Splices};

use super::{Item, Settings, Severity, session::nearest_collation, text::quoted};

/// MySQL accepts a default for these types only in parentheses.
const LARGE_TYPES: &str =
    "tinytext text mediumtext longtext tinyblob blob mediumblob longblob json";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// The kind of object, which decides when it is created. ALTER TABLE counts as an index, as dumps add keys with it.
    pub thing: ObjectKind,
    pub name: String,
    /// The table of an index or a trigger. Otherwise the same as `name`.
    pub table: String,
    pub settings: Settings,
    pub sql: Vec<u8>,
    /// A table's column names, in order.
    pub columns: Vec<String>,
    /// The AUTO_INCREMENT column.
    pub(super) numbered: Option<String>,
    pub(super) generated: Vec<String>,
    /// Where the options begin in `sql`, if the table names no character set or collation.
    pub(super) options_at: Option<usize>,
    /// Whether this is a trigger on INSERT, or an ALTER TABLE that does more than add keys.
    pub(super) affects_rows: bool,
    /// Whether the statement copies another table's rows or definition, or renames something.
    pub involves_others: bool,
    /// The table option AUTO_INCREMENT; 0 if it has none.
    pub next_id: u64,
    /// Human-readable notes on what was rewritten.
    pub differences: Vec<String>,
}

/// A definition that is being rewritten.
pub struct Rewrite<'a> {
    ddl: &'a DdlStatement<'a>,
    edits: Splices,
    made: Definition,
    /// Why the definition cannot be imported.
    obstacle: Option<(Severity, String)>,
}

impl<'a> Rewrite<'a> {
    pub fn new(
        ddl: &'a DdlStatement<'a>,
        thing: ObjectKind,
        name: String,
        settings: &Settings,
    ) -> Self {
        let made = Definition {
            thing,
            table: ddl.on.as_ref().map_or(name.clone(), |it| it.name.text()),
            name,
            settings: if thing <= ObjectKind::Index {
                settings.for_rows()
            } else {
                settings.clone()
            },
            sql: Vec::new(),
            columns: Vec::new(),
            numbered: None,
            generated: Vec::new(),
            options_at: None,
            affects_rows: ddl
                .trigger
                .as_ref()
                .is_some_and(|it| it.event == Keyword::Insert),
            involves_others: false,
            next_id: 0,
            differences: Vec::new(),
        };
        let mut rewrite = Self {
            ddl,
            edits: Splices::default(),
            made,
            obstacle: None,
        };
        match thing {
            ObjectKind::Table => rewrite.create_table(),
            ObjectKind::Index if ddl.operation == Operation::Alter => rewrite.alter_table(),
            ObjectKind::Index => {}
            _ => rewrite.definer(),
        }
        ddl.options().for_each(|it| rewrite.option(it));
        rewrite.collations();
        rewrite.constraint_names();
        rewrite
    }

    fn definer(&mut self) {
        if let Some((span, user)) = &self.ddl.definer {
            self.edits.replace(*span, "");
            self.made.differences.push(format!(
                "objects with the definer {} will run with the rights of the importing user",
                user.text()
            ));
        }
    }

    fn create_table(&mut self) {
        let ddl = self.ddl;
        self.made.involves_others =
            ddl.like.is_some() || ddl.query.as_ref().is_some_and(|it| it.may_read_tables);
        self.made.options_at = ddl
            .names
            .first()
            .filter(|_| ddl.like.is_none())
            .map(|it| it.name.span.end);
        for clause in &ddl.clauses {
            match clause.action {
                Action::Add(_) => self.made.options_at = Some(clause.span.end),
                Action::SetDefaults(_) => self.made.options_at = None,
                _ => {}
            }
        }
        ddl.actions()
            .flat_map(Action::columns)
            .for_each(|it| self.column(it));
    }

    fn alter_table(&mut self) {
        for action in self.ddl.actions() {
            self.made.affects_rows |=
                !(matches!(action, Action::Add(_)) && action.columns().is_empty());
            self.made.involves_others |= matches!(
                action,
                Action::RenameTable(_)
                    | Action::RenameColumn(..)
                    | Action::RenameIndex
                    | Action::ExchangePartition(_)
            );
        }
    }

    fn column(&mut self, column: &ColumnDefinition) {
        let (name, type_name) = (column.name.text(), column.type_name.to_lowercase());
        if matches!(type_name.as_str(), "uuid" | "inet4" | "inet6") {
            let why = format!(
                "MySQL has no type {}: make column {name} a VARCHAR in the dump",
                column.type_name
            );
            self.obstacle = Some((Severity::Obstacle, why));
        }
        self.made
            .generated
            .extend(column.is_generated.then(|| name.clone()));
        if column.is_numbered {
            self.made.numbered = Some(name.clone());
        }
        if let Some(default) = column.default {
            self.column_default(&type_name, default);
        }
        self.made.columns.push(name);
    }

    /// Adds the parentheses that MySQL needs around a column's default expression; MariaDB writes none.
    fn column_default(&mut self, type_name: &str, default: Span) {
        let value = self.ddl.words().within(default);
        let is_clock = matches!(type_name, "timestamp" | "datetime")
            && value.is_any(0, "current_timestamp now localtime localtimestamp");
        let needs_parentheses = match value.items.first().map(|it| it.kind) {
            Some(TokenKind::Word) => {
                value.symbol(1) == b'(' && !is_clock && !value.is_any(0, "check as")
            }
            Some(TokenKind::Text | TokenKind::Hex) => {
                LARGE_TYPES.split(' ').any(|it| it == type_name)
            }
            _ => false,
        };
        if needs_parentheses {
            self.edits.insert(default.start, "(");
            self.edits.insert(default.end, ")");
            self.made.differences.push(format!(
                "column defaults of table {} become expressions in parentheses",
                self.made.name
            ));
        }
    }

    /// Replaces MariaDB's collations by MySQL's nearest in all COLLATE clauses, also in expressions and programs.
    /// MariaDB numbers the unnamed constraints within each table, but MySQL needs names that differ in the whole schema.
    fn constraint_names(&mut self) {
        let words = self.ddl.words();
        let keywords = words.positions().filter(|at| words.is(*at, "constraint"));
        for at in keywords.filter(|_| self.made.thing <= ObjectKind::Index) {
            let name = words.lowercase(at + 1);
            let number = name.strip_prefix("constraint_").unwrap_or(&name);
            if number.parse::<u16>().is_ok() {
                self.edits.replace(words.items[at + 1].span, "");
                self.made
                    .differences
                    .push("constraints that MariaDB has numbered get MySQL's names".to_owned());
            }
        }
    }

    fn collations(&mut self) {
        let words = self.ddl.words();
        let clauses = words.positions().filter(|at| words.is(*at, "collate"));
        for name in clauses.filter_map(|at| words.value_after(at)) {
            if let Some(nearest) = nearest_collation(&name.text()) {
                self.edits.replace(name.span, nearest);
                self.made
                    .differences
                    .push(other_collation(&name.text(), nearest));
            }
        }
    }

    fn option(&mut self, option: &TableOption) {
        let (table, value) = (&self.made.name, option.value.text());
        let bare = value.trim_matches(['\'', '"']);
        let is = |values: &str| values.split(' ').any(|it| bare.eq_ignore_ascii_case(it));
        match option.name {
            "ENGINE" if is("myisam aria memory heap csv archive rocksdb tokudb") => {
                self.edits.replace(option.value.span, "InnoDB");
                let text = format!("table {table} becomes InnoDB; it was {value}");
                self.made.differences.push(text);
            }
            "ENGINE" if option.has_equals_sign && !is("innodb") => {
                let why = format!("the engine {value} cannot be converted to InnoDB");
                self.obstacle = Some((Severity::LeftOut, why));
            }
            "AUTO_INCREMENT" => self.made.next_id = value.parse().unwrap_or(self.made.next_id),
            "ROW_FORMAT" if is("fixed page") => self.edits.replace(option.span, ""),
            "PAGE_CHECKSUM" | "TRANSACTIONAL" if option.has_equals_sign => {
                self.edits.replace(option.span, "")
            }
            "TABLESPACE" | "DIRECTORY" => {
                self.edits.replace(option.span, "");
                self.made.differences.push(format!(
                    "table {table} will be stored in its own file in the data directory"
                ));
            }
            _ => {}
        }
    }

    /// Replaces the old database's name with the keyspace's.
    pub fn rename(&mut self, statement: &Statement, database: &str, keyspace: &str) {
        let words = self.ddl.words();
        for at in words.positions().filter(|at| words.symbol(at + 1) == b'.') {
            let is = |at, name: &str| words.name_at(at).is_some_and(|it| it.text() == name);
            // In a name of only two parts, the first may be a table with the same name as its database.
            let is_schema = statement.schemas.contains(&words.items[at].span)
                || b".(".contains(&words.symbol(at + 3))
                || is(at + 2, &self.made.name)
                    && words.is(at.saturating_sub(1), self.made.thing.word());
            if is_schema && is(at, database) {
                self.edits.replace(words.items[at].span, quoted(keyspace));
            }
        }
    }

    pub fn finish(mut self, statement: &Statement) -> Item {
        if let Some((severity, why)) = self.obstacle {
            return Item::Remark(severity, format!("table {}: {why}", self.made.name));
        }
        // A text with further statements may involve other tables, because only its first statement is parsed.
        self.made.involves_others |=
            self.made.thing <= ObjectKind::Index && statement.rest.is_some();
        let sql = self.ddl.words().sql;
        // Earlier edits shift the offset of the table options.
        self.made.options_at = self
            .made
            .options_at
            .map(|at| self.edits.within(sql, Span::new(0, at)).bytes.len());
        self.made.sql = self.edits.apply(sql).bytes;
        Item::Definition(self.made)
    }
}

/// The note for a MariaDB collation that is replaced by MySQL's nearest one.
pub fn other_collation(name: &str, nearest: &str) -> String {
    format!(
        "MariaDB's collation {name} becomes {nearest}: trailing spaces and newer characters may compare differently"
    )
}
