//! Planning as a loop: the planner asks for columns, keys, sequence numbers or rows, and plans again with each answer.

use vt_planner::sharding::{
    Answer, Catalog, Column, Entries, Keys, Plan, Query, Question, Refusal, Route, route, shape,
};

use crate::servers::{Lookups, Row, Servers};

/// Most questions of a statement are for the columns of its tables.
const QUESTIONS_MAX: usize = 1_024;

/// Plans a SELECT, INSERT, REPLACE, UPDATE or DELETE. The plan's parts still lack the rows of its fetches.
pub async fn plan<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    sql: &[u8],
    writes: bool,
) -> Result<Plan, S::Error> {
    let (options, modes) = servers.dialect();
    let planner =
        |catalog: &dyn Catalog, answers: &[Answer]| route(sql, &options, modes, catalog, answers);
    answer_all(servers, scope, writes, planner).await
}

/// Plans a statement for one shard, where it is only prepared, to learn its parameters and columns. It reads no rows.
pub async fn describe<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    sql: &[u8],
) -> Result<Route, S::Error> {
    let (options, modes) = servers.dialect();
    let planner = |catalog: &dyn Catalog, _: &[Answer]| {
        let mut plan = shape(sql, &options, modes, catalog)?;
        match &mut plan.route {
            // A table of another replica set stands there without rows.
            Route::One(part) => part.text = part.sql(&[]).into(),
            Route::Ask(Question::Columns { .. }) => {}
            other => *other = Route::Anywhere,
        }
        Ok(plan)
    };
    Ok(answer_all(servers, scope, false, planner).await?.route)
}

/// Plans the deletion of those lookup rows that lead to no row any more. It needs a transaction of its own, after the client's.
pub async fn plan_orphan_deletion<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    entries: &Entries,
) -> Result<Route, S::Error> {
    let (options, modes) = servers.dialect();
    let planner =
        |catalog: &dyn Catalog, answers: &[Answer]| entries.tidy(&options, modes, catalog, answers);
    Ok(answer_all(servers, scope, true, planner).await?.route)
}

async fn answer_all<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    writes: bool,
    planner: impl Fn(&dyn Catalog, &[Answer]) -> Result<Plan, Refusal>,
) -> Result<Plan, S::Error> {
    let mut answers = Vec::new();
    for _ in 0..QUESTIONS_MAX {
        let plan = planner(servers.catalog(scope), &answers)?;
        let Route::Ask(question) = &plan.route else {
            return Ok(plan);
        };
        // Boxed, because an answer may need a plan of its own.
        answers.extend(Box::pin(answer(servers, scope, writes, question)).await?);
    }
    let what =
        format!("a statement whose planning needs more than {QUESTIONS_MAX} queries; split it");
    Err(Refusal::Construct(what).into())
}

/// `None`: the answer is in the catalog now.
async fn answer<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    writes: bool,
    question: &Question,
) -> Result<Option<Answer>, S::Error> {
    Ok(match question {
        Question::Columns { keyspace, table } => {
            let sql = |schema: &str| Column::query(schema, table);
            let rows = servers.query_any_shard(scope, keyspace, sql).await?;
            let columns = rows.into_iter().filter_map(Column::of_row).collect();
            servers.add_columns(scope, (keyspace, table), columns);
            None
        }
        Question::Keys { keyspace, table } => {
            let sql = |schema: &str| Keys::query(schema, table);
            let rows = servers.query_any_shard(scope, keyspace, sql).await?;
            let keys = Keys::of_rows(rows.into_iter().filter_map(two_texts));
            servers.add_keys(scope, (keyspace, table), keys);
            None
        }
        Question::Types(probe) => {
            let sql = probe.part.text.bytes.clone();
            let result = servers.query(Some(&probe.part), sql).await?;
            Some(Answer::Types(probe.types(&result.columns, &result.rows)))
        }
        Question::Numbers {
            keyspace,
            sequence,
            count,
        } => {
            let first = servers.next_numbers(scope, (keyspace, sequence), *count);
            Some(Answer::Numbers(first.await?))
        }
        Question::Rows(query) => {
            // The rows must stay locked until the write is done.
            if writes {
                servers.begin().await?;
            }
            Some(Answer::Rows(literals(servers, query).await?))
        }
        Question::Lookup(query) => {
            // Without autocommit the query itself would begin the client's transaction, and hold its locks there.
            if writes || !servers.is_autocommit() {
                servers.begin().await?;
            }
            let before = servers.set_lookups(Lookups::Inside);
            let rows = literals(servers, query).await;
            servers.set_lookups(before);
            Some(Answer::Rows(rows?))
        }
    })
}

fn two_texts(row: Row) -> Option<(String, String)> {
    let text =
        |value: Option<Vec<u8>>| String::from_utf8_lossy(&value.unwrap_or_default()).into_owned();
    let mut texts = row.into_iter().map(text);
    Some((texts.next()?, texts.next()?))
}

/// The rows of a query, each value as an SQL literal.
async fn literals<S: Servers>(
    servers: &mut S,
    query: &Query,
) -> Result<Vec<Vec<Vec<u8>>>, S::Error> {
    let parts = match servers.prepare_inner(&query.sql).await?.route {
        Route::Anywhere => vec![None],
        Route::One(part) => vec![Some(part)],
        Route::Appended(parts) => parts.into_iter().map(Some).collect(),
        Route::Merged(_) => return Err(Refusal::TooManyAnswers.into()),
        Route::Each(_) | Route::Steps(_) | Route::Ask(_) => return Err(Refusal::Confused.into()),
    };
    let mut all = Vec::new();
    for part in parts.iter().map(Option::as_ref) {
        let sql = part.map_or(&query.sql, |it| &it.text.bytes);
        let reading = match query.reading() {
            Some(reading) => reading,
            None => query.described(&servers.describe(part, query.description(sql)).await?)?,
        };
        for row in servers.query(part, reading.select(sql)).await?.rows {
            all.push(reading.literals(&row)?);
        }
    }
    Ok(all)
}
