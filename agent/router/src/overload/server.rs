//! One mysqld as all threads of a router see it: adds up their samples, and says which classes must wait for its gate.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use vt_proto::ids::ReplicaSetName;
use vt_proto::topology::Endpoint;
use vt_proto::wire::{FullServer, OverloadReport, ServerLoad, SlowStatement};

use super::gate::Gate;
use super::pressure::{Pressure, Signs};
use super::speed::Speed;
use super::{Class, SAMPLE_PERIOD, lock};
use crate::observe::digests::Digests;

/// So many classes may each run one slow statement beyond the limit, so that their work finishes and caches fill.
const SPARE: usize = 8;
/// A class is forgotten after this time without a slow statement.
const REMEMBERED: Duration = Duration::from_secs(10);
/// A class counts as a victim of the heaviest if it is this many times faster.
const VICTIM_FACTOR: f64 = 4.0;
/// A class that takes longer than this is no victim: the heaviest's average is huge until one of its statements ends.
const VICTIM_SECONDS_MAX: f64 = 1.0;
/// Fewer victims in a second are not worth slowing anything for.
const VICTIMS_MIN: f64 = 3.0;
/// A queue for the pool is reported once its class has been slow for this long.
const REPORTED_AFTER: Duration = Duration::from_secs(2);

/// What one thread has seen of one class.
#[derive(Debug, Clone, Copy, Default)]
pub struct Seen {
    pub held: usize,
    /// How many wait for the thread's pool.
    pub queued: usize,
    pub ended: u32,
    /// The client of a statement that the previous sample saw too.
    pub long: Option<SocketAddr>,
}

/// One thread's sample.
#[derive(Debug, Default)]
pub struct Sample {
    pub thread: usize,
    pub period: Duration,
    pub load: ServerLoad,
    pub classes: BTreeMap<Class, Seen>,
    /// How many statements and transactions have ended whose classes are not watched.
    pub others_ended: u32,
}

#[derive(Debug, Default, PartialEq)]
pub struct Verdict {
    /// The classes whose ended statements the thread must count.
    pub watched: Vec<Class>,
    pub has_slow: bool,
    /// The classes that must wait for the gate.
    pub confined: Vec<Class>,
    /// The class whose queries must be stopped, and how many of them may go on.
    pub stopped: Option<(Class, usize)>,
}

#[derive(Debug)]
pub struct Server {
    pub endpoint: Endpoint,
    pub replica_set: OnceLock<ReplicaSetName>,
    pub gate: Arc<Gate>,
    pool_size: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    classes: BTreeMap<Class, Watched>,
    pressure: Pressure,
    signs: Signs,
    /// Roughly how many statements have ended in the last second that the heaviest class may be slowing.
    victims: f64,
    decided: Option<Instant>,
    was_full: Option<Instant>,
}

#[derive(Debug)]
struct Watched {
    speed: Speed,
    client: SocketAddr,
    was_long: Instant,
    /// By thread: the connections that it holds, and how many wait for one.
    threads: BTreeMap<usize, (usize, usize)>,
}

impl Watched {
    fn counts(&self) -> (usize, usize) {
        let threads = self.threads.values();
        threads.fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1))
    }
}

impl Server {
    #[must_use]
    pub fn new(endpoint: Endpoint, pool_size: usize) -> Self {
        Self {
            endpoint,
            replica_set: OnceLock::new(),
            gate: Gate::new(usize::MAX, SPARE),
            pool_size,
            state: Mutex::default(),
        }
    }

    #[must_use]
    pub fn name(&self) -> String {
        format!("{}:{}", self.endpoint.host, self.endpoint.port)
    }

    /// Notes that the server has refused a connection with error 1040.
    pub fn note_full(&self, now: Instant) {
        lock(&self.state).was_full = Some(now);
    }

