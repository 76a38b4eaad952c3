//! Runs the steps of a write one after the other, and adds up their results. Each kind of step has its one arm in [`run_step`].

use vt_planner::sharding::{Refusal, Route, Step, StepKind};

use crate::servers::{Changes, Lookups, Servers};

/// As a server's `max_error_count`: further warnings are counted and not kept.
const CONDITIONS_MAX: usize = 1_024;

/// The steps of a prepared write. Fails for a route that returns rows or names no server.
pub fn into_steps(route: Route) -> Result<Vec<Step>, Refusal> {
    let parts = match route {
        Route::Steps(steps) => return Ok(steps),
        Route::One(part) => vec![part],
        Route::Each(parts) => parts,
        Route::Anywhere | Route::Appended(_) | Route::Merged(_) | Route::Ask(_) => {
            return Err(Refusal::Confused);
        }
    };
    let step = |part| Step {
        what: StepKind::Part(part),
        counts: true,
        twice: false,
    };
    Ok(parts.into_iter().map(step).collect())
}

/// Stops at the first error. The caller has begun a transaction, and undoes the earlier steps then.
pub async fn run_steps<S: Servers>(servers: &mut S, steps: &[Step]) -> Result<Changes, S::Error> {
    let mut total = Changes::default();
    for step in steps {
        run_step(servers, step, 1, &mut total).await?;
    }
    Ok(total)
}

/// Each row that it changes counts `weight` times for the client.
async fn run_step<S: Servers>(
    servers: &mut S,
    step: &Step,
    weight: u64,
    total: &mut Changes,
) -> Result<(), S::Error> {
    servers.check_interrupt()?;
    let weight = weight * u64::from(step.counts) * (1 + u64::from(step.twice));
    match &step.what {
        StepKind::Part(part) => {
            let changes = servers.write(Some(part), part.text.bytes.clone()).await?;
            add(total, changes, weight);
        }
        StepKind::Statement(sql) => Box::pin(run_inner(servers, sql, weight, total)).await?,
        StepKind::Lookup(sql) => {
            let before = servers.set_lookups(Lookups::Inside);
            let done = Box::pin(run_inner(servers, sql, weight, total)).await;
            servers.set_lookups(before);
            done?;
        }
        StepKind::Leave(entries) => servers.leftovers().add(entries)?,
        StepKind::TakeOver(entries) => servers.leftovers().check(entries)?,
    }
    Ok(())
}

/// A statement that the planner has written is planned only now, because it may depend on the steps before it.
async fn run_inner<S: Servers>(
    servers: &mut S,
    sql: &[u8],
    weight: u64,
    total: &mut Changes,
) -> Result<(), S::Error> {
    let plan = servers.prepare_inner(sql).await?;
    if weight > 0 {
        total.first_number = total.first_number.or(plan.insert_id);
    }
    match plan.route {
        Route::Anywhere => add(total, servers.write(None, sql.to_vec()).await?, weight),
        route => {
            for step in &into_steps(route)? {
                run_step(servers, step, weight, total).await?;
            }
        }
    }
    Ok(())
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
    fn only_the_clients_own_rows_are_counted() {
        let changes = |last_insert_id| Changes {
            affected_rows: 3,
            last_insert_id,
            first_number: None,
            updated: Some((4, 3)),
            warnings: 1,
            conditions: vec![Vec::new(); 400],
        };
        let mut total = Changes::default();
        // A lookup's row, the client's rows, and an UPDATE that stands for ON DUPLICATE KEY UPDATE.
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
