//! Checks the user's rights before a statement is sent, and answers SHOW GRANTS. The rules are in `router::rights`.

use std::sync::Arc;
use std::time::Instant;

use vt_proto::atomic_commit::SCHEMA;
use vt_sql::{Kind, classify, ddl::decode};
use vt_wire::result_set::{Column, TextResult};

use super::{End, Session};
use crate::analysis::is_query;
use crate::backend::route::find_replica_set;
use crate::error::{CommitError, RouterError};
use crate::rights::{self, tables};
use crate::state::Database;
use crate::users::{Known, Needs};

impl Session {
    pub(super) fn known_user(&self) -> Option<&Arc<Known>> {
        self.state.account.as_ref().map(|account| &account.user)
    }

    /// Whether the user may see and end what others run.
    pub(super) fn is_administrator(&self) -> bool {
        self.known_user()
            .is_some_and(|user| user.rights_everywhere().admin)
    }

    /// Whether the user may run a text that needs this and names these keyspaces.
    pub(super) fn check_rights(
        &self,
        needs: Needs,
        named: &[String],
        text: &[u8],
    ) -> Result<(), RouterError> {
        let Some(user) = self.known_user() else {
            return Err(RouterError::UserDropped(self.state.user.clone()));
        };
        // Accounts have privileges there for atomic commits, which are for the router's statements alone.
        let is_internal = |it: &String| {
            it.eq_ignore_ascii_case(SCHEMA) && self.worker.topology.load().keyspace(it).is_none()
        };
        if named.iter().any(is_internal) {
            return Err(CommitError::InternalSchema.into());
        }
        if self.worker.topology.has_holds() || self.worker.topology.has_rules() {
            self.check_moving_tables(named, text)?;
        }
        let checked = rights::check(user, needs, self.state.database.as_ref(), named, text);
        let checked = checked.or_else(|error| self.check_tables(user, needs, (named, text), error));
        checked.map_err(|error| {
            match error {
                // A server refuses a query by its table (1142), also where the account has no right at all.
                RouterError::DatabaseDenied { user, database }
                    if is_query(&classify(text, &self.state.lex).kind) =>
                {
                    RouterError::RightMissing {
                        user,
                        lacking: needs.rights.to_string(),
                        place: database,
                    }
                }
                error => error,
            }
        })?;
        match self.leaves_schema(needs, named) {
            true => rights::check_information(user, text),
            false => Ok(()),
        }
    }

    /// Whether rights on single tables allow a text that the user's rights in whole keyspaces do not.
    fn check_tables(
        &self,
        user: &Known,
        needs: Needs,
        (named, text): (&[String], &[u8]),
        refusal: RouterError,
    ) -> Result<(), RouterError> {
        let database = self.state.database.as_ref();
        let mut keyspaces = named
            .iter()
            .map(String::as_str)
            .chain(database.map(Database::name));
        if !keyspaces.any(|it| user.table_grants(it).next().is_some()) {
            return Err(refusal);
        }
        let are_distinct = |keyspace: &str, one: &str, other: &str| {
            let snapshot = self.worker.topology.load();
            let catalog = self
                .worker
                .catalog
                .for_statement(&snapshot, Some(keyspace), &[]);
            let listed = catalog
                .vschema(keyspace)
                .into_iter()
                .flat_map(|it| it.tables());
            let is_one = |name: &[u8]| name == one.as_bytes() || name == other.as_bytes();
            listed.filter(|it| is_one(it.0)).count() == 2
        };
        // Only the names matter here, and they are granted in UTF-8.
        let sql = decode(text, &self.state.charset());
        let text = tables::Text {
            sql: sql.as_bytes(),
            options: &self.state.lex.for_utf8(),
            modes: self.state.modes(),
            database,
            named,
            are_distinct: &are_distinct,
        };
        tables::check(user, needs, &text, refusal)
    }

    /// Whether a text that names these keyspaces takes the session's connection out of its schema. It goes to the information schema
    /// then, for it cannot be without one again, and names without a keyspace are looked up there.
    fn leaves_schema(&self, needs: Needs, named: &[String]) -> bool {
        let own = self.state.database_name();
        let lease = self.state.lease.as_ref();
        // A session without a database may hold a connection that is in a keyspace's schema.
        let reads_without_database = own.is_empty() && needs != Needs::NONE;
        if (!reads_without_database && named.iter().all(|name| name == own))
            || lease.is_none_or(|lease| lease.connection.schema.is_none())
        {
            return false;
        }
        let snapshot = self.worker.topology.load();
        let found = find_replica_set(&snapshot, self.state.database.as_ref(), named);
        matches!(found, Ok((_, None)))
    }

