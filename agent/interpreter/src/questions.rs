//! Planning as a loop: the planner asks for columns, keys, sequence numbers or rows, and plans again with each answer.

use vt_planner::sharding::{
    Answer, Answers, Entries, Keys, NEUTRAL_SCHEMA, Part, Plan, Probe, Query, Question, Refusal,
    Route, Skeleton, StepKind, Template, WriteStep, check_in_shard, route, shape, variable_values,
    variables_query,
};

use crate::kept_answers::{estimates, types};
use crate::literals::literals;
use crate::servers::{ERRORS_OF_WAITING, Lookups, Planner, Row, Servers};
use crate::steps::run_steps;
use crate::{columns, details};

/// The most questions that planning one statement may ask. Most of them are for the columns of its tables.
const QUESTIONS_MAX: usize = 1_024;
/// MySQL's ER_TOO_BIG_SELECT.
const TOO_BIG_SELECT: u16 = 1104;
/// The limit on the total size of the literals from one probe (a query that the planner runs to plan).
const PROBE_BYTES_MAX: usize = 8 << 20;

/// Errors that another plan may avoid: a missing privilege (1142, 1143), a planner refusal (1235), an expression that
/// the statement itself may skip or ignore (1242, 1690), and an ambiguous table in FOR UPDATE OF (3568, 3569).
const ERRORS_OF_ONE_PLAN: [u16; 7] = [1142, 1143, 1235, 1242, 1690, 3568, 3569];

/// Divides [`Catalog::shipped_bytes_max`] to give the size limit of an optional planning query. That limit is lower
/// because its rows are copied more often.
const ATTEMPT_DIVISOR: usize = 3;

/// Plans a SELECT, INSERT, REPLACE, UPDATE or DELETE. Rows needed from other servers are not yet in its SQL.
/// `locks`: it is a write or a locking read.
pub async fn plan<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    sql: &[u8],
    locks: bool,
) -> Result<Plan, S::Error> {
    plan_with(servers, scope, sql, locks, Answers::default()).await
}

/// Like `plan`, but starts with the answers that are already known.
pub(crate) async fn plan_with<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    sql: &[u8],
    locks: bool,
    answers: Answers,
) -> Result<Plan, S::Error> {
    answer_all(servers, scope, locks, answers, Job::Of(route, sql)).await
}

/// Plans a statement to be prepared on one shard, only to learn its parameters and columns. It reads no rows.
pub async fn describe<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    sql: &[u8],
) -> Result<Route, S::Error> {
    let planner: Planner = |sql, options, modes, catalog, _| {
        let mut plan = shape(sql, options, modes, catalog)?;
        match &mut plan.route {
            // Tables of other replica sets are replaced by empty ones.
            Route::One(part) => part.text = part.sql(&[]).into(),
            Route::Ask(Question::Columns { .. } | Question::Details { .. }) => {}
            other => *other = Route::Anywhere,
        }
        Ok(plan)
    };
    Ok(answer_all(
        servers,
        scope,
        false,
        Answers::default(),
        Job::Of(planner, sql),
    )
    .await?
    .route)
}

/// Fails for an UPDATE or DELETE that one shard cannot run alone. `scope` has the whole keyspace.
pub async fn check_for_shard<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    sql: &[u8],
) -> Result<(), S::Error> {
    let job = Job::Of(check_in_shard, sql);
    answer_all(servers, scope, false, Answers::default(), job)
        .await
        .map(drop)
}

/// The plan for all statements like `sql`, if one literal decides their shard. It reads no rows, and uses up no ids.
pub async fn template<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    sql: &[u8],
) -> Result<Option<Template>, S::Error> {
    let (options, modes) = servers.dialect();
    let planner: Planner = |sql, options, modes, catalog, answers| {
        let plan = route(sql, options, modes, catalog, answers).ok();
        let plan = plan.filter(|it| match &it.route {
            Route::Ask(question) => matches!(
                question,
                Question::Columns { .. }
                    | Question::Keys { .. }
                    | Question::Details { .. }
                    | Question::RaiseSequence { .. }
            ),
            _ => it.fetches.is_empty(),
        });
        Ok(plan.unwrap_or_else(|| Plan::of(Route::Anywhere)))
    };
    let plan = answer_all(
        servers,
        scope,
        true,
        Answers::default(),
        Job::Of(planner, sql),
    )
    .await?;
    let (mut skeleton, catalog) = (Skeleton::default(), servers.catalog(scope));
    Ok(match plan.route {
        Route::One(part) if skeleton.read(sql, &options) => {
            Template::of(sql, &skeleton, (&options, modes), catalog, &part)
        }
        _ => None,
    })
}

