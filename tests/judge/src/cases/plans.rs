//! Reads Vitess's plan for a statement. If that plan sends one query to the servers, ours must reach the same shards.

use std::collections::BTreeSet;

use serde_json::Value as Json;
use vt_vschema::vindex::Destination;

use super::comparison::with_values;
use super::rows::{Maker, value};
use super::tables::Table;
use crate::world::{TestKeyspace, World};

/// Whether Vitess' one-step plan reaches the schemas in `ours`. `None` if it has more steps or its shards are unclear.
pub fn is_same(
    plan: &Json,
    ours: &BTreeSet<String>,
    world: &World,
    tables: &[Table],
) -> Option<bool> {
    let operator = plan
        .get("Instructions")
        .filter(|it| it.get("Inputs").is_none())?;
    let variant = operator["Variant"]
        .as_str()
        .or(operator["OperatorType"].as_str())?;
    // These plans need at most one shard. Even if no row can match, we query one for the columns and COUNT(*).
    if let "Reference" | "DBA" | "None" | "Lock" | "Next" | "VindexMap" = variant {
        return Some(ours.len() <= 1);
    }
    let place = world.place(operator["Keyspace"]["Name"].as_str()?)?;
    let shards = match variant {
        "Scatter" | "Unsharded" | "ByDestination" => (0..place.shards.len()).collect(),
        "EqualUnique" | "Equal" | "IN" | "MultiEqual" | "SubShard" => {
            by_values(operator, place, tables)?
        }
        _ => return None,
    };
    Some(
        *ours
            == shards
                .iter()
                .map(|it| place.shards[*it].schema.clone())
                .collect()
            || shards.is_empty() && ours.len() == 1,
    )
}

fn by_values(operator: &Json, place: &TestKeyspace, tables: &[Table]) -> Option<Vec<usize>> {
    let name = operator["Vindex"].as_str()?;
    let makers = || tables.iter().map(|it| Maker::new(it, place));
    // Vitess gives the keyspace id of a pinned table as a value of the `binary` vindex.
    if let Some(id) = makers()
        .find_map(|it| it.described?.pinned.clone())
        .filter(|_| name == "binary")
    {
        return Some(place.owners(&id, &id.next()));
    }
    let vindex = place.vschema.as_ref()?.vindex(name.as_bytes())?;
    let columns = operator["Values"]
        .as_array()?
        .iter()
        .map(|it| it.as_str().map(with_values));
    let columns: Vec<String> = columns.collect::<Option<_>>()?;
    let rows: Vec<Vec<&str>> = match &columns[..] {
        [only] => only
            .trim_matches(['(', ')'])
            .split(", ")
            .map(|it| vec![it])
            .collect(),
        several => vec![several.iter().map(String::as_str).collect()],
    };
    let mut shards = Vec::new();
    for row in rows {
        if !row
            .iter()
            .all(|it| it.ends_with('\'') || it.parse::<i64>().is_ok())
        {
            return None;
        }
        let found = match vindex.function() {
            Some(function) => function.map(&row.iter().map(|it| value(it)).collect::<Vec<_>>()),
            None => makers()
                .find_map(|it| it.looked_up(name, row[0]))
                .map_or(Destination::None, Destination::One),
        };
        shards.extend(match found {
            Destination::One(id) => place.owners(&id, &id.next()),
            Destination::Range { from, to } => {
                place.owners(&from, to.as_deref().unwrap_or_default())
            }
            Destination::None => Vec::new(),
        });
    }
    Some(shards)
}
