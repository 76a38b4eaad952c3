//! Finds the sequences and lookup tables that a keyspace or a table uses. Routers read and write them in the user's own
//! transaction, so the user's account needs privileges on exactly these tables.

use std::collections::BTreeMap;

use vt_proto::{
    ids::KeyspaceName,
    routing::{KeyspaceRoute, RoutingSnapshot},
    user::{GrantScope, Rights, check_table_name},
};
use vt_sql::ddl::NameCase;
use vt_vschema::{Keyspace, OWN_LOOKUP_SUFFIX, TableName, vindex::Vindex};

type PrivilegeNames = &'static [&'static str];

const NOTHING: PrivilegeNames = &[];
const READ: PrivilegeNames = &["SELECT"];
/// MySQL also requires UPDATE for a locking read.
const UPDATE: PrivilegeNames = &["SELECT", "UPDATE"];
const CHANGE: PrivilegeNames = &["SELECT", "INSERT", "UPDATE", "DELETE"];
/// The privileges to empty a lookup table, which routers do after a TRUNCATE of the table that owns it.
const CLEAR: PrivilegeNames = &["SELECT", "DELETE"];
/// The privileges for a lookup table that routers created: they also alter it when its owner's column types change.
const RETYPE: PrivilegeNames = &["SELECT", "DELETE", "ALTER"];

/// The MySQL privileges on a sequence or lookup table that each of the rights `read`, `write` and `ddl` needs.
#[derive(Clone, Copy, Debug)]
struct Needed {
    read: PrivilegeNames,
    write: PrivilegeNames,
    ddl: PrivilegeNames,
}

/// A sequence or lookup table in one shard, and the privileges that users of the keyspace need on it.
#[derive(Debug)]
pub(super) struct Used {
    pub schema: String,
    pub table: String,
    needed: Needed,
}

impl Used {
    /// The privileges needed by a user with these rights on the keyspace or table that uses this table.
    pub(super) fn privileges(&self, rights: Rights) -> impl Iterator<Item = &'static str> {
        let all = [
            (rights.read, self.needed.read),
            (rights.write || rights.admin, self.needed.write),
            (rights.ddl, self.needed.ddl),
        ];
        all.into_iter()
            .filter(|it| it.0)
            .flat_map(|it| it.1)
            .copied()
    }
}

/// The vschemas that keyspaces have, and those that a workflow may switch them to.
pub(super) struct Vschemas<'a> {
    snapshot: &'a RoutingSnapshot,
    by_keyspace: BTreeMap<&'a str, Vec<Keyspace>>,
}

/// The schemas of a keyspace's shards, plus those that a workflow is about to switch to, which need grants in advance.
pub(super) fn schemas_of(route: &KeyspaceRoute) -> impl Iterator<Item = &String> {
    let coming = route.workflows.iter().flat_map(|it| &it.other_schemas);
    route.shards.iter().map(|it| &it.schema).chain(coming)
}

impl<'a> Vschemas<'a> {
    pub(super) fn of(snapshot: &'a RoutingSnapshot) -> Self {
        let all = snapshot.keyspaces.iter().map(|route| {
            let coming = route.workflows.iter().map(|it| &it.other_vschema);
            let texts = route.vschema.iter().chain(coming);
            let parsed = texts.filter_map(|it| Some(Keyspace::parse(it).ok()?.document));
            (route.name.as_str(), parsed.collect())
        });
        Self {
            snapshot,
            by_keyspace: all.collect(),
        }
    }

    /// The sequences and lookup tables needed by a user with rights on this keyspace or table.
    pub(super) fn used_by(&self, place: &GrantScope) -> Vec<Used> {
        let Some(keyspace) = place.keyspace().map(KeyspaceName::as_str) else {
            return Vec::new();
        };
        let mut used = Vec::new();
        for vschema in self.by_keyspace.get(keyspace).into_iter().flatten() {
            for (name, needed) in named_by(vschema, place) {
                let Ok(name) = name.parse::<TableName>() else {
                    continue;
                };
                // Rights in the whole keyspace cover its own tables.
                let own = place.is_table().then_some(keyspace);
                // Only tables in keyspaces qualify, so a system schema is never granted.
                let route = (name.keyspace.as_deref().or(own))
                    .and_then(|it| self.snapshot.keyspace(it))
                    .filter(|_| check_table_name(&name.table).is_ok());
                used.extend(route.into_iter().flat_map(schemas_of).map(|schema| Used {
                    schema: schema.clone(),
                    table: name.table.clone(),
                    needed,
                }));
            }
        }
        used
    }
}

/// The sequences and lookup tables of a whole vschema or of one table, with the privileges that its users need there.
fn named_by(vschema: &Keyspace, place: &GrantScope) -> Vec<(String, Needed)> {
    let only = match place {
        GrantScope::Table(_, table) => Some(table),
        _ => None,
    };
    // Match case-insensitively, as the servers may, unless the vschema has the exact spelling.
    let is_meant = |name: &String| {
        only.is_none_or(|it| {
            it == name || !vschema.tables.contains_key(it) && NameCase::Insensitive.same(it, name)
        })
    };
    let tables = vschema.tables.iter().filter(|it| is_meant(it.0));
    let tables = Vec::from_iter(tables.map(|it| it.1));
    let sequences = tables.iter().filter_map(|it| it.auto_increment.as_ref());
    let counts = Needed {
        read: NOTHING,
        write: UPDATE,
        ddl: NOTHING,
    };
    let mut named = Vec::from_iter(sequences.map(|it| (it.sequence.clone(), counts)));
    for (name, definition) in &vschema.vindexes {
        let mut vindexes = tables.iter().flat_map(|it| &it.column_vindexes);
        if only.is_some() && !vindexes.any(|it| it.name == *name) {
            continue;
        }
        let vindex = Vindex::new(&definition.type_name, &definition.params).ok();
        if let Some(lookup) = vindex.as_ref().and_then(Vindex::lookup) {
            let is_owned = !definition.owner.is_empty() && is_meant(&definition.owner);
            let ddl = match is_owned && place.is_table() {
                true if lookup.table.ends_with(OWN_LOOKUP_SUFFIX) => RETYPE,
                true => CLEAR,
                false => NOTHING,
            };
            let write = if is_owned { CHANGE } else { UPDATE };
            named.push((
                lookup.table.clone(),
                Needed {
                    read: READ,
                    write,
                    ddl,
                },
            ));
        }
    }
    named
}
