//! Notes the keys that DDL may be about to drop or rename, for streams that lag. The agent would miss one that is new.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use vt_planner::ddl::{Changes, Verb};
use vt_proto::key_history::Key;

use super::Inspector;
use super::facts::{literal, text};
use crate::backend::Failure;
use crate::rights::has;

/// A quick test that is true for all such DDL.
pub fn may_end_keys(sql: &[u8]) -> bool {
    has(sql, b"rename")
        || has(sql, b"change")
        || has(sql, b"drop") && (has(sql, b"alter") || has(sql, b"index"))
}

pub(super) async fn note_keys(inspector: &Inspector<'_>, changes: &Changes) -> Result<(), Failure> {
    let altered = changes
        .tables
        .iter()
        .filter(|_| changes.verb == Verb::AlterTable);
    let names = Vec::from_iter(
        altered
            .chain(changes.renames.iter().map(|it| &it.0))
            .map(|it| literal(it)),
    );
    if names.is_empty() {
        return Ok(());
    }
    let (shard, names) = (inspector.any_shard(), names.join(", "));
    let condition = format!(
        "k.table_schema = {} AND (k.table_name IN ({names}) OR k.referenced_table_name IN ({names})) AND {}",
        literal(shard.schema.as_bytes()),
        Key::MAY_BE_NEEDED
    );
    let rows = inspector
        .catalog_at(shard, Key::query(&condition))
        .await?
        .into_iter();
    let mut keys = Key::of_rows(rows.map(|row| Vec::from_iter(row.into_iter().map(text))));
    keys.retain(Key::is_needed);
    if keys.is_empty() {
        return Ok(());
    }
    let (worker, sql) = (inspector.account.worker, Key::note(&keys));
    let snapshot = worker.topology.load();
    let shards = snapshot
        .keyspace(inspector.keyspace().name)
        .into_iter()
        .flat_map(|it| &it.shards);
    let primaries =
        shards.filter_map(|it| Some(&snapshot.replica_set(&it.replica_set)?.primary.as_ref()?.1));
    join_all(
        BTreeSet::from_iter(primaries)
            .into_iter()
            .map(|it| worker.pool.try_each(it, vec![sql.clone()])),
    )
    .await;
    Ok(())
}
