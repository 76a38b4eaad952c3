//! A query of the planner's own, whose values stand as literals in later statements. They are read by [`crate::value`], so neither the
//! client's character sets nor its `sql_select_limit` changes them.

use super::column::{Column, ColumnKind};
use super::{ROWS_ASKED_MAX, Refusal};
use crate::value::Form;

/// The text as a client might send it, and what is known of each column of its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    pub sql: Vec<u8>,
    items: Vec<Item>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Item {
    /// A column of a table, by its name.
    Stored(String, Form),
    /// An expression, whose type a server has to tell. Its values go into this column, if that is known.
    Computed(Option<Column>),
}

/// What the definition of a result says about a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResultColumn {
    /// The protocol's number of its type.
    pub kind: u8,
    pub is_binary: bool,
    /// ENUM or SET.
    pub has_members: bool,
}

/// How the rows of a query are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading<'a> {
    items: &'a [Item],
    forms: Vec<Form>,
}

impl Item {
    /// The column with this name among those of a table.
    pub(super) fn of(columns: &[Column], name: &str) -> Self {
        match columns.iter().find(|it| it.name.eq_ignore_ascii_case(name)) {
            Some(column) => Item::Stored(column.name.clone(), column.form.clone()),
            None => Item::Computed(None),
        }
    }

    pub(super) fn all(columns: &[Column], names: &[String]) -> Vec<Self> {
        names.iter().map(|it| Item::of(columns, it)).collect()
    }

    fn name(&self) -> &str {
        match self {
            Item::Stored(name, _) | Item::Computed(Some(Column { name, .. })) => name,
            Item::Computed(None) => "of the query",
        }
    }
}

impl Query {
    pub(super) fn new(sql: Vec<u8>, items: Vec<Item>) -> Self {
        Query { sql, items }
    }

    /// None: a server has to describe the query first.
    pub fn reading(&self) -> Option<Reading<'_>> {
        let forms = self.items.iter().map(|item| match item {
            Item::Stored(_, form) => Some(form.clone()),
            Item::Computed(_) => None,
        });
        Some(Reading {
            forms: forms.collect::<Option<_>>()?,
            items: &self.items,
        })
    }

    /// Gives the columns of a text that the query was planned as, and computes nothing: not even `@n := @n + 1`, as a derived table would.
    pub fn description(text: &[u8]) -> Vec<u8> {
        [b"(", text, b"\n) LIMIT 0"].concat()
    }

    /// With the columns that [`Query::description`] gave.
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
            items: &self.items,
        })
    }
}

/// The form in which a value becomes what one server would make of it in the target.
fn form_of(source: ResultColumn, target: Option<&Column>) -> Form {
    let kind = target.map(|it| it.kind);
    let into_string = kind.is_some_and(ColumnKind::is_string);
    let text = match target.map(|it| &it.form) {
        Some(form @ (Form::TextFor(_) | Form::Bytes)) => form.clone(),
        _ => Form::Text,
    };
    let into_number =
        target.is_some_and(|it| matches!(it.form, Form::Number | Form::Unsigned | Form::Double));
    match source.kind {
        // As a string, a FLOAT has six digits and a ZEROFILL its zeros.
        0..=5 | 8 | 9 | 13 | 246 if into_string => Form::Text,
        4 | 5 => Form::Double,
        0..=3 | 6 | 8 | 9 | 13 | 246 => Form::Number,
        7 if target.is_none_or(|it| it.form == Form::Timestamp) => Form::Timestamp,
        7 | 12 => Form::DateTime,
        10 | 14 => Form::Date,
        11 => Form::Time,
        16 if into_string => Form::Bytes,
        16 => Form::Unsigned,
        245 if into_string => text,
        245 => Form::Json,
        242 | 255 => Form::Bytes,
        _ if source.has_members && into_number => Form::Unsigned,
        _ if source.is_binary && text != Form::Bytes => Form::BytesOr(Box::new(text)),
        _ => text,
    }
}

impl Reading<'_> {
    /// What a server gets for a text that the query was planned as.
    pub fn select(&self, text: &[u8]) -> Vec<u8> {
        let names: Vec<_> = (0..self.forms.len()).map(|it| format!("c{it}")).collect();
        let list = self.forms.iter().zip(&names);
        let list: Vec<_> = list.map(|(form, name)| form.select(name)).collect();
        // A form names its column several times, and UUID() must be computed once.
        let hint = match self.items.iter().any(|it| matches!(it, Item::Computed(_))) {
            true => "/*+ NO_MERGE(vt_rows) */ ",
            false => "",
        };
        let head = format!("SELECT {hint}{} FROM (", list.join(", "));
        let limit = ROWS_ASKED_MAX + 1;
        let tail = format!("\n) AS vt_rows ({}) LIMIT {limit}", names.join(", "));
        [head.as_bytes(), text, tail.as_bytes()].concat()
    }

    /// A row of that as literals, for [`super::Answer::Rows`].
    pub fn literals(&self, row: &[Option<Vec<u8>>]) -> Result<Vec<Vec<u8>>, Refusal> {
        let fields = self.items.iter().zip(&self.forms).zip(row);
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
    fn a_value_is_read_as_its_target_takes_it() {
        let source = |kind, is_binary, has_members| ResultColumn {
            kind,
            is_binary,
            has_members,
        };
        let (float, text) = (source(4, true, false), source(253, false, false));
        let (bytes, named) = (source(253, true, false), source(254, false, true));
        for (source, target, collation, expected) in [
            (float, "double", "", Form::Double),
            (float, "varchar", "utf8mb4_bin", Form::Text),
            (text, "blob", "", Form::Bytes),
            (text, "text", "sjis_bin", Form::TextFor("sjis".to_owned())),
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
