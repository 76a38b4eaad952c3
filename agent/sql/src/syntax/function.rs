//! Parses function calls, including those whose arguments have a special syntax.

use super::node::{Function, NodeId, NodeKind};
use super::parser::{Children, Parser, Step};
use super::token::{Sign, What};
use super::tree::id_of;
use super::word::Word;
use crate::token::TokenKind;

const OTHER: NodeKind = NodeKind::Call {
    function: Function::Other,
    distinct: false,
};

/// What matters about a function of the server when rows are merged.
fn function_of(word: Word) -> Function {
    match word {
        Word::Count => Function::Count,
        Word::Sum => Function::Sum,
        Word::Avg => Function::Avg,
        Word::Min => Function::Min,
        Word::Max => Function::Max,
        Word::BitAnd => Function::BitAnd,
        Word::BitOr => Function::BitOr,
        Word::BitXor => Function::BitXor,
        Word::AnyValue => Function::AnyValue,
        Word::GroupConcat => Function::GroupConcat,
        Word::JsonArrayagg
        | Word::JsonObjectagg
        | Word::StCollect
        | Word::Std
        | Word::Stddev
        | Word::StddevPop
        | Word::StddevSamp
        | Word::VarPop
        | Word::VarSamp
        | Word::Variance => Function::OtherAggregate,
        Word::FirstValue | Word::LastValue | Word::Lag | Word::Lead | Word::NthValue => {
            Function::Window
        }
        Word::Values => Function::Values,
        _ => Function::Other,
    }
}

/// The words that are a function of the clock or the account without parentheses too.
fn stands_alone(word: Word) -> bool {
    matches!(
        word,
        Word::CurrentDate
            | Word::CurrentTime
            | Word::CurrentTimestamp
            | Word::CurrentUser
            | Word::Localtime
            | Word::Localtimestamp
            | Word::UtcDate
            | Word::UtcTime
            | Word::UtcTimestamp
    )
}

