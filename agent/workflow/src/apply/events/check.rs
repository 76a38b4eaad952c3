//! The checks that each of the two primaries runs before a move begins. They change nothing.

use vt_backup::Server;
use vt_proto::wire::{WorkflowCheckResult as Checked, WorkflowOrder};

use super::{
    control::SETTINGS,
    job::{Job, MoveKind},
    parking::name_problems,
    programs::check_programs,
};
use crate::error::Result;
use crate::frame::session::Session;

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
    }
    kind.check(&mut session, &job, &all, &mut checked).await?;
    Ok(checked)
}
