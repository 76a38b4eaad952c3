//! In which shards the rows of each table lie that matter to a statement. Too many shards are never wrong.

use super::column::{Column, ColumnKind};
use super::refusal::construct;
use super::{Catalog, Keyspace, Question, Refusal, Statement, lookup, narrow};
use crate::syntax::names::{
    Block, ColumnName, Fact, Owner, Place, Source, TableId, Value, gathers,
};
use crate::syntax::{JoinKind, NodeId, NodeKind};
use crate::target::Target;
use crate::vindex::{Destination, Function, Lookup};
use crate::vschema::{CompiledTable, TableKind};

/// A table of a keyspace where the statement uses it.
#[derive(Clone)]
pub struct Used<'a> {
    pub id: TableId,
    pub keyspace: Keyspace<'a>,
    /// Without quotes.
    pub name: Vec<u8>,
    /// None: its keyspace is not sharded.
    pub table: Option<&'a CompiledTable>,
    /// In ascending order. Empty: no row of it matters.
    pub shards: Vec<usize>,
    /// Each shard has all its rows: one of these is as good as another.
    pub is_copied: bool,
    /// A condition names its shards, be they all.
    pub is_narrowed: bool,
}

impl Used<'_> {
    pub fn columns<'a>(&self, statement: &Statement<'a>) -> &'a [Column] {
        let columns = statement.catalog.columns(self.keyspace.name, &self.name);
        columns.unwrap_or_default()
    }

    pub fn column<'a>(&self, statement: &Statement<'a>, name: &[u8]) -> Option<&'a Column> {
        self.columns(statement)
            .iter()
            .find(|it| it.name.as_bytes().eq_ignore_ascii_case(name))
    }
}

/// The first table whose columns are needed and not known yet. Those of unsharded keyspaces are needed beside other keyspaces.
pub fn unknown(statement: &Statement<'_>) -> Option<Question> {
    let all = stored(statement).ok()?;
    let is_mixed = all
        .iter()
        .any(|it| it.keyspace.name != all[0].keyspace.name);
    let mut needed = all.iter().filter(|it| is_mixed || it.table.is_some());
    let found = needed.find(|it| {
        statement
            .catalog
            .columns(it.keyspace.name, &it.name)
            .is_none()
    })?;
    Some(Question::Columns {
        keyspace: found.keyspace.name.to_owned(),
        table: found.name.clone(),
    })
}

/// The tables of all keyspaces, with the shards that matter.
pub fn used<'a>(statement: &Statement<'a>) -> Result<Vec<Used<'a>>, Refusal> {
    let mut all = stored(statement)?;
    for index in 0..all.len() {
        let mut used = all[index].clone();
        limit(statement, &all, &mut used);
        all[index] = used;
    }
    follow_joins(statement, &mut all);
    for used in all.iter_mut().filter(|it| it.shards.len() > 1) {
        let shards = used.keyspace.shards;
        let is_there = |it: &usize| !statement.catalog.is_left_out(shards[*it].set);
        // With nothing left, the statement fails as any other.
        if used.shards.iter().any(is_there) {
            used.shards.retain(is_there);
        }
    }
    let is_insert = matches!(
        statement.tree.kind(statement.tree.root()),
        NodeKind::Insert { .. }
    );
    let scatters = |it: &&Used<'_>| {
        let gets_rows = is_insert && statement.names.table(it.id).changes;
        it.shards.len() > 1 && !(it.is_narrowed || it.is_copied || gets_rows)
    };
    match all
        .iter()
        .filter(scatters)
        .find(|it| !statement.catalog.may_scatter(it.keyspace.name))
    {
        Some(used) => Err(Refusal::Scatter(
            String::from_utf8_lossy(&used.name).into_owned(),
        )),
        None => Ok(all),
    }
}

