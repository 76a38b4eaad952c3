//! The checks that each of the two primaries runs before a move begins. They change nothing.

use vt_backup::Server;
use vt_proto::wire::{WorkflowCheckResult as Checked, WorkflowOrder};

use super::{
    control::SETTINGS,
    job::{Job, MoveKind},
    parking::name_problems,
    programs::check_programs,
};
use crate::error::{Error, Result};
use crate::frame::session::Session;
use crate::plan::table::{Name, list};

pub async fn check(
    server: &Server,
    order: &WorkflowOrder,
    kind: &impl MoveKind,
) -> Result<Checked> {
    let mut session = Session::with_settings(server, SETTINGS).await?;
    let job = Job::of(order, session.name_case().await?)?;
    let all = session.user_schemas().await?;
    let mut checked = Checked {
        is_server_empty: all.is_empty(),
        server_bytes: session.sizes(&all).await?.1,
        ..Checked::default()
    };
    let set = &order.replica_set;
    let sql = "SELECT @@GLOBAL.binlog_format <> 'ROW' OR @@GLOBAL.binlog_transaction_compression";
    if session.number(sql).await? != 0 {
        checked.problems.push(format!(
            "turn binlog_transaction_compression off on the tablets of {set}"
        ));
    }
    check_programs(&mut session, &job, &mut checked).await?;
    if job.is_giver {
        checked
            .problems
            .extend(name_problems(&mut session, &job).await?);
        checked.row_copy_problems = stopword_problems(&mut session, &job).await?;
    }
    kind.check(&mut session, &job, &all, &mut checked).await?;
    Ok(checked)
}

/// A move creates its tables from their definitions, with the other server's stopwords.
async fn stopword_problems(session: &mut Session, job: &Job) -> Result<Vec<String>> {
    let sql = format!(
        "SELECT DISTINCT table_schema, table_name FROM information_schema.statistics \
         WHERE table_schema IN ({}) AND index_type = 'FULLTEXT'",
        list(&job.schemas)
    );
    let mut problems = Vec::new();
    for [schema, table] in session.texts(&sql).await? {
        if job.tables().is_none_or(|it| it.contains(&table)) {
            match session.check_stopwords(&Name::new(&schema, &table)).await {
                Err(Error::Stop(problem)) => problems.push(problem),
                other => other?,
            }
        }
    }
    problems.sort();
    problems.dedup();
    Ok(problems)
}