    pub fn add(&self, sample: &Sample, now: Instant) -> Verdict {
        let mut state = lock(&self.state);
        state.add(sample, now);
        let elapsed = now.saturating_duration_since(*state.decided.get_or_insert(now));
        // Whichever thread comes first decides, about once in a period.
        if elapsed >= SAMPLE_PERIOD * 9 / 10 {
            state.decided = Some(now);
            self.decide(&mut state, elapsed.min(SAMPLE_PERIOD * 5), now);
        }
        let limit = state.pressure.limit;
        let heaviest = state.heaviest().filter(|_| state.pressure.must_stop);
        Verdict {
            watched: state.classes.keys().copied().collect(),
            has_slow: state.slow().next().is_some(),
            confined: state
                .slow()
                .filter(|_| limit.is_some())
                .map(|it| *it.0)
                .collect(),
            stopped: heaviest.map(|it| *it.0).zip(limit),
        }
    }

    fn decide(&self, state: &mut State, elapsed: Duration, now: Instant) {
        let mut signs = std::mem::take(&mut state.signs);
        state.signs.load = signs.load;
        let held = state.classes.values().map(|it| it.speed.held);
        let most_held = held.fold(0.0, f64::max);
        state.classes.retain(|class, watched| {
            let waiting = self.gate.counts(*class).1;
            watched.speed.waited += waiting as f64 * elapsed.as_secs_f64();
            watched.speed.judge(elapsed, most_held);
            if watched.speed.slow_for.is_none() {
                self.gate.open_for(*class);
            } else {
                signs.slow_running += watched.counts().0;
                signs.slow_waiting |= waiting > 0;
            }
            waiting > 0 || now.saturating_duration_since(watched.was_long) < REMEMBERED
        });
        signs.has_others = state.victims >= VICTIMS_MIN;
        state.victims *= (-elapsed.as_secs_f64()).exp();
        state.pressure.decide(signs, elapsed, self.pool_size);
        self.gate
            .set_limit(state.pressure.limit.unwrap_or(usize::MAX));
    }

    /// Adds what an operator should know about this server.
    pub fn report(&self, digests: &Digests, now: Instant, report: &mut OverloadReport) {
        let state = lock(&self.state);
        let replica_set = self
            .replica_set
            .get()
            .map(ToString::to_string)
            .unwrap_or_default();
        if state
            .was_full
            .is_some_and(|it| now.saturating_duration_since(it) < REMEMBERED)
        {
            report.full.push(FullServer {
                server: self.name(),
                replica_set: replica_set.clone(),
                pool_size: self.pool_size as u64,
            });
        }
        let Some((class, watched)) = state.heaviest() else {
            return;
        };
        let ((running, queued), (_, held_back)) = (watched.counts(), self.gate.counts(*class));
        let slow_for = watched.speed.slow_for.unwrap_or_default();
        let is_lasting = queued > 0 || running > 0 && state.signs.load == ServerLoad::Overloaded;
        if held_back > 0 || is_lasting && slow_for >= REPORTED_AFTER {
            let name = digests.name(class.digest);
            let (user, database, text) = name
                .map(|it| (it.user, it.database, it.text))
                .unwrap_or_default();
            report.slow.push(SlowStatement {
                server: self.name(),
                replica_set,
                id: class.digest.statement.to_string(),
                text: String::from_utf8_lossy(&text).into_owned(),
                user,
                database,
                client: watched.client.ip().to_string(),
                is_transaction: class.is_transaction,
                running: running as u64,
                waiting: (queued + held_back) as u64,
                since_ms: slow_for.as_millis() as u64,
                is_confined: state.pressure.limit.is_some(),
            });
        }
    }
}

impl State {
    fn slow(&self) -> impl Iterator<Item = (&Class, &Watched)> {
        self.classes
            .iter()
            .filter(|it| it.1.speed.slow_for.is_some())
    }

    /// The slow class that has wanted connections for the longest time.
    fn heaviest(&self) -> Option<(&Class, &Watched)> {
        let demand = |it: &Watched| it.speed.held + it.speed.waited;
        self.slow()
            .max_by(|one, other| demand(one.1).total_cmp(&demand(other.1)))
    }