/// The same with all their shards. The server's own schemas are left out.
pub fn stored<'a>(statement: &Statement<'a>) -> Result<Vec<Used<'a>>, Refusal> {
    let mut all = Vec::new();
    for (index, table) in statement.names.tables.iter().enumerate() {
        let Source::Stored { schema, name } = table.source else {
            continue;
        };
        let schema = schema.map(|it| it.name_of(statement.sql));
        let Some((keyspace, chosen)) = home(statement.catalog, schema.as_deref()) else {
            continue;
        };
        let name = name.name_of(statement.sql).into_owned();
        let table = match keyspace.vschema {
            None => None,
            Some(vschema) => Some(vschema.table(&name).ok_or_else(|| Refusal::UnknownTable {
                keyspace: keyspace.name.to_owned(),
                table: String::from_utf8_lossy(&name).into_owned(),
            })?),
        };
        let mut used = Used {
            is_narrowed: false,
            id: TableId(index),
            keyspace,
            name,
            table,
            shards: (0..keyspace.shards.len()).collect(),
            is_copied: table.is_some_and(|it| matches!(it.kind, TableKind::Reference { .. })),
        };
        if let Some(target) = chosen {
            choose(statement, &mut used, &target)?;
        }
        all.push(used);
    }
    Ok(all)
}

/// The keyspace that a qualifier means, and the qualifier if it names some of its shards: `shop:-80`, `shop[40-c0]`.
pub fn home<'a>(
    catalog: &'a dyn Catalog,
    schema: Option<&[u8]>,
) -> Option<(Keyspace<'a>, Option<Target>)> {
    if let Some(keyspace) = catalog.keyspace(schema) {
        return Some((keyspace, None));
    }
    let target = Target::of_shards(schema?)?;
    Some((
        catalog.keyspace(Some(target.keyspace.as_bytes()))?,
        Some(target),
    ))
}

/// Leaves the shards that a qualifier names. They have to be whole.
fn choose(statement: &Statement<'_>, used: &mut Used<'_>, target: &Target) -> Result<(), Refusal> {
    let Statement { tree, names, .. } = statement;
    let is_insert = matches!(tree.kind(tree.root()), NodeKind::Insert { .. });
    if is_insert || names.tables.len() > 1 || used.is_copied {
        return construct(
            "shards in the name of a table, unless a SELECT, UPDATE or DELETE names this table alone and it is no reference",
        );
    }
    let keyspace = used.keyspace;
    let whole = target.place.bounds().and_then(|(from, to)| {
        let shards = (keyspace.owners)(&from, &to);
        let range = |shard: &usize| statement.catalog.range(keyspace.name, *shard);
        let (first, last) = (range(shards.first()?)?, range(shards.last()?)?);
        (first.0 == *from && last.1 == *to).then_some(shards)
    });
    used.shards = whole.ok_or_else(|| {
        Refusal::Unrouted(format!(
            "no shards of {} make up the range in the table's name; see SHOW VITESS_SHARDS",
            keyspace.name
        ))
    })?;
    used.is_narrowed = true;
    Ok(())
}

/// Leaves the shards that constants of the statement lead to.
fn limit(statement: &Statement<'_>, all: &[Used<'_>], used: &mut Used<'_>) {
    let Some(table) = used.table else {
        return;
    };
    if let Some(id) = &table.pinned {
        let own = (used.keyspace.owners)(id, &id.next());
        used.shards.retain(|it| own.contains(it));
        return;
    }
    if !used.is_copied && narrow::is_impossible(statement, used) {
        used.shards.clear();
        return;
    }
    for candidate in &table.candidates {
        let vindex = &table.vindexes[candidate.vindex];
        let columns = &vindex.columns[..candidate.column_count];
        let found = match vindex.vindex.function() {
            Some(function) => narrow::shards(statement, all, used, columns, function),
            None => lookup::shards(statement, used, vindex),
        };
        if let Some(found) = found {
            used.is_narrowed = true;
            used.shards.retain(|shard| found.contains(shard));
        }
    }
}

