//! An INSERT or REPLACE, and its text for a shard.

use vt_sql::{
    IgnoreCase,
    splice::{Splices, qualified, quoted},
    syntax::{Function, NodeId, NodeKind},
};
use vt_vschema::{CompiledTable, TableVindex};

use super::column_values::keeps_value;
use super::insert_rows::{InsertRows, Row};
use crate::sharding::context::Statement;
use crate::sharding::plan::{Part, Route, StepKind, WriteStep};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::select::target::Target;
use crate::sharding::table::{RoutedTable, changed, path};

/// The approximate size limit of one INSERT sent to a shard, because servers reject statements that are too long.
const BLOCK_BYTES: usize = 4 << 20;

/// An INSERT into a table of a sharded keyspace.
pub struct Insert<'s, 'a> {
    pub statement: &'s Statement<'a>,
    pub all: &'s [RoutedTable<'a>],
    pub table: &'s RoutedTable<'a>,
    pub vschema: &'a CompiledTable,
}

impl<'s, 'a> Insert<'s, 'a> {
    /// Analyses an INSERT. `None` if its table is not in a sharded keyspace.
    pub fn of(statement: &'s Statement<'a>, all: &'s [RoutedTable<'a>]) -> Option<Self> {
        let table = changed(statement, all).next()?;
        Some(Insert {
            statement,
            all,
            table,
            vschema: table.table?,
        })
    }

    /// The shard of a pinned table, or `None` if the table is not pinned.
    pub fn home(&self) -> Option<usize> {
        let first = self.table.shards.first().copied();
        first.filter(|_| self.vschema.pinned.is_some())
    }

    pub fn primary(&self) -> Result<&'a TableVindex, Refusal> {
        match self.vschema.primary() {
            Some(primary) => Ok(primary),
            None => construct(format!(
                "INSERT into {}, which has no primary vindex; add one with ALTER VSCHEMA ON table ADD VINDEX",
                self.name()
            )),
        }
    }

    pub fn query(&self) -> Option<NodeId> {
        let tree = self.statement.tree;
        tree.child(tree.root(), |it| it == NodeKind::Query)
    }

    /// The clause ON DUPLICATE KEY UPDATE.
    pub fn updates(&self) -> Option<NodeId> {
        let tree = self.statement.tree;
        tree.child(tree.root(), |it| it == NodeKind::OnDuplicate)
    }

    /// Runs the statement once for each of its rows. Each is planned when the earlier ones have run.
    pub fn row_by_row(&self, given: &InsertRows<'_>) -> Route {
        let (statement, tree) = (self.statement, self.statement.tree);
        let values = tree.child(tree.root(), |it| it == NodeKind::Values);
        let bounds = values.and_then(|it| tree.span_of_children(it));
        let steps = given.rows.iter().map(|row| {
            let mut splices = Splices::default();
            if let Some(bounds) = bounds {
                splices.replace(bounds, statement.text(row.node));
            }
            WriteStep::new(
                StepKind::Statement(splices.apply(statement.sql).bytes),
                true,
            )
        });
        Route::Steps(steps.collect())
    }

    /// Whether this is an INSERT .. SELECT whose rows go to different shards by their sharding keys.
    pub fn spreads_query(&self) -> bool {
        self.query().is_some() && !self.table.is_copied && self.home().is_none()
    }

    /// Routes the client's whole statement to the server of `shard`.
    pub fn whole(&self, shard: usize) -> Result<Route, Refusal> {
        let target = Target::at(&self.table.keyspace, shard);
        let part = target.part(self.statement, self.all, Some(shard))?;
        Ok(Route::One(part))
    }

    pub fn ignores(&self) -> bool {
        self.statement.ignores()
    }

    /// Whether the plan may take a row for new without locking its key, because a wrong guess makes the statement run again.
    /// With IGNORE, an upsert would skip its row instead.
    pub fn may_guess_new(&self) -> bool {
        self.statement.catalog.repeats_upserts() && !(self.ignores() && self.updates().is_some())
    }

    /// Whether a value that does not fit its column is an error.
    pub fn is_strict(&self) -> bool {
        self.statement.is_strict()
    }

    pub fn name(&self) -> String {
        String::from_utf8_lossy(&self.table.name).into_owned()
    }

    /// Splits the rows for one shard into statements of limited size.
    pub fn blocks(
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

    /// The INSERT for one shard, with only these VALUES rows, or with all for `None`.
    pub fn part(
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
                // Add a column list, so that values reach the expected columns even if the table is altered meanwhile.
                let list: Vec<_> = given.names.iter().map(|it| quoted(it)).collect();
                let table = statement.names.table(self.table.id).node;
                let list = [&b" ("[..], &list.join(&b", "[..]), b")"].concat();
                splices.insert(tree.span(table).end, list);
            }
            let bounds = tree.span_of_children(values);
            if let (Some(bounds), Some(rows)) = (bounds, rows) {
                splices.replace(bounds, rows.join(&b", "[..]));
            }
        }
        Ok(target.spliced(statement, splices))
    }

    /// The edits that rewrite the statement's table names for a shard. Finding them scans all rows for each shard, so
    /// that is skipped if the rows are replaced anyway and no other clause can name a table.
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

    /// Whether `value` is the new row's value for the column, whose name is in lower case.
    pub fn is_new_value(&self, value: NodeId, column: &[u8]) -> bool {
        let tree = self.statement.tree;
        let argument = tree.children(value).nth(1);
        let name = argument.and_then(|it| self.statement.column_name(it));
        tree.function(value) == Some(Function::Values)
            && name.is_some_and(|it| it.eq_ignore_ascii_case(column))
            || self.is_of_new_row(value, column)
    }

    /// Whether `value` is `new.column`, where `new` is the row alias and has no column list of its own.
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

    /// Refuses ON DUPLICATE KEY UPDATE of a vindex column, except to the new row's value, which maps to the same shard.
    pub fn check_duplicates(&self) -> Result<(), Refusal> {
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
            // Owned lookup vindexes may change, because their entries are updated too; see `duplicate_key`.
            let others = self.vschema.vindexes.iter().filter(|it| !it.is_owned);
            let mut keys = others.clone().flat_map(|it| &it.columns);
            let Some(key) = keys.find(|it| it.eq_ignore_case(&column)) else {
                continue;
            };
            let is_new = |value: NodeId| self.is_new_value(value, &column);
            let value = sides.next();
            if value.is_some_and(|it| keeps_value(self.statement, &column, it)) {
                continue;
            }
            if !value.is_some_and(is_new) || others.count() > 1 {
                return Err(Refusal::KeyChange(key.clone()));
            }
        }
        Ok(())
    }
}

/// A route that runs `steps`, and then `parts`, whose affected rows are reported to the client.
pub fn with_steps(mut steps: Vec<WriteStep>, mut parts: Vec<Part>) -> Route {
    if steps.is_empty() {
        return match parts.len() {
            1 => Route::One(parts.remove(0)),
            _ => Route::Each(parts),
        };
    }
    let parts = parts.into_iter().map(StepKind::Part);
    steps.extend(parts.map(|part| WriteStep::new(part, true)));
    Route::Steps(steps)
}
