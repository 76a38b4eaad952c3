//! The items of a table's definition: columns, indexes, foreign keys and checks.

use super::words::{Name, ObjectName, Words};
use crate::token::{Span, TokenKind};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableItem {
    pub span: Span,
    /// The name of an index or a constraint. `None` if the server chooses it.
    pub name: Option<Name>,
    pub kind: ItemKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ItemKind {
    Column(Box<ColumnDefinition>),
    Index {
        is_primary: bool,
        is_unique: bool,
        /// The index's columns. An entry is `None` if that key part is an expression.
        parts: Vec<Option<KeyPart>>,
    },
    ForeignKey(ForeignKey),
    Check,
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnDefinition {
    pub name: Name,
    /// The first word of the column's type, as written.
    pub type_name: String,
    pub size: Option<usize>,
    /// The digits after the point, as in `DECIMAL(9, 2)`.
    pub scale: Option<usize>,
    pub is_unsigned: bool,
    pub encoding: Encoding,
    /// The first token of the default, with its arguments if it is a call.
    pub default: Option<Span>,
    pub is_generated: bool,
    /// Whether the column has ON UPDATE CURRENT_TIMESTAMP.
    pub has_on_update: bool,
    /// Whether the column is AUTO_INCREMENT or SERIAL.
    pub is_numbered: bool,
    /// Whether the column definition says UNIQUE, PRIMARY KEY or SERIAL.
    pub is_key: bool,
    /// Whether the column definition says NOT NULL or PRIMARY KEY.
    pub is_required: bool,
    /// Whether existing rows certainly get NULL if the column is added.
    pub starts_as_null: bool,
    /// A REFERENCES clause in the column definition. MySQL 8 accepts this form of foreign key, and ignores it.
    pub references: Option<ForeignKey>,
}

/// The character set and collation that a column, table or database declares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Encoding {
    pub charset: Option<Name>,
    pub collation: Option<Name>,
    pub is_binary: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPart {
    /// The column's name, in lower case.
    pub column: String,
    pub prefix: Option<usize>,
}

/// A FOREIGN KEY constraint. Column names are in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignKey {
    pub columns: Vec<String>,
    pub parent: ObjectName,
    pub parent_columns: Vec<String>,
    pub on_delete: OnChange,
    pub on_update: OnChange,
}

/// What a foreign key does when a parent row changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnChange {
    /// RESTRICT; also stands for NO ACTION and SET DEFAULT.
    Restrict,
    Cascade,
    SetNull,
}

impl TableItem {
    pub(super) fn read(words: Words<'_>) -> Self {
        let is_constraint = words.is(0, "CONSTRAINT");
        let is_named = is_constraint && !words.is_any(1, "PRIMARY UNIQUE FOREIGN CHECK");
        let mut name = words.name_at(1).filter(|_| is_named);
        let rest = words.rest(usize::from(is_constraint) + usize::from(is_named));
        let kind = if rest.is(0, "FOREIGN") {
            ForeignKey::read(column_names(rest), rest).map(ItemKind::ForeignKey)
        } else if rest.is(0, "CHECK") {
            Some(ItemKind::Check)
        } else if rest.is_any(0, "PRIMARY UNIQUE KEY INDEX FULLTEXT SPATIAL") {
            let at = rest.skip(1, "KEY INDEX");
            name = rest.name_at(at).filter(|_| !rest.is(at, "USING")).or(name);
            let part = |it: &Words<'_>| {
                let (column, prefix) = (it.name_at(0)?.lowercase(), size_after(*it, 0));
                Some(KeyPart { column, prefix })
            };
            Some(ItemKind::Index {
                is_primary: rest.is(0, "PRIMARY"),
                is_unique: rest.is_any(0, "PRIMARY UNIQUE"),
                parts: rest.list().iter().map(part).collect(),
            })
        } else {
            ColumnDefinition::read(rest).map(ItemKind::Column)
        };
        let (span, kind) = (words.span(), kind.unwrap_or(ItemKind::Unknown));
        Self { span, name, kind }
    }

    pub fn column(&self) -> Option<&ColumnDefinition> {
        match &self.kind {
            ItemKind::Column(column) => Some(column),
            _ => None,
        }
    }

    pub fn foreign_key(&self) -> Option<&ForeignKey> {
        match &self.kind {
            ItemKind::ForeignKey(key) => Some(key),
            _ => self.column()?.references.as_ref(),
        }
    }
}

