//! JSON with the types of its scalars. MySQL prints a DECIMAL as any number and a DATE as any string, and 8.0 parses
//! long doubles inexactly. So a document is read as its text and a list of types, and written as its text with those
//! scalars replaced by literals.

use std::collections::BTreeMap;

use super::{Inexact, Value, string};

/// The deepest nesting of a JSON document that MySQL can return.
const DEPTH_MAX: usize = 101;
/// Every server parses a double exactly if it has at most this many digits and no exponent.
const EXACT_DIGITS: usize = 15;
/// How MySQL prints the type of a VARBINARY in JSON. It is the only binary type that a literal can have.
const VARBINARY: &str = "type15";

/// A JSON document's text, and the scalars whose type or value would change if a server parsed that text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Document {
    text: Vec<u8>,
    /// For each scalar to replace: its path without the `$`, and its SQL literal.
    replaced: Vec<(Vec<u8>, String)>,
}

/// SQL that reads a JSON column as three lines: the types of array elements, the types of object members, and the text.
pub(super) fn select(column: &str) -> String {
    format!("{}, x'0a', CAST({column} AS BINARY)", scalar_types(column))
}

/// SQL for a hash of a JSON column's text and types, so that a date and a string with the same text differ.
pub fn json_hash(column: &str) -> String {
    let types = scalar_types(column);
    format!("SHA2(CONCAT(SHA2({column}, 224), {types}), 224)")
}

/// Each type is keyed by its scalar's ordinal number. The document itself counts as the first element.
fn scalar_types(column: &str) -> String {
    let types = |path: &str| {
        format!(
            "IFNULL((SELECT CAST(JSON_OBJECTAGG(vt_n, JSON_TYPE(vt_v)) AS BINARY) \
             FROM JSON_TABLE(JSON_ARRAY({column}), _ascii'{path}' COLUMNS (vt_n FOR ORDINALITY, vt_v JSON PATH _ascii'$')) AS vt_scalars \
             WHERE JSON_TYPE(vt_v) NOT IN ('OBJECT', 'ARRAY', 'STRING', 'INTEGER', 'DOUBLE', 'BOOLEAN', 'NULL')), x'7b7d')"
        )
    };
    format!("{}, x'0a', {}", types("$**[*]"), types("$**.*"))
}

impl Document {
    /// Parses a field that the expression from [`select`] returned.
    pub(super) fn read(field: &[u8]) -> Result<Self, Inexact> {
        let mut lines = field.splitn(3, |it| *it == b'\n');
        let mut types = || {
            let line = lines.next().unwrap_or_default();
            let by_number = serde_json::from_slice(line).map_err(|_| Inexact::Unreadable)?;
            Ok(Types { by_number, seen: 0 })
        };
        let mut walk = Walk {
            elements: types()?,
            members: types()?,
            path: Vec::new(),
            replaced: Vec::new(),
        };
        let text = lines.next().ok_or(Inexact::Unreadable)?;
        let root = Parser { text, at: 0 }.node(0);
        let root = root.ok_or(Inexact::Unreadable)?;
        let kind = walk.elements.next();
        walk.scalar(&root, kind)?;
        walk.below(&root)?;
        if !(walk.elements.by_number.is_empty() && walk.members.by_number.is_empty()) {
            return Err(Inexact::Unreadable);
        }
        Ok(Document {
            text: text.to_vec(),
            replaced: walk.replaced,
        })
    }

    pub fn text(&self) -> &[u8] {
        &self.text
    }

    /// Appends JSON text in which nothing is to be replaced.
    pub fn push(&mut self, text: &[u8]) {
        self.text.extend_from_slice(text);
    }

    /// Appends a document, which then lies at `path`, as in `[3][0]`.
    pub fn append(&mut self, path: &str, inner: &Document) {
        self.push(&inner.text);
        let moved = inner.replaced.iter();
        let moved = moved.map(|(own, literal)| ([path.as_bytes(), own].concat(), literal.clone()));
        self.replaced.extend(moved);
    }

