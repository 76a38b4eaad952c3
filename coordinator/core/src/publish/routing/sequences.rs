//! Resolves sequences that a vschema names without a keyspace. Routers need the qualified name because they do not get
//! the vschemas of unsharded keyspaces, and agents need it to grant privileges on the table.

use std::collections::BTreeMap;

use vt_proto::ids::KeyspaceName;
use vt_vschema::{Keyspace, TableName};

use crate::log::{
    state::State,
    vschema::{BESIDES, join},
};

/// Adds the keyspace to each unqualified sequence name in the vschema, if exactly one other keyspace declares it.
pub(super) fn qualified(state: &State, document: String) -> String {
    // Avoids parsing if all names are qualified: this runs in the leader's loop, and thousands of tables take a while.
    let mut values = document.split("\"sequence\"").skip(1);
    if values.all(|rest| rest.split('"').nth(1).is_some_and(|it| it.contains('.'))) {
        return document;
    }
    let Ok(parsed) = Keyspace::parse(&document) else {
        return document;
    };
    let mut vschema = parsed.document.clone();
    let (tables, mut homes) = (vschema.tables.values_mut(), BTreeMap::new());
    for used in tables.filter_map(|it| it.auto_increment.as_mut()) {
        if let Ok(TableName {
            keyspace: None,
            table,
        }) = used.sequence.parse::<TableName>()
            && !parsed.document.tables.contains_key(&table)
            && let Some(home) = homes
                .entry(table.clone())
                .or_insert_with(|| home(state, &table))
        {
            used.sequence = format!("{home}.{table}");
        }
    }
    if vschema == parsed.document {
        return document;
    }
    let (besides, tables) = vschema.parts();
    let tables = tables.iter().map(|(name, it)| (name.as_str(), it.as_str()));
    join(tables.chain([(BESIDES, besides.as_str())]))
}

fn home<'a>(state: &'a State, table: &str) -> Option<&'a KeyspaceName> {
    let declares = |keyspace: &&KeyspaceName| {
        let key = ((*keyspace).clone(), table.to_owned());
        let Some(record) = state.vschema_tables.get(&key) else {
            return false;
        };
        let alone = Keyspace::parse(&join([(table, record.value.spec_json.as_str())]));
        alone.is_ok_and(|it| {
            it.document
                .tables
                .values()
                .any(|it| it.type_name == "sequence")
        })
    };
    let mut homes = state.keyspaces.keys().filter(declares);
    homes.next().filter(|_| homes.next().is_none())
}
