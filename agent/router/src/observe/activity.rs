//! The activity that a router reports to the leading coordinator: its load, its most costly statements and its busiest
//! sessions.
//!
//! It does not run on the router's threads.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use vt_proto::inspection::keyspace_of;
use vt_proto::wire::{
    BusySession, Inspect, Inspection, KeyspaceLoad, RouterLoad, RuleCounts, ServerConnection,
    StatementKind,
};

use super::{
    digests::{Figures, Name},
    processlist::{Activity, Process, UsedConnection},
    window::Window,
};
use crate::Shared;

const LOAD_PERIOD: Duration = Duration::from_secs(10);
const STATEMENTS_PERIOD: Duration = Duration::from_secs(60);
/// A statement that has run this long is reported as held or slow.
const LONG: Duration = Duration::from_secs(1);
const ROWS_MAX: usize = 200;
const WAITING_MAX: usize = 2_000;

/// Statements and failures since the router started, by keyspace.
type Counts = [BTreeMap<String, u64>; 2];

struct Windows {
    keyspaces: Window<Counts>,
    load: Window<Figures>,
    statements: Window<BTreeMap<Name, Figures>>,
}

/// Collects the activity of one router.
pub struct Watcher {
    shared: Arc<Shared>,
    started: Instant,
    windows: Mutex<Windows>,
}

fn number(value: u128) -> u64 {
    u64::try_from(value).unwrap_or(u64::MAX)
}

fn per_s(count: u64, since: Instant) -> f64 {
    count as f64 / since.elapsed().as_secs_f64().max(1.0)
}

impl Watcher {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let started = Instant::now();
        let windows = Mutex::new(Windows {
            keyspaces: Window::new(started),
            load: Window::new(started),
            statements: Window::new(started),
        });
        Self {
            shared,
            started,
            windows,
        }
    }

    /// The sessions that may be part of a deadlock, the longest waiting first.
    fn waiting(&self, time: Duration) -> Vec<BusySession> {
        let processes = self.shared.processlist.all();
        let all = processes.iter().map(|it| (it, it.activity()));
        let waiting = all.filter(|(_, it)| it.has_run_for(time) && !it.connections.is_empty());
        let mut sessions = Vec::from_iter(waiting.map(|(process, mut activity)| {
            activity.text.clear();
            session(process, activity)
        }));
        sessions.sort_by_key(|it| Reverse(it.time_ms));
        sessions.truncate(WAITING_MAX);
        sessions
    }

    pub fn inspect(&self, wanted: &Inspect) -> Inspection {
        if wanted.waiting_ms > 0 {
            return Inspection {
                sessions: self.waiting(Duration::from_millis(wanted.waiting_ms)),
                ..Inspection::default()
            };
        }
        let (digests, metrics) = (&self.shared.digests, &self.shared.metrics);
        let mut windows = self.windows.lock().unwrap_or_else(PoisonError::into_inner);
        let (now, total) = (Instant::now(), digests.total());
        windows.load.move_on(now, LOAD_PERIOD, || total.clone());
        let all = || digests.of_user(None).into_iter().collect();
        windows.statements.move_on(now, STATEMENTS_PERIOD, all);
        let counts = [digests.counts(), metrics.failures().clone()];
        windows
            .keyspaces
            .move_on(now, LOAD_PERIOD, || counts.clone());
        let (since, before) = &windows.load.older;
        let recent = total.since(before);
        let long = self.shared.processlist.long_statements(LONG);
        let mut inspection = Inspection {
            reports_keyspaces: vt_proto::FOR_PREVIOUS_RELEASE,
            rule_counts: Some(RuleCounts {
                affected: self.shared.overload.rules.counts().into_iter().collect(),
            }),
            keyspaces: keyspaces(counts, &windows.keyspaces.older, long),
            load: Some(RouterLoad {
                statements_per_s: per_s(recent.count, *since),
                errors_per_s: per_s(recent.errors, *since),
                p99_us: number(recent.percentile(99).as_micros()) * recent.count.min(1),
                clients: metrics.client_connections.get().unsigned_abs(),
                held: metrics.held.get().unsigned_abs(),
            }),
            ..Inspection::default()
        };
        let rows_max = ROWS_MAX.min(wanted.rows_max as usize);
        if rows_max > 0 {
            let start = (self.started, BTreeMap::new());
            let (since, before) = if wanted.since_start {
                &start
            } else {
                &windows.statements.older
            };
            inspection.statements = statements(all(), before, *since);
            inspection.statements.truncate(rows_max);
            let processes = self.shared.processlist.all();
            let mut sessions =
                Vec::from_iter(processes.iter().map(|it| session(it, it.activity())));
            sessions.sort_by_key(|it| Reverse(it.weight()));
            sessions.truncate(rows_max);
            inspection.sessions = sessions;
        }
        inspection
    }
}

