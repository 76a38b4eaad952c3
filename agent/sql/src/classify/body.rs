//! One pass over all tokens of a statement, to find its traits, its schema names and its end.
//!
//! `a.b` is either a table of schema `a` or a column of table `a`, depending on its position. So the pass tracks, for
//! each depth of parentheses, whether it is in a table list, and at each token whether a table name may follow.

use super::Head;
use super::head::takes_numbers;
use super::program::Blocks;
use crate::builtin::is_builtin;
use crate::cursor::{Cursor, Item};
use crate::keyword::Keyword;
use crate::statement::{Kind, Show, Statement};
use crate::token::{Span, TokenKind};
use crate::traits::Traits;

/// The deepest nesting of parentheses that the bit masks track. Deeper down, table names cannot be recognised.
const DEPTH_TRACKED_MAX: u32 = 127;
/// The most schema names in a statement. The message of `Unsupported::TooLarge` repeats this number.
const SCHEMAS_MAX: usize = 1_000_000;

/// Which kind of name is expected next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    Nothing,
    Table,
    Schema,
}

/// A dotted name being read: its first part, its number of parts so far, and the kind of name expected there.
#[derive(Debug, Clone, Copy)]
struct Name {
    first: Span,
    parts: u32,
    expected: Expected,
    /// The name is not a function: it follows AS, a closing parenthesis, a quoted name or the start of a table's hint.
    is_alias: bool,
    /// The token before the name allows a column here.
    may_be_column: bool,
}

pub(super) struct Scanner<'a> {
    cursor: Cursor<'a>,
    head: Head,
    traits: Traits,
    schemas: Vec<Span>,
    depth: u32,
    /// One bit per parenthesis depth: whether SELECT was seen at that depth.
    selecting: u128,
    /// One bit per parenthesis depth: whether a table list is open at that depth.
    listing: u128,
    expected: Expected,
    name: Option<Name>,
    /// The previous token's keyword. The next two fields hold its symbol and its kind.
    previous: Keyword,
    /// Whether there has been a join. In DDL, ON then begins its condition, and names no table.
    has_joined: bool,
    previous_symbol: u8,
    previous_kind: TokenKind,
    /// `LAST_INSERT_ID(` was read; the next token tells its two uses apart.
    last_insert_id_open: bool,
    /// How many FROM and IN keywords of a SHOW statement were seen so far.
    show_sources: u32,
    in_program_body: bool,
    /// `ENGINE` was read, and perhaps `=`: the next token may name one.
    engine: Option<EngineWord>,
    blocks: Blocks,
}

/// The tokens that precede the name of a storage engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EngineWord {
    /// `ENGINE`, which may also be the name of a column.
    Alone,
    WithEquals,
}

/// MySQL's bundled storage engines whose data is not copied when a server is cloned.
const OTHER_ENGINES: [&[u8]; 11] = [
    b"MYISAM",
    b"MRG_MYISAM",
    b"MERGE",
    b"MEMORY",
    b"HEAP",
    b"CSV",
    b"ARCHIVE",
    b"BLACKHOLE",
    b"FEDERATED",
    b"NDB",
    b"NDBCLUSTER",
];

impl<'a> Scanner<'a> {
    pub fn new(cursor: Cursor<'a>, head: Head) -> Self {
        let expected = match head.kind {
            Kind::Explain { .. } | Kind::Handler | Kind::Call => Expected::Table,
            _ => Expected::Nothing,
        };
        Scanner {
            cursor,
            traits: head.traits,
            head,
            schemas: Vec::new(),
            depth: 0,
            selecting: 0,
            listing: 0,
            expected,
            name: None,
            previous: Keyword::None,
            has_joined: false,
            previous_symbol: 0,
            previous_kind: TokenKind::Semicolon,
            last_insert_id_open: false,
            show_sources: 0,
            in_program_body: false,
            engine: None,
            blocks: Blocks::default(),
        }
    }

