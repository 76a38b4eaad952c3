//! Runs the steps of a write in order, and adds up their results. [`run_step`] has one match arm for each kind of step.

use vt_planner::sharding::{
    Cascade, ChildPages, NewIds, Part, Refusal, Route, SkippableRow, StepKind, WriteStep,
};
use vt_sql::splice::{qualified, quoted};

use crate::keys::check_unique;
use crate::literals::rows_of;
use crate::servers::{Changes, ERRORS_OF_WAITING, Lookups, Row, Servers};
use crate::skipping::{change_row, warning};

/// The most warnings that are kept, like MySQL's `max_error_count`. Further ones are only counted.
const CONDITIONS_MAX: usize = 1_024;
/// The most writes in one packet. The router holds all their warnings at once.
const WRITES_TOGETHER_MAX: usize = 16;
/// How deeply generated statements may nest. A REPLACE runs itself again after deleting its duplicates, so without a
/// limit it would never end if that DELETE missed them.
const DEPTH_MAX: u8 = 64;
/// As in InnoDB, a cascade fails if it finds a row at this depth.
const CASCADES_MAX: u8 = 15;
/// MySQL's ER_DUP_ENTRY.
const DUPLICATE_ENTRY: u16 = 1062;

impl Changes {
    /// A result with only warnings. `conditions` are rows of SHOW WARNINGS.
    pub fn of_warnings(conditions: Vec<Row>) -> Self {
        Changes {
            warnings: u16::try_from(conditions.len()).unwrap_or(u16::MAX),
            conditions,
            ..Changes::default()
        }
    }

    /// Adds the result of a later part of the same statement.
    pub fn add(&mut self, later: Changes) {
        self.first_number = self.first_number.or(later.first_number);
        add(self, later, 1);
    }
}

/// Runs the steps until the first error. The caller has begun a transaction, and must then undo the earlier steps.
pub async fn run_steps<S: Servers>(
    servers: &mut S,
    steps: &[WriteStep],
    new_ids: Option<&NewIds>,
) -> Result<Changes, S::Error> {
    let mut total = Changes::default();
    let counting = Counting {
        weight: 1,
        new_ids,
        depth: 0,
        cascades: 0,
    };
    run_in_turn(servers, steps, counting, &mut total).await?;
    Ok(total)
}

/// How a step's result counts towards the result that the client gets.
#[derive(Clone, Copy)]
struct Counting<'a> {
    /// How much each row that the step changes adds to the client's affected row count.
    weight: u64,
    new_ids: Option<&'a NewIds>,
    /// How many generated statements enclose the step.
    depth: u8,
    /// How many of those are cascades of foreign keys.
    cascades: u8,
}

impl Counting<'_> {
    fn of(self, step: &WriteStep) -> Self {
        let weight = self.weight * u64::from(step.counts) * (1 + u64::from(step.twice));
        Counting { weight, ..self }
    }
}

/// Runs the steps in order. Writes that follow each other are offered to the servers together.
async fn run_in_turn<S: Servers>(
    servers: &mut S,
    mut steps: &[WriteStep],
    counting: Counting<'_>,
    total: &mut Changes,
) -> Result<(), S::Error> {
    while let Some(step) = steps.first() {
        servers.check_interrupt()?;
        let parts = steps.iter().take(WRITES_TOGETHER_MAX);
        let parts = Vec::from_iter(parts.map_while(|it| match &it.what {
            StepKind::Part(part) if !it.inserts_one && !it.must_insert && !it.meets_duplicate => {
                Some(part)
            }
            _ => None,
        }));
        if parts.len() < 2 {
            let before = total.affected_rows;
            run_step(servers, step, counting.of(step), total).await?;
            if step.may_be_skipped && total.affected_rows == before {
                break;
            }
            steps = &steps[1..];
            continue;
        }
        for (part, changes) in parts
            .iter()
            .zip(Box::pin(servers.write_some(&parts)).await?)
        {
            count_write(servers, (part, changes), counting.of(&steps[0]), total).await?;
            steps = &steps[1..];
        }
    }
    Ok(())
}

