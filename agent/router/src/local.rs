//! Statements that the router answers itself, such as SHOW DATABASES, SHOW PROCESSLIST, KILL, VEXPLAIN and Vitess'
//! commands.
//!
//! It writes nothing to the client: each answer is a [`LocalReply`], which the session sends. [`LocalStatement`] lists
//! the statements that the classifier knows, and `vitess::answer_command` those that only routers know.

pub mod alter;
pub mod barred;
pub mod databases;
pub mod diagnostics;
pub mod engine;
mod events;
mod explain;
mod export;
pub mod keyspace_defaults;
pub mod keyspaces;
mod long_transactions;
mod migrations;
mod moved_timestamps;
pub mod named_statements;
pub mod processes;
mod programs;
pub mod recording;
mod reply;
pub mod status;
pub mod time_zone;
mod user;
pub mod vitess;
mod vschema;
pub mod writes;
pub mod xa;

use vt_proto::atomic_commit::TransactionMode;
use vt_sql::{Plan, Statement};
use vt_wire::result_set::Column;

use self::processes::Processes;
pub use self::reply::LocalReply;
use crate::analysis::Analysis;
use crate::backend::Worker;
use crate::error::RouterError;
use crate::execute::Executor;
use crate::observe::metrics::QueryKind;
use crate::state::State;
use crate::state::variables::{self, Mode, Variable, Variables};
use crate::transaction::chosen_mode;

/// A statement that the router answers itself, with the arguments taken from its text.
pub enum LocalStatement {
    Use,
    ChangeKeyspace,
    Set,
    Variable(Variable),
    Keyspaces,
    Processlist { full: bool },
    Queries,
    Sessions,
    Grants,
    Explain { from: usize },
    Kill(vt_sql::Kill),
    ConnectionId,
    User(user::UserName),
}

impl LocalStatement {
    /// Recognizes a statement that the router answers itself. `None` for all others.
    pub fn of(analysis: &Analysis, sql: &[u8]) -> Option<Self> {
        let text = analysis.first.span.of(sql);
        Some(match analysis.plan {
            Plan::Use => Self::Use,
            Plan::ExpectKeyspace => Self::ChangeKeyspace,
            Plan::SetOfRouter => Self::Set,
            Plan::ShowKeyspaces => Self::Keyspaces,
            Plan::ShowProcesslist { full } => Self::Processlist { full },
            Plan::ShowQueries => Self::Queries,
            Plan::ShowSessions => Self::Sessions,
            Plan::ShowGrants => Self::Grants,
            Plan::Vexplain { from } => Self::Explain { from },
            Plan::Kill(kill) => Self::Kill(kill),
            _ if analysis.first.rest.is_some() => return None,
            _ if is_connection_id(analysis, sql) => Self::ConnectionId,
            _ if let Some(variable) = variables::asked(text) => Self::Variable(variable),
            _ => Self::User(user::asked(text)?),
        })
    }

    pub async fn answer(
        self,
        executor: &mut Executor<'_>,
        analysis: &Analysis,
        sql: &[u8],
    ) -> Result<LocalReply, RouterError> {
        let (worker, shared, state) = (executor.worker, executor.shared, &mut *executor.state);
        let (span, text) = (analysis.first.span, analysis.first.span.of(sql));
        // MySQL names a result column after the expression as it was typed.
        let title = text.rsplit(u8::is_ascii_whitespace).next();
        let title = title.unwrap_or_default();
        worker.metrics.count_query(QueryKind::local);
        let processes = Processes { shared, state };
        Ok(match self {
            Self::Use => {
                databases::select_database(worker, state, &named_database(&analysis.first, sql))?;
                LocalReply::Selected
            }
            Self::ChangeKeyspace => {
                Box::pin(keyspaces::answer(executor, sql, keyspaces::REFUSED)).await?
            }
            Self::Set => {
                state.common.variables = set_variables(analysis, sql, state)?;
                // The new settings may make another replica eligible.
                state.forget_places();
                LocalReply::Done
            }
            Self::Variable(variable) => show_variable(worker, state, variable, title),
            Self::Keyspaces => databases::show_keyspaces(worker, state, text)?,
            Self::Processlist { full } => processes.show_processlist(full).await,
            Self::Queries => processes.show_queries(),
            Self::Sessions => processes.show_sessions(),
            Self::Grants => user::show_grants(state),
            Self::Explain { from } => explain::explain(worker, state, &sql[from..span.end]),
            Self::Kill(kill) => processes.kill_by_text(kill).await?,
            Self::ConnectionId => LocalReply::value(Column::number(title), state.process.id),
            Self::User(asked) => user::show_user(state, asked, title),
        })
    }
}

fn show_variable(worker: &Worker, state: &State, variable: Variable, title: &[u8]) -> LocalReply {
    let mut variables = state.common.variables;
    let in_force = || Mode::Several(chosen_mode(&worker.topology.load(), state, []));
    variables.transaction_mode.get_or_insert_with(in_force);
    let column = match variable {
        Variable::TransactionMode => Column::text(title),
        _ => Column::number(title),
    };
    LocalReply::value(column, variables.show(variable, &worker.reads))
}

/// The variables of the session as they are after the statement.
fn set_variables(analysis: &Analysis, sql: &[u8], state: &State) -> Result<Variables, RouterError> {
    let mut variables = state.common.variables;
    if let vt_sql::Kind::Set(assignments) = &analysis.first.kind {
        variables.set(assignments, sql)?;
    }
    // Transaction modes other than `Multi` apply to a whole transaction, so they cannot change inside one.
    let promise = |it: &Variables| {
        it.transaction_mode
            .filter(|it| *it != Mode::Several(TransactionMode::Multi))
    };
    if promise(&variables) != promise(&state.common.variables) && state.is_in_transaction() {
        return Err(RouterError::ModeInTransaction);
    }
    Ok(variables)
}

fn named_database(statement: &Statement, sql: &[u8]) -> Vec<u8> {
    match &statement.kind {
        // Use all the remaining text: `shop:-80` is one name, and a statement after a missing `;` must not be ignored.
        vt_sql::Kind::Use { database: name } if name.end < statement.span.end => {
            sql[name.start..statement.span.end].to_vec()
        }
        vt_sql::Kind::Use { database: name } => name.name_of(sql).into_owned(),
        _ => Vec::new(),
    }
}

/// Whether this is `SELECT CONNECTION_ID()`. The router answers it, since the server's id is useless to the client.
fn is_connection_id(analysis: &Analysis, sql: &[u8]) -> bool {
    analysis.traits.contains(vt_sql::Traits::CONNECTION_ID)
        && analysis
            .first
            .span
            .of(sql)
            .split(|byte| byte.is_ascii_whitespace())
            .filter(|word| !word.is_empty())
            .map(<[u8]>::to_ascii_lowercase)
            .eq([b"select".to_vec(), b"connection_id()".to_vec()])
}
