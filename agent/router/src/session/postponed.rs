//! Postpones BEGIN while connections are scarce. The transaction then gets its connection with its first statement,
//! whose class says whether it must wait, and it waits before it holds anything. MySQL itself does nothing at a plain
//! BEGIN but end the previous transaction, so the client cannot tell.

use vt_proto::query_rule::Action;
use vt_sql::{Kind, append_key};
use vt_wire::ServerStatus;
use vt_wire::command::Command;

use super::limits::{Starting, apply_rules, rules_of, sort_of};
use super::{Handled, Session};
use crate::analysis::{Analysis, analyse};
use crate::backend::internal;
use crate::backend::settle::release_diagnostics;
use crate::backend::sink::Goal;
use crate::local::LocalReply;
use crate::observe::metrics::QueryKind;
use crate::overload::work::Sort;
use crate::state::{Role, State};

/// A BEGIN that the client believes to have run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Postponed {
    pub is_read_only: bool,
}

/// Whether a transaction may have to wait before it begins.
#[inline]
pub(super) fn is_wanted(session: &Session) -> bool {
    let delays = |action| matches!(action, Action::Concurrency | Action::Background);
    session.worker.pool.is_crowded.get()
        || rules_of(&session.state).iter().any(|it| delays(it.action))
}

/// Whether the statement is one of these, apart from case, comments and spaces. Only a server can tell what any other
/// text means, or that it is invalid.
fn is_one_of(sql: &[u8], state: &State, texts: &[&str]) -> bool {
    let mut key = Vec::new();
    append_key(sql, &state.common.lex, &mut key);
    let key = key.strip_suffix(b";").unwrap_or(&key);
    texts
        .iter()
        .any(|it| key.eq_ignore_ascii_case(it.as_bytes()))
}

fn is_plain_begin(sql: &[u8], state: &State) -> bool {
    let plain = [
        "BEGIN",
        "BEGIN WORK",
        "START TRANSACTION",
        "START TRANSACTION READ ONLY",
    ];
    is_one_of(sql, state, &plain)
        || state.role() == Role::Primary && is_one_of(sql, state, &["START TRANSACTION READ WRITE"])
}

/// Answers a BEGIN without a server. False if it has to run now.
pub(super) async fn postpone(
    session: &mut Session,
    (analysis, sql): (&Analysis, &[u8]),
    sequence: u8,
) -> Result<bool, super::Unanswered> {
    let (state, transaction) = (&mut session.state, &session.transaction);
    let Kind::Begin(begin) = analysis.first.kind else {
        return Ok(false);
    };
    let is_plain = is_plain_begin(sql, state)
        && !state.is_bound()
        && transaction.is_plain(state)
        && !transaction.may_begin_read_only(state)
        && session.client.channel.joiner.is_none()
        && !session.shared.recorders.is_active();
    if is_plain {
        release_diagnostics(&session.worker, state);
    }
    if !is_plain || state.is_pinned() {
        return Ok(false);
    }
    let (before, is_read_only) = (state.status, begin.read_only);
    state.status = before.with(ServerStatus::IN_TRANSACTION);
    if is_read_only {
        state.status = state.status.with(ServerStatus::IN_TRANSACTION_READONLY);
    }
    session.context.diagnostics = None;
    let replied = session.reply(LocalReply::Done, sequence).await;
    session.state.status = before;
    session.postponed = Some(Postponed { is_read_only });
    replied.map(|()| true)
}

/// Runs the postponed BEGIN before the next command. If that fails, the command gets the error and BEGIN stays postponed.
pub(super) async fn begin(session: &mut Session, command: &Command<'_>) -> Handled {
    let Some(Postponed { is_read_only }) = session.postponed else {
        return Ok(());
    };
    let sql = match *command {
        // These have no answer that could report an error.
        Command::StmtClose { .. } | Command::StmtSendLongData { .. } | Command::Quit => {
            return Ok(());
        }
        Command::ResetConnection | Command::ChangeUser(_) => return Ok(()),
        Command::Query(sql) | Command::StmtPrepare(sql) => Some(sql.to_vec()),
        Command::StmtExecute { statement_id, .. } => session
            .state
            .statements
            .get(&statement_id)
            .map(|it| it.text().to_vec()),
        _ => None,
    };
    let start: &[u8] = if is_read_only {
        b"START TRANSACTION READ ONLY"
    } else {
        b"START TRANSACTION"
    };
    let lex = &session.state.common.lex;
    let analysed = sql
        .as_deref()
        .and_then(|it| Some((it, analyse(it, lex).ok()?)));
    if let Some((sql, analysis)) = analysed {
        let (sort, state) = (sort_of(&analysis), &session.state);
        // An empty transaction ends the same without its BEGIN, except that AND CHAIN would keep its access mode.
        let ends = match sort {
            Sort::End => !is_read_only && is_one_of(sql, state, &["COMMIT", "ROLLBACK"]),
            Sort::Begin => is_plain_begin(sql, state),
            _ => false,
        };
        if ends && !matches!(command, Command::StmtPrepare(_)) {
            session.postponed = None;
            return Ok(());
        }
        let (digest, named) = (session.digest(sql), &analysis.schemas[..]);
        let statement = Starting {
            digest,
            sort,
            named,
            sql,
        };
        statement.begin_in(&session.state, true);
        if !analysis.is_local() {
            apply_rules(session, statement).await?;
        }
    } else {
        let digest = session.digest(start);
        session
            .state
            .work
            .begin_statement(digest, Sort::Begin, true);
    }
    run(session, start).await
}

async fn run(session: &mut Session, start: &[u8]) -> Handled {
    let (worker, state) = (&session.worker, &session.state);
    let mut request = internal::request(start, state)?;
    request.target = worker
        .catalog_for(state, &[], false)
        .and_then(|it| worker.any_target(state, &it));
    let mut answer = Vec::new();
    let mut executor = session.executor();
    let summary = executor
        .run(
            &mut request,
            QueryKind::transaction,
            Goal::Kept(&mut answer),
        )
        .await?;
    internal::without_error((summary, answer))?;
    session.postponed = None;
    Ok(())
}
