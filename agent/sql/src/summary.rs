//! Summarizes a statement by its operation and tables, as OpenTelemetry names database spans
//! (`SELECT orders customers`). A summary never contains a literal. It is only for display; no decision depends on it.

use crate::lexer::Lexer;
use crate::options::LexOptions;
use crate::token::{Token, TokenKind};

/// The most bytes in a summary. Later words are left out.
const LENGTH_MAX: usize = 255;

/// The summarizer's state for one level of parentheses.
#[derive(Default)]
struct Level {
    /// At this level FROM introduces tables, and is not part of a function's arguments.
    is_query: bool,
    /// A comma at this level is followed by another table.
    is_list: bool,
}

/// The operations of `sql` and their targets, in the order and spelling of the text.
#[must_use]
pub fn summarize(sql: &[u8], options: &LexOptions) -> Vec<u8> {
    let mut writer = Writer {
        sql,
        summary: Vec::new(),
        levels: Vec::new(),
        level: Level::default(),
        begins: true,
        wants_target: false,
        is_qualified: false,
    };
    let tokens = Lexer::new(sql, options).filter(|token| !token.kind.is_trivia());
    tokens.for_each(|token| writer.token(token));
    writer.summary
}

struct Writer<'a> {
    sql: &'a [u8],
    summary: Vec<u8>,
    /// The enclosing levels of parentheses.
    levels: Vec<Level>,
    level: Level,
    /// A statement begins here.
    begins: bool,
    wants_target: bool,
    /// The last token was a target's name or the dot in it.
    is_qualified: bool,
}

impl Writer<'_> {
    fn token(&mut self, token: Token) {
        let text = token.span.of(self.sql);
        let was_target = std::mem::take(&mut self.is_qualified);
        match (token.kind, text) {
            (TokenKind::Semicolon, _) => {
                self.levels.clear();
                self.level = Level::default();
                self.begins = true;
            }
            (_, b"(") => {
                self.levels.push(std::mem::take(&mut self.level));
                self.wants_target = false;
            }
            (_, b")") => self.level = self.levels.pop().unwrap_or_default(),
            (_, b",") => self.wants_target = self.level.is_list,
            (_, b".") if was_target => {
                self.summary.push(b'.');
                self.is_qualified = true;
            }
            (TokenKind::Word | TokenKind::QuotedName, _) if was_target && self.ends_in_dot() => {
                self.summary.extend_from_slice(text);
            }
            (TokenKind::Word, _) => self.word(text),
            (TokenKind::QuotedName, _) if self.wants_target => self.target(text),
            _ => self.wants_target = false,
        }
    }

    fn ends_in_dot(&self) -> bool {
        self.summary.last() == Some(&b'.')
    }

    fn word(&mut self, text: &[u8]) {
        let is = |names: &[&str]| {
            let same = |name: &&str| name.as_bytes().eq_ignore_ascii_case(text);
            names.iter().any(same)
        };
        if std::mem::take(&mut self.begins) {
            self.put(text);
            self.level.is_query = true;
            self.wants_target = is(&["UPDATE", "CALL", "TABLE"]);
            self.level.is_list = is(&["UPDATE"]);
        } else if is(&["SELECT"]) {
            self.put(text);
            self.level = Level {
                is_query: true,
                is_list: false,
            };
        } else if is(&["FROM"]) {
            self.wants_target = self.level.is_query;
            self.level.is_list = self.level.is_query;
        } else if is(&["JOIN", "STRAIGHT_JOIN", "INTO", "TABLE"]) {
            self.wants_target = true;
        } else if is(&[
            "WHERE", "SET", "GROUP", "ORDER", "HAVING", "LIMIT", "VALUES",
        ]) {
            self.level.is_list = false;
        } else if self.wants_target && !is(&["IF", "NOT", "EXISTS", "IGNORE", "LOW_PRIORITY"]) {
            self.target(text);
        }
    }

    fn target(&mut self, text: &[u8]) {
        self.wants_target = false;
        self.is_qualified = self.put(text);
    }

    fn put(&mut self, text: &[u8]) -> bool {
        let has_room = self.summary.len() + text.len() < LENGTH_MAX;
        if has_room {
            if !self.summary.is_empty() {
                self.summary.push(b' ');
            }
            self.summary.extend_from_slice(text);
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_lists_operations_and_their_targets() {
        let long = format!("SELECT 1 FROM {}", vec!["a_table"; 100].join(", "));
        for (sql, expected) in [
            ("", ""),
            ("SELECT ?", "SELECT"),
            (
                "SELECT * FROM wuser_table WHERE username = ?",
                "SELECT wuser_table",
            ),
            (
                "INSERT INTO shipping_details (order_id, address) SELECT order_id, address FROM orders",
                "INSERT shipping_details SELECT orders",
            ),
            (
                "select * from songs s, artists where a = b",
                "select songs artists",
            ),
            (
                "SELECT d FROM (SELECT * FROM orders o JOIN customers c ON o.c = c.id) t",
                "SELECT SELECT orders customers",
            ),
            (
                "SELECT * FROM `song list`, shop . artists",
                "SELECT `song list` shop.artists",
            ),
            (
                "SELECT EXTRACT(YEAR FROM d), b FROM t ORDER BY a, b",
                "SELECT t",
            ),
            (
                "UPDATE LOW_PRIORITY a, b SET a.x = ?, b.y = ?",
                "UPDATE a b",
            ),
            (
                "DELETE FROM t WHERE id IN (SELECT id FROM u)",
                "DELETE t SELECT u",
            ),
            ("CREATE TABLE IF NOT EXISTS t (a INT, b INT)", "CREATE t"),
            ("SET a = ?; COMMIT", "SET COMMIT"),
            ("CALL shop.p(?, ?)", "CALL shop.p"),
            ("SELECT a FROM t FOR UPDATE", "SELECT t"),
        ] {
            let summary = summarize(sql.as_bytes(), &LexOptions::default());
            assert_eq!(String::from_utf8_lossy(&summary), expected, "{sql}");
        }
        let summary = summarize(long.as_bytes(), &LexOptions::default());
        assert!((200..=LENGTH_MAX).contains(&summary.len()));
    }
}
