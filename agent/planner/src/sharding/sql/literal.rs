//! Converts a literal to the value that its column stores, because only that value determines the
//! shard. `'01'`, `1.0` and `1` are one value in an integer column and three in a text column, and
//! a number compares equal to many strings.

use std::borrow::Cow;

use vt_sql::{
    ClientCharset, LexOptions, Lexer, TokenKind, digits_value, string_value,
    syntax::{Literal, Modes, NodeId, NodeKind, Operator, Prefix, Tree, parse},
};
use vt_vschema::vindex::Value;

use crate::sharding::catalog::column::ColumnKind;
use crate::sharding::context::Statement;

/// The value of a literal, converted to a column's type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Key<'a> {
    Null,
    Integer(i128),
    Text(Cow<'a, [u8]>),
    /// No row can have this value.
    Nowhere,
    /// The literal may match several stored values, or its value is unknown.
    Anywhere,
}

impl Key<'_> {
    /// The value as input for a vindex. `None` if a vindex cannot route by it.
    pub fn value(&self) -> Option<Value<'_>> {
        match self {
            Key::Null => Some(Value::Null),
            Key::Integer(number) => match i64::try_from(*number) {
                Ok(number) => Some(Value::Signed(number)),
                Err(_) => u64::try_from(*number).ok().map(Value::Unsigned),
            },
            Key::Text(text) => Some(Value::Bytes(text)),
            Key::Nowhere | Key::Anywhere => None,
        }
    }
}

/// Reads the literals of a parsed statement.
#[derive(Clone, Copy)]
pub struct Literals<'a> {
    sql: &'a [u8],
    options: &'a LexOptions,
    tree: &'a Tree,
}

impl<'a> Statement<'a> {
    pub fn literals(&self) -> Literals<'a> {
        Literals {
            sql: self.sql,
            options: self.options,
            tree: self.tree,
        }
    }
}

impl<'a> Literals<'a> {
    /// Converts a literal, which may have a sign, to the value that it matches in a column of this kind.
    pub fn read(self, node: NodeId, kind: ColumnKind) -> Key<'a> {
        let Literals { sql, options, tree } = self;
        let node = tree.bare(node);
        let text = tree.span(node).of(sql);
        match (tree.kind(node), kind) {
            (NodeKind::Literal(Literal::Null), _) => Key::Null,
            (
                NodeKind::Prefix(sign @ (Prefix::Minus | Prefix::Plus)),
                ColumnKind::Integer { min, max },
            ) => {
                let inner = tree.children(node).next().map(|it| tree.bare(it));
                let number =
                    inner.filter(|it| tree.kind(*it) == NodeKind::Literal(Literal::Number));
                match number.map(|it| exact(tree.span(it).of(sql))) {
                    Some(Number::Whole(number)) if sign == Prefix::Minus => {
                        within(-number, min, max)
                    }
                    Some(Number::Whole(number)) => within(number, min, max),
                    Some(Number::Broken) => Key::Nowhere,
                    _ => Key::Anywhere,
                }
            }
            (NodeKind::Operator(_), ColumnKind::Integer { min, max }) => self
                .computed(node)
                .map_or(Key::Anywhere, |it| within(it.into(), min, max)),
            (NodeKind::Literal(literal), ColumnKind::Integer { min, max }) => {
                number(literal, text, options, min, max)
            }
            (NodeKind::Literal(literal), _) if kind.is_string() => {
                characters(literal, text, options, kind)
            }
            _ => Key::Anywhere,
        }
    }

    /// Evaluates integer `+`, `-` and `*`. `None` where MySQL might report an error, such as an overflow.
    fn computed(self, node: NodeId) -> Option<i64> {
        let node = self.tree.bare(node);
        let apply = match self.tree.kind(node) {
            NodeKind::Literal(Literal::Number) => {
                let text = self.tree.span(node).of(self.sql);
                return std::str::from_utf8(text).ok()?.parse().ok();
            }
            NodeKind::Operator(Operator::Add) => i64::checked_add,
            NodeKind::Operator(Operator::Subtract) => i64::checked_sub,
            NodeKind::Operator(Operator::Multiply) => i64::checked_mul,
            _ => return None,
        };
        let mut parts = self.tree.children(node).map(|it| self.computed(it));
        let first = parts.next()??;
        parts.try_fold(first, |so_far, it| apply(so_far, it?))
    }

    /// Converts a literal as INSERT would. In a text column, 1 is stored as '1', though it compares equal to '01' too.
    pub fn stored(self, node: NodeId, kind: ColumnKind) -> Key<'a> {
        let text = self.tree.span(self.tree.bare(node)).of(self.sql);
        let mut key = match (kind, self.read(node, kind)) {
            (ColumnKind::Integer { min, max }, key @ (Key::Nowhere | Key::Anywhere)) => {
                let quoted = || leading_number(&string_of(text, self.options)?).filter(|it| it.1);
                let number = rounded(text).or_else(|| Some(quoted()?.0));
                number.map_or(key, |it| within(it, min, max))
            }
            _ if kind.is_string() && is_stored_as_written(text) => Key::Text(text.into()),
            _ if kind.is_string() && text.eq_ignore_ascii_case(b"TRUE") => Key::Text(b"1".into()),
            _ if kind.is_string() && text.eq_ignore_ascii_case(b"FALSE") => Key::Text(b"0".into()),
            (_, key) => key,
        };
        if let (Key::Text(text), ColumnKind::FixedBinary(length)) = (&mut key, kind)
            && text.len() < length
        {
            text.to_mut().resize(length, 0);
        }
        key
    }
}

