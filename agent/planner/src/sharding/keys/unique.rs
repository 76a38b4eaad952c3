//! Unique keys that span shards. A write first stores its rows, and then looks for their values in all other shards.
//! Of two concurrent writes of one value, at least one therefore finds the other's row, and waits for its outcome.

use std::collections::BTreeMap;

use vt_sql::{
    IgnoreCase, LexOptions,
    splice::{qualified, quoted, quoted_name},
    value::Form,
};

use super::new_rows::{NewRow, NewRows, Stored, exact};
use crate::sharding::catalog::Shard;
use crate::sharding::catalog::column::Column;
use crate::sharding::catalog::keys::UniqueKey;
use crate::sharding::catalog::sequence::Sequence;
use crate::sharding::limits::KEYS_PER_STATEMENT;
use crate::sharding::plan::key_steps::{KeyIds, KeyValues, UniqueCheck, UniqueSearch};
use crate::sharding::plan::moves::MovingRows;
use crate::sharding::plan::query::{Item, Query, by_set};
use crate::sharding::plan::{Answer, Part, StepKind, WriteStep};
use crate::sharding::refusal::Refusal;
use crate::sharding::sql::literal::{Key, stored_literal};
use crate::sharding::table::identity::condition;

pub fn list(columns: &[String]) -> Vec<u8> {
    Vec::from_iter(columns.iter().map(|it| quoted(it.as_bytes()))).join(&b", "[..])
}

impl UniqueSearch {
    /// The most rows to search for at once.
    pub const ROWS_MAX: usize = KEYS_PER_STATEMENT;

    pub(crate) fn new(shards: &[Shard], table: &[u8], key: &str, columns: Vec<&Column>) -> Self {
        UniqueSearch {
            shards: shards.to_vec(),
            table: table.to_vec(),
            key: key.to_owned(),
            columns: columns.into_iter().cloned().collect(),
        }
    }

    /// The queries for a row that has the values of one of `rows`, and is in another shard. `lock` ends each SELECT.
    pub fn queries(&self, rows: &[(usize, KeyValues)], lock: &str) -> Vec<Part> {
        let names = Vec::from_iter(self.columns.iter().map(|it| it.name.clone()));
        let shown = self.columns.iter().enumerate().map(|(at, column)| {
            let name = quoted_name(&column.name);
            match column.collation.as_str() {
                "" => format!("CAST({name} AS BINARY) AS c{at}"),
                _ => format!("CAST(CONVERT({name} USING utf8mb4) AS BINARY) AS c{at}"),
            }
        });
        // With the index, MySQL reads and locks only the rows that have these values.
        let head = format!(
            "SELECT /*+ INDEX(t {}) */ {} FROM ",
            quoted_name(&self.key),
            Vec::from_iter(shown).join(", ")
        );
        let each = self.shards.iter().enumerate().filter_map(|(index, shard)| {
            let others = rows.iter().filter(|it| it.0 != index);
            let others = Vec::from_iter(others.map(|it| &it.1[..]));
            let query = [
                head.as_bytes(),
                &qualified(&shard.schema, &self.table),
                b" AS t WHERE ",
                &condition(&names, &[], Some(&others).filter(|it| !it.is_empty())?),
                b" LIMIT 1",
                lock.as_bytes(),
            ];
            Some((shard, query.concat()))
        });
        let each = Vec::from_iter(each);
        let sets = Vec::from_iter(each.iter().map(|it| it.0.set));
        let mut parts = by_set(each.into_iter());
        for part in &mut parts {
            // Without a LIMIT of its own, a UNION would obey the session's `sql_select_limit`.
            if sets.iter().filter(|it| **it == part.set).count() > 1 {
                part.text.push(b" LIMIT 1");
            }
        }
        parts
    }

    fn query(&self, rows: &[(usize, KeyValues)], lock: &str) -> Query {
        let items = self
            .columns
            .iter()
            .map(|it| Item::Stored(it.name.clone(), Form::Bytes));
        Query::of_parts(self.queries(rows, lock), items.collect())
    }

