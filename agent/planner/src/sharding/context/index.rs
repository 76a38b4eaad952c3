//! Finds what belongs to one table or one part of a statement without going through all of it, which would take quadratic
//! time in a statement with many. Each list is made when it is first needed.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use vt_sql::Span;
use vt_sql::syntax::names::{
    Block, ColumnName, ColumnUse, Fact, Filter, Names, Owner, Source, TableId,
};
use vt_sql::syntax::{JoinKind, NodeId, NodeKind, Tree};

/// Values that are sorted by a key. Those with the same key keep their order.
struct Sorted<V>(Vec<(usize, V)>);

impl<V> FromIterator<(usize, V)> for Sorted<V> {
    fn from_iter<T: IntoIterator<Item = (usize, V)>>(all: T) -> Self {
        let mut all = Vec::from_iter(all);
        all.sort_by_key(|it| it.0);
        Sorted(all)
    }
}

impl<V: Copy> Sorted<V> {
    fn between(&self, first: usize, end: usize) -> impl Iterator<Item = V> + Clone {
        let later = &self.0[self.0.partition_point(|it| it.0 < first)..];
        later.iter().take_while(move |it| it.0 < end).map(|it| it.1)
    }

    fn at(&self, key: usize) -> impl Iterator<Item = V> + Clone {
        self.between(key, key + 1)
    }
}

/// The few things in a statement that matter to all its tables and blocks.
#[derive(Default)]
pub struct Peculiarities {
    pub has_natural_join: bool,
    pub has_using: bool,
    /// Each `MATCH ... AGAINST`.
    pub searches: Vec<NodeId>,
    /// Each `DEFAULT(column)`.
    pub defaults: Vec<NodeId>,
    /// Whether it has a COLLATE, UNION, EXCEPT or INTERSECT.
    pub mixes_collations: bool,
    /// Whether a subquery aggregates outer columns. In `SELECT (SELECT SUM(t.a)) FROM t`, SUM belongs to the outer block.
    pub has_outer_aggregate: bool,
    /// The names that may be those of any table's column: in USING, and of the columns that have no table.
    pub loose_names: Vec<NodeId>,
    pub unknown_columns: Vec<ColumnUse>,
    /// The queries of EXISTS, sorted.
    pub tested_queries: Vec<NodeId>,
    /// The columns and stars that name a keyspace.
    pub long_names: Vec<NodeId>,
    /// How often each derived table and common table expression is used, by its definition.
    pub uses: BTreeMap<NodeId, usize>,
}

pub struct Index<'a> {
    sql: &'a [u8],
    tree: &'a Tree,
    names: &'a Names,
    peculiarities: OnceCell<Peculiarities>,
    // These are sorted by their place in the text.
    blocks: OnceCell<Sorted<usize>>,
    tables: OnceCell<Sorted<TableId>>,
    columns: OnceCell<Sorted<ColumnUse>>,
    // These are sorted by their table.
    own_columns: OnceCell<Sorted<NodeId>>,
    filters: OnceCell<Sorted<usize>>,
    facts: OnceCell<Sorted<(Span, usize)>>,
    links: OnceCell<Sorted<(ColumnName, ColumnName)>>,
}

impl<'a> Index<'a> {
    pub fn new(sql: &'a [u8], tree: &'a Tree, names: &'a Names) -> Self {
        Index {
            sql,
            tree,
            names,
            peculiarities: OnceCell::new(),
            blocks: OnceCell::new(),
            tables: OnceCell::new(),
            columns: OnceCell::new(),
            own_columns: OnceCell::new(),
            filters: OnceCell::new(),
            facts: OnceCell::new(),
            links: OnceCell::new(),
        }
    }

    fn start(&self, node: NodeId) -> usize {
        self.tree.span(node).start
    }

