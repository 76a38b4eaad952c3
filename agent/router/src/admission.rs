//! Decides whether a session may send a statement: by its user's rights and limits, and by the workflows under way.
//! The rules for rights are in `rights`.

mod workflows;

use std::time::Instant;

use vt_proto::atomic_commit::SCHEMA;
use vt_proto::user::User;
use vt_sql::{Kind, Statement, Traits, classify, ddl::decode, statements};

use self::workflows::check_unparked;
use crate::analysis::{Analysis, is_query};
use crate::backend::Worker;
use crate::backend::route::find_replica_set;
use crate::error::{CommitError, RouterError};
use crate::overload::work::Sort;
use crate::rights::{self, tables, xa::has_reserved_format};
use crate::state::{Database, Role, State};
use crate::users::Needs;

#[derive(Clone, Copy)]
pub struct Admission<'a> {
    worker: &'a Worker,
    state: &'a State,
}

impl<'a> Admission<'a> {
    #[must_use]
    pub fn new(worker: &'a Worker, state: &'a State) -> Self {
        Self { worker, state }
    }

    pub fn check_query(&self, analysis: &Analysis, sql: &[u8]) -> Result<(), RouterError> {
        self.check_rights(analysis.needs, &analysis.schemas, sql)?;
        if analysis.traits.contains(Traits::IMPLICIT_COMMIT) {
            self.check_workflows(&analysis.schemas, sql)?;
        }
        if matches!(analysis.first.kind, Kind::Show(_) | Kind::LockTables) {
            // Keep dump tools from a moved table's stale copy, even if this router has not heard of the move yet.
            check_unparked(sql, &self.state.common.lex)?;
        }
        if analysis.traits.intersects(Traits::OF_XA) {
            self.check_xa(analysis, sql)
        } else {
            Ok(())
        }
    }

    fn check_xa(&self, analysis: &Analysis, sql: &[u8]) -> Result<(), RouterError> {
        let lex = &self.state.common.lex;
        if has_reserved_format(sql, lex) {
            return Err(CommitError::ReservedFormat.into());
        }
        // Refuse to end an XA transaction in a query with LOAD DATA LOCAL: such a query is forwarded whole, so the
        // router could not check who owns the transaction.
        let ends = |it: Statement| it.kind == Kind::Xa && it.traits.contains(Traits::XA_OVER);
        if analysis.uploads && !self.state.is_administrator() && statements(sql, lex).any(ends) {
            return Err(CommitError::XaBesideUpload.into());
        }
        if matches!(self.state.role(), Role::Replica | Role::Rdonly) {
            Err(RouterError::XaOnReplica)
        } else {
            Ok(())
        }
    }

    /// Checks that the user has the rights in `needs` for SQL that names the keyspaces in `named`.
    pub fn check_rights(
        &self,
        needs: Needs,
        named: &[String],
        text: &[u8],
    ) -> Result<(), RouterError> {
        let Some(user) = self.state.known_user() else {
            return Err(RouterError::UserDropped(self.state.user.clone()));
        };
        // Users' accounts have privileges on the internal schema for atomic commits, but only the router may use them.
        let is_internal = |it: &String| {
            it.eq_ignore_ascii_case(SCHEMA) && self.worker.topology.load().keyspace(it).is_none()
        };
        if named.iter().any(is_internal) {
            return Err(CommitError::InternalSchema.into());
        }
        if self.worker.topology.has_holds() || self.worker.topology.has_rules() {
            self.check_moving_tables(named, text)?;
        }
        let checked = rights::check(user, needs, self.state.database(), named, text);
        let checked = checked.or_else(|error| self.check_tables(user, needs, (named, text), error));
        checked.map_err(|error| {
            match error {
                // For a query, report a table error (1142) as MySQL does, even with no rights in the database.
                RouterError::DatabaseDenied { user, database }
                    if is_query(&classify(text, &self.state.common.lex).kind) =>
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
        if self.leaves_schema(needs, named) {
            rights::check_information(user, text)
        } else {
            Ok(())
        }
    }

    /// Checks whether grants on single tables allow SQL that the user's keyspace-wide rights do not.
    fn check_tables(
        &self,
        user: &User,
        needs: Needs,
        (named, text): (&[String], &[u8]),
        refusal: RouterError,
    ) -> Result<(), RouterError> {
        let database = self.state.database();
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
        // Only the names matter here, and grants store them in UTF-8.
        let sql = decode(text, &self.state.charset());
        let text = tables::Text {
            sql: sql.as_bytes(),
            options: &self.state.common.lex.for_utf8(),
            modes: self.state.modes(),
            database,
            named,
            are_distinct: &are_distinct,
        };
        tables::check(user, needs, &text, refusal)
    }

    /// Whether SQL that names these keyspaces runs outside the connection's default schema. MySQL cannot unset that
    /// schema, so the connection uses `information_schema`, and unqualified names resolve there.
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
        let found = find_replica_set(&snapshot, self.state.database(), named);
        matches!(found, Ok((_, None)))
    }

    /// Enforces the user's limit on statements per second, but lets a transaction end and release its locks.
    pub fn check_pace(&self, sort: Sort) -> Result<(), RouterError> {
        let is_limited = !matches!(sort, Sort::End | Sort::Control);
        let Some(account) = self.state.common.account.as_ref().filter(|_| is_limited) else {
            return Ok(());
        };
        match account.user.statements_per_second_max {
            Some(limit) if !account.permit.pace.admit(limit, Instant::now()) => {
                Err(RouterError::UserStatements {
                    user: self.state.user.clone(),
                    limit,
                })
            }
            _ => Ok(()),
        }
    }

    /// Checks that the user may select this database.
    pub fn check_entry(&self, database: &Database) -> Result<(), RouterError> {
        let name = database.name();
        match self.state.known_user() {
            Some(user) if !rights::may_enter(user, name) => Err(rights::denied(user, name)),
            _ => Ok(()),
        }
    }
}
