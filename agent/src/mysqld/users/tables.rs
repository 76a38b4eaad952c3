//! Finds the tables outside a keyspace that its vschema uses: sequences and lookup tables. Routers read and write them
//! in the user's own transaction, so the user's account needs privileges on exactly these tables.

use std::collections::BTreeMap;

use vt_proto::{routing::RoutingSnapshot, user::Rights};
use vt_vschema::{Keyspace, TableName, vindex::Vindex};

/// MySQL's limit, in characters.
const NAME_LENGTH_MAX: usize = 64;

const READ: &[&str] = &["SELECT"];
/// MySQL asks for UPDATE for a locking read, too.
const UPDATE: &[&str] = &["SELECT", "UPDATE"];
const CHANGE: &[&str] = &["SELECT", "INSERT", "UPDATE", "DELETE"];

/// One such table in one shard, and the privileges on it that users of the vschema's keyspace need.
#[derive(Debug)]
pub(super) struct Used {
    pub schema: String,
    pub table: String,
    to_read: &'static [&'static str],
    to_write: &'static [&'static str],
}

impl Used {
    /// For a user with these rights in the vschema's keyspace.
    pub(super) fn privileges(&self, rights: Rights) -> &'static [&'static str] {
        if rights.write || rights.admin {
            self.to_write
        } else if rights.read {
            self.to_read
        } else {
            &[]
        }
    }
}

/// By the keyspace whose vschema names them.
pub(super) type UsedTables<'a> = BTreeMap<&'a str, Vec<Used>>;

pub(super) fn used_tables(snapshot: &RoutingSnapshot) -> UsedTables<'_> {
    let all = snapshot.keyspaces.iter().filter_map(|route| {
        let vschema = Keyspace::parse(route.vschema.as_deref()?).ok()?.document;
        Some((route.name.as_str(), used_by(&vschema, snapshot)))
    });
    all.collect()
}

fn used_by(vschema: &Keyspace, snapshot: &RoutingSnapshot) -> Vec<Used> {
    let mut used = Vec::new();
    let mut add =
        |name: &str, to_read: &'static [&'static str], to_write: &'static [&'static str]| {
            let Ok(TableName {
                keyspace: Some(keyspace),
                table,
            }) = name.parse::<TableName>()
            else {
                return;
            };
            // Only in keyspaces, so never in a schema of the system.
            let route = snapshot.keyspace(&keyspace).filter(|_| is_name(&table));
            for shard in route.into_iter().flat_map(|it| &it.shards) {
                used.push(Used {
                    schema: shard.schema.clone(),
                    table: table.clone(),
                    to_read,
                    to_write,
                });
            }
        };
    for table in vschema.tables.values() {
        if let Some(auto_increment) = &table.auto_increment {
            add(&auto_increment.sequence, &[], UPDATE);
        }
    }
    for definition in vschema.vindexes.values() {
        let vindex = Vindex::new(&definition.type_name, &definition.params).ok();
        if let Some(lookup) = vindex.as_ref().and_then(Vindex::lookup) {
            let is_owned = !definition.owner.is_empty();
            add(&lookup.table, READ, if is_owned { CHANGE } else { UPDATE });
        }
    }
    used
}

/// Whether a table can have this name. A GRANT that fails would keep the user from logging in.
fn is_name(table: &str) -> bool {
    let is_allowed = |it: char| !it.is_control() && it <= '\u{FFFF}';
    table.chars().count() <= NAME_LENGTH_MAX && table.chars().all(is_allowed)
}
