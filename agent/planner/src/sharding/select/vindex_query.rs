//! Parses and evaluates `SELECT id, keyspace_id, shard FROM vindex WHERE id = 5`, Vitess's way to
//! ask which shard has a row.

use vt_sql::value::hex;
use vt_sql::{
    LexOptions, string_value,
    syntax::{Literal, Modes, NodeId, NodeKind, Operator, Prefix, Tree, parse},
};
use vt_vschema::vindex::{Destination, Value, Vindex};

use crate::rows::Rows;
use crate::sharding::refusal::Refusal;

/// The same error message as in Vitess.
const FORM: &str =
    "WHERE clause for vindex function must be of the form id = <val> or id in(<val>,...)";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Field {
    Id,
    KeyspaceId,
    RangeStart,
    RangeEnd,
    HexKeyspaceId,
    Shard,
}

const FIELDS: [(&str, Field); 6] = [
    ("id", Field::Id),
    ("keyspace_id", Field::KeyspaceId),
    ("range_start", Field::RangeStart),
    ("range_end", Field::RangeEnd),
    ("hex_keyspace_id", Field::HexKeyspaceId),
    ("shard", Field::Shard),
];

/// The keyspace id range of a shard. An empty bound means unbounded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShardRange<'a> {
    pub start: &'a [u8],
    pub end: &'a [u8],
}

impl ShardRange<'_> {
    fn has(&self, id: &[u8]) -> bool {
        self.start <= id && (self.end.is_empty() || id < self.end)
    }
}

/// A SELECT from a vindex. The caller must have checked that no table has that name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VindexQuery {
    /// The selected fields, each with its column name in the result.
    fields: Vec<(String, Field)>,
    values: Vec<Argument>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Argument {
    Null,
    Signed(i64),
    Unsigned(u64),
    Text(Vec<u8>),
}

impl VindexQuery {
    pub fn read(sql: &[u8], options: &LexOptions, modes: Modes) -> Result<Self, Refusal> {
        let tree = parse(sql, options, modes).map_err(|error| Refusal::Syntax(error.span.start))?;
        let reader = VindexQueryReader {
            sql,
            options,
            tree: &tree,
        };
        reader
            .query()
            .ok_or_else(|| Refusal::Construct(FORM.to_owned()))
    }

    /// Computes the result rows, given the ranges of all shards. Fails for a lookup vindex.
    pub fn rows(&self, vindex: &Vindex, shards: &[ShardRange<'_>]) -> Result<Rows, Refusal> {
        let Some(function) = vindex.function() else {
            let what = "a lookup vindex in FROM; query its lookup table instead";
            return Err(Refusal::Construct(what.to_owned()));
        };
        let names: Vec<_> = self.fields.iter().map(|(name, _)| name.as_str()).collect();
        let mut rows = Rows::new(&names);
        for given in &self.values {
            let value = match given {
                Argument::Null => Value::Null,
                Argument::Signed(number) => Value::Signed(*number),
                Argument::Unsigned(number) => Value::Unsigned(*number),
                Argument::Text(text) => Value::Bytes(text),
            };
            let (id, start, end) = match function.map(&[value]) {
                Destination::One(id) => {
                    let shard = shards.iter().find(|shard| shard.has(&id));
                    let start = shard.map(|it| it.start.to_vec());
                    (Some(id), start, shard.map(|it| it.end.to_vec()))
                }
                Destination::Range { from, to } => {
                    let to = to.map_or(Vec::new(), |to| to.to_vec());
                    (None, Some(from.to_vec()), Some(to))
                }
                Destination::None => continue,
            };
            let shard = start.as_ref().zip(end.as_ref());
            let shard = shard.map(|(start, end)| format!("{}-{}", hex(start), hex(end)));
            let row = self.fields.iter().map(|(_, field)| match field {
                Field::Id => given.text(),
                Field::KeyspaceId => id.as_ref().map(|id| id.to_vec()),
                Field::RangeStart => start.clone(),
                Field::RangeEnd => end.clone(),
                Field::HexKeyspaceId => id.as_ref().map(|id| id.to_string().into_bytes()),
                Field::Shard => shard.clone().map(String::into_bytes),
            });
            rows.rows.push(row.collect());
        }
        Ok(rows)
    }
}

impl Argument {
    fn text(&self) -> Option<Vec<u8>> {
        match self {
            Argument::Null => None,
            Argument::Signed(number) => Some(number.to_string().into_bytes()),
            Argument::Unsigned(number) => Some(number.to_string().into_bytes()),
            Argument::Text(text) => Some(text.clone()),
        }
    }
}

struct VindexQueryReader<'a> {
    sql: &'a [u8],
    options: &'a LexOptions,
    tree: &'a Tree,
}

