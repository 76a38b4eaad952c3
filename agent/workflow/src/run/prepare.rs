//! Creates a workflow's schemas and empty copies. After an interruption it drops what it had created and starts again.

use std::time::Duration;

use vt_proto::workflow::Mark;

use super::check::problems;
use super::clean::drop_copies;
use super::inventory::Inventory;
use super::job::Job;
use super::session::Session;
use super::state::State;
use crate::error::{Error, Result};
use crate::plan::{
    layout::lookup_definition,
    places::Side,
    table::{Name, quoted},
};

const XA_POLL: Duration = Duration::from_millis(100);
const XA_POLLS_MAX: u32 = 20;

pub async fn prepare(session: &mut Session, job: &Job, state: Option<State>) -> Result<State> {
    let places = &job.places;
    if state.is_some() {
        drop_copies(session, places, false).await?;
    }
    // Read before the definitions, so that the engine sees any DDL that comes later.
    let position = session.executed().await?;
    wait_for_prepared(session).await?;
    let problems = problems(session, job).await?.problems;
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
    match &job.change {
        Some(change) => {
            for (home, schema) in places.old_homes.iter().zip(places.parked_new()) {
                let source = Name::new(home, &change.table);
                let constraints = session.constraints(&source).await?;
                session
                    .create_like(
                        places.id,
                        &Name::new(&schema, &change.table),
                        &source,
                        &constraints,
                    )
                    .await?;
                alter_copy(session, job, &schema, &change.statement("")).await?;
            }
        }
        None => create_shards(session, job).await?,
    }
    let state = State {
        is_prepared: true,
        position,
        ..State::default()
    };
    state.commit(session, places).await?;
    Ok(state)
}

/// Runs a user's ALTER TABLE with the settings of that user's session.
pub async fn alter_copy(
    session: &mut Session,
    job: &Job,
    schema: &str,
    statement: &str,
) -> Result<()> {
    session.run(&format!("USE {}", quoted(schema))).await?;
    let marked = format!("{}{statement}", Mark::Internal.comment(job.places.id));
    let outcome = session.rows_with(&job.settings, &marked).await.map(drop);
    // The current schema stands in the BEGIN of every later transaction, which clients of streams get.
    session.run("USE information_schema").await?;
    outcome
}

/// The rows of a transaction that is prepared already are before the engine's position, so it must end before the copy
/// begins.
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

/// Every shard gets every table, also those whose rows are all in another shard.
async fn create_shards(session: &mut Session, job: &Job) -> Result<()> {
    let (id, home, shards) = (
        job.places.id,
        &job.places.old_homes[0],
        &job.places.new_homes,
    );
    for shard in shards {
        session.create_schema(id, shard, home).await?;
    }
    let inventory = Inventory::read(session, job, Side::OldBesideShards).await?;
    for source in &inventory.copied {
        let (table, constraints) = (
            session.table(source).await?,
            session.constraints(source).await?,
        );
        let [flow, _] = inventory.layouts.flows(&table).map_err(Error::Stop)?;
        for shard in shards {
            session
                .create_like(id, &Name::new(shard, &table.name), source, &constraints)
                .await?;
            for lookup in &flow.lookups {
                let target = Name::new(shard, &lookup.tables[0].table);
                session
                    .ddl(
                        id,
                        &format!(
                            "CREATE TABLE {target} {}",
                            lookup_definition(lookup, &table)
                        ),
                    )
                    .await?;
            }
        }
    }
    Ok(())
}
