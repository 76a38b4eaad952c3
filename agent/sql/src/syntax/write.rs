//! Parses INSERT, REPLACE, UPDATE and DELETE, and chooses the grammar rule for a statement.

use super::builder::Children;
use super::cursor::{Cursor, Parsed};
use super::error::Problem;
use super::node::{NodeId, NodeKind};
use super::parser::Parser;
use super::token::{Sign, What};
use super::word::{Use, Word};
use crate::token::TokenKind;

impl Parser<'_> {
    pub fn query_or_write(&mut self) -> Parsed {
        let start = self.cursor.here();
        let with = self.with()?;
        match self.cursor.word() {
            Word::Insert | Word::Replace if with.is_none() => {
                WriteParser::new(self, start, with).insert()
            }
            Word::Update => WriteParser::new(self, start, with).update(),
            Word::Delete => WriteParser::new(self, start, with).delete(),
            _ if self.cursor.begins_query() || self.cursor.is_sign(Sign::Open) => {
                self.query_behind(with)
            }
            Word::Values => self.cursor.expected("a query"),
            _ if with.is_none() => self.cursor.fail(Problem::NoQuery),
            _ => self.cursor.expected("a query"),
        }
    }

    /// Parses one row of values, such as `(1, DEFAULT)`.
    pub fn row_of_values(&mut self) -> Parsed {
        self.list_in_parentheses(NodeKind::Row, true, Self::value_or_default)
    }

    fn value_or_default(&mut self) -> Parsed {
        match (self.cursor.word(), self.cursor.what_at(1)) {
            (Word::Default, behind) if behind != What::Sign(Sign::Open) => {
                self.leaf(NodeKind::Default)
            }
            _ => self.expression(),
        }
    }

    fn assignment(&mut self) -> Parsed {
        let start = self.cursor.here();
        let column = self.column()?;
        if !self.cursor.accept_sign(Sign::Equal) && !self.cursor.accept_sign(Sign::Assign) {
            return self.cursor.expected("=");
        }
        let value = self.value_or_default()?;
        let children = self.nodes.siblings(&[column, value]);
        self.finish(NodeKind::Assignment, start, children)
    }

    /// Parses the target table of an INSERT. It has no alias, so the next word belongs to the statement.
    fn inserted_table(&mut self) -> Parsed {
        let start = self.cursor.here();
        let mut children = Children::default();
        self.path(&mut children, 2)?;
        self.child(&mut children, Self::partitions)?;
        self.finish(NodeKind::Table, start, children)
    }

    /// Parses the table of a single-table DELETE, whose partitions come after its alias.
    fn emptied_table(&mut self) -> Parsed {
        let start = self.cursor.here();
        let mut children = Children::default();
        self.path(&mut children, 2)?;
        self.child(&mut children, Self::table_alias)?;
        self.child(&mut children, Self::partitions)?;
        self.finish(NodeKind::Table, start, children)
    }

    fn inserted_rows(&mut self) -> Parsed {
        let start = self.cursor.here();
        if self.cursor.begins_query() || self.cursor.is_sign(Sign::Open) {
            return self.query();
        }
        if self.cursor.accept(Word::Set) {
            return self.assignments(NodeKind::Assignments, start);
        }
        if !self.cursor.accept(Word::Value) {
            self.cursor.expect(Word::Values, "VALUES, SET or a query")?;
        }
        let rows = self.list(NodeKind::Values, Self::row_of_values)?;
        self.reach(rows, start);
        Ok(rows)
    }

    /// Parses an INSERT's optional row alias: `AS new` or `AS new(a, b)`.
    fn row_alias(&mut self) -> Parsed<Option<NodeId>> {
        let start = self.cursor.here();
        if !self.cursor.accept(Word::As) {
            return Ok(None);
        }
        let name = self.name()?;
        let mut children = self.nodes.siblings(&[name]);
        self.child(&mut children, Self::column_names)?;
        self.finish(NodeKind::RowAlias, start, children).map(Some)
    }

    /// Parses assignments such as `a = 1, b = 2` into a node that begins at `start`.
    fn assignments(&mut self, kind: NodeKind, start: u32) -> Parsed {
        let changes = self.list(kind, Self::assignment)?;
        self.reach(changes, start);
        Ok(changes)
    }
}

/// Collects the clauses of one INSERT, UPDATE or DELETE.
struct WriteParser<'p, 'a> {
    parser: &'p mut Parser<'a>,
    start: u32,
    children: Children,
}

impl<'p, 'a> WriteParser<'p, 'a> {
    fn new(parser: &'p mut Parser<'a>, start: u32, with: Option<NodeId>) -> Self {
        let children = parser.nodes.siblings(with.as_slice());
        WriteParser {
            parser,
            start,
            children,
        }
    }

