//! Cleans up after a workflow: drops its state and copies, and keeps only the tables that are in use.

use super::state::State;
use super::ties;
use crate::error::Result;
use crate::frame::session::Session;
use crate::plan::{places::Places, ties::Ties};

/// Safe to interrupt and repeat. The caller must have checked that `switched` tells which tables are in use.
pub async fn clean(
    session: &mut Session,
    places: &Places,
    state: Option<State>,
    switched: bool,
) -> Result<()> {
    // Without a stored state, the workflow has created nothing, so schemas named like its shards are not dropped.
    if let Some(state) = state {
        let cleaning = State {
            is_cleaning: true,
            switched,
            ..state
        };
        cleaning.commit(session, places).await?;
        let ties = ties::read(session, places, &cleaning).await?;
        drop_copies(session, places, switched.then_some(&ties)).await?;
    }
    session.drop_state(places.id).await
}

/// Drops the unused copies as whole schemas. MySQL rewrites DROP TABLE for the binary log, which would lose the SQL
/// comment that marks the statement as the workflow's own.
///
/// After a switch, `carried` has the views and programs that the new shards have got.
pub async fn drop_copies(
    session: &mut Session,
    places: &Places,
    carried: Option<&Ties>,
) -> Result<()> {
    let mut schemas = [
        places.parked_old(),
        places.parked_new(),
        vec![places.links()],
    ]
    .concat();
    if places.is_sharding() && carried.is_none() {
        schemas.extend_from_slice(&places.new_homes);
    }
    // An old schema is dropped only if it is empty: somebody may have created objects in it since the switch.
    for home in places.old_homes.chunks(1) {
        if places.is_sharding()
            && let Some(ties) = carried
            && session.tables(&home[0]).await?.is_empty()
            && session.other_objects(home, ties).await?.is_empty()
        {
            schemas.extend_from_slice(home);
        }
    }
    for schema in schemas {
        session.drop_schema(places.id, &schema).await?;
    }
    Ok(())
}