impl VindexQueryReader<'_> {
    fn query(&self) -> Option<VindexQuery> {
        let tree = self.tree;
        let parts: Vec<_> = tree.children(tree.root()).collect();
        let [select] = parts[..] else {
            return None;
        };
        if !matches!(tree.kind(select), NodeKind::Select { .. }) {
            return None;
        }
        let parts: Vec<_> = tree.children(select).collect();
        let [list, _, condition] = parts[..] else {
            return None;
        };
        let condition = match tree.kind(condition) {
            NodeKind::Where => tree.bare(tree.children(condition).next()?),
            _ => return None,
        };
        let mut sides = tree.children(condition).map(|it| tree.bare(it));
        let (column, value) = (sides.next()?, sides.next()?);
        if self.field(column)? != Field::Id {
            return None;
        }
        let values: Vec<_> = match (tree.kind(condition), tree.kind(value)) {
            (NodeKind::Operator(Operator::Equal), _) => vec![value],
            (NodeKind::In { negated: false }, NodeKind::List) => tree.children(value).collect(),
            _ => return None,
        };
        let values = values.into_iter().map(|it| self.value(tree.bare(it)));
        Some(VindexQuery {
            fields: self.fields(list)?,
            values: values.collect::<Option<_>>()?,
        })
    }

    fn fields(&self, list: NodeId) -> Option<Vec<(String, Field)>> {
        let mut fields = Vec::new();
        for item in self.tree.children(list) {
            let (value, name) = match self.tree.kind(item) {
                NodeKind::Star => {
                    fields.extend(FIELDS.map(|(name, field)| (name.to_owned(), field)));
                    continue;
                }
                NodeKind::Aliased => {
                    let mut parts = self.tree.children(item);
                    (parts.next()?, parts.next()?)
                }
                _ => (item, self.tree.children(item).last()?),
            };
            let name = self.tree.span(name).name_of(self.sql);
            let name = String::from_utf8_lossy(&name).into_owned();
            fields.push((name, self.field(value)?));
        }
        Some(fields)
    }

    fn field(&self, column: NodeId) -> Option<Field> {
        if self.tree.kind(column) != NodeKind::Column {
            return None;
        }
        let name = self.tree.span(self.tree.children(column).last()?);
        let name = name.name_of(self.sql);
        let mut fields = FIELDS.iter();
        let found = fields.find(|(it, _)| it.as_bytes().eq_ignore_ascii_case(&name));
        found.map(|(_, field)| *field)
    }

    fn value(&self, value: NodeId) -> Option<Argument> {
        let text = self.tree.span(value).of(self.sql);
        match self.tree.kind(value) {
            NodeKind::Literal(Literal::Null) => Some(Argument::Null),
            NodeKind::Literal(Literal::Text) => Some(Argument::Text(
                string_value(text, self.options).into_owned(),
            )),
            NodeKind::Literal(Literal::Number) => {
                let text = std::str::from_utf8(text).ok()?;
                let signed = text.parse().map(Argument::Signed);
                signed
                    .or_else(|_| text.parse().map(Argument::Unsigned))
                    .ok()
            }
            NodeKind::Prefix(Prefix::Minus) => {
                let inner = self.tree.bare(self.tree.children(value).next()?);
                match self.value(inner)? {
                    Argument::Signed(number) => Some(Argument::Signed(-number)),
                    _ => None,
                }
            }
            _ => None,
        }
    }
}
