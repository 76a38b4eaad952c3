//! Splits or merges some shards of a keyspace, on the replica set where they are.

use std::collections::BTreeSet;

use vt_proto::{
    ids::KeyspaceName,
    keyrange::{BOUNDARY_LENGTH_MAX, KeyRange, check_cover},
    workflow::{Kind, Split},
};

use super::WorkflowKind;
use crate::log::checks::{list, refuse};
use crate::log::{refusal::Refusal, state::State, vschema};
use crate::workflow::layouts::{self, SHARDS_MAX, names_fit};

pub struct SplitShards<'a>(pub &'a Split);

impl WorkflowKind for SplitShards<'_> {
    /// Replaces the ranges of a request by the shards that they cover, and chooses the new ones.
    fn accept(&self, state: &State, keyspace: &KeyspaceName) -> Result<Kind, Refusal> {
        if vschema::document(state, keyspace).is_none() {
            return refuse(format!(
                "keyspace {keyspace} has no vschema that says how to divide its rows: use `vtctl keyspace shard`"
            ));
        }
        let shards = layouts::shards_within(state, keyspace, &self.0.before)?;
        let homes = BTreeSet::from_iter(shards.iter().map(|it| &it.replica_set));
        let ([first, ..], [.., last], 1) = (&shards[..], &shards[..], homes.len()) else {
            return refuse(format!(
                "these shards are on {}: bring them to one replica set with `vtctl shard move` first",
                list(homes.iter())
            ));
        };
        let before = Vec::from_iter(shards.iter().map(|it| it.range.clone()));
        let mut after = self.0.after.clone();
        if after.is_empty() {
            after = match self.0.parts {
                1 => vec![first.range.up_to(&last.range)],
                parts => {
                    let divided: Option<Vec<_>> =
                        before.iter().map(|it| it.divided(parts)).collect();
                    divided.unwrap_or_default().concat()
                }
            };
        }
        after.sort();
        check_ranges(state, keyspace, &before, &after)?;
        // The new shards get unused names: a router with outdated routing must find no tables under the old ones.
        let past = layouts::past_shards(state, keyspace).concat();
        for range in &mut after {
            let mut spellings = (0..BOUNDARY_LENGTH_MAX as u8).map(|it| range.clone().padded(it));
            let is_fresh =
                |it: &KeyRange| !past.contains(it) && names_fit(keyspace, std::slice::from_ref(it));
            *range = spellings.find(is_fresh).unwrap_or_else(|| range.clone());
        }
        Ok(Kind::SplitShards(Split {
            parts: after.len() as u16,
            before,
            after,
            vschema: layouts::present_vschema(state, keyspace),
            replica_set: Some(first.replica_set.clone()),
        }))
    }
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
    if names_fit(keyspace, after) {
        Ok(())
    } else {
        refuse(format!(
            "the name {keyspace} is too long for the schemas of these shards"
        ))
    }
}
