//! Refuses statements that would stop a workflow, or read the copy of a moving table that is not in use.

use vt_proto::moves::PARKED_PREFIX;
use vt_sql::ddl::{DdlStatement, NameCase, ObjectName, Operation, decode};
use vt_sql::{IgnoreCase, Kind, LexOptions, Lexer, Traits};
use vt_wire::error_code::NO_SUCH_TABLE;

use super::Admission;
use crate::error::{RouterError, WorkflowError};

/// Refuses SQL that names the unused ("parked") copy of a moving table: a dump would save its stale rows.
pub(super) fn check_unparked(sql: &[u8], options: &LexOptions) -> Result<(), RouterError> {
    let names = Lexer::new(sql, options).filter(|it| it.kind.is_name());
    match names
        .map(|it| it.span.name_of(sql))
        .find(|it| it.starts_with(PARKED_PREFIX.as_bytes()))
    {
        None => Ok(()),
        Some(name) => Err(RouterError::of_server(
            NO_SUCH_TABLE,
            b"42S02",
            format!(
                "vitrail: table {:.64} is a move's unused copy, and its rows are not current; leave it out, or finish the move: see `vtctl workflow list`",
                String::from_utf8_lossy(&name)
            ),
        )),
    }
}

impl Admission<'_> {
    /// Refuses SQL that names the unused copy of a table that is moving, or creates a view or routine on such a table.
    pub(super) fn check_moving_tables(
        &self,
        named: &[String],
        sql: &[u8],
    ) -> Result<(), RouterError> {
        let (snapshot, options) = (self.worker.topology.load(), &self.state.common.lex);
        let keyspaces = named
            .iter()
            .map(String::as_str)
            .chain([self.state.database_name()]);
        let workflows = keyspaces
            .filter_map(|it| snapshot.keyspace(it))
            .flat_map(|it| &it.workflows);
        let mut moves = workflows
            .filter(|it| it.table_switches.is_some() || !it.moving_schemas.is_empty())
            .peekable();
        if moves.peek().is_none() {
            return Ok(());
        }
        check_unparked(sql, options)?;
        let is_definition = |it: &vt_sql::Statement| {
            it.kind == Kind::Ddl && !it.traits.contains(Traits::TEMPORARY_TABLE)
        };
        for statement in vt_sql::statements(sql, options).filter(is_definition) {
            let ddl = DdlStatement::parse_within(sql, statement.span, options);
            let words = ddl.words();
            let refers = ddl.operation != Operation::Drop
                && words
                    .find("VIEW TRIGGER PROCEDURE FUNCTION EVENT")
                    .is_some();
            let names = |table: &str| {
                !table.is_empty()
                    && words
                        .positions()
                        .any(|at| words.lowercase(at) == table.to_lower_name())
            };
            if let Some(workflow) = moves.clone().find(|it| refers && names(&it.table)) {
                return Err(WorkflowError::InWorkflow(workflow.name.clone()).into());
            }
        }
        Ok(())
    }

    /// Refuses DDL that would stop a workflow. It ignores the case of names, because the servers may.
    pub fn check_workflows(&self, schemas: &[String], sql: &[u8]) -> Result<(), RouterError> {
        let snapshot = self.worker.topology.load();
        let own = self.state.database_name();
        let named = schemas.iter().map(String::as_str).chain([own]);
        let named = named.filter_map(|it| snapshot.keyspace(it));
        let busy = Vec::from_iter(named.filter(|it| !it.workflows.is_empty()));
        if busy.is_empty() {
            return Ok(());
        }
        let decoded = decode(sql, &self.state.charset());
        let (sql, case) = (decoded.as_bytes(), NameCase::Insensitive);
        let options = self.state.common.lex.for_utf8();
        for statement in vt_sql::statements(sql, &options) {
            if !matches!(statement.kind, vt_sql::Kind::Ddl)
                || statement.traits.contains(vt_sql::Traits::TEMPORARY_TABLE)
            {
                continue;
            }
            let ddl = DdlStatement::parse_within(sql, statement.span, &options);
            let [changed, redefined] = [ddl.changed_tables(), ddl.redefined_tables()]
                .map(|all| Vec::from_iter(all.iter().map(ObjectName::texts)));
            for keyspace in &busy {
                let is_own = |(schema, _): &&(Option<String>, String)| {
                    case.same(schema.as_deref().unwrap_or(own), keyspace.name.as_str())
                };
                let mut tables = changed.iter().filter(is_own).peekable();
                let is_redefined = |table: &String| {
                    let mut own = redefined.iter().filter(is_own);
                    own.any(|it| case.may_mean(&it.1, table))
                };
                let is_concerned = changed.is_empty() || tables.peek().is_some();
                let is_hit = |table: &str| {
                    table.is_empty() && is_concerned
                        || tables.clone().any(|it| case.may_mean(&it.1, table))
                };
                let mut all = keyspace.workflows.iter();
                if let Some(workflow) =
                    all.find(|it| is_hit(&it.table) || it.related_tables.iter().any(is_redefined))
                {
                    return Err(WorkflowError::InWorkflow(workflow.name.clone()).into());
                }
            }
        }
        Ok(())
    }
}
