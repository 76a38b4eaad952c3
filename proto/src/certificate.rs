//! The client certificate that a user must present in addition to the password (any, or one with a given subject), and
//! the syntax of subjects. This module neither parses nor verifies certificates.

use std::{fmt, str::CharIndices, str::FromStr};

use crate::ids::NameError;

/// The maximum length of a stored subject. Real ones are far shorter, and a Raft log entry must stay small.
pub const SUBJECT_BYTES_MAX: usize = 1_024;

/// The client certificate that a user must present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Certificate {
    /// Any certificate signed by the routers' client CA, whatever its subject.
    Any,
    /// A certificate signed by the routers' client CA, with exactly this subject.
    Of(Subject),
}

/// Prints `any` or the subject. A subject always contains `=`, so the two cannot be confused.
impl fmt::Display for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.pad("any"),
            Self::Of(subject) => subject.fmt(f),
        }
    }
}

impl FromStr for Certificate {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        match text {
            "any" => Ok(Self::Any),
            subject => Ok(Self::Of(subject.parse()?)),
        }
    }
}

/// A certificate's full subject, because several departments under one CA may issue the same common name. It is stored
/// in a canonical RFC 4514 form, so equal subjects are equal strings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject(String);

/// One level (RDN) of a subject: pairs of OID and value, nearly always just one.
pub type Level = Vec<(String, String)>;

impl Subject {
    /// Builds a subject from its levels in certificate order, which starts with the most general one.
    pub fn new(levels: Vec<Level>) -> Self {
        Self::spelled(levels.into_iter().rev())
    }

    fn spelled(levels: impl Iterator<Item = Level>) -> Self {
        let spelled = |level: Level| {
            let mut attributes: Vec<String> = level
                .iter()
                .map(|(oid, value)| format!("{}={}", word(oid), escaped(value)))
                .collect();
            // The attributes of one level are unordered, so sort them for a canonical form.
            attributes.sort();
            attributes.join("+")
        };
        Self(levels.map(spelled).collect::<Vec<_>>().join(","))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl FromStr for Subject {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let subject = read(text).map(|levels| Self::spelled(levels.into_iter()));
        let subject = subject.and_then(|subject| match subject.0.len() {
            ..=SUBJECT_BYTES_MAX => Ok(subject),
            _ => Err("it is longer than 1024 bytes"),
        });
        subject.map_err(|reason| NameError {
            kind: "subject",
            given: text.escape_debug().to_string(),
            reason,
        })
    }
}

/// The short names of OIDs, as `openssl` writes them. Stored subjects are parsed with them, so never remove an entry.
const WORDS: [(&str, &str); 14] = [
    ("CN", "2.5.4.3"),
    ("SN", "2.5.4.4"),
    ("serialNumber", "2.5.4.5"),
    ("C", "2.5.4.6"),
    ("L", "2.5.4.7"),
    ("ST", "2.5.4.8"),
    ("street", "2.5.4.9"),
    ("O", "2.5.4.10"),
    ("OU", "2.5.4.11"),
    ("title", "2.5.4.12"),
    ("GN", "2.5.4.42"),
    ("UID", "0.9.2342.19200300.100.1.1"),
    ("DC", "0.9.2342.19200300.100.1.25"),
    ("emailAddress", "1.2.840.113549.1.9.1"),
];

fn word(oid: &str) -> &str {
    let known = WORDS.iter().find(|(_, known)| *known == oid);
    known.map_or(oid, |(word, _)| word)
}

/// Resolves a short name such as `CN`, or a dotted number, to an OID.
fn oid(name: &str) -> Option<&str> {
    let known = WORDS
        .iter()
        .find(|(word, _)| word.eq_ignore_ascii_case(name));
    let is_oid = name.contains('.')
        && name
            .split('.')
            .all(|number| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()));
    known
        .map(|(_, oid)| *oid)
        .or_else(|| is_oid.then_some(name))
}

const FORM: &str = "write it as in CN=app,O=Shop, the way `openssl x509 -noout -subject -nameopt RFC2253 -in FILE` shows it";
const ESCAPES: &str = "a backslash must be followed by one of , + \" \\ < > ; # =, a space, or two hexadecimal digits";

/// Parses a subject into its levels, in the order of the text.
fn read(text: &str) -> Result<Vec<Level>, &'static str> {
    let (mut levels, mut level, mut rest) = (Vec::new(), Level::new(), text);
    loop {
        let (name, after) = rest.split_once('=').ok_or(FORM)?;
        let oid = oid(name.trim()).ok_or(FORM)?;
        let (value, end, after) = read_value(after.trim_start_matches(' '))?;
        level.push((oid.to_owned(), value));
        if end != Some('+') {
            levels.push(std::mem::take(&mut level));
        }
        if end.is_none() {
            return Ok(levels);
        }
        rest = after;
    }
}