/// The facts about a column of this table.
pub fn facts<'a>(
    statement: &Statement<'a>,
    table: TableId,
    column: &'a str,
) -> impl Iterator<Item = &'a Fact> {
    let Statement {
        sql, tree, names, ..
    } = *statement;
    let is_it = move |name: ColumnName| {
        name.table == table
            && name
                .name
                .name_of(sql)
                .eq_ignore_ascii_case(column.as_bytes())
    };
    let facts = statement.names.facts.iter();
    facts.filter(move |fact| is_it(names.limited(tree, sql, fact.column)))
}

/// The shards that a vindex leads to.
pub fn owners(used: &Used<'_>, destination: Destination) -> Vec<usize> {
    match destination {
        Destination::One(id) => (used.keyspace.owners)(&id, &id.next()),
        Destination::Range { from, to } => {
            let to = to.as_ref().map(|it| it.as_bytes()).unwrap_or_default();
            (used.keyspace.owners)(&from, to)
        }
        Destination::None => Vec::new(),
    }
}

/// Rows that are joined by their keys lie in the same shard, where both tables are sharded by them in the same way.
pub fn follow_joins(statement: &Statement<'_>, all: &mut [Used<'_>]) {
    let links = links(statement);
    loop {
        let mut has_changed = false;
        for &(column, other) in &links {
            let Statement {
                sql, tree, names, ..
            } = statement;
            let (column, other) = (
                names.limited(tree, sql, column),
                names.origin(tree, sql, other),
            );
            let find = |table: TableId| all.iter().position(|it| it.id == table);
            let (Some(one), Some(two)) = (find(column.table), find(other.table)) else {
                continue;
            };
            let is_alike = match (
                key(statement, &all[one], column),
                key(statement, &all[two], other),
            ) {
                (Some(one), Some(two)) => one == two,
                _ => unique_lookup(statement, &all[one], column)
                    .is_some_and(|it| Some(it) == unique_lookup(statement, &all[two], other)),
            };
            if !is_alike || all[one].keyspace.name != all[two].keyspace.name {
                continue;
            }
            if all[two].is_narrowed && !all[one].is_narrowed {
                all[one].is_narrowed = true;
                has_changed = true;
            }
            let others = all[two].shards.clone();
            let before = all[one].shards.len();
            all[one].shards.retain(|shard| others.contains(shard));
            has_changed |= all[one].shards.len() < before;
        }
        if !has_changed {
            return;
        }
    }
}

/// Pairs of columns: a row of the first matters only with a value that the second has. From `a = b` and `a IN (SELECT b ..)`.
fn links(statement: &Statement<'_>) -> Vec<(ColumnName, ColumnName)> {
    let Statement { tree, names, .. } = statement;
    let equal = names.facts.iter().filter_map(|fact| match fact.value {
        Value::Column(other) => Some((fact.column, other)),
        _ => None,
    });
    let own = |node: NodeId| {
        let column = names
            .column(tree.bare(node))
            .filter(|it| !names.is_correlated(it))?;
        let Owner::Table(table) = column.owner else {
            return None;
        };
        Some(ColumnName {
            table,
            name: tree.span(tree.children(column.node).last()?),
        })
    };
    let mut links: Vec<_> = equal.collect();
    let conditions = names.blocks.iter().flat_map(|it| &it.conditions);
    for condition in conditions.filter(|it| it.place == Place::Where) {
        let sides: Vec<NodeId> = tree.children(condition.node).collect();
        let (NodeKind::In { negated: false }, [left, right]) =
            (tree.kind(condition.node), &sides[..])
        else {
            continue;
        };
        let is_query = tree.kind(*right) == NodeKind::Subquery;
        let (true, Some(outer), Some(inner)) = (is_query, own(*left), names.listed(tree, *right))
        else {
            continue;
        };
        links.push((outer, inner));
        if !gathers(tree, *right) {
            links.push((inner, outer));
        }
    }
    links
}

