//! INSERT .. SELECT. It runs inside each shard if the rows stay in their shard. Otherwise the rows
//! are read first and inserted as VALUES.

use super::insert::Insert;
use super::insert_rows::visible;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Handled;
use crate::sharding::plan::Route;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::table::RoutedTable;
use crate::splice::Splices;
use crate::syntax::names::{Owner, Source, TableId};
use crate::syntax::{NodeId, NodeKind};
use crate::value::string;
use crate::vschema::CompiledTable;
use crate::{LexOptions, Lexer};

pub fn route(insert: &Insert<'_, '_>, vschema: &CompiledTable) -> Result<Route, Refusal> {
    match Rows::of(insert).and_then(|rows| rows.only_shard(vschema)) {
        Some(shard) => insert.whole(shard),
        None => as_values(insert),
    }
}

/// Reads the rows, and plans the statement with them.
pub fn as_values(insert: &Insert<'_, '_>) -> Result<Route, Refusal> {
    let statement = insert.statement;
    let tree = statement.tree;
    let root = tree.root();
    let Some(query) = tree.child(root, |it| it == NodeKind::Query) else {
        return construct("INSERT without rows");
    };
    check_duplicates(insert)?;
    let mut text = without_options(statement.text(query), statement.options);
    if insert.all.len() > 1 && may_lock(insert, query) {
        // As one server does: nobody changes the rows before they are copied.
        text.extend_from_slice(b" FOR SHARE");
    }
    let names: Vec<Vec<u8>> = match tree.child(root, |it| it == NodeKind::Columns) {
        Some(named) => {
            let names = tree.children(named).map(|it| statement.column_name(it));
            names
                .map(|it| it.unwrap_or_default().into_owned())
                .collect()
        }
        None => visible(insert.table.columns(statement)).collect(),
    };
    let targets = names.iter().map(|it| insert.table.column(statement, it));
    let items = targets.map(|it| Item::Computed(it.cloned())).collect();
    let rows = statement
        .questions
        .rows(Query::of(statement.tree, statement.sql, text, items))?;
    if rows.is_empty() {
        return Ok(Route::Steps(Vec::new()));
    }
    if rows[0].len() != names.len() {
        return Err(Refusal::ColumnCount(1));
    }
    for (place, name) in names.iter().enumerate() {
        if let Some(column) = insert.table.column(statement, name) {
            check_copy(column, rows.iter().map(|it| &it[place][..]))?;
        }
    }
    let rows = rows
        .iter()
        .map(|row| [b"(", &row.join(&b", "[..])[..], b")"].concat());
    let rows: Vec<_> = rows.collect();
    let mut splices = Splices::default();
    let values = [b"VALUES ", &rows.join(&b", "[..])[..]].concat();
    splices.replace(tree.span(query), values);
    statement.again(&splices.apply(statement.sql).bytes, Handled::default())
}

/// The query without the options that a server takes only from an outermost SELECT. None of them changes its rows.
fn without_options(query: &[u8], options: &LexOptions) -> Vec<u8> {
    const OPTIONS: [&[u8]; 3] = [
        b"HIGH_PRIORITY",
        b"SQL_BUFFER_RESULT",
        b"SQL_CALC_FOUND_ROWS",
    ];
    let tokens = Lexer::new(query, options).map(|it| it.span.of(query));
    let kept = tokens.filter(|token| !OPTIONS.iter().any(|it| it.eq_ignore_ascii_case(token)));
    kept.flatten().copied().collect()
}

/// A server copies the empty text that stands for a wrong value of an ENUM, but takes it from no literal.
pub fn check_copy<'v>(
    column: &Column,
    mut values: impl Iterator<Item = &'v [u8]>,
) -> Result<(), Refusal> {
    let definition = &column.definition;
    let has_empty = ["('',", ",'',", ",'')", "('')"]
        .iter()
        .any(|it| definition.contains(it));
    let empty = string("utf8mb4", b"").into_bytes();
    match definition.starts_with("enum(") && !has_empty && values.any(|it| it == empty) {
        true => construct(format!(
            "a copy of rows between shards whose ENUM {} has the empty value of an error; correct these rows first",
            column.name
        )),
        false => Ok(()),
    }
}

/// Behind ON DUPLICATE KEY UPDATE the columns of the query can be named; of its values nothing is left but those.
fn check_duplicates(insert: &Insert<'_, '_>) -> Result<(), Refusal> {
    let statement = insert.statement;
    let tree = statement.tree;
    let Some(changes) = tree.child(tree.root(), |it| it == NodeKind::OnDuplicate) else {
        return Ok(());
    };
    let is_of_query = |node: &NodeId| {
        let column = statement.names.column(*node);
        match column.map(|it| (it.owner, it.block.0)) {
            Some((Owner::Table(table), 0)) => statement.names.table(table).block.0 != 0,
            Some((_, block)) => block == 0,
            None => tree.kind(*node) == NodeKind::Column,
        }
    };
    match tree.descendants(changes).find(is_of_query) {
        Some(column) => construct(format!(
            "ON DUPLICATE KEY UPDATE with {}, a column of the query, over shards; use VALUES(..)",
            String::from_utf8_lossy(statement.text(column))
        )),
        None => Ok(()),
    }
}

