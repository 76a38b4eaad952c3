//! Gives a keyspace new shards and a new vschema, on the replica set where it is.

use vt_proto::{
    ids::KeyspaceName,
    keyrange::{BOUNDARY_LENGTH_MAX, KeyRange},
    workflow::{Kind, Sharding},
};
use vt_vschema::{Finding, Keyspace, Vschema};

use super::WorkflowKind;
use crate::log::checks::{check_limits, list, new_errors, refuse};
use crate::log::{refusal::Refusal, state::State, vschema};
use crate::workflow::layouts::{self, Layout, SHARDS_MAX, Switched, names_fit};

const DEFAULT_SHARDS: u16 = 16;

pub struct ShardKeyspace<'a>(pub &'a Sharding);

impl WorkflowKind for ShardKeyspace<'_> {
    fn accept(&self, state: &State, keyspace: &KeyspaceName) -> Result<Kind, Refusal> {
        let mut sharding = self.0.clone();
        let mut homes = state.shards_in(keyspace).map(|it| &it.value.replica_set);
        sharding.replica_set = homes.next().cloned();
        if homes.any(|it| Some(it) != sharding.replica_set.as_ref()) {
            return refuse(format!(
                "the shards of {keyspace} are on several replica sets: bring them to one with `vtctl shard move`, or use `vtctl shard split`"
            ));
        }
        sharding.vschema_before = layouts::present_vschema(state, keyspace);
        if sharding.vschema.is_empty() {
            sharding.vschema.clone_from(&sharding.vschema_before);
        }
        let shards = state.shards_in(keyspace).map(|it| it.value.range.clone());
        sharding.shards_before = shards.filter(|it| !it.is_full()).collect();
        sharding.shards = match (sharding.shards, sharding.shards_before.len()) {
            (0, 0) => DEFAULT_SHARDS,
            (0, today) => u16::try_from(today).unwrap_or(u16::MAX),
            (wanted, _) => wanted,
        };
        let mut past = layouts::past_shards(state, keyspace);
        past.push(sharding.shards_before.clone());
        sharding.padding = padding(keyspace, sharding.shards, &past);
        check(state, keyspace, &sharding)?;
        Ok(Kind::ShardKeyspace(sharding))
    }

    fn undo<'a>(&self, it: &Switched<'a>, layout: &mut Layout<'a>) {
        layouts::undo(it, &mut layout.shards);
        layout.vschema = it.workflow.layout(!it.switch.forward).map(|it| it.1);
    }
}

/// How many zeros to append to the new shards' bounds: the fewest that give names never used before, or else the least
/// recently used names. A router with outdated routing must find no tables under the old names.
fn padding(keyspace: &KeyspaceName, shards: u16, past: &[Vec<KeyRange>]) -> u8 {
    let spellings = (0..BOUNDARY_LENGTH_MAX as u8).map(|padding| {
        let sharding = Sharding {
            shards,
            padding,
            ..Sharding::default()
        };
        (padding, sharding.ranges())
    });
    let last_use = |ranges: &[KeyRange]| {
        past.iter()
            .rposition(|layout| layout.iter().any(|it| ranges.contains(it)))
    };
    spellings
        .filter(|(_, ranges)| names_fit(keyspace, ranges))
        .min_by_key(|(_, ranges)| last_use(ranges))
        .map_or(0, |(padding, _)| padding)
}

