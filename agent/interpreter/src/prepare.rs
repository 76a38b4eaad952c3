//! Makes a plan ready to run: fetches the rows that one server needs from others, and writes them into the plan's SQL.

use vt_planner::sharding::{
    Answer, Fetch, Part, Plan, ROWS_BEFORE_MERGE, Refusal, Route, StepKind, merged,
};

use crate::questions::{plan, plan_with};
use crate::servers::Servers;

/// MySQL's ER_TOO_BIG_SELECT.
pub(crate) const TOO_BIG_SELECT: u16 = 1104;

/// Plans a statement until each of its parts is complete SQL. The route is never [`Route::Ask`].
///
/// `may_merge`: the statement only reads. If it is sorted and has too many rows to fetch, its route is then [`Route::Merged`].
pub async fn prepare<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    sql: &[u8],
    writes: bool,
    may_merge: bool,
) -> Result<Plan, S::Error> {
    let plan = plan(servers, scope, sql, writes).await?;
    complete(servers, scope, sql, plan, may_merge).await
}

/// The next plan for a query that has `returned` fewer rows than [`Plan::rows_expected`]. `answers` are those of that plan.
pub async fn prepare_again<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    sql: &[u8],
    mut answers: Vec<Answer>,
    returned: u64,
) -> Result<Plan, S::Error> {
    answers.push(Answer::Returned(returned));
    let plan = plan_with(servers, scope, sql, false, answers).await?;
    complete(servers, scope, sql, plan, false).await
}

async fn complete<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    sql: &[u8],
    mut plan: Plan,
    may_merge: bool,
) -> Result<Plan, S::Error> {
    if plan.fetches.is_empty() {
        return Ok(plan);
    }
    let (options, modes) = servers.dialect();
    let catalog = servers.catalog(scope);
    let order = may_merge
        .then(|| merged(sql, &options, modes, catalog))
        .flatten();
    let rows_max = order.as_ref().map_or(usize::MAX, |_| ROWS_BEFORE_MERGE);
    let bytes_max = catalog.shipped_bytes_max();
    match fetch(servers, &plan.fetches, (rows_max, bytes_max)).await {
        Ok(rows) => {
            for part in parts(&mut plan.route) {
                if !part.text.holes.is_empty() {
                    Box::pin(servers.check_receiver(part, &plan.fetches)).await?;
                }
                part.text = part.sql(&rows).into();
            }
        }
        Err(error) if S::error_code(&error) == Some(TOO_BIG_SELECT) => {
            plan.route = Route::Merged(order.ok_or(error)?);
        }
        Err(error) => return Err(error),
    }
    Ok(plan)
}

/// The rows of each fetch, as SQL.
async fn fetch<S: Servers>(
    servers: &mut S,
    fetches: &[Fetch],
    (rows_max, bytes_max): (usize, usize),
) -> Result<Vec<Vec<u8>>, S::Error> {
    let mut shipments: Vec<_> = fetches.iter().map(Fetch::shipment).collect();
    servers
        .fetch(fetches, |index, row| {
            shipments[index].add(row)?;
            let bytes: usize = shipments.iter().map(|it| it.bytes()).sum();
            match bytes > bytes_max || shipments[index].rows() > rows_max {
                true => Err(Refusal::TooManyRows {
                    table: fetches[index].table.clone(),
                    mib: bytes_max >> 20,
                }),
                false => Ok(()),
            }
        })
        .await?;
    Ok(shipments.into_iter().map(|it| it.into_sql()).collect())
}

fn parts(route: &mut Route) -> Vec<&mut Part> {
    match route {
        Route::Anywhere | Route::Ask(_) => Vec::new(),
        Route::One(part) => vec![part],
        Route::Appended(parts) | Route::Each(parts) => parts.iter_mut().collect(),
        Route::Merged(order) => order.parts.iter_mut().collect(),
        Route::Steps(steps) => steps
            .iter_mut()
            .filter_map(|step| match &mut step.what {
                StepKind::Part(part) => Some(part),
                _ => None,
            })
            .collect(),
    }
}
