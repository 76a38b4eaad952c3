//! UPDATE and DELETE that shards cannot run independently: a locking query over all shards finds
//! the rows, which are then changed by key.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::{
    IgnoreCase,
    splice::{qualified, quoted},
    syntax::{Literal, NodeId, NodeKind, names::Owner},
    value::is_null,
};
use vt_vschema::vindex::{Destination, KeyspaceId};

use super::column_values::reported_id;
use super::enum_errors;
use crate::sharding::context::Statement;
use crate::sharding::limits::KEYS_PER_STATEMENT;
use crate::sharding::plan::query::source::QueryBuilder;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::select::hidden_members;
use crate::sharding::sql::clauses::has_subquery;
use crate::sharding::sql::literal::is_literal;
use crate::sharding::table;
use crate::sharding::table::{RoutedTable, identity, owners};

/// What a statement does to the rows of one of its tables.
pub struct Change<'s, 'a> {
    pub statement: &'s Statement<'a>,
    used: &'s RoutedTable<'a>,
    /// The columns that identify a row and its shard.
    identity: Vec<String>,
    /// The columns that the statement assigns, with their expressions.
    assigned: Vec<(Vec<u8>, NodeId)>,
    /// The indexes in `assigned` of the values that the locking query computes.
    asked: Vec<usize>,
    /// Whether the statements by key have IGNORE.
    pub ignores: bool,
}

/// A row that the statement changes, as literals.
#[derive(Clone, Copy)]
pub struct MatchedRow<'a> {
    identity: &'a [Vec<u8>],
    asked: &'a [Vec<u8>],
    /// The values of the extra columns that the caller requested.
    pub more: &'a [Vec<u8>],
}

/// The columns of a table that an UPDATE sets, with their values.
pub fn assigned(statement: &Statement<'_>, used: &RoutedTable<'_>) -> Vec<(Vec<u8>, NodeId)> {
    let tree = statement.tree;
    let changes = tree.items(tree.root(), NodeKind::Assignments);
    let changes = changes.filter_map(|change| {
        let mut sides = tree.children(change);
        let (column, value) = (sides.next()?, sides.next()?);
        let owner = statement.names.column(column)?.owner;
        let name = tree
            .span(tree.children(column).last()?)
            .name_of(statement.sql);
        (owner == Owner::Table(used.id)).then(|| (name.into_owned(), value))
    });
    changes.collect()
}

/// Whether the statement names other tables beside the one that it changes.
pub fn is_joined(statement: &Statement<'_>, used: &RoutedTable<'_>) -> bool {
    let names = statement.names;
    names.block(names.table(used.id).block).tables.len() > 1
}

/// The second argument of `COALESCE('text', column)`, which only gives the result its type. Upserts are rewritten so.
fn unread_argument(statement: &Statement<'_>, call: NodeId) -> Option<NodeId> {
    let tree = statement.tree;
    let mut parts = tree.children(call);
    let (name, first, second) = (parts.next()?, parts.next()?, parts.next()?);
    let is_unread = matches!(tree.kind(call), NodeKind::Call { .. })
        && statement.text(name).eq_ignore_ascii_case(b"COALESCE")
        && matches!(tree.kind(first), NodeKind::Literal(it) if it != Literal::Null);
    is_unread.then_some(second)
}

