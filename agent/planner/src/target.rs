//! Parses a target, Vitess's form of a database name: `shop`, `shop@replica`, `shop:-80`,
//! `shop[40-80]@rdonly`. Does not check that the keyspace or shard exists.

use vt_sql::{
    Statement,
    splice::{Splices, quoted},
};
use vt_vschema::vindex::KeyspaceId;

/// A parsed database name. It is parsed from the end, because a keyspace name may contain `:`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Empty means the session's current keyspace, as in `@replica`.
    pub keyspace: String,
    /// The text after `@`: `primary`, `replica` or `rdonly`, optionally followed by `|` and a tablet.
    pub role: Option<String>,
    pub place: ShardTarget,
}

/// The shards that a database name such as `shop:-80` selects. Unless it is `Whole`, statements bypass the planner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardTarget {
    Whole,
    /// One shard, named by its range, such as `-80`; `0` if it is the only shard.
    Shard(String),
    Id(KeyspaceId),
    /// The shards that make up this range. An empty bound means unbounded.
    Range {
        from: KeyspaceId,
        to: KeyspaceId,
    },
}

impl ShardTarget {
    /// The start and exclusive end of the keyspace id range, if one is named. An empty id means unbounded.
    pub fn bounds(&self) -> Option<(KeyspaceId, KeyspaceId)> {
        match self {
            ShardTarget::Shard(name) if name == "0" => in_brackets("-")?.bounds(),
            ShardTarget::Shard(name) => in_brackets(name)?.bounds(),
            ShardTarget::Range { from, to } => Some((from.clone(), to.clone())),
            ShardTarget::Whole | ShardTarget::Id(_) => None,
        }
    }
}

/// Rewrites `sql` for one of the session's selected shards: replaces the keyspace name by that shard's schema.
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
    /// Parses the database part of a table name. `None` unless it selects shards, as `shop:-80` does, without a role.
    pub fn of_shards(name: &[u8]) -> Option<Self> {
        if !name.iter().any(|it| matches!(it, b':' | b'/' | b'[')) {
            return None;
        }
        Self::parse(std::str::from_utf8(name).ok()?).filter(|it| it.role.is_none())
    }

    /// Parses an unquoted database name. `None` if it is not a valid target.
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

/// Parses the text between the brackets: `80`, `40-80` or `-80`.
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
    Some(KeyspaceId::from(
        &vt_sql::value::unhex(text.as_bytes())?[..],
    ))
}
