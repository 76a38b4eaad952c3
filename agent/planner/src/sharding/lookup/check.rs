//! Compares a lookup table with its owner table, and generates repairs. The caller runs the SQL through a router.
//!
//! Each table is read in pages, and a page's values are searched in the other table. This takes no locks, so a row that
//! is being written can look wrong. Such rows are read again from both tables with locks, and only then count as
//! faults. Writers lock the row or the entry until they commit, so a repair under both locks cannot undo a write.

use vt_sql::{
    LexOptions,
    value::{Form, is_null},
};
use vt_vschema::{
    TableVindex,
    vindex::{KeyspaceId, Lookup},
};

use super::checked_table::{CheckedRow, CheckedTable, list, name, text};
use super::{columns, first_value, id_of_literal, is_any_shard, trimmed, written};
use crate::sharding::catalog::column::{Column, ColumnKind};
use crate::sharding::plan::entries::Entry;
use crate::sharding::refusal::Refusal;
use crate::sharding::sql::literal::stored_literal;
use crate::sharding::table::identity::{condition, id_of};

/// Pages are small, because MySQL compares each result row with every row of the page.
const PAGE_ROWS: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Owner,
    Lookup,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Problem {
    /// A row of the owner table has no lookup entry.
    Missing,
    /// The entry for a row's unique value points to another keyspace id.
    Wrong,
    /// A unique lookup has an entry for a value that no row of the owner table has.
    Orphan,
    /// Another row has, or may have, the same unique value. An operator must choose between them.
    Duplicate,
}

#[derive(Debug, Clone)]
pub struct Fault {
    pub problem: Problem,
    pub row: CheckedRow,
}

pub struct LookupCheck {
    lookup: Lookup,
    primary: TableVindex,
    /// The owner and the lookup table. This field and the next are indexed by [`Side`].
    tables: [CheckedTable; 2],
    selected: [Selected; 2],
}

struct Selected {
    key: Vec<Column>,
    values: Vec<Column>,
    /// The columns that determine the keyspace id.
    place: Vec<Column>,
}

impl Selected {
    fn of(table: &CheckedTable, values: &[String], place: &[String]) -> Result<Self, Refusal> {
        Ok(Selected {
            key: table.key_columns()?,
            values: table.find(values)?,
            place: table.find(place)?,
        })
    }

    fn all(&self) -> impl Iterator<Item = &Column> {
        self.key.iter().chain(&self.values).chain(&self.place)
    }

    fn list(&self) -> String {
        Vec::from_iter(self.all().map(|it| it.form.select(&name(&it.name)))).join(", ")
    }
}

fn any_of(names: &[String], rows: &[Entry]) -> String {
    let rows = Vec::from_iter(rows.iter().map(|it| &it[..names.len()]));
    text(&condition(names, &names[..1], &rows))
}

fn equal_to(index: usize, rows: &[CheckedRow]) -> impl Iterator<Item = &CheckedRow> {
    rows.iter()
        .filter(move |it| it.equals.get(index) == Some(&b'1'))
}

fn leads_to(entry: &CheckedRow, row: &CheckedRow) -> bool {
    let both = entry.id.as_ref().zip(row.id.as_ref());
    both.is_some_and(|(to, id)| is_any_shard(to) || trimmed(to) == trimmed(id))
}

impl LookupCheck {
    /// A result with this many rows may be incomplete.
    pub const ROWS_MAX: usize = 50 * PAGE_ROWS;

    /// Prepares a check. `tables` are the owner table, sharded by `primary`, and the lookup table of `vindex`.
    pub fn new(
        primary: &TableVindex,
        vindex: &TableVindex,
        tables: [CheckedTable; 2],
    ) -> Result<Self, Refusal> {
        let lookup = vindex.vindex.lookup().ok_or(Refusal::Confused)?.clone();
        let of_owner = Selected::of(&tables[0], &vindex.columns, &primary.columns)?;
        let mut of_lookup =
            Selected::of(&tables[1], &lookup.from, std::slice::from_ref(&lookup.to))?;
        of_lookup.place[0].form = Form::Bytes;
        Ok(LookupCheck {
            lookup,
            primary: primary.clone(),
            tables,
            selected: [of_owner, of_lookup],
        })
    }

    pub fn table(&self, side: Side) -> &CheckedTable {
        &self.tables[side as usize]
    }

