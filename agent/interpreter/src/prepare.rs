//! Makes a plan ready to run: fetches the rows that one server needs from others, and writes them into the plan's SQL.

use vt_planner::sharding::{Answers, Fetch, Plan, Refusal};

use crate::questions::{plan, plan_with};
use crate::servers::Servers;

/// Plans a statement until each of its parts is complete SQL. The route is never [`Route::Ask`].
pub async fn prepare<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    sql: &[u8],
    locks: bool,
) -> Result<Plan, S::Error> {
    let plan = plan(servers, scope, sql, locks).await?;
    // A transaction keeps the locks of one server while the next is asked.
    let parts = plan.route.parts();
    if locks && (!plan.fetches.is_empty() || parts.len() > 1) {
        servers.begin(parts.first()).await?;
    }
    complete(servers, scope, plan).await
}

/// Replans a query after it has `returned` fewer rows than [`Plan::rows_expected`]. `answers` come from the first plan.
pub async fn prepare_again<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    sql: &[u8],
    mut answers: Answers,
    returned: u64,
) -> Result<Plan, S::Error> {
    answers.returned.push(returned);
    let plan = plan_with(servers, scope, sql, false, answers).await?;
    complete(servers, scope, plan).await
}

async fn complete<S: Servers>(
    servers: &mut S,
    scope: &mut S::Scope,
    mut plan: Plan,
) -> Result<Plan, S::Error> {
    if plan.fetches.is_empty() {
        return Ok(plan);
    }
    let bytes_max = servers.catalog(scope).shipped_bytes_max();
    let rows = fetch(servers, &plan, bytes_max).await?;
    for part in plan.route.parts_mut() {
        if !part.text.holes.is_empty() {
            Box::pin(servers.check_receiver(part, &plan.fetches)).await?;
        }
        part.text = part.sql(&rows).into();
    }
    Ok(plan)
}

/// Runs the fetches, and returns the rows of each as SQL text.
async fn fetch<S: Servers>(
    servers: &mut S,
    plan: &Plan,
    bytes_max: usize,
) -> Result<Vec<Vec<u8>>, S::Error> {
    let fetches = &plan.fetches;
    let mut shipments: Vec<_> = fetches.iter().map(Fetch::shipment).collect();
    servers
        .fetch(fetches, plan.route.parts(), |index, row| {
            shipments[index].add(row)?;
            let bytes: usize = shipments.iter().map(|it| it.bytes()).sum();
            if bytes > bytes_max {
                Err(Refusal::TooManyRows {
                    table: fetches[index].table.clone(),
                    mib: bytes_max >> 20,
                })
            } else {
                Ok(())
            }
        })
        .await?;
    Ok(shipments.into_iter().map(|it| it.into_sql()).collect())
}
