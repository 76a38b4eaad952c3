//! Finds data that would be inconsistent if one replica set were restored to an earlier time. The operator may
//! accept that, because the other replica sets can be restored next.

use std::collections::BTreeSet;

use vt_proto::ids::{KeyspaceName, ReplicaSetName};
use vt_vschema::{Keyspace, TableName, Vschema};

use crate::{
    intent::list,
    log::{state::State, vschema},
};

/// A warning for each keyspace that has shards, lookup tables or sequences both on `set` and elsewhere.
pub fn split_by_restore(state: &State, set: &ReplicaSetName) -> Vec<String> {
    let all = vschema::of_cluster(state);
    // The other replica sets of these keyspaces, if they have shards both on `set` and elsewhere.
    let others = |keyspaces: &[&KeyspaceName]| {
        let shards = keyspaces.iter().flat_map(|it| state.shards_in(it));
        let mut sets = BTreeSet::from_iter(shards.map(|it| &it.value.replica_set));
        (sets.remove(set) && !sets.is_empty()).then(|| list(sets.iter()))
    };
    let mut notes = Vec::new();
    for name in state.keyspaces.keys() {
        if let Some(others) = others(&[name]) {
            notes.push(format!(
                "keyspace {name} also has shards on {others}: only a part of it is restored, unless you restore {others} to the same time"
            ));
        }
        let used = all.keyspaces.get(name.as_str());
        let used = used.map(|it| keyspaces_used(it, &all)).unwrap_or_default();
        for home in used.iter().filter(|it| *it != name) {
            if let Some(others) = others(&[name, home]) {
                notes.push(format!(
                    "keyspace {name} has lookup tables or sequences in keyspace {home}: they may not match its rows, unless you restore {others} to the same time"
                ));
            }
        }
    }
    notes
}

/// The keyspaces that hold the lookup tables and sequences of this one.
fn keyspaces_used(keyspace: &Keyspace, all: &Vschema) -> BTreeSet<KeyspaceName> {
    let lookups = keyspace.vindexes.values();
    let lookups = lookups.filter_map(|it| it.params.get("table"));
    let sequences = keyspace.tables.values();
    let sequences = sequences.filter_map(|it| Some(&it.auto_increment.as_ref()?.sequence));
    let home = |text: &String| -> Option<KeyspaceName> {
        let name: TableName = text.parse().ok()?;
        let mut keyspaces = all.keyspaces.iter();
        let listed = keyspaces.find(|(_, it)| it.tables.contains_key(&name.table));
        let home = name.keyspace.as_ref().or(listed.map(|it| it.0))?;
        home.parse().ok()
    };
    lookups.chain(sequences).filter_map(home).collect()
}

#[cfg(test)]
mod tests {
    use vt_proto::topology::{self, Shard, VschemaTable};

    use super::*;
    use crate::log::state::Versioned;

    fn stored<T>(value: T) -> Versioned<T> {
        Versioned {
            revision: Default::default(),
            value,
        }
    }

    #[test]
    fn restoring_one_replica_set_warns_about_keyspaces_that_also_use_other_sets() {
        let mut state = State::default();
        for (keyspace, range, set) in [
            ("spread", "-80", "a"),
            ("spread", "80-", "b"),
            ("shop", "-80", "c"),
            ("shop", "80-", "c"),
            ("numbers", "-", "d"),
            ("alone", "-", "e"),
        ] {
            let name: KeyspaceName = keyspace.parse().unwrap();
            let shard = Shard {
                keyspace: name.clone(),
                range: range.parse().unwrap(),
                replica_set: set.parse().unwrap(),
            };
            let key = (name.clone(), shard.range.clone());
            state.shards.insert(key, stored(shard));
            let record = topology::Keyspace::new(name.clone());
            state.keyspaces.insert(name, stored(record));
        }
        let table = VschemaTable {
            keyspace: "shop".parse().unwrap(),
            table: "orders".to_owned(),
            spec_json: r#"{"auto_increment": {"column": "id", "sequence": "numbers.seq"}}"#.into(),
        };
        let key = (table.keyspace.clone(), table.table.clone());
        state.vschema_tables.insert(key, stored(table));
        for (set, words) in [
            ("a", vec!["keyspace spread also has shards on b"]),
            (
                "c",
                vec!["keyspace numbers: they may not match its rows, unless you restore d"],
            ),
            ("d", vec!["keyspace shop has lookup tables or sequences"]),
            ("e", vec![]),
        ] {
            let notes = split_by_restore(&state, &set.parse().unwrap());
            assert_eq!(notes.len(), words.len(), "{notes:?}");
            for (note, words) in notes.iter().zip(words) {
                assert!(note.contains(words), "{note}");
            }
        }
    }
}
