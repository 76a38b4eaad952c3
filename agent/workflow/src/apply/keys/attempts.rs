//! Counts the primaries that were lost in the middle of a switch. If one of its statements crashes mysqld, each new
//! primary would otherwise run it too, until the replica set has none left.

use super::state::{PROGRESS, State};
use crate::error::{Error, Result};
use crate::frame::session::{Session, number};
use crate::plan::{
    places::Places,
    resume::{Attempt, LOST_PRIMARIES_MAX},
    table::literal,
};

/// The attempt is a row of the progress table, which a switch locks anyway. Older engines ignore an unknown flow.
const FLOW: i32 = i32::MAX;
/// The upper bits of UUID_SHORT() are the time at which mysqld has started.
const RUN_OF_SERVER: &str = "CONCAT(@@server_uuid, ' ', UUID_SHORT() >> 24)";

/// The attempt that may begin now. Stops the workflow instead if too many primaries were lost; `resume` counts anew.
pub async fn next(session: &mut Session, places: &Places, state: &State) -> Result<Attempt> {
    let sql = format!(
        "SELECT {RUN_OF_SERVER}, MAX(last_key), MAX(copied_rows) FROM {} WHERE flow = {FLOW}",
        places.own_table(PROGRESS)
    );
    let [server, last_server, lost] = session.texts(&sql).await?.pop().unwrap_or_default();
    let last = Attempt {
        server: last_server,
        lost_primaries: number(&lost),
    };
    let attempt = Attempt::after(Some(&last).filter(|it| !it.server.is_empty()), server);
    if attempt.lost_primaries < LOST_PRIMARIES_MAX {
        return Ok(attempt);
    }
    commit_without_attempt(session, places, state).await?;
    Err(Error::Stop(format!(
        "the primary was lost during each of the last {LOST_PRIMARIES_MAX} attempts to switch, which may crash mysqld: \
         look at those tablets' error logs, and then cancel or resume the workflow"
    )))
}

/// Stores the attempt, in a transaction that has written the state and that the caller commits.
pub async fn store(session: &mut Session, places: &Places, attempt: &Attempt) -> Result<()> {
    let sql = format!(
        "REPLACE INTO {} SET flow = {FLOW}, last_key = {}, copied_rows = {}",
        places.own_table(PROGRESS),
        literal(&attempt.server),
        attempt.lost_primaries
    );
    session.run(&sql).await.map(drop)
}

/// Commits the state, and forgets the last attempt.
pub async fn commit_without_attempt(
    session: &mut Session,
    places: &Places,
    state: &State,
) -> Result<()> {
    state.write(session, places).await?;
    let sql = format!(
        "DELETE FROM {} WHERE flow = {FLOW}",
        places.own_table(PROGRESS)
    );
    session.run(&sql).await?;
    session.run("COMMIT").await.map(drop)
}