    /// The tables to scan. A non-unique lookup table is skipped: its orphans are harmless, and routers leave some.
    pub fn sides(&self) -> &'static [Side] {
        if self.lookup.is_unique && self.compares_alike() {
            &[Side::Owner, Side::Lookup]
        } else {
            &[Side::Owner]
        }
    }

    /// Whether both tables use the same collations. If not, searching by an entry's value may miss its owner row.
    fn compares_alike(&self) -> bool {
        let mut pairs = self.selected[0].values.iter().zip(&self.selected[1].values);
        !self.lookup.is_of_loose_text && pairs.all(|(one, other)| one.collation == other.collation)
    }

    /// The query for the page after `last`. `shard` is one of [`CheckedTable::shards`].
    pub fn page(&self, side: Side, shard: &str, last: Option<&CheckedRow>) -> String {
        let (table, selected) = (self.table(side), self.selected[side as usize].list());
        let after = last
            .map(|it| format!("WHERE {}", table.after(&it.key)))
            .unwrap_or_default();
        format!(
            "SELECT {selected} FROM {shard} {after} ORDER BY {} LIMIT {PAGE_ROWS}",
            list(&table.key)
        )
    }

    /// Parses a result row from the owner table or the lookup table, as `side` says.
    pub fn read(&self, side: Side, fields: &[Option<Vec<u8>>]) -> Result<CheckedRow, Refusal> {
        let (selected, options) = (&self.selected[side as usize], LexOptions::default());
        let mut all = Vec::new();
        for (at, column) in selected.all().enumerate() {
            let value = column
                .form
                .read(fields.get(at).ok_or(Refusal::Confused)?.as_deref());
            all.push(value.map_err(|it| Refusal::Inexact(column.name.clone(), it))?);
        }
        let (key, rest) = all.split_at(selected.key.len());
        let (values, place) = rest.split_at(selected.values.len());
        let id = match side {
            Side::Lookup => id_of_literal(&options, &self.lookup, place[0].literal().as_bytes()),
            Side::Owner => {
                let keys = place.iter().zip(&selected.place);
                let keys = keys.map(|(it, column)| {
                    stored_literal(it.literal().as_bytes(), &options, column.kind)
                });
                Some(id_of(&self.primary, &Vec::from_iter(keys))?)
            }
        };
        Ok(CheckedRow {
            key: key.iter().map(|it| it.key_literal().into_bytes()).collect(),
            values: values.iter().map(|it| it.literal().into_bytes()).collect(),
            shown: Vec::from_iter(values.iter().map(CheckedTable::shown)).join(", "),
            id,
            equals: fields.get(all.len()).cloned().flatten().unwrap_or_default(),
        })
    }

    /// Whether none of the row's vindex values is NULL. A row with a NULL has no lookup entry.
    pub fn has_values(row: &CheckedRow) -> bool {
        !row.values.iter().any(|it| is_null(it))
    }

    /// The lookup entry that an owner row should have.
    fn entry(&self, row: &CheckedRow) -> Result<Entry, Refusal> {
        let unfit = || {
            Refusal::Definition(format!(
                "{} cannot hold an entry for {}",
                self.lookup.table, row.shown
            ))
        };
        let mut entry = row.values.clone();
        if self.lookup.is_of_loose_text {
            let key = stored_literal(&entry[0], &LexOptions::default(), ColumnKind::Text);
            entry[0] = first_value(&self.lookup, &key).ok_or_else(unfit)?;
        }
        entry.push(match &row.id {
            Some(id) => self.stored_id(id).ok_or_else(unfit)?,
            None => b"NULL".to_vec(),
        });
        Ok(entry)
    }

    fn stored_id(&self, id: &KeyspaceId) -> Option<Vec<u8>> {
        let mut id = id.to_vec();
        if let ColumnKind::FixedBinary(length) = self.selected[1].place[0].kind {
            id.resize(length.max(id.len()), 0);
        }
        written(self.lookup.to_value(&id)?)
    }

    /// A query for the rows of `from` that meet `filter`, with a flag for each of `values`, set if the row equals it.
    fn query(&self, side: Side, from: &str, filter: &str, values: &[Entry]) -> String {
        let (names, selected) = (self.names(side), self.selected[side as usize].list());
        let equals = values
            .chunks(1)
            .map(|it| format!("({}) IS TRUE", any_of(&names, it)));
        let equals = Vec::from_iter(equals).join(", ");
        format!(
            "SELECT {selected}, CONCAT({equals}) AS vt_equals FROM {from} WHERE {filter} LIMIT {}",
            Self::ROWS_MAX
        )
    }

    fn names(&self, side: Side) -> Vec<String> {
        self.selected[side as usize]
            .values
            .iter()
            .map(|it| it.name.clone())
            .collect()
    }

    /// The query for the lookup entries of `rows`, which must not be empty.
    pub fn entries_of(&self, rows: &[CheckedRow]) -> Result<String, Refusal> {
        let entries: Vec<Entry> = rows
            .iter()
            .map(|it| self.entry(it))
            .collect::<Result<_, _>>()?;
        let mut names = self.names(Side::Lookup);
        names.extend((!self.lookup.is_unique).then(|| self.lookup.to.clone()));
        Ok(self.query(
            Side::Lookup,
            &self.tables[1].path(),
            &any_of(&names, &entries),
            &entries,
        ))
    }

    /// The query for owner rows: all with the values of `rows` if the lookup is unique, or else just `rows` again.
    pub fn owners_of(&self, from: &str, rows: &[CheckedRow]) -> String {
        let values = Vec::from_iter(rows.iter().map(|it| it.values.clone()));
        let filter = if self.lookup.is_unique {
            any_of(&self.names(Side::Owner), &values)
        } else {
            // Use OR: in `(a, b) IN (...)`, MySQL does not match a number with an ENUM member.
            let keys = rows
                .iter()
                .map(|it| any_of(&self.tables[0].key, std::slice::from_ref(&it.key)));
            Vec::from_iter(keys).join(" OR ")
        };
        self.query(Side::Owner, from, &filter, &values)
    }

    /// The owner's shards that must be read with locks to recheck suspect rows from `shard`.
    pub fn shards_to_lock(&self, shard: &str) -> Vec<String> {
        if self.lookup.is_unique {
            self.tables[0].shards()
        } else {
            vec![shard.to_owned()]
        }
    }

    /// The rows of a page that have no counterpart in `others`, the result from the other table.
    pub fn suspects(side: Side, page: Vec<CheckedRow>, others: &[CheckedRow]) -> Vec<CheckedRow> {
        let is_alone = |(index, row): &(usize, CheckedRow)| {
            !equal_to(*index, others).any(|it| side == Side::Lookup || leads_to(it, row))
        };
        page.into_iter()
            .enumerate()
            .filter(is_alone)
            .map(|it| it.1)
            .collect()
    }

    /// Determines the real faults among `suspects`, from locking reads of [`Self::owners_of`] and [`Self::entries_of`].
    pub fn faults(
        &self,
        side: Side,
        suspects: &[CheckedRow],
        owners: &[CheckedRow],
        entries: &[CheckedRow],
    ) -> Vec<Fault> {
        let fault = |(index, suspect): (usize, &CheckedRow)| {
            let (owners, entries) = (
                Vec::from_iter(equal_to(index, owners)),
                Vec::from_iter(equal_to(index, entries)),
            );
            if side == Side::Lookup {
                let row = (*entries.first().filter(|_| owners.is_empty())?).clone();
                return Some(Fault {
                    problem: Problem::Orphan,
                    row,
                });
            }
            let row = *owners.iter().find(|it| it.id == suspect.id)?;
            let problem = match () {
                () if entries.iter().any(|it| leads_to(it, row)) => return None,
                () if !self.lookup.is_unique => Problem::Missing,
                () if owners.iter().any(|it| it.id != row.id) => Problem::Duplicate,
                () if entries.is_empty() => Problem::Missing,
                () if self.compares_alike() => Problem::Wrong,
                () => Problem::Duplicate,
            };
            Some(Fault {
                problem,
                row: row.clone(),
            })
        };
        suspects.iter().enumerate().filter_map(fault).collect()
    }

    /// The statements that repair all faults but duplicates. They must run in the transaction that holds the locks.
    pub fn repairs(&self, faults: &[Fault]) -> Result<Vec<String>, Refusal> {
        let (table, from, to) = (
            self.tables[1].path(),
            &self.lookup.from,
            name(&self.lookup.to),
        );
        let (mut all, mut missing) = (Vec::new(), Vec::new());
        for fault in faults {
            let entry = self.entry(&fault.row)?;
            let (filter, id) = (
                any_of(from, std::slice::from_ref(&entry)),
                text(&entry[from.len()]),
            );
            match fault.problem {
                Problem::Missing => missing.push(format!("({})", text(&entry.join(&b", "[..])))),
                Problem::Wrong => {
                    all.push(format!("UPDATE {table} SET {to} = {id} WHERE {filter}"))
                }
                Problem::Orphan => all.push(format!("DELETE FROM {table} WHERE {filter}")),
                Problem::Duplicate => {}
            }
        }
        if !missing.is_empty() {
            let names = list(&Vec::from_iter(columns(&self.lookup).map(str::to_owned)));
            let shared = if self.lookup.is_unique {
                String::new()
            } else {
                format!(" ON DUPLICATE KEY UPDATE {to} = {to}")
            };
            all.push(format!(
                "INSERT INTO {table} ({names}) VALUES {}{shared}",
                missing.join(", ")
            ));
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sharding::plan::entries::ANY_SHARD;

    fn check(kind: &str, collation: &str) -> LookupCheck {
        let vschema = r#"{"sharded": true, "vindexes": {"hash": {"type": "hash"},
            "by_name": {"type": "KIND", "owner": "t", "params": {"table": "other.t", "from": "name", "to": "id"}}},
            "tables": {"t": {"column_vindexes": [{"column": "id", "name": "hash"}, {"column": "name", "name": "by_name"}]}}}"#;
        let vschema = vt_vschema::Keyspace::parse(&vschema.replace("KIND", kind))
            .unwrap()
            .document
            .compile()
            .unwrap();
        let vindexes = &vschema.table(b"t").unwrap().vindexes;
        let table = |collation| CheckedTable {
            keyspace: "shop".to_owned(),
            name: "t".to_owned(),
            columns: vec![
                Column::of_type("id", "int", "int"),
                Column::described("name", "text", "text", collation, ""),
            ],
            key: vec!["id".to_owned()],
            ranges: Vec::new(),
        };
        LookupCheck::new(
            &vindexes[0],
            &vindexes[1],
            ["utf8mb4_bin", collation].map(table),
        )
        .unwrap()
    }

    /// Builds rows with the suspect's value. Each letter of `ids` is one row's keyspace id.
    fn rows(ids: &str) -> Vec<CheckedRow> {
        let row = |id| CheckedRow {
            id: Some(if id == b'*' {
                ANY_SHARD.into()
            } else {
                [id].into()
            }),
            equals: b"1".to_vec(),
            ..CheckedRow::default()
        };
        ids.bytes().map(row).collect()
    }

    #[test]
    fn a_lookup_table_mismatch_is_reported_only_if_locking_reads_confirm_it() {
        use Problem::*;
        let (unique, shared) = (
            check("lookup_unique", "utf8mb4_bin"),
            check("lookup", "utf8mb4_bin"),
        );
        let looser = check("lookup_unique", "utf8mb4_general_ci");
        assert_eq!(
            [&unique, &shared, &looser].map(|it| it.sides().len()),
            [2, 1, 1]
        );
        for (check, side, owners, entries, expected) in [
            (&unique, Side::Owner, "a", "", Some(Missing)),
            (&unique, Side::Owner, "a", "b", Some(Wrong)),
            (&unique, Side::Owner, "ab", "b", Some(Duplicate)),
            (&unique, Side::Owner, "ab", "", Some(Duplicate)),
            (&looser, Side::Owner, "a", "b", Some(Duplicate)),
            (&shared, Side::Owner, "ab", "b", Some(Missing)),
            (&unique, Side::Lookup, "", "a", Some(Orphan)),
            // False alarms: a write was in progress when the page was read.
            (&unique, Side::Owner, "a", "a", None),
            (&unique, Side::Owner, "a", "*", None),
            (&unique, Side::Owner, "b", "b", None),
            (&unique, Side::Owner, "", "", None),
            (&unique, Side::Lookup, "b", "*", None),
            (&unique, Side::Lookup, "", "", None),
        ] {
            let found = check.faults(side, &rows("a"), &rows(owners), &rows(entries));
            assert_eq!(
                found.first().map(|it| it.problem),
                expected,
                "{side:?}: {owners}, {entries}"
            );
        }
    }
}