    pub fn literal(&self) -> String {
        self.around(&string("utf8mb4", &self.text))
    }

    /// SQL that builds the document from `text`, an expression for its JSON text.
    pub(super) fn around(&self, text: &str) -> String {
        let parsed = format!("CAST({text} AS JSON)");
        if self.replaced.is_empty() {
            return parsed;
        }
        let pair = |(path, literal): &(Vec<u8>, String)| {
            let path = string("utf8mb4", &[b"$", &path[..]].concat());
            format!(", {path}, {literal}")
        };
        let pairs: String = self.replaced.iter().map(pair).collect();
        format!("JSON_REPLACE({parsed}{pairs})")
    }
}

enum Node<'a> {
    /// A scalar, as the server printed it.
    Scalar(&'a [u8]),
    Array(Vec<Node<'a>>),
    /// An object. Its keys keep their quotes and escapes, so that they can be used in a path unchanged.
    Object(Vec<(&'a [u8], Node<'a>)>),
}

/// Parses JSON as MySQL prints it. `serde_json` would keep neither the digits of numbers nor the order of keys.
struct Parser<'a> {
    text: &'a [u8],
    at: usize,
}

impl<'a> Parser<'a> {
    /// The next byte that is no separator.
    fn peek(&mut self) -> Option<u8> {
        while b" ,:".contains(self.text.get(self.at)?) {
            self.at += 1;
        }
        self.text.get(self.at).copied()
    }

    fn node(&mut self, depth: usize) -> Option<Node<'a>> {
        let first = self.peek().filter(|_| depth <= DEPTH_MAX)?;
        if !matches!(first, b'[' | b'{') {
            return self.scalar().map(Node::Scalar);
        }
        self.at += 1;
        let (mut elements, mut members) = (Vec::new(), Vec::new());
        while !matches!(self.peek()?, b']' | b'}') {
            match first {
                b'[' => elements.push(self.node(depth + 1)?),
                _ => members.push((self.scalar()?, self.node(depth + 1)?)),
            }
        }
        self.at += 1;
        Some(match first {
            b'[' => Node::Array(elements),
            _ => Node::Object(members),
        })
    }

    fn scalar(&mut self) -> Option<&'a [u8]> {
        let rest = &self.text[self.at..];
        let mut length = 1;
        if rest.first()? == &b'"' {
            while *rest.get(length)? != b'"' {
                length += 1 + usize::from(rest[length] == b'\\');
            }
            length += 1;
        } else {
            let end = rest.iter().position(|it| b" ,]}".contains(it));
            length = end.unwrap_or(rest.len()).max(1);
        }
        self.at += length;
        Some(&rest[..length])
    }
}

struct Types {
    by_number: BTreeMap<usize, String>,
    seen: usize,
}

impl Types {
    fn next(&mut self) -> Option<String> {
        self.seen += 1;
        self.by_number.remove(&self.seen)
    }
}

/// Visits a JSON document in the order of MySQL's `**` path: all children of a node, then the descendants of each.
struct Walk {
    elements: Types,
    members: Types,
    path: Vec<u8>,
    replaced: Vec<(Vec<u8>, String)>,
}

impl Walk {
    fn below(&mut self, node: &Node<'_>) -> Result<(), Inexact> {
        let children: Vec<(Vec<u8>, &Node<'_>)> = match node {
            Node::Scalar(_) => return Ok(()),
            Node::Array(all) => {
                let step = |(index, it)| (format!("[{index}]").into_bytes(), it);
                all.iter().enumerate().map(step).collect()
            }
            Node::Object(all) => {
                let members = all.iter();
                members.map(|it| ([b".", it.0].concat(), &it.1)).collect()
            }
        };
        let length = self.path.len();
        for (step, child) in &children {
            let kind = match node {
                Node::Array(_) => self.elements.next(),
                _ => self.members.next(),
            };
            self.path.extend(step);
            self.scalar(child, kind)?;
            self.path.truncate(length);
        }
        for (step, child) in &children {
            self.path.extend(step);
            self.below(child)?;
            self.path.truncate(length);
        }
        Ok(())
    }

