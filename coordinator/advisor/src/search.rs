//! Searches for the cheapest placement of all tables. The search is deterministic.
//!
//! A family is a set of columns, one per table, related by foreign keys, joins or equal values. The search starts once
//! from each family, then changes one table or one family at a time for as long as that lowers the score.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use vt_sql::IgnoreCase;

use crate::catalog::{Sharded, Tables};
use crate::placement::{Placement, document};
use crate::schema::{Table, can_shard_by};
use crate::score::{Cost, Planned, REFUSAL_PRICE, costly_keys, data_price, problems};
use crate::ties::ties;
use crate::workload::{ColumnId, Usage, Workload};

const KEYS_PER_TABLE_MAX: usize = 8;
const FAMILIES_MAX: usize = 16;
const ROUNDS_MAX: usize = 8;
/// Two columns are sharded alike (one family) if their values are equal in at least this share of transactions.
const TIE_MIN: f64 = 0.5;
/// The minimum ratio of distinct values to rows for a search lookup. Below it, one value is found in most shards.
const DISTINCT_MIN: f64 = 0.25;
/// The sample of a column says little if one value has more than this share of the rows.
const LARGEST_MAX: f64 = 0.1;
/// A table stays pinned unless another placement lowers the score by this much.
const GAIN_MIN: f64 = 0.000_1;
/// The score of a lookup or of a foreign key that spans shards, besides what it costs the recorded statements.
const KEY_PRICE: f64 = 2.0 * GAIN_MIN;
/// A table is no reference table if more than this share of the statements that use it write to it.
const REFERENCE_WRITES_MAX: f64 = 0.01;

type Family = BTreeMap<usize, usize>;
/// Some tables, each with its placement.
type Subset = Vec<(usize, Placement)>;

/// A placement for every table.
#[derive(Debug, Clone)]
pub struct Layout {
    pub placements: Vec<Placement>,
    pub score: f64,
    /// For each statement of the workload, the index of its plan in [`Search::planned`].
    statements: Vec<usize>,
    transactions: Vec<f64>,
    tables: Vec<f64>,
}

pub struct Search<'a> {
    tables: &'a Tables<'a>,
    workload: &'a Workload,
    usage: Usage,
    /// For each table: its columns that are worth trying, its statements, and its transactions.
    keys: Vec<Vec<usize>>,
    statements: Vec<Vec<usize>>,
    transactions: Vec<BTreeSet<usize>>,
    /// For each table, whether it may be a reference table.
    may_be_copied: Vec<bool>,
    /// The weight of all statements that use tables, and the bytes of all tables.
    totals: (f64, f64),
    /// Compiled vschemas by subset of tables. A plan depends only on a few tables, so most are reused.
    vschemas: HashMap<Subset, Option<Sharded<'a>>>,
    known: HashMap<(usize, Subset), usize>,
    planned: Vec<Planned>,
}

fn keys_of(at: usize, table: &Table, usage: &Usage) -> Vec<usize> {
    let is_usable = |column: &usize| {
        let column = &table.columns[*column];
        // A row with NULL could not be stored. Few values do not show that a nullable column always gets one.
        let spread = table.spreads.get(&column.name.to_lower_name());
        can_shard_by(column)
            && (!column.is_nullable
                || spread.is_some_and(|it| !it.has_null && it.largest <= LARGEST_MAX))
    };
    let rank = |column: usize| {
        let is_unique = |it: &crate::Index| {
            it.is_unique && it.columns.first().and_then(|it| table.position(it)) == Some(column)
        };
        let ties = usage
            .ties
            .range(((at, column), (0, 0))..((at, column + 1), (0, 0)));
        let tie = ties
            .map(|it| *it.1)
            .filter(|it| *it >= TIE_MIN)
            .sum::<f64>();
        let searches = usage.searches.get(&(at, column)).map_or(0.0, |it| it + 1.0);
        searches + tie + f64::from(table.indexes.iter().any(is_unique))
    };
    let mut keys = Vec::from_iter(
        (0..table.columns.len())
            .filter(is_usable)
            .filter(|it| rank(*it) > 0.0),
    );
    keys.sort_by(|one, other| rank(*other).total_cmp(&rank(*one)));
    keys.truncate(KEYS_PER_TABLE_MAX);
    keys
}