    pub fn scan(mut self, start: usize) -> Statement {
        let mut end = start;
        let mut rest = None;
        let expected_first = self.expected;
        while let Some(item) = self.cursor.next() {
            if item.kind == TokenKind::Semicolon && !self.blocks.is_open() {
                rest = self.cursor.rest();
                self.finish_name(0);
                break;
            }
            self.step(item);
            if item.span.start == start {
                self.expected = match self.expected {
                    Expected::Nothing => expected_first,
                    named => named,
                };
            }
            end = item.span.end;
        }
        self.finish_name(0);
        if self.head.is_program {
            self.traits = self.head.traits | self.blocks.traits(self.traits);
        }
        self.traits |= self.cursor.passed;
        Statement {
            span: Span::new(start, end),
            kind: self.head.kind,
            traits: self.traits,
            schemas: self.schemas,
            rest,
        }
    }

    #[inline]
    fn bit(&self) -> u128 {
        1 << self.depth.min(DEPTH_TRACKED_MAX)
    }

    #[inline]
    fn step(&mut self, item: Item) {
        if self.head.is_program {
            self.blocks.step(item);
        }
        if self.last_insert_id_open {
            self.last_insert_id_open = false;
            self.traits |= match item.symbol {
                b')' => Traits::LAST_INSERT_ID,
                _ => Traits::SETS_LAST_INSERT_ID,
            };
        }
        if self.engine.is_some() {
            self.engine_name(item);
        }
        match item.kind {
            TokenKind::Word | TokenKind::QuotedName => self.name_part(item),
            TokenKind::Symbol => self.symbol(item),
            TokenKind::UserVariable => self.user_variable(item),
            TokenKind::SystemVariable => self.system_variable(item),
            TokenKind::Placeholder => self.traits |= Traits::PLACEHOLDER,
            TokenKind::Semicolon => {
                self.listing = 0;
                self.selecting = 0;
                self.expected = Expected::Nothing;
            }
            _ => {}
        }
        if !item.kind.is_name() && item.symbol != b'.' {
            self.finish_name(item.symbol);
        }
        self.has_joined |= self.listing & self.bit() != 0
            && matches!(item.keyword, Keyword::Join | Keyword::StraightJoin);
        self.previous = item.keyword;
        self.previous_symbol = item.symbol;
        self.previous_kind = item.kind;
    }

    fn name_part(&mut self, item: Item) {
        if self.previous_symbol == b'.' {
            if let Some(name) = &mut self.name {
                name.parts += 1;
            }
            return;
        }
        self.finish_name(0);
        let expected = self.expected;
        let may_be_column = match self.previous_kind {
            TokenKind::Symbol => self.previous_symbol != b')',
            TokenKind::Semicolon => true,
            _ => self.previous.precedes_column(),
        };
        self.name = Some(Name {
            first: item.span,
            parts: 1,
            expected,
            is_alias: matches!(self.previous, Keyword::As | Keyword::Use | Keyword::Ignore)
                || self.previous_symbol == b')'
                || self.previous_kind == TokenKind::QuotedName,
            may_be_column,
        });
        if item.keyword == Keyword::None {
            self.expected = Expected::Nothing;
            return;
        }
        self.keyword_traits(item.keyword);
        if self.keyword_position(item.keyword) {
            self.name = None;
        } else {
            self.expected = Expected::Nothing;
        }
    }

    /// Decides, now that the whole name is known, whether its first part is a schema.
    #[inline]
    fn finish_name(&mut self, next_symbol: u8) {
        let Some(name) = self.name.take() else {
            return;
        };
        let has_star = next_symbol == b'*' && self.previous_symbol == b'.';
        let is_schema = match (name.expected, name.parts) {
            (Expected::Schema, _) | (_, 3..) | (Expected::Table, 2) => true,
            (Expected::Nothing, 2) => has_star || next_symbol == b'(' || !name.may_be_column,
            _ => false,
        };
        if is_schema && self.schemas.len() == SCHEMAS_MAX {
            self.cursor.passed |= Traits::TOO_LARGE;
        } else if is_schema {
            self.schemas.push(name.first);
        }
    }

