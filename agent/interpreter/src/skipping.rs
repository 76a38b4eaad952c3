//! Changes one row of an UPDATE IGNORE or DELETE IGNORE, or else leaves no trace of it but a warning.

use vt_planner::sharding::{Refusal, SkippableRow};

use crate::servers::{Changes, Row, Servers};

/// The errors for which IGNORE skips a row: a duplicate, a foreign key, a CHECK, and a row without a partition.
const SKIPPED: [u16; 8] = [1062, 1216, 1217, 1451, 1452, 3819, 1526, 1748];
/// The errors for which IGNORE stores another value, such as a string that is cut.
const ADJUSTED: [u16; 10] = [1048, 1242, 1264, 1265, 1292, 1364, 1365, 1366, 1406, 1411];

pub fn warning(code: u16, text: String) -> Changes {
    let row = ["Warning".to_owned(), code.to_string(), text];
    Changes::of_warnings(vec![row.map(|it| Some(it.into())).to_vec()])
}

fn is_of_skipped_row(condition: &Row) -> bool {
    let code = condition.get(1).and_then(Option::as_deref);
    SKIPPED
        .iter()
        .any(|it| code == Some(it.to_string().as_bytes()))
}

/// `run` plans and runs a statement. `depth` is the number of generated statements around it.
pub async fn change_row<S: Servers>(
    servers: &mut S,
    (row, depth): (&SkippableRow, u8),
    run: impl AsyncFn(&mut S, &[u8]) -> Result<Changes, S::Error>,
) -> Result<Changes, S::Error> {
    let strictly = async |it: &mut S| run(it, &row.strict).await;
    let mut done = servers.or_nothing(depth, strictly).await;
    let code = |done: &Result<_, _>| done.as_ref().err().and_then(S::error_code);
    if let Some(lenient) = &row.lenient
        && code(&done).is_some_and(|it| ADJUSTED.contains(&it))
    {
        let mut skipped = None;
        let leniently = async |it: &mut S| {
            let changes = run(it, lenient).await?;
            // If its shard has skipped it, the router's other steps must be undone.
            if changes.conditions.iter().any(is_of_skipped_row) {
                skipped = Some(changes);
                return Err(Refusal::Confused.into());
            }
            Ok(changes)
        };
        done = servers.or_nothing(depth, leniently).await;
        if let Some(changes) = skipped.filter(|_| code(&done) == Some(Refusal::Confused.code())) {
            return Ok(changes);
        }
    }
    match (code(&done), &done) {
        (Some(code), Err(error)) if SKIPPED.contains(&code) => {
            let mut changes = warning(code, S::error_text(error).unwrap_or_default());
            let is_update = row.lenient.is_some();
            changes.updated = is_update.then_some((1, 0));
            changes.affected_rows = u64::from(is_update && servers.counts_matched_rows());
            Ok(changes)
        }
        _ => done,
    }
}
