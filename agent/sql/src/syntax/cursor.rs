//! The parser's position in the tokens of a statement, and the error at which it stopped.

use super::Modes;
use super::error::{Problem, SyntaxError};
use super::node::NodeId;
use super::token::{Sign, Token, What};
use super::word::{Use, Word};
use crate::token::{Span, TokenKind};

/// Marks a parse failure. The error itself is stored in the cursor, to keep each `Result` small.
#[derive(Debug)]
pub(super) struct Stop;

pub(super) type Parsed<T = NodeId> = Result<T, Stop>;

pub(super) struct Cursor<'a> {
    sql: &'a [u8],
    pub modes: Modes,
    tokens: Vec<Token>,
    at: usize,
    pub error: Option<SyntaxError>,
}

impl<'a> Cursor<'a> {
    pub fn new(sql: &'a [u8], tokens: Vec<Token>, modes: Modes) -> Self {
        Cursor {
            sql,
            modes,
            tokens,
            at: 0,
            error: None,
        }
    }

    #[inline]
    pub fn token(&self) -> Token {
        self.tokens[self.at]
    }

    #[inline]
    pub fn what(&self) -> What {
        self.token().what
    }

    /// The kind of the token `ahead` positions after the next one.
    pub fn what_at(&self, ahead: usize) -> What {
        self.tokens
            .get(self.at + ahead)
            .map_or(What::End, |token| token.what)
    }

    /// The next token's keyword; `Word::None` if it is not a keyword.
    #[inline]
    pub fn word(&self) -> Word {
        match self.what() {
            What::Word(word) => word,
            _ => Word::None,
        }
    }

    pub fn word_at(&self, ahead: usize) -> Word {
        match self.what_at(ahead) {
            What::Word(word) => word,
            _ => Word::None,
        }
    }

    /// Where the next token begins.
    #[inline]
    pub fn here(&self) -> u32 {
        self.token().start
    }

    pub fn text(&self, token: Token) -> &'a [u8] {
        &self.sql[token.start as usize..token.end as usize]
    }

    #[inline]
    pub fn step(&mut self) -> Token {
        let token = self.token();
        // Never advance past the last token, which marks the end.
        self.at = (self.at + 1).min(self.tokens.len() - 1);
        token
    }

    #[inline]
    pub fn accept(&mut self, wanted: Word) -> bool {
        let is_next = self.what() == What::Word(wanted);
        if is_next {
            self.step();
        }
        is_next
    }

    /// Consumes the next two tokens if they are these two words, and otherwise none.
    pub fn accept_both(&mut self, first: Word, second: Word) -> bool {
        let are_next = self.word() == first && self.word_at(1) == second;
        if are_next {
            self.step();
            self.step();
        }
        are_next
    }

    #[inline]
    pub fn accept_sign(&mut self, wanted: Sign) -> bool {
        let is_next = self.is_sign(wanted);
        if is_next {
            self.step();
        }
        is_next
    }

    #[inline]
    pub fn is_sign(&self, wanted: Sign) -> bool {
        self.what() == What::Sign(wanted)
    }

    pub fn expect(&mut self, wanted: Word, name: &'static str) -> Parsed<()> {
        if self.accept(wanted) {
            return Ok(());
        }
        self.expected(name)
    }

    pub fn expect_end(&mut self) -> Parsed<()> {
        match self.what() {
            What::End => Ok(()),
            What::Word(Word::Qualify) => self.unsupported("QUALIFY"),
            _ => self.expected("the end of the statement"),
        }
    }

    pub fn open(&mut self) -> Parsed<()> {
        if self.accept_sign(Sign::Open) {
            return Ok(());
        }
        self.expected("(")
    }

    pub fn close(&mut self) -> Parsed<()> {
        if self.accept_sign(Sign::Close) {
            return Ok(());
        }
        self.expected(")")
    }

    pub fn comma(&mut self) -> Parsed<()> {
        if self.accept_sign(Sign::Comma) {
            Ok(())
        } else {
            self.expected(",")
        }
    }

    pub fn expected<T>(&mut self, name: &'static str) -> Parsed<T> {
        self.fail(Problem::Expected(name))
    }

    pub fn unsupported<T>(&mut self, name: &'static str) -> Parsed<T> {
        self.fail(Problem::Unsupported(name))
    }

    pub fn fail<T>(&mut self, problem: Problem) -> Parsed<T> {
        let token = self.token();
        let span = Span::new(token.start as usize, token.end as usize);
        self.error = Some(SyntaxError { span, problem });
        Err(Stop)
    }

    /// Whether the next token can be an identifier.
    pub fn is_name(&self) -> bool {
        match self.what() {
            What::Plain(TokenKind::QuotedName) => true,
            What::Word(word) => word.usage() == Use::Name,
            _ => false,
        }
    }

    /// The end offset of the last consumed token.
    pub fn end_of_last(&self) -> u32 {
        match self.at {
            0 => 0,
            at => self.tokens[at - 1].end,
        }
    }
}