/// Plans the deletion of lookup rows whose owner rows are gone. It needs its own transaction, after the client's.
pub async fn plan_orphan_deletion<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    entries: &Entries,
) -> Result<Route, S::Error> {
    Ok(
        answer_all(servers, scope, true, Answers::default(), Job::Tidy(entries))
            .await?
            .route,
    )
}

/// The values of user variables, as SQL.
pub async fn values_of<S: Servers>(
    servers: &mut S,
    variables: &[&[u8]],
    bytes_max: usize,
) -> Result<Vec<Vec<u8>>, S::Error> {
    let found = literals(servers, None, &variables_query(variables), bytes_max).await?;
    Ok(variable_values(&found.rows))
}

/// What is planned.
#[derive(Clone, Copy)]
enum Job<'a> {
    Of(Planner, &'a [u8]),
    Tidy(&'a Entries),
}

async fn answer_all<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    locks: bool,
    mut answers: Answers,
    job: Job<'_>,
) -> Result<Plan, S::Error> {
    for _ in 0..QUESTIONS_MAX {
        let mut plan = match job {
            Job::Of(planner, sql) => {
                servers
                    .run_planner(scope, planner, sql, &mut answers)
                    .await?
            }
            Job::Tidy(entries) => {
                let (options, modes) = servers.dialect();
                entries.tidy(&options, modes, servers.catalog(scope), &answers)?
            }
        };
        let Route::Ask(question) = plan.route else {
            if plan.rows_expected.is_some() {
                plan.answers = answers;
            }
            return Ok(plan);
        };
        // Boxed, because an answer may need a plan of its own.
        if let Some(answer) = Box::pin(answer(servers, scope, locks, &question)).await? {
            answers.add(question, answer);
        }
    }
    let what =
        format!("a statement whose planning needs more than {QUESTIONS_MAX} queries; split it");
    Err(Refusal::Construct(what).into())
}

/// Answers one question of the planner. Returns `None` if the answer was stored in the catalog instead.
async fn answer<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    locks: bool,
    question: &Question,
) -> Result<Option<Answer>, S::Error> {
    let bytes_max = servers.catalog(scope).shipped_bytes_max();
    if locks {
        begin_for(servers, question).await?;
    }
    Ok(match question {
        Question::Columns { keyspace, table } => {
            columns::read(servers, scope, keyspace, table).await?;
            None
        }
        Question::Keys { keyspace, table } => {
            let shard = servers.any_shard(scope, keyspace)?;
            // MySQL hides the keys of tables on which the user has no rights, but plans depend on them.
            let query = Part::new(
                shard.set,
                NEUTRAL_SCHEMA.to_owned(),
                Keys::query(&shard.schema, table),
            );
            let keys = Keys::of_catalog(servers.query_as_router(&query).await?);
            servers.add_keys(scope, (keyspace, table), keys);
            None
        }
        Question::Types(probe) => Some(Answer::Types(types(servers, scope, probe).await?)),
        Question::Details { keyspace, table } => {
            let details = details::read(servers, scope, keyspace, table).await?;
            servers.add_details(scope, (keyspace, table), details);
            None
        }
        Question::RaiseSequence { sequence, id } => {
            servers.raise_sequence(scope, sequence, *id).await?;
            None
        }
        Question::Numbers { sequence, count } => {
            let first = servers.next_numbers(sequence, *count);
            Some(Answer::Numbers(first.await?))
        }
        Question::Rows(query) => Some(Answer::Rows(
            literals(servers, Some(scope), query, bytes_max).await?.rows,
        )),
        Question::Attempt(query) => Some(attempt(servers, scope, query, bytes_max).await?),
        Question::Uncommitted(query) => Some(uncommitted(servers, scope, query, bytes_max).await?),
        Question::Lookup(query) => {
            Some(lookup_rows(servers, scope, query, locks, bytes_max).await?)
        }
        Question::LockLookup(statements) => {
            servers.begin(None).await?;
            let step = |it: &Vec<u8>| WriteStep::new(StepKind::Lookup(it.clone()), false);
            run_steps(servers, &Vec::from_iter(statements.iter().map(step)), None).await?;
            Some(Answer::Nothing)
        }
        Question::WatchMoves(rows) => {
            servers.watch_moves(rows).await?;
            Some(Answer::Nothing)
        }
        Question::Trial(part) => Some(trial(servers, part).await?),
        Question::Snapshot => {
            servers.begin_snapshot(None).await?;
            Some(Answer::Nothing)
        }
        Question::Probe(probe) => Some(join_keys(servers, probe).await?),
        Question::Estimates(explain) => Some(Answer::Estimates(
            estimates(servers, scope, explain, locks).await?,
        )),
    })
}

