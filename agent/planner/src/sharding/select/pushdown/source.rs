//! Builds the union of the shards' results, from local shards and from other servers. Each other server first combines
//! its own shards, so that it sends a group, or the first rows, only once.

use vt_sql::{
    splice::{Splices, Text},
    syntax::{Function, NodeId, NodeKind, names::is_repeatable_with_subqueries},
};

use super::shape::Form;
use super::{Pushdown, name_of};
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::context::Statement;
use crate::sharding::plan::types::TypeProbe;
use crate::sharding::plan::{Fetch, Part};
use crate::sharding::select::transfer::{ALL_ROWS, arrived, select_list};
use crate::sharding::select::union_types::derived_with_names;

impl Pushdown<'_, '_> {
    /// Puts the union of the shards' results into FROM, and removes the clauses that the shards have applied. `None` if
    /// rows from other servers cannot be transferred to this one.
    pub fn source(&self, set: usize) -> Option<Splices> {
        let tree = self.statement.tree;
        let from = self.clause(NodeKind::From)?;
        let anchor = self.unit.anchor;
        let set_of = |shard: &usize| anchor.keyspace.shards[*shard].set;
        let (here, elsewhere): (Vec<usize>, Vec<usize>) =
            anchor.shards.iter().partition(|it| set_of(it) == set);
        if let Some(far) = elsewhere.first() {
            self.is_repeatable().then_some(())?;
            self.learn_types(*here.first().unwrap_or(far))?;
        }
        let columns = self.columns();
        let columns: Vec<&Column> = columns.iter().collect();
        let mut union = Text::from(self.branches(&here));
        let mut sets: Vec<usize> = elsewhere.iter().map(set_of).collect();
        sets.sort_unstable();
        sets.dedup();
        for set in sets {
            let there = elsewhere.iter().filter(|it| set_of(it) == set);
            let there: Vec<usize> = there.copied().collect();
            union.unite(&arrived(&columns, Some(self.fetch(&there, &columns))));
        }
        let mut splices = Splices::default();
        splices.replace(tree.span(from), self.derived(&union, &columns));
        let filter = self.clause(NodeKind::Where).map(|it| tree.span(it));
        let grouping = self.finished.as_ref().and(self.grouping_clauses());
        for clause in filter.into_iter().chain(grouping) {
            splices.replace(clause, Vec::new());
        }
        Some(splices)
    }

    /// Whether the shards' query means the same on another server.
    fn is_repeatable(&self) -> bool {
        let Statement { tree, sql, .. } = self.statement;
        let clauses = [NodeKind::From, NodeKind::Where].map(|it| self.clause(it));
        let definitions = self.unit.common_tables.iter().map(|it| it.1);
        let mut parts = clauses.into_iter().flatten().chain(definitions);
        self.partials.borrow().iter().all(|it| it.is_repeatable)
            && parts.all(|it| is_repeatable_with_subqueries(tree, sql, it))
    }

    /// Asks a shard for the unknown column types. `None` if a column cannot be transferred, or there is no answer yet.
    fn learn_types(&self, shard: usize) -> Option<()> {
        let width = self.partials.borrow().len();
        let unknown = (0..width).filter(|it| self.partials.borrow()[*it].column.is_none());
        let unknown: Vec<usize> = unknown.collect();
        if unknown.is_empty() {
            return Some(());
        }
        let probe = TypeProbe::new(self.part(shard, self.select(shard)), width, &unknown);
        let mut types = self.statement.questions.types(probe).ok()?.iter();
        // Give up if a computed string may meet another collation. On one server it may adopt the collation of a column
        // that it is compared with, as a literal does, but once fetched it keeps its own.
        let mut yielding = Vec::new();
        for index in unknown {
            let found = types.next()?.as_ref()?;
            self.partials.borrow_mut()[index].column = Some(found.clone());
            yielding.extend(found.kind.is_string().then_some(&found.collation));
        }
        (!yielding
            .iter()
            .any(|it| self.may_meet_another_collation(it)))
        .then_some(())
    }

    /// Whether the answering server may compare or combine a string of the shards with one of another collation.
    fn may_meet_another_collation(&self, collation: &str) -> bool {
        let tree = self.statement.tree;
        let differs = |it: &Column| {
            (it.kind.is_string() || it.kind == ColumnKind::Named) && it.collation != collation
        };
        let among_partials = self
            .partials
            .borrow()
            .iter()
            .flat_map(|it| &it.column)
            .any(differs);
        if tree.children(tree.root()).any(|it| it == self.block.node) {
            let sorts = self.sorts().into_iter().map(|it| it.0);
            let mut results = self
                .list()
                .into_iter()
                .chain(sorts)
                .chain(self.clause(NodeKind::Having));
            return among_partials
                && self.finished.is_none()
                && results.any(|it| self.strings_in(it) > 1);
        }
        let mut others = self
            .all
            .iter()
            .filter(|table| self.unit.tables.iter().all(|it| it.id != table.id));
        among_partials
            || self.statement.index.peculiarities().mixes_collations
            || others.any(|it| it.columns(self.statement).iter().any(differs))
    }

