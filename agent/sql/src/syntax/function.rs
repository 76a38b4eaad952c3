//! Parses function calls, and tells aggregates and window functions from others.

use super::arguments::ArgumentParser;
use super::builder::Children;
use super::cursor::{Cursor, Parsed};
use super::node::{Function, NodeId, NodeKind};
use super::parser::Parser;
use super::token::Sign;
use super::tree::id_of;
use super::word::Word;

const OTHER: NodeKind = NodeKind::Call {
    function: Function::Other,
    distinct: false,
};

/// Classifies a built-in function by what matters when rows are merged.
fn function_of(word: Word, name: &[u8]) -> Function {
    let others: [&[u8]; 4] = [b"DATABASE", b"SCHEMA", b"IF", b"REPEAT"];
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
        // Some `OtherFunction` keywords are window functions, such as RANK, which are valid only before OVER.
        Word::OtherFunction if !others.iter().any(|it| name.eq_ignore_ascii_case(it)) => {
            Function::Window
        }
        Word::Values => Function::Values,
        _ => Function::Other,
    }
}

/// Whether the word is a time or user function that needs no parentheses.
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
    pub fn function_without_parentheses(&mut self, word: Word) -> Parsed {
        if !stands_alone(word) {
            return self.cursor.expected("a value");
        }
        let start = self.cursor.here();
        let name = self.leaf(NodeKind::Name)?;
        self.wrap(OTHER, start, name)
    }

    /// Parses a call of a function that may be built into MySQL.
    pub fn function(&mut self, word: Word) -> Parsed {
        let start = self.cursor.here();
        let function = function_of(word, self.cursor.text(self.cursor.token()));
        let name = self.leaf(NodeKind::Name)?;
        let children = self.nodes.siblings(&[name]);
        let mut arguments = ArgumentParser::open(self, children)?;
        let mut distinct = false;
        if function.is_aggregate() {
            distinct = arguments.of_aggregate(word)?;
        } else {
            arguments.of_function(word)?;
        }
        let children = arguments.close()?;
        let call = self.finish(NodeKind::Call { function, distinct }, start, children)?;
        if function == Function::Window {
            self.cursor.order_of_nulls()?;
        }
        if self.cursor.accept(Word::Over) {
            return self.over(call);
        }
        if function == Function::Window {
            return self.cursor.expected("OVER");
        }
        Ok(call)
    }

    /// Parses a call of a function whose name is not a keyword.
    pub fn call_of_user(&mut self, start: u32, children: Children) -> Parsed {
        let mut arguments = ArgumentParser::open(self, children)?;
        arguments.values()?;
        let children = arguments.close()?;
        self.finish(OTHER, start, children)
    }

    /// Builds the call INTERVAL(a, b, ..) from its arguments, which were parsed as a row.
    pub fn call_of_row(&mut self, name: NodeId, row: NodeId) -> Parsed {
        let mut children = self.nodes.siblings(&[name]);
        let mut next = self.nodes[row].first_child;
        while let Some(link) = next {
            let id = id_of(link);
            next = self.nodes[id].next_sibling;
            self.nodes.add(&mut children, id);
        }
        let start = self.nodes[name].start;
        self.finish(OTHER, start, children)
    }

    /// Parses `MATCH (a, b) AGAINST (c IN BOOLEAN MODE)`. The first parentheses are optional.
    pub fn match_against(&mut self) -> Parsed {
        let start = self.cursor.here();
        let name = self.leaf(NodeKind::Name)?;
        let mut children = self.nodes.siblings(&[name]);
        let in_parentheses = self.cursor.accept_sign(Sign::Open);
        loop {
            self.child(&mut children, Self::column)?;
            if !self.cursor.accept_sign(Sign::Comma) {
                break;
            }
        }
        if in_parentheses {
            self.cursor.close()?;
        }
        self.cursor.expect(Word::Against, "AGAINST")?;
        self.cursor.open()?;
        let sought = self.arithmetic(0)?;
        self.nodes.add(&mut children, sought);
        if self.cursor.accept(Word::In) && !self.cursor.accept_both(Word::Boolean, Word::Mode) {
            self.cursor.expect(Word::Natural, "a search mode")?;
            self.cursor.expect(Word::Language, "LANGUAGE")?;
            self.cursor.expect(Word::Mode, "MODE")?;
        }
        if self.cursor.accept(Word::With) {
            self.cursor.expect(Word::Query, "QUERY EXPANSION")?;
            self.cursor.expect(Word::Expansion, "QUERY EXPANSION")?;
        }
        self.cursor.close()?;
        self.finish(OTHER, start, children)
    }
}

impl Cursor<'_> {
    /// Parses the window function options `FROM FIRST` and `RESPECT NULLS`. MySQL does not support their opposites.
    fn order_of_nulls(&mut self) -> Parsed<()> {
        match (self.word(), self.word_at(1)) {
            (Word::From, Word::Last) => return self.unsupported("FROM LAST"),
            (Word::Ignore, Word::Nulls) => return self.unsupported("IGNORE NULLS"),
            _ => {}
        }
        self.accept_both(Word::From, Word::First);
        self.accept_both(Word::Respect, Word::Nulls);
        Ok(())
    }
}
