//! Replaces tables in a statement. Aliases keep column references to the old names valid.

use vt_sql::{
    Span,
    splice::{Splices, qualified, quoted},
    syntax::{
        NodeId, NodeKind, Tree,
        names::{Names, Owner, Source, TableId},
    },
};

use super::select_item::keep_names;

/// A table that a statement names, and the keyspace and table to use instead.
pub struct Rename {
    pub id: TableId,
    pub keyspace: String,
    pub table: String,
}

pub fn renamed(sql: &[u8], tree: &Tree, names: &Names, renames: &[Rename]) -> Vec<u8> {
    let mut splices = Splices::default();
    let root = tree.root();
    let targets = tree.child(root, |it| it == NodeKind::Targets);

    for rename in renames {
        let table = names.table(rename.id);
        let Source::Stored { schema, name } = table.source else {
            continue;
        };
        let whole = qualified(&rename.keyspace, rename.table.as_bytes());
        splices.replace(
            Span::new(schema.unwrap_or(name).start, name.end),
            whole.clone(),
        );
        let called = table.alias.unwrap_or(name).name_of(sql);
        let takes_no_alias = table.changes && matches!(tree.kind(root), NodeKind::Insert { .. })
            || names.block(table.block).node == table.node;
        let gets_alias =
            table.alias.is_none() && !takes_no_alias && *called != *rename.table.as_bytes();
        if gets_alias {
            // Only a single-table DELETE has its alias before the PARTITION clause.
            let is_first = table.changes
                && targets.is_none()
                && matches!(tree.kind(root), NodeKind::Delete { .. });
            let partitions = tree.child(table.node, |it| it == NodeKind::Partitions && !is_first);
            splices.insert(
                partitions.map_or(name, |it| tree.span(it)).end,
                [b" AS ", &quoted(&called)[..]].concat(),
            );
        }
        let prefix = if gets_alias || table.alias.is_some() {
            quoted(&called)
        } else {
            whole
        };
        let is_it = |path: &[Span]| match path {
            [own] => own.name_of(sql) == called,
            [first, own] => {
                own.name_of(sql) == called
                    && schema.is_none_or(|it| it.name_of(sql) == first.name_of(sql))
            }
            _ => false,
        };
        let paths = paths(tree, names, rename.id, takes_no_alias);
        for path in paths.iter().filter(|it| is_it(it)) {
            splices.replace(
                Span::new(path[0].start, path[path.len() - 1].end),
                prefix.clone(),
            );
        }
    }
    keep_names(tree, sql, &mut splices);
    splices.apply(sql).bytes
}

/// The table qualifiers in columns, `*` and DELETE targets that may no longer resolve after the rename.
fn paths(tree: &Tree, names: &Names, id: TableId, takes_no_alias: bool) -> Vec<Vec<Span>> {
    let table = names.table(id);
    let targets = tree.child(tree.root(), |it| it == NodeKind::Targets);
    let parts =
        |node: NodeId| -> Vec<Span> { tree.children(node).map(|it| tree.span(it)).collect() };
    let mut paths: Vec<Vec<Span>> = Vec::new();
    for column in names
        .columns
        .iter()
        .filter(|it| it.owner == Owner::Table(id))
    {
        let mut path = parts(column.node);
        path.pop();
        if path.len() == 2 || takes_no_alias {
            paths.push(path);
        }
    }
    let stars = tree
        .descendants(names.block(table.block).node)
        .filter(|it| tree.kind(*it) == NodeKind::Star);
    paths.extend(stars.map(parts).filter(|it| it.len() == 2));
    paths.extend(
        targets
            .into_iter()
            .filter(|_| table.changes)
            .flat_map(|it| tree.children(it))
            .map(parts),
    );
    paths
}
