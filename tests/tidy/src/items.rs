//! Finds the types that a Rust file defines, and the methods that it gives to types.

use super::tokens::{Token, is_word};

/// The types that a file defines, and its `impl` blocks.
#[derive(Default)]
pub struct Items {
    pub types: Vec<String>,
    /// Each block's type, and its number of functions.
    pub blocks: Vec<(String, usize)>,
}

pub fn items(tokens: &[Token<'_>]) -> Items {
    let words: Vec<&str> = tokens.iter().map(|token| token.text).collect();
    let mut found = Items::default();
    for (at, &word) in words.iter().enumerate() {
        // `impl` begins a block only at the start of an item; elsewhere it is an argument or return type.
        let begins_item = at == 0 || matches!(words[at - 1], "}" | ";" | "]" | "{");
        match (word, words.get(at + 1)) {
            ("struct" | "enum", Some(&name)) => found.types.push(name.to_owned()),
            ("impl", _) if begins_item => found.blocks.extend(block(&words[at + 1..])),
            _ => {}
        }
    }
    found
}

/// Parses an `impl` block, and returns the name of its type and its number of functions.
fn block(words: &[&str]) -> Option<(String, usize)> {
    let body = words.iter().position(|&word| word == "{")?;
    let (mut name, mut angles) = (None, 0);
    for (at, &word) in words[..body].iter().enumerate() {
        match word {
            "<" => angles += 1,
            ">" if words[at - 1] != "-" => angles -= 1,
            "where" => break,
            _ if angles == 0 && is_word(word) => name = Some(word),
            _ => {}
        }
    }
    let (mut functions, mut depth) = (0, 0);
    for &word in &words[body..] {
        match word {
            "{" | "(" => depth += 1,
            "}" if depth == 1 => break,
            "}" | ")" => depth -= 1,
            "fn" if depth == 1 => functions += 1,
            _ => {}
        }
    }
    Some((name?.to_owned(), functions))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::production_tokens;

    #[test]
    fn an_impl_block_is_attributed_to_its_type_and_not_to_its_generics_or_trait() {
        for text in [
            "impl<'a, F: Fn() -> A> Big<'a, F> where F: B { fn f(g: fn()) { fn inner() {} } }",
            "impl From<A> for a::Big { fn from(a: impl B) -> impl C { } }",
        ] {
            let blocks = items(&production_tokens(text)).blocks;
            assert_eq!(blocks, [("Big".to_owned(), 1)], "{text}");
        }
    }
}
