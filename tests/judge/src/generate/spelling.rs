//! Varies the letter case of table names and aliases, for a server with `lower_case_table_names`.

use vt_sql::{LexOptions, Lexer};

use super::dice::Dice;
use super::tables::is_table;

pub fn with_any_case(sql: &str, dice: &mut Dice) -> String {
    let mut text = sql.to_owned();
    for token in Lexer::new(sql.as_bytes(), &LexOptions::default()) {
        let range = token.span.start..token.span.end;
        let word = &sql[range.clone()];
        if (is_table(word) || is_alias(word)) && dice.chance(30) {
            text[range].make_ascii_uppercase();
        }
    }
    text
}

/// The generator calls its tables a to d, x, y, and a or w with a number.
fn is_alias(word: &str) -> bool {
    matches!(
        word.as_bytes(),
        [b'a'..=b'd' | b'x' | b'y'] | [b'a' | b'w', b'0'..=b'9', ..]
    )
}
