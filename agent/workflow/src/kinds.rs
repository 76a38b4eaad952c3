//! The kinds of workflows. Each implements the trait of either the key-based or the event-based copy.

mod alter_table;
mod move_shards;
mod move_tables;
mod shard_keyspace;
mod split_shards;

use vt_backup::Server;
use vt_proto::{
    wire::{WorkflowCheckResult as Checked, WorkflowOrder},
    workflow::Kind,
};

use self::{
    alter_table::AlterTable, move_shards::MoveShards, move_tables::MoveTables,
    shard_keyspace::ShardKeyspace, split_shards::SplitShards,
};
use crate::apply::{events, keys};
use crate::error::Result;
use crate::frame::process::{Process, workflow_of};

/// Runs until the process gets no more orders. Dropping the future closes its connections, which rolls back and unlocks.
pub async fn run(process: Process) {
    process.run(work).await;
}

async fn work(process: &mut Process) -> Result<()> {
    match process.kind()? {
        Kind::AlterTable(record) => keys::work(process, &AlterTable(record)).await,
        Kind::ShardKeyspace(_) => keys::work(process, &ShardKeyspace).await,
        Kind::SplitShards(_) => keys::work(process, &SplitShards).await,
        Kind::MoveShards(_) => events::work(process, &MoveShards).await,
        Kind::MoveTables(_) => events::work(process, &MoveTables).await,
    }
}

/// Checks on this primary whether a workflow can start. The check changes nothing that is replicated.
pub async fn check(server: &Server, order: &WorkflowOrder) -> Result<Checked> {
    match workflow_of(order)?.kind {
        Kind::AlterTable(record) => keys::check(server, order, &AlterTable(record)).await,
        Kind::ShardKeyspace(_) => keys::check(server, order, &ShardKeyspace).await,
        Kind::SplitShards(_) => keys::check(server, order, &SplitShards).await,
        Kind::MoveShards(_) => events::check(server, order, &MoveShards).await,
        Kind::MoveTables(_) => events::check(server, order, &MoveTables).await,
    }
}