/// The load of each keyspace that has had recent activity.
fn keyspaces(
    now: Counts,
    (since, before): &(Instant, Counts),
    long: Vec<(String, bool)>,
) -> Vec<KeyspaceLoad> {
    let mut all = BTreeMap::<String, KeyspaceLoad>::new();
    let [statements, failures] = [0, 1].map(|which| {
        let rate = move |(name, count): (&String, &u64)| {
            let recent = count.saturating_sub(before[which].get(name).copied().unwrap_or(0));
            (recent > 0).then(|| (name.clone(), per_s(recent, *since)))
        };
        now[which].iter().filter_map(rate)
    });
    statements.for_each(|(name, rate)| all.entry(name).or_default().statements_per_s = rate);
    failures.for_each(|(name, rate)| all.entry(name).or_default().failures_per_s = rate);
    for (database, is_held) in long {
        let load = all.entry(keyspace_of(&database).to_owned()).or_default();
        load.held += u64::from(is_held);
        load.slow += u64::from(!is_held);
    }
    let named = |(keyspace, load)| KeyspaceLoad { keyspace, ..load };
    all.into_iter().map(named).collect()
}

/// The statement digests that ran recently, the most costly first.
fn statements(
    now: BTreeMap<Name, Figures>,
    before: &BTreeMap<Name, Figures>,
    since: Instant,
) -> Vec<StatementKind> {
    let none = Figures::default();
    let kind = |(name, figures): (Name, Figures)| {
        let figures = figures.since(before.get(&name).unwrap_or(&none));
        (figures.count > 0 || !figures.held.is_zero()).then(|| StatementKind {
            id: name.id.map(|it| it.to_string()).unwrap_or_default(),
            held_us: number(figures.held.as_micros()),
            connections: figures.connections,
            first_seen_unix_ms: figures.first_seen_unix_ms,
            text: String::from_utf8_lossy(&name.text).into_owned(),
            database: name.database,
            user: name.user,
            count: figures.count,
            errors: figures.errors,
            rows: figures.rows.saturating_add(figures.affected_rows),
            total_us: number(figures.total.as_micros()),
            p99_us: number(figures.percentile(99).as_micros()),
            per_s: per_s(figures.count, since),
            further_shards: figures.further_shards,
            multi_shard_count: figures.multi_shard_count,
            rows_shipped: figures.rows_shipped,
            advice: figures.advice,
        })
    };
    let mut kinds = Vec::from_iter(now.into_iter().filter_map(kind));
    kinds.sort_by_key(|it| Reverse(it.cost_us()));
    kinds
}

fn session(process: &Process, activity: Activity) -> BusySession {
    let ms = |since: Instant| number(since.elapsed().as_millis());
    let connection = |it: &UsedConnection| ServerConnection {
        server: format!("{}:{}", it.server.host, it.server.port),
        number: u64::from(it.number),
    };
    let is_idle_in_transaction = activity.text.is_empty() && activity.transaction_since.is_some();
    let last_text = activity.last_text.as_slice();
    BusySession {
        last_text: String::from_utf8_lossy(if is_idle_in_transaction {
            last_text
        } else {
            &[]
        })
        .into_owned(),
        connections: activity.connections.iter().map(connection).collect(),
        id: process.id,
        user: activity.user,
        client: process.peer.to_string(),
        database: activity.database.unwrap_or_default(),
        command: activity.command.to_owned(),
        time_ms: ms(activity.since),
        connected_s: process.entered.elapsed().as_secs(),
        transaction_ms: activity.transaction_since.map(ms),
        kept_for: Vec::from_iter(activity.kept_for.reasons()).join(", "),
        state: activity.state.to_owned(),
        text: String::from_utf8_lossy(&activity.text).into_owned(),
        ..BusySession::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_activity_report_omits_statements_that_did_not_run_recently() {
        let kind = |text: &str, count, ms| {
            let name = Name {
                user: "shop".to_owned(),
                database: "commerce".to_owned(),
                text: text.into(),
                id: None,
            };
            let mut figures = Figures::default();
            (figures.count, figures.total) = (count, Duration::from_millis(ms));
            (name, figures)
        };
        let before = [kind("old", 9, 900), kind("both", 5, 500)].into();
        let now = [
            kind("old", 9, 900),
            kind("both", 7, 510),
            kind("new", 1, 20),
        ];
        let recent = statements(now.into(), &before, Instant::now());
        let seen = recent
            .iter()
            .map(|it| (&it.text[..], it.count, it.total_us));
        assert_eq!(
            Vec::from_iter(seen),
            [("new", 1, 20_000), ("both", 2, 10_000)]
        );
    }
}