async fn count_write<S: Servers>(
    servers: &mut S,
    (part, changes): (&Part, Changes),
    counting: Counting<'_>,
    total: &mut Changes,
) -> Result<(), S::Error> {
    if let Some(new) = counting
        .new_ids
        .filter(|_| counting.weight == 1 && changes.affected_rows > 0)
        && total.first_number.is_none_or(|it| it > *new.ids.start())
    {
        let first = first_inserted(servers, part, new, &changes).await?;
        total.first_number = total.first_number.into_iter().chain(first).min();
    }
    add(total, changes, counting.weight);
    Ok(())
}

async fn run_step<S: Servers>(
    servers: &mut S,
    step: &WriteStep,
    counting: Counting<'_>,
    total: &mut Changes,
) -> Result<(), S::Error> {
    match &step.what {
        StepKind::Part(part) if step.meets_duplicate => {
            match servers.write(Some(part), part.text.bytes.clone()).await {
                Err(error) if S::error_code(&error) != Some(DUPLICATE_ENTRY) => return Err(error),
                Ok(changes) if changes.affected_rows > 0 => return Err(Refusal::Confused.into()),
                _ => {}
            }
        }
        StepKind::Part(part) => {
            let changes = servers.write(Some(part), part.text.bytes.clone()).await?;
            if step.must_insert && changes.affected_rows != 1 {
                return Err(Refusal::ComputedConflict.into());
            }
            let is_skipped = step.may_be_skipped && changes.affected_rows == 0;
            if step.inserts_one && changes.affected_rows != 1 && !is_skipped {
                return Err(Refusal::Overtaken.into());
            }
            count_write(servers, (part, changes), counting, total).await?;
        }
        StepKind::Statement(sql) => {
            let before = total.affected_rows;
            let done = Box::pin(run_inner(servers, sql, counting, total)).await;
            done.map_err(|it| with_key_name::<S>(it, step))?;
            if total.affected_rows > before && total.last_insert_id == 0 {
                total.last_insert_id = step.insert_id.unwrap_or(0);
            }
        }
        StepKind::Skippable(row) => {
            let changes = Box::pin(run_skippable(servers, (step, row), counting)).await?;
            add(total, changes, counting.weight);
        }
        StepKind::Lookup(sql) => {
            let done = Box::pin(run_in_lookups(servers, sql, counting, total)).await;
            done.map_err(|it| with_key_name::<S>(it, step))?
        }
        StepKind::Moved(rows) => servers.note_moves(rows),
        StepKind::Copies(parts) => {
            let first = Box::pin(write_copies(servers, parts)).await?;
            add(total, first, counting.weight);
        }
        StepKind::Unique(check) => Box::pin(check_unique(servers, check)).await?,
        StepKind::Cascade(cascade) => Box::pin(run_cascade(servers, cascade, counting)).await?,
        StepKind::Forbid(forbidden) => {
            if !Box::pin(rows_of(servers, &forbidden.0)).await?.is_empty() {
                return Err(forbidden.1.clone().into());
            }
        }
        StepKind::Lock(query) => drop(Box::pin(rows_of(servers, query)).await?),
        StepKind::Fail(error) => return Err(error.clone().into()),
        StepKind::Warn(error) => add(total, warning(error.code(), error.to_string()), 0),
        StepKind::Leave(entries) => servers.leftovers().add(entries)?,
        StepKind::TakeOver { old, marking } => {
            if let Some(sql) = servers.leftovers().take_over(old, marking.as_deref())? {
                Box::pin(run_in_lookups(servers, sql, counting, total)).await?;
            }
        }
        StepKind::RaiseSequence {
            sequence,
            keyspace,
            table,
        } => {
            Box::pin(servers.raise_to_rows(sequence, (keyspace, table))).await?;
        }
    }
    Ok(())
}

/// Changes one row of a statement with IGNORE, or undoes what was done for it.
async fn run_skippable<S: Servers>(
    servers: &mut S,
    (step, row): (&WriteStep, &SkippableRow),
    counting: Counting<'_>,
) -> Result<Changes, S::Error> {
    let once = Counting {
        weight: 1,
        ..counting
    };
    let run = async |servers: &mut S, sql: &[u8]| {
        let mut done = Changes::default();
        run_inner(servers, sql, once, &mut done).await?;
        Ok(done)
    };
    let mut changes = change_row(servers, (row, counting.depth), run).await?;
    if changes.affected_rows > 0 && changes.last_insert_id == 0 {
        changes.last_insert_id = step.insert_id.unwrap_or(0);
    }
    Ok(changes)
}