    fn scalar(&mut self, node: &Node<'_>, kind: Option<String>) -> Result<(), Inexact> {
        let literal = match (node, kind) {
            (Node::Scalar(text), kind) => replacement(text, kind.as_deref())?,
            (_, None) => None,
            (_, Some(_)) => return Err(Inexact::Unreadable),
        };
        self.replaced
            .extend(literal.map(|it| (self.path.clone(), it)));
        Ok(())
    }
}

/// The SQL literal for a JSON scalar of this `JSON_TYPE`. `None` if parsing its text gives the same value and type.
fn replacement(text: &[u8], kind: Option<&str>) -> Result<Option<String>, Inexact> {
    if kind.is_none() && !matches!(text, [b'-' | b'0'..=b'9', ..]) {
        return Ok(None);
    }
    let text = std::str::from_utf8(text).map_err(|_| Inexact::Unreadable)?;
    let text = text.trim_matches('"');
    if let Some(opaque) = text.strip_prefix("base64:") {
        return match opaque.split_once(':') {
            Some((VARBINARY, encoded)) => Ok(Some(Value::Bytes(&base64(encoded)?).literal())),
            Some((other, _)) => Err(Inexact::OpaqueJson(other.replace("type", ""))),
            None => Err(Inexact::Unreadable),
        };
    }
    if !text.bytes().all(|it| b"0123456789-.:e ".contains(&it)) {
        return Err(Inexact::Unreadable);
    }
    let digits = text.bytes().filter(u8::is_ascii_digit).count();
    // MySQL's JSON parser makes an integer unsigned if it needs more than 32 bits.
    let is_parsed_unsigned = text.parse().is_ok_and(|it: u64| it > u32::MAX.into());
    Ok(match kind {
        None if text.contains('e') || text.contains('.') && digits > EXACT_DIGITS => {
            Some(Value::Double(text).literal())
        }
        None => is_parsed_unsigned.then(|| format!("CAST({text} AS SIGNED)")),
        Some("UNSIGNED INTEGER") => {
            (!is_parsed_unsigned).then(|| format!("CAST({text} AS UNSIGNED)"))
        }
        Some("DECIMAL") if text.contains('.') => Some(text.to_owned()),
        Some("DECIMAL") => Some(format!("CAST({text} AS DECIMAL({digits}))")),
        Some("DATE") => Some(format!("DATE'{text}'")),
        Some("TIME") => Some(time(text).ok_or(Inexact::Unreadable)?),
        Some("DATETIME") => Some(format!("TIMESTAMP'{text}'")),
        Some(_) => return Err(Inexact::Unreadable),
    })
}

/// SQL for a TIME inside JSON. From 32 hours on MySQL 8 stores a wrong value: `TIME'40:00:00'` becomes 32 hours. The
/// SQL tests the receiving server for that bug, and if so sends the larger time that is stored as the wanted one.
fn time(text: &str) -> Option<String> {
    const STORED_HOURS_MAX: u32 = 630;
    let sign = if text.starts_with('-') { "-" } else { "" };
    let (hours, rest) = text[sign.len()..].split_once(':')?;
    let hours: u32 = hours.parse().ok()?;
    let for_mysql_8 = match hours {
        0..32 => return Some(format!("TIME'{text}'")),
        32..=STORED_HOURS_MAX => format!("TIME'{sign}{}:{rest}'", hours / 24 * 32 + hours % 24),
        // MySQL 8 cannot store a TIME this large in JSON, so make the statement fail with invalid JSON.
        _ => "CAST(JSON_TYPE(CONCAT('x')) AS TIME)".to_owned(),
    };
    Some(format!(
        "IF(LOCATE(3, CAST(TIME'32:00:00' AS JSON)), TIME'{text}', {for_mysql_8})"
    ))
}

