//! INSERT and REPLACE: sends each row to the shard of its sharding key.

use std::collections::BTreeMap;

use vt_sql::{
    Span,
    splice::{Splices, qualified, quoted},
    syntax::{Function, NodeId, NodeKind},
};
use vt_vschema::{
    CompiledTable, TableKind, TableVindex,
    vindex::{Destination, KeyspaceId},
};

use super::insert_lookup::disagreement;
use super::insert_rows::{InsertRows, Row, Value};
use super::{
    computed_values, duplicate_key, insert_lookup, insert_select, lookup_writes, reference_tables,
    sequence,
};
use crate::sharding::catalog::column::ColumnKind;
use crate::sharding::context::{Handled, Statement};
use crate::sharding::plan::{Part, Route, Step, StepKind};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::route::used;
use crate::sharding::select::target::Target;
use crate::sharding::sql::literal::{Key, is_literal};
use crate::sharding::table::{RoutedTable, owners, path};

/// Rows go to servers in statements of about so many bytes at most: they take no longer ones.
const BLOCK_BYTES: usize = 4 << 20;

/// An INSERT into a table of a keyspace.
pub struct Insert<'s, 'a> {
    pub statement: &'s Statement<'a>,
    pub all: &'s [RoutedTable<'a>],
    pub table: &'s RoutedTable<'a>,
}

pub fn route(statement: &Statement<'_>) -> Result<Route, Refusal> {
    if let Some(text) = with_empty_list(statement) {
        return statement.again(&text, Handled::default());
    }

    let all = used(statement)?;
    let changed = |it: &&RoutedTable<'_>| statement.names.table(it.id).changes;
    let Some(table) = all.iter().find(changed) else {
        return construct("INSERT into a system table; insert only into tables of a keyspace");
    };
    let insert = Insert {
        statement,
        all: &all,
        table,
    };
    let Some(vschema) = table.table else {
        return insert.whole(0);
    };
    if table.columns(statement).is_empty()
        && !matches!(vschema.kind, TableKind::Reference { source: Some(_) })
    {
        return match home(table, vschema).filter(|_| table.is_unlisted()) {
            // Only the server knows all temporary tables.
            Some(shard) => insert.whole(shard),
            None => Err(Refusal::UnknownTable {
                keyspace: table.keyspace.name.to_owned(),
                table: insert.name(),
            }),
        };
    }
    let given = InsertRows::of(statement, table)?;
    if let Some(given) = &given
        && let Some(text) = sequence::numbered(&insert, given)?
    {
        return statement.again(&text, Handled::default());
    }
    if table.is_copied {
        return reference_tables::insert(&insert, vschema, given.as_ref());
    }
    match given {
        Some(given) => match home(table, vschema) {
            Some(shard) => insert.whole(shard),
            None => insert.by_rows(vschema, &given),
        },
        None => match home(table, vschema) {
            // Each row needs a number first.
            Some(_) if vschema.auto_increment.is_some() => insert_select::as_values(&insert),
            Some(shard) => insert.whole(shard),
            None => insert_select::route(&insert, vschema),
        },
    }
}

/// `INSERT INTO t VALUES ()` and `INSERT INTO t () VALUES (1)` as `INSERT INTO t () VALUES ()` and `INSERT INTO t VALUES (1)`: a missing
/// list means all columns, and an empty one none. None: the list is as the rows need it.
fn with_empty_list(statement: &Statement<'_>) -> Option<Vec<u8>> {
    let tree = statement.tree;
    let child = |kind| tree.child(tree.root(), |it| it == kind);
    let is_empty = |node| tree.children(node).next().is_none();
    let are_empty = tree.children(child(NodeKind::Values)?).all(is_empty);
    let mut splices = Splices::default();
    match child(NodeKind::Columns) {
        None if are_empty => splices.insert(tree.span(child(NodeKind::Table)?).end, " ()"),
        Some(list) if !are_empty && is_empty(list) => splices.replace(tree.span(list), " "),
        _ => return None,
    }
    Some(splices.apply(statement.sql).bytes)
}