    /// MySQL's error 1062 for a row that the queries for `rows` have returned. It shows the new row's spelling.
    pub fn duplicate(
        &self,
        found: &[Option<Vec<u8>>],
        rows: &[(usize, KeyValues)],
        options: &LexOptions,
    ) -> Refusal {
        let found = Vec::from_iter(found.iter().map(|it| it.clone().unwrap_or_default()));
        let spelled = |values: &KeyValues| {
            let each =
                self.columns
                    .iter()
                    .zip(values)
                    .zip(&found)
                    .map(|((column, value), found)| {
                        match stored_literal(value, options, column.kind) {
                            Key::Text(text) => text.into_owned(),
                            Key::Integer(number) => number.to_string().into_bytes(),
                            _ => found.clone(),
                        }
                    });
            Vec::from_iter(each)
        };
        let is_it = |own: &KeyValues| {
            rows.len() == 1
                || own
                    .iter()
                    .zip(&found)
                    .all(|it| it.0.eq_ignore_ascii_case(it.1))
        };
        let own = rows.iter().map(|it| spelled(&it.1)).find(is_it);
        let shown =
            self.columns
                .iter()
                .zip(own.as_ref().unwrap_or(&found))
                .map(|(column, value)| {
                    if !column.collation.is_empty() {
                        return String::from_utf8_lossy(value).into_owned();
                    }
                    String::from_iter(value.iter().map(|byte| match byte {
                        b' '..=b'~' => char::from(*byte).to_string(),
                        _ => format!("\\x{byte:02X}"),
                    }))
                });
        Refusal::Duplicate {
            value: String::from_iter(Vec::from_iter(shown).join("-").chars().take(64)),
            key: format!("{}.{}", String::from_utf8_lossy(&self.table), self.key),
        }
    }
}

/// Whether the row may have the values of another row in this key. For generated ids see [`KeyIds`].
fn needs_check(new: &NewRows<'_, '_>, row: &NewRow, key: &UniqueKey) -> bool {
    let is_trusted = |it: &String| row.trusts(it) && !new.is_automatic(it);
    let mut columns = key.columns.iter();
    if new.table.statement.is_insert() {
        !columns.any(is_trusted)
    } else {
        !columns.all(is_trusted)
    }
}

/// The step that checks a key after the write. `None` if no row needs it.
pub fn step(new: &NewRows<'_, '_>, key: &UniqueKey) -> Result<Option<WriteStep>, Refusal> {
    let kind = match check(new, key) {
        Ok(check) if check.rows.is_empty() && check.queries.is_empty() => return Ok(None),
        Ok(check) => StepKind::Unique(Box::new(check)),
        // MySQL's own error for the value, if it has one, is more useful.
        Err(refusal @ Refusal::Construct(_)) => StepKind::Fail(refusal),
        Err(other) => return Err(other),
    };
    Ok(Some(WriteStep::new(kind, false)))
}

/// The step that checks the generated ids in a key, should the INSERT store them late.
pub fn late_step(new: &NewRows<'_, '_>, key: &UniqueKey) -> Result<Option<WriteStep>, Refusal> {
    let Some((_, at)) = sequence_in(new, key) else {
        return Ok(None);
    };
    let generated = Vec::from_iter(new.rows.iter().filter(|it| !needs_check(new, it, key)));
    // The columns before the id only let MySQL use the index.
    let mut names = &key.columns[..=at];
    for row in &generated {
        if matches!(new.stored(row, names)?, Stored::Unknown(_)) {
            names = &key.columns[at..=at];
        }
    }
    let mut rows = Vec::new();
    for row in generated {
        if let Stored::Values(values) = new.stored(row, names)? {
            rows.push((row.shard, values));
        }
    }
    if rows.is_empty() {
        return Ok(None);
    }
    let check = UniqueCheck {
        rows,
        ids: Some(KeyIds::Generated),
        ..empty_check(new, key, names)?
    };
    let kind = StepKind::Unique(Box::new(check));
    Ok(Some(WriteStep::new(kind, false)))
}

/// The table's sequence and the index of its column in the key, if the key has that column.
fn sequence_in(new: &NewRows<'_, '_>, key: &UniqueKey) -> Option<(Sequence, usize)> {
    let (sequence, column) = new.used.sequence(new.table.statement)?;
    let mut names = key.columns.iter();
    Some((sequence, names.position(|it| it.eq_ignore_case(&column))?))
}

