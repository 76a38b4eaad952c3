//! The grammar of `ALTER VSCHEMA`.

use vt_sql::{
    LexOptions, TokenKind,
    cursor::{Cursor, Item},
    keyword::Keyword,
    string_value, unquote,
};

use super::{AlterVschema, AlterVschemaError, OWN_LOOKUP_SUFFIX, VschemaChange};
use crate::document::{AutoIncrement, ColumnVindex, VindexDefinition};
use crate::name::TableName;

type Result<T> = std::result::Result<T, AlterVschemaError>;

impl AlterVschema {
    /// Returns `None` if the statement is not `ALTER VSCHEMA`.
    pub fn parse(sql: &[u8], options: &LexOptions) -> Result<Option<Self>> {
        let mut parser = Parser {
            cursor: Cursor::new(sql, 0, options).of_one_statement(),
            options,
        };
        if !parser.cursor.accept(Keyword::Alter) || !parser.accept("VSCHEMA") {
            return Ok(None);
        }
        let statement = parser.statement()?;
        match parser.cursor.peek() {
            None => Ok(Some(statement)),
            Some(_) => Err(parser.expected("the end of the statement")),
        }
    }
}

/// A lookup vindex without WITH is owned by its table, and gets a lookup table in the same keyspace.
fn with_own_table(
    mut definition: VindexDefinition,
    table: &str,
    vindex: &ColumnVindex,
) -> VindexDefinition {
    let is_lookup = ["lookup", "lookup_unique"]
        .contains(&definition.type_name.trim_start_matches("consistent_"));
    if is_lookup && definition.params.is_empty() && definition.owner.is_empty() {
        definition.owner = table.to_owned();
        let params = [
            ("table", format!("{}{OWN_LOOKUP_SUFFIX}", vindex.name)),
            ("from", vindex.columns.join(",")),
            ("to", "keyspace_id".to_owned()),
            ("ignore_nulls", "true".to_owned()),
        ];
        definition.params = params
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect();
    }
    definition
}

struct Parser<'a> {
    cursor: Cursor<'a>,
    options: &'a LexOptions,
}