    /// How many possibly string-typed values from the shards an expression reads.
    fn strings_in(&self, node: NodeId) -> usize {
        let tree = self.statement.tree;
        match tree.kind(node) {
            NodeKind::Column => 1,
            NodeKind::Call {
                function: Function::Count | Function::Sum | Function::Avg,
                ..
            } => 0,
            _ if self.keys.iter().any(|it| it.0 == node) => 1,
            _ => tree.children(node).map(|it| self.strings_in(it)).sum(),
        }
    }

    /// Asks a shard for the type of one expression. `None` if the type is unsupported, or there is no answer yet.
    pub fn ask_type(&self, node: NodeId) -> Option<Column> {
        let shard = *self.unit.anchor.shards.first()?;
        let probe = TypeProbe::new(self.part(shard, self.select_of(node, shard)?), 1, &[0]);
        self.statement.questions.types(probe).ok()?.first()?.clone()
    }

    /// The columns of the union. Those of unknown type keep whatever type MySQL's UNION gives them.
    fn columns(&self) -> Vec<Column> {
        let partials = self.partials.borrow();
        let columns = partials.iter().enumerate().map(|(index, it)| Column {
            name: format!("p{index}"),
            ..it.column
                .clone()
                .unwrap_or_else(|| Column::of_type("", "", ""))
        });
        columns.collect()
    }

    /// Wraps a union as the derived table `shards`, restoring the original types of its columns.
    fn derived(&self, union: &Text, columns: &[&Column]) -> Text {
        let names = self.column_list(columns);
        let mut text = derived_with_names(self.statement, union, columns, &names);
        text.push(format!(" AS `shards`{names}").as_bytes());
        text
    }

    /// The column list for the derived table of shard results. Needed only for final rows, whose names may repeat.
    fn column_list(&self, columns: &[&Column]) -> String {
        let names: Vec<&str> = columns.iter().map(|it| it.name.as_str()).collect();
        match self.finished {
            Some(_) => format!(" ({})", names.join(", ")),
            None => String::new(),
        }
    }

    fn part(&self, shard: usize, sql: Vec<u8>) -> Part {
        let home = &self.unit.anchor.keyspace.shards[shard];
        Part::new(home.set, home.schema.clone(), sql)
    }

    /// Registers a fetch of another replica set's shard results, and returns the fetch's index.
    fn fetch(&self, shards: &[usize], columns: &[&Column]) -> usize {
        let union = self.branches(shards);
        let combined = match shards {
            [_] => None,
            _ => self
                .first_rows_of_set(&union, columns)
                .or_else(|| self.groups_of_set(&union, columns)),
        };
        let sql = [
            b"SELECT ",
            &select_list(self.statement, columns)[..],
            b" FROM (",
            &combined.unwrap_or(union),
            b") AS `shards`",
            self.column_list(columns).as_bytes(),
            ALL_ROWS,
        ]
        .concat();
        let part = self.part(shards[0], sql);
        // Use the client's column names, so that error messages show them.
        let partials = self.partials.borrow();
        let named = partials.iter().zip(columns).map(|(partial, column)| {
            partial
                .column
                .as_ref()
                .filter(|it| !it.name.is_empty())
                .unwrap_or(column)
        });
        let named: Vec<&Column> = named.collect();
        self.statement
            .fetch(Fetch::new(&self.unit.anchor.name, &named, part))
    }

    /// The union of a replica set's shards with ORDER BY and LIMIT applied again. `None` if no limit applies.
    fn first_rows_of_set(&self, union: &[u8], columns: &[&Column]) -> Option<Vec<u8>> {
        let tail = match &self.finished {
            Some(finished) => finished.first_rows_of_union(self.shape.limit?),
            None => self.first_rows_of_union()?,
        };
        let head: &[u8] = if self.shape.is_distinct {
            b"SELECT DISTINCT * FROM "
        } else {
            b"SELECT * FROM "
        };
        Some(
            [
                head,
                &self.derived(&Text::from(union), columns).bytes,
                &tail,
            ]
            .concat(),
        )
    }

    /// The union with each group's partial aggregates combined. `None` if that gains nothing, or might change a value.
    fn groups_of_set(&self, union: &[u8], columns: &[&Column]) -> Option<Vec<u8>> {
        use ColumnKind::{Bit, Geometry, Json, Other, Vector};
        let partials = self.partials.borrow();
        let is_unusual = |it: &&Column| matches!(it.kind, Bit | Geometry | Json | Other | Vector);
        if self.finished.is_some()
            || self.shape.form == Form::Rows
            || !partials.iter().any(|it| it.is_key)
            || columns.iter().any(is_unusual)
        {
            return None;
        }
        let (mut list, mut keys) = (Vec::new(), Vec::new());
        for (index, partial) in partials.iter().enumerate() {
            let name = name_of(index);
            match partial.combiner {
                Some(combiner) if !partial.is_key => {
                    list.push([combiner.as_bytes(), b"(", &name, b") AS ", &name].concat());
                }
                // Group by this column too: it depends on the GROUP BY keys, so the groups stay the same.
                _ => {
                    list.push(name.clone());
                    keys.push(name);
                }
            }
        }
        let (list, keys) = (list.join(&b", "[..]), keys.join(&b", "[..]));
        Some(
            [
                b"SELECT ",
                &list[..],
                b" FROM (",
                union,
                b") AS `shards` GROUP BY ",
                &keys,
            ]
            .concat(),
        )
    }
}