    /// A row that is put into one shard by name may lie where its keyspace never looks for it.
    pub(super) fn check_shard(&self, kind: &Kind) -> Result<(), RouterError> {
        let is_there =
            matches!(&self.state.database, Some(Database::Shard { range, .. }) if !range.is_full());
        let inserts = matches!(kind, Kind::Insert | Kind::Replace | Kind::LoadData { .. });
        match is_there && inserts && self.state.variables.targeted_writes != Some(1) {
            true => Err(RouterError::construct(
                "INSERT into one shard by its name, where the keyspace might not find the row; \
                 select the keyspace without the shard, or SET vitrail_targeted_writes = 1",
            )),
            false => Ok(()),
        }
    }

    /// Whether the user may send one more statement now.
    pub(super) fn check_pace(&self) -> Result<(), RouterError> {
        let Some(account) = &self.state.account else {
            return Ok(());
        };
        match account.user.statements_per_second_max {
            Some(limit) if !account.seat.pace.admit(limit, Instant::now()) => {
                Err(RouterError::UserStatements {
                    user: self.state.user.clone(),
                    limit,
                })
            }
            _ => Ok(()),
        }
    }

    /// Whether the user may make it its database.
    pub(super) fn check_entry(&self, database: &Database) -> Result<(), RouterError> {
        let name = database.name();
        match self.known_user() {
            Some(user) if !rights::may_enter(user, name) => Err(rights::denied(user, name)),
            _ => Ok(()),
        }
    }

    pub(super) async fn show_grants(&mut self, sequence: u8) -> Result<(), End> {
        let lines = self.known_user().map(|user| rights::grants(user));
        let rows = lines
            .unwrap_or_default()
            .into_iter()
            .map(|line| vec![Some(line.into_bytes())]);
        let title = format!("Grants for {}@%", self.state.user);
        let result = TextResult {
            columns: vec![Column::text(title.as_bytes())],
            rows: rows.collect(),
        };
        self.reply_result(&result, sequence).await
    }

    /// `SELECT CURRENT_USER()` and its kin alone: a server would name the account of the router.
    pub(super) async fn reply_user(
        &mut self,
        asked: Asked,
        title: &[u8],
        sequence: u8,
    ) -> Result<(), End> {
        let host = match asked {
            Asked::CurrentUser => "%".to_owned(),
            Asked::User => self.state.process.peer.ip().to_string(),
        };
        let value = format!("{}@{host}", self.state.user);
        let result = TextResult {
            columns: vec![Column::text(title)],
            rows: vec![vec![Some(value.into_bytes())]],
        };
        self.reply_result(&result, sequence).await
    }
}

/// Which name of the user is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Asked {
    /// The account that was found.
    CurrentUser,
    /// The name and host that the client came with.
    User,
}

/// Longer texts ask for more than that.
const ASKED_LENGTH_MAX: usize = 64;

/// Whether a text asks for the user's name and for nothing else.
pub(super) fn asked(sql: &[u8]) -> Option<Asked> {
    // Every short statement comes here, and its last byte rules most of them out.
    if sql.len() > ASKED_LENGTH_MAX
        || !matches!(sql.trim_ascii_end().last(), Some(b')' | b'r' | b'R'))
    {
        return None;
    }
    let mut words = sql
        .split(|byte| byte.is_ascii_whitespace())
        .filter(|word| !word.is_empty());
    if !words.next()?.eq_ignore_ascii_case(b"select") {
        return None;
    }
    let name = words.next()?;
    if words.next().is_some() {
        return None;
    }
    let is = |known: &&str| name.eq_ignore_ascii_case(known.as_bytes());
    if ["current_user()", "current_user"].iter().any(is) {
        return Some(Asked::CurrentUser);
    }
    let users = ["user()", "session_user()", "system_user()"];
    users.iter().any(is).then_some(Asked::User)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_alone_is_answered_here() {
        for (sql, found) in [
            ("SELECT CURRENT_USER()", Some(Asked::CurrentUser)),
            ("select  current_user ", Some(Asked::CurrentUser)),
            ("SELECT USER()", Some(Asked::User)),
            ("SELECT SESSION_USER()", Some(Asked::User)),
            ("SELECT USER() FROM t", None),
            ("SELECT user FROM t", None),
            ("SELECT CONCAT(USER())", None),
            ("", None),
        ] {
            assert_eq!(asked(sql.as_bytes()), found, "{sql}");
        }
    }
}
