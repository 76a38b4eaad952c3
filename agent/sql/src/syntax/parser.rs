//! The parser state that all grammar rules share: the current position, node construction and limits.

use super::error::{Problem, SyntaxError};
use super::node::{Link, Node, NodeId, NodeKind};
use super::token::{Sign, Token, What};
use super::tree::{id_of, link_of};
use super::word::{Use, Word};
use super::{HEIGHT_MAX, Modes, NESTING_MAX, RESERVED_MAX};
use crate::token::{Span, TokenKind};

/// The error is in the parser: a result stays as small as what it holds.
#[derive(Debug)]
pub(super) struct Stop;

pub(super) type Step<T = NodeId> = Result<T, Stop>;

pub(super) struct Parser<'a> {
    pub sql: &'a [u8],
    pub modes: Modes,
    tokens: Vec<Token>,
    at: usize,
    pub nodes: Vec<Node>,
    nesting: usize,
    /// Of the query block that is being read.
    pub tables: usize,
    pub error: Option<SyntaxError>,
}

/// A row of siblings that is being made.
#[derive(Debug, Default)]
pub(super) struct Children {
    first: Option<Link>,
    last: Option<Link>,
    height: u16,
}

impl<'a> Parser<'a> {
    pub fn new(sql: &'a [u8], tokens: Vec<Token>, modes: Modes) -> Self {
        Parser {
            sql,
            modes,
            nodes: Vec::with_capacity(RESERVED_MAX.min(tokens.len() * 2)),
            tokens,
            at: 0,
            nesting: 0,
            tables: 0,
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

    /// The token so many behind the next one.
    pub fn what_at(&self, ahead: usize) -> What {
        self.tokens
            .get(self.at + ahead)
            .map_or(What::End, |token| token.what)
    }

    /// The next token as a word; `Word::None` also where there is none.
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
        // The last token is the end, and stays.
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

    /// Steps over both words, or over none.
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

    pub fn expect(&mut self, wanted: Word, name: &'static str) -> Step<()> {
        if self.accept(wanted) {
            return Ok(());
        }
        self.expected(name)
    }

    pub fn open(&mut self) -> Step<()> {
        if self.accept_sign(Sign::Open) {
            return Ok(());
        }
        self.expected("(")
    }

    pub fn close(&mut self) -> Step<()> {
        if self.accept_sign(Sign::Close) {
            return Ok(());
        }
        self.expected(")")
    }

    pub fn comma(&mut self) -> Step<()> {
        match self.accept_sign(Sign::Comma) {
            true => Ok(()),
            false => self.expected(","),
        }
    }

    pub fn expected<T>(&mut self, name: &'static str) -> Step<T> {
        self.fail(Problem::Expected(name))
    }

    pub fn unsupported<T>(&mut self, name: &'static str) -> Step<T> {
        self.fail(Problem::Unsupported(name))
    }

    pub fn fail<T>(&mut self, problem: Problem) -> Step<T> {
        let token = self.token();
        let span = Span::new(token.start as usize, token.end as usize);
        self.error = Some(SyntaxError { span, problem });
        Err(Stop)
    }

    /// Whether a name may stand here.
    pub fn is_name(&self) -> bool {
        match self.what() {
            What::Plain(TokenKind::QuotedName) => true,
            What::Word(word) => word.usage() == Use::Name,
            _ => false,
        }
    }

    pub fn name(&mut self) -> Step {
        if !self.is_name() {
            return self.expected("a name");
        }
        self.leaf(NodeKind::Name)
    }

    /// One level of nesting more, whatever `inner` reads.
    #[inline]
    pub fn nested<T>(&mut self, inner: impl FnOnce(&mut Self) -> Step<T>) -> Step<T> {
        if self.nesting == NESTING_MAX {
            return self.fail(Problem::TooDeep);
        }
        self.nesting += 1;
        let result = inner(self);
        self.nesting -= 1;
        result
    }

    /// The next token as a node without children.
    pub fn leaf(&mut self, kind: NodeKind) -> Step {
        let start = self.here();
        self.step();
        self.finish(kind, start, Children::default())
    }

    /// Makes a node that reaches from `start` to the last token that was stepped over.
    pub fn finish(&mut self, kind: NodeKind, start: u32, children: Children) -> Step {
        let end = self.end_of_last().max(start);
        if usize::from(children.height) >= HEIGHT_MAX {
            return self.fail(Problem::TooDeep);
        }
        let id = NodeId(self.nodes.len() as u32);
        self.nodes.push(Node {
            kind,
            height: children.height + 1,
            start,
            end,
            first_child: children.first,
            next_sibling: None,
        });
        Ok(id)
    }

    pub fn check_height(&mut self, id: NodeId) -> Step<()> {
        match usize::from(self.nodes[id.0 as usize].height) > HEIGHT_MAX {
            true => self.fail(Problem::TooDeep),
            false => Ok(()),
        }
    }

    /// Where the last token ends that was stepped over.
    pub fn end_of_last(&self) -> u32 {
        match self.at {
            0 => 0,
            at => self.tokens[at - 1].end,
        }
    }

    /// A node around one other.
    pub fn wrap(&mut self, kind: NodeKind, start: u32, child: NodeId) -> Step {
        let children = self.siblings(&[child]);
        self.finish(kind, start, children)
    }

    pub fn siblings(&mut self, ids: &[NodeId]) -> Children {
        let mut children = Children::default();
        for id in ids {
            self.add(&mut children, *id);
        }
        children
    }

    #[inline]
    pub fn add(&mut self, children: &mut Children, id: NodeId) {
        let link = link_of(id);
        match children.last {
            Some(last) => self.nodes[id_of(last).0 as usize].next_sibling = link,
            None => children.first = link,
        }
        children.last = link;
        children.height = children.height.max(self.nodes[id.0 as usize].height);
    }

    pub fn add_some(&mut self, children: &mut Children, id: Option<NodeId>) {
        if let Some(id) = id {
            self.add(children, id);
        }
    }

    /// `item, item, ..` without what stands around them.
    pub fn list(&mut self, kind: NodeKind, mut item: impl FnMut(&mut Self) -> Step) -> Step {
        let start = self.here();
        let mut children = Children::default();
        loop {
            let next = item(self)?;
            self.add(&mut children, next);
            if !self.accept_sign(Sign::Comma) {
                return self.finish(kind, start, children);
            }
        }
    }

    /// The same in parentheses, which belong to the node. An empty list only where MySQL has one.
    pub fn list_in_parentheses(
        &mut self,
        kind: NodeKind,
        may_be_empty: bool,
        mut item: impl FnMut(&mut Self) -> Step,
    ) -> Step {
        let start = self.here();
        self.open()?;
        let mut children = Children::default();
        if !(may_be_empty && self.is_sign(Sign::Close)) {
            loop {
                let next = item(self)?;
                self.add(&mut children, next);
                if !self.accept_sign(Sign::Comma) {
                    break;
                }
            }
        }
        self.close()?;
        self.finish(kind, start, children)
    }
}
