//! Parses the operands of expressions: literals, names, parentheses, CASE and the start of function calls.

use super::builder::Children;
use super::cursor::{Cursor, Parsed};
use super::node::{Literal, NodeId, NodeKind, Operator};
use super::parser::Parser;
use super::token::{Sign, What};
use super::word::{Use, Word};
use crate::token::TokenKind;

/// The character sets that can introduce a string, as in `_latin1'a'`.
const CHARSETS: &str = "armscii8 ascii big5 binary cp1250 cp1251 cp1256 cp1257 cp850 cp852 cp866 cp932 dec8 eucjpms euckr \
    gb18030 gb2312 gbk geostd8 greek hebrew hp8 keybcs2 koi8r koi8u latin1 latin2 latin5 latin7 macce macroman sjis swe7 \
    tis620 ucs2 ujis utf16 utf16le utf32 utf8 utf8mb3 utf8mb4";

impl Parser<'_> {
    pub fn primary(&mut self) -> Parsed {
        match self.cursor.what() {
            What::Sign(Sign::Open) => self.parenthesised(),
            What::Sign(Sign::OpenBrace) => self.braces(),
            What::Plain(TokenKind::Placeholder) => self.leaf(NodeKind::Parameter),
            What::Plain(TokenKind::Number) => self.leaf(NodeKind::Literal(Literal::Number)),
            What::Plain(TokenKind::Hex) => self.leaf(NodeKind::Literal(Literal::Hex)),
            What::Plain(TokenKind::Bit) => self.leaf(NodeKind::Literal(Literal::Bit)),
            What::Plain(TokenKind::Text) => self.string(),
            What::Plain(TokenKind::UserVariable) => self.user_variable(),
            What::Plain(TokenKind::SystemVariable) => self.leaf(NodeKind::SystemVariable),
            What::Plain(TokenKind::QuotedName) | What::Word(Word::None) => self.column_or_call(),
            What::Word(word) => self.after_word(word),
            What::Sign(_) | What::Hint | What::Plain(_) | What::End => {
                self.cursor.expected("a value")
            }
        }
    }

    fn after_word(&mut self, word: Word) -> Parsed {
        let literal = match word {
            Word::Null => Literal::Null,
            Word::True => Literal::True,
            Word::False => Literal::False,
            Word::Date => Literal::Date,
            Word::Time => Literal::Time,
            Word::Timestamp => Literal::Timestamp,
            Word::Case => return self.case(),
            Word::Interval => return self.interval(),
            Word::Exists => return self.exists(),
            Word::Row => return self.row(),
            Word::Match => return self.match_against(),
            _ if word.usage() == Use::Reserved => return self.cursor.expected("a value"),
            _ => return self.column_or_call(),
        };
        match literal {
            Literal::Null | Literal::True | Literal::False => self.leaf(NodeKind::Literal(literal)),
            _ if self.cursor.what_at(1) == What::Plain(TokenKind::Text) => {
                let start = self.cursor.here();
                self.cursor.step();
                self.cursor.step();
                self.finish(NodeKind::Literal(literal), start, Children::default())
            }
            _ => self.column_or_call(),
        }
    }

    /// Parses a string. Adjacent strings form one literal.
    fn string(&mut self) -> Parsed {
        if self.cursor.what_at(1) != What::Plain(TokenKind::Text) {
            return self.leaf(NodeKind::Literal(Literal::Text));
        }
        let start = self.cursor.here();
        self.joined_text(start)
    }

    fn joined_text(&mut self, start: u32) -> Parsed {
        self.cursor.step();
        while self.cursor.what() == What::Plain(TokenKind::Text) {
            self.cursor.step();
        }
        self.finish(
            NodeKind::Literal(Literal::JoinedText),
            start,
            Children::default(),
        )
    }

    fn user_variable(&mut self) -> Parsed {
        let variable = self.leaf(NodeKind::UserVariable)?;
        if !self.cursor.accept_sign(Sign::Assign) {
            return Ok(variable);
        }
        let value = self.expression()?;
        let children = self.nodes.siblings(&[variable, value]);
        let start = self.nodes[variable].start;
        self.finish(NodeKind::Operator(Operator::Assign), start, children)
    }

    /// Parses an ODBC escape such as `{d '2020-01-01'}` or `{fn NOW()}`.
    fn braces(&mut self) -> Parsed {
        let start = self.cursor.here();
        self.cursor.step();
        self.name()?;
        let inner = self.expression()?;
        if !self.cursor.accept_sign(Sign::CloseBrace) {
            return self.cursor.expected("}");
        }
        self.wrap(NodeKind::Braces, start, inner)
    }

    /// Parses a query, a row or an expression in parentheses. After `((`, only later tokens tell which it is.
    pub fn parenthesised(&mut self) -> Parsed {
        let start = self.cursor.here();
        self.nested(|parser| {
            parser.cursor.open()?;
            if parser.cursor.begins_query() {
                let query = parser.query()?;
                return parser.close_subquery(start, query);
            }
            let first = if parser.cursor.is_sign(Sign::Open) {
                let inner = parser.parenthesised()?;
                let is_query = parser.nodes[inner].kind == NodeKind::Subquery;
                if is_query
                    && (parser.cursor.is_sign(Sign::Close) || parser.cursor.continues_query())
                {
                    let query = parser.query_from(inner, None)?;
                    return parser.close_subquery(start, query);
                }
                parser.expression_from(inner)?
            } else {
                parser.expression()?
            };
            let mut children = parser.nodes.siblings(&[first]);
            let mut kind = NodeKind::Parentheses;
            while parser.cursor.accept_sign(Sign::Comma) {
                kind = NodeKind::Row;
                parser.child(&mut children, Self::expression)?;
            }
            parser.cursor.close()?;
            parser.finish(kind, start, children)
        })
    }

    pub fn close_subquery(&mut self, start: u32, query: NodeId) -> Parsed {
        self.cursor.close()?;
        self.wrap(NodeKind::Subquery, start, query)
    }

    pub fn subquery(&mut self) -> Parsed {
        if !self.cursor.is_sign(Sign::Open) {
            return self.cursor.expected("a subquery");
        }
        let inner = self.parenthesised()?;
        if self.nodes[inner].kind != NodeKind::Subquery {
            return self.cursor.expected("a subquery");
        }
        Ok(inner)
    }

    fn exists(&mut self) -> Parsed {
        let start = self.cursor.here();
        self.cursor.step();
        let subquery = self.subquery()?;
        self.wrap(NodeKind::Exists, start, subquery)
    }

    pub fn row(&mut self) -> Parsed {
        let start = self.cursor.here();
        self.cursor.step();
        let row = self.list_in_parentheses(NodeKind::Row, false, Self::expression)?;
        self.nodes[row].start = start;
        Ok(row)
    }

    fn case(&mut self) -> Parsed {
        let start = self.cursor.here();
        self.cursor.step();
        let mut children = Children::default();
        if self.cursor.word() != Word::When {
            self.child(&mut children, Self::expression)?;
        }
        loop {
            let start = self.cursor.here();
            self.cursor.expect(Word::When, "WHEN")?;
            let condition = self.expression()?;
            self.cursor.expect(Word::Then, "THEN")?;
            let result = self.expression()?;
            let both = self.nodes.siblings(&[condition, result]);
            let when = self.finish(NodeKind::When, start, both)?;
            self.nodes.add(&mut children, when);
            if self.cursor.word() != Word::When {
                break;
            }
        }
        let start_of_else = self.cursor.here();
        if self.cursor.accept(Word::Else) {
            let value = self.expression()?;
            let value = self.wrap(NodeKind::Else, start_of_else, value)?;
            self.nodes.add(&mut children, value);
        }
        self.cursor.expect(Word::End, "END")?;
        self.finish(NodeKind::Case, start, children)
    }

    /// Parses `INTERVAL 1 DAY + a`, where `a` extends to the next AND, OR or XOR, or else the function INTERVAL().
    fn interval(&mut self) -> Parsed {
        let interval = self.interval_alone()?;
        if self.nodes[interval].kind != NodeKind::Interval {
            return Ok(interval);
        }
        if !self.cursor.accept_sign(Sign::Plus) {
            return self.cursor.expected("+");
        }
        let value = self.nested(Self::condition)?;
        let children = self.nodes.siblings(&[interval, value]);
        let start = self.nodes[interval].start;
        self.finish(NodeKind::Operator(Operator::Add), start, children)
    }

    /// Parses `INTERVAL 1 DAY` as an operand after `+`, or else the function INTERVAL().
    pub fn interval_alone(&mut self) -> Parsed {
        let start = self.cursor.here();
        let name = self.leaf(NodeKind::Name)?;
        let value = if self.cursor.is_sign(Sign::Open) {
            let inner = self.parenthesised()?;
            if self.nodes[inner].kind == NodeKind::Row {
                return self.call_of_row(name, inner);
            }
            self.expression_from(inner)?
        } else {
            self.expression()?
        };
        let unit = self.any_word("a unit of time")?;
        let children = self.nodes.siblings(&[value, unit]);
        self.finish(NodeKind::Interval, start, children)
    }

    /// Parses one word that is not a value: a unit, a character set or a type.
    pub fn any_word(&mut self, name: &'static str) -> Parsed {
        match self.cursor.what() {
            What::Word(_) | What::Plain(TokenKind::QuotedName) | What::Plain(TokenKind::Text) => {
                self.leaf(NodeKind::Word)
            }
            _ => self.cursor.expected(name),
        }
    }

    pub fn name_or_text(&mut self) -> Parsed {
        match self.cursor.what() {
            What::Plain(TokenKind::Text) => self.leaf(NodeKind::Name),
            _ => self.name(),
        }
    }

    fn column_or_call(&mut self) -> Parsed {
        let start = self.cursor.here();
        if self.cursor.is_introducer() {
            self.cursor.step();
            return self.joined_text(start);
        }
        let is_call = self.cursor.what_at(1) == What::Sign(Sign::Open);
        if let (What::Word(word), true) = (self.cursor.what(), is_call) {
            return self.function(word);
        }
        if let What::Word(word) = self.cursor.what()
            && word.usage() == Use::Function
        {
            return self.function_without_parentheses(word);
        }
        let mut children = Children::default();
        let parts = self.path(&mut children, 3)?;
        if parts < 3 && self.cursor.is_sign(Sign::Open) {
            return self.call_of_user(start, children);
        }
        let column = self.finish(NodeKind::Column, start, children)?;
        let operator = match self.cursor.what() {
            What::Sign(Sign::Arrow) => Operator::Extract,
            What::Sign(Sign::LongArrow) => Operator::ExtractText,
            _ => return Ok(column),
        };
        self.cursor.step();
        if self.cursor.what() != What::Plain(TokenKind::Text) {
            return self.cursor.expected("a JSON path");
        }
        let path = self.leaf(NodeKind::Literal(Literal::Text))?;
        let children = self.nodes.siblings(&[column, path]);
        self.finish(NodeKind::Operator(operator), start, children)
    }

    /// Parses names separated by dots, and returns how many there are.
    pub fn path(&mut self, children: &mut Children, parts_max: usize) -> Parsed<usize> {
        let mut parts = 0;
        loop {
            self.child(children, Self::name)?;
            parts += 1;
            let goes_on = parts < parts_max
                && self.cursor.is_sign(Sign::Dot)
                && self.cursor.what_at(1) != What::Sign(Sign::Star);
            if !goes_on {
                return Ok(parts);
            }
            self.cursor.step();
        }
    }

    pub fn column(&mut self) -> Parsed {
        let start = self.cursor.here();
        let mut children = Children::default();
        self.path(&mut children, 3)?;
        self.finish(NodeKind::Column, start, children)
    }
}

impl Cursor<'_> {
    /// Whether the next word is a character set introducer for the literal after it.
    fn is_introducer(&self) -> bool {
        if !matches!(
            self.what_at(1),
            What::Plain(TokenKind::Text)
                | What::Plain(TokenKind::Hex)
                | What::Plain(TokenKind::Bit)
        ) {
            return false;
        }
        let token = self.token();
        let [b'_', name @ ..] = self.text(token) else {
            return false;
        };
        CHARSETS
            .split_ascii_whitespace()
            .any(|charset| name.eq_ignore_ascii_case(charset.as_bytes()))
    }
}
