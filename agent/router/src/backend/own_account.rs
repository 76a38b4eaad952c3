//! Statements that the router runs for itself, each in a separate transaction: for sequences, and for checks of tables.
//!
//! The routers' own account has all rights, so it reads only `information_schema` and the schema `vitrail`. A user can
//! replace any other table by a view, whose functions would run with those rights. Statements on a keyspace's tables
//! therefore run with that keyspace's account.

use std::rc::Rc;
use std::sync::Arc;

use vt_interpreter::Row;
use vt_planner::sharding::{NEUTRAL_SCHEMA, Part, Shard};
use vt_proto::user::User;
use vt_sql::Traits;
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Summary;
use vt_wire::{Capabilities, collation};

use super::internal::{request, run_once};
use super::{Failure, Target, Worker};
use crate::error::RouterError;
use crate::observe::processlist::Process;
use crate::state::State;

/// MySQL's statistics cache shows AUTO_INCREMENT counters up to a day old. The others decide how SHOW CREATE writes a
/// definition, which the router must parse whatever the server's defaults are.
const SETTINGS: [(&str, &str); 3] = [
    ("information_schema_stats_expiry", "0"),
    ("sql_mode", "STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION"),
    ("sql_quote_show_create", "ON"),
];

/// MySQL's errors for a missing privilege, schema and table. The agent of the release before may not make a table yet.
pub const WITHOUT_INTERNAL_TABLE: [u16; 3] = [1142, 1049, 1146];

#[derive(Clone, Copy)]
pub struct OwnAccount<'a> {
    pub worker: &'a Worker,
    /// KILL of this process ends the statement.
    pub process: &'a Arc<Process>,
}

impl<'a> OwnAccount<'a> {
    /// Access to the routers' own account, for work on behalf of this client session.
    #[must_use]
    pub fn of(worker: &'a Worker, state: &'a State) -> Self {
        let process = &state.process;
        Self { worker, process }
    }

    /// A session without a user, which logs in with the routers' own account.
    #[must_use]
    pub fn session(self) -> State {
        let mut state = State::beside(self.process.id.into(), self.process);
        state.common.capabilities = Capabilities::PROTOCOL_41;
        state.set_collation(collation::OF_SERVER);
        state
    }

    /// Like `session`, with these variables.
    #[must_use]
    pub fn session_with(self, settings: &[(&str, &[u8])]) -> State {
        let (mut state, settings) = (self.session(), settings.iter());
        let settings = settings.map(|(name, value)| (name.as_bytes().to_vec(), value.to_vec()));
        state.common.settings = Rc::new(settings.collect());
        state
    }

    /// A session that can read the tables of this keyspace and update its counters, and nothing else.
    pub fn session_in(self, keyspace: &str) -> Result<State, RouterError> {
        let unknown = |_| RouterError::UnknownDatabase(keyspace.to_owned());
        let account = User::of_keyspace(&keyspace.parse().map_err(unknown)?);
        let mut state = self.session();
        state.user = account.name.to_string();
        state.keyspace_account = Some(Arc::new(account));
        Ok(state)
    }

    /// Runs a query on `information_schema` and returns its rows.
    pub async fn catalog_rows(self, part: &Part) -> Result<Vec<Row>, Failure> {
        rows_of(&self.run(self.session(), part).await?.1)
    }

    /// Like `catalog_rows`, on the kind of tablet that the client's session reads.
    pub async fn rows_beside(self, client: &State, part: &Part) -> Result<Vec<Row>, Failure> {
        let mut state = self.session();
        state.common.database.clone_from(&client.common.database);
        rows_of(&self.run(state, part).await?.1)
    }

    pub async fn table_rows(self, keyspace: &str, part: &Part) -> Result<Vec<Row>, Failure> {
        rows_of(&self.run(self.session_in(keyspace)?, part).await?.1)
    }

    /// Runs DDL with a user's account. Without such a user, it has the routers' own.
    pub async fn change_as(
        self,
        user: &str,
        shard: &Shard,
        sql: Vec<u8>,
    ) -> Result<Summary, Failure> {
        let mut state = self.session();
        if let Some(user) = self.worker.topology.load().user(user) {
            state.user = user.name.to_string();
        }
        let part = Part::new(shard.set, NEUTRAL_SCHEMA.to_owned(), sql);
        Ok(self.run(state, &part).await?.0)
    }

    pub async fn change_table(self, keyspace: &str, part: &Part) -> Result<Summary, Failure> {
        Ok(self.run(self.session_in(keyspace)?, part).await?.0)
    }

    /// Runs one planned statement in the session `state`. An error from the server becomes a `Failure`.
    async fn run(self, mut state: State, part: &Part) -> Result<(Summary, Vec<u8>), Failure> {
        let replica_set = self.worker.catalog.set(part.set);
        let target = Target {
            replica_set: replica_set.ok_or(RouterError::NoKeyspace)?,
            schema: part.schema.as_str().into(),
        };
        let settings = SETTINGS.map(|(name, value)| (name.into(), value.into()));
        state.common.settings = Rc::new(settings.into());
        let mut request = request(&part.text.bytes, &state)?;
        // The statement leaves no session state on the connection, so the next one needs no reset.
        (request.traits, request.keeps_insert_id) = (Traits::NONE, true);
        request.target = Some(target);
        run_once(self.worker.side(), &mut state, &mut request).await
    }
}

pub fn rows_of(answer: &[u8]) -> Result<Vec<Row>, Failure> {
    let result = TextResult::parse(answer, Capabilities::PROTOCOL_41);
    Ok(result.map_err(RouterError::from)?.rows)
}

/// Turns an "unknown table" or "unknown database" error into `None`.
pub fn if_table_exists<T>(result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    /// MySQL's ER_BAD_DB_ERROR and ER_NO_SUCH_TABLE.
    const MISSING: [u16; 2] = [1049, 1146];
    match result {
        Err(Failure::Answer(error)) if MISSING.contains(&error.code()) => Ok(None),
        other => other.map(Some),
    }
}

/// Parses a result field as an unsigned integer.
pub fn number(field: Option<&Option<Vec<u8>>>) -> Option<u64> {
    std::str::from_utf8(field?.as_deref()?).ok()?.parse().ok()
}
