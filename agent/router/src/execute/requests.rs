//! Turns the parts of a plan and the router's own statements into requests, and runs those whose result the router
//! reads itself.

use vt_planner::sharding::Part;
use vt_wire::packet::{HEADER_LENGTH, put_packet};
use vt_wire::result_set::TextResult;
use vt_wire::scanner::Summary;

use super::Executor;
use crate::backend::internal;
use crate::backend::internal::server_error;
use crate::backend::sink::Goal;
use crate::backend::{Failure, PreparedUse, Request, Target};
use crate::error::RouterError;
use crate::observe::metrics::QueryKind;
use crate::state::{Database, Prepared};

pub const COM_STMT_PREPARE: u8 = 0x16;
const COM_STMT_EXECUTE: u8 = 0x17;

/// A statement as one server gets it.
#[derive(Debug, Clone)]
pub struct ServerStatement {
    /// `None`: wherever the session is.
    pub target: Option<Target>,
    pub sql: Vec<u8>,
}

impl Executor<'_> {
    pub(super) fn target_of(&self, part: &Part) -> Result<Target, RouterError> {
        let mut target = self.worker.catalog.home(part.set, &part.schema)?;
        // Plans name tables with their schemas. The statements of a session that targets shards do not.
        if matches!(self.state.database, Some(Database::Shard { .. })) {
            target.schema = part.schema.as_str().into();
        }
        Ok(target)
    }

    pub fn statement_of(&self, part: Part) -> Result<ServerStatement, RouterError> {
        Ok(ServerStatement {
            target: Some(self.target_of(&part)?),
            sql: part.text.bytes,
        })
    }

    /// Where the unsharded keyspaces are that a statement names. That may be another replica set than the open transaction's.
    pub(super) fn unsharded_target(&self, named: &[String]) -> Option<Target> {
        let snapshot = self.worker.topology.load();
        let mut shards = named
            .iter()
            .filter_map(|it| snapshot.keyspace(it)?.shards.first());
        shards.next().map(|it| Target {
            replica_set: it.replica_set.clone().into(),
            schema: it.schema.as_str().into(),
        })
    }

    pub(super) fn request_for(&self, statement: &ServerStatement) -> Result<Request, RouterError> {
        // A server ends the connection for such a packet, which would look like the loss of a primary.
        let limit = self.shared.packet_length_max;
        if statement.sql.len() >= limit {
            return Err(RouterError::ShardStatementTooLong(limit));
        }
        let mut request = internal::request(&statement.sql, self.state)?;
        request.target.clone_from(&statement.target);
        request.names.clone_from(&self.context.names);
        request.origins.clone_from(&self.context.origins);
        self.context.spare_connection(&mut request);
        Ok(request)
    }

    /// For binary rows the statement is prepared and executed at once, and the caller closes it.
    pub fn request_in(
        &mut self,
        statement: &ServerStatement,
        is_binary: bool,
    ) -> Result<Request, RouterError> {
        let mut request = self.request_for(statement)?;
        if !is_binary {
            return Ok(request);
        }
        let (id, sql) = (self.state.take_statement_id(), &statement.sql[..]);
        let mut wire = Vec::with_capacity(sql.len() + HEADER_LENGTH + 1);
        put_packet(&mut wire, 0, &[&[COM_STMT_PREPARE], sql].concat());
        let prepared = Prepared::new(&wire, self.state.lex);
        self.state.statements.insert(id, prepared);
        // No cursor, once, no values.
        let execute = [&[COM_STMT_EXECUTE][..], &id.to_le_bytes(), &[0, 1, 0, 0, 0]].concat();
        request.wire.clear();
        put_packet(&mut request.wire, 0, &execute);
        request.prepared = Some(PreparedUse::Execute(id));
        Ok(request)
    }

    /// Runs a statement and keeps its answer, which may be an error.
    pub(super) async fn ask(
        &mut self,
        statement: &ServerStatement,
    ) -> Result<(Summary, Vec<u8>), Failure> {
        let mut request = self.request_for(statement)?;
        let mut answer = Vec::new();
        let kind = match request.is_read_only {
            true => QueryKind::read,
            false => QueryKind::write,
        };
        let summary = self
            .run(&mut request, kind, Goal::Kept(&mut answer))
            .await?;
        Ok((summary, answer))
    }

    /// The same where a server's error is a failure.
    pub(super) async fn require(
        &mut self,
        statement: &ServerStatement,
    ) -> Result<(Summary, Vec<u8>), Failure> {
        let (summary, answer) = self.ask(statement).await?;
        match summary.error {
            Some(code) => Err(server_error(&answer, code).into()),
            None => Ok((summary, answer)),
        }
    }

    /// The rows that answer a query of the router's own.
    pub async fn result_of(&mut self, statement: &ServerStatement) -> Result<TextResult, Failure> {
        self.state.check_interrupt()?;
        let (_, answer) = self.require(statement).await?;
        let capabilities = self.state.shared_capabilities();
        Ok(TextResult::parse(&answer, capabilities).map_err(RouterError::from)?)
    }

    /// A statement for the session's own connection.
    pub(super) fn here(&self, sql: impl Into<Vec<u8>>) -> ServerStatement {
        ServerStatement {
            target: self.state.lease_target(),
            sql: sql.into(),
        }
    }
}
