//! Reports how a workload would run under a vschema, and compares the best vschemas that the search has found.

use std::collections::BTreeMap;

use serde::Serialize;
use vt_vschema::Keyspace;

use crate::catalog::{Cluster, Sharded, Tables};
use crate::placement::document;
use crate::recording::{Recording, digest};
use crate::schema::Schema;
use crate::score::{Cost, Planned, collation_hint, fullest_bytes, problems};
use crate::search::Search;
use crate::workload::Workload;

const SUGGESTIONS_MAX: usize = 3;

#[derive(Debug, Clone, Default, Serialize)]
pub struct Report {
    /// Problems that must be fixed before `vtctl keyspace shard`, whatever the vschema is.
    pub obstacles: Vec<String>,
    /// The ways in which the vschema does not fit the tables.
    pub problems: Vec<String>,
    /// Changes to the tables that would make statements faster.
    pub hints: Vec<String>,
    pub transactions: Shares,
    /// The load of the busiest replica set, relative to the unsharded keyspace (1.0).
    pub load: f64,
    /// The data size of the fullest replica set, relative to the unsharded keyspace (1.0).
    pub data: f64,
    /// Statements that the planner refuses. This list and the following ones have the most frequent first.
    pub refused: Vec<Statement>,
    /// Statements that need more than half of the shards.
    pub scattered: Vec<Statement>,
    /// Statements that name a table that the keyspace does not have.
    pub not_planned: Vec<Statement>,
}

/// Fractions of the transactions that use a table or are refused, by how many shards they need. They add up to 1.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Shares {
    pub one_shard: f64,
    /// The fraction of transactions that need several shards of one replica set.
    pub one_set: f64,
    pub several_sets: f64,
    pub refused: f64,
}

#[derive(Debug, Clone, Default, Serialize)]
pub struct Statement {
    /// The statement's text without its values.
    pub text: String,
    /// How often the statement ran during the recording, estimated from the example transactions.
    pub count: u64,
    /// Why the statement is refused, or how to avoid running it on most shards.
    pub advice: String,
    /// The statement sends rows from one replica set to another, which fails with error 1104 if they are too many.
    pub ships_rows: bool,
}

#[derive(Debug, Clone, Serialize)]
pub struct Suggestion {
    pub vschema: Keyspace,
    /// For each table, how it is placed.
    pub tables: BTreeMap<String, String>,
    pub score: f64,
    pub report: Report,
}

/// Reports how the workload would run under `vschema`; tables it omits are pinned. Fails if the planner refuses it.
pub fn check(
    schema: &Schema,
    recording: &Recording,
    mut vschema: Keyspace,
    cluster: Cluster,
) -> Result<Report, String> {
    for table in &schema.tables {
        vschema
            .tables
            .entry(table.name.clone())
            .or_insert_with(|| vt_vschema::Table {
                pinned: "00".to_owned(),
                ..Default::default()
            });
    }
    let tables = Tables::new(schema, cluster);
    Ok(report(
        &tables.sharded(vschema)?,
        &Workload::of(recording, schema),
    ))
}

/// Finds the best vschemas, the best first. `progress` is called with the completed and the total number of steps.
pub fn suggest(
    schema: &Schema,
    recording: &Recording,
    cluster: Cluster,
    progress: &mut dyn FnMut(usize, usize),
) -> Result<Vec<Suggestion>, String> {
    let (tables, workload) = (
        Tables::new(schema, cluster),
        Workload::of(recording, schema),
    );
    let layouts = Search::new(&tables, &workload).run(progress);
    let suggestions = layouts.iter().take(SUGGESTIONS_MAX).map(|layout| {
        let mut vschema = document(schema, layout.placements.iter().enumerate());
        crate::ties::disable_routines(schema, &mut vschema);
        let placed = schema.tables.iter().zip(&layout.placements);
        Ok(Suggestion {
            report: report(&tables.sharded(vschema.clone())?, &workload),
            tables: placed
                .map(|(table, it)| (table.name.clone(), it.describe(table)))
                .collect(),
            score: layout.score,
            vschema,
        })
    });
    suggestions.collect()
}

