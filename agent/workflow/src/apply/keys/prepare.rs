//! Creates a workflow's schemas and empty copies. After an interruption it drops what it had created and starts again.

use std::time::Duration;

use vt_backup::Server;
use vt_proto::wire::{WorkflowCheckResult as Checked, WorkflowOrder};

use super::clean::drop_copies;
use super::job::{CopyKind, Job};
use super::state::State;
use super::ties;
use crate::error::{Error, Result};
use crate::frame::session::Session;

const XA_POLL: Duration = Duration::from_millis(100);
const XA_POLLS_MAX: u32 = 20;

/// Checks a workflow before it starts. The check makes no change that is replicated.
pub async fn check(
    server: &Server,
    order: &WorkflowOrder,
    kind: &impl CopyKind,
) -> Result<Checked> {
    let (job, mut session) = (Job::of(order)?, Session::open(server).await?);
    // The check only reads the tables, so it blocks no other session while it waits for a lock.
    session.run("SET SESSION lock_wait_timeout = 30").await?;
    Box::pin(kind.check(&mut session, &job)).await
}

pub async fn prepare(
    kind: &impl CopyKind,
    session: &mut Session,
    job: &Job,
    state: Option<State>,
) -> Result<()> {
    let places = &job.places;
    if state.is_some() {
        drop_copies(session, places, None).await?;
    }
    // The position is read before the table definitions, so that the engine sees any later DDL in the binary log.
    let position = session.executed().await?;
    wait_for_prepared(session).await?;
    let problems = job.problems(kind, session).await?.problems;
    if !problems.is_empty() {
        return Err(Error::Stop(problems.join("; ")));
    }
    if state.is_none() {
        State::create(session, places).await?;
    }
    let homes = places.old_homes.iter().cycle();
    for (schema, like) in places
        .parked_old()
        .iter()
        .chain(&places.parked_new())
        .zip(homes)
    {
        session.create_schema(places.id, schema, like).await?;
    }
    let ties = kind.create_copies(session, job).await?;
    let state = State {
        is_prepared: true,
        position,
        has_ties: ties.matter(),
        ..State::default()
    };
    if state.has_ties {
        let side = job.side(session).await?;
        let plan = job.plan(kind, session, side, ties).await?;
        session
            .create_schema(places.id, &places.links(), &places.old_homes[0])
            .await?;
        for (flow, link) in plan
            .flows
            .iter()
            .filter_map(|it| Some((it, it.link.as_ref()?)))
        {
            let sql = format!("CREATE TABLE {} {}", flow.targets[0], link.definition);
            session.ddl(places.id, &sql).await?;
        }
        ties::store(session, places, &state, &plan.ties).await?;
    }
    state.commit(session, places).await
}

/// Waits for the XA transactions that are already prepared. Their rows are logged before the engine's position, so they
/// must end before the copy begins.
async fn wait_for_prepared(session: &mut Session) -> Result<()> {
    let mut open = session.texts::<4>("XA RECOVER CONVERT XID").await?;
    for _ in 0..XA_POLLS_MAX {
        if open.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(XA_POLL).await;
        let now = session.texts::<4>("XA RECOVER CONVERT XID").await?;
        open.retain(|it| now.contains(it));
    }
    Err(Error::Temporary(
        "a prepared XA transaction has to end first: see `vtctl xa list`".to_owned(),
    ))
}
