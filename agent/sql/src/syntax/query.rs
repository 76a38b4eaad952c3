//! Parses SELECT, VALUES and TABLE, and what combines them: UNION, INTERSECT, EXCEPT, WITH and parentheses.

use super::builder::Children;
use super::cursor::{Cursor, Parsed};
use super::node::{NodeId, NodeKind, SetOperator};
use super::parser::Parser;
use super::token::{Sign, What};
use super::word::Word;
use crate::token::TokenKind;

impl Parser<'_> {
    pub fn query(&mut self) -> Parsed {
        self.nested_query(|parser| {
            let with = parser.with()?;
            parser.query_behind(with)
        })
    }

    pub fn query_behind(&mut self, with: Option<NodeId>) -> Parsed {
        let body = self.query_primary()?;
        self.query_from(body, with)
    }

    /// Parses the rest of a query whose first part was read already.
    pub fn query_from(&mut self, first: NodeId, with: Option<NodeId>) -> Parsed {
        let start = self.nodes[with.unwrap_or(first)].start;
        let body = self.set_operations(first, 0)?;
        let mut children = Children::default();
        self.nodes.add(&mut children, with);
        self.nodes.add(&mut children, body);
        self.child(&mut children, Self::order_by)?;
        self.child(&mut children, Self::limit)?;
        // INTO may come before or after the locking clauses.
        loop {
            let part = match self.cursor.word() {
                Word::For | Word::Lock => self.lock()?,
                Word::Into => self.into()?,
                _ => return self.finish(NodeKind::Query, start, children),
            };
            self.nodes.add(&mut children, part);
        }
    }

    /// Parses the set operations that follow `left`. INTERSECT binds tighter than UNION and EXCEPT.
    fn set_operations(&mut self, left: NodeId, above: u8) -> Parsed {
        let mut left = left;
        while let Some((operator, power)) = set_operator(self.cursor.word())
            && power > above
        {
            let start = self.nodes[left].start;
            let mut children = self.nodes.siblings(&[left]);
            let distinct = self.cursor.set_quantifier();
            loop {
                let right = self.query_primary()?;
                let right = self.set_operations(right, power)?;
                self.nodes.add(&mut children, right);
                // Repeats of the same operator form one node, so that long chains stay flat.
                let is_same = set_operator(self.cursor.word()) == Some((operator, power))
                    && (self.cursor.word_at(1) != Word::All) == distinct;
                if !is_same {
                    break;
                }
                self.cursor.set_quantifier();
            }
            let kind = NodeKind::SetOperation { operator, distinct };
            left = self.finish(kind, start, children)?;
        }
        Ok(left)
    }

    fn query_primary(&mut self) -> Parsed {
        match self.cursor.word() {
            Word::Select => self.select(),
            Word::Values => {
                let start = self.cursor.here();
                self.cursor.step();
                let values = self.list(NodeKind::Values, |parser| {
                    let start = parser.cursor.here();
                    parser.cursor.expect(Word::Row, "ROW")?;
                    let row = parser.row_of_values()?;
                    parser.reach(row, start);
                    Ok(row)
                })?;
                self.nodes[values].start = start;
                Ok(values)
            }
            Word::Table => {
                let start = self.cursor.here();
                self.cursor.step();
                let table = self.table_name()?;
                self.nodes[table].start = start;
                Ok(table)
            }
            _ if self.cursor.is_sign(Sign::Open) => self.subquery(),
            _ => self.cursor.expected("a query"),
        }
    }

    pub fn with(&mut self) -> Parsed<Option<NodeId>> {
        let start = self.cursor.here();
        if !self.cursor.accept(Word::With) {
            return Ok(None);
        }
        let recursive = self.cursor.accept(Word::Recursive);
        let with = self.list(NodeKind::With { recursive }, |parser| {
            let start = parser.cursor.here();
            let name = parser.name()?;
            let mut children = parser.nodes.siblings(&[name]);
            parser.child(&mut children, Self::column_names)?;
            parser.cursor.expect(Word::As, "AS")?;
            parser.child(&mut children, Self::subquery)?;
            parser.finish(NodeKind::CommonTable, start, children)
        })?;
        self.nodes[with].start = start;
        Ok(Some(with))
    }

    /// Parses an optional column list `(a, b)` after the name or alias of a table.
    pub fn column_names(&mut self) -> Parsed<Option<NodeId>> {
        if !self.cursor.is_sign(Sign::Open) {
            return Ok(None);
        }
        self.list_in_parentheses(NodeKind::Columns, false, Self::name)
            .map(Some)
    }

    fn select(&mut self) -> Parsed {
        let start = self.cursor.here();
        self.cursor.step();
        let mut children = Children::default();
        self.child(&mut children, Self::hints)?;
        let (mut distinct, mut calculates_rows) = (false, false);
        loop {
            match self.cursor.word() {
                Word::Distinct | Word::Distinctrow => distinct = true,
                Word::SqlCalcFoundRows => calculates_rows = true,
                Word::All
                | Word::HighPriority
                | Word::StraightJoin
                | Word::SqlSmallResult
                | Word::SqlBigResult => {}
                // These two words may also be column names.
                Word::SqlBufferResult | Word::SqlNoCache if !self.cursor.ends_item(1) => {}
                _ => break,
            }
            self.cursor.step();
        }
        let start_of_list = self.cursor.here();
        let list = self.list(NodeKind::SelectList, |parser| {
            // An unqualified `*` is valid only as the first item.
            if parser.cursor.is_sign(Sign::Star) && parser.cursor.here() == start_of_list {
                parser.leaf(NodeKind::Star)
            } else {
                parser.select_item()
            }
        })?;
        self.nodes.add(&mut children, list);
        if self.cursor.word() == Word::Into {
            self.child(&mut children, Self::into)?;
        }
        if self.cursor.accept(Word::From) && !self.cursor.accept(Word::Dual) {
            self.child(&mut children, Self::tables)?;
        }
        let parts = [
            Self::where_clause,
            Self::group_by,
            Self::having,
            Self::windows,
        ];
        for part in parts {
            self.child(&mut children, part)?;
        }
        let kind = NodeKind::Select {
            distinct,
            calculates_rows,
        };
        self.finish(kind, start, children)
    }

    pub fn hints(&mut self) -> Parsed<Option<NodeId>> {
        match self.cursor.what() {
            What::Hint => self.leaf(NodeKind::Hints).map(Some),
            _ => Ok(None),
        }
    }

    fn select_item(&mut self) -> Parsed {
        let start = self.cursor.here();
        let counts = matches!(
            self.cursor.what_at(1),
            What::Plain(TokenKind::Number) | What::Plain(TokenKind::Placeholder)
        );
        if counts && self.cursor.word() == Word::Next && self.cursor.word_at(2) == Word::Values {
            self.cursor.step();
            let count = self.primary()?;
            self.cursor.step();
            return self.wrap(NodeKind::NextValues, start, count);
        }
        if let Some(star) = self.qualified_star()? {
            return Ok(star);
        }
        let value = self.expression()?;
        let is_named = self.cursor.accept(Word::As)
            || self.cursor.is_name()
            || self.cursor.what() == What::Plain(TokenKind::Text);
        if !is_named {
            return Ok(value);
        }
        let name = self.name_or_text()?;
        let children = self.nodes.siblings(&[value, name]);
        self.finish(NodeKind::Aliased, start, children)
    }

    /// Parses `t.*` or `s.t.*`, if one is next.
    pub fn qualified_star(&mut self) -> Parsed<Option<NodeId>> {
        let dot = What::Sign(Sign::Dot);
        let star = What::Sign(Sign::Star);
        let is_star =
            |at: usize| self.cursor.what_at(at) == dot && self.cursor.what_at(at + 1) == star;
        let is_longer = self.cursor.what_at(1) == dot && is_star(3);
        if !is_star(1) && !is_longer {
            return Ok(None);
        }
        let start = self.cursor.here();
        let mut children = Children::default();
        self.path(&mut children, 2)?;
        self.cursor.step();
        self.cursor.step();
        self.finish(NodeKind::Star, start, children).map(Some)
    }

    pub fn where_clause(&mut self) -> Parsed<Option<NodeId>> {
        self.clause(Word::Where, NodeKind::Where)
    }

    fn having(&mut self) -> Parsed<Option<NodeId>> {
        self.clause(Word::Having, NodeKind::Having)
    }

    /// Parses an optional clause that consists of `word` and one expression.
    fn clause(&mut self, word: Word, kind: NodeKind) -> Parsed<Option<NodeId>> {
        let start = self.cursor.here();
        if !self.cursor.accept(word) {
            return Ok(None);
        }
        let condition = self.expression()?;
        self.wrap(kind, start, condition).map(Some)
    }

    fn group_by(&mut self) -> Parsed<Option<NodeId>> {
        let start = self.cursor.here();
        if !self.cursor.accept(Word::Group) {
            return Ok(None);
        }
        self.cursor.expect(Word::By, "BY")?;
        if self.cursor.word() == Word::Rollup && self.cursor.what_at(1) == What::Sign(Sign::Open) {
            self.cursor.step();
            let kind = NodeKind::GroupBy { rollup: true };
            let group = self.list_in_parentheses(kind, false, Self::expression)?;
            self.nodes[group].start = start;
            return Ok(Some(group));
        }
        let group = self.list(NodeKind::GroupBy { rollup: false }, Self::expression)?;
        if self.cursor.accept_both(Word::With, Word::Rollup) {
            self.nodes[group].kind = NodeKind::GroupBy { rollup: true };
        }
        self.reach(group, start);
        Ok(Some(group))
    }

    pub fn order_by(&mut self) -> Parsed<Option<NodeId>> {
        let start = self.cursor.here();
        if !self.cursor.accept(Word::Order) {
            return Ok(None);
        }
        self.cursor.expect(Word::By, "BY")?;
        let order = self.list(NodeKind::OrderBy, |parser| {
            let start = parser.cursor.here();
            let value = parser.expression()?;
            let descending = parser.cursor.accept(Word::Desc);
            if !descending {
                parser.cursor.accept(Word::Asc);
            }
            parser.wrap(NodeKind::Sort { descending }, start, value)
        })?;
        self.reach(order, start);
        Ok(Some(order))
    }

    pub fn limit(&mut self) -> Parsed<Option<NodeId>> {
        let start = self.cursor.here();
        if !self.cursor.accept(Word::Limit) {
            return Ok(None);
        }
        let first = self.limit_value()?;
        let mut children = self.nodes.siblings(&[first]);
        let offset_first = self.cursor.accept_sign(Sign::Comma);
        if offset_first || self.cursor.accept(Word::Offset) {
            self.child(&mut children, Self::limit_value)?;
        }
        self.finish(NodeKind::Limit { offset_first }, start, children)
            .map(Some)
    }

    /// Parses a value of LIMIT: a number or a parameter. MySQL allows a variable only in stored programs.
    fn limit_value(&mut self) -> Parsed {
        match self.cursor.what() {
            What::Plain(TokenKind::Number)
            | What::Plain(TokenKind::Placeholder)
            | What::Plain(TokenKind::Hex) => self.primary(),
            _ => self.cursor.expected("a number of rows"),
        }
    }

    fn lock(&mut self) -> Parsed {
        let start = self.cursor.here();
        let mut children = Children::default();
        if self.cursor.accept(Word::Lock) {
            self.cursor.expect(Word::In, "IN SHARE MODE")?;
            self.cursor.expect(Word::Share, "IN SHARE MODE")?;
            self.cursor.expect(Word::Mode, "IN SHARE MODE")?;
            let kind = NodeKind::Lock {
                exclusive: false,
                waits: true,
            };
            return self.finish(kind, start, children);
        }
        self.cursor.step();
        let exclusive = self.cursor.accept(Word::Update);
        if !exclusive {
            self.cursor.expect(Word::Share, "UPDATE or SHARE")?;
        }
        if self.cursor.accept(Word::Of) {
            loop {
                self.child(&mut children, Self::name)?;
                if !self.cursor.accept_sign(Sign::Comma) {
                    break;
                }
            }
        }
        let waits =
            !self.cursor.accept(Word::Nowait) && !self.cursor.accept_both(Word::Skip, Word::Locked);
        self.finish(NodeKind::Lock { exclusive, waits }, start, children)
    }

    fn into(&mut self) -> Parsed {
        let start = self.cursor.here();
        self.cursor.step();
        if matches!(self.cursor.word(), Word::Outfile | Word::Dumpfile) {
            self.cursor.step();
            if self.cursor.what() != What::Plain(TokenKind::Text) {
                return self.cursor.expected("the name of a file");
            }
            self.cursor.step();
            if self.cursor.accept(Word::Character) {
                self.cursor.expect(Word::Set, "SET")?;
                self.any_word("a character set")?;
            }
            while self.cursor.describes_file() {
                self.cursor.step();
            }
            return self.finish(NodeKind::Into, start, Children::default());
        }
        let into = self.list(NodeKind::Into, |parser| match parser.cursor.what() {
            What::Plain(TokenKind::UserVariable) => parser.leaf(NodeKind::UserVariable),
            _ => parser.name(),
        })?;
        self.reach(into, start);
        Ok(into)
    }

    /// Extends a node's span from `start` to the last consumed token.
    pub fn reach(&mut self, id: NodeId, start: u32) {
        let end = self.cursor.end_of_last();
        let node = &mut self.nodes[id];
        node.start = start;
        node.end = end;
    }
}

