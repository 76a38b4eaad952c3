//! The names and records of atomic commits across replica sets, which routers, agents and restores share.
//!
//! The first participant of a transaction is its *decider*: an ordinary transaction that also writes a row to
//! [`DECISIONS`]. Each other participant is an XA *branch*, whose [`Xid`] says where that row is.
//! A branch writes a *receipt* to the same table on its own replica set: a row that is there if the branch has committed.

use std::{fmt, str::FromStr};

use crate::{ids::ReplicaSetName, prepared, wire};

pub const SCHEMA: &str = "vitrail";
/// The table with one row for each transaction that may still be prepared on some replica set.
pub const DECISIONS: &str = "commit_decisions";
/// Atomic commits lock its rows in shared mode, and a reader that stops them locks exclusively.
pub const GATE: &str = "commit_gate";
/// Row 1 stands for all commits, and each further one for those of some keyspaces.
pub const GATE_ROWS: u32 = 64;
/// The XA format id of Vitrail's own branches: "VTR" in ASCII.
pub const FORMAT: u64 = 0x56_54_52;
/// The oldest MySQL version whose prepared transactions Vitrail trusts to survive a crash.
pub const MYSQL_VERSION_MIN: u32 = 80_400;
/// An agent ends a transaction that has inserted its commit decision row but is still uncommitted after this time.
pub const DECISION_SECONDS_MAX: u64 = 30;

/// Ends the `participants` column if each XA branch inserts a row as proof of its commit. Older versions ignore it.
const WITH_RECEIPTS: &str = ",+receipts";

/// A text for the internal tables. A session's character sets do not change this literal.
pub(crate) fn literal(text: impl AsRef<[u8]>) -> String {
    let digits = text.as_ref().iter().flat_map(|it| [it >> 4, it & 15]);
    let digits = digits.filter_map(|it| char::from_digit(it.into(), 16));
    format!("x'{}'", String::from_iter(digits))
}

/// The query that locks these rows of the gate. `mode` is `SHARE` or `UPDATE`.
pub fn lock_gate(rows: impl IntoIterator<Item = u32>, mode: &str) -> String {
    let rows = Vec::from_iter(rows.into_iter().map(|it| it.to_string())).join(", ");
    format!(
        "SELECT COUNT(*) FROM {SCHEMA}.{GATE} FORCE INDEX (PRIMARY) WHERE id IN ({rows}) LIMIT 1 FOR {mode}"
    )
}

/// The cluster-wide unique id of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitId(pub u128);

/// What a transaction in a binary log does for an atomic commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum XaStep {
    Prepare {
        decider: ReplicaSetName,
    },
    Decision {
        participants: Vec<ReplicaSetName>,
        has_receipts: bool,
    },
    Commit {
        decider: ReplicaSetName,
    },
    Rollback,
}

impl CommitId {
    /// Builds an id with the time in the high bits, so that new rows go to the end of the decisions table.
    #[must_use]
    pub fn new(unix_ms: u64, random: u128) -> Self {
        Self((u128::from(unix_ms) << 80) | (random >> 48))
    }

    /// When the transaction began its first branch, by its router's clock.
    #[must_use]
    pub fn unix_ms(self) -> u64 {
        (self.0 >> 80) as u64
    }

    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let is_id = text.len() == 32 && text.iter().all(u8::is_ascii_hexdigit);
        let digits = std::str::from_utf8(text).ok().filter(|_| is_id)?;
        u128::from_str_radix(digits, 16).ok().map(Self)
    }

    /// The INSERT that records the decision that these replica sets must commit their XA branches.
    #[must_use]
    pub fn insert_decision(self, participants: &[ReplicaSetName]) -> String {
        let names = Vec::from_iter(participants.iter().map(ReplicaSetName::as_str)).join(",");
        format!(
            "INSERT INTO {SCHEMA}.{DECISIONS} (id, participants) VALUES ('{self}', '{names}{WITH_RECEIPTS}')"
        )
    }
}

impl fmt::Display for CommitId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Parses the column `participants`. It is empty in a row that marks a committed XA branch or a rollback.
#[must_use]
pub fn participants(column: &[u8]) -> Vec<ReplicaSetName> {
    let text = String::from_utf8_lossy(column);
    text.split(',').filter_map(|it| it.parse().ok()).collect()
}

/// Whether the column `participants` says that each XA branch inserts a row as proof of its commit (a receipt). That
/// row puts even a branch without other changes in the binary log.
#[must_use]
pub fn has_receipts(column: &[u8]) -> bool {
    column.ends_with(WITH_RECEIPTS.as_bytes())
}

/// The XA id of one branch. `Display` formats it for use in XA statements.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Xid {
    pub id: CommitId,
    /// Distinguishes branches: a replica set can rejoin after ROLLBACK TO SAVEPOINT while its earlier branch remains.
    pub number: u32,
    pub decider: ReplicaSetName,
}