    /// The blocks that begin in this part of the text.
    pub fn blocks_in(&self, part: Span) -> impl Iterator<Item = &'a Block> {
        let all = &self.names.blocks;
        let starts = || all.iter().map(|it| self.start(it.node)).zip(0..).collect();
        let found = self
            .blocks
            .get_or_init(starts)
            .between(part.start, part.end);
        found.map(|it| &all[it])
    }

    /// The block whose node this is.
    pub fn block_of(&self, node: NodeId) -> Option<&'a Block> {
        self.blocks_in(self.tree.span(node))
            .find(|it| it.node == node)
    }

    /// The uses of tables within a node.
    pub fn tables_in(&self, node: NodeId) -> impl Iterator<Item = TableId> {
        let (part, all) = (self.tree.span(node), &self.names.tables);
        let starts = || {
            all.iter()
                .map(|it| self.start(it.node))
                .zip((0..).map(TableId))
                .collect()
        };
        let found = self
            .tables
            .get_or_init(starts)
            .between(part.start, part.end);
        found.filter(move |it| part.contains(self.tree.span(all[it.0].node)))
    }

    /// The columns within a node.
    pub fn columns_in(&self, node: NodeId) -> impl Iterator<Item = ColumnUse> {
        let (part, all) = (self.tree.span(node), &self.names.columns);
        let starts = || all.iter().map(|it| (self.start(it.node), *it)).collect();
        self.columns
            .get_or_init(starts)
            .between(part.start, part.end)
    }

    /// The nodes that name a column of the table.
    pub fn columns_of(&self, table: TableId) -> impl Iterator<Item = NodeId> {
        let owned = self.names.columns.iter().filter_map(|it| match it.owner {
            Owner::Table(table) => Some((table.0, it.node)),
            _ => None,
        });
        self.own_columns.get_or_init(|| owned.collect()).at(table.0)
    }

    pub fn filters_of(&self, table: TableId) -> impl Iterator<Item = &'a Filter> + Clone {
        let all = &self.names.filters;
        let tables = || all.iter().map(|it| it.table.0).zip(0..).collect();
        self.filters
            .get_or_init(tables)
            .at(table.0)
            .map(|it| &all[it])
    }

    /// The facts that limit the table, also through derived tables. Each comes with the name of its column there.
    pub fn facts_of(&self, table: TableId) -> impl Iterator<Item = (Span, &'a Fact)> {
        let all = &self.names.facts;
        let limited = all.iter().enumerate().map(|(number, fact)| {
            let column = self.names.limited(self.tree, self.sql, fact.column);
            (column.table.0, (column.name, number))
        });
        let found = self.facts.get_or_init(|| limited.collect()).at(table.0);
        found.map(|(name, number)| (name, &all[number]))
    }

    /// Those of the statement's links whose first column is the table's. `all` lists them, and is called once.
    pub fn links_of(
        &self,
        table: TableId,
        all: impl FnOnce() -> Vec<(ColumnName, ColumnName)>,
    ) -> impl Iterator<Item = (ColumnName, ColumnName)> {
        let sorted = || all().into_iter().map(|it| (it.0.table.0, it)).collect();
        self.links.get_or_init(sorted).at(table.0)
    }

    pub fn peculiarities(&self) -> &Peculiarities {
        self.peculiarities.get_or_init(|| {
            let (mut found, tree) = (Peculiarities::default(), self.tree);
            for node in tree.descendants(tree.root()) {
                self.note(node, &mut found);
            }
            found.tested_queries.sort_unstable();
            for table in &self.names.tables {
                if let Source::Query { definition, .. } = table.source {
                    *found.uses.entry(definition).or_default() += 1;
                }
            }
            let columns = self.names.columns.iter();
            found.unknown_columns = columns
                .filter(|it| it.owner == Owner::Unknown)
                .copied()
                .collect();
            found
        })
    }

    fn note(&self, node: NodeId, found: &mut Peculiarities) {
        use JoinKind::{Natural, NaturalLeft, NaturalRight};
        let (tree, names) = (self.tree, self.names);
        match tree.kind(node) {
            NodeKind::Join(Natural | NaturalLeft | NaturalRight) => found.has_natural_join = true,
            NodeKind::Collate | NodeKind::SetOperation { .. } => found.mixes_collations = true,
            NodeKind::Using => {
                found.has_using = true;
                found.loose_names.extend(tree.children(node));
            }
            NodeKind::Exists => found.tested_queries.extend(tree.descendants(node).nth(2)),
            NodeKind::Call { function, .. } if function.is_aggregate() => {
                let mut columns = tree.descendants(node).filter_map(|it| names.column(it));
                found.has_outer_aggregate |= columns.any(|it| names.is_correlated(it));
            }
            NodeKind::Call { .. } => {
                let name = tree
                    .children(node)
                    .next()
                    .map(|it| tree.span(it).of(self.sql));
                let is_search = name.is_some_and(|it| it.eq_ignore_ascii_case(b"MATCH"));
                found.searches.extend(is_search.then_some(node));
                let is_default = name.is_some_and(|it| it.eq_ignore_ascii_case(b"DEFAULT"));
                found.defaults.extend(is_default.then_some(node));
            }
            NodeKind::Star if tree.children(node).count() == 2 => found.long_names.push(node),
            NodeKind::Column => {
                if !matches!(names.column(node).map(|it| it.owner), Some(Owner::Table(_))) {
                    found.loose_names.extend(tree.children(node).last());
                }
                found
                    .long_names
                    .extend((tree.children(node).count() == 3).then_some(node));
            }
            _ => {}
        }
    }
}
