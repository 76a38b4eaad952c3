//! The leader's polls of all agents, over the routers' streams: load and host facts every 15 seconds, statements and
//! sessions on demand. An agent that does not answer delays the result by a second, and is listed in it.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::Mutex,
    time::{Instant, MissedTickBehavior, interval},
};
use tonic::Status;
use vt_coordinator_core::findings::{ClusterView, Host};
use vt_proto::inspection::keyspace_of;
use vt_proto::wire::{
    ActivityView, AgentAnswers, BusySession, EndSession, Inspect, KeyspaceLoad, KillSessionRequest,
    LogFile, RouterLoad, SessionFate, StatementKind, agent_request::What,
};
use vt_store::now_ms;

use super::{lock_graph, routers::Routers};
use crate::{
    monitor::{
        Monitor,
        history::{History, STEP_MS, Sample},
    },
    node::Handle,
};

/// How long a poll's result is reused, so that many users do not cause more polls.
const FRESH: Duration = Duration::from_secs(1);
/// The limit on the statements, and on the sessions, that one poll requests from all routers together.
const ROWS_ASKED_MAX: usize = 10_000;
const ROWS_MAX: usize = 500;

/// A cached result and its time.
type CachedActivity = Mutex<Option<(Instant, Arc<ActivityView>)>>;

#[derive(Default)]
pub struct Survey {
    pub routers: Arc<Routers>,
    hosts_asked: Mutex<Option<Instant>>,
    load: CachedActivity,
    recent: CachedActivity,
    since_start: CachedActivity,
}

impl Survey {
    pub async fn keep(self: Arc<Self>, node: Handle, monitor: Arc<Monitor>) {
        let mut steps = interval(Duration::from_millis(STEP_MS));
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            steps.tick().await;
            let load = self.ask_hosts(&monitor).await;
            let sample = node.read(false, |core, status| {
                status
                    .is_leader
                    .then(|| Sample::of(ClusterView { core, status }))
            });
            match sample.await {
                Ok(Some(sample)) => monitor.history().add(sample, load),
                Ok(None) => *monitor.history() = History::default(),
                Err(_) => {}
            }
        }
    }

    /// Polls the hosts unless the last poll is younger than `fresh`, so unauthenticated requests cannot flood agents.
    pub async fn ask_hosts_unless_fresh(&self, monitor: &Monitor, fresh: Duration) {
        let mut asked = self.hosts_asked.lock().await;
        if asked.is_none_or(|it| it.elapsed() >= fresh) {
            self.ask_hosts(monitor).await;
            *asked = Some(Instant::now());
        }
    }

    /// Polls all agents for host facts and passes these to the monitor. Returns the load of all routers.
    pub async fn ask_hosts(&self, monitor: &Monitor) -> Option<RouterLoad> {
        let wanted = Inspect {
            host: true,
            ..Inspect::default()
        };
        let asked_ms = now_ms();
        let mut answers = self.routers.ask(What::Inspect(wanted), |_| true).await;
        let between_unix_ms = (asked_ms, now_ms());
        let late = BTreeSet::from_iter(&answers.silent);
        let mut hosts = monitor.hosts();
        // A host that answers late keeps its old facts, so that its findings do not disappear.
        hosts.retain(|key, _| late.contains(&key.split(' ').next().unwrap_or(key).to_owned()));
        for told in &mut answers.answers {
            let inspection = told.answer.as_mut().and_then(|it| it.inspection.as_mut());
            let host = Host {
                facts: inspection.and_then(|it| it.host.take()),
                between_unix_ms,
            };
            monitor
                .targets()
                .note(&told.router, host.facts.as_ref(), asked_ms);
            // A router without a tablet is named by its listen address, which may not be unique, so its URL is added.
            let url = host.facts.as_ref().filter(|_| told.router.contains(':'));
            let key = match url {
                Some(facts) => format!("{} {}", told.router, facts.http_url),
                None => told.router.clone(),
            };
            hosts.insert(key, host);
        }
        drop(hosts);
        merged(answers).load
    }

    /// The statements and sessions of all routers. The sessions' SQL includes its literals.
    pub async fn activity(&self, since_start: bool) -> Arc<ActivityView> {
        let kept = if since_start {
            &self.since_start
        } else {
            &self.recent
        };
        let rows_max = (ROWS_ASKED_MAX / self.routers.count().max(1)).max(1);
        let wanted = Inspect {
            rows_max: rows_max as u32,
            since_start,
            ..Inspect::default()
        };
        self.ask_unless_fresh(kept, wanted).await
    }

    /// Like `activity`, for the routers of replaced agents alone.
    pub async fn previous(&self, since_start: bool) -> ActivityView {
        let wanted = Inspect {
            rows_max: ROWS_MAX as u32,
            since_start,
            ..Inspect::default()
        };
        let is_previous = |name: &str| name.ends_with(vt_proto::inspection::PREVIOUS_ROUTER);
        ActivityView {
            only_previous: vt_proto::FOR_PREVIOUS_RELEASE,
            ..merged(self.routers.ask(What::Inspect(wanted), is_previous).await)
        }
    }

    /// The load of the routers and of each keyspace, for everybody to see. Servers are asked for their lock waits only
    /// while a statement is slow.
    pub async fn load(&self) -> ActivityView {
        let mut view = self.ask_unless_fresh(&self.load, Inspect::default()).await;
        if view.silent.is_empty() && view.keyspaces.iter().any(|it| it.slow > 0) {
            view = self.activity(false).await;
        }
        ActivityView {
            load: view.load,
            keyspaces: view.keyspaces.clone(),
            routers: view.routers,
            silent: view.silent.clone(),
            unknown_lock_waits: view.unknown_lock_waits.clone(),
            ..ActivityView::default()
        }
    }

    async fn ask_unless_fresh(&self, kept: &CachedActivity, wanted: Inspect) -> Arc<ActivityView> {
        let mut kept = kept.lock().await;
        if let Some((_, view)) = kept.as_ref().filter(|(at, _)| at.elapsed() < FRESH) {
            return view.clone();
        }
        let view = Arc::new(merged(
            self.routers.ask(What::Inspect(wanted), |_| true).await,
        ));
        *kept = Some((Instant::now(), view.clone()));
        view
    }

    pub async fn kill(&self, request: KillSessionRequest) -> Result<(), Status> {
        let end = What::End(EndSession {
            session: request.id,
            connection: !request.statement_only,
            link: request.link,
        });
        let answers = self.routers.ask(end, |_| true).await;
        let mut told = answers.answers.iter().filter_map(|it| it.answer.as_ref());
        match answers.silent.first() {
            _ if told.any(|it| it.fate() == SessionFate::Found) => Ok(()),
            Some(router) => Err(Status::aborted(format!(
                "the router of {router} did not answer in time: check whether the session still exists"
            ))),
            None => Err(Status::not_found(format!(
                "session {} no longer exists",
                request.id
            ))),
        }
    }

    pub async fn logs(&self, tablet: &str) -> Result<Vec<LogFile>, Status> {
        let wanted = Inspect {
            logs: true,
            ..Inspect::default()
        };
        let answers = self
            .routers
            .ask(What::Inspect(wanted), |it| it == tablet)
            .await;
        let mut inspections = answers
            .answers
            .into_iter()
            .filter_map(|it| it.answer?.inspection);
        inspections.next().map(|it| it.logs).ok_or_else(|| {
            Status::failed_precondition(format!(
                "the agent of {tablet} does not answer: run `journalctl -u 'vt-*'` on its host"
            ))
        })
    }
}

