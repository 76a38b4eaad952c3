//! Derives the tables that a statement needs, from the columns that it names and the schema files that come with the
//! cases.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use vt_sql::{
    LexOptions,
    syntax::{
        Modes, NodeKind, Tree,
        names::{ColumnName, Names, Owner, Source, TableId},
        parse,
    },
};
use vt_vschema::vindex::Reads;

use crate::world::World;

/// A table with its columns and their types.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Table {
    pub keyspace: String,
    pub name: String,
    pub columns: Vec<(String, String)>,
}

impl Table {
    pub fn quoted(&self) -> String {
        format!("`{}`", self.name.replace('`', "``"))
    }

    pub fn add(&mut self, columns: Vec<(String, String)>) {
        for column in columns {
            if self.columns.iter().all(|it| it.0 != column.0) {
                self.columns.push(column);
            }
        }
    }
}

/// The columns of the tables in a folder of schema files. Each file is named after its keyspace.
#[derive(Default)]
pub struct KnownColumns(BTreeMap<(String, String), Vec<(String, String)>>);

impl KnownColumns {
    pub fn read(folder: &Path) -> Result<Self> {
        let mut known = BTreeMap::new();
        for keyspace in ["main", "user"] {
            let path = folder.join(format!("{keyspace}.sql"));
            let text =
                std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
            let mut table = String::new();
            for line in text.lines() {
                let mut words = line.split([' ', ',', '`', '(']).filter(|it| !it.is_empty());
                let (first, second) = (words.next(), words.next());
                match (first, second, line.starts_with(' ')) {
                    (Some("CREATE"), Some("TABLE"), _) => {
                        table = words.next().unwrap_or_default().to_lowercase();
                    }
                    (Some("PRIMARY" | "KEY" | "UNIQUE" | "CONSTRAINT" | "INDEX"), ..) => {}
                    (Some(column), Some(kind), true) => {
                        let kind = match kind.to_uppercase().as_str() {
                            "VARCHAR" => "VARCHAR(255)".to_owned(),
                            "VARBINARY" => "VARBINARY(255)".to_owned(),
                            kind => kind.to_owned(),
                        };
                        let key = (keyspace.to_owned(), table.clone());
                        let columns: &mut Vec<_> = known.entry(key).or_default();
                        columns.push((column.to_lowercase(), kind));
                    }
                    _ => {}
                }
            }
        }
        Ok(KnownColumns(known))
    }

    fn columns(&self, keyspace: &str, table: &str) -> &[(String, String)] {
        let key = (keyspace.to_owned(), table.to_owned());
        self.0.get(&key).map(|it| &it[..]).unwrap_or_default()
    }
}

/// The stored tables of a statement whose table names are all qualified. `is_certain` leaves out ambiguous columns.
pub fn needed(
    sql: &str,
    world: &World,
    known: &KnownColumns,
    is_certain: bool,
) -> Option<Vec<Table>> {
    let text = sql.as_bytes();
    let tree = parse(text, &LexOptions::default(), Modes::default()).ok()?;
    let names = Names::of(&tree, text, &());
    let mut tables: Vec<(TableId, Table)> = Vec::new();
    for (index, used) in names.tables.iter().enumerate() {
        let Source::Stored { schema, name } = used.source else {
            continue;
        };
        let of = |span: vt_sql::Span| String::from_utf8_lossy(&span.name_of(text)).into_owned();
        let keyspace = schema.map_or_else(|| world.default.clone().unwrap_or_default(), of);
        if world.place(&keyspace).is_none() {
            continue;
        }
        let name = of(name);
        let columns = known.columns(&keyspace, &name).to_vec();
        tables.push((
            TableId(index),
            Table {
                keyspace,
                name,
                columns,
            },
        ));
    }
    add_keys(world, &mut tables);
    for (table, column) in named_columns(&tree, text, &names, true) {
        add_column(&mut tables, table, &column);
    }
    for (table, column) in named_columns(&tree, text, &names, is_certain) {
        let mut beside = tables
            .iter()
            .filter(|it| names.table(it.0).block == names.table(table).block);
        if !beside.any(|it| it.1.columns.iter().any(|it| it.0 == column)) {
            add_column(&mut tables, table, &column);
        }
    }
    let mut all: Vec<Table> = Vec::new();
    for (_, table) in tables {
        let same = |it: &&mut Table| it.keyspace == table.keyspace && it.name == table.name;
        match all.iter_mut().find(same) {
            Some(known) => known.add(table.columns),
            None => all.push(table),
        }
    }
    for table in all.iter_mut().filter(|it| it.columns.is_empty()) {
        table.add(vec![("only".to_owned(), "BIGINT".to_owned())]);
    }
    Some(all)
}