/// MySQL might store a number with this many digits or more as a different string.
const DIGITS_MAX: usize = 19;

/// Whether the text is a number that MySQL prints in the same way: without needless zeros before it, and not -0.
fn is_stored_as_written(text: &[u8]) -> bool {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let is_digits = |it: &[u8]| !it.is_empty() && it.iter().all(u8::is_ascii_digit);
    matches!(digits, [b'0'] | [b'0', b'.', ..] | [b'1'..=b'9', ..])
        && digits.len() < DIGITS_MAX
        && digits.splitn(2, |it| *it == b'.').all(is_digits)
        && (digits == text || digits.iter().any(|it| matches!(it, b'1'..=b'9')))
}

/// The integer that a column stores for a short number. A decimal's half is rounded away from zero, a DOUBLE's to even.
fn rounded(text: &[u8]) -> Option<i128> {
    let is_short = text.len() < f64::DIGITS as usize;
    let is_number = text.iter().all(|it| b"0123456789.+-eE".contains(it));
    let text = str::from_utf8(text)
        .ok()
        .filter(|_| is_short && is_number)?;
    let number = text.parse::<f64>().ok().filter(|it| it.abs() < 2e15)?;
    Some(if text.contains(['e', 'E']) {
        number.round_ties_even()
    } else {
        number.round()
    } as i128)
}

/// The value of the text, if it is one string.
fn string_of<'a>(text: &'a [u8], options: &LexOptions) -> Option<Cow<'a, [u8]>> {
    let token = Lexer::new(text, options).next()?;
    match token.kind {
        TokenKind::Text if token.span.end == text.len() => Some(string_value(text, options)),
        // The router's own literals have an introducer.
        _ if text.starts_with(b"_utf8mb4") => Some(joined(text, options)?.0.into()),
        _ => None,
    }
}

