//! Parses SELECT, VALUES and TABLE, and what combines them: UNION, INTERSECT, EXCEPT, WITH and parentheses.

use super::node::{NodeId, NodeKind, SetOperator};
use super::parser::{Children, Parser, Step};
use super::token::{Sign, What};
use super::word::Word;
use crate::token::TokenKind;

impl Parser<'_> {
    /// Whether a query without parentheses of its own begins here.
    pub fn begins_query(&self) -> bool {
        match self.word() {
            Word::Select | Word::With => true,
            Word::Values => self.word_at(1) == Word::Row,
            Word::Table => true,
            _ => false,
        }
    }

    /// Whether what stands here makes a query of the parentheses in front of it.
    pub fn continues_query(&self) -> bool {
        set_operator(self.word()).is_some()
            || matches!(
                self.word(),
                Word::Order | Word::Limit | Word::For | Word::Lock | Word::Into
            )
    }

    pub fn query(&mut self) -> Step {
        self.nested(|parser| {
            let with = parser.with()?;
            parser.query_behind(with)
        })
    }

    pub fn query_behind(&mut self, with: Option<NodeId>) -> Step {
        let body = self.query_primary()?;
        self.query_from(body, with)
    }

    /// The query whose first part was read already.
    pub fn query_from(&mut self, first: NodeId, with: Option<NodeId>) -> Step {
        let start = self.start_of(with.unwrap_or(first));
        let body = self.set_operations(first, 0)?;
        let mut children = Children::default();
        self.add_some(&mut children, with);
        self.add(&mut children, body);
        let order = self.order_by()?;
        self.add_some(&mut children, order);
        let limit = self.limit()?;
        self.add_some(&mut children, limit);
        // INTO may stand before the locks, too.
        loop {
            let part = match self.word() {
                Word::For | Word::Lock => self.lock()?,
                Word::Into => self.into()?,
                _ => return self.finish(NodeKind::Query, start, children),
            };
            self.add(&mut children, part);
        }
    }

    /// INTERSECT binds tighter than UNION and EXCEPT.
    fn set_operations(&mut self, left: NodeId, above: u8) -> Step {
        let mut left = left;
        while let Some((operator, power)) = set_operator(self.word())
            && power > above
        {
            let start = self.start_of(left);
            let mut children = self.siblings(&[left]);
            let distinct = self.set_quantifier();
            loop {
                let right = self.query_primary()?;
                let right = self.set_operations(right, power)?;
                self.add(&mut children, right);
                // Those that are alike are one node, so that long chains stay flat.
                let is_same = set_operator(self.word()) == Some((operator, power))
                    && (self.word_at(1) != Word::All) == distinct;
                if !is_same {
                    break;
                }
                self.set_quantifier();
            }
            let kind = NodeKind::SetOperation { operator, distinct };
            left = self.finish(kind, start, children)?;
        }
        Ok(left)
    }

    /// Steps over `UNION ALL`. Returns whether rows that are alike become one.
    fn set_quantifier(&mut self) -> bool {
        self.step();
        let all = self.accept(Word::All);
        if !all {
            self.accept(Word::Distinct);
        }
        !all
    }

    fn query_primary(&mut self) -> Step {
        match self.word() {
            Word::Select => self.select(),
            Word::Values => {
                let start = self.here();
                self.step();
                let values = self.list(NodeKind::Values, |parser| {
                    let start = parser.here();
                    parser.expect(Word::Row, "ROW")?;
                    let row = parser.row_of_values()?;
                    parser.reach(row, start);
                    Ok(row)
                })?;
                self.nodes[values.0 as usize].start = start;
                Ok(values)
            }
            Word::Table => {
                let start = self.here();
                self.step();
                let table = self.table_name()?;
                self.nodes[table.0 as usize].start = start;
                Ok(table)
            }
            _ if self.is_sign(Sign::Open) => self.subquery(),
            _ => self.expected("a query"),
        }
    }

    pub fn with(&mut self) -> Step<Option<NodeId>> {
        let start = self.here();
        if !self.accept(Word::With) {
            return Ok(None);
        }
        let recursive = self.accept(Word::Recursive);
        let with = self.list(NodeKind::With { recursive }, |parser| {
            let start = parser.here();
            let name = parser.name()?;
            let mut children = parser.siblings(&[name]);
            let columns = parser.column_names()?;
            parser.add_some(&mut children, columns);
            parser.expect(Word::As, "AS")?;
            let subquery = parser.subquery()?;
            parser.add(&mut children, subquery);
            parser.finish(NodeKind::CommonTable, start, children)
        })?;
        self.nodes[with.0 as usize].start = start;
        Ok(Some(with))
    }

    /// `(a, b)` behind the name of something that is like a table.
    pub fn column_names(&mut self) -> Step<Option<NodeId>> {
        if !self.is_sign(Sign::Open) {
            return Ok(None);
        }
        self.list_in_parentheses(NodeKind::Columns, false, Self::name)
            .map(Some)
    }

    fn select(&mut self) -> Step {
        let start = self.here();
        self.step();
        let mut children = Children::default();
        let hints = self.hints()?;
        self.add_some(&mut children, hints);
        let (mut distinct, mut calculates_rows) = (false, false);
        loop {
            match self.word() {
                Word::Distinct | Word::Distinctrow => distinct = true,
                Word::SqlCalcFoundRows => calculates_rows = true,
                Word::All
                | Word::HighPriority
                | Word::StraightJoin
                | Word::SqlSmallResult
                | Word::SqlBigResult => {}
                // They may be columns.
                Word::SqlBufferResult | Word::SqlNoCache if !self.ends_item(1) => {}
                _ => break,
            }
            self.step();
        }
        let start_of_list = self.here();
        let list = self.list(NodeKind::SelectList, |parser| {
            // A star by itself comes first or not at all.
            match parser.is_sign(Sign::Star) && parser.here() == start_of_list {
                true => parser.leaf(NodeKind::Star),
                false => parser.select_item(),
            }
        })?;
        self.add(&mut children, list);
        if self.word() == Word::Into {
            let into = self.into()?;
            self.add(&mut children, into);
        }
        if self.accept(Word::From) && !self.accept(Word::Dual) {
            let from = self.tables()?;
            self.add(&mut children, from);
        }
        let parts = [
            Self::where_clause,
            Self::group_by,
            Self::having,
            Self::windows,
        ];
        for part in parts {
            let clause = part(self)?;
            self.add_some(&mut children, clause);
        }
        let kind = NodeKind::Select {
            distinct,
            calculates_rows,
        };
        self.finish(kind, start, children)
    }

    pub fn hints(&mut self) -> Step<Option<NodeId>> {
        match self.what() {
            What::Hint => self.leaf(NodeKind::Hints).map(Some),
            _ => Ok(None),
        }
    }

    fn ends_item(&self, ahead: usize) -> bool {
        match self.what_at(ahead) {
            What::End | What::Sign(Sign::Comma | Sign::Close | Sign::Dot) => true,
            What::Word(word) => matches!(word, Word::From | Word::As | Word::Union),
            _ => false,
        }
    }

    fn select_item(&mut self) -> Step {
        let start = self.here();
        let counts = matches!(
            self.what_at(1),
            What::Plain(TokenKind::Number) | What::Plain(TokenKind::Placeholder)
        );
        if counts && self.word() == Word::Next && self.word_at(2) == Word::Values {
            self.step();
            let count = self.primary()?;
            self.step();
            return self.wrap(NodeKind::NextValues, start, count);
        }
        if let Some(star) = self.qualified_star()? {
            return Ok(star);
        }
        let value = self.expression()?;
        let is_named =
            self.accept(Word::As) || self.is_name() || self.what() == What::Plain(TokenKind::Text);
        if !is_named {
            return Ok(value);
        }
        let name = self.name_or_text()?;
        let children = self.siblings(&[value, name]);
        self.finish(NodeKind::Aliased, start, children)
    }

    /// `t.*`, `s.t.*`
    pub fn qualified_star(&mut self) -> Step<Option<NodeId>> {
        let dot = What::Sign(Sign::Dot);
        let star = What::Sign(Sign::Star);
        let is_star = |at: usize| self.what_at(at) == dot && self.what_at(at + 1) == star;
        let is_longer = self.what_at(1) == dot && is_star(3);
        if !is_star(1) && !is_longer {
            return Ok(None);
        }
        let start = self.here();
        let mut children = Children::default();
        self.path(&mut children, 2)?;
        self.step();
        self.step();
        self.finish(NodeKind::Star, start, children).map(Some)
    }

    pub fn where_clause(&mut self) -> Step<Option<NodeId>> {
        self.clause(Word::Where, NodeKind::Where)
    }

    fn having(&mut self) -> Step<Option<NodeId>> {
        self.clause(Word::Having, NodeKind::Having)
    }

    /// A word with one expression behind it.
    fn clause(&mut self, word: Word, kind: NodeKind) -> Step<Option<NodeId>> {
        let start = self.here();
        if !self.accept(word) {
            return Ok(None);
        }
        let condition = self.expression()?;
        self.wrap(kind, start, condition).map(Some)
    }

    fn group_by(&mut self) -> Step<Option<NodeId>> {
        let start = self.here();
        if !self.accept(Word::Group) {
            return Ok(None);
        }
        self.expect(Word::By, "BY")?;
        if self.word() == Word::Rollup && self.what_at(1) == What::Sign(Sign::Open) {
            self.step();
            let kind = NodeKind::GroupBy { rollup: true };
            let group = self.list_in_parentheses(kind, false, Self::expression)?;
            self.nodes[group.0 as usize].start = start;
            return Ok(Some(group));
        }
        let group = self.list(NodeKind::GroupBy { rollup: false }, Self::expression)?;
        if self.accept_both(Word::With, Word::Rollup) {
            self.nodes[group.0 as usize].kind = NodeKind::GroupBy { rollup: true };
        }
        self.reach(group, start);
        Ok(Some(group))
    }

    pub fn order_by(&mut self) -> Step<Option<NodeId>> {
        let start = self.here();
        if !self.accept(Word::Order) {
            return Ok(None);
        }
        self.expect(Word::By, "BY")?;
        let order = self.list(NodeKind::OrderBy, |parser| {
            let start = parser.here();
            let value = parser.expression()?;
            let descending = parser.accept(Word::Desc);
            if !descending {
                parser.accept(Word::Asc);
            }
            parser.wrap(NodeKind::Sort { descending }, start, value)
        })?;
        self.reach(order, start);
        Ok(Some(order))
    }

    pub fn limit(&mut self) -> Step<Option<NodeId>> {
        let start = self.here();
        if !self.accept(Word::Limit) {
            return Ok(None);
        }
        let first = self.limit_value()?;
        let mut children = self.siblings(&[first]);
        let offset_first = self.accept_sign(Sign::Comma);
        if offset_first || self.accept(Word::Offset) {
            let second = self.limit_value()?;
            self.add(&mut children, second);
        }
        self.finish(NodeKind::Limit { offset_first }, start, children)
            .map(Some)
    }

    /// Numbers and parameters; a variable only in stored programs.
    fn limit_value(&mut self) -> Step {
        match self.what() {
            What::Plain(TokenKind::Number)
            | What::Plain(TokenKind::Placeholder)
            | What::Plain(TokenKind::Hex) => self.primary(),
            _ => self.expected("a number of rows"),
        }
    }

    fn lock(&mut self) -> Step {
        let start = self.here();
        let mut children = Children::default();
        if self.accept(Word::Lock) {
            self.expect(Word::In, "IN SHARE MODE")?;
            self.expect(Word::Share, "IN SHARE MODE")?;
            self.expect(Word::Mode, "IN SHARE MODE")?;
            let kind = NodeKind::Lock {
                exclusive: false,
                waits: true,
            };
            return self.finish(kind, start, children);
        }
        self.step();
        let exclusive = self.accept(Word::Update);
        if !exclusive {
            self.expect(Word::Share, "UPDATE or SHARE")?;
        }
        if self.accept(Word::Of) {
            loop {
                let table = self.name()?;
                self.add(&mut children, table);
                if !self.accept_sign(Sign::Comma) {
                    break;
                }
            }
        }
        let waits = !self.accept(Word::Nowait) && !self.accept_both(Word::Skip, Word::Locked);
        self.finish(NodeKind::Lock { exclusive, waits }, start, children)
    }

    fn into(&mut self) -> Step {
        let start = self.here();
        self.step();
        if matches!(self.word(), Word::Outfile | Word::Dumpfile) {
            self.step();
            if self.what() != What::Plain(TokenKind::Text) {
                return self.expected("the name of a file");
            }
            self.step();
            if self.accept(Word::Character) {
                self.expect(Word::Set, "SET")?;
                self.any_word("a character set")?;
            }
            while self.describes_file() {
                self.step();
            }
            return self.finish(NodeKind::Into, start, Children::default());
        }
        let into = self.list(NodeKind::Into, |parser| match parser.what() {
            What::Plain(TokenKind::UserVariable) => parser.leaf(NodeKind::UserVariable),
            _ => parser.name(),
        })?;
        self.reach(into, start);
        Ok(into)
    }

    /// Whether the next token says how fields and lines are written.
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

    /// Makes a node reach from `start` to here.
    pub fn reach(&mut self, id: NodeId, start: u32) {
        let end = self.end_of_last();
        let node = &mut self.nodes[id.0 as usize];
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
