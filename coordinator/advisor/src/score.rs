//! Scores the cost of a vschema. The unsharded keyspace on one server has load 1 and data 1, and lower is better.
//!
//! The prices are estimates, in units of one statement on one shard. They only have to rank vschemas.

use std::collections::BTreeSet;

use vt_planner::ddl::{Cascade, check_entry, check_foreign_key_mode, unenforceable_keys};
use vt_planner::sharding::ColumnKind;
use vt_sql::{IgnoreCase, ddl::OnChange};
use vt_vschema::{CompiledTable, TableKind};

use crate::catalog::{Cluster, Sharded};
use crate::reach::Reach;
use crate::workload::Statement;

/// The cost of each additional shard that a statement needs.
const SHARD_PRICE: f64 = 0.25;
/// The cost of each statement that the router adds.
const STEP_PRICE: f64 = 1.0;
/// The cost of each additional replica set in a writing transaction. A commit takes as long as about ten queries.
const COMMIT_PRICE: f64 = 10.0;
/// The cost of a join that sends rows between replica sets. It takes several round trips, and has a size limit.
const JOIN_PRICE: f64 = 4.0;
/// Data size costs twice as much as load: replicas can share the reads, but each must store all rows.
const DATA_PRICE: f64 = 2.0;
/// The cost of a refused statement or a key that is no longer enforced. It outweighs any gain in load or data.
pub const REFUSAL_PRICE: f64 = 100.0;

#[derive(Debug, Clone, Default)]
pub struct Planned {
    pub reach: Reach,
    /// The share of the statement's work that falls on the busiest replica set.
    busiest: f64,
    uses_tables: bool,
    is_write: bool,
}

/// The cost of one planned transaction.
#[derive(Debug, Clone, Copy, Default)]
pub struct Cost {
    /// The number of statements that use tables.
    pub statements: f64,
    /// The work of the busiest replica set.
    pub load: f64,
    /// The number of joins between replica sets.
    joins: f64,
    pub shards: usize,
    pub sets: usize,
    pub is_write: bool,
    pub is_refused: bool,
}

fn entry<'a>(sharded: &'a Sharded<'_>, table: usize) -> &'a CompiledTable {
    let name = &sharded.tables.schema.tables[table].name;
    sharded
        .vschema
        .table(name.as_bytes())
        .unwrap_or(CompiledTable::unlisted())
}

/// The share of a table's rows that the fullest replica set has. None: it is a reference table.
fn fullest_share(sharded: &Sharded<'_>, table: usize) -> Option<f64> {
    let entry = entry(sharded, table);
    if matches!(entry.kind, TableKind::Reference { .. }) {
        return None;
    }
    let key = entry
        .primary()
        .filter(|_| entry.pinned.is_none())
        .and_then(|it| it.columns.first());
    let largest = key.map_or(1.0, |it| {
        sharded.tables.schema.tables[table].spread(it).largest
    });
    Some(largest + (1.0 - largest) / sharded.tables.cluster.sets as f64)
}

/// The bytes of a table on the fullest replica set. Each shard has a copy of a reference table.
pub fn fullest_bytes(sharded: &Sharded<'_>, table: usize) -> f64 {
    let Cluster { shards, sets } = sharded.tables.cluster;
    let share = fullest_share(sharded, table).unwrap_or(shards.div_ceil(sets) as f64);
    share * sharded.tables.schema.tables[table].bytes as f64
}

/// The score for a table's bytes on the fullest replica set. A reference table counts once per replica set; otherwise
/// more shards would push small tables to be sharded, and spread the transactions that read them.
pub fn data_price(sharded: &Sharded<'_>, table: usize) -> f64 {
    let bytes = sharded.tables.schema.tables[table].bytes as f64;
    DATA_PRICE * bytes * fullest_share(sharded, table).unwrap_or(1.0)
}

/// The number of the table's foreign keys that a router would enforce, and of its lookups. Each slows its writes.
pub fn costly_keys(sharded: &Sharded<'_>, at: usize) -> usize {
    let (schema, own) = (sharded.tables.schema, entry(sharded, at));
    let keys = schema.foreign_keys(&schema.tables[at]).filter(|key| {
        let parent = sharded.vschema.table(key.parent.as_bytes());
        key.spans_shards(own, parent.unwrap_or(CompiledTable::unlisted()))
    });
    keys.count() + own.owned_lookups().count()
}