impl<'a> Search<'a> {
    pub fn new(tables: &'a Tables<'a>, workload: &'a Workload) -> Self {
        let all = &tables.schema.tables;
        let usage = workload.usage(tables.schema);
        let (mut statements, mut transactions) = (
            vec![Vec::new(); all.len()],
            vec![BTreeSet::new(); all.len()],
        );
        for (at, statement) in workload.statements.iter().enumerate() {
            statement
                .relevant
                .iter()
                .for_each(|it| statements[*it].push(at));
        }
        let (mut weight, ties) = (0.0, ties(tables.schema));
        // For each table, the weight of all statements that use it, and of its writes.
        let mut uses = vec![(0.0, 0.0); all.len()];
        for (at, transaction) in workload.transactions.iter().enumerate() {
            for statement in transaction
                .statements
                .iter()
                .map(|it| &workload.statements[*it])
            {
                weight += transaction.weight * f64::from(!statement.tables.is_empty());
                for table in &statement.relevant {
                    transactions[*table].insert(at);
                }
                for table in &statement.tables {
                    uses[*table].0 += transaction.weight;
                    uses[*table].1 += transaction.weight * f64::from(statement.is_write);
                }
            }
        }
        Self {
            keys: all
                .iter()
                .enumerate()
                .map(|(at, it)| {
                    if ties[at].is_some() {
                        Vec::new()
                    } else {
                        keys_of(at, it, &usage)
                    }
                })
                .collect(),
            may_be_copied: uses
                .iter()
                .zip(&ties)
                .map(|((all, writes), tie)| tie.is_none() && *writes <= all * REFERENCE_WRITES_MAX)
                .collect(),
            totals: (
                weight.max(1.0),
                all.iter().map(|it| it.bytes as f64).sum::<f64>().max(1.0),
            ),
            tables,
            workload,
            usage,
            statements,
            transactions,
            vschemas: HashMap::new(),
            known: HashMap::new(),
            planned: vec![Planned::default()],
        }
    }

    /// Returns the distinct layouts found, the best first. `progress` gets the completed and total number of starts.
    pub fn run(&mut self, progress: &mut dyn FnMut(usize, usize)) -> Vec<Layout> {
        let count = self.keys.len();
        let empty = Layout {
            placements: vec![Placement::Pinned; count],
            score: 0.0,
            statements: vec![0; self.workload.statements.len()],
            transactions: vec![0.0; self.workload.transactions.len()],
            tables: vec![0.0; count],
        };
        let pinned = self.changed(
            &empty,
            (0..count).map(|it| (it, Placement::Pinned)).collect(),
        );
        let families = self.families();
        let mut found = Vec::new();
        for (done, family) in families.iter().enumerate() {
            progress(done, families.len());
            let start = self.changed(&pinned, subset(family));
            // Improve without trying other column families, or most starts would end in one layout and leave no choice.
            found.push(self.improved(start, &[]));
        }
        found.push(self.improved(pinned, &[]));
        let order = |one: &Layout, other: &Layout| one.score.total_cmp(&other.score);
        found.sort_by(order);
        let best = self.improved(found.remove(0), &families);
        found.insert(0, best);
        let mut seen = BTreeSet::new();
        found.retain(|it| seen.insert(it.placements.clone()));
        found
    }

    fn families(&self) -> Vec<Family> {
        let all = self.keys.iter().enumerate();
        let mut starts =
            Vec::from_iter(all.flat_map(|(table, keys)| keys.iter().map(move |it| (table, *it))));
        let weight = |column: &ColumnId| {
            let searches = self.usage.searches.get(column).unwrap_or(&0.0) / self.totals.0;
            searches + self.tables.schema.tables[column.0].bytes as f64 / self.totals.1
        };
        starts.sort_by(|one, other| weight(other).total_cmp(&weight(one)));
        let mut families = Vec::new();
        for start in starts {
            let family = self.family(start);
            if families.len() < FAMILIES_MAX && !families.contains(&family) {
                families.push(family);
            }
        }
        families
    }

    /// Builds a family from `start` by adding the most strongly related column, until no other table has a related one.
    fn family(&self, start: ColumnId) -> Family {
        let (mut family, mut next) = (Family::new(), Some(start));
        let mut ties: BTreeMap<ColumnId, f64> = BTreeMap::new();
        while let Some((table, column)) = next {
            family.insert(table, column);
            let own = self
                .usage
                .ties
                .range(((table, column), (0, 0))..((table, column + 1), (0, 0)));
            for ((_, other), tie) in own.filter(|it| *it.1 >= TIE_MIN) {
                *ties.entry(*other).or_default() += tie;
            }
            ties.retain(|it, _| !family.contains_key(&it.0) && self.keys[it.0].contains(&it.1));
            next = ties
                .iter()
                .max_by(|one, other| one.1.total_cmp(other.1))
                .map(|it| *it.0);
        }
        family
    }

    fn improved(&mut self, mut layout: Layout, families: &[Family]) -> Layout {
        for _ in 0..ROUNDS_MAX {
            let before = layout.score;
            for table in 0..self.keys.len() {
                for placement in self.choices(table, &layout.placements[table]) {
                    self.try_change(&mut layout, vec![(table, placement)]);
                }
            }
            for family in families {
                self.try_change(&mut layout, subset(family));
            }
            if layout.score >= before {
                break;
            }
        }
        layout
    }

