//! Parses a target, Vitess's form of a database name: `shop`, `shop@replica`, `shop:-80`,
//! `shop[40-80]@rdonly`. Does not check that the keyspace or shard exists.

use vt_sql::{
    Statement,
    splice::{Splices, quoted},
};
use vt_vschema::vindex::KeyspaceId;

/// Read from the back, for keyspaces may have a `:` in their own names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Empty: the session's own, as in `@replica`.
    pub keyspace: String,
    /// As it stands: `primary`, `replica`, `rdonly`, perhaps with a tablet behind a `|`.
    pub role: Option<String>,
    pub place: ShardTarget,
}

/// Which part of the keyspace is meant. Statements for anything but all of it are sent as they are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardTarget {
    Whole,
    /// By the text of its range: `-80`, or `0` where there is one.
    Shard(String),
    /// The shard that has this id.
    Id(KeyspaceId),
    /// The shards that together are this range; an empty end is no bound.
    Range {
        from: KeyspaceId,
        to: KeyspaceId,
    },
}

impl ShardTarget {
    /// The first id of shards that are named by their range, and the first behind them; an empty one is no bound.
    pub fn bounds(&self) -> Option<(KeyspaceId, KeyspaceId)> {
        match self {
            ShardTarget::Shard(name) if name == "0" => in_brackets("-")?.bounds(),
            ShardTarget::Shard(name) => in_brackets(name)?.bounds(),
            ShardTarget::Range { from, to } => Some((from.clone(), to.clone())),
            ShardTarget::Whole | ShardTarget::Id(_) => None,
        }
    }
}

/// The text for one shard of those that a session has chosen: where it names their keyspace, it means that shard.
pub fn in_shard(sql: &[u8], statement: &Statement, keyspace: &str, schema: &str) -> Vec<u8> {
    let mut splices = Splices::default();
    for span in &statement.schemas {
        if *span.name_of(sql) == *keyspace.as_bytes() {
            splices.replace(*span, quoted(schema.as_bytes()));
        }
    }
    splices.apply(sql).bytes
}

impl Target {
    /// Reads the qualifier of a table, if it names shards.
    pub fn of_shards(name: &[u8]) -> Option<Self> {
        if !name.iter().any(|it| matches!(it, b':' | b'/' | b'[')) {
            return None;
        }
        Self::parse(std::str::from_utf8(name).ok()?).filter(|it| it.role.is_none())
    }

    /// Reads the name of a database, without quotes. `None`: it is written in no such way.
    pub fn parse(text: &str) -> Option<Self> {
        let (rest, role) = match text.rsplit_once('@') {
            Some((rest, role)) => (rest, Some(role.to_owned())),
            None => (text, None),
        };
        if role.as_ref().is_some_and(String::is_empty) {
            return None;
        }
        let (keyspace, place) = match rest.strip_suffix(']') {
            Some(inner) => {
                let (keyspace, place) = inner.rsplit_once('[')?;
                (keyspace, in_brackets(place)?)
            }
            None => match rest.rsplit_once([':', '/']) {
                Some((_, "")) => return None,
                Some((keyspace, shard)) => (keyspace, ShardTarget::Shard(shard.to_owned())),
                None => (rest, ShardTarget::Whole),
            },
        };
        let is_named = !keyspace.is_empty() || (role.is_some() && place == ShardTarget::Whole);
        is_named.then(|| Target {
            keyspace: keyspace.to_owned(),
            role,
            place,
        })
    }
}

/// `80`, `40-80`, `-80`
fn in_brackets(text: &str) -> Option<ShardTarget> {
    match text.split_once('-') {
        None if text.is_empty() => None,
        None => Some(ShardTarget::Id(id(text)?)),
        Some((from, to)) => {
            let (from, to) = (id(from)?, id(to)?);
            let is_range = to.is_empty() || from < to;
            is_range.then_some(ShardTarget::Range { from, to })
        }
    }
}

fn id(text: &str) -> Option<KeyspaceId> {
    let digits = text.as_bytes().chunks(2);
    let byte = |pair: &[u8]| {
        let pair = std::str::from_utf8(pair).ok()?;
        let is_hex = pair.len() == 2 && pair.bytes().all(|it| it.is_ascii_hexdigit());
        u8::from_str_radix(pair, 16).ok().filter(|_| is_hex)
    };
    let bytes: Option<Vec<u8>> = digits.map(byte).collect();
    Some(KeyspaceId::from(bytes?.as_slice()))
}