fn check(state: &State, keyspace: &KeyspaceName, sharding: &Sharding) -> Result<(), Refusal> {
    let (ranges, parts) = (sharding.ranges(), &sharding.vschema);
    if sharding.vschema_before == *parts {
        if vschema::document(state, keyspace).is_none() {
            return refuse(format!(
                "keyspace {keyspace} is unsharded, so it needs a vschema: see `vtctl vschema suggest`"
            ));
        }
        if sharding.shards_before.len().max(1) == ranges.len() {
            return refuse(format!(
                "keyspace {keyspace} is sharded already, with this vschema and number of shards"
            ));
        }
    }
    if !(2..=SHARDS_MAX.into()).contains(&ranges.len()) {
        return refuse(format!(
            "a running keyspace can be divided into 2 to {SHARDS_MAX} shards"
        ));
    }
    let mut today = state.shards_in(keyspace);
    if !names_fit(keyspace, &ranges) || today.any(|it| ranges.contains(&it.value.range)) {
        return refuse(format!(
            "the name {keyspace} is too long for the schemas of shards"
        ));
    }
    let texts = parts
        .iter()
        .map(|(table, spec)| (table.as_str(), spec.as_str()));
    check_limits(state, keyspace, &texts.clone().collect(), parts)?;
    let text = vschema::join(texts);
    let invalid = |findings: Vec<Finding>| {
        Refusal::invalid(format!(
            "the vschema is invalid: {}",
            list(findings.iter().take(5))
        ))
    };
    let document = Keyspace::parse(&text).map_err(invalid)?.document;
    if !document.sharded || parts.iter().any(|(table, _)| table == vschema::RULES) {
        return refuse(
            "the vschema must say \"sharded\": true, and have no routing rules".to_owned(),
        );
    }
    let before = vschema::of_cluster(state);
    if let Some((other, table)) = shared_lookup(&before, keyspace.as_str()) {
        return refuse(format!(
            "keyspace {other} finds its rows by the lookup table {keyspace}.{table}, which the workflow would fill anew; remove that vindex from {other}"
        ));
    }
    let mut after = before.clone();
    after.keyspaces.insert(keyspace.to_string(), document);
    let errors = new_errors(&before, &after);
    if !errors.is_empty() {
        return Err(invalid(errors));
    }
    Ok(())
}

/// Finds another keyspace that reads a lookup table of `keyspace`, and that table. The reader would miss new entries.
fn shared_lookup(all: &Vschema, keyspace: &str) -> Option<(String, String)> {
    let own = all.keyspaces.get(keyspace)?.compile().ok()?;
    let filled = own.tables().flat_map(|(_, table)| table.owned_lookups());
    let filled = Vec::from_iter(filled.map(|(_, lookup)| lookup.table_name()));
    let mut others = all.keyspaces.iter().filter(|(name, _)| *name != keyspace);
    others.find_map(|(name, document)| {
        let other = document.compile().ok()?;
        let vindexes = other.tables().flat_map(|(_, table)| &table.vindexes);
        let shared = vindexes
            .filter_map(|it| it.vindex.lookup())
            .find(|it| it.keyspace() == Some(keyspace) && filled.contains(&it.table_name()))?;
        Some((name.clone(), shared.table_name().to_owned()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_shards_do_not_reuse_the_names_of_recent_shards() {
        let (shop, mut past) = ("shop".parse().unwrap(), vec![KeyRange::split(2)]);
        assert_eq!(padding(&shop, 4, &past), 0);
        let paddings = [(); 9].map(|()| {
            let zeros = padding(&shop, 2, &past);
            let ranges = KeyRange::split(2).into_iter();
            past.push(ranges.map(|it| it.padded(zeros)).collect());
            zeros
        });
        assert_eq!(paddings, [1, 2, 3, 4, 5, 6, 7, 0, 1]);
        assert_eq!(past[1][0].schema_name(&shop), "shop$_8000");
    }

    #[test]
    fn a_lookup_vindex_table_shared_with_another_keyspace_is_detected() {
        let keyspace = |owner: &str, table: &str| {
            let text = format!(
                r#"{{"sharded": true, "tables": {{"t": {{"column_vindexes": [{{"column": "a", "name": "hash"}}, {{"column": "b", "name": "l"}}]}}}},
                    "vindexes": {{"hash": {{"type": "hash"}},
                    "l": {{"type": "lookup_unique", {owner} "params": {{"table": "{table}", "from": "b", "to": "id"}}}}}}}}"#
            );
            Keyspace::parse(&text).unwrap().document
        };
        for (table, is_shared) in [("shop.ids", true), ("shop.other", false), ("ids", false)] {
            let mut all = Vschema::default();
            all.keyspaces
                .insert("shop".to_owned(), keyspace(r#""owner": "t","#, "ids"));
            all.keyspaces
                .insert("billing".to_owned(), keyspace("", table));
            assert_eq!(shared_lookup(&all, "shop").is_some(), is_shared, "{table}");
        }
    }
}