    fn symbol(&mut self, item: Item) {
        match item.symbol {
            b'(' => {
                self.function_traits();
                let lists = self.expected == Expected::Table
                    && !matches!(
                        self.previous,
                        Keyword::Insert | Keyword::Replace | Keyword::Truncate
                    );
                if !lists {
                    self.expected = Expected::Nothing;
                }
                self.finish_name(b'(');
                self.depth += 1;
                if lists {
                    self.check_depth();
                }
                let bit = self.bit();
                self.selecting &= !bit;
                self.listing = if lists {
                    self.listing | bit
                } else {
                    self.listing & !bit
                };
            }
            b')' => {
                self.depth = self.depth.saturating_sub(1);
                self.expected = Expected::Nothing;
            }
            b',' => {
                self.expected = match self.listing & self.bit() {
                    0 => Expected::Nothing,
                    _ => Expected::Table,
                };
            }
            b':' if self.previous_kind == TokenKind::UserVariable => {
                self.traits |= Traits::ASSIGNS_USER_VARIABLE;
            }
            // A table name follows in `RENAME = a.b` and `UNION = (a.b)`.
            b'=' if matches!(self.previous, Keyword::Rename | Keyword::Union) => {
                self.expected = Expected::Table;
            }
            // Keep expecting a table name after the `{` of `{ OJ a LEFT JOIN b }`, and after a dot inside a name.
            b'{' | b'.' => {}
            _ => self.expected = Expected::Nothing,
        }
    }

    /// Adds the traits of a function such as GET_LOCK(). Called at `(`, since the word alone is not a call.
    fn function_traits(&mut self) {
        self.traits |= match self.previous {
            Keyword::GetLock => Traits::ADVISORY_LOCK,
            Keyword::IsFreeLock | Keyword::IsUsedLock | Keyword::ReleaseLock => {
                Traits::ASKS_FOR_LOCK
            }
            Keyword::RowCount => Traits::ROW_COUNT,
            Keyword::Sleep => Traits::SLEEPS,
            Keyword::FoundRows => Traits::FOUND_ROWS,
            Keyword::ConnectionId => Traits::CONNECTION_ID,
            Keyword::User | Keyword::SessionUser | Keyword::SystemUser
                if self.head.kind.computes_now()
                    && self.cursor.peek().is_some_and(|it| it.symbol == b')') =>
            {
                Traits::USER_NAME
            }
            Keyword::LastInsertId => {
                self.last_insert_id_open = true;
                Traits::NONE
            }
            // Stored functions may have these keywords as names.
            Keyword::None
            | Keyword::At
            | Keyword::Engine
            | Keyword::Ends
            | Keyword::Every
            | Keyword::Next
            | Keyword::SessionUser
            | Keyword::SystemUser
            | Keyword::Starts
            | Keyword::Until
                if self.calls_stored_function() =>
            {
                Traits::STORED_FUNCTION
            }
            _ => Traits::NONE,
        };
    }

    /// Whether this parenthesis follows a name that is not built in, in a statement that evaluates expressions.
    fn calls_stored_function(&self) -> bool {
        let computes = matches!(
            self.head.kind,
            Kind::Select
                | Kind::Do
                | Kind::Explain { .. }
                | Kind::Set(_)
                | Kind::Show(_)
                | Kind::Handler
                | Kind::GetDiagnostics
        );
        // Before the SELECT, a name with parentheses is a WITH definition with its column list, not a call.
        let is_defined =
            self.depth == 0 && self.selecting & 1 == 0 && self.head.kind == Kind::Select;
        let calls = |name: &Name| computes && !is_defined && !name.is_alias;
        let Some(name) = self.name.filter(calls) else {
            return false;
        };
        name.parts > 1
            || self.previous_kind == TokenKind::QuotedName
            || !is_builtin(self.cursor.text_of(name.first))
    }

    /// Handles the token after `ENGINE`. Without `=`, it may be the type of a column named `engine`.
    fn engine_name(&mut self, item: Item) {
        let Some(word) = self.engine.take() else {
            return;
        };
        if item.symbol == b'=' && word == EngineWord::Alone {
            self.engine = Some(EngineWord::WithEquals);
            return;
        }
        let name = crate::token::unquote(self.cursor.text_of(item.span));
        let is = |engine: &[u8]| name.eq_ignore_ascii_case(engine);
        let is_other = match word {
            EngineWord::WithEquals => !is(b"INNODB"),
            EngineWord::Alone => OTHER_ENGINES.iter().any(|engine| is(engine)),
        };
        if is_other {
            self.traits |= Traits::OTHER_ENGINE;
        }
    }