impl Xid {
    /// The id of the row that proves this XA branch committed. It differs from the decision's and other branches' ids.
    fn receipt(&self) -> CommitId {
        CommitId(self.id.0 ^ (u128::from(self.number) + 1))
    }

    #[must_use]
    pub fn insert_receipt(&self) -> String {
        let id = self.receipt();
        format!("INSERT INTO {SCHEMA}.{DECISIONS} (id, participants) VALUES ('{id}', '')")
    }

    /// A locking read of the row that proves this XA branch committed. It blocks while the branch is prepared.
    #[must_use]
    pub fn select_receipt(&self) -> String {
        let id = self.receipt();
        format!("SELECT 1 FROM {SCHEMA}.{DECISIONS} WHERE id = '{id}' FOR SHARE")
    }

    /// Parses the id of a prepared transaction. Returns `None` if the transaction belongs to an application.
    #[must_use]
    pub fn of(prepared: &wire::PreparedTransaction) -> Option<Self> {
        let (id, number) = std::str::from_utf8(&prepared.global)
            .ok()?
            .split_once('-')?;
        let xid = Self {
            id: CommitId::parse(id.as_bytes())?,
            number: number.parse().ok()?,
            decider: std::str::from_utf8(&prepared.branch).ok()?.parse().ok()?,
        };
        (prepared.format == FORMAT).then_some(xid)
    }

    /// Reads a row of `XA RECOVER`.
    #[must_use]
    pub fn of_row<T: AsRef<[u8]>>(row: &[Option<T>]) -> Option<Self> {
        let [Some(format), Some(global_length), _, Some(data)] = row else {
            return None;
        };
        let number = |it: &T| std::str::from_utf8(it.as_ref()).ok()?.parse::<u64>().ok();
        let global_length = usize::try_from(number(global_length)?).ok()?;
        let (global, branch) = data.as_ref().split_at_checked(global_length)?;
        Self::of(&wire::PreparedTransaction {
            format: number(format)?,
            global: global.to_vec(),
            branch: branch.to_vec(),
        })
    }

    /// Parses an XA id as the binary log writes it: `X'61',X'62',1`.
    #[must_use]
    pub fn of_logged(text: &[u8]) -> Option<Self> {
        let mut parts = std::str::from_utf8(text).ok()?.split(',');
        let mut bytes = || {
            let digits = parts.next()?.strip_prefix("X'")?.strip_suffix('\'')?;
            Some(prepared::bytes(&format!("0x{digits}")))
        };
        let (global, branch) = (bytes()?, bytes()?);
        Self::of(&wire::PreparedTransaction {
            format: parts.next()?.parse().ok()?,
            global,
            branch,
        })
    }
}

impl fmt::Display for Xid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "'{}-{}','{}',{FORMAT}",
            self.id, self.number, self.decider
        )
    }
}

/// How a transaction that writes to several replica sets commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TransactionMode {
    /// Commits on one replica set after the other.
    Multi,
    /// Commits atomically on all replica sets, or fails.
    TwoPhases,
}

impl TransactionMode {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Multi => "multi",
            Self::TwoPhases => "twopc",
        }
    }
}

impl FromStr for TransactionMode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = [Self::Multi, Self::TwoPhases]
            .into_iter()
            .find(|it| it.name() == text);
        found.ok_or_else(|| format!("'{text}' is no transaction mode: use multi or twopc"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_xid_is_parsed_from_each_format_that_mysql_uses() {
        let xid = Xid {
            id: CommitId::new(1, u128::MAX),
            number: 7,
            decider: "rs-1".parse().unwrap(),
        };
        let global = "000000000001ffffffffffffffffffff-7";
        assert_eq!(xid.to_string(), format!("'{global}','rs-1',5657682"));
        let data = format!("{global}rs-1");
        let row = |format| [format, "34", "4", data.as_str()].map(Some);
        assert_eq!(Xid::of_row(&row("5657682")), Some(xid.clone()));
        assert_eq!(Xid::of_row(&row("1")), None);
        let hex = crate::hex(global.as_bytes());
        let logged = format!("X'{hex}',X'72732d31',5657682");
        assert_eq!(Xid::of_logged(logged.as_bytes()), Some(xid));
        assert_eq!(Xid::of_logged(b"X'61',X'',5657682"), None);
    }

    #[test]
    fn a_distributed_commit_decision_lists_its_participating_replica_sets() {
        let sets = ["a", "b-2"].map(|it| it.parse::<ReplicaSetName>().unwrap());
        assert!(
            CommitId(1)
                .insert_decision(&sets)
                .ends_with("0001', 'a,b-2,+receipts')")
        );
        assert_eq!(participants(b"a,b-2"), sets);
        assert_eq!(participants(b"a,b-2,+receipts"), sets);
        assert!(has_receipts(b"a,+receipts") && !has_receipts(b"a,receipts"));
        assert_eq!(participants(b""), []);
    }
}
