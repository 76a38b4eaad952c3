//! Rewrites `information_schema` queries. Some columns hold schema names, where the client expects keyspace names. If
//! such a column is compared with a literal or with DATABASE(), that value is replaced by the schema name, so that the
//! server can still use its indexes. Everywhere else the column's value is converted to the keyspace name.

use vt_sql::{
    LexOptions, Span, Statement,
    splice::{Splices, quoted},
    string_value,
    syntax::{
        Literal, Modes, NodeId, NodeKind, Operator, Problem, Tree,
        names::{Names, Owner, Source, TableId},
        parse_from,
    },
};

use crate::sharding::Refusal;

use super::tables::{Listed, SchemaColumns, may_name_schema};
use super::{AnsweringShard, contains, literal, own_names, qualifiers};

/// The longest column name that MySQL generates from an expression.
const NAME_LENGTH_MAX: usize = 255;
/// How many levels of nested derived tables are searched for a column's source.
const DEPTH_MAX: usize = 50;

/// Rewrites a query from byte offset `from` on, translating between keyspace names and the server's schema names.
pub fn rewrite(
    sql: &[u8],
    from: usize,
    options: &LexOptions,
    modes: Modes,
    place: &AnsweringShard<'_>,
) -> Result<Vec<u8>, Refusal> {
    if !asks(sql, from, options) {
        return Ok(sql.to_vec());
    }
    let edits = edits(sql, from, options, modes, place)?;
    Ok(edits.apply(sql).bytes)
}

/// Whether a query needs rewriting. Others are not parsed, as the parser does not accept everything that MySQL does.
fn asks(sql: &[u8], from: usize, options: &LexOptions) -> bool {
    contains(sql, b"information_schema") || !own_names(sql, from, options).is_empty()
}

/// Rewrites EXPLAIN or DESCRIBE of a query or a table.
pub fn explained(
    sql: &[u8],
    options: &LexOptions,
    modes: Modes,
    place: &AnsweringShard<'_>,
    statement: &Statement,
) -> Result<Vec<u8>, Refusal> {
    const BEGINNINGS: [&[u8]; 9] = [
        b"select", b"with", b"table", b"values", b"insert", b"replace", b"update", b"delete", b"(",
    ];
    let cursor = vt_sql::cursor::Cursor::new(sql, statement.span.start, options);
    let begins = |text: &[u8]| BEGINNINGS.iter().any(|it| it.eq_ignore_ascii_case(text));
    let query = cursor
        .of_one_statement()
        .find(|item| begins(item.span.of(sql)));
    let query = query.map(|item| item.span.start);
    let mut edits = match query.filter(|from| asks(sql, *from, options)) {
        Some(from) => edits(sql, from, options, modes, place)?,
        None => Splices::default(),
    };
    for span in qualifiers(sql, place, statement) {
        edits.replace(span, quoted(place.schema.as_bytes()));
    }
    Ok(edits.apply(sql).bytes)
}

fn edits(
    sql: &[u8],
    from: usize,
    options: &LexOptions,
    modes: Modes,
    place: &AnsweringShard<'_>,
) -> Result<Splices, Refusal> {
    let tree = parse_from(sql, from, options, modes).map_err(|error| match error.problem {
        Problem::Expected(_) => Refusal::Syntax(error.span.start),
        problem => Refusal::Construct(problem.to_string()),
    })?;
    let names = Names::of(&tree, sql, &SchemaColumns);
    let mut rewriter = Rewriter {
        sql,
        options,
        place,
        tree: &tree,
        names: &names,
        edits: Splices::default(),
    };
    let root = tree.root();
    let has_into = tree
        .descendants(root)
        .any(|id| tree.kind(id) == NodeKind::Into);
    // Values stored in the client's tables or variables must be keyspace names, not shard schema names.
    let wanted = match tree.kind(root) {
        NodeKind::Query if !has_into => WantedName::Shown,
        _ => WantedName::Keyspace,
    };
    rewriter.walk(root, wanted);
    Ok(rewriter.edits)
}

/// Whether an expression must yield shard schema names or keyspace names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WantedName {
    /// Shard schema names, as the server has them.
    Schema,
    /// Columns keep shard schema names, which the router's response or an enclosing query converts later.
    Shown,
    /// Keyspace names, as the client knows them.
    Keyspace,
}

/// The kind of an operand of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operand {
    /// A column that holds schema names.
    Column,
    /// A call of DATABASE() or SCHEMA().
    Own,
    Constant,
    Other,
}

pub struct Rewriter<'a> {
    pub sql: &'a [u8],
    options: &'a LexOptions,
    pub place: &'a AnsweringShard<'a>,
    pub tree: &'a Tree,
    pub names: &'a Names,
    pub edits: Splices,
}