/// The shard of a table that lies in one.
fn home(table: &RoutedTable<'_>, vschema: &CompiledTable) -> Option<usize> {
    let first = table.shards.first().copied();
    first.filter(|_| vschema.pinned.is_some())
}

impl Insert<'_, '_> {
    /// The client's own text, for the server with that shard.
    pub fn whole(&self, shard: usize) -> Result<Route, Refusal> {
        let target = Target::at(&self.table.keyspace, shard);
        let part = target.part(self.statement, self.all, Some(shard))?;
        Ok(Route::One(part))
    }

    pub fn ignores(&self) -> bool {
        let tree = self.statement.tree;
        matches!(
            tree.kind(tree.root()),
            NodeKind::Insert { ignore: true, .. }
        )
    }

    /// Whether a value that does not fit its column is an error.
    pub fn is_strict(&self) -> bool {
        self.statement.catalog.is_strict() && !self.ignores()
    }

    /// The server's own error for a key that is too large for its column, in place of the planner's.
    fn explain(&self, given: &InsertRows<'_>, index: usize, refusal: Refusal) -> Refusal {
        let Refusal::NoKey(name) = &refusal else {
            return refusal;
        };
        let column = self.table.column(self.statement, name.as_bytes());
        let read = |value| {
            self.statement
                .literals()
                .read(value, ColumnKind::ANY_INTEGER)
        };
        match (column, given.value(&given.rows[index], name)) {
            (Some(column), Value::Given(value))
                if self.is_strict()
                    && matches!(column.kind, ColumnKind::Integer { .. })
                    && matches!(read(value), Key::Integer(_)) =>
            {
                Refusal::OutOfRange {
                    column: column.name.clone(),
                    row: index + 1,
                }
            }
            _ => refusal,
        }
    }

    pub fn name(&self) -> String {
        String::from_utf8_lossy(&self.table.name).into_owned()
    }

    fn by_rows(&self, vschema: &CompiledTable, given: &InsertRows<'_>) -> Result<Route, Refusal> {
        let statement = self.statement;
        let tree = statement.tree;
        let Some(primary) = vschema.primary() else {
            return construct(format!(
                "INSERT into {}, which has no primary vindex; add one with ALTER VSCHEMA ON table ADD VINDEX",
                self.name()
            ));
        };
        self.check_duplicates(vschema)?;
        if !statement.handled.conflicts
            && duplicate_key::may_be_elsewhere(self, vschema, Some(given))?
        {
            return duplicate_key::route(self, vschema, given);
        }
        let computed = values(given, |column, value| {
            let mut columns = vschema.vindexes.iter().flat_map(|it| &it.columns);
            columns.any(|it| it.as_bytes().eq_ignore_ascii_case(column))
                && !is_literal(statement, value)
                && tree.kind(value) != NodeKind::Default
        });
        if !statement.handled.values && !computed.is_empty() {
            return computed_values::again(self, given, &computed);
        }
        let ids = self.ids(vschema, primary, given)?;
        let mut by_shard: BTreeMap<usize, Vec<&Row>> = BTreeMap::new();
        for (row, id) in given.rows.iter().zip(&ids) {
            let [shard] = owners(self.table, Destination::One(id.clone()))[..] else {
                return Err(Refusal::NoKey(primary.columns.join(", ")));
            };
            by_shard.entry(shard).or_default().push(row);
        }
        let reading = values(given, |_, value| {
            let mut nodes = tree.descendants(value);
            nodes.any(|it| tree.kind(it) == NodeKind::Subquery)
        });
        if !reading.is_empty() && by_shard.len() > 1 {
            return computed_values::again(self, given, &reading);
        }
        let mut parts = Vec::new();
        for (shard, rows) in by_shard {
            match reading.is_empty() {
                true => self.blocks(given, shard, &rows, &mut parts)?,
                false => parts.push(self.part(given, shard, None)?),
            }
        }
        let steps = match statement.handled.lookups {
            true => Vec::new(),
            false => lookup_writes::inserted(self, vschema, given, &ids)?,
        };
        Ok(with_steps(steps, parts))
    }

