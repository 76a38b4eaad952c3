//! The values that an INSERT or UPDATE stores in the columns of keys.

use std::collections::BTreeMap;

use vt_sql::{IgnoreCase, LexOptions, value::is_null};

use super::duties::{Duties, Event, automatic_columns};
use super::related::KeyedTable;
use crate::sharding::catalog::column::Column;
use crate::sharding::dml::insert::Insert;
use crate::sharding::dml::insert_rows::InsertRows;
use crate::sharding::dml::{keyspace_ids, stored_value};
use crate::sharding::plan::key_steps::KeyValues;
use crate::sharding::refusal::{Refusal, construct};
use crate::sharding::sql::literal::{Key, stored_literal};
use crate::sharding::table::{RoutedTable, shard_of};

/// One row after the write.
pub struct NewRow {
    pub shard: usize,
    /// The literals that the statement gives, by column in lower case. A column without one has an unknown value.
    pub values: BTreeMap<String, Vec<u8>>,
    /// The columns whose new values need no check: they are as before, or are a newly generated id.
    pub trusted: Vec<String>,
}

pub struct NewRows<'s, 'a> {
    pub table: KeyedTable<'s, 'a>,
    pub used: &'s RoutedTable<'s>,
    /// The columns that MySQL sets by itself.
    automatic: Vec<String>,
    pub rows: Vec<NewRow>,
}

/// What a row stores in the columns of one key.
pub enum Stored {
    /// A column is NULL, so the key does not apply to the row.
    Null,
    Values(KeyValues),
    /// Only the server knows the value of this column.
    Unknown(String),
}

/// Bytes that are equal for two literals only if the column would store the same value for both.
pub fn exact(literal: &[u8], column: &Column, options: &LexOptions) -> Vec<u8> {
    match stored_literal(literal, options, column.kind) {
        Key::Integer(number) => number.to_string().into_bytes(),
        Key::Text(text) => [b"=", &text[..]].concat(),
        _ => literal.to_vec(),
    }
}

impl NewRow {
    pub fn trusts(&self, column: &str) -> bool {
        self.trusted.iter().any(|it| it.eq_ignore_case(column))
    }
}

impl<'s, 'a> NewRows<'s, 'a> {
    pub fn new(
        table: &KeyedTable<'s, 'a>,
        used: &'s RoutedTable<'s>,
        event: &Event,
    ) -> Result<Self, Refusal> {
        Ok(NewRows {
            automatic: automatic_columns(table, event)?,
            table: table.clone(),
            used,
            rows: Vec::new(),
        })
    }

    /// The columns whose values the checks for these duties may read.
    pub fn columns(
        table: &KeyedTable<'_, '_>,
        duties: &Duties<'_>,
    ) -> Result<Vec<String>, Refusal> {
        let keys = table.keys()?;
        // Values that the server computes are read back by another unique key.
        let unique = keys.unique.iter().filter(|_| !duties.unique.is_empty());
        let own_rows = duties.parents.iter().filter(|it| it.child == it.parent);
        let all = duties.columns().chain(unique.flat_map(|it| &it.columns));
        let all = all.chain(own_rows.flat_map(|it| &it.parent_columns));
        let mut all = Vec::from_iter(
            all.chain(table.entry.sharding_columns())
                .map(|it| it.to_lower_name()),
        );
        all.sort();
        all.dedup();
        Ok(all)
    }

    pub fn of_insert(
        table: &KeyedTable<'s, 'a>,
        insert: &Insert<'s, 's>,
        given: &InsertRows<'_>,
        duties: &Duties<'_>,
    ) -> Result<Self, Refusal> {
        let statement = insert.statement;
        let mut new = Self::new(table, insert.table, &Event::Insert)?;
        let names = Self::columns(table, duties)?;
        let own_ids = statement.questions.new_ids.borrow().clone();
        let ids = own_ids.iter().chain(statement.catalog.outer_new_ids());
        let ids = Vec::from_iter(ids.filter(|it| it.table == table.name));
        for (row, id) in given.rows.iter().zip(keyspace_ids::of_rows(insert, given)?) {
            let known = names.iter().filter_map(|name| {
                Some((name.clone(), given.literal(statement, row, name)?.to_vec()))
            });
            let generated = ids.iter().filter(|new| {
                matches!(given.key(statement, row, &new.column),
                    Key::Integer(id) if u64::try_from(id).is_ok_and(|it| new.ids.contains(&it)))
            });
            new.rows.push(NewRow {
                shard: shard_of(insert.table, id)?,
                values: known.collect(),
                trusted: generated.map(|it| it.column.clone()).collect(),
            });
        }
        Ok(new)
    }

    pub fn is_automatic(&self, column: &str) -> bool {
        self.automatic.iter().any(|it| it.eq_ignore_case(column))
    }

    /// The row's values in these columns, converted as the columns store them.
    pub fn stored(&self, row: &NewRow, names: &[String]) -> Result<Stored, Refusal> {
        let (mut values, mut unknown) = (Vec::new(), None);
        for column in self.table.find(names)? {
            let given = row.values.get(&column.name.to_lower_name());
            let value = match given.filter(|_| !self.is_automatic(&column.name)) {
                Some(value) if is_null(value) && column.is_nullable => return Ok(Stored::Null),
                Some(value) if !is_null(value) => self.converted(column, value)?,
                _ => None,
            };
            match value {
                Some(value) => values.push(value),
                None => unknown = Some(column.name.clone()),
            }
        }
        Ok(unknown.map_or(Stored::Values(values), Stored::Unknown))
    }

    fn converted(&self, column: &Column, value: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
        match stored_value::of(self.table.statement, self.used, &column.name, value) {
            Err(Refusal::Construct(_)) => Ok(None),
            other => other.map(Some),
        }
    }

    /// The error for a key that cannot be checked, because the value of `column` is unknown.
    pub fn unknown<T>(&self, key: &str, column: &str) -> Result<T, Refusal> {
        construct(format!(
            "a write to {} in which MySQL computes or converts the value of column {column}, because its key {key} spans shards; \
             write the value as the column stores it, or list the key under unenforced_keys in the vschema",
            self.table.shown()
        ))
    }
}
