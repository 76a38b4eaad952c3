//! Looks at a thread's connections ten times a second. It passes on what it sees, and stops the statements and
//! transactions that a rule or an overloaded server does not allow. So no statement needs a timer or a clock for that.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;
use vt_proto::query_rule::{Action, QueryRule};
use vt_proto::routing::RoutingSnapshot;
use vt_proto::wire::agent_request::What;
use vt_proto::wire::{AgentRequest, OverloadReport};
use vt_sql::LexOptions;

use super::Worker;
use crate::elsewhere::Elsewhere;
use crate::error::OverloadError;
use crate::observe::digests::Digests;
use crate::overload::rules::{RuleStates, Subject, is_in_force};
use crate::overload::server::{Sample, Verdict};
use crate::overload::usage::Usage;
use crate::overload::work::{Sort, Work};
use crate::overload::{Class, Overload, SAMPLE_PERIOD};

const REPORT_PERIOD: Duration = Duration::from_secs(1);
/// A query that was first seen more recently is not stopped for overload.
const STOPPED_AGE_MIN: Duration = Duration::from_millis(200);

/// Runs until the router stops.
pub async fn watch(worker: Rc<Worker>, overload: Arc<Overload>) {
    let mut last = Instant::now();
    loop {
        sleep(SAMPLE_PERIOD).await;
        let now = Instant::now();
        look(
            &worker,
            &overload,
            now,
            now - std::mem::replace(&mut last, now),
        );
    }
}

fn look(worker: &Worker, overload: &Overload, now: Instant, period: Duration) {
    let (snapshot, mut all, mut is_crowded) = (worker.topology.load(), Vec::new(), false);
    for limit in worker.pool.servers() {
        let Some(usage) = &limit.usage else {
            continue;
        };
        limit.recover(now.into());
        let holders = usage.holders();
        let mut sample = Sample {
            thread: std::ptr::from_ref(worker).addr(),
            period,
            ..sample_of(usage, &holders, &snapshot, now)
        };
        usage.complete(&mut sample);
        let verdict = usage.server.add(&sample, now);
        let woken = if usage.follow(&verdict) {
            usize::MAX
        } else {
            1
        };
        let shares = worker.pool.shares_of(&usage.server.endpoint);
        for queue in shares.iter().chain([&limit]) {
            queue.wake_heavy(woken);
            is_crowded |= usage.has_confined() || !queue.has_plenty();
        }
        confine(usage, &holders, &verdict, now);
        all.extend(holders);
    }
    worker.pool.is_crowded.set(is_crowded);
    worker
        .digests
        .record_holders(all.iter().map(|it| it.0.digest), period);
    overload.rules.keep_only(&snapshot.query_rules);
    if !snapshot.query_rules.is_empty() {
        for (_, work) in &all {
            apply_rules(work, &snapshot.query_rules, &overload.rules, now);
        }
    }
}

fn sample_of(
    usage: &Usage,
    holders: &[(Class, Rc<Work>)],
    snapshot: &RoutingSnapshot,
    now: Instant,
) -> Sample {
    let set = usage
        .server
        .replica_set
        .get()
        .and_then(|it| snapshot.replica_set(it));
    let mut sample = Sample {
        load: set
            .map(|it| it.load_of(&usage.server.endpoint))
            .unwrap_or_default(),
        ..Sample::default()
    };
    for (class, work) in holders {
        let seen = sample.classes.entry(*class).or_default();
        seen.held += 1;
        if !work.sampled(now).is_zero() {
            seen.long = Some(work.process.peer);
        }
    }
    sample
}

/// Counts the slow work that began before it was confined, and stops the youngest queries beyond the limit.
fn confine(usage: &Usage, holders: &[(Class, Rc<Work>)], verdict: &Verdict, now: Instant) {
    let gate = &usage.server.gate;
    for (class, work) in holders {
        if verdict.confined.contains(class) && !work.has_pass(gate) && !work.was_stopped() {
            let mut pass = gate.join(Some(*class));
            pass.force();
            work.keep(pass);
        }
    }
    let Some((class, limit)) = verdict.stopped else {
        return;
    };
    let may_stop = |work: &&Rc<Work>| {
        matches!(work.statement(), Some((_, Sort::PlainRead)))
            && work.sampled(now) >= STOPPED_AGE_MIN
    };
    let of_class = holders.iter().filter(|it| it.0 == class).map(|it| &it.1);
    let mut queries = Vec::from_iter(of_class.filter(may_stop));
    queries.sort_by_key(|it| it.sampled(now));
    for work in queries {
        if gate.counts(class).0 <= limit {
            break;
        }
        let (server, id) = (usage.server.name(), class.digest.statement);
        work.stop(OverloadError::Stopped { server, id }.into());
        // At once, or the other threads would stop the remaining queries too.
        work.give_up(gate);
    }
}

fn apply_rules(work: &Work, rules: &[QueryRule], states: &RuleStates, now: Instant) {
    let activity = work.process.activity();
    let statement = work.statement();
    let may_stop = matches!(statement, Some((_, Sort::PlainRead | Sort::Stoppable)));
    let is_idle =
        activity.is_idle() && activity.transaction_since.is_some() && work.overdue().is_none();
    let subject = Subject {
        statement: statement.map(|it| it.0),
        user: &activity.user,
        database: activity.database.as_deref().unwrap_or_default(),
        named: &[],
        sql: &activity.text,
        lex: &LexOptions::default(),
    };
    for rule in rules {
        let (id, limit_ms) = (rule.id, rule.value);
        let is_late =
            now.saturating_duration_since(activity.since) >= Duration::from_millis(limit_ms);
        let is_due = match rule.action {
            // A dry run has counted the statement when it began.
            Action::Block => may_stop && !rule.is_dry_run,
            Action::Timeout => may_stop && is_late,
            Action::IdleTransactionTimeout => is_idle && is_late,
            Action::Concurrency | Action::Background => false,
        };
        let applies = || {
            work.with_rare(|rare| {
                let matched = if is_idle {
                    &rare.matched
                } else {
                    &rare.matching
                };
                let applies = matched.contains(&id) && is_in_force(rule) || subject.meets(rule);
                let is_new = applies && !rare.counted.contains(&id);
                rare.counted.extend(is_new.then_some(id));
                is_new
            })
        };
        if !(is_due && applies() && states.count(rule)) {
            continue;
        }
        match rule.action {
            Action::Block => work.stop(OverloadError::Blocked { rule: id }.into()),
            Action::Timeout => work.stop(OverloadError::TimedOut { rule: id, limit_ms }.into()),
            _ => {
                work.with_rare(|it| it.overdue = Some((id, limit_ms)));
                work.process.wake();
            }
        }
        return;
    }
}

/// Tells the leading coordinator of overloaded servers, until the router stops.
pub async fn report(overload: Arc<Overload>, digests: Arc<Digests>, leader: Elsewhere) {
    loop {
        sleep(REPORT_PERIOD).await;
        let mut report = OverloadReport::default();
        for server in overload.servers() {
            server.report(&digests, Instant::now(), &mut report);
        }
        if report != OverloadReport::default() {
            let question = AgentRequest {
                what: Some(What::Overload(report)),
                ..AgentRequest::default()
            };
            // Without a leader there is no finding, and the limits hold all the same.
            drop(leader.ask(question).await);
        }
    }
}
