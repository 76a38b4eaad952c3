//! A table at either end of a foreign key, with what the catalog knows of it.

use vt_sql::{IgnoreCase, splice::qualified};
use vt_vschema::CompiledTable;

use crate::sharding::catalog::Keyspace;
use crate::sharding::catalog::column::Column;
use crate::sharding::catalog::details::Details;
use crate::sharding::catalog::keys::{ForeignKey, Keys};
use crate::sharding::context::Statement;
use crate::sharding::plan::Question;
use crate::sharding::refusal::Refusal;
use crate::sharding::table::RoutedTable;

/// A table of a keyspace with several shards. The statement need not name it.
#[derive(Clone)]
pub struct KeyedTable<'s, 'a> {
    pub statement: &'s Statement<'a>,
    pub keyspace: Keyspace<'s>,
    pub name: Vec<u8>,
    pub entry: &'s CompiledTable,
}

impl<'s, 'a> KeyedTable<'s, 'a> {
    /// `None` if MySQL enforces all keys, because there is one shard, or the table does not exist.
    pub fn of(statement: &'s Statement<'a>, used: &RoutedTable<'s>) -> Option<Self> {
        let is_table = used.columns(statement).iter().any(|it| !it.is_of_view);
        Some(KeyedTable {
            statement,
            keyspace: used.keyspace,
            name: used.name.clone(),
            entry: used
                .table
                .filter(|_| is_table && used.keyspace.shards.len() > 1)?,
        })
    }

    /// Another table of the same keyspace.
    pub fn other(&self, name: &str) -> Result<Self, Refusal> {
        let vschema = self.keyspace.vschema.ok_or(Refusal::Confused)?;
        let name = vschema.spelling(name.as_bytes()).into_owned();
        let table = KeyedTable {
            entry: vschema.table(&name).unwrap_or(CompiledTable::unlisted()),
            name,
            ..*self
        };
        // Reading the table's columns also tells the catalog whether its name is case-sensitive.
        if vschema.is_in_doubt(&table.name) {
            table.columns()?;
        }
        Ok(table)
    }

    pub fn path(&self) -> Vec<u8> {
        qualified(self.keyspace.name, &self.name)
    }

    pub fn shown(&self) -> String {
        String::from_utf8_lossy(&self.name).into_owned()
    }

    fn ask(&self, question: impl FnOnce(String, Vec<u8>) -> Question) -> Refusal {
        let question = question(self.keyspace.name.to_owned(), self.name.clone());
        self.statement.questions.learn(question)
    }

    pub fn columns(&self) -> Result<&'a [Column], Refusal> {
        let known = self
            .statement
            .catalog
            .columns(self.keyspace.name, &self.name);
        known.ok_or_else(|| self.ask(|keyspace, table| Question::Columns { keyspace, table }))
    }

    /// The named columns. Fails if one is missing, as it may be during DDL.
    pub fn find(&self, names: &[String]) -> Result<Vec<&'a Column>, Refusal> {
        let all = self.columns()?;
        let find = |name: &String| {
            let found = all.iter().find(|it| it.name.eq_ignore_case(name));
            found.ok_or_else(|| {
                Refusal::Definition(format!(
                    "table {} has no column {name}, but one of its keys or vindexes names it",
                    self.shown()
                ))
            })
        };
        names.iter().map(find).collect()
    }

    pub fn keys(&self) -> Result<&'a Keys, Refusal> {
        let known = self.statement.catalog.keys(self.keyspace.name, &self.name);
        known.ok_or_else(|| self.ask(|keyspace, table| Question::Keys { keyspace, table }))
    }

    pub fn details(&self) -> Result<&'a Details, Refusal> {
        let known = self
            .statement
            .catalog
            .details(self.keyspace.name, &self.name);
        known.ok_or_else(|| self.ask(|keyspace, table| Question::Details { keyspace, table }))
    }

    /// Whether a child row of this key could be in another shard than its parent.
    pub fn spans(&self, key: &ForeignKey) -> Result<bool, Refusal> {
        let (child, parent) = (self.other(&key.child)?, self.other(&key.parent)?);
        Ok(key.spans_shards(child.entry, parent.entry))
    }

    /// Whether the vschema leaves this foreign key unenforced.
    pub fn is_waived(&self, key: &ForeignKey) -> Result<bool, Refusal> {
        Ok(self.other(&key.child)?.entry.waives(&key.name))
    }

    /// Calls `then` with the table as if a statement named it.
    pub fn routed<T>(
        &self,
        then: impl FnOnce(&Statement<'_>, &RoutedTable<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        self.columns()?;
        let query = [b"TABLE ", &self.path()[..]].concat();
        self.statement.reparse(&query, |statement| {
            let all = crate::sharding::table::stored(statement)?;
            then(statement, all.first().ok_or(Refusal::Confused)?)
        })
    }
}
