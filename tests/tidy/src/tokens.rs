//! Splits Rust source into words and punctuation, without comments, literals and test code.

#[derive(Clone, Copy)]
pub struct Token<'a> {
    pub text: &'a str,
    pub line: usize,
}

const TEST_ATTRIBUTE: [&str; 7] = ["#", "[", "cfg", "(", "test", ")", "]"];

/// The tokens of a file, without the items that are marked `#[cfg(test)]`.
pub fn production_tokens(text: &str) -> Vec<Token<'_>> {
    let all = tokenize(text);
    let mut kept = Vec::new();
    let mut at = 0;
    while at < all.len() {
        let next = all[at..].iter().map(|token| token.text);
        if next.take(TEST_ATTRIBUTE.len()).eq(TEST_ATTRIBUTE) {
            at += item_length(&all[at..]);
        } else {
            kept.push(all[at]);
            at += 1;
        }
    }
    kept
}

pub fn is_word(text: &str) -> bool {
    text.starts_with(is_word_character)
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// The number of tokens in the item, field or statement at the start, with its attributes.
fn item_length(tokens: &[Token<'_>]) -> usize {
    let mut depth = 0;
    // A comma ends a field, but in an item it may separate generic arguments.
    let mut is_item = false;
    for (at, token) in tokens.iter().enumerate() {
        match (token.text, depth) {
            (")" | "]" | "}", 0) => return at,
            (";", 0) | ("}", 1) => return at + 1,
            (",", 0) if !is_item => return at + 1,
            ("(" | "[" | "{", _) => depth += 1,
            (")" | "]" | "}", _) => depth -= 1,
            ("fn" | "impl" | "struct" | "enum" | "trait", 0) => is_item = true,
            ("type" | "const" | "static" | "let", 0) => is_item = true,
            _ => {}
        }
    }
    tokens.len()
}

fn tokenize(text: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let (mut rest, mut line) = (text, 1);
    while let Some(first) = rest.chars().next() {
        let ignored = comment_length(rest).or_else(|| literal_length(rest));
        let length = match ignored {
            Some(length) => length,
            None if is_word(rest) => rest
                .find(|character: char| !is_word_character(character))
                .unwrap_or(rest.len()),
            None if rest.starts_with("::") => 2,
            None => first.len_utf8(),
        };
        let (text, after) = rest.split_at(length);
        if ignored.is_none() && !first.is_whitespace() {
            tokens.push(Token { text, line });
        }
        line += text.matches('\n').count();
        rest = after;
    }
    tokens
}

/// The length in bytes of the comment at the start, if there is one. Block comments nest.
fn comment_length(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find('\n').unwrap_or(text.len()));
    }
    if !text.starts_with("/*") {
        return None;
    }
    let bytes = text.as_bytes();
    let (mut depth, mut at) = (1, 2);
    while depth > 0 && at < bytes.len() {
        if bytes[at..].starts_with(b"/*") {
            depth += 1;
            at += 2;
        } else if bytes[at..].starts_with(b"*/") {
            depth -= 1;
            at += 2;
        } else {
            at += 1;
        }
    }
    Some(at)
}

/// The length in bytes of the string or character literal at the start, if there is one.
fn literal_length(text: &str) -> Option<usize> {
    let mut characters = text.chars();
    match (characters.next()?, characters.next()?, characters.next()) {
        ('"', _, _) => quoted_length(text, b'"'),
        // Any other apostrophe begins a lifetime or a label.
        ('\'', '\\', _) | ('\'', _, Some('\'')) => quoted_length(text, b'\''),
        ('r', _, _) => Some(1 + raw_length(&text[1..])?),
        ('b' | 'c', 'r', _) => Some(2 + raw_length(&text[2..])?),
        _ => None,
    }
}

fn quoted_length(text: &str, quote: u8) -> Option<usize> {
    let mut at = 1;
    loop {
        match *text.as_bytes().get(at)? {
            b'\\' => at += 2,
            byte if byte == quote => return Some(at + 1),
            _ => at += 1,
        }
    }
}

/// The length of a raw string after its `r`.
fn raw_length(text: &str) -> Option<usize> {
    let body = text.trim_start_matches('#').strip_prefix('"')?;
    let opening = text.len() - body.len();
    let closing = format!("\"{}", "#".repeat(opening - 1));
    Some(opening + body.find(closing.as_str())? + closing.len())
}
