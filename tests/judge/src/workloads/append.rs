//! Transactions that read lists and append to them, as in Kingsbury's and Alvaro's Elle. The final lists give the order of
//! the writes, and the anomalies are cycles of dependencies, by Adya's names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use anyhow::Result;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use super::{Fate, Outcome, Setup, Workload, locked};
use crate::generate::dice::Dice;

pub const VSCHEMA: &str = r#"{"sharded": true, "vindexes": {"bits": {"type": "reverse_bits"}},
    "tables": {"list": {"column_vindexes": [{"column": "id", "name": "bits"}]}}}"#;
/// The anomalies that InnoDB allows at REPEATABLE READ, and those that it allows besides at READ COMMITTED.
pub const OF_REPEATABLE_READ: [&str; 2] = ["G-single, with a write", "G2-item"];
pub const OF_READ_COMMITTED: [&str; 1] = [READ_SKEW];
const READ_SKEW: &str = "G-single, read-only";
/// A read skew that takes two transactions and both replica sets. The manual admits it.
pub const OUT_OF_ORDER: &str = "separate transactions out of order";
/// The lists in use at one time, and the number of transactions after which the oldest is replaced.
const WINDOW: usize = 8;
const PER_LIST: u64 = 30;
/// Transactions that are further apart than this did not overlap, unless one waited for a fault to end.
const REACH: usize = 150;

/// The vindex puts even ids into the first two shards, and so on one replica set.
fn set_of(list: u64) -> u64 {
    list % 2
}

#[derive(Clone)]
struct Transaction {
    began: Instant,
    ended: Option<Instant>,
    fate: Fate,
    /// It appends its own number.
    appends: Vec<u64>,
    reads: Vec<(u64, Vec<u64>)>,
}

#[derive(Default)]
struct Diary(Mutex<BTreeMap<u64, Transaction>>);

fn parse(list: &str) -> Vec<u64> {
    list.split(',').filter_map(|it| it.parse().ok()).collect()
}

impl Workload for Diary {
    const CLIENTS: usize = 8;

    async fn operate(
        &self,
        conn: &mut Conn,
        dice: &mut Dice,
        (_, number): (usize, u64),
    ) -> Result<(), Error> {
        let lists = (0..dice.between(2, 4)).map(|_| number / PER_LIST + dice.below(WINDOW) as u64);
        let lists = BTreeSet::from_iter(lists);
        let share_of_reads = *dice.pick(&[0, 50, 100]);
        let begin = if dice.chance(3) {
            "START TRANSACTION WITH CONSISTENT SNAPSHOT"
        } else {
            "BEGIN"
        };
        let mut own = Transaction {
            began: Instant::now(),
            ended: None,
            fate: Fate::Failed,
            appends: Vec::new(),
            reads: Vec::new(),
        };
        let run = async {
            conn.query_drop(begin).await?;
            for list in lists {
                if !dice.chance(share_of_reads) {
                    own.appends.push(list);
                    let sql =
                        format!("UPDATE list SET v = CONCAT(v, ',{number}') WHERE id = {list}");
                    conn.query_drop(sql).await?;
                } else {
                    let sql = format!("SELECT v FROM list WHERE id = {list}");
                    let found: Option<String> = conn.query_first(sql).await?;
                    own.reads.push((list, parse(&found.unwrap_or_default())));
                }
            }
            let committed = conn.query_drop("COMMIT").await;
            own.fate = Fate::of(&committed);
            own.ended = committed.is_ok().then(Instant::now);
            committed
        };
        let done = run.await;
        locked(&self.0).insert(number, own);
        done
    }
}

/// The workload between its start and its check, while faults may be injected.
pub struct Append(Setup, Arc<Diary>);

impl Append {
    pub async fn create(setup: Setup) -> Result<Self> {
        let ids = 0..setup.operations / PER_LIST + WINDOW as u64;
        let rows = Vec::from_iter(ids.map(|it| format!("({it}, '')"))).join(", ");
        let table = "CREATE TABLE list (id INT PRIMARY KEY, v TEXT)".to_owned();
        setup
            .create([table, format!("INSERT INTO list VALUES {rows}")])
            .await?;
        Ok(Append(setup, Arc::default()))
    }

    pub async fn run(&self) -> Result<Outcome> {
        self.0.drive(&self.1).await
    }

