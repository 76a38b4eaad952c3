//! Analyzes a recording against the schema: which tables each statement uses, which columns it searches by, and which
//! columns have equal values within a transaction.

use std::collections::{BTreeMap, BTreeSet};

use vt_sql::{
    Kind, LexOptions, Span, classify,
    syntax::{
        Literal, Modes, NodeId, NodeKind, Tree,
        names::{ColumnName, Columns, Names, Source, TableId, Value},
        parse,
    },
};

use crate::recording::Recording;
use crate::schema::Schema;

/// The positions of a table and of one of its columns.
pub type ColumnId = (usize, usize);

#[derive(Debug, Clone, Default)]
pub struct Statement {
    pub sql: String,
    pub tables: BTreeSet<usize>,
    /// The tables whose placement decides the plan: `tables`, and those that the foreign keys of a write lead to.
    pub relevant: BTreeSet<usize>,
    pub is_write: bool,
    /// The statement names a table that the keyspace lacks, such as a view or temporary table, so it is not planned.
    pub has_unknown_table: bool,
    searched: BTreeSet<ColumnId>,
    joins: Vec<(ColumnId, ColumnId)>,
    values: Vec<(ColumnId, String)>,
    /// Where the statement compares a column with a recorded value.
    pub compared: Vec<(ColumnId, Span)>,
}

#[derive(Debug, Clone)]
pub struct Transaction {
    /// The number of recorded transactions that this example represents.
    pub weight: f64,
    pub statements: Vec<usize>,
}

#[derive(Debug, Default)]
pub struct Workload {
    pub statements: Vec<Statement>,
    pub transactions: Vec<Transaction>,
}

/// Which columns the workload searches by, and which columns tend to have equal values.
#[derive(Debug, Default)]
pub struct Usage {
    /// The weight of the statements that search or join by a column.
    pub searches: BTreeMap<ColumnId, f64>,
    /// For two columns of different tables, in both orders: the share of their transactions in which they are equal.
    pub ties: BTreeMap<(ColumnId, ColumnId), f64>,
}

impl Columns for Schema {
    fn has(&self, _: Option<&[u8]>, table: &[u8], column: &[u8]) -> Option<bool> {
        let table = &self.tables[self.position(table)?];
        Some(table.position(&String::from_utf8_lossy(column)).is_some())
    }
}

impl Workload {
    pub fn of(recording: &Recording, schema: &Schema) -> Self {
        let (mut workload, mut known) = (Self::default(), BTreeMap::new());
        for group in &recording.groups {
            for example in &group.examples {
                let statements = example.iter().map(|sql| {
                    *known.entry(sql).or_insert_with(|| {
                        workload.statements.push(Statement::of(sql, schema));
                        workload.statements.len() - 1
                    })
                });
                workload.transactions.push(Transaction {
                    weight: group.count as f64 / group.examples.len() as f64,
                    statements: statements.collect(),
                });
            }
        }
        workload
    }

    pub fn usage(&self, schema: &Schema) -> Usage {
        let mut usage = Usage::default();
        // The weights of the transactions in which two columns are equal, and in which both have a value.
        let mut pairs: BTreeMap<_, (f64, f64)> = BTreeMap::new();
        for transaction in &self.transactions {
            let mut values: BTreeMap<ColumnId, BTreeSet<&str>> = BTreeMap::new();
            for statement in transaction
                .statements
                .iter()
                .map(|it| &self.statements[*it])
            {
                for column in &statement.searched {
                    *usage.searches.entry(*column).or_default() += transaction.weight;
                }
                for (column, value) in &statement.values {
                    values.entry(*column).or_default().insert(value);
                }
            }
            for (one, own) in &values {
                for (other, theirs) in values.iter().filter(|it| it.0.0 != one.0) {
                    let common = own.intersection(theirs).count() as f64;
                    let pair = pairs.entry((*one, *other)).or_default();
                    pair.0 += transaction.weight * common / own.union(theirs).count() as f64;
                    pair.1 += transaction.weight;
                }
            }
        }
        usage.ties = pairs
            .into_iter()
            .map(|(pair, it)| (pair, it.0 / it.1))
            .collect();
        let joins = self
            .statements
            .iter()
            .flat_map(|it| it.joins.iter().copied());
        for (one, other) in joins.chain(foreign_key_columns(schema)) {
            for pair in [(one, other), (other, one)] {
                usage.ties.insert(pair, 1.0);
                usage.searches.entry(pair.0).or_default();
            }
        }
        usage
    }
}

fn foreign_key_columns(schema: &Schema) -> Vec<(ColumnId, ColumnId)> {
    let mut pairs = Vec::new();
    for (at, table) in schema.tables.iter().enumerate() {
        for key in schema.foreign_keys(table) {
            pairs.extend(
                key.columns
                    .iter()
                    .zip(&key.parent_columns)
                    .filter_map(|(own, other)| {
                        let parent = schema.position(key.parent.as_bytes())?;
                        Some((
                            (at, table.position(own)?),
                            (parent, schema.tables[parent].position(other)?),
                        ))
                    }),
            );
        }
    }
    pairs
}

