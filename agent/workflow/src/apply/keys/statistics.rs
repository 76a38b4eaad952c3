//! Gives the copies the optimizer's statistics and histograms, so that queries keep their plans after a switch.

use std::collections::BTreeSet;

use crate::error::Result;
use crate::frame::session::Session;
use crate::plan::{
    flow::Flow,
    table::{Name, has_same_type, joined, list, quoted},
};

/// InnoDB updates the statistics of a growing table only now and then.
pub async fn analyze(session: &mut Session, id: u64, flows: &[Flow]) -> Result<()> {
    let copies = flows.iter().filter(|it| it.link.is_none());
    let targets = Vec::from_iter(copies.flat_map(|it| &it.targets));
    for some in targets.chunks(64) {
        session
            .ddl(id, &format!("ANALYZE TABLE {}", joined(some, ", ")))
            .await?;
    }
    carry_histograms(session, id, flows).await
}

/// Builds the histograms that a copy lacks. As after ALTER TABLE, a column that is renamed or changed has none.
pub async fn carry_histograms(session: &mut Session, id: u64, flows: &[Flow]) -> Result<()> {
    let copies = || flows.iter().filter(|it| it.link.is_none());
    let tables = copies().flat_map(|it| it.sources.iter().chain(&it.targets));
    let schemas = Vec::from_iter(BTreeSet::from_iter(tables.map(|it| it.schema.clone())));
    if schemas.is_empty() {
        return Ok(());
    }
    let sql = format!(
        "SELECT schema_name, table_name, column_name, histogram->>'$.\"number-of-buckets-specified\"', histogram->>'$.\"auto-update\"' \
         FROM information_schema.column_statistics WHERE schema_name IN ({})",
        list(&schemas)
    );
    let (all, case) = (session.texts::<5>(&sql).await?, session.name_case().await?);
    session.run("COMMIT").await?;
    let find = |table: &Name, column: &str| {
        let is_it = |it: &&[String; 5]| {
            case.same(&it[0], &table.schema) && case.same(&it[1], &table.table) && it[2] == column
        };
        all.iter().find(is_it)
    };
    for flow in copies().filter(|_| !all.is_empty()) {
        let pairs = flow.copied().iter().chain(&flow.generated);
        for (from, _) in pairs.filter(|(from, to)| from.name == to.name && has_same_type(from, to))
        {
            let Some([.., buckets, is_automatic]) =
                flow.sources.iter().find_map(|it| find(it, &from.name))
            else {
                continue;
            };
            let (column, option) = (
                quoted(&from.name),
                if is_automatic == "true" {
                    " AUTO UPDATE"
                } else {
                    ""
                },
            );
            for target in flow
                .targets
                .iter()
                .filter(|it| find(it, &from.name).is_none())
            {
                let sql = format!(
                    "ANALYZE TABLE {target} UPDATE HISTOGRAM ON {column} WITH {buckets} BUCKETS{option}"
                );
                session.ddl(id, &sql).await?;
            }
        }
    }
    Ok(())
}
