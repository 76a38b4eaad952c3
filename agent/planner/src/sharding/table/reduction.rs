//! Conditions that the planner adds to a table, so that its shards return only rows that the statement can need.

use std::collections::BTreeMap;
use std::rc::Rc;

use vt_sql::{splice::Splices, syntax::NodeId};

/// The conditions added to one table. Each is SQL for one shard, and refers to the table by its alias.
#[derive(Debug, Clone, Default)]
pub struct Reduction {
    /// Conditions on the table's own columns, mostly lists of join keys.
    own: BTreeMap<usize, Vec<Vec<u8>>>,
    /// Semi-joins with other tables of the same shard.
    joined: BTreeMap<usize, Vec<Vec<u8>>>,
    /// The client's conditions with subqueries that the shards evaluate. The answering server does not evaluate them again.
    pub subqueries: Vec<NodeId>,
    /// The SQL of `subqueries`, rewritten for each shard.
    pub subquery_texts: BTreeMap<usize, Vec<Vec<u8>>>,
    /// For each shard, the edits that remove other shards' values from the client's lists of sharding keys.
    pub lists: BTreeMap<usize, Splices>,
    /// Whether any shard gets a long list of values to look up.
    pub has_long_list: bool,
    /// Whether the result is correct only with these conditions. Otherwise they are just an optimization.
    pub is_required: bool,
    pub guards: Guards,
    /// Set if a probe has read all rows of the table that the statement can need.
    pub known_rows: Option<KnownRows>,
}

/// Conditions that hold, or else raise an error.
#[derive(Debug, Clone, Default)]
pub struct Guards {
    /// For a shard that sends its rows.
    pub rows: Vec<Vec<u8>>,
    /// For the WHERE and the HAVING of a shard that groups them first.
    pub grouped_rows: Vec<Vec<u8>>,
    pub groups: Vec<Vec<u8>>,
}

#[derive(Debug, Clone)]
pub struct KnownRows {
    /// The names of the columns that were read.
    pub columns: Vec<String>,
    /// The rows as a JSON array, like those of a fetch.
    pub literal: Rc<[u8]>,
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

    /// The conditions that read other tables.
    pub fn joined(&self, shard: usize) -> impl Iterator<Item = &Vec<u8>> {
        [&self.subquery_texts, &self.joined]
            .into_iter()
            .filter_map(move |it| it.get(&shard))
            .flatten()
    }

    /// Drops the planner's own conditions. Used once the rows that satisfy them are known by primary key.
    pub fn keep_only_clients_conditions(&mut self) {
        self.own.clear();
        self.joined.clear();
    }

    /// Whether the planner has added conditions of its own.
    pub fn has_added(&self) -> bool {
        !self.own.is_empty() || !self.joined.is_empty()
    }

    pub fn is_empty(&self) -> bool {
        !self.has_added() && self.subqueries.is_empty()
    }
}