    fn try_change(&mut self, layout: &mut Layout, mut change: Subset) {
        change.retain(|(table, placement)| layout.placements[*table] != *placement);
        if !change.is_empty() {
            let other = self.changed(layout, change);
            if other.score < layout.score - GAIN_MIN / 100.0 {
                *layout = other;
            }
        }
    }

    fn choices(&self, at: usize, present: &Placement) -> Vec<Placement> {
        let table = &self.tables.schema.tables[at];
        let mut choices = vec![Placement::Pinned];
        // An empty table is never made a reference table, because nothing shows that it will stay small.
        choices.extend(
            (!table.spreads.is_empty() && table.has_key() && self.may_be_copied[at])
                .then_some(Placement::Reference),
        );
        choices.extend(self.keys[at].iter().copied().map(Placement::by));
        let Placement::Sharded { column, searched } = present else {
            return choices;
        };
        let indexed = table
            .indexes
            .iter()
            .filter_map(|it| table.position(it.columns.first()?));
        for other in BTreeSet::from_iter(indexed.filter(|it| it != column)) {
            let definition = &table.columns[other];
            let spread = table.spread(&definition.name);
            let is_selective = spread.distinct >= DISTINCT_MIN && spread.largest <= LARGEST_MAX;
            if is_selective
                && can_shard_by(definition)
                && self.usage.searches.contains_key(&(at, other))
            {
                let searched = searched ^ &BTreeSet::from([other]);
                choices.push(Placement::Sharded {
                    column: *column,
                    searched,
                });
            }
        }
        choices
    }

    /// Returns the layout with the change applied. Only the affected statements and tables are scored again.
    fn changed(&mut self, layout: &Layout, change: Subset) -> Layout {
        let (mut layout, workload, schema) = (layout.clone(), self.workload, self.tables.schema);
        let changed = BTreeSet::from_iter(change.iter().map(|it| it.0));
        for (table, placement) in change {
            layout.placements[table] = placement;
        }
        let statements = changed.iter().flat_map(|it| &self.statements[*it]);
        for at in BTreeSet::from_iter(statements.copied()) {
            layout.statements[at] = self.plan(at, &layout.placements);
        }
        for at in BTreeSet::from_iter(changed.iter().flat_map(|it| &self.transactions[*it])) {
            let transaction = &workload.transactions[*at];
            let planned = transaction
                .statements
                .iter()
                .map(|it| &self.planned[layout.statements[*it]]);
            let cost = Cost::of(planned, self.tables.cluster);
            layout.transactions[*at] = transaction.weight * cost.price() / self.totals.0
                + REFUSAL_PRICE * f64::from(cost.is_refused);
        }
        for (at, table) in schema.tables.iter().enumerate() {
            let parents = schema
                .foreign_keys(table)
                .filter_map(|it| schema.position(it.parent.as_bytes()));
            let related = BTreeSet::from_iter(parents.chain([at]));
            if related.is_disjoint(&changed) {
                continue;
            }
            let (bytes, is_pinned) = (self.totals.1, layout.placements[at] == Placement::Pinned);
            let price = |it: &Sharded<'_>| {
                data_price(it, at) / bytes
                    + KEY_PRICE * costly_keys(it, at) as f64
                    + REFUSAL_PRICE * problems(it, at).len() as f64
            };
            let price = self
                .vschema(own(&related, &layout.placements))
                .map_or(REFUSAL_PRICE, price);
            layout.tables[at] = price + GAIN_MIN * f64::from(!is_pinned);
        }
        layout.score = layout.transactions.iter().chain(&layout.tables).sum();
        layout
    }

    /// The compiled vschema for these tables. None: the planner refuses it.
    fn vschema(&mut self, subset: Subset) -> Option<&Sharded<'a>> {
        let tables = self.tables;
        let compile = |subset: &Subset| {
            tables
                .sharded(document(
                    tables.schema,
                    subset.iter().map(|it| (it.0, &it.1)),
                ))
                .ok()
        };
        self.vschemas
            .entry(subset)
            .or_insert_with_key(compile)
            .as_ref()
    }

    fn plan(&mut self, at: usize, placements: &[Placement]) -> usize {
        let statement = &self.workload.statements[at];
        let key = (at, own(&statement.relevant, placements));
        if let Some(known) = self.known.get(&key) {
            return *known;
        }
        let planned = self
            .vschema(key.1.clone())
            .map(|it| Planned::of(statement, it));
        self.planned.push(planned.unwrap_or_default());
        self.known.insert(key, self.planned.len() - 1);
        self.planned.len() - 1
    }
}

fn subset(family: &Family) -> Subset {
    family
        .iter()
        .map(|(table, column)| (*table, Placement::by(*column)))
        .collect()
}

fn own(tables: &BTreeSet<usize>, placements: &[Placement]) -> Subset {
    tables
        .iter()
        .map(|it| (*it, placements[*it].clone()))
        .collect()
}