fn empty_check(
    new: &NewRows<'_, '_>,
    key: &UniqueKey,
    names: &[String],
) -> Result<UniqueCheck, Refusal> {
    let (table, shards) = (&new.table, new.table.keyspace.shards);
    let used = new.rows.iter().map(|it| &shards[it.shard]);
    Ok(UniqueCheck {
        arrivals: MovingRows::new((table.keyspace.name, &table.name), used),
        search: UniqueSearch::new(shards, &table.name, &key.name, table.find(names)?),
        rows: Vec::new(),
        queries: Vec::new(),
        is_upsert: table.statement.is_upsert(),
        ids: sequence_in(new, key).map(|(sequence, at)| KeyIds::Given(sequence, at)),
    })
}

fn check(new: &NewRows<'_, '_>, key: &UniqueKey) -> Result<UniqueCheck, Refusal> {
    let table = &new.table;
    let (shards, empty) = (table.keyspace.shards, empty_check(new, key, &key.columns)?);
    let (mut rows, mut computed) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for row in new.rows.iter().filter(|it| needs_check(new, it, key)) {
        match new.stored(row, &key.columns)? {
            Stored::Null => {}
            Stored::Values(values) => rows.push((row.shard, values)),
            Stored::Unknown(column) => match identity(new, row)? {
                Some((names, values)) => {
                    computed.entry((row.shard, names)).or_default().push(values)
                }
                None => return new.unknown(&key.name, &column),
            },
        }
    }
    let mut queries = Vec::new();
    for ((index, names), all) in computed {
        for values in all.chunks(KEYS_PER_STATEMENT) {
            let shard = &shards[index];
            let sql = [
                b"SELECT ",
                &list(&key.columns)[..],
                b" FROM ",
                &qualified(&shard.schema, &table.name),
                b" WHERE ",
                &condition(
                    names,
                    &[],
                    &Vec::from_iter(values.iter().map(Vec::as_slice)),
                ),
                b" FOR SHARE",
            ];
            let part = Part::new(shard.set, shard.schema.clone(), sql.concat());
            let items = Item::all(table.columns()?, &key.columns);
            queries.push((index, Query::of_parts(vec![part], items)));
        }
    }
    Ok(UniqueCheck {
        rows,
        queries,
        ..empty
    })
}

/// The columns and values of a unique key by which the row can be read after the write.
fn identity<'a>(
    new: &NewRows<'_, 'a>,
    row: &NewRow,
) -> Result<Option<(&'a [String], KeyValues)>, Refusal> {
    for key in new.table.keys()?.unique.iter().filter(|it| it.is_plain) {
        if let Stored::Values(values) = new.stored(row, &key.columns)? {
            return Ok(Some((&key.columns, values)));
        }
    }
    Ok(None)
}

/// Whether a new row may meet a row of another shard in this key, be it a stored row or another new one.
/// Values that the server computes are checked only after the write.
pub fn may_be_elsewhere(new: &NewRows<'_, '_>, key: &UniqueKey) -> Result<bool, Refusal> {
    let check = match check(new, key) {
        Ok(check) => check,
        Err(Refusal::Construct(_)) => return Ok(true),
        Err(other) => return Err(other),
    };
    let (statement, columns) = (new.table.statement, &check.search.columns);
    let mut shards = BTreeMap::new();
    for (shard, values) in &check.rows {
        let values = values.iter().zip(columns);
        let values = values.map(|(value, column)| exact(value, column, statement.options));
        if *shards.entry(Vec::from_iter(values)).or_insert(shard) != shard {
            return Ok(true);
        }
    }
    // Only the server knows which new texts are equal. The check after the write finds them, and the statement is then
    // repeated. Its last attempt takes the rows one by one.
    let has_text = columns
        .iter()
        .any(|it| it.form != Form::Number && it.form != Form::Unsigned);
    if has_text && check.rows.len() > 1 && !statement.catalog.repeats_upserts() {
        return Ok(true);
    }
    for rows in check.rows.chunks(UniqueSearch::ROWS_MAX) {
        // A locking read would lock a gap in every shard, so that upserts of new values would deadlock.
        let query = check.search.query(rows, "");
        if *statement.questions.uncommitted(query)? != Answer::Rows(Vec::new()) {
            return Ok(true);
        }
    }
    Ok(false)
}
