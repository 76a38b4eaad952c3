//! Refuses the statements that would run a stored program which routers would not create.

use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::time::timeout;
use vt_planner::ddl::Barred;
use vt_wire::error_code::{NOT_SUPPORTED_YET, sql_state};

use crate::analysis::prepare::{Source, source};
use crate::analysis::statements_with_text;
use crate::backend::{Failure, Worker};
use crate::catalog::barred::Known;
use crate::definitions::{Inspector, find_barred, has_suspects};
use crate::error::RouterError;
use crate::execute::Executor;
use crate::state::{Role, State};

/// Routers let no such program be made, and what else brings one also brings a revision. So this is only a safeguard.
const CLEAR_TIME: Duration = Duration::from_secs(60);
/// How long an answer with such programs is used, or the earlier one after a failure.
const SHORT_TIME: Duration = Duration::from_secs(2);
/// How long a statement that can do without an answer waits for it.
const PATIENCE: Duration = Duration::from_millis(300);

/// Whether the statement runs on a primary. Replicas refuse all writes.
#[inline]
pub fn concerns(state: &State, may_write: bool) -> bool {
    match state.role() {
        Role::Primary => true,
        Role::Split => may_write,
        Role::Replica | Role::Rdonly => false,
    }
}

/// The session's keyspace and the `named` ones, unless they are known to have no such program.
pub fn doubtful(worker: &Worker, state: &State, named: &[String]) -> Vec<String> {
    let (snapshot, now) = (worker.topology.load(), Instant::now());
    let all = named.iter().map(String::as_str);
    let all = all.chain([state.database_name()]);
    let is_clear = |it| {
        let known = worker.catalog.barred.of(it);
        known.is_clear(snapshot.version.revision, now)
    };
    let doubtful = all.filter(|it| snapshot.keyspace(it).is_some() && !is_clear(it));
    doubtful.map(str::to_owned).collect()
}

pub async fn check(
    executor: &Executor<'_>,
    keyspaces: Vec<String>,
    (sql, may_write): (&[u8], bool),
) -> Result<(), Failure> {
    let (state, worker) = (&*executor.state, executor.worker);
    for keyspace in keyspaces {
        let inspector = Inspector::new(executor.own_account(), &keyspace)?;
        let known = worker.catalog.barred.of(&keyspace);
        // An open transaction must be able to end while a switchover waits for that.
        let can_wait = may_write && !state.is_in_transaction();
        let is_new = refresh((worker, &inspector), &known, can_wait).await?;
        if !is_new && refusal(&known, state, sql).is_some() {
            // The user may have mended it a moment ago.
            known.holds.update(|it| Some((it?.0, Instant::now())));
            refresh((worker, &inspector), &known, can_wait).await?;
        }
        refusal(&known, state, sql).map_or(Ok(()), Err)?;
    }
    Ok(())
}

fn refusal(known: &Known, state: &State, sql: &[u8]) -> Option<Failure> {
    let (barred, lex) = (known.found.borrow().clone()?, &state.common.lex);
    let (program, reason) =
        statements_with_text(sql, lex).find_map(|(it, text)| match source(&it, sql, lex) {
            Some(Source::Text(inner)) => barred.met_by(&inner, lex),
            _ => barred.met_by(text, lex),
        })?;
    let message = format!(
        "vitrail: the statement would run {} {}, which must be created again: {reason}",
        program.kind, program.name
    );
    Some(RouterError::of_server(NOT_SUPPORTED_YET, sql_state(NOT_SUPPORTED_YET), message).into())
}

/// Returns whether it has read the programs. Only a first answer is waited for, by a statement that `can_wait`.
async fn refresh(
    (worker, inspector): (&Worker, &Inspector<'_>),
    known: &Known,
    can_wait: bool,
) -> Result<bool, Failure> {
    let revision = worker.topology.load().version.revision;
    let hold = |time| known.holds.set(Some((revision, Instant::now() + time)));
    let is_first = known.holds.get().is_none();
    let must_know = is_first && can_wait;
    if !must_know && !inspector.can_answer() {
        return Ok(false);
    }
    let _turn = if is_first {
        timeout(PATIENCE, known.turn.lock()).await.ok()
    } else {
        None
    };
    if known.is_fresh(revision, Instant::now()) {
        return Ok(false);
    } else if !is_first {
        hold(SHORT_TIME);
    }
    match read(inspector, must_know).await {
        Ok(Some(barred)) => {
            let found = Some(Rc::new(barred)).filter(|it| !it.reasons.is_empty());
            hold(found.as_ref().map_or(CLEAR_TIME, |_| SHORT_TIME));
            known.found.replace(found);
            Ok(true)
        }
        Err(failure) if must_know => Err(failure),
        _ => Ok(false),
    }
}

/// `None` if the primary is slow to answer.
async fn read(inspector: &Inspector<'_>, must_know: bool) -> Result<Option<Barred>, Failure> {
    let patience = if must_know { Duration::MAX } else { PATIENCE };
    let Ok(has_suspects) = timeout(patience, has_suspects(inspector)).await else {
        return Ok(None);
    };
    Ok(Some(if has_suspects? {
        find_barred(inspector).await?.0
    } else {
        Barred::default()
    }))
}