impl Parser<'_> {
    pub fn function_without_parentheses(&mut self, word: Word) -> Step {
        if !stands_alone(word) {
            return self.expected("a value");
        }
        let start = self.here();
        let name = self.leaf(NodeKind::Name)?;
        self.wrap(OTHER, start, name)
    }

    /// A function that the server itself may know.
    pub fn function(&mut self, word: Word) -> Step {
        let start = self.here();
        let name = self.leaf(NodeKind::Name)?;
        let mut children = self.siblings(&[name]);
        let mut function = function_of(word);
        if word == Word::OtherFunction {
            // The window functions among them have no other place than before OVER.
            function = self.window_function(name);
        }
        self.step();
        let distinct = match word {
            _ if function.is_aggregate() => self.aggregate_arguments(word, &mut children)?,
            _ => {
                self.arguments_of(word, &mut children)?;
                false
            }
        };
        self.close()?;
        let call = self.finish(NodeKind::Call { function, distinct }, start, children)?;
        if function == Function::Window {
            self.order_of_nulls()?;
        }
        if self.accept(Word::Over) {
            return self.over(call);
        }
        if function == Function::Window {
            return self.expected("OVER");
        }
        Ok(call)
    }

    fn window_function(&self, name: NodeId) -> Function {
        let node = &self.nodes[name.0 as usize];
        let text = &self.sql[node.start as usize..node.end as usize];
        let others: [&[u8]; 4] = [b"DATABASE", b"SCHEMA", b"IF", b"REPEAT"];
        match others.iter().any(|other| text.eq_ignore_ascii_case(other)) {
            true => Function::Other,
            false => Function::Window,
        }
    }

    /// `FROM FIRST`, `RESPECT NULLS`: the only orders that MySQL has.
    fn order_of_nulls(&mut self) -> Step<()> {
        match (self.word(), self.word_at(1)) {
            (Word::From, Word::Last) => return self.unsupported("FROM LAST"),
            (Word::Ignore, Word::Nulls) => return self.unsupported("IGNORE NULLS"),
            _ => {}
        }
        self.accept_both(Word::From, Word::First);
        self.accept_both(Word::Respect, Word::Nulls);
        Ok(())
    }

    /// Any function whose name is no word of the server.
    pub fn call_of_user(&mut self, start: u32, mut children: Children) -> Step {
        self.open()?;
        self.values(&mut children)?;
        self.close()?;
        self.finish(OTHER, start, children)
    }

    /// INTERVAL(a, b, ..): its arguments were read as a row.
    pub fn call_of_row(&mut self, name: NodeId, row: NodeId) -> Step {
        let mut children = self.siblings(&[name]);
        let mut next = self.nodes[row.0 as usize].first_child;
        while let Some(link) = next {
            let id = id_of(link);
            next = self.nodes[id.0 as usize].next_sibling;
            self.add(&mut children, id);
        }
        let start = self.start_of(name);
        self.finish(OTHER, start, children)
    }

    /// Expressions up to the closing parenthesis; perhaps none.
    fn values(&mut self, children: &mut Children) -> Step<()> {
        if self.is_sign(Sign::Close) {
            return Ok(());
        }
        loop {
            self.add_expression(children)?;
            if !self.accept_sign(Sign::Comma) {
                return Ok(());
            }
        }
    }

    fn add_expression(&mut self, children: &mut Children) -> Step<()> {
        let value = self.expression()?;
        self.add(children, value);
        Ok(())
    }

    fn add_word(&mut self, children: &mut Children, name: &'static str) -> Step<()> {
        let word = self.any_word(name)?;
        self.add(children, word);
        Ok(())
    }

    /// Returns whether DISTINCT was said.
    fn aggregate_arguments(&mut self, word: Word, children: &mut Children) -> Step<bool> {
        if word == Word::Count && self.is_sign(Sign::Star) {
            let star = self.leaf(NodeKind::Star)?;
            self.add(children, star);
            return Ok(false);
        }
        let distinct = self.accept(Word::Distinct) || self.accept(Word::Distinctrow);
        if !distinct {
            self.accept(Word::All);
        }
        let takes_several = matches!(word, Word::GroupConcat | Word::JsonObjectagg)
            || distinct && word == Word::Count;
        self.add_expression(children)?;
        if takes_several {
            self.more_values(children)?;
        }
        if word == Word::GroupConcat {
            let order = self.order_by()?;
            self.add_some(children, order);
            if self.accept(Word::Separator) {
                self.add_word(children, "a separator")?;
            }
        }
        Ok(distinct)
    }

    fn arguments_of(&mut self, word: Word, children: &mut Children) -> Step<()> {
        match word {
            Word::Cast => self.cast(children),
            Word::Default | Word::Values => {
                let column = self.column()?;
                self.add(children, column);
                Ok(())
            }
            Word::Convert => {
                self.add_expression(children)?;
                if self.accept(Word::Using) {
                    return self.add_word(children, "a character set");
                }
                self.comma()?;
                self.add_type(children)
            }
            Word::Char => {
                self.values(children)?;
                self.charset(children)
            }
            Word::Extract => {
                self.add_word(children, "a unit of time")?;
                self.expect(Word::From, "FROM")?;
                self.add_expression(children)
            }
            Word::Timestampadd | Word::Timestampdiff | Word::GetFormat => {
                self.add_word(children, "a unit of time")?;
                self.comma()?;
                self.values(children)
            }
            Word::Position => {
                let sought = self.arithmetic(0)?;
                self.add(children, sought);
                self.expect(Word::In, "IN")?;
                self.add_expression(children)
            }
            Word::Substr | Word::Substring | Word::Mid => {
                self.add_expression(children)?;
                if self.accept(Word::From) {
                    self.add_expression(children)?;
                    if self.accept(Word::For) {
                        self.add_expression(children)?;
                    }
                    return Ok(());
                }
                self.more_values(children)
            }
            Word::Trim => self.trim(children),
            Word::Adddate | Word::Subdate | Word::DateAdd | Word::DateSub => {
                self.moved_date(children)
            }
            Word::WeightString => {
                self.add_expression(children)?;
                if self.accept(Word::As) {
                    return self.add_type(children);
                }
                self.more_values(children)
            }
            Word::JsonValue => self.json_value(children),
            _ => self.values(children),
        }
    }

    /// `DATE_ADD(a, INTERVAL 1 DAY)`, `ADDDATE(a, 1)`
    fn moved_date(&mut self, children: &mut Children) -> Step<()> {
        self.add_expression(children)?;
        self.comma()?;
        if self.word() != Word::Interval {
            return self.add_expression(children);
        }
        let mut by = self.interval_alone()?;
        if self.nodes[by.0 as usize].kind != NodeKind::Interval {
            // It was the function.
            by = self.expression_from(by)?;
        }
        self.add(children, by);
        Ok(())
    }

    fn more_values(&mut self, children: &mut Children) -> Step<()> {
        while self.accept_sign(Sign::Comma) {
            self.add_expression(children)?;
        }
        Ok(())
    }

    fn charset(&mut self, children: &mut Children) -> Step<()> {
        match self.accept(Word::Using) {
            true => self.add_word(children, "a character set"),
            false => Ok(()),
        }
    }

    /// `CAST(a AT TIME ZONE '+00:00' AS DATETIME)` included.
    fn cast(&mut self, children: &mut Children) -> Step<()> {
        self.add_expression(children)?;
        if self.accept(Word::At) {
            self.expect(Word::Time, "TIME ZONE")?;
            self.expect(Word::Zone, "TIME ZONE")?;
            self.accept(Word::Interval);
            self.add_word(children, "a time zone")?;
        }
        self.expect(Word::As, "AS")?;
        self.add_type(children)
    }

    /// A type with all that belongs to it: the words up to the closing parenthesis, or to ON.
    fn add_type(&mut self, children: &mut Children) -> Step<()> {
        let start = self.here();
        if !matches!(self.what(), What::Word(_)) {
            return self.expected("a type");
        }
        while matches!(self.what(), What::Word(word) if !ends_type(word)) {
            self.step();
            if self.accept_sign(Sign::Open) {
                while matches!(
                    self.what(),
                    What::Plain(TokenKind::Number) | What::Sign(Sign::Comma)
                ) {
                    self.step();
                }
                self.close()?;
            }
        }
        let kind = self.finish(NodeKind::Word, start, Children::default())?;
        self.add(children, kind);
        Ok(())
    }

    fn trim(&mut self, children: &mut Children) -> Step<()> {
        let has_side = matches!(self.word(), Word::Both | Word::Leading | Word::Trailing);
        if has_side {
            self.step();
        }
        if !(has_side && self.accept(Word::From)) {
            self.add_expression(children)?;
            if has_side {
                self.expect(Word::From, "FROM")?;
            } else if !self.accept(Word::From) {
                return Ok(());
            }
        }
        self.add_expression(children)
    }

    /// `JSON_VALUE(a, '$.b' RETURNING DATE NULL ON EMPTY ERROR ON ERROR)`
    fn json_value(&mut self, children: &mut Children) -> Step<()> {
        self.values(children)?;
        if self.accept(Word::Returning) {
            self.add_type(children)?;
        }
        while matches!(self.word(), Word::Null | Word::Error | Word::Default) {
            if self.accept(Word::Default) {
                self.add_expression(children)?;
            } else {
                self.step();
            }
            self.expect(Word::On, "ON")?;
            self.step();
        }
        Ok(())
    }

    /// `MATCH (a, b) AGAINST (c IN BOOLEAN MODE)`, the first parentheses being optional.
    pub fn match_against(&mut self) -> Step {
        let start = self.here();
        let name = self.leaf(NodeKind::Name)?;
        let mut children = self.siblings(&[name]);
        let in_parentheses = self.accept_sign(Sign::Open);
        loop {
            let column = self.column()?;
            self.add(&mut children, column);
            if !self.accept_sign(Sign::Comma) {
                break;
            }
        }
        if in_parentheses {
            self.close()?;
        }
        self.expect(Word::Against, "AGAINST")?;
        self.open()?;
        let sought = self.arithmetic(0)?;
        self.add(&mut children, sought);
        if self.accept(Word::In) && !self.accept_both(Word::Boolean, Word::Mode) {
            self.expect(Word::Natural, "a search mode")?;
            self.expect(Word::Language, "LANGUAGE")?;
            self.expect(Word::Mode, "MODE")?;
        }
        if self.accept(Word::With) {
            self.expect(Word::Query, "QUERY EXPANSION")?;
            self.expect(Word::Expansion, "QUERY EXPANSION")?;
        }
        self.close()?;
        self.finish(OTHER, start, children)
    }
}

fn ends_type(word: Word) -> bool {
    matches!(word, Word::Null | Word::Error | Word::Default)
}
