//! A table name that matches one of WITH except in letter case. It means that one under `lower_case_table_names`, and
//! otherwise a stored table, which would be read in only one shard if the planner overlooked it.

use vt_sql::{
    splice::{Splices, qualified},
    syntax::{NodeKind, names::Source},
    value::Form,
};

use super::pass::{PassOutcome::Unchanged, PassResult, rewritten};
use crate::sharding::context::Statement;
use crate::sharding::plan::query::{Item, Query};
use crate::sharding::sql::select_item::keep_names;

const IGNORES_CASE: &str = "SELECT 1 FROM DUAL WHERE @@lower_case_table_names > 0";

pub fn run(statement: &Statement<'_>) -> PassResult {
    let Statement { tree, sql, .. } = statement;
    let mut splices = Splices::default();
    for table in &statement.names.tables {
        let Source::Unclear { name } = table.source else {
            continue;
        };
        let item = Item::Stored(String::new(), Form::Number);
        let query = Query::new(IGNORES_CASE.into(), vec![item]);
        let text = if statement.questions.rows(query)?.is_empty() {
            let keyspace = statement.catalog.keyspace(None);
            keyspace.map(|it| qualified(it.name, &name.name_of(sql)))
        } else {
            let nodes = tree.descendants(tree.root());
            let definitions = nodes.filter(|it| tree.kind(*it) == NodeKind::CommonTable);
            let names = definitions.filter_map(|it| Some(tree.span(tree.children(it).next()?)));
            let same = names.filter(|it| {
                it.start < name.start && it.name_of(sql).eq_ignore_ascii_case(&name.name_of(sql))
            });
            same.last().map(|it| it.of(sql).to_vec())
        };
        if let Some(text) = text {
            splices.replace(name, text);
        }
    }
    if splices.is_empty() {
        return Ok(Unchanged);
    }
    keep_names(tree, sql, &mut splices);
    rewritten(splices.apply(sql).bytes)
}