/// Decodes MySQL's base64, which has a line break after every 76 characters.
fn base64(text: &str) -> Result<Vec<u8>, Inexact> {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let (mut bytes, mut bits, mut count) = (Vec::new(), 0_usize, 0);
    for digit in text.replace("\\n", "").trim_end_matches('=').bytes() {
        let value = DIGITS.iter().position(|it| *it == digit);
        bits = (bits << 6 | value.ok_or(Inexact::Unreadable)?) & 0xFFFF;
        count += 6;
        if count >= 8 {
            count -= 8;
            bytes.push((bits >> count) as u8);
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replaced(elements: &str, members: &str, text: &str) -> Result<String, Inexact> {
        let document = Document::read(format!("{elements}\n{members}\n{text}").as_bytes())?;
        assert_eq!(document.text(), text.as_bytes());
        let shown = document.replaced.iter();
        let shown = shown.map(|(path, it)| format!("${} = {it}", String::from_utf8_lossy(path)));
        Ok(shown.collect::<Vec<_>>().join("; "))
    }

    #[test]
    fn scalars_are_numbered_in_the_order_that_mysql_visits_them() {
        let found = replaced(
            r#"{"2": "DECIMAL", "5": "TIME"}"#,
            r#"{"2": "BLOB", "3": "DECIMAL", "4": "UNSIGNED INTEGER", "5": "DATE"}"#,
            r#"{"a": [1.50, {"y": 5, "z\", ": "2020-01-01"}, ["01:02:03.000000"]], "b": "base64:type15:AP\n8=", "c": 5}"#,
        );
        assert_eq!(
            found.unwrap(),
            r#"$."b" = _binary x'00ff'; $."c" = CAST(5 AS DECIMAL(1)); $."a"[0] = 1.50; $."a"[1]."y" = CAST(5 AS UNSIGNED); $."a"[1]."z\", " = DATE'2020-01-01'; $."a"[2][0] = TIME'01:02:03.000000'"#
        );
    }

    #[test]
    fn only_scalars_that_parsing_would_change_are_replaced() {
        let plain = r#"[19.9, -5000000000, "2020-01-01", "base64:type252:AA==", true, null, {}]"#;
        assert_eq!(replaced("{}", "{}", plain).unwrap(), "");
        assert_eq!(
            replaced("{}", "{}", "[0.9999999999999999, 1e20, 5000000000]").unwrap(),
            "$[0] = 0.9999999999999999e0; $[1] = 1e20; $[2] = CAST(5000000000 AS SIGNED)"
        );
        let root = replaced(r#"{"1": "DECIMAL"}"#, "{}", "19.90");
        assert_eq!(root.unwrap(), "$ = 19.90");
    }

    #[test]
    fn times_of_32_hours_or_more_are_adjusted_for_mysql_8() {
        assert_eq!(time("-31:59:59.5").unwrap(), "TIME'-31:59:59.5'");
        for (stored, sent) in [
            ("32:00:00", "TIME'40:00:00')"),
            ("-630:59:59", "TIME'-838:59:59')"),
            ("631:00:00", "AS TIME))"),
        ] {
            let literal = time(stored).unwrap();
            assert!(literal.contains(&format!("TIME'{stored}', ")), "{literal}");
            assert!(literal.ends_with(sent), "{literal}");
        }
    }

    #[test]
    fn opaque_scalars_and_malformed_documents_are_errors() {
        let blob = replaced(r#"{"1": "BLOB"}"#, "{}", r#""base64:type252:AA==""#);
        assert_eq!(blob, Err(Inexact::OpaqueJson("252".to_owned())));
        for (elements, text) in [
            (r#"{"2": "DATE"}"#, "1"),
            (r#"{"1": "DATE"}"#, r#""1' OR '1""#),
            (r#"{"1": "DATE"}"#, "[]"),
            ("{}", "[1"),
            ("{}", ""),
        ] {
            assert_eq!(replaced(elements, "{}", text), Err(Inexact::Unreadable));
        }
    }
}