/// Whether FOR SHARE may stand behind the query.
fn may_lock(insert: &Insert<'_, '_>, query: NodeId) -> bool {
    let Insert { statement, .. } = insert;
    let tree = statement.tree;
    let is_stored = |it: &TableId| {
        let source = statement.names.table(*it).source;
        matches!(source, Source::Stored { .. })
    };
    let mut blocks = statement.names.blocks.iter();
    tree.child(query, |it| {
        matches!(it, NodeKind::Lock { .. } | NodeKind::Into)
    })
    .is_none()
        && blocks.any(|block| {
            matches!(tree.kind(block.node), NodeKind::Select { .. })
                && tree.children(query).any(|it| it == block.node)
                && !block.tables.is_empty()
                && block.tables.iter().all(is_stored)
        })
}

/// The rows of one SELECT, or of TABLE.
struct Rows<'s, 'a> {
    insert: &'s Insert<'s, 'a>,
    /// The SELECT itself.
    node: NodeId,
    tables: &'s [TableId],
}

impl<'s, 'a> Rows<'s, 'a> {
    fn of(insert: &'s Insert<'s, 'a>) -> Option<Self> {
        let statement = insert.statement;
        let tree = statement.tree;
        let query = tree.child(tree.root(), |it| it == NodeKind::Query)?;
        let mut blocks = statement.names.blocks.iter();
        let block = blocks.find(|it| tree.children(query).any(|child| child == it.node))?;
        Some(Rows {
            insert,
            node: block.node,
            tables: &block.tables,
        })
    }

    /// The shard into which all rows go: that of the table whose key they keep.
    fn only_shard(&self, vschema: &CompiledTable) -> Option<usize> {
        let Insert {
            statement, table, ..
        } = self.insert;
        let [primary] = &vschema.vindexes[..] else {
            return None;
        };
        let [key] = &primary.columns[..] else {
            return None;
        };
        let tree = statement.tree;
        let is_key = |name: &[u8]| name.eq_ignore_ascii_case(key.as_bytes());
        let place = match tree.child(tree.root(), |it| it == NodeKind::Columns) {
            Some(named) => tree.children(named).position(|column| {
                let name = tree.children(column).last().unwrap_or(column);
                is_key(&tree.span(name).name_of(statement.sql))
            }),
            None => visible(table.columns(statement)).position(|it| is_key(&it)),
        };
        let (source, column) = self.column(place?)?;
        let is_number = |table: &RoutedTable<'_>, name: &str| {
            let mut columns = table.columns(statement).iter();
            let column = columns.find(|it| it.name.eq_ignore_ascii_case(name));
            column.is_some_and(|it| matches!(it.kind, ColumnKind::Integer { .. }))
        };
        let other = source.table?.primary()?;
        let is_alike = other.columns.len() == 1
            && other.columns[0].as_bytes().eq_ignore_ascii_case(&column)
            && other.vindex.function().is_some()
            && other.vindex.function() == primary.vindex.function()
            && source.keyspace.name == table.keyspace.name
            && is_number(source, &other.columns[0])
            && is_number(table, key)
            && !statement.names.table(source.id).null_supplied;
        match source.shards[..] {
            [shard] if is_alike => Some(shard),
            _ => None,
        }
    }

    /// The table and column that the n-th value of each row is copied from.
    fn column(&self, place: usize) -> Option<(&'s RoutedTable<'a>, Vec<u8>)> {
        let Insert { statement, all, .. } = self.insert;
        let tree = statement.tree;
        let used = |id: TableId| all.iter().find(|it| it.id == id);
        let list = tree.child(self.node, |it| it == NodeKind::SelectList);
        let items: Vec<NodeId> = list
            .map(|it| tree.children(it).collect())
            .unwrap_or_default();
        let is_star = |it: &NodeId| tree.kind(*it) == NodeKind::Star;
        if list.is_none() || items.len() == 1 && items.iter().all(is_star) {
            let [table] = self.tables else {
                return None;
            };
            let table = used(*table)?;
            return Some((table, visible(table.columns(statement)).nth(place)?));
        }
        if items.iter().any(is_star) {
            return None;
        }
        let mut item = tree.bare(*items.get(place)?);
        if tree.kind(item) == NodeKind::Aliased {
            item = tree.bare(tree.children(item).next()?);
        }
        let Owner::Table(table) = statement.names.column(item)?.owner else {
            return None;
        };
        let name = tree.span(tree.children(item).last()?);
        Some((used(table)?, name.name_of(statement.sql).into_owned()))
    }
}
