//! Generates statements from templates (forms): SQL with choices and placeholders, over at most four tables that are
//! called a, b, c and d.
//!
//! - `[one|two|]` is one of its parts, chosen again each time.
//! - `{limit}` is a phrase of `phrases.rs`, generated again each time.
//! - `{a}` is a table with its alias.
//! - `{a.number}` and `{a.tie.b}` refer to one table or two: a phrase, or a placeholder of `cast.rs`. They are the same
//!   throughout a statement; `{a.number2}` is chosen independently of `{a.number}`.
//! - `account/member orders: ` before a template lists the tables that a and b may be. The others are chosen at random.

use std::collections::BTreeMap;

use super::cast::{Comparing, Role, cast};
use super::phrases::PHRASES;
use crate::generate::dice::Dice;
use crate::generate::expression::Writer;

impl Writer<'_> {
    pub fn query_from(&mut self, forms: &[&'static str]) -> String {
        let comparing = if self.dice.chance(15) {
            Comparing::Anything
        } else {
            Comparing::Related
        };
        self.filled(forms, comparing).0
    }

    /// Generates a write from a template, and returns it with the table that it changes, which is always table a.
    pub fn change_from(&mut self, forms: &[&'static str]) -> (String, &'static str) {
        self.filled(forms, Comparing::Alike)
    }

    fn filled(&mut self, forms: &[&'static str], comparing: Comparing) -> (String, &'static str) {
        let form = self.dice.word(forms);
        let (names, form) = form.split_once(": ").unwrap_or(("", form));
        let roles = cast(&mut self.dice, self.tables, names, comparing);
        let mut filler = Filler {
            dice: &mut self.dice,
            roles: &roles,
            known: BTreeMap::new(),
        };
        (filler.fill(form), roles[0].table.name)
    }
}

struct Filler<'a> {
    dice: &'a mut Dice,
    roles: &'a [Role<'a>],
    /// The placeholders that have been filled so far, with their SQL.
    known: BTreeMap<String, String>,
}

impl<'a> Filler<'a> {
    fn fill(&mut self, form: &str) -> String {
        let mut text = String::new();
        let mut rest = form;
        while let Some(start) = rest.find(['[', '{']) {
            let (parts, after) = bracketed(&rest[start + 1..]);
            let part = *self.dice.pick(&parts);
            let filled = if rest[start..].starts_with('[') {
                self.fill(part)
            } else {
                self.blank(part)
            };
            text.push_str(&rest[..start]);
            text.push_str(&filled);
            rest = after;
        }
        text + rest
    }

    fn role(&self, alias: &str) -> Option<Role<'a>> {
        self.roles.iter().find(|it| it.alias == alias).copied()
    }

    fn blank(&mut self, name: &str) -> String {
        if let Some(text) = self.known.get(name) {
            return text.clone();
        }
        let mut parts = name.split('.');
        let Some(role) = self.role(parts.next().unwrap_or_default()) else {
            return self.fill(phrase(name).expect("a form names only phrases that exist"));
        };
        let Some(word) = parts.next() else {
            return format!("{} {}", role.table.name, role.alias);
        };
        let word = word.trim_end_matches(char::is_numeric);
        let other = parts.next().and_then(|it| self.role(it));
        let text = match (phrase(word), other) {
            (Some(form), _) => {
                let second = other.unwrap_or(role).alias;
                self.fill(&form.replace('@', role.alias).replace('#', second))
            }
            // `{a.for.b}` and `{b.for.a}` are the two sides of one comparison, so choose them together.
            (None, Some(other)) if word == "for" => {
                let (own, theirs) = role.pair(other, self.dice);
                let reverse = format!("{}.for.{}", other.alias, role.alias);
                self.known.insert(reverse, theirs);
                own
            }
            (None, Some(other)) => role.word_with(word, other, self.dice),
            (None, None) => role.word(word, self.dice),
        };
        self.known.insert(name.to_owned(), text.clone());
        text
    }
}

fn phrase(name: &str) -> Option<&'static str> {
    PHRASES.iter().find(|it| it.0 == name).map(|it| it.1)
}

/// Splits the text after an opening bracket into the alternatives up to the closing bracket, and the rest.
fn bracketed(text: &str) -> (Vec<&str>, &str) {
    let mut parts = Vec::new();
    let (mut depth, mut start) = (0_usize, 0);
    for (at, sign) in text.char_indices() {
        match sign {
            '[' | '{' => depth += 1,
            ']' | '}' if depth > 0 => depth -= 1,
            ']' | '}' => {
                parts.push(&text[start..at]);
                return (parts, &text[at + 1..]);
            }
            '|' if depth == 0 => {
                parts.push(&text[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    panic!("a bracket is not closed: {text}")
}
