//! Turns the parts of a plan and the router's own statements into requests, and runs those whose result the router
//! reads itself.

use vt_planner::sharding::{Part, Refusal};
use vt_sql::Traits;
use vt_wire::packet::{HEADER_LENGTH, put_packet};
use vt_wire::result_set::TextResult;
use vt_wire::scanner::{Answer, Summary};

use super::Executor;
use crate::backend::diagnostics::Diagnostics;
use crate::backend::internal;
use crate::backend::internal::without_error;
use crate::backend::sink::Goal;
use crate::backend::streams::Streams;
use crate::backend::{Failure, PreparedUse, Request, Target, Worker};
use crate::catalog::Reach;
use crate::error::RouterError;
use crate::net::socket::Channel;
use crate::observe::metrics::QueryKind;
use crate::state::{Database, Prepared};

pub const COM_STMT_PREPARE: u8 = 0x16;
const COM_STMT_EXECUTE: u8 = 0x17;

/// A statement rewritten for one server.
#[derive(Debug, Clone)]
pub struct ServerStatement {
    /// `None` means the session's current server.
    pub target: Option<Target>,
    pub sql: Vec<u8>,
}

impl Executor<'_> {
    pub(super) fn target_of(&self, part: &Part) -> Result<Target, RouterError> {
        let mut target = self.worker.catalog.home(part.set, &part.schema)?;
        // Planned SQL qualifies its tables. In a session that targets shards it does not, so select the schema.
        if matches!(self.state.common.database, Some(Database::Shard { .. })) {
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

    pub(super) fn request_for(&self, statement: &ServerStatement) -> Result<Request, RouterError> {
        // MySQL closes the connection on an oversized packet, which would look like the loss of a primary.
        let limit = self.shared.packet_length_max;
        if statement.sql.len() >= limit {
            return Err(RouterError::ShardStatementTooLong(limit));
        }
        let mut request = internal::request(&statement.sql, self.state)?;
        request.target.clone_from(&statement.target);
        request.reads_snapshot &= self.context.reads_snapshot;
        request.reach = reach_of(self, &statement.sql, request.writes());
        request.names.clone_from(&self.context.names);
        request.origins.clone_from(&self.context.origins);
        self.context.spare_connection(&mut request);
        Ok(request)
    }

    /// Builds a request. With `is_binary` the statement is prepared and executed, and the caller must close it.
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
        let prepared = Prepared::new(&wire, self.state.common.lex);
        self.state.statements.insert(id, prepared);
        // COM_STMT_EXECUTE with no cursor, one iteration and no parameters.
        let execute = [&[COM_STMT_EXECUTE][..], &id.to_le_bytes(), &[0, 1, 0, 0, 0]].concat();
        request.wire.clear();
        put_packet(&mut request.wire, 0, &execute);
        request.prepared = Some(PreparedUse::Execute(id));
        Ok(request)
    }

    /// Runs a request and keeps its answer, which may be an error.
    pub async fn run_kept(
        &mut self,
        request: &mut Request,
        kind: QueryKind,
    ) -> Result<(Summary, Vec<u8>), Failure> {
        let mut answer = Vec::new();
        let summary = self.run(request, kind, Goal::Kept(&mut answer)).await?;
        Ok((summary, answer))
    }

    /// Runs a statement and returns its buffered response, which may be an error packet.
    pub(super) async fn ask(
        &mut self,
        statement: &ServerStatement,
    ) -> Result<(Summary, Vec<u8>), Failure> {
        let mut request = self.request_for(statement)?;
        let kind = if request.is_read_only {
            QueryKind::read
        } else {
            QueryKind::write
        };
        self.run_kept(&mut request, kind).await
    }

    /// Like `ask`, but an error from the server becomes a `Failure`.
    pub(super) async fn require(
        &mut self,
        statement: &ServerStatement,
    ) -> Result<(Summary, Vec<u8>), Failure> {
        without_error(self.ask(statement).await?)
    }

    /// Like `require`, for a statement that begins a transaction or sets a savepoint. It goes to the server with the
    /// next one, so that must follow before the client's statement ends.
    pub(super) async fn require_with_next(
        &mut self,
        statement: &ServerStatement,
    ) -> Result<(), Failure> {
        let mut request = self.request_for(statement)?;
        // Only a server knows the access mode of such a transaction, and other replica sets must join with it.
        request.may_wait =
            self.state.is_in_transaction() || !self.transaction.may_begin_read_only(self.state);
        without_error(self.run_kept(&mut request, QueryKind::write).await?).map(drop)
    }

    /// Runs one of the router's own queries and parses its result.
    pub async fn result_of(&mut self, statement: &ServerStatement) -> Result<TextResult, Failure> {
        self.state.check_interrupt()?;
        let (_, answer) = self.require(statement).await?;
        let capabilities = self.state.shared_capabilities();
        Ok(TextResult::parse(&answer, capabilities).map_err(RouterError::from)?)
    }

    /// Prepares a statement on a server and closes it again. Returns the response, or fails with the server's error.
    pub async fn prepare_only(&mut self, text: &ServerStatement) -> Result<Vec<u8>, Failure> {
        let mut request = self.request_in(text, true)?;
        let id = request.execution().ok_or(Refusal::Confused)?;
        request.wire = self.state.statements[&id].prepare_wire.to_vec();
        (request.answer, request.prepared) = (Answer::Prepare, Some(PreparedUse::Prepare(id)));
        (request.traits, request.is_read_only) = (Traits::NONE, true);
        let result = self.run_kept(&mut request, QueryKind::prepare).await;
        self.state.close_statement(id);
        Ok(without_error(result?)?.1)
    }

    /// Runs queries on their replica sets in parallel, while `read` consumes their rows.
    pub(super) async fn read_in_parallel<T>(
        &mut self,
        requests: Vec<Request>,
        read: impl AsyncFnOnce(Streams, &mut Channel) -> Result<T, Failure>,
    ) -> Result<(T, Diagnostics), Failure> {
        self.state.check_interrupt()?;
        if !self.state.is_autocommit() && !self.state.is_in_transaction() {
            self.begin_at(requests.first().and_then(|it| it.target.as_ref()))
                .await?;
        }
        let read = async |streams| read(streams, self.client).await;
        self.transaction
            .read_in_parallel(self.worker, self.state, requests, read)
            .await
    }

    /// A statement for the session's own connection.
    pub fn here(&self, sql: impl Into<Vec<u8>>) -> ServerStatement {
        ServerStatement {
            target: self.state.lease_target(),
            sql: sql.into(),
        }
    }
}

/// The rows that SQL from the planner may read or write.
pub fn reach_of(executor: &Executor<'_>, planned: &[u8], writes: bool) -> Reach {
    if executor.context.has_checked_functions {
        Reach::ALL
    } else {
        executor
            .worker
            .catalog
            .reach_of(planned, writes, executor.state)
    }
}

/// The target for the unsharded keyspaces that a statement names. It may differ from the open transaction's.
pub(super) fn unsharded_target(worker: &Worker, named: &[String]) -> Option<Target> {
    let snapshot = worker.topology.load();
    let mut shards = named
        .iter()
        .filter_map(|it| snapshot.keyspace(it)?.shards.first());
    shards.next().map(Target::of)
}