impl<'s, 'a> Change<'s, 'a> {
    /// Analyses the change to one table. The locking query computes new values for the columns `is_needed` selects.
    pub fn of(
        statement: &'s Statement<'a>,
        all: &[RoutedTable<'_>],
        used: &'s RoutedTable<'a>,
        is_needed: &dyn Fn(&str) -> bool,
    ) -> Result<Self, Refusal> {
        let identity = identity::columns(statement, used)?;
        let assigned = assigned(statement, used);
        let is_joined = is_joined(statement, used);
        let reads_again = all
            .iter()
            .any(|it| it.id != used.id && it.name == used.name);
        let asked = assigned.iter().enumerate().filter(|(_, (column, value))| {
            let is_known =
                is_literal(statement, *value) || statement.tree.kind(*value) == NodeKind::Default;
            let column = String::from_utf8_lossy(column);
            !is_known && (is_joined || reads_again || is_needed(&column))
        });
        let asked: Vec<usize> = asked.map(|(index, _)| index).collect();
        if !asked.is_empty() {
            hidden_members::check(statement, all)?;
        }
        let change = Change {
            statement,
            used,
            identity,
            assigned,
            asked,
            ignores: statement.ignores(),
        };
        if !is_joined && !change.asked.is_empty() {
            change.check_order()?;
        }
        Ok(change.with_one_snapshot(all))
    }

    /// Lets the locking query compute the subqueries too, if each statement by key would read them from another snapshot.
    fn with_one_snapshot(mut self, all: &[RoutedTable<'_>]) -> Self {
        let statement = self.statement;
        let has_generated = || {
            self.used
                .columns(statement)
                .iter()
                .any(|it| it.is_generated)
        };
        if table::reads_snapshot(statement, all)
            && self.check_order().is_ok()
            && (self.assigned.len() == 1 || !has_generated())
            && hidden_members::check(statement, all).is_ok()
        {
            let reads = |it: &usize| has_subquery(statement.tree, self.assigned[*it].1);
            let wanted = (0..self.assigned.len()).filter(|it| self.asked.contains(it) || reads(it));
            self.asked = wanted.collect();
        }
        self
    }

    /// The values that identify each of these rows, and their columns.
    pub fn keys<'r>(&self, rows: &[MatchedRow<'r>]) -> (&[String], Vec<&'r [Vec<u8>]>) {
        (&self.identity, rows.iter().map(|it| it.identity).collect())
    }

    pub fn is_delete(&self) -> bool {
        matches!(self.statement.kind(), NodeKind::Delete { .. })
    }

    /// Refuses a value that reads an earlier assignment: MySQL assigns in order, but the locking query sees old values.
    pub fn check_order(&self) -> Result<(), Refusal> {
        let Statement {
            tree, sql, names, ..
        } = self.statement;
        for (index, (_, value)) in self.assigned.iter().enumerate() {
            let before = &self.assigned[..index];
            let reads = |node: &NodeId| {
                let is_own = names
                    .column(*node)
                    .is_some_and(|it| it.owner == Owner::Table(self.used.id));
                let name = tree.children(*node).last();
                let name = name
                    .map(|it| tree.span(it).name_of(sql))
                    .unwrap_or_default();
                is_own && before.iter().any(|(it, _)| it.eq_ignore_case(&name))
            };
            let nodes = || tree.descendants(*value);
            let unread =
                Vec::from_iter(nodes().filter_map(|it| unread_argument(self.statement, it)));
            if let Some(column) = nodes().filter(|it| !unread.contains(it)).find(reads) {
                return construct(format!(
                    "an UPDATE over several shards that reads column {} after setting it; repeat the column's new value instead of its name",
                    String::from_utf8_lossy(self.statement.text(column))
                ));
            }
        }
        Ok(())
    }

    fn alias(&self) -> Vec<u8> {
        identity::alias(self.statement, self.used)
    }