/// The number with which a string begins, rounded as an integer column does, and whether that is the whole string.
/// `None` if it has an exponent or is very long, or if MySQL may skip what comes before it.
fn leading_number(text: &[u8]) -> Option<(i128, bool)> {
    let text = str::from_utf8(text).ok()?.trim_matches(' ');
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let digits = |it: &str| it.len() - it.trim_start_matches(|it: char| it.is_ascii_digit()).len();
    let (whole, rest) = unsigned.split_at(digits(unsigned));
    let behind_point = rest.strip_prefix('.').unwrap_or(rest);
    let (fraction, rest) = behind_point.split_at(digits(behind_point));
    if whole.len() + fraction.len() > DIGITS_MAX - 1 && !fraction.is_empty()
        || rest.starts_with(|it: char| "eE".contains(it) || it.is_control())
    {
        return None;
    }
    let size = format!("0{whole}").parse::<i128>().ok()? + i128::from(fraction >= "5");
    let is_whole = rest.is_empty() && !whole.is_empty();
    Some((if text.starts_with('-') { -size } else { size }, is_whole))
}

/// What an integer column stores, with IGNORE or outside strict mode, for a literal that it cannot hold.
pub fn adjusted(literal: &[u8], options: &LexOptions, kind: ColumnKind) -> Option<i128> {
    let ColumnKind::Integer { min, max } = kind else {
        return None;
    };
    let number = match string_of(literal, options) {
        Some(text) => leading_number(&text)?.0,
        None => {
            rounded(literal).or_else(|| leading_number(literal).filter(|it| it.1).map(|it| it.0))?
        }
    };
    Some(number.clamp(min, max))
}

/// Like `Literals::stored`, for SQL text that consists of one literal.
pub fn stored_literal(literal: &[u8], options: &LexOptions, kind: ColumnKind) -> Key<'static> {
    let sql = [b"SELECT ", literal].concat();
    let Ok(tree) = parse(&sql, options, Modes::default()) else {
        return Key::Anywhere;
    };
    let mut nodes = tree.descendants(tree.root());
    let list = nodes.find(|it| tree.kind(*it) == NodeKind::SelectList);
    let Some(item) = list.and_then(|it| tree.children(it).next()) else {
        return Key::Anywhere;
    };
    let literals = Literals {
        sql: &sql,
        options,
        tree: &tree,
    };
    match literals.stored(item, kind) {
        Key::Null => Key::Null,
        Key::Integer(number) => Key::Integer(number),
        Key::Text(text) => Key::Text(text.into_owned().into()),
        Key::Nowhere => Key::Nowhere,
        Key::Anywhere => Key::Anywhere,
    }
}

fn number<'a>(
    literal: Literal,
    text: &[u8],
    options: &LexOptions,
    min: i128,
    max: i128,
) -> Key<'a> {
    let number = match literal {
        Literal::Number => exact(text),
        Literal::Hex | Literal::Bit => match digits_value(text).filter(|it| it.len() < 8) {
            Some(bytes) => {
                Number::Whole(bytes.iter().fold(0, |all, it| all << 8 | i128::from(*it)))
            }
            None => Number::None,
        },
        Literal::True => Number::Whole(1),
        Literal::False => Number::Whole(0),
        // Whitespace around the number is ignored; MySQL would truncate any other trailing text.
        Literal::Text | Literal::JoinedText => match bytes(literal, text, options) {
            // MySQL converts a string that starts with a letter to 0.
            Some((value, _))
                if literal == Literal::Text
                    && value.first().is_some_and(u8::is_ascii_alphabetic) =>
            {
                Number::Whole(0)
            }
            Some((value, _)) => match exact(value.trim_ascii()) {
                Number::Broken => Number::None,
                number => number,
            },
            None => Number::None,
        },
        _ => Number::None,
    };
    match number {
        Number::Whole(number) => within(number, min, max),
        Number::Broken => Key::Nowhere,
        Number::None => Key::Anywhere,
    }
}

fn characters<'a>(
    literal: Literal,
    text: &'a [u8],
    options: &LexOptions,
    kind: ColumnKind,
) -> Key<'a> {
    let Some((value, is_utf8)) = bytes(literal, text, options) else {
        return Key::Anywhere;
    };
    if let ColumnKind::Binary | ColumnKind::FixedBinary(_) = kind {
        return Key::Text(value);
    }
    // Only ASCII and valid UTF-8 have the same bytes in every character set that a sharding column may use.
    let is_plain = value.is_ascii() || (is_utf8 && std::str::from_utf8(&value).is_ok());
    match (is_plain, kind) {
        (false, _) => Key::Anywhere,
        (true, ColumnKind::FixedText) => {
            let length = value.iter().rposition(|byte| *byte != b' ');
            Key::Text(value[..length.map_or(0, |last| last + 1)].to_vec().into())
        }
        (true, _) => Key::Text(value),
    }
}