/// Returns what the write has done in the first copy.
async fn write_copies<S: Servers>(servers: &mut S, parts: &[Part]) -> Result<Changes, S::Error> {
    let mut all = Vec::new();
    while all.len() < parts.len() {
        let rest = Vec::from_iter(parts[all.len()..].iter().take(WRITES_TOGETHER_MAX));
        all.extend(servers.write_some(&rest).await?);
    }
    let counts = |it: &Changes| (it.affected_rows, it.updated);
    if all.iter().any(|it| counts(it) != counts(&all[0])) {
        return Err(Refusal::CopiesDiffer.into());
    }
    Ok(all.into_iter().next().unwrap_or_default())
}

/// Replaces the lookup table's key in error 1062 by the key of the client's table.
fn with_key_name<S: Servers>(error: S::Error, step: &WriteStep) -> S::Error {
    let renamed = || {
        let key = step
            .key_name
            .clone()
            .filter(|_| S::error_code(&error) == Some(DUPLICATE_ENTRY))?;
        let text = S::error_text(&error)?;
        let (value, _) = text
            .split_once("Duplicate entry '")?
            .1
            .rsplit_once("' for key '")?;
        let value = value.to_owned();
        Some(Refusal::Duplicate { value, key })
    };
    renamed().map_or(error, Into::into)
}

/// Changes the children of a foreign key. They count neither as affected rows nor for warnings.
async fn run_cascade<S: Servers>(
    servers: &mut S,
    cascade: &Cascade,
    outer: Counting<'_>,
) -> Result<(), S::Error> {
    let counting = Counting {
        weight: 1,
        new_ids: None,
        cascades: outer.cascades + 1,
        ..outer
    };
    // A level is planned only if the one before it has found rows.
    if counting.cascades > CASCADES_MAX {
        return Err(Refusal::CascadeTooDeep.into());
    }
    for round in 0.. {
        let mut done = Changes::default();
        let result = run_inner(servers, &cascade.sql, counting, &mut done).await;
        result.map_err(|it| as_error_of_cascade::<S>(it, cascade))?;
        if counting.cascades == CASCADES_MAX && done.affected_rows > 0 {
            return Err(Refusal::CascadeTooDeep.into());
        }
        // A batch's own cascades may have removed some of its rows before their turn, so only an empty one is the last.
        match cascade.pages.as_deref().filter(|_| done.affected_rows > 0) {
            None => break,
            Some(pages) if round == 1 => Box::pin(run_pages(servers, pages, counting)).await?,
            Some(_) => {}
        }
    }
    Ok(())
}

async fn run_pages<S: Servers>(
    servers: &mut S,
    pages: &ChildPages,
    counting: Counting<'_>,
) -> Result<(), S::Error> {
    for query in pages.queries() {
        loop {
            let (rows, mut done) = (rows_of(servers, &query).await?, Changes::default());
            for sql in pages.statements(&rows) {
                run_inner(servers, &sql, counting, &mut done).await?;
            }
            if rows.len() < query.rows_max || done.affected_rows == 0 {
                break;
            }
        }
    }
    Ok(())
}

/// MySQL reports a duplicate that a cascade causes as error 1761, which names the parent.
fn as_error_of_cascade<S: Servers>(error: S::Error, cascade: &Cascade) -> S::Error {
    let converted = || {
        let (parent, record) = cascade.copied_from.as_ref()?;
        let text =
            S::error_text(&error).filter(|_| S::error_code(&error) == Some(DUPLICATE_ENTRY))?;
        let (child, key) = text.rsplit_once("' for key '")?.1.split_once('.')?;
        Some(Refusal::CascadeDuplicate {
            parent: parent.as_str().into(),
            record: record.as_str().into(),
            child: child.into(),
            key: key.split('\'').next()?.into(),
        })
    };
    converted().map_or(error, Into::into)
}

async fn run_in_lookups<S: Servers>(
    servers: &mut S,
    sql: &[u8],
    counting: Counting<'_>,
    total: &mut Changes,
) -> Result<(), S::Error> {
    let before = servers.set_lookups(Lookups::Inside);
    let done = run_inner(servers, sql, counting, total).await;
    servers.set_lookups(before);
    done
}