    /// Finds the rows that the statement changes, each once, with their values in the columns `more`.
    pub fn rows(&self, more: &[String]) -> Result<Vec<MatchedRow<'a>>, Refusal> {
        let rows = self.statement.questions.rows(self.rows_query(more)?)?;
        self.matched(rows, more.len())
    }

    /// The locking SELECT that finds the rows to change, and computes no value.
    pub fn keys_query(mut self) -> Result<Query, Refusal> {
        self.asked.clear();
        self.rows_query(&[])
    }

    /// The locking SELECT that finds the rows to change, with the extra columns `more`.
    pub fn rows_query(&self, more: &[String]) -> Result<Query, Refusal> {
        let statement = self.statement;
        let alias = self.alias();
        let column = |name: &String| [&alias[..], b".", &quoted(name.as_bytes())].concat();
        let identity = Vec::from_iter(self.identity.iter().map(column));
        let (tree, mut query) = (statement.tree, statement.source().query());
        if let Some(with) = tree.child(tree.root(), |it| matches!(it, NodeKind::With { .. })) {
            query.node(with).text(" ");
        }
        let has_order = tree
            .child(tree.root(), |it| it == NodeKind::OrderBy)
            .is_some();
        query.text("SELECT ").text(identity.join(&b", "[..]));
        // Items get aliases where ORDER BY could not tell two of one name apart.
        for index in &self.asked {
            let value = self.assigned[*index].1;
            query.text(", ").node(value);
            if statement.column_name(value).is_some() && has_order {
                query.text(format!(" AS vt_value{index}"));
            }
        }
        for (place, name) in more.iter().enumerate() {
            query.text(", ").text(column(name));
            if self.identity.contains(name) {
                query.text(format!(" AS vt_again{place}"));
            }
        }
        self.add_clauses(&mut query, &identity)?;
        let columns = self.used.columns(statement);
        let targets = self.asked.iter().map(|it| &self.assigned[*it].0);
        let mut items = Item::all(columns, &self.identity);
        items.extend(targets.map(|it| Item::Computed(self.used.column(statement, it).cloned())));
        items.extend(Item::all(columns, more));
        Ok(query.finish(items))
    }

    /// Parses the result of [`Change::rows_query`], which has `more` extra columns.
    pub fn matched(
        &self,
        rows: &'a [Vec<Vec<u8>>],
        more: usize,
    ) -> Result<Vec<MatchedRow<'a>>, Refusal> {
        let width = self.identity.len() + self.asked.len() + more;
        let mut seen = BTreeSet::new();
        let mut found = Vec::new();
        for row in rows {
            if row.len() != width {
                return Err(Refusal::Confused);
            }
            let (identity, rest) = row.split_at(self.identity.len());
            let (asked, more) = rest.split_at(self.asked.len());
            if identity.iter().all(|it| is_null(it)) {
                // An outer join matched no row of this table.
                continue;
            }
            if seen.insert(identity) {
                found.push(MatchedRow {
                    identity,
                    asked,
                    more,
                });
            }
        }
        enum_errors::check_keys(
            self.statement,
            self.used,
            &self.identity,
            &Vec::from_iter(seen),
        )?;
        Ok(found)
    }

    /// Finds the rows, other than `rows`, that have one of `values` in `column`.
    pub fn others(
        &self,
        column: &str,
        values: &BTreeSet<&[u8]>,
        more: &[String],
        rows: &[MatchedRow<'_>],
    ) -> Result<Vec<MatchedRow<'a>>, Refusal> {
        let column_name = quoted(column.as_bytes());
        let names = self.identity.iter().chain(more);
        let names: Vec<_> = names.map(|it| quoted(it.as_bytes())).collect();
        let values: Vec<&[u8]> = values.iter().copied().collect();
        let query = [
            b"SELECT ",
            &names.join(&b", "[..])[..],
            b" FROM ",
            &qualified(self.used.keyspace.name, &self.used.name),
            b" WHERE ",
            &column_name,
            b" IN (",
            &values.join(&b", "[..]),
            b") FOR UPDATE",
        ];
        let changed: BTreeSet<_> = rows.iter().map(|it| it.identity).collect();
        let columns = self.used.columns(self.statement);
        let items = Item::all(columns, &[&self.identity, more].concat());
        let all = self
            .statement
            .questions
            .rows(Query::new(query.concat(), items))?;
        let found = all.iter().filter_map(|row| {
            let (identity, more) = row.split_at_checked(self.identity.len())?;
            let asked = &[];
            (!changed.contains(identity)).then_some(MatchedRow {
                identity,
                asked,
                more,
            })
        });
        Ok(found.collect())
    }

    /// Whether no two rows of a shard have the same values in these columns.
    pub fn is_told_apart_by(&self, columns: &[String]) -> bool {
        let deciding = self.used.sharding_columns();
        let mut identity = self.identity.iter();
        identity.all(|name| {
            let mut known = columns.iter().chain(deciding);
            known.any(|it| it.eq_ignore_case(name))
        })
    }

    /// Adds the clauses that select the rows which the statement matches, and lock them.
    fn add_clauses(&self, query: &mut QueryBuilder<'_>, key: &[Vec<u8>]) -> Result<(), Refusal> {
        let tree = self.statement.tree;
        let root = tree.root();
        let mut sorts = tree.items(root, NodeKind::OrderBy);
        let is_number = |it: NodeId| tree.kind(tree.bare(it)) == NodeKind::Literal(Literal::Number);
        if sorts.any(|sort| tree.children(sort).any(is_number)) {
            return construct(
                "an UPDATE or DELETE over several shards with a number in ORDER BY; name the column instead",
            );
        }
        for node in tree.children(root) {
            match tree.kind(node) {
                NodeKind::From => match self.table_with_partitions(node) {
                    Some(table) => query.text(" FROM ").text(table),
                    None => query.text(" FROM ").node(node),
                },
                NodeKind::Where | NodeKind::OrderBy | NodeKind::Limit { .. } => {
                    query.text(" ").node(node)
                }
                _ => continue,
            };
        }
        // With IGNORE, the first of two rows gets a unique value. One server usually goes by the primary key.
        let is_ordering = |it| matches!(it, NodeKind::OrderBy | NodeKind::Limit { .. });
        if self.statement.ignores() && tree.child(root, is_ordering).is_none() {
            query.text(" ORDER BY ").text(key.join(&b", "[..]));
        }
        query.locks_of_write();
        Ok(())
    }

    /// DELETE has PARTITION after the alias, but SELECT needs it before. `None` if `from` can stay as it is.
    fn table_with_partitions(&self, from: NodeId) -> Option<Vec<u8>> {
        let statement = self.statement;
        let tree = statement.tree;
        let has_partitions = tree
            .children(from)
            .any(|it| tree.child(it, |it| it == NodeKind::Partitions).is_some());
        let has_targets = tree
            .child(tree.root(), |it| it == NodeKind::Targets)
            .is_some();
        if !self.is_delete() || has_targets || !has_partitions {
            return None;
        }
        let parts = tree.children(from).flat_map(|it| tree.children(it));
        let partitions = parts.filter(|it| tree.kind(*it) == NodeKind::Partitions);
        let partitions = partitions.flat_map(|it| [b" ", statement.text(it)].concat());
        let name = qualified(self.used.keyspace.name, &self.used.name);
        Some([name, partitions.collect(), b" AS ".to_vec(), self.alias()].concat())
    }

    pub fn id(&self, row: &MatchedRow<'_>) -> Result<KeyspaceId, Refusal> {
        self.id_with(|column| {
            let mut identity = self.identity.iter();
            let place = identity.position(|it| it.eq_ignore_case(column));
            place.and_then(|it| row.identity.get(it)).map(Vec::as_slice)
        })
    }

    /// The row's keyspace id after the change.
    pub fn new_id(&self, row: &MatchedRow<'_>) -> Result<KeyspaceId, Refusal> {
        self.id_with(|column| {
            let mut identity = self.identity.iter();
            let place = identity.position(|it| it.eq_ignore_case(column));
            let old = || row.identity.get(place?).map(Vec::as_slice);
            self.new_value(row, column).or_else(old)
        })
    }

    /// The keyspace id of a row with these column values.
    fn id_with<'v>(&self, value: impl Fn(&str) -> Option<&'v [u8]>) -> Result<KeyspaceId, Refusal> {
        identity::id(self.statement, self.used, value)
    }

    /// The value that the statement assigns to this column of the row. `None` if it does not assign the column.
    pub fn new_value<'v>(&'v self, row: &MatchedRow<'v>, column: &str) -> Option<&'v [u8]> {
        let is_it = |(name, _): &(Vec<u8>, NodeId)| name.eq_ignore_case(column);
        // If a column is assigned twice, the last assignment wins.
        let index = self.assigned.iter().rposition(is_it)?;
        if let Some(place) = self.asked.iter().position(|it| *it == index) {
            return row.asked.get(place).map(Vec::as_slice);
        }
        let value = self.statement.tree.bare(self.assigned[index].1);
        let mut columns = self.used.columns(self.statement).iter();
        let column = columns.find(|it| it.name.eq_ignore_case(column));
        match column.and_then(|it| it.default.as_deref()) {
            Some(default) if self.statement.tree.kind(value) == NodeKind::Default => {
                Some(default.as_bytes())
            }
            _ => Some(self.statement.text(value)),
        }
    }

    /// The row's values in these identifying columns after the change.
    pub fn new_identity(&self, row: &MatchedRow<'_>, columns: &[String]) -> Vec<Vec<u8>> {
        let each = self.identity.iter().zip(row.identity);
        let each = each.filter(|it| columns.contains(it.0));
        each.map(|(name, old)| self.new_value(row, name).unwrap_or(old).to_vec())
            .collect()
    }

    /// Whether the statement sets the column to DEFAULT.
    pub fn sets_default(&self, column: &str) -> bool {
        let mut assigned = self.assigned.iter();
        let last = assigned.rfind(|(name, _)| name.eq_ignore_case(column));
        last.is_some_and(|(_, value)| self.statement.tree.kind(*value) == NodeKind::Default)
    }

    /// Groups the rows by shard, as far as their keys determine it.
    fn groups<'r, 'f>(&self, rows: &'r [MatchedRow<'f>]) -> Vec<Vec<&'r MatchedRow<'f>>> {
        let mut groups: BTreeMap<Vec<usize>, Vec<&MatchedRow<'f>>> = BTreeMap::new();
        for row in rows {
            let shards = match self.id(row) {
                Ok(id) => owners(self.used, Destination::One(id)),
                Err(_) => Vec::new(),
            };
            groups.entry(shards).or_default().push(row);
        }
        groups.into_values().collect()
    }

    /// The UPDATE or DELETE statements that change just these rows, by key. They are generated lazily.
    pub fn by_key(
        &self,
        rows: &[MatchedRow<'_>],
    ) -> Result<impl Iterator<Item = Vec<u8>>, Refusal> {
        let count = if !self.asked.is_empty() && self.sets_unique()? {
            // Change one row at a time, in order: each may need a unique value that an earlier one gives up.
            1
        } else {
            KEYS_PER_STATEMENT
        };
        let mut batches = Vec::new();
        for group in self.groups(rows) {
            batches.extend(group.chunks(count).map(<[_]>::to_vec));
        }
        Ok(batches.into_iter().map(|rows| self.text(&rows)))
    }

    /// Like `by_key`, with one statement for each row, in their order.
    pub fn each_by_key(&self, rows: &[MatchedRow<'_>]) -> impl Iterator<Item = Vec<u8>> {
        rows.iter().map(|it| self.text(&[it]))
    }

    /// Whether the statement may assign a column of a unique key, so that its rows may conflict with each other.
    fn sets_unique(&self) -> Result<bool, Refusal> {
        let keys = &table::keys(self.statement, self.used)?.unique;
        let mut assigned = self.assigned.iter();
        Ok(assigned.any(|(column, _)| {
            let column = String::from_utf8_lossy(column);
            keys.iter().any(|it| !it.is_plain || it.has(&column))
        }))
    }

    /// A WHERE condition that matches these rows by their identifying columns.
    pub fn condition(&self, rows: &[&MatchedRow<'_>]) -> Vec<u8> {
        let deciding = self.used.sharding_columns();
        let rows: Vec<&[Vec<u8>]> = rows.iter().map(|it| it.identity).collect();
        identity::of_rows(&self.identity, deciding, &rows)
    }

    /// `only` has the computed values if the statement changes one row. Otherwise they are in the table `vt`.
    fn assignments(&self, alias: &[u8], only: Option<&[Vec<u8>]>) -> Vec<Vec<u8>> {
        let statement = self.statement;
        let each = self
            .assigned
            .iter()
            .enumerate()
            .map(|(index, (column, value))| {
                let place = self.asked.iter().position(|it| *it == index);
                let mut text = match (place, only) {
                    (Some(place), Some(values)) => values[place].clone(),
                    (Some(place), None) => format!("`vt`.`vt_value{place}`").into_bytes(),
                    (None, _) => statement.text(*value).to_vec(),
                };
                // The client's driver gets the id from the answer to the UPDATE, not from the query that computed it.
                if place.is_some() && reported_id(statement, statement.tree.bare(*value)).is_some()
                {
                    text = [b"LAST_INSERT_ID(", &text[..], b")"].concat();
                }
                [alias, b".", &quoted(column), b" = ", &text].concat()
            });
        each.collect()
    }

    fn text(&self, rows: &[&MatchedRow<'_>]) -> Vec<u8> {
        let statement = self.statement;
        let tree = statement.tree;
        let root = tree.root();
        let name = qualified(self.used.keyspace.name, &self.used.name);
        let condition = self.condition(rows);
        let verb: &[u8] = match (self.is_delete(), self.ignores) {
            (true, true) => b"DELETE IGNORE FROM ",
            (true, false) => b"DELETE FROM ",
            (false, true) => b"UPDATE IGNORE ",
            (false, false) => b"UPDATE ",
        };
        if self.is_delete() {
            return [verb, &name, b" WHERE ", &condition].concat();
        }
        let alias = self.alias();
        let text = |is_wanted: fn(NodeKind) -> bool| {
            let node = tree.child(root, is_wanted);
            node.map(|it| statement.text(it)).unwrap_or_default()
        };
        let only = match rows {
            [only] => Some(only.asked),
            _ => None,
        };
        let values = if self.asked.is_empty() || only.is_some() {
            Vec::new()
        } else {
            self.values(rows, &alias)
        };
        let is_joined = is_joined(statement, self.used);
        // Keep the WITH clause only if a remaining assignment has a subquery. The key condition does not need it.
        let reads =
            self.assigned.iter().enumerate().any(|(index, (_, value))| {
                !self.asked.contains(&index) && has_subquery(tree, *value)
            });
        let with = if is_joined || !reads {
            b""
        } else {
            text(|it| matches!(it, NodeKind::With { .. }))
        };
        let changes = self.assignments(&alias, only);
        let order = if self.asked.is_empty() && !is_joined {
            text(|it| it == NodeKind::OrderBy)
        } else {
            b""
        };
        [
            with,
            if with.is_empty() { b"" } else { b" " },
            verb,
            &name,
            b" AS ",
            &alias,
            &values,
            b" SET ",
            &changes.join(&b", "[..]),
            b" WHERE ",
            &condition,
            if order.is_empty() { b"" } else { b" " },
            order,
        ]
        .concat()
    }

    /// A derived table of the precomputed values, to be joined on the rows' keys.
    fn values(&self, rows: &[&MatchedRow<'_>], alias: &[u8]) -> Vec<u8> {
        let rows = rows.iter().map(|row| {
            let values = [row.identity, row.asked].concat();
            [b"ROW(", &values.join(&b", "[..])[..], b")"].concat()
        });
        let rows: Vec<_> = rows.collect();
        let keys = (0..self.identity.len()).map(|it| format!("`vt_key{it}`"));
        let values = (0..self.asked.len()).map(|it| format!("`vt_value{it}`"));
        let names: Vec<_> = keys.chain(values).collect();
        let on = self.identity.iter().enumerate().map(|(index, column)| {
            let key = format!(" = `vt`.`vt_key{index}`");
            [alias, b".", &quoted(column.as_bytes()), key.as_bytes()].concat()
        });
        let on: Vec<_> = on.collect();
        [
            b" JOIN (VALUES ",
            &rows.join(&b", "[..])[..],
            b") AS `vt`(",
            names.join(", ").as_bytes(),
            b") ON ",
            &on.join(&b" AND "[..]),
        ]
        .concat()
    }
}