fn report(sharded: &Sharded<'_>, workload: &Workload) -> Report {
    let (schema, cluster) = (sharded.tables.schema, sharded.tables.cluster);
    let planned = Vec::from_iter(
        workload
            .statements
            .iter()
            .map(|it| Planned::of(it, sharded)),
    );
    let (mut shares, mut counts) = ([0.0; 4], vec![0.0; planned.len()]);
    let (mut load, mut statements) = (0.0, 0.0);
    for transaction in &workload.transactions {
        let (own, weight) = (transaction.statements.iter(), transaction.weight);
        own.clone().for_each(|it| counts[*it] += weight);
        let cost = Cost::of(own.map(|it| &planned[*it]), cluster);
        load += weight * cost.load;
        statements += weight * cost.statements;
        shares[match cost {
            Cost {
                is_refused: true, ..
            } => 3,
            Cost {
                statements: 0.0, ..
            } => continue,
            Cost { sets: 2.., .. } => 2,
            Cost { shards: 2.., .. } => 1,
            _ => 0,
        }] += weight;
    }
    let all = shares.iter().sum::<f64>().max(1.0);
    let [one_shard, one_set, several_sets, refused] = shares.map(|it| it / all);
    let tables = 0..schema.tables.len();
    let bytes = schema.tables.iter().map(|it| it.bytes as f64).sum::<f64>();
    let listed = |is_wanted: &dyn Fn(usize) -> bool| list(workload, &planned, &counts, is_wanted);
    let is_refused = |at: usize| planned[at].reach.refusal.is_some();
    Report {
        obstacles: obstacles(sharded),
        problems: tables
            .clone()
            .flat_map(|it| problems(sharded, it))
            .chain(schema.programs.problems(&sharded.vschema))
            .collect(),
        hints: Vec::from_iter(
            tables
                .clone()
                .filter_map(|it| collation_hint(sharded, it))
                .chain(crate::ties::hints(schema, &sharded.vschema)),
        ),
        transactions: Shares {
            one_shard,
            one_set,
            several_sets,
            refused,
        },
        load: load / f64::max(statements, 1.0),
        data: tables.map(|it| fullest_bytes(sharded, it)).sum::<f64>() / bytes.max(1.0),
        refused: listed(&is_refused),
        scattered: listed(&|at| {
            !is_refused(at) && planned[at].reach.shards.len() > cluster.shards / 2
        }),
        not_planned: listed(&|at| workload.statements[at].has_unknown_table),
    }
}

fn obstacles(sharded: &Sharded<'_>) -> Vec<String> {
    let schema = sharded.tables.schema;
    let is_whole = |table: &crate::Table| {
        let entry = sharded.vschema.table(table.name.as_bytes());
        entry.is_none_or(|it| it.pinned.is_some())
    };
    let keyless = schema.tables.iter().filter(|it| !it.has_key() && !is_whole(it)).map(|it| {
        format!(
            "table {} has no primary key, which the copy to several shards needs; add one as docs/operations/add-a-primary-key.md describes",
            it.name
        )
    });
    keyless.collect()
}

fn list(
    workload: &Workload,
    planned: &[Planned],
    counts: &[f64],
    is_wanted: &dyn Fn(usize) -> bool,
) -> Vec<Statement> {
    let mut all: BTreeMap<String, (f64, Statement)> = BTreeMap::new();
    for at in (0..planned.len()).filter(|it| is_wanted(*it)) {
        let (reach, statement) = (&planned[at].reach, &workload.statements[at]);
        let (count, listed) = all.entry(digest(&statement.sql)).or_default();
        *count += counts[at];
        listed.ships_rows |= reach.ships_rows;
        listed.advice = reach
            .refusal
            .clone()
            .or(reach.advice.clone())
            .unwrap_or_default();
    }
    let mut all = Vec::from_iter(all.into_iter().map(|(text, (count, it))| Statement {
        text,
        count: count.round() as u64,
        ..it
    }));
    all.sort_by_key(|it| std::cmp::Reverse(it.count));
    all
}