impl Parser<'_> {
    fn statement(&mut self) -> Result<AlterVschema> {
        if self.accept("ON") {
            let table = self.table()?;
            return Ok(AlterVschema {
                keyspace: table.keyspace,
                change: self.change_of_table(table.table)?,
            });
        }
        let renames = self.accept("RENAME");
        if renames || self.accept("COPY") {
            self.need("TABLE", "TABLE")?;
            let TableName {
                keyspace,
                table: from,
            } = self.table()?;
            self.need("TO", "TO and the new name")?;
            let to = self.name("the name of a table")?;
            let with_lookups = renames || !self.accept("WITHOUT");
            if !with_lookups {
                self.need("LOOKUPS", "LOOKUPS")?;
            }
            let change = if renames {
                VschemaChange::RenameTable { from, to }
            } else {
                VschemaChange::CopyTable {
                    from,
                    to,
                    with_lookups,
                }
            };
            return Ok(AlterVschema { keyspace, change });
        }
        let is_new = self.accept("CREATE");
        let (adds, drops) = (self.accept("ADD"), self.accept("DROP"));
        if !(is_new || adds || drops) {
            return Err(self.expected("ON, CREATE, ADD, DROP, COPY or RENAME"));
        }
        let what = if is_new || drops && self.is_next("VINDEX") {
            self.need("VINDEX", "VINDEX")?;
            "VINDEX"
        } else if self.accept("TABLE") {
            "TABLE"
        } else {
            self.need("SEQUENCE", "TABLE or SEQUENCE")?;
            "SEQUENCE"
        };
        let TableName {
            keyspace,
            table: name,
        } = self.table()?;
        let change = match (what, drops) {
            ("VINDEX", false) => VschemaChange::CreateVindex {
                definition: self.definition()?.unwrap_or_default(),
                name,
            },
            ("VINDEX", true) => VschemaChange::DropVindex { name },
            ("TABLE", false) => VschemaChange::AddTable { name },
            ("TABLE", true) => VschemaChange::DropTable { name },
            (_, false) => VschemaChange::AddSequence { name },
            (_, true) => VschemaChange::DropSequence { name },
        };
        Ok(AlterVschema { keyspace, change })
    }

    fn change_of_table(&mut self, table: String) -> Result<VschemaChange> {
        if self.accept("RENAME") {
            self.need("COLUMN", "COLUMN")?;
            let from = self.name("the name of a column")?;
            self.need("TO", "TO and the new name")?;
            let to = self.name("the name of a column")?;
            return Ok(VschemaChange::RenameColumn { table, from, to });
        }
        let drops = self.accept("DROP");
        if !drops {
            self.need("ADD", "ADD, DROP or RENAME")?;
        }
        if self.accept("UNENFORCED") {
            self.need("KEY", "KEY")?;
            let (key, is_waived) = (self.name("the name of a key")?, !drops);
            return Ok(VschemaChange::Waive {
                table,
                key,
                is_waived,
            });
        }
        if self.accept("VINDEX") {
            let name = self.name("the name of a vindex")?;
            if drops {
                return Ok(VschemaChange::DropColumnVindex {
                    table,
                    vindex: name,
                });
            }
            let columns = self.columns()?;
            let vindex = ColumnVindex { name, columns };
            let definition = self
                .definition()?
                .map(|it| with_own_table(it, &table, &vindex));
            return Ok(VschemaChange::AddColumnVindex {
                table,
                vindex,
                definition,
            });
        }
        self.need("AUTO_INCREMENT", "VINDEX, AUTO_INCREMENT or UNENFORCED KEY")?;
        if drops {
            return Ok(VschemaChange::DropAutoIncrement { table });
        }
        let column = self.name("the name of a column")?;
        self.need("USING", "USING and the name of a sequence")?;
        let sequence = self.table()?.to_string();
        let auto_increment = AutoIncrement { column, sequence };
        Ok(VschemaChange::AddAutoIncrement {
            table,
            auto_increment,
        })
    }

    fn columns(&mut self) -> Result<Vec<String>> {
        self.need("(", "the columns in parentheses")?;
        let mut columns = Vec::new();
        loop {
            columns.push(self.name("the name of a column")?);
            if !self.accept(",") {
                self.need(")", "`,` or `)`")?;
                return Ok(columns);
            }
        }
    }

    /// Parses `USING type WITH name=value, ..`. Returns `None` if neither clause is present.
    fn definition(&mut self) -> Result<Option<VindexDefinition>> {
        let mut definition = VindexDefinition::default();
        let has_type = self.accept("USING");
        if has_type {
            definition.type_name = self.name("the type of a vindex")?;
        }
        if !self.accept("WITH") {
            return Ok(has_type.then_some(definition));
        }
        if !has_type {
            return Err(self.expected("USING and a type before WITH"));
        }
        loop {
            let name = self.name("the name of a param")?;
            self.need("=", "`=`")?;
            let value = self.value()?;
            if name.eq_ignore_ascii_case("owner") {
                definition.owner = value
            } else {
                definition.params.insert(name, value);
            }
            if !self.accept(",") {
                return Ok(Some(definition));
            }
        }
    }

    fn table(&mut self) -> Result<TableName> {
        let first = self.name("a name")?;
        if !self.accept(".") {
            return Ok(TableName {
                keyspace: None,
                table: first,
            });
        }
        let table = self.name("a name after the dot")?;
        Ok(TableName {
            keyspace: Some(first),
            table,
        })
    }

    /// Parses a string, a number, or a name that may be qualified with a keyspace.
    fn value(&mut self) -> Result<String> {
        let expected = "a value";
        let Some(item) = self.cursor.peek() else {
            return Err(self.expected(expected));
        };
        match item.kind {
            TokenKind::Word | TokenKind::QuotedName => Ok(self.table()?.to_string()),
            TokenKind::Text | TokenKind::Number => {
                let value = string_value(self.cursor.text(item), self.options);
                let value = String::from_utf8(value.into_owned());
                let value = value.map_err(|_| self.expected("a value in UTF-8"))?;
                self.cursor.next();
                Ok(value)
            }
            _ => Err(self.expected(expected)),
        }
    }

    fn name(&mut self, expected: &'static str) -> Result<String> {
        let item = self.cursor.peek().filter(|item| item.kind.is_name());
        let name = item.map(|item| unquote(self.cursor.text(item)).into_owned());
        match name.map(String::from_utf8) {
            Some(Ok(name)) => {
                self.cursor.next();
                Ok(name)
            }
            _ => Err(self.expected(expected)),
        }
    }

    fn is(&self, item: Item, wanted: &str) -> bool {
        let is_plain = matches!(item.kind, TokenKind::Word | TokenKind::Symbol);
        is_plain
            && self
                .cursor
                .text(item)
                .eq_ignore_ascii_case(wanted.as_bytes())
    }

    fn is_next(&self, wanted: &str) -> bool {
        self.cursor.peek().is_some_and(|item| self.is(item, wanted))
    }

    /// Consumes the next token if it is this word or symbol.
    fn accept(&mut self, wanted: &str) -> bool {
        let is_next = self.is_next(wanted);
        if is_next {
            self.cursor.next();
        }
        is_next
    }

    fn need(&mut self, wanted: &str, expected: &'static str) -> Result<()> {
        if self.accept(wanted) {
            Ok(())
        } else {
            Err(self.expected(expected))
        }
    }

    /// Builds a syntax error for the next token.
    fn expected(&self, expected: &'static str) -> AlterVschemaError {
        let found = self.cursor.peek().map_or("the end".to_owned(), |item| {
            format!("`{}`", String::from_utf8_lossy(self.cursor.text(item)))
        });
        AlterVschemaError::Syntax { expected, found }
    }
}
