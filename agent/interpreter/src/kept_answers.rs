//! Asks servers for the types and estimates of queries, unless the caller still has those of a similar query.

use vt_planner::sharding::{
    Column, Estimate, Explain, Part, Query, ResultColumn, TypeProbe, answer_key,
};

use crate::servers::{KeptAnswer, Lookups, Servers};

pub(crate) async fn types<S: Servers>(
    servers: &mut S,
    scope: &S::Scope,
    probe: &TypeProbe,
) -> Result<Vec<Option<Column>>, S::Error> {
    let sql = &probe.part.text.bytes;
    let key = answer_key(sql, &servers.dialect().0);
    if let Some(KeptAnswer::Types(types)) =
        key.as_ref().and_then(|it| servers.kept_answer(scope, it))
    {
        return Ok(types);
    }
    let result = servers.query(Some(&probe.part), sql.clone()).await?;
    let types = probe.types(&result.columns, &result.rows);
    if let Some(key) = key {
        servers.keep_answer(scope, key, KeptAnswer::Types(types.clone()));
    }
    Ok(types)
}

/// The column definitions of a query, of which `sql` is the planned form for the server of `part`.
pub(crate) async fn result_columns<S: Servers>(
    servers: &mut S,
    scope: Option<&S::Scope>,
    query: &Query,
    (part, sql): (Option<&Part>, &[u8]),
) -> Result<Vec<ResultColumn>, S::Error> {
    let key = scope.zip(answer_key(&query.sql, &servers.dialect().0));
    let kept = key.as_ref().and_then(|it| servers.kept_answer(it.0, &it.1));
    if let Some(KeptAnswer::ResultColumns(columns)) = kept
        && query.is_always_described_by(&columns)
    {
        return Ok(columns);
    }
    let columns = servers.describe(part, query.description(sql)).await?;
    if let Some((scope, key)) = key {
        servers.keep_answer(scope, key, KeptAnswer::ResultColumns(columns.clone()));
    }
    Ok(columns)
}

pub(crate) async fn estimates<S: Servers>(
    servers: &mut S,
    scope: &S::Scope,
    explain: &Explain,
    locks: bool,
) -> Result<Vec<Estimate>, S::Error> {
    let sql = &explain.part.text.bytes;
    let key = answer_key(sql, &servers.dialect().0);
    let kept = match key.as_ref().and_then(|it| servers.kept_answer(scope, it)) {
        Some(KeptAnswer::Estimates(text, all)) if text == *sql => Some(all),
        Some(KeptAnswer::Estimates(_, all)) => explain.for_other_values(&all),
        _ => None,
    };
    if let Some(all) = kept {
        return Ok(all);
    }
    // EXPLAIN reads the rows that a unique key gives. That must not open the snapshot of a transaction that only locks.
    let mut result = None;
    if locks {
        let before = servers.set_lookups(Lookups::Uncommitted);
        result = servers.query(Some(&explain.part), sql.clone()).await.ok();
        servers.set_lookups(before);
    }
    let result = match result {
        Some(result) => result,
        None => servers.query(Some(&explain.part), sql.clone()).await?,
    };
    let all = Vec::from_iter(result.rows.iter().filter_map(|it| Estimate::of_row(it)));
    if let Some(key) = key {
        servers.keep_answer(scope, key, KeptAnswer::Estimates(sql.clone(), all.clone()));
    }
    Ok(all)
}