/// Adds each table's vindex columns, as numbers or strings depending on what the vindex reads.
fn add_keys(world: &World, tables: &mut [(TableId, Table)]) {
    for (_, table) in tables {
        let place = world.place(&table.keyspace);
        let vschema = place.and_then(|it| it.vschema.as_ref());
        let Some(described) = vschema.and_then(|it| it.table(table.name.as_bytes())) else {
            continue;
        };
        table.add(
            described
                .auto_increment
                .iter()
                .map(|it| (it.column.clone(), "BIGINT".to_owned()))
                .collect(),
        );
        for vindex in &described.vindexes {
            for (index, column) in vindex.columns.iter().enumerate() {
                let reads = vindex.vindex.function().map(|it| it.reads(index));
                if let Some(known) = table.columns.iter_mut().find(|it| it.0 == *column) {
                    // A vindex that reads numbers needs a numeric column: most test strings would map to no shard.
                    if reads == Some(Reads::Numbers) {
                        known.1 = "BIGINT".to_owned();
                    }
                    continue;
                }
                let kind = match reads {
                    Some(Reads::Numbers) => "BIGINT",
                    None if column.ends_with("id") || column.ends_with("key") => "BIGINT",
                    _ => "VARCHAR(255)",
                };
                table.columns.push((column.clone(), kind.to_owned()));
            }
        }
    }
}

/// The columns that a statement names, in lower case, each with the table that it is assumed to belong to.
fn named_columns(
    tree: &Tree,
    sql: &[u8],
    names: &Names,
    is_certain: bool,
) -> Vec<(TableId, String)> {
    let text = |node| {
        let name = tree.span(node).name_of(sql);
        String::from_utf8_lossy(&name).to_lowercase()
    };
    let mut found = Vec::new();
    for column in &names.columns {
        let Some(name) = tree.children(column.node).last() else {
            continue;
        };
        match column.owner {
            Owner::Table(table) => {
                let origin = names.origin(
                    tree,
                    sql,
                    ColumnName {
                        table,
                        name: tree.span(name),
                    },
                );
                found.push((
                    origin.table,
                    String::from_utf8_lossy(&origin.name.name_of(sql)).to_lowercase(),
                ));
            }
            Owner::Item(_) => {}
            Owner::Unknown if is_certain => {}
            Owner::Unknown => {
                let block = names.block(column.block);
                found.extend(
                    block
                        .tables
                        .iter()
                        .find(|it| matches!(names.table(**it).source, Source::Stored { .. }))
                        .map(|it| (*it, text(name))),
                );
            }
        }
    }
    for node in tree.descendants(tree.root()) {
        if tree.kind(node) == NodeKind::Using {
            for name in tree.children(node) {
                let all = 0..names.tables.len();
                found.extend(all.map(|it| (TableId(it), text(name))));
            }
        }
    }
    found
}

/// Adds a column to a stored table. Derived tables are skipped, because their own query names their columns.
fn add_column(tables: &mut [(TableId, Table)], table: TableId, column: &str) {
    if let Some((_, found)) = tables.iter_mut().find(|(id, _)| *id == table) {
        found.add(vec![(column.to_owned(), "BIGINT".to_owned())]);
    }
}
