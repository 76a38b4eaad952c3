//! SELECT and its kin: the client's text goes to one server, with each table put where its rows are. The server then does everything
//! else, from joins to windows, as it would with all rows.

use std::collections::BTreeMap;

use super::appended;
use super::arms::{Arms, locks_table};
use super::dependents::put_dependents;
use super::groups::put_groups;
use super::places::{Used, used};
use super::quirks::put_remedies;
use super::refusal::construct;
use super::{Keyspace, Part, Refusal, Route, Statement};
use crate::splice::{Splices, qualified, quoted};
use crate::syntax::names::TableId;
use crate::syntax::{NodeId, NodeKind, Tree};
use crate::token::Span;

pub fn route(statement: &Statement<'_>) -> Result<Route, Refusal> {
    let all = used(statement)?;
    if all.is_empty() {
        return Ok(Route::Anywhere);
    }
    check_named_locks(statement, &all)?;
    if let Some(parts) = appended::parts(statement, &all, false)? {
        return Ok(Route::Appended(parts));
    }
    Ok(Route::One(Target::of(&all).part(statement, &all, None)?))
}

/// A named lock excludes nobody who asks another server for it.
fn check_named_locks(statement: &Statement<'_>, all: &[Used<'_>]) -> Result<(), Refusal> {
    const FUNCTIONS: [&str; 5] = [
        "GET_LOCK",
        "RELEASE_LOCK",
        "RELEASE_ALL_LOCKS",
        "IS_FREE_LOCK",
        "IS_USED_LOCK",
    ];
    let tree = statement.tree;
    let mut sets = all
        .iter()
        .flat_map(|it| it.keyspace.shards)
        .map(|it| it.set);
    let first = sets.next();
    let calls = tree
        .descendants(tree.root())
        .filter(|it| matches!(tree.kind(*it), NodeKind::Call { .. }));
    let mut called = calls
        .filter_map(|it| tree.children(it).next())
        .map(|it| statement.text(it));
    match sets.any(|it| Some(it) != first)
        && called.any(|name| {
            FUNCTIONS
                .iter()
                .any(|it| it.as_bytes().eq_ignore_ascii_case(name))
        }) {
        true => construct(
            "named locks in a query of tables on several replica sets; ask for them without FROM",
        ),
        false => Ok(()),
    }
}

/// The server that answers, and where names without a schema are meant there.
pub struct Target {
    pub set: usize,
    pub schema: String,
}