/// Parses the value at the start of `text`. Returns the value, the separator that ends it, and the remaining text.
fn read_value(text: &str) -> Result<(String, Option<char>, &str), &'static str> {
    let (mut value, mut end, mut rest) = (Vec::new(), None, "");
    // Trailing spaces are not part of the value, unless they are escaped.
    let mut length = 0;
    let mut characters = text.char_indices();
    while let Some((index, character)) = characters.next() {
        match character {
            ',' | '+' => {
                (end, rest) = (Some(character), &text[index + 1..]);
                break;
            }
            '#' if index == 0 => return Err("write its values as text, not in hexadecimal"),
            '"' => return Err("write \\, for a comma and \\\" for a quotation mark in a value"),
            ' ' => {
                value.push(b' ');
                continue;
            }
            '\\' => value.push(unescape(&mut characters)?),
            other => value.extend_from_slice(other.encode_utf8(&mut [0; 4]).as_bytes()),
        }
        length = value.len();
    }
    value.truncate(length);
    let value = String::from_utf8(value).map_err(|_| "its escaped bytes are not UTF-8")?;
    Ok((value, end, rest))
}

/// Decodes the escape sequence after a backslash.
fn unescape(characters: &mut CharIndices<'_>) -> Result<u8, &'static str> {
    let mut next = || characters.next().map(|(_, character)| character);
    let first = next().ok_or(ESCAPES)?;
    if ",+\"\\<>;#= ".contains(first) {
        return u8::try_from(first).map_err(|_| ESCAPES);
    }
    let digits = (first.to_digit(16), next().and_then(|it| it.to_digit(16)));
    let (Some(high), Some(low)) = digits else {
        return Err(ESCAPES);
    };
    u8::try_from(high << 4 | low).map_err(|_| ESCAPES)
}

/// Escapes a value. Control characters are escaped too, because subjects are untrusted and appear in logs.
fn escaped(value: &str) -> String {
    let mut out = String::with_capacity(value.len());
    for (index, character) in value.char_indices() {
        let is_edge = index == 0 || index + character.len_utf8() == value.len();
        match character {
            ',' | '+' | '"' | '\\' | '<' | '>' | ';' => out.extend(['\\', character]),
            '#' if index == 0 => out.push_str("\\#"),
            ' ' if is_edge => out.push_str("\\ "),
            control if control.is_control() => {
                for byte in control.encode_utf8(&mut [0; 4]).bytes() {
                    out.push_str(&format!("\\{byte:02X}"));
                }
            }
            other => out.push(other),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn subjects_are_normalized_to_one_spelling() {
        for (given, spelled) in [
            ("any", "any"),
            ("CN=app", "CN=app"),
            ("cn = app , O=Shop", "CN=app,O=Shop"),
            ("2.5.4.3=app,1.2.3=x", "CN=app,1.2.3=x"),
            ("OU=b+CN=a,C=SE", "CN=a+OU=b,C=SE"),
            ("CN=a=b", "CN=a=b"),
            ("CN=,O=Shop", "CN=,O=Shop"),
            (r"O=Shop\, Inc.,C=SE", r"O=Shop\, Inc.,C=SE"),
            (r"O=Caf\C3\A9", "O=Café"),
            (r"O=\ a \ ", r"O=\ a \ "),
            ("O=a\nb", r"O=a\0Ab"),
            // A subject as `openssl` printed it.
            (
                r"emailAddress=a@b,CN=\ caf\C3\A9 #1=2\ ,UID=u,title=t,GN=g,SN=s,street=S,serialNumber=7,O=Shop\, Inc. \<a\>\;b,DC=x,C=SE",
                r"emailAddress=a@b,CN=\ café #1=2\ ,UID=u,title=t,GN=g,SN=s,street=S,serialNumber=7,O=Shop\, Inc. \<a\>\;b,DC=x,C=SE",
            ),
        ] {
            let read: Certificate = given.parse().unwrap();
            assert_eq!(read.to_string(), spelled, "{given}");
        }
    }

    #[test]
    fn an_invalid_subject_is_rejected_with_a_hint() {
        let long = format!("CN={}", "<".repeat(SUBJECT_BYTES_MAX / 2));
        for (given, part) in [
            ("", "CN=app,O=Shop"),
            ("app", "CN=app,O=Shop"),
            ("/C=SE/O=Shop/CN=app", "openssl x509"),
            ("CN=app,", "openssl x509"),
            ("nobody=app", "openssl x509"),
            ("O=\"Shop, Inc.\"", "for a comma"),
            (r"O=a\", "a backslash must be followed"),
            (r"O=a\xy", "a backslash must be followed"),
            (r"O=\FF", "not UTF-8"),
            ("1.2.3=#0C0161", "not in hexadecimal"),
            (&long, "longer than 1024"),
        ] {
            let error = given.parse::<Certificate>().unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    proptest! {
        /// The coordinators' log is read with this parser, so every printed subject must parse back to the same value.
        #[test]
        fn a_printed_subject_parses_back_unchanged(levels in prop::collection::vec(prop::collection::vec(
            (prop::sample::select(vec!["2.5.4.3", "2.5.4.10", "1.2.3"]), "(?s).{0,8}"), 1..3), 1..4)
        ) {
            let owned = |level: Vec<(&str, String)>| level.into_iter().map(|(oid, value)| (oid.to_owned(), value)).collect();
            let subject = Subject::new(levels.into_iter().map(owned).collect());
            prop_assert_eq!(subject.to_string().parse::<Subject>(), Ok(subject));
        }
    }
}
