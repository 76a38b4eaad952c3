//! Chooses the server that runs a statement, and rewrites the statement's tables for that server.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::{
    Span,
    splice::{Splices, Text, qualified},
    syntax::{NodeId, NodeKind, names::TableId},
};

use super::dependent_columns::put_dependents;
use super::pushdown::push_down;

use super::columns::ColumnResolver;
use super::shard_columns::{self, ShardColumn};
use super::union_branches::UnionBranches;

use super::workarounds::put_workarounds;
use crate::sharding::catalog::Keyspace;
use crate::sharding::context::Statement;
use crate::sharding::plan::Part;
use crate::sharding::refusal::Refusal;
use crate::sharding::sql::select_item::keep_names;
use crate::sharding::table::{RoutedTable, path, unqualify};

/// The replica set that runs the statement, and the default schema to use there.
pub struct Target {
    pub set: usize,
    pub schema: String,
}

impl Target {
    /// Chooses the replica set that has the most of the shards that the statement needs.
    pub fn of(all: &[RoutedTable<'_>]) -> Self {
        let mut by_set: BTreeMap<usize, (usize, &str)> = BTreeMap::new();
        for table in all.iter().filter(|it| !it.is_copied) {
            for shard in &table.shards {
                let shard = &table.keyspace.shards[*shard];
                let is_read = table.reduction.known_rows.is_none();
                by_set.entry(shard.set).or_insert((0, &shard.schema)).0 += usize::from(is_read);
            }
        }
        let most = by_set.iter().rev().max_by_key(|(_, (shards, _))| shards);
        // If no shard is needed, or all tables are copied to every shard, any shard can answer.
        let any = || {
            let shard = all.first()?.keyspace.shards.first()?;
            Some((shard.set, shard.schema.as_str()))
        };
        let (set, schema) = match most {
            Some((set, (_, schema))) => (*set, *schema),
            None => any().unwrap_or_default(),
        };
        Target {
            set,
            schema: schema.to_owned(),
        }
    }

    /// The replica set and schema of the given shard.
    pub fn at(keyspace: &Keyspace<'_>, shard: usize) -> Self {
        let home = &keyspace.shards[shard];
        Target {
            set: home.set,
            schema: home.schema.clone(),
        }
    }

    /// Rewrites the whole statement for this target. `shard`, if given, holds the rows that it changes.
    pub fn part(
        self,
        statement: &Statement<'_>,
        all: &[RoutedTable<'_>],
        shard: Option<usize>,
    ) -> Result<Part, Refusal> {
        let splices = self.splices(statement, all, shard)?;
        Ok(self.spliced(statement, splices))
    }

    /// The edits that replace each table by its shard's table or by a union of shards.
    pub fn splices(
        &self,
        statement: &Statement<'_>,
        all: &[RoutedTable<'_>],
        shard: Option<usize>,
    ) -> Result<Splices, Refusal> {
        let mut splices = Splices::default();
        let pushed = push_down(statement, all, self.set, &mut splices);
        self.splices_besides(statement, all, shard, (pushed, splices))
    }

    /// Like `splices`, when the tables `united` are already pushed down to the shards by `splices`.
    pub fn splices_besides(
        &self,
        statement: &Statement<'_>,
        all: &[RoutedTable<'_>],
        shard: Option<usize>,
        (mut united, mut splices): (BTreeSet<TableId>, Splices),
    ) -> Result<Splices, Refusal> {
        let grouped = united.clone();
        let resolver = ColumnResolver { statement, all };
        let (mut left_to_shards, mut added) = (Vec::new(), Vec::new());
        for table in all.iter().filter(|it| !grouped.contains(&it.id)) {
            let is_changed = statement.names.table(table.id).changes;
            let own = shard.filter(|_| is_changed).map(|shard| RoutedTable {
                shards: vec![shard],
                ..table.clone()
            });
            let table = own.as_ref().unwrap_or(table);
            if let Some((conditions, own)) = put(&resolver, table, self, &mut splices)? {
                added.extend(own);
                united.insert(table.id);
                left_to_shards.extend(conditions);
            }
        }
        if !united.is_empty() {
            let rows = &united - &grouped;
            put_dependents(statement, all, &rows, self.set, &mut splices)?;
            put_workarounds(statement, all, &mut splices)?;
            put_locks(statement, all, &united, &mut splices);
        }
        unqualify(statement, all, &mut splices);
        shard_columns::put(&resolver, &added, &mut splices);
        keep_names(statement.tree, statement.sql, &mut splices);
        for condition in left_to_shards {
            splices.overwrite(statement.tree.span(condition), "TRUE");
        }
        Ok(splices)
    }

    pub fn spliced(self, statement: &Statement<'_>, splices: Splices) -> Part {
        let mut text = Text::default();
        text.bytes = statement.allowance.text(|| {
            let whole = splices.apply(statement.sql);
            text.holes = whole.holes;
            whole.bytes
        });
        if statement.allowance.is_exceeded() {
            text.holes.clear();
        }
        Part {
            text,
            set: self.set,
            schema: self.schema,
        }
    }
}

/// The conditions that the branches of a union apply, and the columns that they add.
type United = (Vec<NodeId>, Vec<ShardColumn>);

/// Replaces a table by one shard's table, or by a union of shards.
fn put(
    resolver: &ColumnResolver<'_, '_>,
    table: &RoutedTable<'_>,
    target: &Target,
    splices: &mut Splices,
) -> Result<Option<United>, Refusal> {
    let statement = resolver.statement;
    let shards = &table.keyspace.shards;
    let is_here = |shard: &usize| shards[*shard].set == target.set;
    let own = shards.iter().position(|it| it.schema == target.schema);
    let one = match &table.shards[..] {
        _ if table.reduction.is_required => None,
        copies if table.is_copied => own.or(copies.iter().copied().find(is_here)),
        [] => own.or((0..shards.len()).find(is_here)),
        [only] => Some(*only).filter(is_here),
        _ => None,
    };
    let node = statement.names.table(table.id).node;
    if let Some(shard) = one {
        let name = qualified(&shards[shard].schema, &table.name);
        splices.replace(path(statement, node), name);
        return Ok(None);
    }
    let copy = table.is_copied.then(|| RoutedTable {
        shards: table.shards.first().copied().into_iter().collect(),
        ..table.clone()
    });
    let added = shard_columns::of_table(resolver, table)?;
    let branches = UnionBranches::of(statement, copy.as_ref().unwrap_or(table), &added)?;
    splices.replace(statement.tree.span(node), branches.derived(target.set));
    Ok(Some((branches.needed.left_to_shards, added)))
}

/// The tables whose joins would be pushed down to the shards.
pub fn pushed_down(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
) -> Result<BTreeSet<TableId>, Refusal> {
    let set = Target::of(all).set;
    Ok(statement.without_fetches(|| push_down(statement, all, set, &mut Splices::default())))
}

/// Rewrites locking clauses: FOR UPDATE OF cannot name a union, whose branches lock the rows instead.
fn put_locks(
    statement: &Statement<'_>,
    all: &[RoutedTable<'_>],
    united: &BTreeSet<TableId>,
    splices: &mut Splices,
) {
    let Statement { tree, sql, .. } = statement;
    for lock in tree.descendants(tree.root()) {
        if !matches!(tree.kind(lock), NodeKind::Lock { .. }) {
            continue;
        }
        let named: Vec<Span> = tree.children(lock).map(|it| tree.span(it)).collect();
        let ([first, .., last] | [first @ last]) = &named[..] else {
            continue;
        };
        let is_kept =
            |it: &&RoutedTable<'_>| !united.contains(&it.id) && it.lock(statement) == Some(lock);
        let kept: Vec<_> = all.iter().filter(is_kept).map(|it| it.id).collect();
        if kept.len() == named.len() {
            continue;
        }
        let names = kept.iter().map(|it| {
            let table = statement.names.table(*it);
            let name = tree
                .children(table.node)
                .take_while(|it| tree.kind(*it) == NodeKind::Name);
            let own = name.last().map(|it| tree.span(it)).unwrap_or_default();
            table.alias.unwrap_or(own).of(sql)
        });
        if kept.is_empty() {
            splices.replace(tree.span(lock), Vec::new())
        } else {
            let names = names.collect::<Vec<_>>().join(&b", "[..]);
            splices.replace(Span::new(first.start, last.end), names);
        }
    }
}
