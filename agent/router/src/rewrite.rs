//! Rewrites a client's SQL for the servers, sharded or not: applies routing rules, and fills in values that only the
//! router knows.

mod information_schema;
mod literal;
mod moving_tables;
mod own_tables;
pub mod parameters;

use vt_planner::metadata::{Fact, with_facts};
use vt_sql::{
    Kind, Traits,
    ddl::{decode, defined_table},
};

pub use self::information_schema::{Detour, INFORMATION_SCHEMA};
use crate::admission::Admission;
use crate::analysis::is_query;
use crate::analysis::prepare::{self, Source};
use crate::analysis::{Analysis, analyse};
use crate::backend::Worker;
use crate::backend::diagnostics::Diagnostics;
use crate::backend::route::find_replica_set;
use crate::error::RouterError;
use crate::state::{Database, Role, SYSTEM_SCHEMAS, State, Visibility};
use crate::users::Needs;

pub struct Rewriter<'a> {
    pub worker: &'a Worker,
    pub state: &'a State,
    /// The last statement's row counts and warnings, if no single server has them.
    pub diagnostics: Option<&'a Diagnostics>,
}

impl Rewriter<'_> {
    /// Analyses rewritten SQL and checks the user's rights again, because it may name other tables.
    fn analyse_rewritten(&self, text: &[u8]) -> Result<Analysis, RouterError> {
        let analysis = analyse(text, &self.state.common.lex)?;
        Admission::new(self.worker, self.state).check_rights(
            analysis.needs,
            &analysis.schemas,
            text,
        )?;
        Ok(analysis)
    }

    /// A cheap check whether the statement may need rewriting. False for nearly every statement.
    pub fn may_restate(&self, analysis: &Analysis) -> bool {
        analysis
            .traits
            .intersects(Traits::IDENTITY | Traits::ASKS_BACK)
            || self.lacks_database(analysis)
            || self.may_redirect()
            || self.state.pins.has_table_locks
    }

    /// Whether the statement runs on a replica set that does not have the session's unsharded keyspace.
    fn lacks_database(&self, analysis: &Analysis) -> bool {
        let (database, named) = (self.state.database(), &analysis.schemas);
        !named.is_empty()
            && matches!(database, Some(Database::Keyspace { .. }))
            && find_replica_set(&self.worker.topology.load(), database, named)
                .is_ok_and(|it| it.1.is_none())
            && self.worker.catalog_for(self.state, named, false).is_none()
    }

    /// Refuses a statement for another replica set that also has a table of the session's keyspace. That server would look
    /// for it in `information_schema`, which has tables such as `events`.
    pub fn check_one_replica_set(
        &self,
        sql: &[u8],
        analysis: &Analysis,
    ) -> Result<(), RouterError> {
        let (options, modes) = (&self.state.common.lex, self.state.modes());
        if self.lacks_database(analysis) && own_tables::has_any(sql, options, modes) {
            return Err(RouterError::SeveralReplicaSets {
                first: self.state.database_name().to_owned(),
                second: analysis.schemas.join(", "),
            });
        }
        Ok(())
    }

    fn may_redirect(&self) -> bool {
        self.worker.topology.has_rules() || self.state.common.database.is_none()
    }

    /// Rewrites the SQL for the servers, and updates `analysis` to match. `None` if nothing changes.
    pub fn restate(
        &self,
        sql: &[u8],
        analysis: &mut Analysis,
    ) -> Result<Option<Vec<u8>>, RouterError> {
        if let Some(text) = self.follow_moving_tables(sql, analysis)? {
            return Ok(Some(text));
        }
        let counts = analysis.first.rest.is_none();
        let filled = self.fill_facts(sql, analysis, counts)?;
        let routed = self.redirect(filled.as_deref().unwrap_or(sql), analysis)?;
        let text = routed.or(filled);
        self.check_one_replica_set(text.as_deref().unwrap_or(sql), analysis)?;
        Ok(text)
    }

    /// Fills in values that only the router knows, such as the user. With `counts`, also the last statement's counts.
    pub fn fill_facts(
        &self,
        sql: &[u8],
        analysis: &mut Analysis,
        counts: bool,
    ) -> Result<Option<Vec<u8>>, RouterError> {
        let state = &self.state;
        let diagnostics = self
            .diagnostics
            .filter(|_| counts && analysis.traits.intersects(Traits::ASKS_BACK));
        let lacks_database = self.lacks_database(analysis);
        if diagnostics.is_none() && !analysis.traits.intersects(Traits::IDENTITY) && !lacks_database
        {
            return Ok(None);
        }
        // Leave CONNECTION_ID() and USER() to the server in queries on system tables, which list its own values.
        let is_system = |name: &str| {
            SYSTEM_SCHEMAS
                .iter()
                .any(|it| name.eq_ignore_ascii_case(it))
        };
        let reads_server = analysis.schemas.iter().any(|it| is_system(it))
            || (is_system(state.database_name()) && analysis.needs != Needs::NONE);
        let user = |host: &str| {
            let name = format!("{}@{host}", state.user);
            Some(vt_sql::value::string("utf8mb4", name.as_bytes()))
        };
        let text = with_facts(sql, &state.common.lex, state.modes(), |fact| match fact {
            Fact::ConnectionId | Fact::User | Fact::CurrentUser if reads_server => None,
            Fact::ConnectionId => Some(format!("CAST({} AS UNSIGNED)", self.state.process.id)),
            Fact::User => user(&state.process.peer.ip().to_string()),
            Fact::CurrentUser => user("%"),
            Fact::Database => lacks_database
                .then(|| vt_sql::value::string("utf8mb4", state.database_name().as_bytes())),
            fact => Some(format!("CAST({} AS SIGNED)", diagnostics?.count(fact)?)),
        });
        if let Some(text) = &text {
            *analysis = analyse(text, &state.common.lex)?;
        }
        Ok(text)
    }

    /// A name in the SQL that a routing rule may redirect, if there is one.
    pub fn suspect(&self, sql: &[u8], named: &[String]) -> Option<String> {
        if !self.may_redirect() || matches!(self.state.database(), Some(Database::Shard { .. })) {
            return None;
        }
        let ready = self.worker.catalog.rules.of(self.worker.topology.load());
        let (options, own) = (&self.state.common.lex, self.state.database_name());
        ready.suspect(sql, options, own, named)
    }

    /// The keyspace for DDL that names none, in a session without a database.
    pub fn home_of(&self, analysis: &Analysis, sql: &[u8]) -> Option<String> {
        let first = &analysis.first;
        if first.kind != Kind::Ddl || first.rest.is_some() || !analysis.schemas.is_empty() {
            return None;
        }
        let ready = self.worker.catalog.rules.of(self.worker.topology.load());
        let table = defined_table(sql, &self.state.common.lex);
        ready.rules.home(table.as_deref()).map(str::to_owned)
    }

    /// Refuses SQL that a routing rule may redirect but that cannot be rewritten, such as the text of a PREPARE.
    pub fn check_unrouted(&self, sql: &[u8], named: &[String]) -> Result<(), RouterError> {
        match self.suspect(sql, named) {
            Some(name) if self.worker.topology.has_rules() => Err(RouterError::Unroutable(name)),
            _ => Ok(()),
        }
    }

    /// Refuses a table that has a rule, but whose name the session does not write in UTF-8: no rule would match it.
    fn check_name_charset(&self, sql: &[u8], named: &[String]) -> Result<(), RouterError> {
        if !self.worker.topology.has_rules() || sql.is_ascii() {
            return Ok(());
        }
        let charset = self.state.charset();
        if charset.starts_with("utf8") || charset == "binary" {
            return Ok(());
        }
        let text = decode(sql, &charset);
        let ready = self.worker.catalog.rules.of(self.worker.topology.load());
        let (options, own) = (&self.state.common.lex, self.state.database_name());
        match ready.suspect_outside_ascii(&text, options, own, named) {
            Some(name) => Err(RouterError::NameCharset(name)),
            None => Ok(()),
        }
    }

    /// Applies the routing rules. The user needs its rights at their targets, too.
    pub fn redirect(
        &self,
        sql: &[u8],
        analysis: &mut Analysis,
    ) -> Result<Option<Vec<u8>>, RouterError> {
        if let Some(Source::Text(text)) =
            prepare::source(&analysis.first, sql, &self.state.common.lex)
        {
            self.check_unrouted(&text, &analysis.schemas)?;
        }
        self.check_name_charset(sql, &analysis.schemas)?;
        if self.suspect(sql, &analysis.schemas).is_none() {
            return Ok(None);
        }
        let (state, kind) = (&self.state, &analysis.first.kind);
        let own = state.database().map(Database::name);
        let follows = is_query(kind) || matches!(kind, Kind::Show(_) | Kind::Explain { .. });
        if !follows || analysis.first.rest.is_some() {
            // These statements are not redirected. That suits DDL, but refuse any that touch a redirected table's rows.
            let start = analysis.first.span.of(sql).get(..8);
            let touches_rows = analysis.first.rest.is_some()
                || start.is_some_and(|it| it.eq_ignore_ascii_case(b"truncate"))
                || matches!(kind, Kind::LoadData { .. } | Kind::Handler | Kind::Do)
                || matches!(kind, Kind::Set(_) if analysis.visibility != Visibility::Nothing);
            if touches_rows {
                self.check_unrouted(sql, &analysis.schemas)?;
            }
            return Ok(None);
        }
        let role = match state.role() {
            // A session with read/write splitting must read its own writes, so it uses the primary's rules.
            Role::Split => Role::Primary,
            role => role,
        };
        let ready = self.worker.catalog.rules.of(self.worker.topology.load());
        let text = ready
            .rules
            .apply(sql, &state.common.lex, state.modes(), own, role.name());
        let text = text.map_err(RouterError::OverShards)?;
        if let Some(text) = &text {
            *analysis = self.analyse_rewritten(text)?;
        }
        // The planner asks whether the servers take another spelling for the same table.
        let is_misspelled = || {
            let (rules, own) = (&ready.rules, state.database_name());
            !rules
                .misspelled(sql, &state.common.lex, state.modes(), own)
                .is_empty()
        };
        if text.is_some() || is_misspelled() {
            analysis.is_planned = is_query(&analysis.first.kind);
        }
        Ok(text)
    }
}
