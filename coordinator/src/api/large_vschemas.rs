//! Checks a large vschema on a thread of its own. In the node's loop that would delay heartbeats, and could cost the
//! leadership.

use std::sync::Arc;

use tokio::task::spawn_blocking;
use tonic::Status;
use vt_coordinator_core::{
    Core,
    event::Now,
    log::{
        command::Command,
        refusal::Refusal,
        state::{State, Versioned},
    },
};
use vt_proto::epoch::Revision;

use super::{
    error,
    write::{CONFLICTS_MAX, Written, write},
};
use crate::node::{Handle, NodeStatus};

/// With fewer tables in all vschemas, checking them is cheaper than copying the state.
const TABLES_MIN: usize = 200;

/// A value that changes whenever a record that the vschema check reads has changed.
fn stamp(state: &State) -> [(usize, Option<Revision>); 4] {
    fn of<'a, T: 'a>(
        records: impl ExactSizeIterator<Item = &'a Versioned<T>>,
    ) -> (usize, Option<Revision>) {
        (records.len(), records.map(|it| it.revision).max())
    }
    [
        of(state.keyspaces.values()),
        of(state.shards.values()),
        of(state.vschema_tables.values()),
        of(state.workflows.values()),
    ]
}

/// Runs `work` in advance on a copy of the state. The returned function reuses the result unless a keyspace, shard,
/// vschema or workflow has changed; then it runs `work` again. `new_tables` counts the request's tables.
pub(super) async fn ahead<T, F>(
    node: &Handle,
    new_tables: usize,
    work: F,
) -> Result<impl Fn(&State, Now) -> Result<T, Refusal> + Clone + Send + Sync + use<T, F>, Status>
where
    T: Clone + Send + Sync + 'static,
    F: Fn(&State, Now) -> Result<T, Refusal> + Send + Sync + 'static,
{
    let copy = move |core: &Core, status: &NodeStatus| {
        let is_large = new_tables + core.state().vschema_tables.len() >= TABLES_MIN;
        (is_large && status.is_leader).then(|| (core.state().clone(), status.now))
    };
    let (work, mut done) = (Arc::new(work), None);
    if let Some((state, now)) = node.read(false, copy).await.map_err(error::of_read)? {
        let work = Arc::clone(&work);
        done = spawn_blocking(move || Arc::new((stamp(&state), work(&state, now))))
            .await
            .ok();
    }
    Ok(move |state: &State, now: Now| match &done {
        Some(done) if done.0 == stamp(state) => done.1.clone(),
        _ => work(state, now),
    })
}

/// Writes the command that `build` makes. For a large vschema, [`ahead`] first runs `build` outside the main loop.
pub(super) async fn write_ahead(
    node: &Handle,
    request_id: String,
    new_tables: usize,
    build: impl Fn(&State, Now) -> Result<Command, Refusal> + Send + Sync + 'static,
) -> Result<Written, Status> {
    let build = ahead(node, new_tables, build).await?;
    let make = move |core: &Core, id: &str, now| {
        let mut command = build(core.state(), now)?;
        id.clone_into(&mut command.request_id);
        Ok(command)
    };
    write(node, request_id, CONFLICTS_MAX, make).await
}
