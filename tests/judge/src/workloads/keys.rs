//! Writes to tables whose unique keys and foreign keys span shards, and whose rows change shards. Afterwards it looks for
//! duplicates, orphans, lost and doubled writes, rows that a lookup misses, and copies that differ.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use anyhow::Result;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use super::{Fate, Outcome, Setup, Workload, locked};
use crate::generate::dice::Dice;

pub const VSCHEMA: &str = r#"{"sharded": true, "vindexes": {"hash": {"type": "hash"}}, "tables": {
    "member": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "handle": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "post": {"column_vindexes": [{"column": "owner", "name": "hash"}]},
    "note": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "tally": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "ledger": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "purse": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "task": {"column_vindexes": [{"column": "owner", "name": "hash"}]},
    "rate": {"type": "reference"}}}"#;
const TABLES: [&str; 10] = [
    "CREATE TABLE member (id BIGINT PRIMARY KEY, email VARCHAR(30) NOT NULL, UNIQUE KEY (email))",
    "CREATE TABLE handle (id BIGINT PRIMARY KEY, name VARCHAR(30) NOT NULL, UNIQUE KEY (name))",
    "ALTER VSCHEMA ON handle ADD VINDEX by_name (name) USING consistent_lookup_unique",
    "CREATE TABLE post (id BIGINT PRIMARY KEY, owner INT NOT NULL, member BIGINT NOT NULL, \
     FOREIGN KEY (member) REFERENCES member (id) ON DELETE CASCADE)",
    "CREATE TABLE note (id BIGINT PRIMARY KEY, post BIGINT, FOREIGN KEY (post) REFERENCES post (id) ON DELETE SET NULL)",
    "CREATE TABLE tally (id BIGINT PRIMARY KEY, word VARCHAR(30) NOT NULL, n INT NOT NULL, UNIQUE KEY (word))",
    "CREATE TABLE ledger (id BIGINT AUTO_INCREMENT PRIMARY KEY, token BIGINT NOT NULL)",
    "CREATE TABLE purse (id INT PRIMARY KEY, balance INT NOT NULL)",
    "CREATE TABLE task (id INT PRIMARY KEY, owner INT NOT NULL, hours INT NOT NULL)",
    "CREATE TABLE rate (id BIGINT PRIMARY KEY, n INT NOT NULL)",
];
const PURSES: usize = 50;
/// The clients of a team compete for the same few rows. While they are in a deadlock, the other teams go on.
const TEAMS: usize = 4;
const TASKS: usize = 4 * TEAMS;
/// These ids are in the four shards.
const IN_EACH_SHARD: [u32; 4] = [1, 3, 11, 4];

/// What an operation does that is checked afterwards.
enum Effect {
    None,
    /// With the team.
    Member(usize),
    Post(usize),
    Tally(String),
    Ledger,
    Hours(usize),
    /// It must match one row.
    FindsOne,
}

#[derive(Default)]
struct Diary {
    members: [Vec<u64>; TEAMS],
    posts: [Vec<u64>; TEAMS],
    /// For each word or task, how many increments have committed, and how many may have.
    tallies: BTreeMap<String, (u64, u64)>,
    hours: BTreeMap<usize, (u64, u64)>,
    tokens: BTreeMap<u64, Fate>,
    missed_rows: usize,
    committed: usize,
}

fn recent(dice: &mut Dice, ids: &[u64], count: usize) -> u64 {
    let newest = ids.iter().rev().nth(dice.below(count));
    newest.copied().unwrap_or(0)
}