fn merged(answers: AgentAnswers) -> ActivityView {
    let mut view = ActivityView {
        silent: answers.silent,
        ..ActivityView::default()
    };
    let mut kinds: BTreeMap<_, StatementKind> = BTreeMap::new();
    let (mut waits, mut keyspaces) = (Vec::new(), Vec::new());
    for told in answers.answers {
        let Some(inspection) = told.answer.and_then(|it| it.inspection) else {
            view.silent.push(told.router);
            continue;
        };
        if let Some(load) = inspection.load {
            let sum = view.load.get_or_insert_default();
            sum.statements_per_s += load.statements_per_s;
            sum.errors_per_s += load.errors_per_s;
            sum.p99_us = sum.p99_us.max(load.p99_us);
            sum.clients += load.clients;
            sum.held += load.held;
            view.routers += 1;
        }
        for kind in inspection.statements {
            let key = (
                kind.text.clone(),
                kind.database.clone(),
                kind.user.clone(),
                kind.id.clone(),
            );
            kinds
                .entry(key)
                .and_modify(|sum| add(sum, &kind))
                .or_insert(kind);
        }
        view.sessions
            .extend(inspection.sessions.into_iter().map(|it| BusySession {
                router: told.router.clone(),
                link: told.link,
                ..it
            }));
        waits.extend(inspection.lock_waits);
        view.unknown_lock_waits
            .extend(inspection.lacks_lock_waits.then(|| told.router.clone()));
        keyspaces.extend(inspection.keyspaces);
        for user in inspection.file_users {
            view.file_users
                .entry(user)
                .or_insert_with(|| told.router.clone());
        }
    }
    view.statements = kinds.into_values().collect();
    view.statements.sort_by_key(|it| Reverse(it.cost_us()));
    view.statements.truncate(ROWS_MAX);
    lock_graph::explain(&mut view.sessions, &waits);
    view.keyspaces = by_keyspace(keyspaces, &view.sessions);
    view.sessions.sort_by_key(|it| Reverse(it.weight()));
    view.sessions.truncate(ROWS_MAX);
    view
}

