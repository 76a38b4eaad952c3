//! Decides who may list and end an application's prepared XA transaction. Pure.
//!
//! MySQL records no owner for an XID. So the router inserts a row into `vitrail.commit_decisions` within the
//! transaction, and the row survives whatever the transaction survives. Until the commit, only READ UNCOMMITTED sees
//! the row. Afterwards agents delete it, as they do the rows of finished atomic commits.

use aws_lc_rs::digest::{SHA256, digest};
use vt_proto::atomic_commit::{DECISIONS, FORMAT, SCHEMA};
use vt_proto::user::User;
use vt_proto::wire::PreparedTransaction;
use vt_sql::cursor::{Cursor, Item};
use vt_sql::value::hex;
use vt_sql::{LexOptions, Lexer, TokenKind, digits_value, string_value};

/// Starts the `participants` column of an XA owner row. It is no replica set's name, so older versions ignore it.
const OWNER: &str = "+owner";
/// How many digits of a row's id come from the XID. The rest is random, since applications may reuse an XID.
const KEY_DIGITS: usize = 24;

/// The id prefix shared by all rows that record the owner of one XID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key(String);

impl Key {
    fn of(xid: &PreparedTransaction) -> Self {
        let text = format!("{} {} {}", xid.format, hex(&xid.global), hex(&xid.branch));
        let mut digits = hex(digest(&SHA256, text.as_bytes()).as_ref());
        digits.truncate(KEY_DIGITS);
        Self(digits)
    }

    /// The key for the XID in `XA START`, `XA COMMIT` and so on. `None` if the statement has no valid XID.
    #[must_use]
    pub fn of_statement(sql: &[u8], options: &LexOptions) -> Option<Self> {
        let items = Vec::from_iter(Cursor::new(sql, 0, options).skip(2).take(5));
        let part = |at: usize| {
            let is_given = at == 0 || items.get(at - 1).is_some_and(|it| it.symbol == b',');
            is_given.then(|| items.get(at))
        };
        let bytes = |item: &Item| match item.kind {
            TokenKind::Text => Some(string_value(item.span.of(sql), options).into_owned()),
            _ => digits_value(item.span.of(sql)),
        };
        Some(Self::of(&PreparedTransaction {
            global: bytes(part(0)??)?,
            branch: part(2).map_or(Some(Vec::new()), |it| bytes(it?))?,
            format: part(4).map_or(Some(1), |it| format_id(it?.span.of(sql)))?,
        }))
    }

    /// The key for a row of `XA RECOVER`, with or without `CONVERT XID`.
    #[must_use]
    pub fn of_row([format, global, branch, data]: [&[u8]; 4]) -> Option<Self> {
        let length = |field| usize::try_from(format_id(field)?).ok();
        let data = if data.len() == length(global)? + length(branch)? {
            data.to_vec()
        } else {
            digits_value(data)?
        };
        let (global, branch) = data.split_at_checked(length(global)?)?;
        Some(Self::of(&PreparedTransaction {
            format: format_id(format)?,
            global: global.to_vec(),
            branch: branch.to_vec(),
        }))
    }

    #[must_use]
    pub fn insert_owner(&self, user: &str, keyspace: &str, random: u32) -> String {
        let (user, keyspace) = (hex(user.as_bytes()), hex(keyspace.as_bytes()));
        format!(
            "INSERT INTO {SCHEMA}.{DECISIONS} (id, participants) VALUES ('{}{random:08x}', '{OWNER} 0x{user} 0x{keyspace}')",
            self.0
        )
    }

    /// Whether the user may list and end this transaction. `rows` were read under READ UNCOMMITTED. Those that are also
    /// in `committed` are of earlier transactions with the same XID.
    #[must_use]
    pub fn is_open_to(&self, user: &User, rows: &[OwnerRow], committed: &[OwnerRow]) -> bool {
        let all = Vec::from_iter(rows.iter().filter(|it| it.id.starts_with(&self.0)));
        let live = Vec::from_iter(all.iter().copied().filter(|it| !committed.contains(it)));
        let owners = if live.is_empty() { all } else { live };
        owners.is_empty() || owners.iter().any(|it| it.allows(user))
    }
}

/// Whether the SQL contains, anywhere, the XID format id that Vitrail reserves for its own atomic commits.
#[must_use]
pub fn has_reserved_format(sql: &[u8], options: &LexOptions) -> bool {
    Lexer::new(sql, options).any(|it| format_id(it.span.of(sql)) == Some(FORMAT))
}

/// Parses an XID's format id as MySQL does: only the digits before a decimal point or an exponent count.
fn format_id(text: &[u8]) -> Option<u64> {
    if let Some(bytes) = digits_value(text) {
        let shifted = |sum: u64, byte: &u8| sum.checked_mul(256)?.checked_add(u64::from(*byte));
        return bytes.iter().try_fold(0, shifted);
    }
    let length = text.iter().take_while(|it| it.is_ascii_digit()).count();
    std::str::from_utf8(&text[..length]).ok()?.parse().ok()
}

