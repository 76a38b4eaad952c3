//! Tells the protection against overload which statement a session begins, and applies the operators' rules to it.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use vt_proto::query_rule::{Action, QueryRule};
use vt_proto::routing::Writers;
use vt_sql::{Kind, Traits};

use super::{End, Session, Unanswered};
use crate::analysis::{Analysis, analyse};
use crate::backend::Savepoint;
use crate::backend::settle::release_diagnostics;
use crate::error::{OverloadError, RouterError};
use crate::observe::digests::{DigestId, DigestSample};
use crate::overload::rules::{Subject, is_in_force};
use crate::overload::work::Sort;
use crate::state::{Role, State};
use crate::users::Needs;

/// How long a background user's write waits for the replicas.
const BACKGROUND_WAIT_MAX: Duration = Duration::from_secs(60);
const BACKGROUND_PAUSE: Duration = Duration::from_millis(50);

/// A statement that is about to run.
#[derive(Clone, Copy)]
pub(super) struct Starting<'a> {
    pub digest: DigestId,
    pub sort: Sort,
    /// The keyspaces that it names.
    pub named: &'a [String],
    pub sql: &'a [u8],
}

/// As if the statement ran outside a transaction.
pub(super) fn sort_of(analysis: &Analysis) -> Sort {
    let is_alone = analysis.first.rest.is_none();
    match &analysis.first.kind {
        Kind::Begin(begin) if is_alone && !begin.consistent_snapshot => Sort::Begin,
        Kind::Commit(_) | Kind::Rollback(_) if is_alone => Sort::End,
        Kind::Begin(_) | Kind::Xa | Kind::UnlockTables | Kind::Kill(_) if is_alone => Sort::Control,
        kind if is_alone && Savepoint::of(kind).is_some() => Sort::Control,
        _ if analysis.ends_transaction.is_some()
            || analysis.traits.intersects(Traits::IMPLICIT_COMMIT) =>
        {
            Sort::Unstoppable
        }
        _ if is_alone && analysis.traits.contains(Traits::NEXT_TRANSACTION) => Sort::Prelude,
        Kind::Select if analysis.is_read_only => Sort::PlainRead,
        _ if analysis.traits.intersects(Traits::SLEEPS) && !analysis.is_read_only => {
            Sort::Unstoppable
        }
        Kind::Set(_)
            if is_alone
                && analysis.needs == Needs::NONE
                && !analysis
                    .traits
                    .intersects(Traits::STORED_FUNCTION | Traits::SLEEPS) =>
        {
            Sort::Setting
        }
        _ => Sort::Stoppable,
    }
}

#[inline]
pub(super) fn rules_of(state: &State) -> &[QueryRule] {
    state
        .common
        .account
        .as_ref()
        .map_or(&[], |it| &it.snapshot.query_rules)
}

impl Starting<'_> {
    #[inline]
    pub(super) fn begin(&self, state: &State) {
        self.begin_in(state, state.is_in_transaction() || !state.is_autocommit());
    }

    #[inline]
    pub(super) fn begin_in(&self, state: &State, is_transaction: bool) {
        let sort = match self.sort {
            Sort::PlainRead if is_transaction => Sort::Stoppable,
            sort => sort,
        };
        state
            .work
            .begin_statement(self.digest, sort, is_transaction);
    }

    fn subject<'a>(&'a self, state: &'a State) -> Subject<'a> {
        Subject {
            statement: Some(self.digest.statement),
            user: &state.user,
            database: state.database_name(),
            named: self.named,
            sql: self.sql,
            lex: &state.common.lex,
        }
    }

    fn is_exempt(&self) -> bool {
        matches!(
            self.sort,
            Sort::Begin | Sort::End | Sort::Control | Sort::Setting
        )
    }

    /// Whether a rule needs the full path. Timeouts do not, unless only the whole text shows that they apply.
    #[cold]
    pub(super) fn meets_a_rule(&self, state: &State) -> bool {
        let is_timeout = |it: &QueryRule| {
            matches!(it.action, Action::Timeout | Action::IdleTransactionTimeout)
                && it.comment.is_empty()
        };
        let mut rules = rules_of(state).iter().filter(|it| !is_timeout(it));
        !self.is_exempt() && rules.any(|it| self.subject(state).meets(it))
    }
}

/// Begins the statement's work, and applies the rules to it.
pub(super) async fn start(
    session: &mut Session,
    (digest, sort): (Option<DigestId>, Sort),
    named: &[String],
    sql: &[u8],
) -> Result<(), Unanswered> {
    let Some(digest) = digest else {
        return Ok(());
    };
    let statement = Starting {
        digest,
        sort,
        named,
        sql,
    };
    statement.begin(&session.state);
    if rules_of(&session.state).is_empty() {
        return Ok(());
    }
    Box::pin(apply_rules(session, statement)).await
}

