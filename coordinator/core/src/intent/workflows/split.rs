//! Checks a request to split or merge some shards of a keyspace, on the replica set where they are.

use std::collections::BTreeSet;

use vt_proto::{
    ids::KeyspaceName,
    keyrange::{BOUNDARY_LENGTH_MAX, KeyRange, check_cover},
    workflow::Sharding,
};

use super::layout::{SHARDS_MAX, names_fit};
use crate::{
    intent::{list, refuse},
    log::{refusal::Refusal, state::State, vschema},
    workflow,
};

/// Replaces the ranges of a request by the shards that they cover, and chooses the new ones.
pub(super) fn resolve(
    state: &State,
    keyspace: &KeyspaceName,
    split: &mut Sharding,
) -> Result<(), Refusal> {
    if vschema::document(state, keyspace).is_none() {
        return refuse(format!(
            "keyspace {keyspace} has no vschema that says how to divide its rows: use `vtctl keyspace shard`"
        ));
    }
    let shards = super::shards_within(state, keyspace, &split.shards_before)?;
    let homes = BTreeSet::from_iter(shards.iter().map(|it| &it.replica_set));
    let ([first, ..], [.., last], 1) = (&shards[..], &shards[..], homes.len()) else {
        return refuse(format!(
            "these shards are on {}: bring them to one replica set with `vtctl shard move` first",
            list(homes.iter())
        ));
    };
    let before = Vec::from_iter(shards.iter().map(|it| it.range.clone()));
    if split.split_ranges.is_empty() {
        split.split_ranges = match split.shards {
            1 => vec![first.range.up_to(&last.range)],
            parts => {
                let divided: Option<Vec<_>> = before.iter().map(|it| it.divided(parts)).collect();
                divided.unwrap_or_default().concat()
            }
        };
    }
    split.split_ranges.sort();
    check_ranges(state, keyspace, &before, &split.split_ranges)?;
    // A router that has missed a switch must find no tables under the names that it knows.
    let past =
        workflow::shardings(state, keyspace).flat_map(|it| [it.layout(false), it.layout(true)]);
    let past = Vec::from_iter(past.flatten().flat_map(|it| it.0));
    for range in &mut split.split_ranges {
        let mut spellings = (0..BOUNDARY_LENGTH_MAX as u8).map(|it| range.clone().padded(it));
        let is_fresh =
            |it: &KeyRange| !past.contains(it) && names_fit(keyspace, std::slice::from_ref(it));
        *range = spellings.find(is_fresh).unwrap_or_else(|| range.clone());
    }
    let parts = vschema::parts(state, keyspace);
    split.vschema = parts
        .map(|(table, spec)| (table.to_owned(), spec.to_owned()))
        .collect();
    split.vschema_before.clone_from(&split.vschema);
    (split.shards, split.padding) = (split.split_ranges.len() as u16, 0);
    (split.shards_before, split.replica_set) = (before, Some(first.replica_set.clone()));
    Ok(())
}

fn check_ranges(
    state: &State,
    keyspace: &KeyspaceName,
    before: &[KeyRange],
    after: &[KeyRange],
) -> Result<(), Refusal> {
    let today = state.shards_in(keyspace).map(|it| &it.value.range);
    let all = Vec::from_iter(today.filter(|it| !before.contains(it)).chain(after));
    if let Some(same) = after.iter().find(|new| {
        before
            .iter()
            .any(|it| it.short_bounds() == new.short_bounds())
    }) {
        return refuse(format!(
            "shard {keyspace}/{same} would stay as it is: leave it out"
        ));
    }
    if let Err(why) = check_cover(all.iter().copied()) {
        return refuse(format!(
            "the new shards must cover exactly what the old ones cover: {why}"
        ));
    }
    if all.len() > SHARDS_MAX.into() {
        return refuse(format!(
            "a running keyspace can be divided into at most {SHARDS_MAX} shards"
        ));
    }
    match names_fit(keyspace, after) {
        true => Ok(()),
        false => refuse(format!(
            "the name {keyspace} is too long for the schemas of these shards"
        )),
    }
}