impl Diary {
    fn draw(&self, dice: &mut Dice, team: usize, id: u64) -> (Vec<String>, Effect) {
        let mut value = || format!("'v{team}-{}'", id / 240 + dice.below(5) as u64);
        let (word, other) = (value(), value());
        let (member, post) = (
            recent(dice, &self.members[team], 3),
            recent(dice, &self.posts[team], 3),
        );
        let (owner, task) = (
            dice.between(1, 99),
            dice.below(TASKS / TEAMS) * TEAMS + team,
        );
        let verb = dice.word(&["INSERT", "INSERT IGNORE", "REPLACE"]);
        let form = dice.below(28);
        let sql = match form {
            0..3 => format!("{verb} INTO member VALUES ({id}, {word})"),
            3 => format!("UPDATE member SET email = {word} WHERE id = {member}"),
            4 => format!("DELETE FROM member WHERE id = {member}"),
            5..8 => format!("INSERT INTO post VALUES ({id}, {owner}, {member})"),
            8..10 => format!("INSERT INTO note VALUES ({id}, {post})"),
            10 => format!("DELETE FROM post WHERE id = {post}"),
            11 => format!("UPDATE post SET member = {member} WHERE id = {post}"),
            12..15 => format!("UPDATE post SET owner = {owner} WHERE id = {post}"),
            15 => format!("{verb} INTO handle VALUES ({id}, {word})"),
            16 => format!("UPDATE handle SET name = {word} WHERE name = {other}"),
            17 => format!("DELETE FROM handle WHERE name = {word}"),
            18..20 => format!(
                "INSERT INTO tally VALUES ({id}, {word}, 1) ON DUPLICATE KEY UPDATE n = n + 1"
            ),
            20 => format!("INSERT INTO rate VALUES ({id}, 0)"),
            21 => format!("UPDATE rate SET n = n + 1 WHERE id > {id} - 60"),
            22 => format!("UPDATE task SET owner = {owner} WHERE id = {task}"),
            23 => format!("SELECT id FROM task WHERE id = {task} FOR UPDATE"),
            24..26 => format!("UPDATE task SET hours = hours + 1 WHERE id = {task}"),
            _ => {
                let from = dice.below(PURSES - 1);
                let to = dice.between(from + 1, PURSES - 1);
                let transfer = vec![
                    format!("UPDATE purse SET balance = balance - 1 WHERE id = {from}"),
                    format!("UPDATE purse SET balance = balance + 1 WHERE id = {to}"),
                    format!("INSERT INTO ledger (token) VALUES ({id}), ({id})"),
                ];
                return (transfer, Effect::Ledger);
            }
        };
        let effect = match form {
            0..3 => Effect::Member(team),
            5..8 => Effect::Post(team),
            18..20 => Effect::Tally(word.replace('\'', "")),
            22 | 23 => Effect::FindsOne,
            24..26 => Effect::Hours(task),
            _ => Effect::None,
        };
        (vec![sql], effect)
    }

    /// `rows` were matched by the operation's last statement, if that has succeeded.
    fn note(&mut self, id: u64, effect: Effect, fate: Fate, rows: Option<u64>) {
        let count = |counts: &mut (u64, u64)| {
            counts.0 += u64::from(fate == Fate::Committed);
            counts.1 += u64::from(fate != Fate::Failed);
        };
        let is_stored = fate == Fate::Committed && rows > Some(0);
        if matches!(effect, Effect::Hours(_) | Effect::FindsOne) {
            self.missed_rows += usize::from(rows.is_some_and(|it| it != 1));
        }
        self.committed += usize::from(fate == Fate::Committed);
        match effect {
            Effect::Member(team) if is_stored => self.members[team].push(id),
            Effect::Post(team) if is_stored => self.posts[team].push(id),
            Effect::Tally(word) => count(self.tallies.entry(word).or_default()),
            Effect::Hours(task) => count(self.hours.entry(task).or_default()),
            Effect::Ledger => drop(self.tokens.insert(id, fate)),
            _ => {}
        }
    }
}

impl Workload for Mutex<Diary> {
    const CLIENTS: usize = 4 * TEAMS;

    async fn operate(
        &self,
        conn: &mut Conn,
        dice: &mut Dice,
        (client, id): (usize, u64),
    ) -> Result<(), Error> {
        let (statements, effect) = locked(self).draw(dice, client % TEAMS, id);
        let end = (statements.len() > 1 || dice.chance(40)).then(|| dice.chance(90));
        let (mut fate, mut rows) = (Fate::Failed, None);
        let run = async {
            if end.is_some() {
                conn.query_drop("BEGIN").await?;
            }
            for sql in &statements {
                let found = conn.query::<u64, _>(sql).await;
                if end.is_none() {
                    fate = Fate::of(&found);
                }
                rows = Some(found?.len() as u64 + conn.affected_rows());
            }
            match end {
                None => Ok(()),
                Some(false) => conn.query_drop("ROLLBACK").await,
                Some(true) => {
                    let committed = conn.query_drop("COMMIT").await;
                    fate = Fate::of(&committed);
                    committed
                }
            }
        };
        let done = run.await;
        locked(self).note(id, effect, fate, rows);
        done
    }
}