    fn add(&mut self, sample: &Sample, now: Instant) {
        self.signs.load = sample.load;
        let worst = self
            .heaviest()
            .map(|(class, it)| (*class, it.speed.average()));
        let mut victims = sample.others_ended;
        for watched in self.classes.values_mut() {
            watched.threads.remove(&sample.thread);
        }
        for (class, seen) in &sample.classes {
            if let Some(client) = seen.long {
                let watched = self.classes.entry(*class).or_insert_with(|| Watched {
                    speed: Speed::default(),
                    client,
                    was_long: now,
                    threads: BTreeMap::new(),
                });
                (watched.client, watched.was_long) = (client, now);
            }
            let Some(watched) = self.classes.get_mut(class) else {
                self.signs.fast_waiting |= seen.queued > 0;
                continue;
            };
            watched
                .threads
                .insert(sample.thread, (seen.held, seen.queued));
            let speed = &mut watched.speed;
            speed.held += seen.held as f64 * sample.period.as_secs_f64();
            speed.ended += f64::from(seen.ended);
            self.signs.fast_waiting |= seen.queued > 0 && speed.is_fast();
            if worst.is_some_and(|(heaviest, average)| {
                heaviest != *class
                    && speed.average() < (average / VICTIM_FACTOR).min(VICTIM_SECONDS_MAX)
            }) {
                victims += seen.ended;
            }
        }
        // Before a class is known to be slow, its own statements would count as its victims.
        if worst.is_some() {
            self.victims += f64::from(victims);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use vt_sql::LexOptions;

    use super::*;
    use crate::observe::digests::ThreadDigests;

    pub fn class(name: &str) -> Class {
        let digests = ThreadDigests::default();
        Class {
            digest: digests.find("app", "shop", name.as_bytes(), &LexOptions::default()),
            is_transaction: false,
        }
    }

    /// The verdict after a second in which each class holds so many connections, and ends so many in each period.
    fn verdict(load: ServerLoad, classes: &[(&str, usize, u32)]) -> Verdict {
        verdict_after(load, &[classes])
    }

    /// The same for one second after another.
    fn verdict_after(load: ServerLoad, seconds: &[&[(&str, usize, u32)]]) -> Verdict {
        let host = "db".to_owned();
        let (server, start) = (Server::new(Endpoint { host, port: 1 }, 64), Instant::now());
        let seen = |(name, held, ended): &(&str, usize, u32)| {
            let (held, ended, long) = (*held, *ended, "127.0.0.1:1".parse().ok());
            (
                class(name),
                Seen {
                    held,
                    queued: 0,
                    ended,
                    long,
                },
            )
        };
        let sample = |period: u32| Sample {
            period: SAMPLE_PERIOD,
            load,
            classes: seconds[period as usize / 10].iter().map(seen).collect(),
            ..Sample::default()
        };
        let verdicts = (0..10 * seconds.len() as u32)
            .map(|it| server.add(&sample(it), start + SAMPLE_PERIOD * it));
        verdicts.fold(Verdict::default(), |_, it| it)
    }

    #[test]
    fn only_the_heaviest_class_is_stopped_even_if_it_has_made_the_others_slow() {
        let found = verdict(ServerLoad::Overloaded, &[("scan", 56, 0), ("point", 8, 2)]);
        assert_eq!(found.stopped, Some((class("scan"), 1)));
    }

    #[test]
    fn reports_that_end_together_are_not_their_own_victims() {
        let seconds: [&[_]; 2] = [&[("report", 24, 0)], &[("report", 24, 12)]];
        assert_eq!(verdict_after(ServerLoad::Overloaded, &seconds).confined, []);
    }

    #[test]
    fn an_import_of_several_tables_and_a_report_beside_fast_statements_are_left_alone() {
        for (load, classes) in [
            (
                ServerLoad::Overloaded,
                [("insert a", 20, 2), ("insert b", 12, 3)],
            ),
            (ServerLoad::Normal, [("report", 4, 0), ("point", 2, 900)]),
        ] {
            let found = verdict(load, &classes);
            assert!(
                found.confined.is_empty() && found.stopped.is_none(),
                "{classes:?}"
            );
        }
    }
}
