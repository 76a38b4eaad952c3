//! Compares a replica's rows with its primary's while both are in use, without reading the binary log.
//!
//! The two are never read at the same position, so a row that differs is only a suspect, and is cleared if any later
//! read finds it equal. Otherwise it is locked on the primary until the replica has caught up, and must then be equal.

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

/// The maximum number of tables that a check lists as different, and likewise as not compared.
const LISTED_MAX: usize = 100;
/// Attempts per table. DDL can abort the comparison of a table, which then restarts with the new definition.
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
    // Leave out system schemas, and the scratch schemas for trying out DDL, which exist only on the primary.
    let sql = format!(
        "SELECT table_schema, table_name FROM information_schema.tables WHERE table_type = 'BASE TABLE' \
         AND table_schema NOT IN ('mysql', 'sys', 'performance_schema', '{}') AND LOCATE('{SCHEMA_PREFIX}trial', table_schema) <> 1",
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
    fn a_recorded_difference_is_kept_until_a_later_check_finds_the_table_equal() {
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
