//! A query that the planner needs answered. Its values become literals in later statements. They
//! are read through [`vt_sql::value`], so the client's character sets and `sql_select_limit` do not
//! affect them.

pub mod source;

use vt_sql::{IgnoreCase, value::Form};

use super::{Part, Text};
use crate::sharding::catalog::Shard;
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::limits::ROWS_ASKED_MAX;
use crate::sharding::refusal::Refusal;

/// A query for the planner: SQL as a client might send it, and what is known about each result column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    pub sql: Vec<u8>,
    /// The row limit. At most one more row than this is read from each server.
    pub rows_max: usize,
    /// Already planned statements for the servers. If there are any, they run instead of `sql`.
    pub parts: Vec<Part>,
    items: Vec<Item>,
    /// Whether the query calls a function such as UUID(), which returns a different value each time.
    is_volatile: bool,
    /// Whether the query is a UNION or in parentheses, with an outer ORDER BY or LIMIT.
    is_nested: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item {
    /// A column of a table, by its name.
    Stored(String, Form),
    /// An expression whose type MySQL must report. Holds the column that its values go into, if that is known.
    Computed(Option<Column>),
}

/// A result column's metadata, from its column definition packet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ResultColumn {
    /// The column's type code in the MySQL protocol.
    pub kind: u8,
    pub is_binary: bool,
    /// Whether the column is an ENUM or a SET.
    pub has_members: bool,
    pub is_unsigned: bool,
    /// The maximum length of a value in bytes, in the result's character set.
    pub length: u32,
    /// The number of fractional digits, for numbers and for seconds.
    pub decimals: u8,
}

/// A query with the encoding in which each of its columns is read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading<'a> {
    query: &'a Query,
    forms: Vec<Form>,
}

impl Item {
    /// The item for the column `name`, or a computed item if `columns` has no such column.
    pub(crate) fn of(columns: &[Column], name: &str) -> Self {
        match columns.iter().find(|it| it.name.eq_ignore_case(name)) {
            Some(column) => Item::Stored(column.name.clone(), column.form.clone()),
            None => Item::Computed(None),
        }
    }

    pub(crate) fn all(columns: &[Column], names: &[String]) -> Vec<Self> {
        names.iter().map(|it| Item::of(columns, it)).collect()
    }

    fn name(&self) -> &str {
        match self {
            Item::Stored(name, _) | Item::Computed(Some(Column { name, .. })) => name,
            Item::Computed(None) => "of the query",
        }
    }
}

/// One query for each replica set, which unites the queries for its shards.
pub fn by_set<'s>(queries: impl Iterator<Item = (&'s Shard, Vec<u8>)>) -> Vec<Part> {
    let mut parts: Vec<Part> = Vec::new();
    for (shard, query) in queries {
        let branch = Text::from([b"(", &query[..], b")"].concat());
        match parts.iter_mut().find(|it| it.set == shard.set) {
            Some(part) => part.text.unite(&branch),
            None => parts.push(Part::new(shard.set, shard.schema.clone(), branch.bytes)),
        }
    }
    parts
}

impl Query {
    pub(crate) fn new(sql: Vec<u8>, items: Vec<Item>) -> Self {
        Query {
            sql,
            rows_max: ROWS_ASKED_MAX,
            parts: Vec::new(),
            items,
            is_volatile: false,
            is_nested: false,
        }
    }

    /// The same query with other text, so that it shares no answer with this one.
    pub(crate) fn anew(mut self) -> Self {
        self.sql.push(b' ');
        self
    }

    /// A query for the values of expressions that read no table, such as user variables.
    pub fn of_values(expressions: &[&[u8]]) -> Self {
        let sql = [b"SELECT ", &expressions.join(&b", "[..])[..]].concat();
        Query::new(sql, vec![Item::Computed(None); expressions.len()])
    }

    /// A query of already planned statements, which can treat each shard separately as no client's SQL could.
    pub(crate) fn of_parts(parts: Vec<Part>, items: Vec<Item>) -> Self {
        let sql = parts.first().map(|it| it.text.bytes.clone());
        Query {
            parts,
            ..Query::new(sql.unwrap_or_default(), items)
        }
    }

    /// The text as a derived table, with a name for each column.
    fn derived(&self, text: &[u8]) -> Vec<u8> {
        let names: Vec<_> = (0..self.items.len()).map(|it| format!("c{it}")).collect();
        let alias = format!("\n) AS vt_rows ({})", names.join(", "));
        [b"(", text, alias.as_bytes()].concat()
    }

    /// How to read the query's columns. `None` if MySQL must first report the types of its expressions.
    pub fn reading(&self) -> Option<Reading<'_>> {
        let forms = self.items.iter().map(|item| match item {
            Item::Stored(_, form) => Some(form.clone()),
            Item::Computed(_) => None,
        });
        Some(Reading {
            forms: forms.collect::<Option<_>>()?,
            query: self,
        })
    }

    /// Wraps the query's planned SQL so that it returns only column definitions, and no rows.
    pub fn description(&self, text: &[u8]) -> Vec<u8> {
        if self.is_nested {
            // MySQL 8.0.26 does not accept a second LIMIT around a parenthesised query or UNION that has one.
            [b"SELECT * FROM ", &self.derived(text)[..], b" LIMIT 0"].concat()
        } else {
            // Avoid a derived table: one without FROM would be evaluated, with side effects such as `@n := @n + 1`.
            [b"(", text, b"\n) LIMIT 0"].concat()
        }
    }

    /// Whether these column definitions give the right encodings for any plan of the query. Others may not: a union of
    /// shards turns an ENUM into a string, for one.
    pub fn is_always_described_by(&self, columns: &[ResultColumn]) -> bool {
        self.items.iter().zip(columns).all(|pair| match pair {
            (Item::Stored(..), _) => true,
            (Item::Computed(_), source) if matches!(source.kind, 0..=5 | 8 | 9 | 246) => true,
            (Item::Computed(target), source) => {
                matches!(source.kind, 252 | 253)
                    && target.as_ref().is_some_and(|it| it.kind.is_string())
            }
        })
    }

    /// How to read the query's columns, given the column definitions from [`Query::description`].
    pub fn described(&self, columns: &[ResultColumn]) -> Result<Reading<'_>, Refusal> {
        if columns.len() != self.items.len() {
            return Err(Refusal::ColumnCount(1));
        }
        let forms = self.items.iter().zip(columns).map(|pair| match pair {
            (Item::Stored(_, form), _) => form.clone(),
            (Item::Computed(target), source) => form_of(*source, target.as_ref()),
        });
        Ok(Reading {
            forms: forms.collect(),
            query: self,
        })
    }
}