    /// Where each row lies. All vindexes have to agree, for rows are looked for by any of them.
    pub fn ids(
        &self,
        vschema: &CompiledTable,
        primary: &TableVindex,
        given: &InsertRows<'_>,
    ) -> Result<Vec<KeyspaceId>, Refusal> {
        let ids: Vec<KeyspaceId> = match primary.vindex.lookup() {
            Some(_) => insert_lookup::places(self, primary, given)?,
            None => {
                let rows = given.rows.iter().enumerate();
                let ids = rows.map(|(index, row)| {
                    let id = given.id(self.statement, row, primary);
                    id.map_err(|it| self.explain(given, index, it))
                });
                ids.collect::<Result<_, _>>()?
            }
        };
        for vindex in vschema.vindexes.iter().skip(1).filter(|it| !it.is_owned) {
            if vindex.vindex.lookup().is_some() {
                insert_lookup::verify(self, vindex, given, &ids)?;
                continue;
            }
            for (row, id) in given.rows.iter().zip(&ids) {
                match given.id(self.statement, row, vindex) {
                    Ok(other) if other == *id => {}
                    // Nobody finds it by NULL.
                    Err(Refusal::NullKey(_)) => {}
                    Ok(_) => return construct(disagreement(vindex)),
                    Err(refusal) => return Err(refusal),
                }
            }
        }
        Ok(ids)
    }

    /// The rows of a shard, in statements that are not too long.
    fn blocks(
        &self,
        given: &InsertRows<'_>,
        shard: usize,
        rows: &[&Row],
        parts: &mut Vec<Part>,
    ) -> Result<(), Refusal> {
        let text = |row: &Row| self.statement.text(row.node);
        let mut block: Vec<&[u8]> = Vec::new();
        let mut length = 0;
        for row in rows {
            if !block.is_empty() && length + text(row).len() > BLOCK_BYTES {
                parts.push(self.part(given, shard, Some(&block))?);
                block.clear();
                length = 0;
            }
            length += text(row).len();
            block.push(text(row));
        }
        parts.push(self.part(given, shard, Some(&block))?);
        Ok(())
    }

    /// The statement for a shard, with these rows of VALUES or with all.
    fn part(
        &self,
        given: &InsertRows<'_>,
        shard: usize,
        rows: Option<&[&[u8]]>,
    ) -> Result<Part, Refusal> {
        let statement = self.statement;
        let tree = statement.tree;
        let target = Target::at(&self.table.keyspace, shard);
        let mut splices = self.splices(&target, shard, rows.is_some())?;
        if let Some(values) = tree.child(tree.root(), |it| it == NodeKind::Values) {
            if tree
                .child(tree.root(), |it| it == NodeKind::Columns)
                .is_none()
            {
                // Should somebody change the table meanwhile, the values still go where they were read from.
                let list: Vec<_> = given.names.iter().map(|it| quoted(it)).collect();
                let table = statement.names.table(self.table.id).node;
                let list = [&b" ("[..], &list.join(&b", "[..]), b")"].concat();
                splices.insert(tree.span(table).end, list);
            }
            let spans = tree.children(values).map(|it| tree.span(it));
            let bounds = spans.reduce(|first, last| Span::new(first.start, last.end));
            if let (Some(bounds), Some(rows)) = (bounds, rows) {
                splices.replace(bounds, rows.join(&b", "[..]));
            }
        }
        Ok(target.spliced(statement, splices))
    }

