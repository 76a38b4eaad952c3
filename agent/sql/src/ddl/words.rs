//! The tokens of a DDL statement, which is not parsed into a tree.

use std::ops::Range;

use crate::cursor::{Cursor, Item};
use crate::keyword::Keyword;
use crate::options::LexOptions;
use crate::token::TokenKind;

/// The tokens of a statement.
pub struct Words<'a> {
    pub sql: &'a [u8],
    pub items: &'a [Item],
}

impl Words<'_> {
    pub fn is(&self, at: usize, word: &str) -> bool {
        let item = self.items.get(at);
        item.is_some_and(|it| {
            it.kind == TokenKind::Word && it.span.of(self.sql).eq_ignore_ascii_case(word.as_bytes())
        })
    }

    pub fn symbol(&self, at: usize) -> u8 {
        self.items.get(at).map_or(0, |it| it.symbol)
    }

    pub fn name(&self, at: usize) -> Vec<u8> {
        let item = self.items.get(at);
        item.map_or(Vec::new(), |it| it.span.name_of(self.sql).into_owned())
    }

    /// Whether the token is one of these words, which are separated by spaces.
    pub fn is_any(&self, at: usize, words: &str) -> bool {
        words.split(' ').any(|it| self.is(at, it))
    }

    pub fn lowercase(&self, at: usize) -> String {
        String::from_utf8_lossy(&self.name(at)).to_lowercase()
    }

    /// Where the name of the table stands that begins here, with or without a schema.
    pub fn table_name(&self, at: usize) -> usize {
        if self.symbol(at + 1) == b'.' {
            at + 2
        } else {
            at
        }
    }

    /// The tokens of a range that are not within parentheses, and the opening ones.
    pub fn outermost(&self, range: Range<usize>) -> impl Iterator<Item = usize> {
        let mut depth = 0_usize;
        range.filter(move |at| {
            let is_outside = depth == 0;
            match self.symbol(*at) {
                b'(' => depth += 1,
                b')' => depth = depth.saturating_sub(1),
                _ => {}
            }
            is_outside
        })
    }

    /// What stands between the parenthesis here and the one that closes it.
    pub fn inside(&self, open: usize) -> Range<usize> {
        let next = self.outermost(open..self.items.len()).nth(1);
        open + 1
            ..next
                .unwrap_or(self.items.len())
                .saturating_sub(1)
                .max(open + 1)
    }

    /// The parts of a range between its commas.
    pub fn split(&self, range: Range<usize>) -> Vec<Range<usize>> {
        let commas = self
            .outermost(range.clone())
            .filter(|it| self.symbol(*it) == b',');
        let mut start = range.start;
        let parts = commas
            .chain([range.end])
            .map(|end| std::mem::replace(&mut start, end + 1)..end);
        parts.filter(|it| !it.is_empty()).collect()
    }

    /// What is defined. Nothing that may stand before the word is one of these, but for a definer behind a `=`.
    pub fn thing(&self) -> Keyword {
        use Keyword as K;
        if self.is(0, "truncate") {
            return K::Table;
        }
        let found = (1..self.items.len()).find(|at| {
            let is_thing = matches!(
                self.items[*at].keyword,
                K::Table
                    | K::Tables
                    | K::View
                    | K::Index
                    | K::Trigger
                    | K::Procedure
                    | K::Function
                    | K::Event
            );
            is_thing && self.symbol(at - 1) != b'='
        });
        match found.map(|at| self.items[at].keyword) {
            Some(K::Tables) => K::Table,
            found => found.unwrap_or(K::None),
        }
    }

    /// The tables that it names first, without their schema; and whether one of them is written without a schema.
    pub fn tables(&self, thing: Keyword) -> (Vec<Vec<u8>>, bool) {
        let word = match thing {
            Keyword::Index => Keyword::On,
            Keyword::Trigger => return (Vec::new(), false),
            other => other,
        };
        let is_word = |item: &Item| {
            item.keyword == word || word == Keyword::Table && item.keyword == Keyword::Tables
        };
        let mut at = match self.items.iter().position(is_word) {
            Some(at) => at + 1,
            None => 1,
        };
        while ["if", "not", "exists"].iter().any(|it| self.is(at, it)) {
            at += 1;
        }
        let (mut tables, mut has_unqualified) = (Vec::new(), false);
        while self.items.get(at).is_some_and(|it| it.kind.is_name()) {
            if self.symbol(at + 1) == b'.' {
                at += 2;
            } else {
                has_unqualified = true;
            }
            tables.push(self.name(at));
            let continues =
                self.symbol(at + 1) == b',' || self.is(0, "rename") && self.is(at + 1, "to");
            if !continues {
                break;
            }
            at += 2;
        }
        (tables, has_unqualified)
    }
}

/// The first table that a definition names, without its schema.
pub fn defined_table(sql: &[u8], options: &LexOptions) -> Option<Vec<u8>> {
    let items: Vec<_> = Cursor::new(sql, 0, options).of_one_statement().collect();
    let text = Words { sql, items: &items };
    let thing = text.thing();
    let has_table = matches!(thing, Keyword::Table | Keyword::View | Keyword::Index);
    text.tables(thing)
        .0
        .into_iter()
        .next()
        .filter(|_| has_table)
}