impl Rewriter<'_> {
    fn walk(&mut self, id: NodeId, wanted: WantedName) {
        use NodeKind as K;
        use Operator as O;
        let inner = match self.tree.kind(id) {
            K::SelectList => return self.items(id, wanted),
            K::Operator(O::Equal | O::NullSafeEqual | O::NotEqual) | K::In { .. } => {
                return self.compare(id);
            }
            K::Column => return self.column(id, wanted),
            K::Star => return self.star(id),
            K::Table => return self.table(id),
            K::Call { .. } if self.is_own_name(id) => {
                if wanted != WantedName::Schema {
                    let name = literal(self.place.keyspace);
                    self.edits.replace(self.tree.span(id), name);
                }
                return;
            }
            K::Query
            | K::Select { .. }
            | K::SetOperation { .. }
            | K::Subquery
            | K::Quantified { .. }
            | K::Parentheses
            | K::Collate => wanted,
            K::With { .. }
            | K::CommonTable
            | K::From
            | K::Join(_)
            | K::Tables
            | K::Derived { .. }
            | K::Exists
            | K::GroupBy { .. }
            | K::OrderBy
            | K::Sort { .. }
            | K::PartitionBy => WantedName::Shown,
            _ => WantedName::Keyspace,
        };
        for child in self.tree.children(id) {
            self.walk(child, inner);
        }
    }

    /// Rewrites a SELECT list. A changed item keeps the column name that the client's text would give it.
    fn items(&mut self, list: NodeId, wanted: WantedName) {
        for item in self.tree.children(list) {
            let kind = self.tree.kind(item);
            let value = match kind {
                NodeKind::Aliased => self.tree.children(item).next(),
                _ => None,
            };
            let before = self.edits.count();
            self.walk(value.unwrap_or(item), wanted);
            let is_named = match kind {
                NodeKind::Aliased | NodeKind::Star => true,
                NodeKind::Column => wanted != WantedName::Keyspace,
                _ => false,
            };
            if !is_named && self.edits.count() > before {
                let span = self.tree.span(item);
                let text = span.of(self.sql);
                let alias = [b" AS ", &quoted(shortened(text))[..]].concat();
                self.edits.insert(span.end, alias);
            }
        }
    }

    /// Rewrites a comparison: `a = b` or `a IN (b, c)`, also of row constructors.
    fn compare(&mut self, id: NodeId) {
        let mut operands = Vec::new();
        for child in self.tree.children(id) {
            let child = self.tree.bare(child);
            match self.tree.kind(child) {
                NodeKind::List => operands.extend(self.tree.children(child)),
                _ => operands.push(child),
            }
        }
        let is_row = |id: &NodeId| self.tree.kind(self.tree.bare(*id)) == NodeKind::Row;
        if !operands.iter().all(is_row) {
            return self.compare_values(&operands);
        }
        let rows: Vec<Vec<_>> = operands
            .iter()
            .map(|row| self.tree.children(self.tree.bare(*row)).collect())
            .collect();
        let width = rows.iter().map(Vec::len).max().unwrap_or_default();
        for index in 0..width {
            let values: Vec<_> = rows
                .iter()
                .filter_map(|row| row.get(index).copied())
                .collect();
            self.compare_values(&values);
        }
    }

    fn compare_values(&mut self, operands: &[NodeId]) {
        let sides: Vec<_> = operands.iter().map(|it| self.side(*it)).collect();
        let by_schema = sides.contains(&Operand::Column) && !sides.contains(&Operand::Other);
        for (operand, side) in operands.iter().zip(sides) {
            match (by_schema, side) {
                (false, _) => self.walk(*operand, WantedName::Keyspace),
                (true, Operand::Constant) => {
                    let span = self.tree.span(self.tree.bare(*operand));
                    let value = string_value(span.of(self.sql), self.options);
                    if self.place.is_keyspace(&value) {
                        self.edits.replace(span, literal(self.place.schema));
                    }
                }
                (true, _) => self.walk(*operand, WantedName::Schema),
            }
        }
    }

    pub fn side(&self, id: NodeId) -> Operand {
        let id = self.tree.bare(id);
        match self.tree.kind(id) {
            NodeKind::Column if self.names_schema(id, 0) => Operand::Column,
            NodeKind::Call { .. } if self.is_own_name(id) => Operand::Own,
            // Only plain strings and NULL count here: other literals are numbers, or strings in another notation.
            NodeKind::Literal(Literal::Text | Literal::Null) => Operand::Constant,
            NodeKind::Quantified { .. } | NodeKind::Subquery | NodeKind::Query => {
                let body = self.tree.children(id).find(|child| {
                    let kind = self.tree.kind(*child);
                    !matches!(kind, NodeKind::With { .. })
                });
                body.map_or(Operand::Other, |body| self.side(body))
            }
            NodeKind::Select { .. } => {
                let list = self.tree.child(id, |kind| kind == NodeKind::SelectList);
                let items: Vec<_> = list.map_or(Vec::new(), |it| self.tree.children(it).collect());
                match items[..] {
                    [item] => match self.side(self.value_of(item)) {
                        Operand::Constant => Operand::Other,
                        side => side,
                    },
                    _ => Operand::Other,
                }
            }
            _ => Operand::Other,
        }
    }

    /// The expression of a SELECT list item, without its alias and parentheses.
    fn value_of(&self, item: NodeId) -> NodeId {
        let value = match self.tree.kind(item) {
            NodeKind::Aliased => self.tree.children(item).next(),
            _ => None,
        };
        self.tree.bare(value.unwrap_or(item))
    }

    /// Whether the call is `DATABASE()` or `SCHEMA()`.
    fn is_own_name(&self, id: NodeId) -> bool {
        let mut children = self.tree.children(id);
        let (Some(name), None) = (children.next(), children.next()) else {
            return false;
        };
        let name = self.tree.span(name).of(self.sql);
        name.eq_ignore_ascii_case(b"database") || name.eq_ignore_ascii_case(b"schema")
    }

    /// Whether a column's values are the server's schema names.
    pub fn names_schema(&self, column: NodeId, depth: usize) -> bool {
        let Some(name) = self.tree.children(column).last() else {
            return false;
        };
        let name = self.tree.span(name).name_of(self.sql);
        let Some(used) = self.names.column(column).filter(|_| depth < DEPTH_MAX) else {
            return false;
        };
        let table = match used.owner {
            Owner::Table(table) => self.names.table(table),
            Owner::Item(item) => return self.item_names_schema(item, depth),
            Owner::Unknown => return may_name_schema(&name),
        };
        match table.source {
            Source::Stored { .. } => self
                .listed(table.source)
                .is_some_and(|it| it.names_schema(&name)),
            Source::Query { definition, first } => {
                let list = first.and_then(|block| {
                    let select = self.names.block(block).node;
                    self.tree.child(select, |kind| kind == NodeKind::SelectList)
                });
                match list.and_then(|list| self.item(definition, list, &name)) {
                    Some(item) => self.item_names_schema(item, depth),
                    None => may_name_schema(&name),
                }
            }
            Source::Unclear { .. } => may_name_schema(&name),
            Source::Function | Source::NewRow => false,
        }
    }

    fn item_names_schema(&self, item: NodeId, depth: usize) -> bool {
        let value = self.value_of(item);
        self.tree.kind(value) == NodeKind::Column && self.names_schema(value, depth + 1)
    }

    /// Finds the item in a derived table's SELECT list that provides the column `name`.
    fn item(&self, definition: NodeId, list: NodeId, name: &[u8]) -> Option<NodeId> {
        let is_named = |id: NodeId| {
            let its = self.tree.span(id).name_of(self.sql);
            its.eq_ignore_ascii_case(name)
        };
        let columns = self
            .tree
            .child(definition, |kind| kind == NodeKind::Columns);
        if let Some(columns) = columns {
            let index = self.tree.children(columns).position(is_named)?;
            return self.tree.children(list).nth(index);
        }
        self.tree.children(list).find(|item| {
            let is_name = matches!(self.tree.kind(*item), NodeKind::Aliased | NodeKind::Column);
            is_name && self.tree.children(*item).last().is_some_and(is_named)
        })
    }

    pub fn listed(&self, source: Source) -> Option<&'static Listed> {
        let Source::Stored { schema, name } = source else {
            return None;
        };
        let schema = schema.map(|it| it.name_of(self.sql));
        Listed::of(schema.as_deref(), &name.name_of(self.sql))
    }

    /// The parts of a qualified column or table name.
    pub fn path(&self, id: NodeId) -> Vec<Span> {
        let children = self.tree.children(id);
        let names = children.filter(|it| self.tree.kind(*it) == NodeKind::Name);
        names.map(|it| self.tree.span(it)).collect()
    }

    /// The table that a column is known to belong to.
    pub fn owner(&self, column: NodeId) -> Option<TableId> {
        match self.names.column(column)?.owner {
            Owner::Table(table) => Some(table),
            _ => None,
        }
    }
}

/// Truncates a name to `NAME_LENGTH_MAX`, ending after an ASCII character so that no character is split.
pub fn shortened(name: &[u8]) -> &[u8] {
    let Some(beginning) = name.get(..NAME_LENGTH_MAX) else {
        return name;
    };
    let last = beginning
        .iter()
        .rposition(|byte| byte.is_ascii() && !byte.is_ascii_whitespace());
    &beginning[..last.map_or(0, |last| last + 1)]
}
