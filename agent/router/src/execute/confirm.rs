//! Asks the servers whether a statement may use the definitions that its thread has cached.

use std::time::Duration;

use futures_util::future::select_ok;
use tokio::time::{sleep, timeout};
use vt_planner::sharding::{Fetch, NEUTRAL_SCHEMA, Part, Shard};
use vt_proto::definition_version::{self, LEASE};
use vt_sql::splice::qualified;

use super::Executor;
use crate::backend::Failure;
use crate::backend::own_account::{OwnAccount, WITHOUT_INTERNAL_TABLE, if_table_exists, number};
use crate::catalog::{StatementCatalog, Version, is_open, is_sharded};
use crate::definitions::{Inspector, may_be_changed_by_programs};
use crate::error::RouterError;
use crate::state::Role;

/// The next replica set is asked after this time, so that a primary that hangs keeps only its own shards waiting.
const PATIENCE: Duration = Duration::from_millis(300);

pub(super) async fn confirm_definitions(account: OwnAccount<'_>, catalog: &mut StatementCatalog) {
    let (cache, snapshot) = (&account.worker.catalog, account.worker.topology.load());
    cache.add_sources(catalog, &snapshot);
    if catalog.needs_servers() {
        Box::pin(ask_servers(account, catalog)).await;
    }
}

async fn ask_servers(account: OwnAccount<'_>, catalog: &mut StatementCatalog) {
    let (cache, snapshot) = (&account.worker.catalog, account.worker.topology.load());
    let ask = async |sets| version_of(account, sets).await;
    cache.confirm(catalog, &snapshot, ask).await;
    for (keyspace, is_steady) in catalog.unsharded() {
        // After an error, the statement reads its tables for itself, or does not need them.
        if let Ok(inspector) = Inspector::new(account, keyspace)
            && let Ok(Ok(may_change)) = timeout(LEASE, may_be_changed_by_programs(&inspector)).await
        {
            is_steady.get_or_init(|| !may_change);
        }
    }
}

async fn version_of(account: OwnAccount<'_>, sets: Vec<usize>) -> Version {
    if sets.is_empty() {
        return Version::Away;
    }
    let ask = async |(turn, set): (u32, usize)| {
        if turn > 0 {
            sleep(PATIENCE * turn).await;
        }
        let part = Part::new(set, NEUTRAL_SCHEMA.to_owned(), definition_version::query());
        match account.catalog_rows(&part).await {
            Ok(rows) => {
                let number = rows.first().and_then(|it| number(it.first())).ok_or(())?;
                Ok(Version::Of { set, number })
            }
            Err(Failure::Answer(error)) if WITHOUT_INTERNAL_TABLE.contains(&error.code()) => {
                Ok(Version::Missing)
            }
            Err(_) => Err(()),
        }
    };
    let each = (0..).zip(sets).map(|it| Box::pin(ask(it)));
    match timeout(LEASE, select_ok(each)).await {
        Ok(Ok((version, _))) => version,
        _ => Version::Unknown,
    }
}

/// Whether a session that reads on replicas must ask the primary for a definition, because it shares the primaries' cache.
pub(super) fn needs_primary(executor: &Executor<'_>, shard: &Shard) -> bool {
    let (worker, role) = (executor.worker, executor.state.role());
    role != Role::Primary
        && !worker.catalog.follows_replicas(role)
        && worker
            .catalog
            .target(shard)
            .is_ok_and(|it| is_open(&worker.topology.load(), &it))
        && !worker.catalog.is_silent(shard.set)
}

/// Fails if rows are to come from a temporary table of an unsharded keyspace. They were planned with the columns of the
/// permanent table that it hides.
pub(super) async fn refuse_temporary(
    executor: &mut Executor<'_>,
    fetches: &[Fetch],
) -> Result<(), Failure> {
    let own = executor
        .state
        .lease
        .as_ref()
        .map(|it| executor.worker.catalog.number(&it.place.replica_set));
    let snapshot = executor.worker.topology.load();
    let is_unsharded = |it: &str| snapshot.keyspace(it).is_some_and(|it| !is_sharded(it));
    for fetch in fetches
        .iter()
        .filter(|it| Some(it.part.set) == own && is_unsharded(&it.part.schema))
    {
        let table = qualified(&fetch.part.schema, fetch.table.as_bytes());
        let question = executor.here([b"SHOW CREATE TABLE ", &table[..]].concat());
        let shown = if_table_exists(executor.result_of(&question).await)?;
        let definition = shown.and_then(|mut it| it.rows.pop()?.pop()?);
        if definition.is_some_and(|it| it.starts_with(b"CREATE TEMPORARY")) {
            return Err(RouterError::construct(
                "a temporary table of an unsharded keyspace in a statement over several replica sets; create it in the sharded keyspace",
            )
            .into());
        }
    }
    Ok(())
}