/// Begins a transaction if the question may lock rows, so that they stay locked until the statement is done.
async fn begin_for<S: Servers>(servers: &mut S, question: &Question) -> Result<(), S::Error> {
    match question {
        Question::Rows(query) | Question::Attempt(query) => {
            servers.begin(query.parts.first()).await
        }
        Question::Probe(probe) => {
            servers
                .begin(probe.fetches.first().map(|it| &it.part))
                .await
        }
        Question::Trial(part) => servers.begin(Some(part)).await,
        Question::Snapshot | Question::Estimates(_) => servers.begin(None).await,
        _ => Ok(()),
    }
}

async fn trial<S: Servers>(servers: &mut S, part: &Part) -> Result<Answer, S::Error> {
    match servers.write(Some(part), part.text.bytes.clone()).await {
        Err(error) if S::error_code(&error) == Some(Refusal::UnsafeUpdate.code()) => {
            Ok(Answer::Unusable)
        }
        done => done.map(|_| Answer::Nothing),
    }
}

async fn lookup_rows<S: Servers>(
    servers: &mut S,
    scope: &S::Scope,
    query: &Query,
    locks: bool,
    bytes_max: usize,
) -> Result<Answer, S::Error> {
    // Without autocommit, this query would begin the client's transaction and leave its locks there.
    if locks || !servers.is_autocommit() {
        servers.begin(None).await?;
    }
    let before = servers.set_lookups(Lookups::Inside);
    let found = literals(servers, Some(scope), query, bytes_max).await;
    servers.set_lookups(before);
    Ok(Answer::Rows(found?.rows))
}

async fn join_keys<S: Servers>(servers: &mut S, probe: &Probe) -> Result<Answer, S::Error> {
    servers
        .begin_snapshot(probe.fetches.first().map(|it| &it.part))
        .await?;
    let (mut rows, mut bytes) = (Some(Vec::new()), 0);
    let take = |_, row: &Row| {
        // Beyond the limit, read and discard the remaining rows, because an error would end the statement.
        rows = rows.take().and_then(|mut rows: Vec<_>| {
            let row = probe.literals(row, rows.len())?;
            bytes += row.iter().map(Vec::len).sum::<usize>();
            rows.push(row);
            (bytes <= PROBE_BYTES_MAX).then_some(rows)
        });
        Ok(())
    };
    servers.fetch(&probe.fetches, &[], take).await?;
    Ok(rows.map_or(Answer::Nothing, Answer::Rows))
}

async fn uncommitted<S: Servers>(
    servers: &mut S,
    scope: &S::Scope,
    query: &Query,
    bytes_max: usize,
) -> Result<Answer, S::Error> {
    servers.begin(None).await?;
    let before = servers.set_lookups(Lookups::Uncommitted);
    let answer = attempt(servers, scope, query, bytes_max).await;
    servers.set_lookups(before);
    answer.or_else(|error| match S::error_code(&error) {
        Some(code) if ERRORS_OF_WAITING.contains(&code) => Ok(Answer::Unusable),
        _ => Err(error),
    })
}

/// Runs a query that planning can do without. Errors that another plan may avoid are returned as an answer.
async fn attempt<S: Servers>(
    servers: &mut S,
    scope: &S::Scope,
    query: &Query,
    bytes_max: usize,
) -> Result<Answer, S::Error> {
    match literals(servers, Some(scope), query, bytes_max / ATTEMPT_DIVISOR).await {
        Ok(found) if found.rows.len() > query.rows_max => Ok(Answer::TooLarge),
        Ok(found) if found.has_warnings => Ok(Answer::Unusable),
        Ok(found) => Ok(Answer::Rows(found.rows)),
        Err(error) => match S::error_code(&error) {
            Some(TOO_BIG_SELECT) => Ok(Answer::TooLarge),
            Some(code) if ERRORS_OF_ONE_PLAN.contains(&code) => Ok(Answer::Unusable),
            _ => Err(error),
        },
    }
}
