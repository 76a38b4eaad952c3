//! Runs a query of the planner, and turns its values into SQL literals.

use vt_planner::sharding::{Query, Refusal, Route, SHIPPED_BYTES_MAX};

use crate::kept_answers::result_columns;
use crate::servers::{Row, Servers};

/// The answer to a query of the planner.
#[derive(Default)]
pub struct Literals {
    /// Each value as an SQL literal.
    pub rows: Vec<Vec<Vec<u8>>>,
    pub has_warnings: bool,
}

/// The rows of a query, each value as an SQL literal.
pub async fn rows_of<S: Servers>(
    servers: &mut S,
    query: &Query,
) -> Result<Vec<Vec<Vec<u8>>>, S::Error> {
    Ok(literals(servers, None, query, SHIPPED_BYTES_MAX)
        .await?
        .rows)
}

/// Runs a query and returns its values as SQL literals. Fails with error 1104 if they exceed `bytes_max`.
pub async fn literals<S: Servers>(
    servers: &mut S,
    scope: Option<&S::Scope>,
    query: &Query,
    bytes_max: usize,
) -> Result<Literals, S::Error> {
    let route = if query.parts.is_empty() {
        servers.prepare_inner(&query.sql).await?.route
    } else {
        Route::Appended(query.parts.clone())
    };
    let parts = match route {
        Route::Anywhere => vec![None],
        Route::One(part) => vec![Some(part)],
        Route::Appended(parts) => parts.into_iter().map(Some).collect(),
        Route::Merged(_) | Route::Each(_) | Route::Steps(_) | Route::Ask(_) => {
            return Err(Refusal::Confused.into());
        }
    };
    let (mut found, mut bytes) = (Literals::default(), 0);
    for part in parts.iter().map(Option::as_ref) {
        let sql = part.map_or(&query.sql, |it| &it.text.bytes);
        let reading = match query.reading() {
            Some(reading) => reading,
            None => query.described(&result_columns(servers, scope, query, (part, sql)).await?)?,
        };
        let mut refusal = None;
        let take = |row: &Row| {
            // The rest is read and dropped, so that the connection and its transaction survive.
            if refusal.is_some() {
                return;
            }
            match reading.literals(row) {
                Ok(row) => {
                    bytes += row.iter().map(Vec::len).sum::<usize>();
                    found.rows.push(row);
                    let mib = bytes_max >> 20;
                    refusal = (bytes > bytes_max).then_some(Refusal::AnswerTooLarge { mib });
                }
                Err(inexact) => refusal = Some(inexact),
            }
        };
        let warnings = servers
            .stream(part, reading.select(sql), reading.width(), take)
            .await?;
        if let Some(refusal) = refusal {
            return Err(refusal.into());
        }
        found.has_warnings |= warnings > 0;
    }
    Ok(found)
}