impl ColumnDefinition {
    pub(super) fn read(words: Words<'_>) -> Option<Box<Self>> {
        let (name, count) = (words.name_at(0)?, words.items.len());
        // Stop looking for column attributes at REFERENCES or AFTER, because the names that follow may look like
        // attributes.
        let ends = |at: &usize| {
            *at >= 2 && (words.is(*at, "REFERENCES") || words.is(*at, "AFTER") && at + 2 == count)
        };
        let end = words.outermost().find(ends).unwrap_or(count);
        let attributes = words.part(2..end);
        let find = |wanted: &str| {
            attributes.outermost().find(|at| {
                attributes.is_any(*at, wanted) && !attributes.is(at.wrapping_sub(1), "CONSTRAINT")
            })
        };
        let default = find("DEFAULT").and_then(|at| {
            let value = attributes.rest(at + 1);
            let is_call = value.items.first()?.kind == TokenKind::Word && value.symbol(1) == b'(';
            Some(value.part(0..value.after(usize::from(is_call))).span())
        });
        let type_end = 1 + usize::from(words.is(2, "PRECISION"));
        let is_serial = words.is(1, "SERIAL") || find("SERIAL").is_some();
        Some(Box::new(Self {
            type_name: String::from_utf8_lossy(&words.name(1)).into_owned(),
            size: size_after(words, type_end),
            scale: scale_after(words, type_end),
            is_unsigned: find("UNSIGNED ZEROFILL").is_some(),
            encoding: Encoding::of_column(attributes),
            default,
            is_generated: find("AS").is_some(),
            has_on_update: find("UPDATE").is_some(),
            is_numbered: is_serial || find("AUTO_INCREMENT").is_some(),
            is_key: is_serial || find("UNIQUE PRIMARY KEY").is_some(),
            is_required: is_serial
                || find("PRIMARY").is_some()
                || find("NOT").is_some_and(|at| attributes.is(at + 1, "NULL")),
            starts_as_null: !is_serial
                && find("AS NOT PRIMARY KEY AUTO_INCREMENT").is_none()
                && find("DEFAULT").is_none_or(|at| attributes.is(at + 1, "NULL")),
            references: ForeignKey::read(vec![name.lowercase()], words.rest(end)),
            name,
        }))
    }
}

impl Encoding {
    /// In a column's definition, the attributes ASCII, UNICODE and BYTE also select a character set.
    fn of_column(words: Words<'_>) -> Self {
        let short_form = |at: usize| {
            let forms = [("ASCII", "latin1"), ("UNICODE", "ucs2"), ("BYTE", "binary")];
            let (_, charset) = forms.into_iter().find(|it| words.is(at, it.0))?;
            let (span, bytes) = (words.items[at].span, charset.into());
            (!words.is(at.wrapping_sub(1), "CONSTRAINT")).then_some(Name { span, bytes })
        };
        let mut encoding = Self::read(words);
        encoding.charset = encoding
            .charset
            .or_else(|| words.outermost().find_map(short_form));
        encoding
    }

    pub(super) fn read(words: Words<'_>) -> Self {
        let last = |wanted| {
            words
                .outermost()
                .filter(|at| words.is_any(*at, wanted))
                .last()
        };
        Self {
            charset: last("SET CHARSET").and_then(|at| words.value_after(at)),
            collation: last("COLLATE").and_then(|at| words.value_after(at)),
            is_binary: last("BINARY").is_some(),
        }
    }
}

impl ForeignKey {
    fn read(columns: Vec<String>, words: Words<'_>) -> Option<Self> {
        let words = words.rest(words.find("REFERENCES")? + 1);
        let rules = words.rest(words.table_name(0) + 1);
        let on = |event: &str| match rules.find(event) {
            Some(at) if rules.is(at + 1, "CASCADE") => OnChange::Cascade,
            Some(at) if rules.is(at + 2, "NULL") => OnChange::SetNull,
            _ => OnChange::Restrict,
        };
        Some(Self {
            columns,
            parent: words.object_name(0)?,
            parent_columns: column_names(words),
            on_delete: on("DELETE"),
            on_update: on("UPDATE"),
        })
    }
}

fn column_names(words: Words<'_>) -> Vec<String> {
    words.list().iter().map(|it| it.lowercase(0)).collect()
}

/// The number in `name(10)`.
fn size_after(words: Words<'_>, at: usize) -> Option<usize> {
    let size = words.lowercase(at + 2).parse().ok();
    size.filter(|_| words.symbol(at + 1) == b'(')
}

/// The second number in `name(10, 2)`.
fn scale_after(words: Words<'_>, at: usize) -> Option<usize> {
    size_after(words, at).filter(|_| words.symbol(at + 3) == b',')?;
    words.lowercase(at + 4).parse().ok()
}
