//! Stores a workflow's foreign keys and triggers, and repairs a switch that was interrupted while it moved them.

use vt_backup::switches::{self, REPAIR, REPAIR_COLUMNS};
use vt_sql::value::string;

use super::state::State;
use crate::error::{Error, LOCK_WAIT_TIMEOUT, Result};
use crate::frame::blockers::{blockers_query, kill};
use crate::frame::session::Session;
use crate::frame::ties::KEYS_WAIT_SECONDS;
use crate::plan::{
    places::{Places, Side},
    table::{list, literal},
    ties::Ties,
};

const TIES: &str = "ties";

/// Writes the ties, and the statements that repair a switch, in a transaction that the caller commits.
pub async fn store(
    session: &mut Session,
    places: &Places,
    state: &State,
    ties: &Ties,
) -> Result<()> {
    let [stored, repair] = [TIES, REPAIR].map(|it| places.own_table(it));
    for (table, columns) in [
        (&stored, "id TINYINT PRIMARY KEY, ties LONGBLOB"),
        (&repair, REPAIR_COLUMNS),
    ] {
        session
            .create_state_table(places.id, table, columns)
            .await?;
    }
    state.write(session, places).await?;
    let text = serde_json::to_string(ties).map_err(|error| Error::Stop(error.to_string()))?;
    session
        .run(&format!(
            "REPLACE INTO {stored} VALUES (1, {})",
            literal(&text)
        ))
        .await?;
    session.run(&format!("DELETE FROM {repair}")).await?;
    // A restore runs these too, in a session of its own. Children may have zero dates as defaults.
    let settings = [
        "SET foreign_key_checks = 0, sql_mode = 'ALLOW_INVALID_DATES'",
        "SET NAMES utf8mb4",
        "SET unique_checks = 1 /*!80400 , restrict_fk_on_non_standard_key = OFF */",
    ];
    for (switched, side) in [(false, Side::Old), (true, Side::New)] {
        let settings = settings.map(|it| it.as_bytes().to_vec());
        for (step, sql) in settings
            .into_iter()
            .chain(ties.finish(places, side))
            .enumerate()
        {
            let sql = format!(
                "INSERT INTO {repair} VALUES ({switched}, {step}, {})",
                string("binary", &sql)
            );
            session.run(&sql).await?;
        }
    }
    Ok(())
}

pub async fn read(session: &mut Session, places: &Places, state: &State) -> Result<Ties> {
    if !state.has_ties {
        return Ok(Ties::default());
    }
    let table = places.own_table(TIES);
    let text = session.column(&format!("SELECT ties FROM {table}")).await?;
    serde_json::from_str(&text.concat())
        .map_err(|_| Error::Stop(format!("the row of {table} is damaged")))
}

/// Lets the session create these keys and triggers.
pub async fn equip(session: &mut Session, ties: &Ties) -> Result<()> {
    if !ties.triggers.is_empty() {
        session.allow_any_definer().await?;
    }
    session.allow_any_foreign_key().await
}

/// Finishes or undoes an interrupted switch. Returns whether there was one; the session then has other settings.
pub async fn repair(session: &mut Session, places: &Places, state: &State) -> Result<bool> {
    if !state.has_ties || !switches::is_interrupted(&mut session.connection, places.id).await? {
        return Ok(false);
    }
    tracing::info!(workflow = places.id, "repairing an interrupted switch");
    let ties = read(session, places, state).await?;
    equip(session, &ties).await?;
    session
        .lock_keys(&places.old_homes[0], KEYS_WAIT_SECONDS)
        .await?;
    let Err(error) = switches::repair(&mut session.connection, places.id).await else {
        if switches::is_interrupted(&mut session.connection, places.id).await? {
            return Err(Error::Stop(format!(
                "an interrupted switch could not be repaired: see the statements in {}",
                places.own_table(REPAIR)
            )));
        }
        return Ok(true);
    };
    let error = Error::from(error);
    if error.code() == Some(LOCK_WAIT_TIMEOUT) {
        // Applications lack a table until the repair is done, so it does not wait for their transactions.
        let tables = Vec::from_iter(
            ties.altered_by_switch(&ties.keys[0])
                .into_iter()
                .chain(ties.tables.clone()),
        );
        let condition = format!(
            "object_name IN ({}) AND lock_duration = 'TRANSACTION'",
            list(&tables)
        );
        let homes = [&places.old_homes[..], &places.new_homes].concat();
        let blockers = session.texts(&blockers_query(&homes, &condition)).await?;
        kill(session, &blockers).await;
    }
    Err(Error::Temporary(format!(
        "an interrupted switch is being repaired: {error}"
    )))
}