/// The constraints that a table would lose under the vschema, or why its entry would be refused.
pub fn problems(sharded: &Sharded<'_>, at: usize) -> Vec<String> {
    let (schema, entry) = (sharded.tables.schema, entry(sharded, at));
    let (table, vschema) = (&schema.tables[at], &sharded.vschema);
    let (mut facts, keys) = (table.facts(), schema.keys(table));
    facts
        .cascades
        .extend(keys.foreign.iter().map(|key| Cascade {
            columns: key.columns.iter().map(|it| it.to_lower_name()).collect(),
            parent: key.parent.clone().into_bytes(),
            deletes_rows: key.action(true) == OnChange::Cascade,
            copies_updates: key.action(false) == OnChange::Cascade,
            sets_null: [key.action(true), key.action(false)].contains(&OnChange::SetNull),
        }));
    let triggers = schema
        .programs
        .all
        .iter()
        .filter(|it| it.table.as_ref() == Some(&table.name));
    facts.triggers.extend(triggers.map(|it| it.body.clone()));
    let mut problems = Vec::from_iter(check_entry(&facts, None, entry).err());
    problems.extend(
        keys.foreign
            .first()
            .and_then(|_| check_foreign_key_mode(&facts.name, vschema).err()),
    );
    problems.extend(unenforceable_keys(&facts, &keys, vschema));
    let columns = entry.primary().into_iter().flat_map(|it| &it.columns);
    for column in columns.filter(|it| table.spread(it).has_null) {
        problems.push(format!(
            "the sharding column {column} of {} has NULL in some rows; give them a value",
            table.name
        ));
    }
    problems
}

impl Planned {
    pub fn of(statement: &Statement, sharded: &Sharded<'_>) -> Self {
        let shares = statement
            .tables
            .iter()
            .filter_map(|it| fullest_share(sharded, *it));
        Self {
            reach: Reach::of(statement, sharded),
            busiest: shares.fold(1.0 / sharded.tables.cluster.sets as f64, f64::max),
            uses_tables: !statement.tables.is_empty() && !statement.has_unknown_table,
            is_write: statement.is_write,
        }
    }
}

impl Cost {
    pub fn of<'a>(statements: impl Iterator<Item = &'a Planned>, cluster: Cluster) -> Self {
        let (mut cost, mut shards) = (Self::default(), BTreeSet::<usize>::new());
        for statement in statements {
            let reach = &statement.reach;
            cost.is_refused |= reach.refusal.is_some();
            if !statement.uses_tables {
                continue;
            }
            let further = reach.shards.len().saturating_sub(1) as f64;
            cost.load += statement.busiest
                * (1.0 + SHARD_PRICE * further + STEP_PRICE * reach.extra_steps as f64);
            cost.statements += 1.0;
            cost.joins += f64::from(reach.ships_rows);
            cost.is_write |= statement.is_write;
            shards.extend(&reach.shards);
        }
        cost.shards = shards.len();
        cost.sets = BTreeSet::from_iter(shards.iter().map(|it| cluster.set_of(*it))).len();
        cost
    }

    /// The transaction's cost: its load, plus the latency of joins and commits across replica sets.
    pub fn price(self) -> f64 {
        let further = |count: usize| count.saturating_sub(1) as f64;
        let for_set = if self.is_write {
            COMMIT_PRICE
        } else {
            SHARD_PRICE
        };
        self.load + JOIN_PRICE * self.joins + for_set * further(self.sets)
    }
}

/// Advice for a table whose sharding column is text under a collation for which different bytes can be equal. The
/// planner then cannot tell in which shard a join finds its partner.
pub fn collation_hint(sharded: &Sharded<'_>, at: usize) -> Option<String> {
    let table = &sharded.tables.schema.tables[at];
    let [name] = &entry(sharded, at).primary()?.columns[..] else {
        return None;
    };
    let mut columns = table.columns.iter();
    let column = columns.find(|it| it.name.eq_ignore_ascii_case(name))?;
    let is_loose = match column.kind {
        ColumnKind::Text => column.collation != "utf8mb4_0900_bin",
        kind => kind == ColumnKind::FixedText,
    };
    is_loose.then(|| {
        format!(
            "a join on {}.{name} looks up each value in all shards; if case, accents and trailing spaces may count, make \
             it and the columns that refer to it VARCHAR with utf8mb4_0900_bin",
            table.name
        )
    })
}
