//! Expressions that only a table itself can answer, and no union of its shards: the instant of a TIMESTAMP,
//! `DEFAULT(column)` and the score of MATCH. Each shard computes them as further columns.

use vt_sql::{
    splice::{Splices, quoted},
    syntax::{
        NodeId, NodeKind,
        names::{Block, TableId},
    },
};

use super::columns::ColumnResolver;
use super::instants::Instant;
use super::text_search;
use crate::sharding::catalog::column::Column;
use crate::sharding::context::Statement;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::table::RoutedTable;

pub struct ShardColumn {
    /// The expression that it stands for.
    node: NodeId,
    table: TableId,
    pub column: Column,
    /// What a shard selects for it.
    pub value: Vec<u8>,
    /// Whether all rows of a group have one value, which the grouped query has to aggregate.
    is_grouped: bool,
}

/// Those that a union of the table's shards has to provide.
pub fn of_table(
    resolver: &ColumnResolver<'_, '_>,
    table: &RoutedTable<'_>,
) -> Result<Vec<ShardColumn>, Refusal> {
    let statement = resolver.statement;
    let block = statement.names.block(statement.names.table(table.id).block);
    let copied = |node: NodeId, column: &Column| ShardColumn {
        node,
        table: table.id,
        column: Column {
            name: format!("vt value {}", statement.tree.span(node).start),
            ..column.clone()
        },
        value: statement.text(node).to_vec(),
        is_grouped: false,
    };
    let calls = statement.index.peculiarities().defaults.iter();
    let defaults = calls.filter_map(|call| {
        let (owner, column) = resolver.stored(statement.tree.children(*call).last()?)?;
        (owner == table.id).then(|| copied(*call, column))
    });
    let defaults = Vec::from_iter(defaults);
    if !defaults.is_empty() && statement.names.table(table.id).null_supplied {
        return construct(
            "DEFAULT() of a column on the optional side of an outer join, over several shards; write the value itself",
        );
    }
    let scores = text_search::scores(statement, table)?.into_iter();
    let scores = scores.map(|it| copied(it, &Column::of_type("", "double", "double")));
    let mut all = Vec::from_iter(defaults.into_iter().chain(scores));
    let is_required = !all.is_empty();
    let instants = Instant::all_of(resolver, block).into_iter();
    all.extend(
        instants
            .filter(|it| it.table == table.id)
            .map(|it| ShardColumn {
                node: it.node,
                table: it.table,
                column: it.as_column(),
                value: Instant::in_shard(&quoted(it.column.name.as_bytes())),
                is_grouped: it.is_grouped,
            }),
    );
    let can_list = |it| resolver.columns_of(it, &block.tables).is_some();
    if all.is_empty() || stars(statement, block).all(can_list) {
        Ok(all)
    } else if is_required {
        construct(
            "DEFAULT() or the score of MATCH beside a * of a derived table, USING or NATURAL, over several shards; list the columns",
        )
    } else {
        Ok(Vec::new())
    }
}

/// Makes the statement read these columns from their unions, and keeps each `*` from returning them.
pub fn put(resolver: &ColumnResolver<'_, '_>, all: &[ShardColumn], splices: &mut Splices) {
    let Statement { tree, names, .. } = resolver.statement;
    for added in all {
        let name = resolver.text_of(added.table, &added.column);
        let text = if added.is_grouped {
            [b"MIN(", &name[..], b")"].concat()
        } else {
            name
        };
        splices.overwrite(tree.span(added.node), text);
        let block = names.block(names.table(added.table).block);
        for star in stars(resolver.statement, block) {
            let columns = resolver.columns_of(star, &block.tables).unwrap_or_default();
            if columns.iter().any(|it| it.0 == added.table) && !splices.touch(tree.span(star)) {
                let list = columns.iter().map(|it| resolver.text_of(it.0, it.1));
                splices.replace(tree.span(star), Vec::from_iter(list).join(&b", "[..]));
            }
        }
    }
}

fn stars<'t>(
    statement: &'t Statement<'_>,
    block: &Block,
) -> impl Iterator<Item = NodeId> + use<'t> {
    let tree = statement.tree;
    let items = tree.items(block.node, NodeKind::SelectList);
    items.filter(|it| tree.kind(*it) == NodeKind::Star)
}