#[must_use]
pub fn select_owners(keys: &[Key]) -> String {
    let each = Vec::from_iter(keys.iter().map(|it| format!("id LIKE '{}%'", it.0)));
    format!(
        "SELECT id, participants FROM {SCHEMA}.{DECISIONS} WHERE {}",
        each.join(" OR ")
    )
}

/// A row that records the owner of an XA transaction, as read by [`select_owners`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnerRow {
    pub id: String,
    pub participants: String,
}

impl OwnerRow {
    /// Allows the owner and any writer of the keyspace, since a transaction manager may recover as another user.
    #[must_use]
    pub fn allows(&self, user: &User) -> bool {
        let names = self.participants.split(' ').skip(1);
        let mut names = names.map(|it| digits_value(it.as_bytes()).unwrap_or_default());
        let (owner, keyspace) = (names.next(), names.next().unwrap_or_default());
        let rights = user.rights_in(&String::from_utf8_lossy(&keyspace));
        owner.as_deref() == Some(user.name.as_str().as_bytes()) || rights.write || rights.admin
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::user::{GrantScope, Rights};

    use super::*;

    fn key(sql: &str) -> Option<Key> {
        Key::of_statement(sql.as_bytes(), &LexOptions::default())
    }

    fn row(user: &str, keyspace: &str, random: u32) -> OwnerRow {
        let insert = key("XA START 'a'")
            .unwrap()
            .insert_owner(user, keyspace, random);
        let parts = Vec::from_iter(insert.split('\''));
        OwnerRow {
            id: parts[1].to_owned(),
            participants: parts[3].to_owned(),
        }
    }

    fn writer(name: &str, keyspace: &str) -> User {
        let keyspace = keyspace.parse().unwrap();
        let write = Rights {
            write: true,
            ..Rights::NONE
        };
        User {
            name: name.parse().unwrap(),
            grants: [(GrantScope::Keyspace(keyspace), write)].into(),
            ..User::of_keyspace(&"any".parse().unwrap())
        }
    }

    #[test]
    fn every_spelling_of_an_xid_parses_to_the_same_value() {
        let wanted = Key::of_row([b"16", b"1", b"1", b"ab"]);
        assert!(wanted.is_some());
        assert_eq!(Key::of_row([b"16", b"1", b"1", b"0x6162"]), wanted);
        for sql in [
            "XA START 'a','b',16",
            "xa commit \"a\" , 0x62, 0x10 one phase",
            "XA ROLLBACK b'1100001', X'62', x'0010'",
            "/*!50000 XA ROLLBACK */ '\\a', /* , */ 0b01100010, 016.9e1",
        ] {
            assert_eq!(key(sql), wanted, "{sql}");
        }
        assert_eq!(key("XA COMMIT 'a' ONE PHASE"), key("XA START 'a','',1"));
        for sql in ["XA START 'ab','',16", "XA START 'a','b'"] {
            assert_ne!(key(sql), wanted, "{sql}");
        }
        for sql in ["XA COMMIT", "XA COMMIT a", "XA COMMIT 'a',", "XA COMMIT ?"] {
            assert_eq!(key(sql), None, "{sql}");
        }
    }

    #[test]
    fn the_reserved_xid_format_id_is_found_in_any_spelling() {
        for (sql, expected) in [
            ("XA COMMIT 'a','b',5657682", true),
            ("XA ROLLBACK 'a','b',5657682.0", true),
            ("XA ROLLBACK 'a','b',05657682E-3", true),
            ("xa rollback 0x61,0x62,0x00565452", true),
            ("XA START 'a','b',X'565452'", true),
            ("XA END 'a'; XA COMMIT 'a','b',0x0565452", true),
            ("XA START '5657682','b',1", false),
            ("XA START 0x5654520a,0x62,0x1", false),
        ] {
            let found = has_reserved_format(sql.as_bytes(), &LexOptions::default());
            assert_eq!(found, expected, "{sql}");
        }
    }

    #[test]
    fn an_xa_transaction_may_be_ended_by_its_user_and_by_writers_of_its_keyspace() {
        let xid = key("XA COMMIT 'a'").unwrap();
        let open_to = |rows: &[OwnerRow], committed: &[OwnerRow]| {
            [("ann", "other"), ("manager", "shop"), ("bob", "blog")]
                .map(|(name, keyspace)| xid.is_open_to(&writer(name, keyspace), rows, committed))
        };
        let rows = [row("bob", "blog", 1), row("ann", "shop", 2)];
        assert_eq!(open_to(&rows[1..], &[]), [true, true, false]);
        assert_eq!(open_to(&[row("ann", "", 3)], &[]), [true, false, false]);
        assert_eq!(open_to(&rows, &rows[..1]), [true, true, false]);
        assert_eq!(open_to(&rows[1..], &rows[1..]), [true, true, false]);
        assert_eq!(open_to(&[], &[]), [true; 3]);
    }

    #[test]
    fn the_row_recording_an_xa_transactions_user_parses_as_a_decision_without_participants() {
        use vt_proto::atomic_commit::{CommitId, participants};
        let row = row("ann,main", "main", 7);
        assert!(CommitId::parse(row.id.as_bytes()).is_some());
        assert_eq!(participants(row.participants.as_bytes()), []);
    }
}