fn set_operator(word: Word) -> Option<(SetOperator, u8)> {
    Some(match word {
        Word::Union => (SetOperator::Union, 1),
        Word::Except => (SetOperator::Except, 1),
        Word::Intersect => (SetOperator::Intersect, 2),
        _ => return None,
    })
}

impl Cursor<'_> {
    /// Whether a query without parentheses of its own begins here.
    pub fn begins_query(&self) -> bool {
        match self.word() {
            Word::Select | Word::With => true,
            Word::Values => self.word_at(1) == Word::Row,
            Word::Table => true,
            _ => false,
        }
    }

    /// Whether the next word, such as UNION or ORDER, shows that the preceding parentheses are part of a query.
    pub fn continues_query(&self) -> bool {
        set_operator(self.word()).is_some()
            || matches!(
                self.word(),
                Word::Order | Word::Limit | Word::For | Word::Lock | Word::Into
            )
    }

    /// Consumes a set operator with its ALL or DISTINCT. Returns whether duplicate rows are removed.
    fn set_quantifier(&mut self) -> bool {
        self.step();
        let all = self.accept(Word::All);
        if !all {
            self.accept(Word::Distinct);
        }
        !all
    }

    fn ends_item(&self, ahead: usize) -> bool {
        match self.what_at(ahead) {
            What::End | What::Sign(Sign::Comma | Sign::Close | Sign::Dot) => true,
            What::Word(word) => matches!(word, Word::From | Word::As | Word::Union),
            _ => false,
        }
    }

    /// Whether the next token is a FIELDS or LINES option of INTO OUTFILE.
    fn describes_file(&self) -> bool {
        const WORDS: [&[u8]; 9] = [
            b"BY",
            b"COLUMNS",
            b"ENCLOSED",
            b"ESCAPED",
            b"FIELDS",
            b"LINES",
            b"OPTIONALLY",
            b"STARTING",
            b"TERMINATED",
        ];
        let token = self.token();
        let is = |word: &&[u8]| self.text(token).eq_ignore_ascii_case(word);
        match token.what {
            What::Plain(TokenKind::Text) | What::Plain(TokenKind::Hex) => true,
            What::Word(_) => WORDS.iter().any(is),
            _ => false,
        }
    }
}