/// Refuses or delays the statement as the rules say. Inside a transaction it is never delayed: others may be waiting
/// for its locks, and no search for deadlocks would see this wait.
pub(super) async fn apply_rules(
    session: &mut Session,
    statement: Starting<'_>,
) -> Result<(), Unanswered> {
    let state = &session.state;
    let subject = statement.subject(state);
    // An exempt statement that opens a transaction waits for the replicas, because no later one of it can.
    let may_open =
        statement.sort == Sort::Begin || session.postponed.is_some() && statement.sort != Sort::End;
    let applies =
        |it: &QueryRule| !statement.is_exempt() || may_open && it.action == Action::Background;
    let met = rules_of(state)
        .iter()
        .filter(|it| applies(it) && subject.meets(it));
    let mut rules = Vec::from_iter(met.cloned());
    if rules.is_empty() {
        return Ok(());
    }
    // A statement that is planned again, or that follows a postponed BEGIN, comes here twice.
    state.work.with_rare(|rare| {
        rules.retain(|it| !rare.matching.contains(&it.id));
        rare.matching.extend(rules.iter().map(|it| it.id));
        rare.matched.extend(&rare.matching);
        rare.matched.sort_unstable();
        rare.matched.dedup();
    });
    rules.sort_by_key(|it| (it.action != Action::Block, it.action != Action::Background));
    let began = Instant::now();
    for rule in &rules {
        let applied = match rule.action {
            Action::Block if session.shared.overload.rules.count(rule) => {
                Err(RouterError::from(OverloadError::Blocked { rule: rule.id }).into())
            }
            Action::Concurrency => take_turn(session, rule).await,
            Action::Background => wait_for_replicas(session, rule, statement).await,
            _ => Ok(()),
        };
        if applied.is_err() {
            let outcome = DigestSample {
                elapsed: began.elapsed(),
                is_error: true,
                rows: 0,
                affected_rows: 0,
            };
            session.worker.digests.record(statement.digest, outcome);
            release_diagnostics(&session.worker, &mut session.state);
            return applied;
        }
    }
    Ok(())
}

/// The turn lasts until the end of the transaction.
async fn take_turn(session: &mut Session, rule: &QueryRule) -> Result<(), Unanswered> {
    let states = &session.shared.overload.rules;
    let gate = states.gate(rule);
    if session.state.work.has_pass(&gate) {
        return Ok(());
    }
    let mut pass = gate.join(None);
    if pass.is_waiting() && states.count(rule) {
        let mut limit = session.shared.pool.wait;
        if session.transaction.has_open_part(&session.state) {
            limit = Duration::ZERO;
        }
        let turn = tokio::time::timeout(limit, pass.turn());
        let (rule, limit) = (rule.id, rule.value);
        let turn = wait(session, "Held back by a query rule", turn).await?;
        turn.map_err(|_| RouterError::from(OverloadError::Limited { rule, limit }))?;
    }
    pass.force();
    session.state.work.keep(pass);
    Ok(())
}

/// Whether a statement outside a transaction may write, or opens a transaction that may.
fn leads_to_writes(session: &Session, sql: &[u8]) -> bool {
    let state = &session.state;
    let Ok(analysis) = analyse(sql, &state.common.lex) else {
        return true;
    };
    if matches!(state.role(), Role::Replica | Role::Rdonly) {
        return analysis.may_write;
    }
    let is_read_only = session.transaction.may_begin_read_only(state);
    let opens_for_writes = match (&analysis.first.kind, session.postponed) {
        (Kind::Kill(_), _) => false,
        (_, Some(begin)) => !begin.is_read_only,
        (Kind::Begin(begin), None) => !begin.read_only && !is_read_only,
        (_, None) => !state.is_autocommit() && !is_read_only,
    };
    opens_for_writes || analysis.may_write || analysis.traits.contains(Traits::STORED_FUNCTION)
}

async fn wait_for_replicas(
    session: &mut Session,
    rule: &QueryRule,
    statement: Starting<'_>,
) -> Result<(), Unanswered> {
    let state = &session.state;
    let only_reads = matches!(state.work.statement(), Some((_, Sort::PlainRead)));
    if only_reads || session.transaction.has_open_part(state) {
        return Ok(());
    }
    let keyspaces = Vec::from_iter(statement.subject(state).keyspaces().map(str::to_owned));
    let topology = session.worker.topology.clone();
    let writers = match rule.user {
        Some(_) => Writers::BatchJobs,
        None => Writers::All,
    };
    let reason = || {
        let snapshot = topology.load();
        snapshot
            .query_rules
            .iter()
            .find(|it| it.id == rule.id && is_in_force(it))?;
        keyspaces
            .iter()
            .find_map(|it| snapshot.reason_to_throttle(snapshot.keyspace(it)?, writers))
    };
    if reason().is_none()
        || !leads_to_writes(session, statement.sql)
        || !session.shared.overload.rules.count(rule)
    {
        return Ok(());
    }
    let began = Instant::now();
    while let Some(reason) = reason() {
        if began.elapsed() >= BACKGROUND_WAIT_MAX {
            let (rule, waited_ms) = (rule.id, began.elapsed().as_millis() as u64);
            return Err(RouterError::from(OverloadError::Delayed {
                rule,
                waited_ms,
                reason,
            })
            .into());
        }
        wait(
            session,
            "Held back for the replicas",
            sleep(BACKGROUND_PAUSE),
        )
        .await?;
    }
    Ok(())
}

/// Waits without a connection if possible, and not for a client that has left.
async fn wait<T>(
    session: &mut Session,
    shown: &'static str,
    end: impl Future<Output = T>,
) -> Result<T, Unanswered> {
    release_diagnostics(&session.worker, &mut session.state);
    let process = &session.state.process;
    let _shown = process.show_state(shown);
    tokio::select! {
        biased;
        outcome = end => Ok(outcome),
        () = process.interrupted() => Err(RouterError::Interrupted.into()),
        () = session.client.channel.closed() => Err(Unanswered::Ended(End::Quit)),
    }
}
