//! Conditions that the planner adds to a table, so that its shards return only rows that the statement can need.

use std::collections::BTreeMap;

use crate::syntax::NodeId;

/// Each condition is SQL for one shard, and names the table by its alias.
#[derive(Debug, Clone, Default)]
pub struct Reduction {
    /// Conditions on the table's own columns, mostly lists of join keys.
    own: BTreeMap<usize, Vec<Vec<u8>>>,
    /// Conditions that read other tables of the same shard.
    joined: BTreeMap<usize, Vec<Vec<u8>>>,
    /// The client's conditions among `joined`. The answering server does not evaluate them again.
    pub subqueries: Vec<NodeId>,
    /// The answer is right only with these conditions. Otherwise they just save work.
    pub is_required: bool,
}

impl Reduction {
    pub fn add_own(&mut self, shard: usize, condition: Vec<u8>) {
        self.own.entry(shard).or_default().push(condition);
    }

    pub fn add_joined(&mut self, shard: usize, condition: Vec<u8>) {
        self.joined.entry(shard).or_default().push(condition);
    }

    pub fn own(&self, shard: usize) -> &[Vec<u8>] {
        self.own.get(&shard).map_or(&[], Vec::as_slice)
    }

    pub fn joined(&self, shard: usize) -> &[Vec<u8>] {
        self.joined.get(&shard).map_or(&[], Vec::as_slice)
    }

    pub fn is_empty(&self) -> bool {
        self.own.is_empty() && self.joined.is_empty()
    }
}