    /// Adds the anomalies to the outcome of `run`.
    pub async fn check(&self, outcome: &mut Outcome) -> Result<()> {
        let mut conn = self.0.connect(0).await?;
        let rows: Vec<(u64, String)> = conn.query("SELECT id, v FROM list").await?;
        let lists = BTreeMap::from_iter(rows.iter().map(|(id, list)| (*id, parse(list))));
        check(&locked(&self.1.0), &lists, outcome);
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Dependency {
    /// The later transaction has read or overwritten what the earlier one wrote.
    OnWrite,
    /// The later transaction has overwritten what the earlier one read.
    OnRead,
}

/// For each transaction, those that depend on it, each with the list through which it does.
#[derive(Default)]
struct Graph(BTreeMap<u64, Vec<(u64, Dependency, u64)>>);

impl Graph {
    fn add(&mut self, earlier: u64, later: u64, kind: Dependency, list: u64) {
        if earlier != later {
            self.0.entry(earlier).or_default().push((later, kind, list));
        }
    }

    /// Whether a cycle leaves `start` by an edge of the kind `first`, and returns by edges that `may_pass` accepts. All are
    /// of the replica set `within`, if there is one.
    fn has_cycle(
        &self,
        start: u64,
        (first, within): (Dependency, Option<u64>),
        may_pass: impl Fn(Dependency) -> bool,
    ) -> bool {
        let edges = |from: u64| {
            let all = self.0.get(&from).into_iter().flatten();
            all.filter(move |it| within.is_none_or(|set| set == set_of(it.2)))
        };
        let mut open = Vec::from_iter(edges(start).filter(|it| it.1 == first).map(|it| it.0));
        let mut seen = BTreeSet::new();
        while let Some(next) = open.pop() {
            if next == start {
                return true;
            }
            if next.abs_diff(start) < REACH as u64 && seen.insert(next) {
                open.extend(edges(next).filter(|it| may_pass(it.1)).map(|it| it.0));
            }
        }
        false
    }
}

fn check(
    history: &BTreeMap<u64, Transaction>,
    lists: &BTreeMap<u64, Vec<u64>>,
    found: &mut Outcome,
) {
    let mut graph = Graph::default();
    for (list, writers) in lists {
        found.add(
            "doubled write",
            writers.len() - BTreeSet::from_iter(writers).len(),
        );
        for pair in writers.windows(2) {
            graph.add(pair[0], pair[1], Dependency::OnWrite, *list);
        }
    }
    let mut committed = Vec::new();
    for (number, own) in history {
        let stored = own
            .appends
            .iter()
            .filter(|it| lists[it].contains(number))
            .count();
        let is_whole = stored == own.appends.len();
        found.add(
            "lost write",
            usize::from(own.fate == Fate::Committed && !is_whole),
        );
        found.add(
            "write that has failed",
            usize::from(own.fate == Fate::Failed && stored > 0),
        );
        found.add("torn transaction", usize::from(stored > 0 && !is_whole));
        if own.fate != Fate::Committed && stored == 0 {
            continue;
        }
        committed.push((*number, own));
        for (list, seen) in &own.reads {
            let Some(later) = lists[list].strip_prefix(&seen[..]) else {
                found.add("G1a", 1);
                continue;
            };
            if let Some(writer) = seen.last() {
                graph.add(*writer, *number, Dependency::OnWrite, *list);
            }
            if let Some(writer) = later.first() {
                graph.add(*number, *writer, Dependency::OnRead, *list);
                let was_over = history[writer].ended.is_some_and(|it| it < own.began);
                found.add("stale read", usize::from(was_over));
            }
        }
    }
    found.committed = committed.len();
    for (number, own) in committed {
        found.add(
            "G0 or G1c",
            usize::from(graph.has_cycle(number, (Dependency::OnWrite, None), on_write)),
        );
        if let Some(anomaly) = anomaly_of_reads(&graph, (number, own), lists) {
            found.add(anomaly, 1);
        }
    }
}

fn on_write(kind: Dependency) -> bool {
    kind == Dependency::OnWrite
}

fn anomaly_of_reads(
    graph: &Graph,
    (number, own): (u64, &Transaction),
    lists: &BTreeMap<u64, Vec<u64>>,
) -> Option<&'static str> {
    let is_skewed = |within| graph.has_cycle(number, (Dependency::OnRead, within), on_write);
    if !is_skewed(None) {
        let has_cycle = graph.has_cycle(number, (Dependency::OnRead, None), |_| true);
        return has_cycle.then_some(OF_REPEATABLE_READ[1]);
    }
    let mut missed = own
        .reads
        .iter()
        .flat_map(|(list, seen)| lists[list].iter().skip(seen.len()));
    let is_torn = missed.any(|writer| own.reads.iter().any(|it| it.1.contains(writer)));
    Some(if !own.appends.is_empty() {
        OF_REPEATABLE_READ[0]
    } else if is_torn || is_skewed(Some(0)) || is_skewed(Some(1)) {
        READ_SKEW
    } else {
        OUT_OF_ORDER
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The anomalies after transaction 1 has appended to the lists 0 and 2, and transaction 2 has read this of them.
    fn anomalies(read: [&[u64]; 2], stored: [&[u64]; 2]) -> Vec<&'static str> {
        let lists = |values: [&[u64]; 2]| [(0, values[0].to_vec()), (2, values[1].to_vec())];
        let transaction = |appends, reads| Transaction {
            began: Instant::now(),
            ended: None,
            fate: Fate::Committed,
            appends,
            reads,
        };
        let writer = transaction(vec![0, 2], Vec::new());
        let history = [
            (1, writer),
            (2, transaction(Vec::new(), lists(read).into())),
        ];
        let mut found = Outcome::default();
        check(&history.into(), &lists(stored).into(), &mut found);
        found.anomalies.into_keys().collect()
    }

    #[test]
    fn half_a_transaction_is_found_in_a_read_and_in_the_lists() {
        assert!(anomalies([&[1], &[1]], [&[1], &[1]]).is_empty());
        assert!(anomalies([&[1], &[]], [&[1], &[1]]).contains(&READ_SKEW));
        assert_eq!(
            anomalies([&[], &[]], [&[1], &[]]),
            ["lost write", "torn transaction"]
        );
        assert_eq!(anomalies([&[7], &[1]], [&[1], &[1]]), ["G1a"]);
    }
}
