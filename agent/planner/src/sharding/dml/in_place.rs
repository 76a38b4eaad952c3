//! Runs an UPDATE or DELETE as the client wrote it: on the one server with all affected rows, or on each shard.

use vt_sql::{splice::qualified, syntax::NodeKind};

use crate::sharding::context::Statement;
use crate::sharding::plan::{Part, Route};
use crate::sharding::refusal::Refusal;
use crate::sharding::route::joins::follow_joins;
use crate::sharding::select::target::Target;
use crate::sharding::table::{RoutedTable, changed, reads_snapshot};

/// The servers that get the statement, each with the shards that it needs of the tables.
pub enum InPlace<'s, 'a> {
    One(Target, &'s [RoutedTable<'a>]),
    Each(Vec<(Target, Vec<RoutedTable<'a>>)>),
}

impl<'s, 'a> InPlace<'s, 'a> {
    /// Finds the servers for an UPDATE or DELETE. `None` if the shards cannot run it independently.
    pub fn of(statement: &Statement<'_>, all: &'s [RoutedTable<'a>]) -> Option<Self> {
        let changed = &Vec::from_iter(changed(statement, all));
        match one_server(all, changed) {
            Some(target) => Some(InPlace::One(target, all)),
            None => for_each_shard(statement, all, changed).map(InPlace::Each),
        }
    }

    pub fn reads_other_shards(&self) -> bool {
        match self {
            InPlace::One(target, all) => reads_other_shards(all, target.set),
            InPlace::Each(shards) => shards
                .iter()
                .any(|(target, here)| reads_other_shards(here, target.set)),
        }
    }

    /// Whether its shards would each read the write's sources from another snapshot.
    pub fn mixes_snapshots(&self, statement: &Statement<'_>) -> bool {
        matches!(self, InPlace::Each(shards) if shards.len() > 1 && reads_snapshot(statement, &shards[0].1))
    }

    pub fn route(self, statement: &Statement<'_>) -> Result<Route, Refusal> {
        match self {
            InPlace::One(target, all) => part(statement, target, all).map(Route::One),
            InPlace::Each(shards) => {
                let parts = shards
                    .into_iter()
                    .map(|(target, here)| part(statement, target, &here));
                parts.collect::<Result<_, _>>().map(Route::Each)
            }
        }
    }
}

/// Whether running the statement on this replica set would need a union of shards, or a fetch from another one.
fn reads_other_shards(all: &[RoutedTable<'_>], set: usize) -> bool {
    all.iter().any(|table| {
        let is_here = |shard: &usize| table.keyspace.shards[*shard].set == set;
        match &table.shards[..] {
            [] => false,
            shards => shards.len() > 1 && !table.is_copied || !shards.iter().any(is_here),
        }
    })
}

/// The one server that has all affected rows, if each changed table needs only one shard.
fn one_server(all: &[RoutedTable<'_>], changed: &[&RoutedTable<'_>]) -> Option<Target> {
    let mut target: Option<Target> = None;
    for used in changed {
        let [shard] = used.shards[..] else {
            used.shards.is_empty().then_some(())?;
            continue;
        };
        let own = Target::at(&used.keyspace, shard);
        if target.as_ref().is_some_and(|it| it.set != own.set) {
            return None;
        }
        target.get_or_insert(own);
    }
    // No row can match, so any server that has the table can answer.
    let any = || {
        changed
            .first()
            .map_or_else(|| Target::of(all), |it| Target::at(&it.keyspace, 0))
    };
    Some(target.unwrap_or_else(any))
}

/// The target and tables of one statement per shard, if the shards are independent: no LIMIT spans them, none reads
/// what another changes, and rows that change together are in the same shard.
fn for_each_shard<'a>(
    statement: &Statement<'_>,
    all: &[RoutedTable<'a>],
    changed: &[&RoutedTable<'_>],
) -> Option<Vec<(Target, Vec<RoutedTable<'a>>)>> {
    let tree = statement.tree;
    let has_limit = tree.child(tree.root(), |it| matches!(it, NodeKind::Limit { .. }));
    let reads_changed = all.iter().any(|read| {
        let mut changed = changed.iter();
        changed.any(|it| it.id != read.id && it.name == read.name)
    });
    if has_limit.is_some() || reads_changed {
        return None;
    }
    let is_changed = |used: &RoutedTable<'_>| changed.iter().any(|it| it.id == used.id);
    for base in changed {
        let with_shard = |shard: usize| {
            let mut here: Vec<RoutedTable<'a>> = all.to_vec();
            for used in here.iter_mut().filter(|it| it.id == base.id) {
                used.shards = vec![shard];
            }
            follow_joins(statement, &mut here);
            let is_here = |it: &RoutedTable<'_>| it.shards.iter().all(|other| *other == shard);
            let mut others = here.iter().filter(|it| is_changed(it));
            others
                .all(is_here)
                .then(|| (Target::at(&base.keyspace, shard), here))
        };
        let shards = base.shards.iter().map(|shard| with_shard(*shard));
        if let Some(shards) = shards.collect() {
            return Some(shards);
        }
    }
    None
}

/// Rewrites the whole statement for one server. The tables before FROM in a DELETE are renamed like those after it.
pub fn part(
    statement: &Statement<'_>,
    target: Target,
    all: &[RoutedTable<'_>],
) -> Result<Part, Refusal> {
    let Statement {
        tree, sql, names, ..
    } = statement;
    let mut splices = target.splices(statement, all, None)?;
    for node in tree.items(tree.root(), NodeKind::Targets) {
        let Some(path) = tree.span_of_children(node) else {
            continue;
        };
        let name = tree.children(node).last().unwrap_or(node);
        let name = tree.span(name).name_of(sql);
        let mut plain = all.iter().filter(|it| {
            let table = names.table(it.id);
            table.changes && table.alias.is_none()
        });
        if let Some(used) = plain.find(|it| it.keyspace.is_same_table(&it.name, &name)) {
            let shards = &used.keyspace.shards;
            let own = shards.iter().position(|it| it.schema == target.schema);
            let any = || own.or(shards.iter().position(|it| it.set == target.set));
            if let Some(shard) = used.shards.first().copied().or_else(any) {
                splices.replace(path, qualified(&shards[shard].schema, &used.name));
            }
        }
    }
    Ok(target.spliced(statement, splices))
}
