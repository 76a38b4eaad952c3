//! The client certificate that a user must present in addition to the password (any, or one with a given subject), and
//! the syntax of subjects. This module neither parses nor verifies certificates.

use std::{fmt, str::CharIndices, str::FromStr};

use crate::ids::NameError;

/// Longest subject as it is stored: real ones are far shorter, and one log entry must stay small.
pub const SUBJECT_BYTES_MAX: usize = 1_024;

/// What a user must show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Certificate {
    /// One that was signed by the CA that routers have for clients, whoever holds it.
    Any,
    /// The same, and of this very subject.
    Of(Subject),
}

/// `any`, or the subject, which always has a `=`.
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

/// Whom a certificate is for: the whole subject, since a common name alone may be given by several departments of one CA. Written as
/// RFC 4514 has it, always in one spelling, so that equal subjects are equal texts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject(String);

/// What stands on one level of a subject: OIDs and their values, nearly always one.
pub type Level = Vec<(String, String)>;

impl Subject {
    /// From its levels in the order of the certificate, which begins with the widest.
    pub fn new(levels: Vec<Level>) -> Self {
        Self::spelled(levels.into_iter().rev())
    }

    fn spelled(levels: impl Iterator<Item = Level>) -> Self {
        let spelled = |level: Level| {
            let mut attributes: Vec<String> = level
                .iter()
                .map(|(oid, value)| format!("{}={}", word(oid), escaped(value)))
                .collect();
            // They are a set.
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

/// The words for OIDs, as `openssl` writes them. What is stored is read by this table: it may grow, and nothing may leave it.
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

/// The OID that a word or its own digits name.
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

/// The levels in the order of the text.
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

/// The value at the start of the text, by what it ends, and what follows.
fn read_value(text: &str) -> Result<(String, Option<char>, &str), &'static str> {
    let (mut value, mut end, mut rest) = (Vec::new(), None, "");
    // Blanks behind it do not belong to it, unless they are escaped.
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

/// The byte that stands behind a backslash.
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

/// Whoever made a certificate chose its words, and they go into logs: control characters are escaped too.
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
    fn a_subject_has_one_spelling() {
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
            // As openssl wrote it.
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
    fn what_is_no_subject_is_told_what_is_one() {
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
        /// The coordinators' log is read by it: no subject that was written may be refused or become another one.
        #[test]
        fn what_is_written_is_read(levels in prop::collection::vec(prop::collection::vec(
            (prop::sample::select(vec!["2.5.4.3", "2.5.4.10", "1.2.3"]), "(?s).{0,8}"), 1..3), 1..4)
        ) {
            let owned = |level: Vec<(&str, String)>| level.into_iter().map(|(oid, value)| (oid.to_owned(), value)).collect();
            let subject = Subject::new(levels.into_iter().map(owned).collect());
            prop_assert_eq!(subject.to_string().parse::<Subject>(), Ok(subject));
        }
    }
}
