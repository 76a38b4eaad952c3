//! Compares a replica's rows with its primary's while both are in use, without reading the binary log.
//!
//! The two are never read at the same position, so a row that differs is only a suspect. It is cleared if it is equal in
//! any later read. One that stays is locked on the primary until the replica has caught up: then the two must be equal.

mod pair;
mod queries;
mod table;

use tokio::sync::watch;
use vt_backup::Server;
use vt_proto::{
    wire::{RowCheck, TableDifference},
    workflow::SCHEMA_PREFIX,
};

pub use self::pair::Pace;
use self::{pair::Pair, table::Comparison};
use crate::{
    error::{Error, Result},
    plan::table::Name,
};

/// How many tables a check lists as different, and as not compared.
const LISTED_MAX: usize = 100;
/// DDL can end the comparison of a table, which then starts again with the new definition.
const ATTEMPTS: u32 = 3;

/// Compares the tables after `last_table`, and keeps `state` current. An error means that a server is not usable.
pub async fn compare(
    primary: &Server,
    replica: &Server,
    pace: Pace,
    state: &watch::Sender<RowCheck>,
) -> Result<()> {
    let mut pair = Pair::open(primary, replica, pace).await?;
    pair.catch_up().await?;
    // Trial tables of schema changes exist only on the primary.
    let sql = format!(
        "SELECT table_schema, table_name FROM information_schema.tables WHERE table_type = 'BASE TABLE' \
         AND table_schema NOT IN ('mysql', 'sys', 'performance_schema', '{}', '{SCHEMA_PREFIX}trial')",
        vt_proto::atomic_commit::SCHEMA
    );
    let listed = pair.primary.texts(&sql).await?;
    let mut names = Vec::from_iter(
        listed
            .iter()
            .map(|[schema, table]| Name::new(schema, table)),
    );
    names.sort_by_cached_key(Name::to_string);
    state.send_modify(|it| {
        it.differences.retain(|old| {
            names
                .binary_search_by_key(&old.table, Name::to_string)
                .is_ok()
        });
        it.tables = names.len() as u64;
        names.retain(|name| name.to_string() > it.last_table);
        it.tables_done = it.tables - names.len() as u64;
    });
    for name in &names {
        let mut table = Comparison {
            pair: &mut pair,
            name,
            state,
            found: Vec::new(),
        };
        let mut outcome = table.run().await;
        for _ in 1..ATTEMPTS {
            if table.found.is_empty() && matches!(outcome, Err(Error::Server { .. })) {
                outcome = table.run().await;
            }
        }
        if table.found.is_empty() && matches!(outcome, Err(Error::Temporary(_))) {
            return outcome;
        }
        state.send_modify(|it| record(it, name.to_string(), table.found, outcome.err()));
    }
    Ok(())
}

fn record(check: &mut RowCheck, table: String, rows: Vec<String>, error: Option<Error>) {
    if error.is_none() || !rows.is_empty() {
        check.differences.retain(|it| it.table != table);
    }
    check
        .unchecked
        .extend(error.map(|it| format!("{table}: {it}")));
    check.unchecked.truncate(LISTED_MAX);
    check.last_table.clone_from(&table);
    check.tables_done += 1;
    if !rows.is_empty() && check.differences.len() < LISTED_MAX {
        check.differences.push(TableDifference { table, rows });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_stays_until_its_table_is_found_equal() {
        let mut check = RowCheck::default();
        record(&mut check, "t".into(), vec!["id = 1".into()], None);
        record(&mut check, "u".into(), Vec::new(), None);
        record(
            &mut check,
            "t".into(),
            Vec::new(),
            Some(Error::Stop("busy".into())),
        );
        assert_eq!(check.differences[0].rows, ["id = 1"]);
        assert_eq!(check.unchecked, ["t: busy"]);
        record(&mut check, "t".into(), Vec::new(), None);
        assert_eq!(check.differences, []);
    }
}