    fn user_variable(&mut self, item: Item) {
        // `name`@`host` is an account, as in DEFINER.
        let before = self.cursor.text_of(Span::new(
            item.span.start.saturating_sub(1),
            item.span.start,
        ));
        let follows_word = self.previous_kind == TokenKind::Word
            && self.previous == Keyword::None
            && before.iter().all(u8::is_ascii_alphanumeric);
        if self.head.kind == Kind::Ddl && (follows_word || matches!(before, b"`" | b"'")) {
            return;
        }

        let name = self.cursor.text_of(item.span).get(1..).unwrap_or_default();
        if crate::unsupported::is_acker_variable(&crate::token::unquote(name)) {
            self.traits |= Traits::ACKER_VARIABLE;
        }
        self.traits |= Traits::READS_USER_VARIABLE;
        if self.previous == Keyword::Into {
            self.traits |= Traits::INTO_VARIABLE;
        }
        let assigns = matches!(
            self.head.kind,
            Kind::Call | Kind::LoadData { .. } | Kind::GetDiagnostics
        );
        if assigns || self.previous == Keyword::Into {
            self.traits |= Traits::ASSIGNS_USER_VARIABLE;
        }
    }

    fn system_variable(&mut self, item: Item) {
        let text = self.cursor.text_of(item.span);
        let name = text
            .rsplit(|byte| matches!(byte, b'.' | b'@'))
            .next()
            .unwrap_or_default();
        let name = crate::token::unquote(name);
        if name.eq_ignore_ascii_case(b"identity") || name.eq_ignore_ascii_case(b"last_insert_id") {
            self.traits |= Traits::LAST_INSERT_ID;
        } else if name.eq_ignore_ascii_case(b"warning_count")
            || name.eq_ignore_ascii_case(b"error_count")
        {
            self.traits |= Traits::DIAGNOSTICS;
        }
    }

    fn keyword_traits(&mut self, keyword: Keyword) {
        use Keyword as K;
        self.traits |= match (self.previous, keyword) {
            // In GET DIAGNOSTICS, ROW_COUNT is a plain word, not a function call.
            (_, K::RowCount) if self.head.kind == Kind::GetDiagnostics => Traits::ROW_COUNT,
            (_, K::CurrentUser) if self.head.kind.computes_now() => Traits::USER_NAME,
            (K::Select, K::Next)
                if self.head.kind == Kind::Select && takes_numbers(self.cursor.clone()) =>
            {
                Traits::NEXT_VALUES
            }
            (_, K::SqlCalcFoundRows) => Traits::SQL_CALC_FOUND_ROWS,
            (K::For, K::Update | K::Share) | (K::Lock, K::In) => Traits::LOCKING_READ,
            (K::Into, K::Outfile | K::Dumpfile) => Traits::INTO_FILE,
            // A temporary table may use any engine, because no other server has it.
            (_, K::Engine)
                if self.depth == 0
                    && self.head.kind == Kind::Ddl
                    && !self.traits.contains(Traits::TEMPORARY_TABLE)
                    && (!self.head.is_program || self.blocks.defines()) =>
            {
                self.engine = Some(EngineWord::Alone);
                Traits::NONE
            }
            (_, K::Insert | K::Replace | K::Update | K::Delete)
                if self.depth == 0
                    && self.selecting & 1 == 0
                    && matches!(self.head.kind, Kind::Explain { .. }) =>
            {
                Traits::WRITING_INSIDE
            }
            _ => Traits::NONE,
        };
    }