/// The workload between its start and its check, while faults may be injected.
pub struct Keys(Setup, Arc<Mutex<Diary>>);

impl Keys {
    pub async fn create(setup: Setup) -> Result<Self> {
        let purses = Vec::from_iter((0..PURSES).map(|it| format!("({it}, 0)"))).join(", ");
        let tasks = Vec::from_iter((0..TASKS).map(|it| format!("({it}, {it}, 0)"))).join(", ");
        let rows = [("purse", purses), ("task", tasks)];
        let rows = rows.map(|(table, rows)| format!("INSERT INTO {table} VALUES {rows}"));
        setup
            .create(TABLES.map(str::to_owned).into_iter().chain(rows))
            .await?;
        Ok(Keys(setup, Arc::default()))
    }

    pub async fn run(&self) -> Result<Outcome> {
        self.0.drive(&self.1).await
    }

    /// Adds the anomalies to the outcome of `run`.
    pub async fn check(&self, outcome: &mut Outcome) -> Result<()> {
        let mut conn = self.0.connect(0).await?;
        let unique = [("member", "email"), ("handle", "name"), ("tally", "word")];
        for (table, column) in unique
            .into_iter()
            .chain(["post", "ledger", "task"].map(|it| (it, "id")))
        {
            let values: Vec<String> = conn.query(format!("SELECT {column} FROM {table}")).await?;
            outcome.add(
                "duplicate",
                values.len() - BTreeSet::from_iter(&values).len(),
            );
        }
        for (child, parent) in [("post", "member"), ("note", "post")] {
            let ids =
                BTreeSet::<u64>::from_iter(conn.query(format!("SELECT id FROM {parent}")).await?);
            let sql = format!("SELECT {parent} FROM {child} WHERE {parent} IS NOT NULL");
            let named: Vec<u64> = conn.query(sql).await?;
            outcome.add(
                if child == "post" {
                    "orphaned post"
                } else {
                    "orphaned note"
                },
                named.iter().filter(|it| !ids.contains(it)).count(),
            );
        }
        for name in conn.query::<String, _>("SELECT name FROM handle").await? {
            let found: Vec<u64> = conn
                .exec("SELECT id FROM handle WHERE name = ?", (name,))
                .await?;
            outcome.add("row that its lookup misses", usize::from(found.is_empty()));
        }
        let mut copies = BTreeSet::new();
        for id in IN_EACH_SHARD {
            let sql =
                format!("SELECT rate.id, n FROM purse JOIN rate WHERE purse.id = {id} ORDER BY 1");
            copies.insert(conn.query::<(u64, u64), _>(sql).await?);
        }
        outcome.add("copy that differs", copies.len() - 1);
        let total: Option<i64> = conn.query_first("SELECT SUM(balance) FROM purse").await?;
        outcome.add("torn transfer", usize::from(total != Some(0)));
        self.check_counts(&mut conn, outcome).await
    }

    async fn check_counts(&self, conn: &mut Conn, outcome: &mut Outcome) -> Result<()> {
        fn wrong<K: Ord>(stored: Vec<(K, u64)>, told: &BTreeMap<K, (u64, u64)>) -> usize {
            let stored = BTreeMap::from_iter(stored);
            let count = |key| stored.get(key).copied().unwrap_or(0);
            told.iter()
                .filter(|(key, it)| !(it.0..=it.1).contains(&count(*key)))
                .count()
        }
        let words = conn.query("SELECT word, n FROM tally").await?;
        let hours = conn.query("SELECT id, hours FROM task").await?;
        let tokens = conn
            .query("SELECT token, COUNT(*) FROM ledger GROUP BY token")
            .await?;
        let (tokens, diary) = (BTreeMap::<u64, u64>::from_iter(tokens), locked(&self.1));
        let increments = wrong(words, &diary.tallies) + wrong(hours, &diary.hours);
        outcome.add("lost or doubled increment", increments);
        let is_wrong = |(id, fate): &(&u64, &Fate)| match tokens.get(id) {
            None => **fate == Fate::Committed,
            Some(count) => *count != 2 || **fate == Fate::Failed,
        };
        outcome.add(
            "lost, torn or doubled insert",
            diary.tokens.iter().filter(is_wrong).count(),
        );
        outcome.add("row that a statement missed", diary.missed_rows);
        outcome.committed = diary.committed;
        Ok(())
    }
}
