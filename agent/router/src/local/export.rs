//! SHOW VITRAIL EXPORT: what a dump has to know about the session's keyspace, and cannot find out with its user's rights.

use std::collections::BTreeSet;

use vt_wire::result_set::{Column, TextResult};

use super::LocalReply;
use crate::admission::Admission;
use crate::backend::own_account::OwnAccount;
use crate::backend::{Failure, Target, Worker, internal};
use crate::error::RouterError;
use crate::state::{Database, Role, State};

/// Counts routines, triggers and events. MySQL hides them from a user who may not change or run them.
const COUNT_PROGRAMS: &[u8] = b"SELECT \
    (SELECT COUNT(*) FROM information_schema.routines WHERE routine_schema = DATABASE()) + \
    (SELECT COUNT(*) FROM information_schema.triggers WHERE trigger_schema = DATABASE()) + \
    (SELECT COUNT(*) FROM information_schema.events WHERE event_schema = DATABASE())";

pub(super) async fn show_export(worker: &Worker, state: &State) -> Result<LocalReply, Failure> {
    let database = state.database().ok_or(RouterError::NoDatabase)?;
    Admission::new(worker, state).check_entry(database)?;
    let snapshot = worker.topology.load();
    let unknown = || RouterError::UnknownDatabase(database.name().to_owned());
    let keyspace = snapshot.keyspace(database.name()).ok_or_else(unknown)?;
    let mut shards = Vec::from_iter(&keyspace.shards);
    if let Database::Shard { range, .. } = database
        && shards.iter().any(|it| it.range == *range)
    {
        shards.retain(|it| it.range == *range);
    }
    let first = shards.first().ok_or_else(unknown)?;
    let (role, mut state) = (state.role(), OwnAccount::of(worker, state).session());
    // Use the session's tablet role, so that a dump from replicas works without a primary.
    let name = database.name().to_owned();
    state.common.database = Some(Database::Keyspace { name, role });
    let mut request = internal::request(COUNT_PROGRAMS, &state)?;
    request.target = Some(Target::of(first));
    let (_, answer) = internal::run_once(worker.side(), &mut state, &mut request).await?;
    let counted = TextResult::parse(&answer, state.shared_capabilities());
    let mut row = counted.map_err(RouterError::from)?.rows.concat();
    // Each replica applies its part of a commit across replica sets at its own pace, so a dump may see only some.
    let sets = BTreeSet::from_iter(shards.iter().map(|it| &it.replica_set));
    let is_partial = sets.len() > 1 && matches!(role, Role::Replica | Role::Rdonly);
    row.push(Some(u8::from(is_partial).to_string().into_bytes()));
    let columns = ["Programs", "Partial_commits"].map(|it| Column::text(it.as_bytes()));
    Ok(LocalReply::rows(columns.into(), vec![row]))
}
