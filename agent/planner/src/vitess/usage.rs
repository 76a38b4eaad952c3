//! VEXPLAIN KEYS: lists the columns by which a statement filters, joins and groups. The columns of the most frequent
//! statements are candidates for the sharding key.

use std::collections::BTreeSet;

use serde::Serialize;
use vt_sql::{
    LexOptions,
    syntax::{
        Modes, NodeId, NodeKind, Operator, Problem, Tree,
        names::{ColumnName, Names, Owner, Source},
        parse_from,
    },
};

use super::Rows;
use crate::sharding::Refusal;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Usage {
    statement_type: &'static str,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    table_name: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    grouping_columns: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    join_predicates: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    filter_columns: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    select_columns: BTreeSet<String>,
}

/// Returns one row with the JSON column `ColumnUsage`, for the statement at byte offset `from`.
pub fn keys(sql: &[u8], from: usize, options: &LexOptions, modes: Modes) -> Result<Rows, Refusal> {
    let tree = parse_from(sql, from, options, modes).map_err(|error| match error.problem {
        Problem::Expected(_) => Refusal::Syntax(error.span.start),
        problem => Refusal::Construct(problem.to_string()),
    })?;
    let names = Names::of(&tree, sql, &());
    let reader = UsageReader {
        sql,
        tree: &tree,
        names: &names,
    };
    let mut rows = Rows::new(&["ColumnUsage"]);
    let text = serde_json::to_string_pretty(&reader.usage()).unwrap_or_default();
    rows.push([text]);
    Ok(rows)
}

struct UsageReader<'a> {
    sql: &'a [u8],
    tree: &'a Tree,
    names: &'a Names,
}

impl UsageReader<'_> {
    fn usage(&self) -> Usage {
        let statement_type = match self.tree.kind(self.tree.root()) {
            NodeKind::Insert { replace: true, .. } => "REPLACE",
            NodeKind::Insert { .. } => "INSERT",
            NodeKind::Update { .. } => "UPDATE",
            NodeKind::Delete { .. } => "DELETE",
            _ => "SELECT",
        };
        let stored = self
            .names
            .tables
            .iter()
            .filter_map(|table| match table.source {
                Source::Stored { name, .. } => Some(self.text(name.of(self.sql))),
                _ => None,
            });
        let mut usage = Usage {
            statement_type,
            table_name: stored.collect(),
            grouping_columns: BTreeSet::new(),
            join_predicates: BTreeSet::new(),
            filter_columns: BTreeSet::new(),
            select_columns: BTreeSet::new(),
        };
        for id in self.tree.descendants(self.tree.root()) {
            match self.tree.kind(id) {
                NodeKind::GroupBy { .. } => usage.grouping_columns.extend(self.columns(id)),
                NodeKind::SelectList => usage.select_columns.extend(self.columns(id)),
                _ => {}
            }
        }
        for block in &self.names.blocks {
            for condition in &block.conditions {
                self.add_condition(condition.node, &mut usage);
            }
        }
        usage
    }

    /// Records `a = b` across two tables as a join, and the columns of any other comparison as filters.
    fn add_condition(&self, condition: NodeId, usage: &mut Usage) {
        let mut sides = self.tree.children(condition).map(|it| self.tree.bare(it));
        let sides = (sides.next(), sides.next());
        let names = (
            sides.0.and_then(|it| self.column(it)),
            sides.1.and_then(|it| self.column(it)),
        );
        let operator = self.operator(condition);
        match names {
            (Some(left), Some(right)) if operator == Some("eq") => {
                let (left, right) = (left.clone().min(right.clone()), left.max(right));
                usage.join_predicates.insert(format!("{left} = {right}"));
            }
            (left, right) => {
                for column in left.into_iter().chain(right) {
                    let operator = operator.unwrap_or("other");
                    usage.filter_columns.insert(format!("{column} {operator}"));
                }
            }
        }
    }

    fn operator(&self, condition: NodeId) -> Option<&'static str> {
        Some(match self.tree.kind(condition) {
            NodeKind::Operator(Operator::Equal) => "eq",
            NodeKind::Operator(Operator::NotEqual) => "ne",
            NodeKind::Operator(Operator::Less) => "lt",
            NodeKind::Operator(Operator::LessEqual) => "le",
            NodeKind::Operator(Operator::Greater) => "gt",
            NodeKind::Operator(Operator::GreaterEqual) => "ge",
            NodeKind::In { negated: false } => "in",
            NodeKind::In { negated: true } => "not_in",
            NodeKind::Like { negated: false } => "like",
            NodeKind::Like { negated: true } => "not_like",
            NodeKind::Between { negated: false } => "between",
            _ => return None,
        })
    }

    /// All columns below a node, except those in subqueries, which are separate blocks.
    fn columns(&self, id: NodeId) -> Vec<String> {
        let mut found = Vec::new();
        let mut open: Vec<_> = self.tree.children(id).collect();
        while let Some(id) = open.pop() {
            match self.tree.kind(id) {
                NodeKind::Subquery => {}
                NodeKind::Column => found.extend(self.column(id)),
                _ => open.extend(self.tree.children(id)),
            }
        }
        found
    }

    /// Formats a column as `table.column`. For a base table it uses the real name, not the alias.
    fn column(&self, id: NodeId) -> Option<String> {
        if self.tree.kind(id) != NodeKind::Column {
            return None;
        }
        let name = self.tree.span(self.tree.children(id).last()?);
        let Some(Owner::Table(table)) = self.names.column(id).map(|it| it.owner) else {
            return Some(self.text(name.of(self.sql)));
        };
        let column = ColumnName { table, name };
        let origin = self.names.origin(self.tree, self.sql, column);
        let name = self.text(origin.name.of(self.sql));
        Some(match self.names.table(origin.table).source {
            Source::Stored { name: table, .. } => {
                format!("{}.{name}", self.text(table.of(self.sql)))
            }
            _ => name,
        })
    }

    /// A name without its quotes.
    fn text(&self, name: &[u8]) -> String {
        String::from_utf8_lossy(&vt_sql::unquote(name)).into_owned()
    }
}
