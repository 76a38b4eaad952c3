//! The operators' rules that block or limit statements, and the ids by which they name a statement.

use std::{fmt, str::FromStr};

use sha2::{Digest, Sha256};

use crate::{
    ids::{KeyspaceName, UserName},
    text::duration_text,
};

const ID_DIGITS: usize = 16;

/// Identifies a statement without its literals. Stored rules contain it, so it must be the same in every release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StatementId(u64);

impl StatementId {
    /// The id for a text from `vt_sql::append_key`. A query of several statements has the id of its longest one, because
    /// rules apply to single statements.
    pub fn of_key(key: &[u8]) -> Self {
        let statements = key.split(|it| *it == b';').map(generalised);
        let longest = statements.max_by_key(|it| (!it.starts_with(b"start transaction"), it.len()));
        let hash = Sha256::digest(longest.unwrap_or_default());
        let first = hash.into_iter().take(ID_DIGITS / 2);
        Self(first.fold(0, |id, byte| id << 8 | u64::from(byte)))
    }
}

/// The key in lower case, without signs of numbers, and with `(?)` for any list or rows of constants. A rule must not
/// miss a statement because of its values.
fn generalised(key: &[u8]) -> Vec<u8> {
    let is_constant = |item: &[u8]| {
        let has_charset = item.starts_with(b"_") && item.ends_with(b" ?");
        has_charset
            || matches!(
                item,
                b"?" | b"?+" | b"null" | b"true" | b"false" | b"default"
            )
    };
    let (mut text, mut list_start) = (Vec::with_capacity(key.len()), None);
    for byte in key.iter().map(u8::to_ascii_lowercase) {
        match (byte, &text[..]) {
            (b'?', [.., b'(' | b',' | b'=' | b'<' | b'>', b'-']) => drop(text.pop()),
            (b'+', [.., b'(', b'?', b')']) => continue,
            (b'(', _) => list_start = Some(text.len()),
            (b')', _) => {
                if let Some(start) = list_start.take()
                    && text[start + 1..].split(|it| *it == b',').all(is_constant)
                {
                    text.truncate(start);
                    if text.ends_with(b"(?),") {
                        text.pop();
                    } else {
                        text.extend(b"(?)");
                    }
                    continue;
                }
            }
            _ => {}
        }
        text.push(byte);
    }
    text
}

impl fmt::Display for StatementId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:0ID_DIGITS$x}", self.0)
    }
}

impl FromStr for StatementId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_id = text.len() == ID_DIGITS && text.bytes().all(|it| it.is_ascii_hexdigit());
        let id = u64::from_str_radix(text, 16).ok().filter(|_| is_id);
        id.map(Self)
            .ok_or("a statement's ID has 16 hex digits; `vtctl queries top` shows it")
    }
}

/// What a rule does with the statements that it matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Refuses them, and stops those that are running.
    Block,
    /// Lets only so many run at a time on each router.
    Concurrency,
    Timeout,
    /// Rolls back a transaction whose client sends nothing for so long.
    IdleTransactionTimeout,
    /// Delays writes and transactions while a replica lags or the primary is overloaded.
    Background,
}

impl Action {
    const ALL: [Self; 5] = [
        Self::Block,
        Self::Concurrency,
        Self::Timeout,
        Self::IdleTransactionTimeout,
        Self::Background,
    ];
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Block => "block",
            Self::Concurrency => "concurrency",
            Self::Timeout => "timeout",
            Self::IdleTransactionTimeout => "idle-transaction-timeout",
            Self::Background => "background",
        })
    }
}

impl FromStr for Action {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Self::ALL.into_iter().find(|it| it.to_string() == text);
        let all = || Self::ALL.map(|it| it.to_string()).join(", ");
        found.ok_or_else(|| format!("the actions are {}", all()))
    }
}

/// The fields are those of the message in `overload.proto`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryRule {
    pub id: u64,
    pub statement: Option<StatementId>,
    pub user: Option<UserName>,
    pub keyspace: Option<KeyspaceName>,
    pub comment: String,
    pub action: Action,
    pub value: u64,
    pub is_dry_run: bool,
    pub until_unix_ms: u64,
    pub reason: String,
}

impl QueryRule {
    /// A rule without conditions, which never expires.
    pub fn new(action: Action, value: u64) -> Self {
        Self {
            id: 0,
            statement: None,
            user: None,
            keyspace: None,
            comment: String::new(),
            action,
            value,
            is_dry_run: false,
            until_unix_ms: 0,
            reason: String::new(),
        }
    }

    pub fn has_expired(&self, now_unix_ms: u64) -> bool {
        self.until_unix_ms != 0 && self.until_unix_ms <= now_unix_ms
    }

    /// Whether one of the two rules replaces the other. A dry run never replaces a rule that is in force.
    pub fn replaces(&self, other: &Self) -> bool {
        self.action == other.action
            && (!self.is_dry_run || other.is_dry_run)
            && self.conditions() == other.conditions()
    }

    /// For example `statement 3fa91c07d2e85b46, user app`.
    pub fn conditions(&self) -> String {
        let all = [
            self.statement.map(|it| format!("statement {it}")),
            self.user.as_ref().map(|it| format!("user {it}")),
            self.keyspace.as_ref().map(|it| format!("keyspace {it}")),
            (!self.comment.is_empty()).then(|| format!("comment {}", self.comment)),
        ];
        Vec::from_iter(all.into_iter().flatten()).join(", ")
    }

    /// For example `timeout 2 s`.
    pub fn effect(&self) -> String {
        let (action, value) = (self.action, self.value);
        let effect = match action {
            Action::Block | Action::Background => action.to_string(),
            Action::Concurrency => format!("{value} at a time per router"),
            Action::Timeout | Action::IdleTransactionTimeout => {
                format!("{action} {}", duration_text(value))
            }
        };
        if self.is_dry_run {
            format!("{effect} (dry run)")
        } else {
            effect
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statement_ids_never_change_and_ignore_values_and_case() {
        let id = |key: &str| StatementId::of_key(key.as_bytes());
        assert_eq!(
            id("SELECT*FROM t WHERE id=?").to_string(),
            "e0c16d2dd3138cfb"
        );
        for same in [
            "a IN(?+)",
            "A in(?);",
            "a IN(-?,?)",
            "a IN(?+,NULL,_binary ?)",
            "BEGIN;a IN(?);COMMIT",
            "START TRANSACTION;a IN(?);DO ?",
        ] {
            assert_eq!(id(same), id("a IN(?)"), "{same}");
        }
        assert_eq!(id("a=-?"), id("a=?"));
        assert_ne!(id("a IN(?,b)"), id("a IN(?)"));
        for rows in [
            "VALUES(?+)+",
            "VALUES(?+)",
            "VALUES(?)+",
            "VALUES(?,NULL),(?+)+,(-?,?)",
        ] {
            assert_eq!(id(rows), id("VALUES(?)"), "{rows}");
        }
        assert_ne!(id("SELECT a+b"), id("SELECT ab"));
    }

    #[test]
    fn only_a_whole_statement_id_is_read() {
        let id = StatementId(0xab);
        assert_eq!("00000000000000AB".parse(), Ok(id));
        for text in ["", "ab", "+0000000000000ab", "00000000000000abc"] {
            assert!(text.parse::<StatementId>().is_err(), "{text}");
        }
    }
}