/// The bytes of a string literal, and whether they are UTF-8.
fn bytes<'a>(
    literal: Literal,
    text: &'a [u8],
    options: &LexOptions,
) -> Option<(Cow<'a, [u8]>, bool)> {
    match literal {
        Literal::Text => {
            let is_utf8 = options.charset == ClientCharset::AsciiSafe;
            Some((string_value(text, options), is_utf8))
        }
        Literal::Hex | Literal::Bit => Some((digits_value(text)?.into(), false)),
        Literal::JoinedText => {
            joined(text, options).map(|(value, is_utf8)| (value.into(), is_utf8))
        }
        _ => None,
    }
}

/// Decodes adjacent strings (`'a' 'b'`) and those with an introducer (`_binary'a'`, `_utf8mb4 x'61'`).
fn joined(text: &[u8], options: &LexOptions) -> Option<(Vec<u8>, bool)> {
    let mut value = Vec::new();
    let mut is_utf8 = options.charset == ClientCharset::AsciiSafe;
    for token in Lexer::new(text, options).filter(|it| !it.kind.is_trivia()) {
        let part = token.span.of(text);
        match token.kind {
            TokenKind::Text => value.extend(&*string_value(part, options)),
            TokenKind::Hex | TokenKind::Bit => value.extend(digits_value(part)?),
            _ => match &part.to_ascii_lowercase()[..] {
                b"_utf8mb4" | b"_utf8mb3" | b"_utf8" => is_utf8 = true,
                b"_binary" | b"_latin1" | b"_ascii" => is_utf8 = false,
                _ => return None,
            },
        }
    }
    Some((value, is_utf8))
}

fn within(number: i128, min: i128, max: i128) -> Key<'static> {
    if (min..=max).contains(&number) {
        Key::Integer(number)
    } else {
        Key::Nowhere
    }
}

enum Number {
    Whole(i128),
    /// A number with a fraction.
    Broken,
    None,
}

/// Parses a decimal number exactly. Exponents are not supported, since sharding keys do not need them.
fn exact(text: &[u8]) -> Number {
    let (negative, text) = match text {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        _ => (false, text),
    };
    let mut parts = text.splitn(2, |byte| *byte == b'.');
    let (whole, fraction) = (parts.next().unwrap_or_default(), parts.next());
    let is_digits = |part: &[u8]| part.iter().all(u8::is_ascii_digit);
    let fraction = fraction.unwrap_or_default();
    if whole.len() + fraction.len() == 0 || !is_digits(whole) || !is_digits(fraction) {
        return Number::None;
    }
    if fraction.iter().any(|digit| *digit != b'0') {
        return Number::Broken;
    }
    let number = whole.iter().try_fold(0_i128, |number, digit| {
        number
            .checked_mul(10)?
            .checked_add(i128::from(digit - b'0'))
    });
    match number {
        Some(number) => Number::Whole(if negative { -number } else { number }),
        None => Number::None,
    }
}

/// Whether the node is a literal, possibly with a sign, and so has the same value on every evaluation.
pub fn is_literal(statement: &Statement<'_>, node: NodeId) -> bool {
    let tree = statement.tree;
    let node = tree.bare(node);
    match tree.kind(node) {
        NodeKind::Literal(_) => true,
        NodeKind::Prefix(vt_sql::syntax::Prefix::Minus | vt_sql::syntax::Prefix::Plus) => tree
            .children(node)
            .all(|it| matches!(tree.kind(tree.bare(it)), NodeKind::Literal(_))),
        _ => false,
    }
}
