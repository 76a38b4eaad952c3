//! Runs the check of a unique key that spans shards.

use vt_planner::sharding::{KeyIds, KeyValues, Refusal, UniqueCheck, UniqueSearch};

use crate::literals::rows_of;
use crate::servers::{ERRORS_OF_WAITING, Lookups, Row, Servers};

/// MySQL's ER_LOCK_NOWAIT.
const LOCKED: u16 = 3572;

pub async fn check_unique<S: Servers>(
    servers: &mut S,
    check: &UniqueCheck,
) -> Result<(), S::Error> {
    let are_generated = check.is_for_late_ids();
    if are_generated && !servers.is_late_with_ids() {
        return Ok(());
    }
    let (search, mut stored) = (&check.search, Vec::new());
    for (shard, query) in &check.queries {
        let rows = rows_of(servers, query).await?.into_iter();
        stored.extend(rows.map(|it| (*shard, it)));
    }
    if let Some(KeyIds::Given(sequence, at)) = &check.ids {
        let ids = check.rows.iter().chain(&stored);
        let ids = ids.filter_map(|it| str::from_utf8(&it.1[*at]).ok()?.parse::<u64>().ok());
        if let Some((first, last)) = ids.clone().min().zip(ids.max()) {
            servers.await_generated(sequence, first..=last).await?;
        }
    }
    let given = check
        .rows
        .chunks(UniqueSearch::ROWS_MAX)
        .map(|it| (it, false));
    for (rows, are_computed) in
        given.chain(stored.chunks(UniqueSearch::ROWS_MAX).map(|it| (it, true)))
    {
        // In the client's transaction the search would lock a gap in every shard, and block other INSERTs there. A
        // READ UNCOMMITTED connection locks none. It must not wait, because the lock may be the client's own.
        let before = servers.set_lookups(Lookups::Uncommitted);
        let mut found = first_duplicate(servers, search, rows, " FOR SHARE NOWAIT").await;
        if matches!(found, Ok(None)) {
            found = servers.confirm_primaries().await.map(|()| None);
        }
        servers.set_lookups(before);
        match found.as_ref().map_err(S::error_code) {
            Ok(None) => continue,
            Ok(Some(_)) => {}
            Err(Some(code)) if code == LOCKED || ERRORS_OF_WAITING.contains(&code) => {}
            Err(_) => return found.map(drop),
        }
        if let Some(row) = first_duplicate(servers, search, rows, " FOR SHARE").await? {
            let refusal = match (check.is_upsert, are_computed) {
                // The next attempt gets other ids.
                _ if are_generated => Refusal::Overtaken,
                (true, true) => Refusal::ComputedConflict,
                // The planner has looked for this row, so it is new.
                (true, false) => Refusal::Overtaken,
                (false, _) => search.duplicate(&row, rows, &servers.dialect().0),
            };
            return Err(refusal.into());
        }
        servers.rely_on_locks();
        servers.note_moves(&check.arrivals);
    }
    Ok(())
}

/// A row of another shard with the values of one of `rows`. `lock` is the locking clause.
pub async fn first_duplicate<S: Servers>(
    servers: &mut S,
    search: &UniqueSearch,
    rows: &[(usize, KeyValues)],
    lock: &str,
) -> Result<Option<Row>, S::Error> {
    for part in search.queries(rows, lock) {
        let sql = part.text.bytes.clone();
        if let Some(row) = servers.query(Some(&part), sql).await?.rows.pop() {
            return Ok(Some(row));
        }
    }
    Ok(None)
}
