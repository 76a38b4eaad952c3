//! Parses INSERT, REPLACE, UPDATE and DELETE, and chooses the grammar rule for a statement.

use super::error::Problem;
use super::node::{NodeId, NodeKind};
use super::parser::{Children, Parser, Step};
use super::token::{Sign, What};
use super::word::{Use, Word};
use crate::token::TokenKind;

impl Parser<'_> {
    /// A whole statement, up to its end.
    pub fn statement(&mut self) -> Step {
        let start = self.here();
        let with = self.with()?;
        let statement = match self.word() {
            Word::Insert | Word::Replace if with.is_none() => self.insert()?,
            Word::Update => self.update(start, with)?,
            Word::Delete => self.delete(start, with)?,
            _ if self.begins_query() || self.is_sign(Sign::Open) => self.query_behind(with)?,
            Word::Values => return self.expected("a query"),
            _ if with.is_none() => return self.fail(Problem::NoQuery),
            _ => return self.expected("a query"),
        };
        match self.what() {
            What::End => Ok(statement),
            What::Word(Word::Qualify) => self.unsupported("QUALIFY"),
            _ => self.expected("the end of the statement"),
        }
    }

    fn insert(&mut self) -> Step {
        let start = self.here();
        let replace = self.word() == Word::Replace;
        self.step();
        let mut children = Children::default();
        let hints = self.hints()?;
        self.add_some(&mut children, hints);
        if matches!(
            self.word(),
            Word::LowPriority | Word::Delayed | Word::HighPriority
        ) {
            self.step();
        }
        let ignore = self.accept(Word::Ignore);
        self.accept(Word::Into);
        let table = self.inserted_table()?;
        self.add(&mut children, table);
        let has_columns = self.is_sign(Sign::Open)
            && match self.what_at(1) {
                What::Plain(TokenKind::QuotedName) | What::Sign(Sign::Close) => true,
                What::Word(word) => word.usage() == Use::Name,
                _ => false,
            };
        if has_columns {
            let columns = self.list_in_parentheses(NodeKind::Columns, true, Self::column)?;
            self.add(&mut children, columns);
        }
        let rows = self.inserted_rows()?;
        self.add(&mut children, rows);
        let alias = self.row_alias()?;
        self.add_some(&mut children, alias);
        let start_of_duplicate = self.here();
        if self.accept(Word::On) {
            self.expect(Word::Duplicate, "DUPLICATE KEY UPDATE")?;
            self.expect(Word::Key, "KEY UPDATE")?;
            self.expect(Word::Update, "UPDATE")?;
            let changes = self.list(NodeKind::OnDuplicate, Self::assignment)?;
            self.reach(changes, start_of_duplicate);
            self.add(&mut children, changes);
        }
        self.finish(NodeKind::Insert { replace, ignore }, start, children)
    }

    /// It has no alias: the word behind it belongs to the statement.
    fn inserted_table(&mut self) -> Step {
        let start = self.here();
        let mut children = Children::default();
        self.path(&mut children, 2)?;
        let partitions = self.partitions()?;
        self.add_some(&mut children, partitions);
        self.finish(NodeKind::Table, start, children)
    }

    fn inserted_rows(&mut self) -> Step {
        let start = self.here();
        if self.begins_query() || self.is_sign(Sign::Open) {
            return self.query();
        }
        if self.accept(Word::Set) {
            let changes = self.list(NodeKind::Assignments, Self::assignment)?;
            self.reach(changes, start);
            return Ok(changes);
        }
        if !self.accept(Word::Value) {
            self.expect(Word::Values, "VALUES, SET or a query")?;
        }
        let rows = self.list(NodeKind::Values, Self::row_of_values)?;
        self.reach(rows, start);
        Ok(rows)
    }

    /// `(1, DEFAULT)`
    pub fn row_of_values(&mut self) -> Step {
        self.list_in_parentheses(NodeKind::Row, true, Self::value_or_default)
    }

    fn value_or_default(&mut self) -> Step {
        match (self.word(), self.what_at(1)) {
            (Word::Default, behind) if behind != What::Sign(Sign::Open) => {
                self.leaf(NodeKind::Default)
            }
            _ => self.expression(),
        }
    }

    /// `AS new`, `AS new(a, b)`
    fn row_alias(&mut self) -> Step<Option<NodeId>> {
        let start = self.here();
        if !self.accept(Word::As) {
            return Ok(None);
        }
        let name = self.name()?;
        let mut children = self.siblings(&[name]);
        let columns = self.column_names()?;
        self.add_some(&mut children, columns);
        self.finish(NodeKind::RowAlias, start, children).map(Some)
    }

    fn assignment(&mut self) -> Step {
        let start = self.here();
        let column = self.column()?;
        if !self.accept_sign(Sign::Equal) && !self.accept_sign(Sign::Assign) {
            return self.expected("=");
        }
        let value = self.value_or_default()?;
        let children = self.siblings(&[column, value]);
        self.finish(NodeKind::Assignment, start, children)
    }

    fn update(&mut self, start: u32, with: Option<NodeId>) -> Step {
        self.step();
        let mut children = Children::default();
        self.add_some(&mut children, with);
        let hints = self.hints()?;
        self.add_some(&mut children, hints);
        self.accept(Word::LowPriority);
        let ignore = self.accept(Word::Ignore);
        let tables = self.tables()?;
        self.add(&mut children, tables);
        let start_of_set = self.here();
        self.expect(Word::Set, "SET")?;
        let changes = self.list(NodeKind::Assignments, Self::assignment)?;
        self.reach(changes, start_of_set);
        self.add(&mut children, changes);
        self.rows_to_change(&mut children)?;
        self.finish(NodeKind::Update { ignore }, start, children)
    }

    fn rows_to_change(&mut self, children: &mut Children) -> Step<()> {
        for part in [Self::where_clause, Self::order_by, Self::limit] {
            let clause = part(self)?;
            self.add_some(children, clause);
        }
        Ok(())
    }

    fn delete(&mut self, start: u32, with: Option<NodeId>) -> Step {
        self.step();
        let mut children = Children::default();
        self.add_some(&mut children, with);
        let hints = self.hints()?;
        self.add_some(&mut children, hints);
        let mut ignore = false;
        while matches!(self.word(), Word::LowPriority | Word::Quick | Word::Ignore)
            && !matches!(self.what_at(1), What::Sign(Sign::Dot | Sign::Comma))
        {
            ignore |= self.word() == Word::Ignore;
            self.step();
        }
        if self.accept(Word::From) {
            if self.lists_targets() {
                self.targets(&mut children)?;
                self.expect(Word::Using, "USING")?;
                let tables = self.tables()?;
                self.add(&mut children, tables);
            } else {
                let table = self.emptied_table()?;
                let tables = self.wrap(NodeKind::From, self.start_of(table), table)?;
                self.add(&mut children, tables);
            }
        } else {
            self.targets(&mut children)?;
            self.expect(Word::From, "FROM")?;
            let tables = self.tables()?;
            self.add(&mut children, tables);
        }
        self.rows_to_change(&mut children)?;
        self.finish(NodeKind::Delete { ignore }, start, children)
    }

    /// The only one of a DELETE: its partitions stand behind its alias.
    fn emptied_table(&mut self) -> Step {
        let start = self.here();
        let mut children = Children::default();
        self.path(&mut children, 2)?;
        let alias = self.table_alias()?;
        self.add_some(&mut children, alias);
        let partitions = self.partitions()?;
        self.add_some(&mut children, partitions);
        self.finish(NodeKind::Table, start, children)
    }

    /// Whether `USING` stands behind the names that follow.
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

    /// `a, b.*`
    fn targets(&mut self, children: &mut Children) -> Step<()> {
        let targets = self.list(NodeKind::Targets, |parser| {
            let table = parser.table_name()?;
            if parser.accept_sign(Sign::Dot) {
                if !parser.accept_sign(Sign::Star) {
                    return parser.expected("*");
                }
                let start = parser.start_of(table);
                parser.reach(table, start);
            }
            Ok(table)
        })?;
        self.add(children, targets);
        Ok(())
    }
}
