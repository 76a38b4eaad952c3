//! Validates and compiles one table of a keyspace, by the rules of Vitess and some additional ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vt_sql::IgnoreCase;

use super::types::Stored;
use super::{Candidate, CompiledTable, Sequence, TableKind, TableVindex};
use crate::document::{ColumnVindex, Keyspace, Table};
use crate::finding::{Findings, Item};
use crate::vindex::{KeyspaceId, Vindex};

pub(super) struct Compiler<'a> {
    pub keyspace: &'a Keyspace,
    pub vindexes: &'a BTreeMap<&'a str, Arc<Vindex>>,
    pub name: &'a str,
    pub table: &'a Table,
    pub findings: &'a mut Findings,
}

impl Compiler<'_> {
    pub fn compile(mut self) -> CompiledTable {
        let kind = self.kind();
        let pinned = self.pinned();
        self.check_columns();
        // A sequence table without a pinned keyspace id has already been reported, so do not report it again.
        let is_placed = kind != TableKind::Ordinary || !self.table.pinned.is_empty();
        let name = self.name;
        if self.keyspace.sharded && !is_placed && self.table.column_vindexes.is_empty() {
            self.error(format!("missing primary col vindex for table: {name}"));
        }
        let definitions = self.table.column_vindexes.iter().enumerate();
        let vindexes: Vec<_> = definitions
            .filter_map(|(index, definition)| self.vindex(index, definition))
            .collect();
        CompiledTable {
            kind,
            pinned,
            candidates: candidates(&vindexes),
            vindexes,
            auto_increment: self.auto_increment(),
            unenforced_keys: self.table.unenforced_keys.clone(),
        }
    }

    fn error(&mut self, message: String) {
        self.findings
            .error(Item::Table(self.name.to_owned()), message);
    }

    fn kind(&mut self) -> TableKind {
        let name = self.name;
        match self.table.type_name.as_str() {
            "" => TableKind::Ordinary,
            "sequence" => {
                if self.keyspace.sharded && self.table.pinned.is_empty() {
                    let message = format!(
                        "sequence table has to be in an unsharded keyspace or must be pinned: {name}"
                    );
                    self.error(message);
                }
                TableKind::Sequence
            }
            "reference" => {
                let source = &self.table.source;
                let parsed = (!source.is_empty()).then(|| source.parse());
                let source = parsed.transpose().unwrap_or_else(|error| {
                    let message =
                        format!("invalid source \"{source}\" for reference table: {name}; {error}");
                    self.error(message);
                    None
                });
                TableKind::Reference { source }
            }
            other => {
                self.error(format!("unidentified table type {other}: {name}"));
                TableKind::Ordinary
            }
        }
    }

    fn pinned(&mut self) -> Option<KeyspaceId> {
        let (name, digits) = (self.name, self.table.pinned.as_str());
        if digits.is_empty() {
            return None;
        }
        let id = vt_sql::value::unhex(digits.as_bytes());
        if id.is_none() {
            let message = format!(
                "could not decode the keyspace id for pin: `{digits}` is not hexadecimal, two digits a byte: {name}"
            );
            self.error(message);
        }
        id.map(|id| id.as_slice().into())
    }

    fn check_columns(&mut self) {
        let mut seen = BTreeSet::new();
        for (index, column) in self.table.columns.iter().enumerate() {
            if !seen.insert(column.name.to_lower_name()) {
                let item = Item::Column(self.name.to_owned(), index);
                let (column, table) = (&column.name, self.name);
                let message = format!("duplicate column name '{column}' for table: {table}");
                self.findings.error(item, message);
            }
        }
    }

    /// Compiles one of the table's vindexes. Returns `None` if it has an error, which has then been reported.
    fn vindex(&mut self, index: usize, definition: &ColumnVindex) -> Option<TableVindex> {
        let (table, name) = (self.name, &definition.name);
        let item = || Item::ColumnVindex(table.to_owned(), index);
        let Some(of_keyspace) = self.keyspace.vindexes.get(name) else {
            let message = format!("vindex {name} not found for table {table}");
            self.findings.error(item(), message);
            return None;
        };
        let vindex = self.vindexes.get(name.as_str())?;
        let is_owned = vindex.lookup().is_some() && of_keyspace.owner == table;
        let (given, wanted) = (definition.columns.len(), vindex.column_count());
        // A lookup vindex that this table does not own may be used with only its leading columns.
        let fits = given == wanted || vindex.lookup().is_some() && !is_owned && given < wanted;
        let is_primary = index == 0;
        let message = if given == 0 {
            format!("must specify at least one column for vindex ({name}) and table ({table})")
        } else if is_primary && !vindex.is_unique() {
            format!("primary vindex {name} is not Unique for table {table}")
        } else if is_primary && is_owned {
            format!("primary vindex {name} cannot be owned for table {table}")
        } else if !is_primary && vindex.function().is_some() && wanted > 1 {
            format!("multi-column vindex {name} should be a primary vindex for table {table}")
        } else if !fits {
            format!("table {table} lists {given} columns for vindex {name}, which takes {wanted}")
        } else {
            let columns = definition
                .columns
                .iter()
                .map(|column| column.to_lower_name());
            let vindex = TableVindex {
                name: name.clone(),
                columns: columns.collect(),
                vindex: Arc::clone(vindex),
                is_owned,
            };
            self.check_types(index, &vindex);
            return Some(vindex);
        };
        self.findings.error(item(), message);
        None
    }

    /// Checks that column values that MySQL treats as equal are also equal for the vindex.
    fn check_types(&mut self, index: usize, vindex: &TableVindex) {
        let table = self.name;
        let item = || Item::ColumnVindex(table.to_owned(), index);
        for (position, name) in vindex.columns.iter().enumerate() {
            let columns = &self.table.columns;
            let Some(column) = columns.iter().find(|it| it.name.to_lower_name() == *name) else {
                if self.table.column_list_authoritative {
                    let message = format!("table {table} has no column {name} for its vindex");
                    self.findings.warn(item(), message);
                }
                continue;
            };
            let Some(function) = vindex.vindex.function() else {
                continue;
            };
            let objection = Stored::of(column).objection(function.reads(position));
            if let Some((severity, reason)) = objection {
                let vindex = &vindex.name;
                let message =
                    format!("column {name} of table {table} under vindex {vindex}: {reason}");
                self.findings.add(severity, item(), message);
            }
        }
    }

    fn auto_increment(&mut self) -> Option<Sequence> {
        let definition = self.table.auto_increment.as_ref()?;
        match definition.sequence.parse() {
            Ok(sequence) => Some(Sequence {
                column: definition.column.to_lower_name(),
                sequence,
            }),
            Err(error) => {
                let (table, sequence) = (self.name, &definition.sequence);
                self.error(format!(
                    "cannot resolve sequence {sequence}: {error}: {table}"
                ));
                None
            }
        }
    }
}

fn candidates(vindexes: &[TableVindex]) -> Vec<Candidate> {
    let mut candidates = Vec::new();
    for (index, vindex) in vindexes.iter().enumerate() {
        let count = vindex.columns.len();
        let counts = match vindex.vindex.function() {
            // A lookup table is queried by its first column only, however many it has.
            None => 1..=1,
            Some(function) if function.takes_prefixes() => 1..=count,
            Some(_) => count..=count,
        };
        for column_count in counts.clone() {
            let left_out = counts.end() - column_count;
            candidates.push(Candidate {
                vindex: index,
                column_count,
                is_unique: vindex.vindex.is_unique() && left_out == 0,
                cost: vindex.vindex.cost() + left_out as u32,
            });
        }
    }
    candidates.sort_by_key(|candidate| (!candidate.is_unique, candidate.cost));
    candidates
}
