//! After a restore, a sequence may be lower than ids that are in use, because their rows may be on other replica sets.
//! So the sequence of a restored replica set is raised above the largest id in use before a router reserves ids from
//! it.

use std::collections::BTreeMap;

use vt_proto::ids::ReplicaSetName;
use vt_proto::routing::RoutingSnapshot;
use vt_sql::splice::quoted;
use vt_vschema::{Keyspace, TableName};
use vt_wire::error_code::{NO_SUCH_TABLE, UNKNOWN_COLUMN};
use vt_wire::result_set::TextResult;

use super::Sequences;
use crate::backend::internal::run_at;
use crate::backend::{Failure, Target, settle};
use crate::error::RouterError;
use crate::state::State;

/// READ UNCOMMITTED sees the ids of open transactions. A locking read could wait for the client's own transaction.
const BEGINNING: [&[u8]; 2] = [
    b"SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED",
    b"START TRANSACTION READ ONLY",
];

/// The queries for one keyspace on one replica set.
struct Queries {
    keyspace: String,
    target: Target,
    texts: Vec<Vec<u8>>,
}

/// One query for each shard of each table that takes numbers from the sequence.
fn queries(snapshot: &RoutingSnapshot, keyspace: &str, sequence: &[u8]) -> Vec<Queries> {
    let is_meant = |name: TableName| {
        name.table.as_bytes() == sequence && name.keyspace.is_none_or(|it| it == keyspace)
    };
    let mut all: BTreeMap<(&str, &ReplicaSetName), Queries> = BTreeMap::new();
    for route in &snapshot.keyspaces {
        let Some(Ok(parsed)) = route.vschema.as_deref().map(Keyspace::parse) else {
            continue;
        };
        for (name, table) in &parsed.document.tables {
            let used = table.auto_increment.as_ref();
            let Some(used) = used.filter(|it| it.sequence.parse::<TableName>().is_ok_and(is_meant))
            else {
                continue;
            };
            for shard in &route.shards {
                let of_set = all
                    .entry((route.name.as_str(), &shard.replica_set))
                    .or_insert_with(|| Queries {
                        keyspace: route.name.to_string(),
                        target: Target::of(shard),
                        texts: Vec::new(),
                    });
                of_set
                    .texts
                    .push(largest_in(&shard.schema, name, &used.column));
            }
        }
    }
    all.into_values().collect()
}

/// The query for a column's largest value. It returns no row for a view, whose definer could show any number.
fn largest_in(schema: &str, table: &str, column: &str) -> Vec<u8> {
    let hex = |text: &str| vt_sql::value::hex(text.as_bytes());
    let rest = format!(
        " AS t) FROM information_schema.tables WHERE table_schema = _utf8mb4 x'{}' AND table_name = _utf8mb4 x'{}' \
         AND table_type = 'BASE TABLE' LIMIT 1",
        hex(schema),
        hex(table)
    );
    let mut sql = b"SELECT (SELECT MAX(t.".to_vec();
    sql.extend(quoted(column.as_bytes()));
    sql.extend(b") FROM ");
    sql.extend(quoted(schema.as_bytes()));
    sql.push(b'.');
    sql.extend(quoted(table.as_bytes()));
    sql.extend(rest.as_bytes());
    sql
}

impl Sequences<'_, '_> {
    /// The largest id in any column that the sequence fills, or zero if there is none.
    pub(super) async fn largest_in_use(
        &self,
        keyspace: &str,
        sequence: &[u8],
    ) -> Result<u64, Failure> {
        let all = queries(&self.worker.topology.load(), keyspace, sequence);
        let mut largest = 0;
        for of_set in all {
            // Use the keyspace's account, because keyspaces that the user may not read can share the sequence.
            let mut state = self.executor.own_account().session_in(&of_set.keyspace)?;
            let found = self.largest_at(&mut state, &of_set).await;
            settle::release(self.worker, &mut state);
            largest = largest.max(found?);
        }
        Ok(largest)
    }

    async fn largest_at(&self, state: &mut State, queries: &Queries) -> Result<u64, Failure> {
        let target = || Some(queries.target.clone());
        for text in BEGINNING {
            run_at(self.worker, state, text, target()).await?;
        }
        let mut largest = 0;
        for text in &queries.texts {
            let answer = match run_at(self.worker, state, text, target()).await {
                // A vschema may name a table or column that does not exist yet.
                Err(Failure::Answer(error))
                    if matches!(error.code(), NO_SUCH_TABLE | UNKNOWN_COLUMN) =>
                {
                    continue;
                }
                done => done?,
            };
            let result = TextResult::parse(&answer, state.shared_capabilities());
            let rows = result.map_err(RouterError::from)?.rows;
            for value in rows.iter().flatten().flatten() {
                largest = largest.max(whole_part(value));
            }
        }
        Ok(largest)
    }
}

/// The integer part of a value. Zero for one that a sequence cannot generate, such as a negative number.
fn whole_part(value: &[u8]) -> u64 {
    let text = String::from_utf8_lossy(value);
    let digits = text.split('.').next().unwrap_or_default();
    digits.parse().unwrap_or(0)
}
