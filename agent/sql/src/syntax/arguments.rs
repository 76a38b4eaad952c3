//! Parses the arguments of a function call, including those with a special syntax.

use super::builder::Children;
use super::cursor::Parsed;
use super::node::{NodeId, NodeKind};
use super::parser::Parser;
use super::token::{Sign, What};
use super::word::Word;
use crate::token::TokenKind;

/// Collects the children of one call.
pub(super) struct ArgumentParser<'p, 'a> {
    parser: &'p mut Parser<'a>,
    children: Children,
}

impl<'p, 'a> ArgumentParser<'p, 'a> {
    /// Reads the opening parenthesis. `children` holds the function's name.
    pub fn open(parser: &'p mut Parser<'a>, children: Children) -> Parsed<Self> {
        parser.cursor.open()?;
        Ok(ArgumentParser { parser, children })
    }

    pub fn close(self) -> Parsed<Children> {
        self.parser.cursor.close()?;
        Ok(self.children)
    }

    fn add<T: Into<Option<NodeId>>>(
        &mut self,
        rule: impl FnOnce(&mut Parser<'a>) -> Parsed<T>,
    ) -> Parsed<()> {
        self.parser.child(&mut self.children, rule)
    }

    /// Parses zero or more expressions, up to the closing parenthesis.
    pub fn values(&mut self) -> Parsed<()> {
        if self.parser.cursor.is_sign(Sign::Close) {
            return Ok(());
        }
        self.add(Parser::expression)?;
        self.more_values()
    }

    fn add_word(&mut self, name: &'static str) -> Parsed<()> {
        self.add(|parser| parser.any_word(name))
    }

    /// Parses the arguments of an aggregate function. Returns whether they have DISTINCT.
    pub fn of_aggregate(&mut self, word: Word) -> Parsed<bool> {
        if word == Word::Count && self.parser.cursor.is_sign(Sign::Star) {
            self.add(|parser| parser.leaf(NodeKind::Star))?;
            return Ok(false);
        }
        let distinct = self.parser.cursor.accept(Word::Distinct)
            || self.parser.cursor.accept(Word::Distinctrow);
        if !distinct {
            self.parser.cursor.accept(Word::All);
        }
        let takes_several = matches!(word, Word::GroupConcat | Word::JsonObjectagg)
            || distinct && word == Word::Count;
        self.add(Parser::expression)?;
        if takes_several {
            self.more_values()?;
        }
        if word == Word::GroupConcat {
            self.add(Parser::order_by)?;
            if self.parser.cursor.accept(Word::Separator) {
                self.add_word("a separator")?;
            }
        }
        Ok(distinct)
    }

    pub fn of_function(&mut self, word: Word) -> Parsed<()> {
        match word {
            Word::Cast => self.cast(),
            Word::Default | Word::Values => self.add(Parser::column),
            Word::Convert => {
                self.add(Parser::expression)?;
                if self.parser.cursor.accept(Word::Using) {
                    return self.add_word("a character set");
                }
                self.parser.cursor.comma()?;
                self.add_type()
            }
            Word::Char => {
                self.values()?;
                self.charset()
            }
            Word::Extract => {
                self.add_word("a unit of time")?;
                self.parser.cursor.expect(Word::From, "FROM")?;
                self.add(Parser::expression)
            }
            Word::Timestampadd | Word::Timestampdiff | Word::GetFormat => {
                self.add_word("a unit of time")?;
                self.parser.cursor.comma()?;
                self.values()
            }
            Word::Position => {
                self.add(|parser| parser.arithmetic(0))?;
                self.parser.cursor.expect(Word::In, "IN")?;
                self.add(Parser::expression)
            }
            Word::Substr | Word::Substring | Word::Mid => {
                self.add(Parser::expression)?;
                if self.parser.cursor.accept(Word::From) {
                    self.add(Parser::expression)?;
                    if self.parser.cursor.accept(Word::For) {
                        self.add(Parser::expression)?;
                    }
                    return Ok(());
                }
                self.more_values()
            }
            Word::Trim => self.trim(),
            Word::Adddate | Word::Subdate | Word::DateAdd | Word::DateSub => self.moved_date(),
            Word::WeightString => {
                self.add(Parser::expression)?;
                if self.parser.cursor.accept(Word::As) {
                    return self.add_type();
                }
                self.more_values()
            }
            Word::JsonValue => self.json_value(),
            _ => self.values(),
        }
    }

    /// Parses the arguments of `DATE_ADD(a, INTERVAL 1 DAY)` or `ADDDATE(a, 1)`.
    fn moved_date(&mut self) -> Parsed<()> {
        self.add(Parser::expression)?;
        self.parser.cursor.comma()?;
        if self.parser.cursor.word() != Word::Interval {
            return self.add(Parser::expression);
        }
        let mut by = self.parser.interval_alone()?;
        if self.parser.nodes[by].kind != NodeKind::Interval {
            // The parser found a call of the function INTERVAL(), not a time interval, so parse the rest of the
            // expression.
            by = self.parser.expression_from(by)?;
        }
        self.parser.nodes.add(&mut self.children, by);
        Ok(())
    }

    fn more_values(&mut self) -> Parsed<()> {
        while self.parser.cursor.accept_sign(Sign::Comma) {
            self.add(Parser::expression)?;
        }
        Ok(())
    }

    fn charset(&mut self) -> Parsed<()> {
        if self.parser.cursor.accept(Word::Using) {
            self.add_word("a character set")
        } else {
            Ok(())
        }
    }

    /// Parses the arguments of CAST, including `CAST(a AT TIME ZONE '+00:00' AS DATETIME)`.
    fn cast(&mut self) -> Parsed<()> {
        self.add(Parser::expression)?;
        if self.parser.cursor.accept(Word::At) {
            self.parser.cursor.expect(Word::Time, "TIME ZONE")?;
            self.parser.cursor.expect(Word::Zone, "TIME ZONE")?;
            self.parser.cursor.accept(Word::Interval);
            self.add_word("a time zone")?;
        }
        self.parser.cursor.expect(Word::As, "AS")?;
        self.add_type()
    }

    /// Parses a type with its attributes: the words up to the closing parenthesis, or up to ON.
    fn add_type(&mut self) -> Parsed<()> {
        let start = self.parser.cursor.here();
        if !matches!(self.parser.cursor.what(), What::Word(_)) {
            return self.parser.cursor.expected("a type");
        }
        while matches!(self.parser.cursor.what(), What::Word(word) if !ends_type(word)) {
            self.parser.cursor.step();
            if self.parser.cursor.accept_sign(Sign::Open) {
                while matches!(
                    self.parser.cursor.what(),
                    What::Plain(TokenKind::Number) | What::Sign(Sign::Comma)
                ) {
                    self.parser.cursor.step();
                }
                self.parser.cursor.close()?;
            }
        }
        self.add(|parser| parser.finish(NodeKind::Word, start, Children::default()))
    }

    fn trim(&mut self) -> Parsed<()> {
        let has_side = matches!(
            self.parser.cursor.word(),
            Word::Both | Word::Leading | Word::Trailing
        );
        if has_side {
            self.parser.cursor.step();
        }
        if !(has_side && self.parser.cursor.accept(Word::From)) {
            self.add(Parser::expression)?;
            if has_side {
                self.parser.cursor.expect(Word::From, "FROM")?;
            } else if !self.parser.cursor.accept(Word::From) {
                return Ok(());
            }
        }
        self.add(Parser::expression)
    }

    /// `JSON_VALUE(a, '$.b' RETURNING DATE NULL ON EMPTY ERROR ON ERROR)`
    fn json_value(&mut self) -> Parsed<()> {
        self.values()?;
        if self.parser.cursor.accept(Word::Returning) {
            self.add_type()?;
        }
        while matches!(
            self.parser.cursor.word(),
            Word::Null | Word::Error | Word::Default
        ) {
            if self.parser.cursor.accept(Word::Default) {
                self.add(Parser::expression)?;
            } else {
                self.parser.cursor.step();
            }
            self.parser.cursor.expect(Word::On, "ON")?;
            self.parser.cursor.step();
        }
        Ok(())
    }
}

fn ends_type(word: Word) -> bool {
    matches!(word, Word::Null | Word::Error | Word::Default)
}