    fn add<T: Into<Option<NodeId>>>(
        &mut self,
        rule: impl FnOnce(&mut Parser<'a>) -> Parsed<T>,
    ) -> Parsed<()> {
        self.parser.child(&mut self.children, rule)
    }

    fn insert(mut self) -> Parsed {
        let replace = self.parser.cursor.word() == Word::Replace;
        self.parser.cursor.step();
        self.add(Parser::hints)?;
        if matches!(
            self.parser.cursor.word(),
            Word::LowPriority | Word::Delayed | Word::HighPriority
        ) {
            self.parser.cursor.step();
        }
        let ignore = self.parser.cursor.accept(Word::Ignore);
        self.parser.cursor.accept(Word::Into);
        self.add(Parser::inserted_table)?;
        let has_columns = self.parser.cursor.is_sign(Sign::Open)
            && match self.parser.cursor.what_at(1) {
                What::Plain(TokenKind::QuotedName) | What::Sign(Sign::Close) => true,
                What::Word(word) => word.usage() == Use::Name,
                _ => false,
            };
        if has_columns {
            self.add(|parser| parser.list_in_parentheses(NodeKind::Columns, true, Parser::column))?;
        }
        self.add(Parser::inserted_rows)?;
        self.add(Parser::row_alias)?;
        let start_of_duplicate = self.parser.cursor.here();
        if self.parser.cursor.accept(Word::On) {
            self.parser
                .cursor
                .expect(Word::Duplicate, "DUPLICATE KEY UPDATE")?;
            self.parser.cursor.expect(Word::Key, "KEY UPDATE")?;
            self.parser.cursor.expect(Word::Update, "UPDATE")?;
            self.add(|parser| parser.assignments(NodeKind::OnDuplicate, start_of_duplicate))?;
        }
        self.parser.finish(
            NodeKind::Insert { replace, ignore },
            self.start,
            self.children,
        )
    }

    fn update(mut self) -> Parsed {
        self.parser.cursor.step();
        self.add(Parser::hints)?;
        self.parser.cursor.accept(Word::LowPriority);
        let ignore = self.parser.cursor.accept(Word::Ignore);
        self.add(Parser::tables)?;
        let start_of_set = self.parser.cursor.here();
        self.parser.cursor.expect(Word::Set, "SET")?;
        self.add(|parser| parser.assignments(NodeKind::Assignments, start_of_set))?;
        self.rows_to_change()?;
        self.parser
            .finish(NodeKind::Update { ignore }, self.start, self.children)
    }

    fn rows_to_change(&mut self) -> Parsed<()> {
        for part in [Parser::where_clause, Parser::order_by, Parser::limit] {
            self.add(part)?;
        }
        Ok(())
    }

    fn delete(mut self) -> Parsed {
        self.parser.cursor.step();
        self.add(Parser::hints)?;
        let mut ignore = false;
        while matches!(
            self.parser.cursor.word(),
            Word::LowPriority | Word::Quick | Word::Ignore
        ) && !matches!(
            self.parser.cursor.what_at(1),
            What::Sign(Sign::Dot | Sign::Comma)
        ) {
            ignore |= self.parser.cursor.word() == Word::Ignore;
            self.parser.cursor.step();
        }
        if self.parser.cursor.accept(Word::From) {
            if self.parser.cursor.lists_targets() {
                self.targets()?;
                self.parser.cursor.expect(Word::Using, "USING")?;
                self.add(Parser::tables)?;
            } else {
                let table = self.parser.emptied_table()?;
                self.add(|parser| parser.wrap(NodeKind::From, parser.nodes[table].start, table))?;
            }
        } else {
            self.targets()?;
            self.parser.cursor.expect(Word::From, "FROM")?;
            self.add(Parser::tables)?;
        }
        self.rows_to_change()?;
        self.parser
            .finish(NodeKind::Delete { ignore }, self.start, self.children)
    }

    /// Parses the targets of a multi-table DELETE: `a, b.*`
    fn targets(&mut self) -> Parsed<()> {
        let targets = self.parser.list(NodeKind::Targets, |parser| {
            let table = parser.table_name()?;
            if parser.cursor.accept_sign(Sign::Dot) {
                if !parser.cursor.accept_sign(Sign::Star) {
                    return parser.cursor.expected("*");
                }
                let start = parser.nodes[table].start;
                parser.reach(table, start);
            }
            Ok(table)
        })?;
        self.parser.nodes.add(&mut self.children, targets);
        Ok(())
    }
}

impl Cursor<'_> {
    /// Whether the following names are followed by `USING`, and so are a DELETE's targets.
    fn lists_targets(&self) -> bool {
        let mut ahead = 0;
        loop {
            match self.what_at(ahead) {
                What::Word(Word::Using) => return true,
                What::Word(word) if word.usage() == Use::Name => {}
                What::Plain(TokenKind::QuotedName)
                | What::Sign(Sign::Dot | Sign::Comma | Sign::Star) => {}
                _ => return false,
            }
            ahead += 1;
        }
    }
}