impl Target {
    /// The one on which most of the rows lie that matter.
    pub fn of(all: &[Used<'_>]) -> Self {
        let mut by_set: BTreeMap<usize, (usize, &str)> = BTreeMap::new();
        for table in all.iter().filter(|it| !it.is_copied) {
            for shard in &table.shards {
                let shard = &table.keyspace.shards[*shard];
                by_set.entry(shard.set).or_insert((0, &shard.schema)).0 += 1;
            }
        }
        let most = by_set.iter().rev().max_by_key(|(_, (shards, _))| shards);
        // Nothing matters, or there are only copies: any shard answers.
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

    /// The one with that shard.
    pub fn at(keyspace: &Keyspace<'_>, shard: usize) -> Self {
        let home = &keyspace.shards[shard];
        Target {
            set: home.set,
            schema: home.schema.clone(),
        }
    }

    /// The whole statement there. What it changes lies in that shard, if one is named.
    pub fn part(
        self,
        statement: &Statement<'_>,
        all: &[Used<'_>],
        shard: Option<usize>,
    ) -> Result<Part, Refusal> {
        let splices = self.splices(statement, all, shard)?;
        Ok(self.spliced(statement, splices))
    }

    /// What puts every table at its place.
    pub fn splices(
        &self,
        statement: &Statement<'_>,
        all: &[Used<'_>],
        shard: Option<usize>,
    ) -> Result<Splices, Refusal> {
        let mut splices = Splices::default();
        let mut united = put_groups(statement, all, self.set, &mut splices);
        let grouped = united.clone();
        for table in all.iter().filter(|it| !grouped.contains(&it.id)) {
            let is_changed = statement.names.table(table.id).changes;
            let own = shard.filter(|_| is_changed).map(|shard| Used {
                shards: vec![shard],
                name: table.name.clone(),
                ..*table
            });
            let table = own.as_ref().unwrap_or(table);
            if put(statement, table, self, &mut splices)? {
                united.push(table.id);
            }
        }
        if !united.is_empty() {
            let rows: Vec<TableId> = united
                .iter()
                .copied()
                .filter(|it| !grouped.contains(it))
                .collect();
            put_dependents(statement, all, &rows, self.set, &mut splices)?;
            put_remedies(statement, all, &mut splices)?;
            put_locks(statement, all, &united, &mut splices);
        }
        unqualify(statement, all, &mut splices);
        keep_names(statement.tree, statement.sql, &mut splices);
        Ok(splices)
    }

    pub fn spliced(self, statement: &Statement<'_>, splices: Splices) -> Part {
        Part {
            text: splices.apply(statement.sql),
            set: self.set,
            schema: self.schema,
        }
    }
}

/// Puts the table's place into the text. Returns whether that is a union.
fn put(
    statement: &Statement<'_>,
    table: &Used<'_>,
    target: &Target,
    splices: &mut Splices,
) -> Result<bool, Refusal> {
    let shards = &table.keyspace.shards;
    let is_here = |shard: &usize| shards[*shard].set == target.set;
    let own = shards.iter().position(|it| it.schema == target.schema);
    let one = match &table.shards[..] {
        copies if table.is_copied => own.or(copies.iter().copied().find(is_here)),
        [] => own.or((0..shards.len()).find(is_here)),
        [only] => Some(*only).filter(is_here),
        _ => None,
    };
    let node = statement.names.table(table.id).node;
    if let Some(shard) = one {
        let name = qualified(&shards[shard].schema, &table.name);
        splices.replace(path(statement, node), name);
        return Ok(false);
    }
    let copy = table.is_copied.then(|| Used {
        shards: table.shards.first().copied().into_iter().collect(),
        name: table.name.clone(),
        ..*table
    });
    let arms = Arms::of(statement, copy.as_ref().unwrap_or(table))?;
    splices.replace(statement.tree.span(node), arms.derived(target.set));
    Ok(true)
}

/// FOR UPDATE OF cannot name a union: there the rows are locked where they are read.
fn put_locks(
    statement: &Statement<'_>,
    all: &[Used<'_>],
    united: &[TableId],
    splices: &mut Splices,
) {
    let Statement { tree, sql, .. } = statement;
    for lock in tree.descendants(tree.root()) {
        let is_lock = matches!(tree.kind(lock), NodeKind::Lock { .. });
        let named: Vec<Span> = tree.children(lock).map(|it| tree.span(it)).collect();
        let (true, [first, .., last] | [first @ last]) = (is_lock, &named[..]) else {
            continue;
        };
        let is_kept = |it: &&Used<'_>| !united.contains(&it.id) && locks_table(statement, lock, it);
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
        match kept.is_empty() {
            true => splices.replace(tree.span(lock), Vec::new()),
            false => {
                let names = names.collect::<Vec<_>>().join(&b", "[..]);
                splices.replace(Span::new(first.start, last.end), names);
            }
        }
    }
}

/// The schema and name of a table, as they stand there.
pub fn path(statement: &Statement<'_>, node: NodeId) -> Span {
    let is_name = |it: &NodeId| statement.tree.kind(*it) == NodeKind::Name;
    let names = statement.tree.children(node).take_while(is_name);
    let spans: Vec<Span> = names.map(|it| statement.tree.span(it)).collect();
    match (spans.first(), spans.last()) {
        (Some(first), Some(last)) => Span::new(first.start, last.end),
        _ => statement.tree.span(node),
    }
}

/// `shop.customer.id` names a schema that is another one on the server: the table alone is enough.
pub fn unqualify(statement: &Statement<'_>, all: &[Used<'_>], splices: &mut Splices) {
    let tree = statement.tree;
    for node in tree.descendants(tree.root()) {
        let names: Vec<Span> = match tree.kind(node) {
            NodeKind::Column => tree.children(node).map(|it| tree.span(it)).collect(),
            // `s.t.*`
            NodeKind::Star => tree.children(node).map(|it| tree.span(it)).collect(),
            _ => continue,
        };
        let is_long = match tree.kind(node) {
            NodeKind::Column => names.len() == 3,
            _ => names.len() == 2,
        };
        let (true, [schema, table, ..]) = (is_long, &names[..]) else {
            continue;
        };
        let name = schema.name_of(statement.sql);
        if all.iter().any(|it| it.keyspace.name.as_bytes() == &*name) {
            splices.replace(Span::new(schema.start, table.start), Vec::new());
        }
    }
}

/// A column without a name of its own is called as its text. Where that has changed, it gets the old one.
pub fn keep_names(tree: &Tree, sql: &[u8], splices: &mut Splices) {
    /// Characters of it that the server keeps.
    const LENGTH_MAX: usize = 255;
    let lists = tree.descendants(tree.root());
    let lists = lists.filter(|it| tree.kind(*it) == NodeKind::SelectList);
    for item in lists.flat_map(|it| tree.children(it)) {
        let span = tree.span(item);
        if matches!(tree.kind(item), NodeKind::Aliased | NodeKind::Star) || !splices.touch(span) {
            continue;
        }
        let name = match tree.kind(item) {
            NodeKind::Column => tree.children(item).last(),
            _ => None,
        };
        let name = match name {
            Some(name) => tree.span(name).name_of(sql).into_owned(),
            None => tree.span(tree.bare(item)).of(sql).to_vec(),
        };
        let name: String = String::from_utf8_lossy(&name)
            .chars()
            .take(LENGTH_MAX)
            .collect();
        splices.insert(span.end, [b" AS ", &quoted(name.as_bytes())[..]].concat());
    }
}