/// Plans and runs a generated statement. It is planned this late because it may depend on the earlier steps.
async fn run_inner<S: Servers>(
    servers: &mut S,
    sql: &[u8],
    counting: Counting<'_>,
    total: &mut Changes,
) -> Result<(), S::Error> {
    if counting.depth == DEPTH_MAX {
        let what = "a write whose rows the router cannot find again by their key; nothing was changed, please report this statement";
        return Err(Refusal::Construct(what.to_owned()).into());
    }
    let plan = servers.prepare_inner(sql).await?;
    let counting = Counting {
        new_ids: plan.new_ids.as_ref().or(counting.new_ids),
        depth: counting.depth + 1,
        ..counting
    };
    match plan.route {
        Route::Anywhere => add(
            total,
            servers.write(None, sql.to_vec()).await?,
            counting.weight,
        ),
        route => {
            run_in_turn(servers, &route.into_steps()?, counting, total).await?;
        }
    }
    Ok(())
}

/// The smallest generated id whose row was really inserted, after one part of the INSERT has changed rows.
async fn first_inserted<S: Servers>(
    servers: &mut S,
    part: &Part,
    new: &NewIds,
    changes: &Changes,
) -> Result<Option<u64>, S::Error> {
    let (first, last) = (*new.ids.start(), *new.ids.end());
    // A server reports the id of the last row that it has inserted or updated.
    if !new.may_skip_rows || changes.last_insert_id == first {
        return Ok(Some(first));
    }
    if first == last && changes.affected_rows == 1 {
        return Ok(None);
    }
    let (column, table) = (
        quoted(new.column.as_bytes()),
        qualified(&part.schema, &new.table),
    );
    let range = format!(" BETWEEN {first} AND {last} LIMIT 1");
    let sql = [
        b"SELECT CAST(MIN(",
        &column[..],
        b") AS BINARY) FROM ",
        &table,
        b" WHERE ",
        &column,
        range.as_bytes(),
    ]
    .concat();
    // Use a separate connection: on the client's own, this query would start its snapshot too early.
    let before = servers.set_lookups(Lookups::Uncommitted);
    let mut found = servers.query(Some(part), sql.clone()).await;
    servers.set_lookups(before);
    if found
        .as_ref()
        .is_err_and(|it| S::error_code(it).is_some_and(|it| ERRORS_OF_WAITING.contains(&it)))
    {
        found = servers.query(Some(part), sql).await;
    }
    let value = found?.rows.into_iter().flatten().flatten().next();
    Ok(value.and_then(|it| String::from_utf8(it).ok()?.parse().ok()))
}

fn add(total: &mut Changes, changes: Changes, weight: u64) {
    total.warnings = total.warnings.saturating_add(changes.warnings);
    total.conditions.extend(changes.conditions);
    total.conditions.truncate(CONDITIONS_MAX);
    total.affected_rows += changes.affected_rows * weight;
    if weight > 0 && total.last_insert_id == 0 {
        total.last_insert_id = changes.last_insert_id;
    }
    if let (1, Some((matched, changed))) = (weight, changes.updated) {
        let before = total.updated.unwrap_or_default();
        total.updated = Some((before.0 + matched, before.1 + changed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn affected_rows_count_the_clients_rows_but_not_lookup_rows() {
        let changes = |last_insert_id| Changes {
            affected_rows: 3,
            last_insert_id,
            first_number: None,
            updated: Some((4, 3)),
            warnings: 1,
            conditions: vec![Vec::new(); 400],
        };
        let mut total = Changes::default();
        // The steps: a lookup row, the client's rows, and an UPDATE that replaces ON DUPLICATE KEY UPDATE.
        for (id, weight) in [(7, 0), (8, 1), (9, 2)] {
            add(&mut total, changes(id), weight);
        }
        let expected = Changes {
            affected_rows: 9,
            last_insert_id: 8,
            first_number: None,
            updated: Some((4, 3)),
            warnings: 3,
            conditions: vec![Vec::new(); CONDITIONS_MAX],
        };
        assert_eq!(total, expected);
    }
}
