//! Checks the workflow properties that concern one server. They are numbered as in the parent module's list.

use std::collections::BTreeSet;

use super::server::{KEYS, Rows, Server, shard_of};
use crate::check::Violation;

/// Collects the rows of these schemas, checking that each occurs once and in its shard. `is_checked` selects the keys.
fn gathered(
    server: &Server,
    schemas: &[String],
    is_checked: impl Fn(u8) -> bool,
) -> Result<Rows, String> {
    let mut all = Rows::new();
    for (shard, schema) in schemas.iter().enumerate() {
        let table = server
            .table(schema)
            .ok_or(format!("{schema} has no table"))?;
        for (key, row) in table.iter().filter(|it| is_checked(*it.0)) {
            if shard_of(row, schemas.len()) != shard || all.insert(*key, *row).is_some() {
                return Err(format!("row {key} does not belong in {schema}"));
            }
        }
    }
    Ok(all)
}

pub fn copies_follow_the_log(server: &Server) -> Result<(), Violation> {
    let Some(state) = &server.state else {
        return Ok(());
    };
    let changed = server.changed_keys(state.position.0, server.log.len());
    let is_settled = |key| key < state.copied_to.min(KEYS) && !changed.contains(&key);
    let copied =
        gathered(server, &server.direction().1, is_settled).map_err(|it| format!("1: {it}"))?;
    let wanted = server.truth.iter().filter(|it| is_settled(*it.0));
    if copied.iter().eq(wanted) {
        Ok(())
    } else {
        Err(format!(
            "1: the copy has {copied:?}, and the original {:?}",
            server.truth
        ))
    }
}

/// Checks that the tables in use have all acknowledged writes. `switched`: the new tables are the ones in use.
pub fn writes_are_kept(server: &Server, switched: bool) -> Result<(), Violation> {
    let places = &server.places;
    let (used, unused) = if switched {
        (&places.new_homes, &places.old_homes)
    } else {
        (&places.old_homes, &places.new_homes)
    };
    if server.table(&used[0]).is_none()
        || switched && places.is_sharding() && server.table(&unused[0]).is_some()
    {
        return Err(format!(
            "4: switched is {switched}, and the schemas are {:?}",
            server.schemas
        ));
    }
    let found = gathered(server, used, |_| true).map_err(|it| format!("2: {it}"))?;
    if found != server.truth {
        return Err(format!(
            "2: the tables in use have {found:?} instead of {:?}",
            server.truth
        ));
    }
    match server.state.as_ref().map(|it| it.position) {
        Some(position) if server.position(position.0) != position => {
            Err(format!("8: the position {position:?} is not in the log"))
        }
        _ => Ok(()),
    }
}

pub fn nothing_is_left(server: &Server, switched: bool) -> Result<(), Violation> {
    let (number, wanted) = if switched {
        (6, &server.places.new_homes)
    } else {
        (7, &server.places.old_homes)
    };
    if server.schemas.keys().eq(BTreeSet::from_iter(wanted))
        && server.state.is_none()
        && !server.is_locked
    {
        Ok(())
    } else {
        Err(format!(
            "{number}: the schemas {:?} are left",
            server.schemas.keys()
        ))
    }
}