/// The encoding that gives the `target` column the same value as a copy within a single server would.
fn form_of(source: ResultColumn, target: Option<&Column>) -> Form {
    let kind = target.map(|it| it.kind);
    let into_string = kind.is_some_and(ColumnKind::is_string);
    let into_blob =
        target.is_some_and(|it| it.definition.ends_with("text") || it.definition.ends_with("blob"));
    let text = match target.map(|it| &it.form) {
        Some(form @ (Form::TextFor(_) | Form::Bytes)) => form.clone(),
        _ => Form::Text,
    };
    let into_number =
        target.is_some_and(|it| matches!(it.form, Form::Number | Form::Unsigned | Form::Double));
    match source.kind {
        // A TEXT or BLOB gets a number as it is printed: a FLOAT with six digits, a ZEROFILL with its zeros.
        0..=5 | 8 | 9 | 13 | 246 if into_blob => Form::Text,
        4 | 5 => Form::Double,
        0..=3 | 6 | 8 | 9 | 13 | 246 => Form::Number,
        7 if target.is_none_or(|it| it.form == Form::Timestamp) => Form::Timestamp,
        7 | 12 => Form::DateTime,
        10 | 14 => Form::Date,
        11 => Form::Time,
        16 if into_blob => Form::Bytes,
        16 => Form::Unsigned,
        245 if into_string => text,
        245 => Form::Json,
        242 | 255 => Form::Bytes,
        _ if source.has_members && into_number => Form::Unsigned,
        _ if text == Form::Bytes => text,
        _ => {
            let text = if into_string {
                Form::AnyOr(Box::new(text))
            } else {
                text
            };
            if source.is_binary {
                Form::BytesOr(Box::new(text))
            } else {
                text
            }
        }
    }
}

impl Reading<'_> {
    /// Wraps the query's planned SQL so that each column is returned in its encoding.
    pub fn select(&self, text: &[u8]) -> Vec<u8> {
        let list = self.forms.iter().zip(&self.query.items).enumerate();
        let list = list.map(|(at, (form, item))| match item {
            Item::Stored(..) => form.select_copied(&format!("c{at}")),
            // A date that `sql_mode` forbids may become zero here, as when a single server copies it into a column.
            Item::Computed(_) => form.select(&format!("c{at}")),
        });
        // Keep MySQL from merging the derived table: each column is used several times, and UUID() must run once.
        let hint = if self.query.is_volatile {
            "/*+ NO_MERGE(vt_rows) */ "
        } else {
            ""
        };
        let head = format!("SELECT {hint}{} FROM ", list.collect::<Vec<_>>().join(", "));
        let limit = format!(" LIMIT {}", self.query.rows_max + 1);
        [head.as_bytes(), &self.query.derived(text), limit.as_bytes()].concat()
    }

    /// The number of columns that the SQL from `select` returns.
    pub fn width(&self) -> usize {
        self.forms.len()
    }

    /// Converts a result row to literals, for [`crate::sharding::Answer::Rows`].
    pub fn literals(&self, row: &[Option<Vec<u8>>]) -> Result<Vec<Vec<u8>>, Refusal> {
        let fields = self.query.items.iter().zip(&self.forms).zip(row);
        let literals = fields.map(|((item, form), field)| match form.read(field.as_deref()) {
            Ok(value) => Ok(value.literal().into_bytes()),
            Err(reason) => Err(Refusal::Inexact(item.name().to_owned(), reason)),
        });
        literals.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_values_encoding_depends_on_its_target_column() {
        let source = |kind, is_binary, has_members| ResultColumn {
            kind,
            is_binary,
            has_members,
            ..ResultColumn::default()
        };
        let (float, text) = (source(4, true, false), source(253, false, false));
        let any = |form| Form::AnyOr(Box::new(form));
        let (bytes, named) = (source(253, true, false), source(254, false, true));
        for (source, target, collation, expected) in [
            (float, "double", "", Form::Double),
            (float, "varchar", "utf8mb4_bin", Form::Double),
            (float, "text", "utf8mb4_bin", Form::Text),
            (text, "blob", "", Form::Bytes),
            (
                text,
                "text",
                "sjis_bin",
                any(Form::TextFor("sjis".to_owned())),
            ),
            (bytes, "int", "", Form::BytesOr(Box::new(Form::Text))),
            (named, "int", "", Form::Unsigned),
            (named, "enum", "utf8mb4_bin", Form::Text),
            (source(7, true, false), "timestamp", "", Form::Timestamp),
            (source(7, true, false), "datetime", "", Form::DateTime),
        ] {
            let target = Column::described("a", target, target, collation, "");
            assert_eq!(form_of(source, Some(&target)), expected, "{target:?}");
        }
    }
}