/// The lookup vindex that has one place for each number of the column.
fn unique_lookup<'a>(
    statement: &Statement<'_>,
    used: &Used<'a>,
    column: ColumnName,
) -> Option<&'a Lookup> {
    let column = used
        .column(statement, &column.name.name_of(statement.sql))
        .filter(|it| matches!(it.kind, ColumnKind::Integer { .. }))?;
    let vindexes =
        used.table?.vindexes.iter().filter(
            |it| matches!(&it.columns[..], [only] if only.eq_ignore_ascii_case(&column.name)),
        );
    vindexes
        .filter_map(|it| it.vindex.lookup())
        .find(|it| it.is_unique && !it.write_only)
}

/// What makes a key of the column, if it alone decides where a row lies. Equal numbers have equal ids; equal texts need not.
fn key<'a>(statement: &Statement<'_>, used: &Used<'a>, column: ColumnName) -> Option<&'a Function> {
    let primary = used.table?.primary()?;
    let name = column.name.name_of(statement.sql);
    let [only] = &primary.columns[..] else {
        return None;
    };
    let is_it = only.as_bytes().eq_ignore_ascii_case(&name);
    let is_number = matches!(
        used.column(statement, only.as_bytes())?.kind,
        ColumnKind::Integer { .. }
    );
    primary.vindex.function().filter(|_| is_it && is_number)
}

/// The shards of a block whose joined rows lie together: each shard has its part of the answer, and all parts are the whole. None: rows of
/// several shards may be joined, or it is one shard only.
pub fn together(statement: &Statement<'_>, all: &[Used<'_>], block: &Block) -> Option<Vec<usize>> {
    let find = |id: &TableId| all.iter().find(|it| it.id == *id);
    let tables: Vec<&Used<'_>> = block.tables.iter().map(find).collect::<Option<_>>()?;
    let spread: Vec<&&Used<'_>> = tables.iter().filter(|it| !it.is_copied).collect();
    let keyspace = tables.first()?.keyspace.name;
    if tables
        .iter()
        .any(|it| it.table.is_none() || it.keyspace.name != keyspace)
        || repeats_copies(statement, &tables, block)
    {
        return None;
    }
    let is_root = |root: &&&&Used<'_>| {
        let mut linked = vec![root.id];
        loop {
            let before = linked.len();
            for fact in &statement.names.facts {
                let Value::Column(other) = fact.value else {
                    continue;
                };
                let key_of = |column: ColumnName| key(statement, find(&column.table)?, column);
                if !linked.contains(&fact.column.table)
                    && linked.contains(&other.table)
                    && key_of(fact.column).is_some_and(|it| Some(it) == key_of(other))
                {
                    linked.push(fact.column.table);
                }
            }
            if linked.len() == before {
                return spread.iter().all(|it| linked.contains(&it.id));
            }
        }
    };
    let mut roots = spread.iter();
    let root = roots.find(|it| !statement.names.table(it.id).null_supplied && is_root(it))?;
    (root.shards.len() > 1).then(|| root.shards.clone())
}

/// Whether an outer join keeps rows of which each shard has a copy, so that they would come once from each.
fn repeats_copies(statement: &Statement<'_>, tables: &[&Used<'_>], block: &Block) -> bool {
    let tree = statement.tree;
    let has_spread = |node: NodeId| {
        let span = tree.span(node);
        let mut spread = tables.iter().filter(|it| !it.is_copied);
        spread.any(|it| {
            let table = tree.span(statement.names.table(it.id).node);
            span.start <= table.start && table.end <= span.end
        })
    };
    tree.descendants(block.node).any(|node| {
        let mut sides = tree.children(node);
        let (kept, supplied) = match tree.kind(node) {
            NodeKind::Join(JoinKind::Left | JoinKind::NaturalLeft) => (sides.next(), sides.next()),
            NodeKind::Join(JoinKind::Right | JoinKind::NaturalRight) => {
                let supplied = sides.next();
                (sides.next(), supplied)
            }
            _ => return false,
        };
        kept.is_some_and(|it| !has_spread(it)) && supplied.is_some_and(has_spread)
    })
}