    /// What puts the statement's tables at their places. That takes several passes over all its rows, for each shard again, so it is
    /// skipped where the rows are replaced anyway and nothing else can name a table.
    fn splices(
        &self,
        target: &Target,
        shard: usize,
        replaces_rows: bool,
    ) -> Result<Splices, Refusal> {
        let statement = self.statement;
        let tree = statement.tree;
        let is_plain = |node: NodeId| match tree.kind(node) {
            NodeKind::Values | NodeKind::Table | NodeKind::Hints => true,
            NodeKind::Columns => tree.children(node).all(|it| tree.children(it).count() == 1),
            _ => false,
        };
        if !replaces_rows || !tree.children(tree.root()).all(is_plain) {
            return target.splices(statement, self.all, Some(shard));
        }
        let name = path(statement, statement.names.table(self.table.id).node);
        let mut splices = Splices::default();
        splices.replace(name, qualified(&target.schema, &self.table.name));
        Ok(splices)
    }

    /// `new.column`, where the rows are called so and their columns as those of the table.
    fn is_of_new_row(&self, value: NodeId, column: &[u8]) -> bool {
        let tree = self.statement.tree;
        let Some(alias) = tree.child(tree.root(), |it| it == NodeKind::RowAlias) else {
            return false;
        };
        let has_names = tree.child(alias, |it| it == NodeKind::Columns).is_some();
        let name = |node: NodeId| {
            let name = tree.span(node).name_of(self.statement.sql);
            name.to_ascii_lowercase()
        };
        let parts: Vec<NodeId> = tree.children(value).collect();
        match (tree.kind(value), &parts[..], tree.children(alias).next()) {
            (NodeKind::Column, [row, own], Some(alias)) => {
                !has_names && name(*row) == name(alias) && name(*own) == column
            }
            _ => false,
        }
    }

    /// ON DUPLICATE KEY UPDATE may set a key to that of the new row, which is meant for the same shard.
    pub fn check_duplicates(&self, vschema: &CompiledTable) -> Result<(), Refusal> {
        let tree = self.statement.tree;
        let Some(changes) = tree.child(tree.root(), |it| it == NodeKind::OnDuplicate) else {
            return Ok(());
        };
        for change in tree.children(changes) {
            let mut sides = tree.children(change);
            let name = |node: NodeId| {
                let name = tree.children(node).last().unwrap_or(node);
                tree.span(name)
                    .name_of(self.statement.sql)
                    .to_ascii_lowercase()
            };
            let column = sides.next().map(name).unwrap_or_default();
            // What leads to rows follows them; see `duplicate_key`.
            let others = vschema.vindexes.iter().filter(|it| !it.is_owned);
            let mut keys = others.clone().flat_map(|it| &it.columns);
            let Some(key) = keys.find(|it| it.as_bytes().eq_ignore_ascii_case(&column)) else {
                continue;
            };
            let is_new = |value: NodeId| {
                let is_values = matches!(
                    tree.kind(value),
                    NodeKind::Call {
                        function: Function::Values,
                        ..
                    }
                );
                let is_values =
                    is_values && tree.children(value).nth(1).map(name) == Some(column.clone());
                is_values || self.is_of_new_row(value, &column)
            };
            let value = sides.next();
            if value.is_some_and(|it| sequence::keeps_value(self.statement, &column, it)) {
                continue;
            }
            if !value.is_some_and(is_new) || others.count() > 1 {
                return Err(Refusal::KeyChange(key.clone()));
            }
        }
        Ok(())
    }
}

/// The values, with their columns, that are wanted.
fn values(given: &InsertRows<'_>, is_wanted: impl Fn(&[u8], NodeId) -> bool) -> Vec<NodeId> {
    let mut found = Vec::new();
    for row in &given.rows {
        let values = given.names.iter().zip(&row.values);
        let wanted = values.filter(|(column, value)| is_wanted(column, **value));
        found.extend(wanted.map(|(_, value)| *value));
    }
    found
}

/// These steps, and then the parts that make the client's count.
pub fn with_steps(mut steps: Vec<Step>, mut parts: Vec<Part>) -> Route {
    if steps.is_empty() {
        return match parts.len() {
            1 => Route::One(parts.remove(0)),
            _ => Route::Each(parts),
        };
    }
    let parts = parts.into_iter().map(StepKind::Part);
    steps.extend(parts.map(|part| Step::new(part, true)));
    Route::Steps(steps)
}
