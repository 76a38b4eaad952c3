//! Shards as `vtctl shard list` shows them.

use serde::Serialize;
use vt_proto::{
    text::{bytes_text, or_dash},
    wire::ShardView,
};

use crate::output;

/// A shard as it is printed. Its size figures are missing until its primary has measured them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Shard {
    pub keyspace: String,
    pub range: String,
    pub replica_set: String,
    pub rows: Option<u64>,
    pub bytes: Option<u64>,
    pub rows_read_per_s: Option<u64>,
    pub rows_written_per_s: Option<u64>,
}

impl From<ShardView> for Shard {
    fn from(view: ShardView) -> Self {
        let usage = view.usage.as_ref();
        Self {
            rows: usage.map(|it| it.rows),
            bytes: usage.map(|it| it.bytes),
            rows_read_per_s: usage.map(|it| it.rows_read_per_s),
            rows_written_per_s: usage.map(|it| it.rows_written_per_s),
            keyspace: view.keyspace,
            range: view.range,
            replica_set: view.replica_set,
        }
    }
}

pub fn table(shards: &[Shard]) -> String {
    if shards.is_empty() {
        return "there are no shards: create a keyspace with `vtctl keyspace create`".to_owned();
    }
    let row = |it: &Shard| {
        [
            format!("{}/{}", it.keyspace, it.range),
            it.replica_set.clone(),
            or_dash(it.rows),
            or_dash(it.bytes.map(bytes_text)),
            or_dash(it.rows_read_per_s),
            or_dash(it.rows_written_per_s),
        ]
    };
    output::table(
        [
            "SHARD",
            "REPLICA SET",
            "ROWS",
            "SIZE",
            "READ/S",
            "WRITTEN/S",
        ],
        shards.iter().map(row),
    )
}