    /// Sets which kind of name may follow this keyword. Returns false if the keyword decides nothing, and so is a name.
    fn keyword_position(&mut self, keyword: Keyword) -> bool {
        use Keyword as K;
        let bit = self.bit();
        let is_definition = matches!(self.head.kind, Kind::Ddl);
        match keyword {
            K::Select => {
                self.check_depth();
                self.selecting |= bit;
                self.close_list();
            }
            K::From | K::In if self.depth == 0 && matches!(self.head.kind, Kind::Show(_)) => {
                self.show_source();
            }
            K::From if self.selecting & bit != 0 || self.depth == 0 => self.open_list(),
            K::StraightJoin if self.listing & bit != 0 => self.expect_table(),
            K::Update | K::Delete if !matches!(self.previous, K::For | K::Key | K::On) => {
                self.open_list();
            }
            // The UPDATE of `ON DUPLICATE KEY UPDATE` is followed by columns, not tables.
            K::Update if self.previous == K::Key => self.close_list(),
            // `DELETE FROM a USING b.c AS a`. No other USING is followed by a name with a dot.
            K::Table | K::Using => self.open_list(),
            // A list of tables follows in `CACHE INDEX a, b.c IN d` and `LOAD INDEX INTO CACHE a, b.c`.
            K::Index | K::Cache if matches!(self.head.kind, Kind::Maintenance) => self.open_list(),
            // Inside a query, TABLES and VIEW are ordinary names.
            K::Tables | K::View if self.selecting & bit == 0 => self.open_list(),
            K::Join | K::Into | K::Insert | K::Replace | K::References => self.expect_table(),
            K::Trigger | K::Event | K::Procedure | K::Function
                if is_definition || matches!(self.head.kind, Kind::Show(Show::Create)) =>
            {
                self.expect_table();
            }
            K::Database | K::Schema if self.names_schema() => self.expected = Expected::Schema,
            K::To | K::Truncate if is_definition => self.expect_table(),
            K::On if is_definition && self.depth == 0 && !self.in_definition_body() => {
                self.expect_table();
            }
            K::Like if is_definition && !self.in_definition_body() => {
                if self.depth == 0 || self.previous_symbol == b'(' {
                    self.expect_table();
                }
            }
            K::Order | K::Group if self.previous == K::For => {}
            // The tables of a MERGE table: `UNION (a.b)`
            K::Union if is_definition => {
                self.close_list();
                self.expect_table();
            }
            K::Where
            | K::Group
            | K::Having
            | K::Order
            | K::Limit
            | K::Set
            | K::Window
            | K::Union => self.close_list(),
            // VALUES does not end a table list, because it may be the function VALUES() in the middle of one.
            K::Values => self.expected = Expected::Nothing,
            K::Begin | K::Row | K::Do => {
                self.in_program_body = self.head.is_program;
                self.expected = Expected::Nothing;
            }
            // These modifiers come between a keyword and the name that it introduces.
            K::LowPriority
            | K::Delayed
            | K::HighPriority
            | K::Ignore
            | K::Quick
            | K::If
            | K::Not
            | K::Exists
            | K::Oj
            | K::Analyze
            | K::Local
            | K::Only => {}
            _ => return false,
        }
        true
    }

    fn check_depth(&mut self) {
        if self.depth >= DEPTH_TRACKED_MAX {
            self.cursor.passed |= Traits::UNCLEAR | Traits::TOO_LARGE;
        }
    }

    fn expect_table(&mut self) {
        self.expected = Expected::Table;
    }

    fn open_list(&mut self) {
        self.check_depth();
        self.listing |= self.bit();
        self.expected = Expected::Table;
    }

    fn close_list(&mut self) {
        self.listing &= !self.bit();
        self.expected = Expected::Nothing;
    }

    fn in_definition_body(&self) -> bool {
        self.in_program_body || self.has_joined || self.selecting & self.bit() != 0
    }

    /// Whether a schema name follows DATABASE, as in `SHOW CREATE DATABASE x` and `EXPLAIN FOR DATABASE x ..`
    fn names_schema(&self) -> bool {
        match self.head.kind {
            Kind::Show(_) => self.previous == Keyword::Create,
            Kind::Explain { .. } => self.previous == Keyword::For,
            _ => false,
        }
    }

    /// Handles FROM or IN of a SHOW, as in `SHOW TABLES FROM schema` and `SHOW COLUMNS FROM table FROM schema`.
    fn show_source(&mut self) {
        self.show_sources += 1;
        let names_table = matches!(self.head.kind, Kind::Show(Show::Columns | Show::Index));
        self.expected = match (&self.head.kind, self.show_sources, names_table) {
            (_, 1, true) => Expected::Table,
            (_, 2, true) => Expected::Schema,
            (Kind::Show(Show::Tables | Show::TableLike), 1, false) => Expected::Schema,
            _ => Expected::Nothing,
        };
    }
}