fn add(sum: &mut StatementKind, kind: &StatementKind) {
    sum.count += kind.count;
    sum.errors += kind.errors;
    sum.rows = sum.rows.saturating_add(kind.rows);
    sum.total_us += kind.total_us;
    sum.p99_us = sum.p99_us.max(kind.p99_us);
    sum.per_s += kind.per_s;
    sum.further_shards += kind.further_shards;
    sum.multi_shard_count += kind.multi_shard_count;
    sum.rows_shipped += kind.rows_shipped;
    sum.held_us += kind.held_us;
    sum.connections += kind.connections;
    sum.first_seen_unix_ms = sum.first_seen_unix_ms.min(kind.first_seen_unix_ms);
    if sum.advice.is_empty() {
        sum.advice.clone_from(&kind.advice);
    }
}

fn by_keyspace(loads: Vec<KeyspaceLoad>, sessions: &[BusySession]) -> Vec<KeyspaceLoad> {
    let mut sums = BTreeMap::<String, KeyspaceLoad>::new();
    for load in loads {
        let sum = sums.entry(load.keyspace.clone()).or_default();
        sum.keyspace = load.keyspace;
        sum.statements_per_s += load.statements_per_s;
        sum.failures_per_s += load.failures_per_s;
        sum.held += load.held;
        sum.slow += load.slow;
    }
    for session in sessions
        .iter()
        .filter(|it| !it.waits_for.is_empty() && it.time_ms >= 1_000)
    {
        if let Some(sum) = sums.get_mut(keyspace_of(&session.database)) {
            sum.lock_waits = sum.slow.min(sum.lock_waits + 1);
        }
    }
    sums.into_values().collect()
}

#[cfg(test)]
mod tests {
    use vt_proto::wire::{AgentAnswer, Inspection, RouterAnswer};

    use super::*;

    fn told(link: u64, inspection: Option<Inspection>) -> RouterAnswer {
        RouterAnswer {
            router: format!("zone1-{link}"),
            link,
            answer: Some(AgentAnswer {
                inspection: inspection.map(Box::new),
                ..AgentAnswer::default()
            }),
        }
    }

    fn busy(p99_us: u64, transaction_ms: Option<u64>) -> Option<Inspection> {
        Some(Inspection {
            load: Some(RouterLoad {
                clients: 2,
                p99_us,
                ..RouterLoad::default()
            }),
            statements: vec![StatementKind {
                count: 3,
                p99_us,
                ..StatementKind::default()
            }],
            sessions: vec![BusySession {
                transaction_ms,
                ..BusySession::default()
            }],
            ..Inspection::default()
        })
    }

    #[test]
    fn a_statement_without_a_reported_shard_count_counts_as_one_shard() {
        let scattering = Some(Inspection {
            statements: vec![StatementKind {
                count: 2,
                further_shards: 30,
                rows_shipped: 7,
                advice: "add a condition on t.id".to_owned(),
                ..StatementKind::default()
            }],
            ..Inspection::default()
        });
        let view = merged(AgentAnswers {
            answers: vec![
                told(1, busy(9, None)),
                told(2, scattering),
                told(3, busy(9, None)),
            ],
            ..AgentAnswers::default()
        });
        let kind = &view.statements[0];
        assert_eq!([kind.count, kind.shards(), kind.rows_shipped], [8, 38, 7]);
        assert_eq!(kind.advice, "add a condition on t.id");
    }

    #[test]
    fn router_statistics_are_merged_and_an_agent_that_sends_none_is_listed_as_silent() {
        let without_router = Some(Inspection::default());
        let answers = vec![
            told(1, busy(70, None)),
            told(2, busy(9, Some(5))),
            told(3, None),
            told(4, without_router),
        ];
        let view = merged(AgentAnswers {
            answers,
            ..AgentAnswers::default()
        });
        let (load, kind) = (view.load.unwrap(), &view.statements[0]);
        assert_eq!(
            [load.clients, load.p99_us, kind.count, kind.p99_us],
            [4, 70, 6, 70]
        );
        assert_eq!((view.routers, view.sessions[0].link), (2, 2));
        assert_eq!(view.silent, ["zone1-3"]);
    }
}