impl Statement {
    pub fn of(sql: &str, schema: &Schema) -> Self {
        let (text, options) = (sql.as_bytes(), LexOptions::default());
        let kind = classify(text, &options).kind;
        let mut statement = Self {
            sql: sql.to_owned(),
            is_write: matches!(
                kind,
                Kind::Insert | Kind::Replace | Kind::Update | Kind::Delete
            ),
            ..Self::default()
        };
        if let Ok(tree) = parse(text, &options, Modes::default()) {
            let names = Names::of(&tree, text, schema);
            let reader = StatementReader {
                sql: text,
                tree: &tree,
                names: &names,
                schema,
            };
            reader.read(&mut statement);
        }
        statement.relevant = statement.tables.clone();
        let removes_rows = matches!(kind, Kind::Delete | Kind::Replace);
        let keys = schema
            .programs
            .foreign_keys
            .iter()
            .filter(|_| statement.is_write);
        let position = |name: &String| schema.position(name.as_bytes());
        let pairs =
            Vec::from_iter(keys.filter_map(|it| position(&it.child).zip(position(&it.parent))));
        let mut open = Vec::from_iter(statement.tables.iter().copied().filter(|_| removes_rows));
        while let Some(table) = open.pop() {
            let children = pairs.iter().filter(|it| it.1 == table).map(|it| it.0);
            open.extend(children.filter(|it| statement.relevant.insert(*it)));
        }
        let parents = pairs
            .iter()
            .filter(|it| statement.tables.contains(&it.0) && kind != Kind::Delete);
        statement.relevant.extend(parents.map(|it| it.1));
        statement
    }
}

struct StatementReader<'a> {
    sql: &'a [u8],
    tree: &'a Tree,
    names: &'a Names,
    schema: &'a Schema,
}

impl StatementReader<'_> {
    fn read(&self, statement: &mut Statement) {
        for (id, used) in self.names.tables.iter().enumerate() {
            match self.table(TableId(id)) {
                Some(table) => drop(statement.tables.insert(table)),
                None => statement.has_unknown_table |= matches!(used.source, Source::Stored { .. }),
            }
        }
        for fact in &self.names.facts {
            let Some(column) = self.column(fact.column) else {
                continue;
            };
            statement.searched.insert(column);
            let nodes = match fact.value {
                Value::Constant(node) => vec![node],
                Value::OneOf(list) => self.tree.children(list).collect(),
                Value::Column(other) => {
                    statement
                        .joins
                        .extend(self.column(other).map(|it| (column, it)));
                    continue;
                }
            };
            let compared = nodes.iter().filter(|it| self.value(**it).is_some());
            statement
                .compared
                .extend(compared.map(|it| (column, self.tree.span(*it))));
            statement.values.extend(
                nodes
                    .into_iter()
                    .filter_map(|it| Some((column, self.value(it)?))),
            );
        }
        statement.values.extend(self.inserted().unwrap_or_default());
    }

    fn table(&self, id: TableId) -> Option<usize> {
        let Source::Stored { schema, name } = self.names.table(id).source else {
            return None;
        };
        let is_own =
            schema.is_none_or(|it| *it.name_of(self.sql) == *self.schema.keyspace.as_bytes());
        self.schema
            .position(&name.name_of(self.sql))
            .filter(|_| is_own)
    }

    fn column(&self, column: ColumnName) -> Option<ColumnId> {
        let origin = self.names.origin(self.tree, self.sql, column);
        let (table, name) = (self.table(origin.table)?, origin.name.name_of(self.sql));
        Some((
            table,
            self.schema.tables[table].position(&String::from_utf8_lossy(&name))?,
        ))
    }

    /// A literal's text. Zero and the empty string are skipped: they occur in too many columns to show a relation.
    fn value(&self, node: NodeId) -> Option<String> {
        let is_value = matches!(
            self.tree.kind(node),
            NodeKind::Literal(Literal::Number | Literal::Text | Literal::Hex)
        );
        let text = String::from_utf8_lossy(&self.tree.span(node).name_of(self.sql)).into_owned();
        (is_value && !["", "0"].contains(&&text[..])).then_some(text)
    }

    /// The values of INSERT ... VALUES.
    fn inserted(&self) -> Option<Vec<(ColumnId, String)>> {
        let (tree, root) = (self.tree, self.tree.root());
        let rows = tree.child(root, |it| it == NodeKind::Values)?;
        let at = self.table(TableId(self.names.tables.iter().position(|it| it.changes)?))?;
        let table = &self.schema.tables[at];
        let position = |node| {
            let name = tree.span(tree.children(node).last()?).name_of(self.sql);
            table.position(&String::from_utf8_lossy(&name))
        };
        let columns: Vec<usize> = match tree.child(root, |it| it == NodeKind::Columns) {
            Some(list) => tree.children(list).map(position).collect::<Option<_>>()?,
            None => (0..table.columns.len())
                .filter(|it| table.columns[*it].is_visible)
                .collect(),
        };
        let fields = tree
            .children(rows)
            .flat_map(|row| columns.iter().zip(tree.children(row)));
        Some(
            fields
                .filter_map(|(column, node)| Some(((at, *column), self.value(node)?)))
                .collect(),
        )
    }
}
