//! An application that keeps writing while its tables are copied. Each of its transactions makes the same change in a
//! second keyspace that no workflow touches, so the two must be equal whatever was lost in a failover.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use mysql_async::{Conn, Error, Row, prelude::Queryable as _};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{task::JoinSet, time::sleep};
use vt_judge::samples::{SESSION, Samples};
use vt_tests::cluster::{local::PATIENCE, login::Login};

pub const WITNESS: &str = "witness";
const TABLES: [&str; 3] = [
    "item (id BIGINT AUTO_INCREMENT PRIMARY KEY, owner INT NOT NULL, token INT NOT NULL, n INT NOT NULL DEFAULT 0, \
     note VARCHAR(40) CHARSET latin1, twice BIGINT AS (n * 2), UNIQUE KEY (token), KEY (n), CONSTRAINT small CHECK (n < 1000000000))",
    "keyed (a VARCHAR(9), b BINARY(4), c DATETIME(3), d DECIMAL(22, 11), e ENUM('z', 'y'), f TIMESTAMP(1), g MEDIUMINT, h DATE, \
     i YEAR, j CHAR(99), n INT, PRIMARY KEY (a, b, c, d, e, f, g, h, i, j))",
    "ledger (id BIGINT AUTO_INCREMENT PRIMARY KEY, owner INT NOT NULL, serial BIGINT NOT NULL, KEY (owner, serial))",
];
const DUPLICATE: u16 = 1062;
const DEADLOCK: u16 = 1213;
/// The number of frequently changed rows at each end of the table's id range.
const HOT_ROWS: u64 = 12;
/// Writers pause so as not to use all CPU of a small machine: replicas would lag, and the copy waits for them.
const TRANSACTION_PAUSE: Duration = Duration::from_millis(20);
const LEDGER_PAUSE: Duration = Duration::from_millis(40);

/// A row count just high enough for ALTER TABLE to treat a table as large.
pub const LARGE: u64 = 21_000;
/// The row count of a small table: still enough for a copy in several chunks.
pub const SMALL: u64 = 5_000;

/// The number of rows in the table `item`: `VT_WORKFLOW_ROWS`, or else `usual`.
pub fn rows(usual: u64) -> u64 {
    let given = std::env::var("VT_WORKFLOW_ROWS").ok();
    given.and_then(|it| it.parse().ok()).unwrap_or(usual)
}

async fn samples(session: &mut Conn) -> anyhow::Result<Samples> {
    let version: Option<String> = session.query_first("SELECT VERSION()").await?;
    Ok(Samples::of(&version.unwrap_or_default()))
}

pub async fn fill(login: &Login, keyspace: &str, rows: u64) -> anyhow::Result<()> {
    let mut session = login.connect(Some(keyspace)).await?;
    session.query_drop(SESSION).await?;
    let samples = samples(&mut session).await?;
    let mut statements = Vec::from_iter(TABLES.map(|it| format!("CREATE TABLE {it}")));
    statements.push(format!("CREATE TABLE sample {}", samples.definition()));
    statements.push(format!(
        "INSERT INTO sample VALUES {}",
        samples.rows(1, 40).join(", ")
    ));
    for ids in Vec::from_iter(1..=rows).chunks(5_000) {
        let values = Vec::from_iter(
            ids.iter()
                .map(|id| format!("({id}, {}, {id}, 'René {id}')", id % 997)),
        );
        statements.push(format!(
            "INSERT INTO item (id, owner, token, note) VALUES {}",
            values.join(",")
        ));
    }
    let keyed = (0..200).map(|n: i32| {
        let (a, e) = (
            ["a", "A", "á", "b ", ""][n as usize % 5],
            ["z", "y"][n as usize % 2],
        );
        format!(
            "('{a}', x'{:02x}', '2026-01-01 00:00:00.{:03}', {}.00000000005, '{e}', \
             '2026-10-25 01:30:00.{}', {}, '2026-00-00', {}, 'é ', {n})",
            n % 3,
            n % 7,
            n % 4 - 2,
            n % 10,
            n - 100,
            n % 2 * 2026
        )
    });
    statements.push(format!(
        "INSERT INTO keyed VALUES {}",
        Vec::from_iter(keyed).join(",")
    ));
    for sql in statements {
        session
            .query_drop(&sql)
            .await
            .with_context(|| sql.chars().take(80).collect::<String>())?;
    }
    Ok(())
}

/// Updates every row of the tables with unusual values and keys, so that the copy must follow each in the binary log.
pub async fn touch_all(login: &Login, keyspace: &str) -> anyhow::Result<()> {
    let mut session = login.connect(Some(keyspace)).await?;
    session.query_drop(SESSION).await?;
    for keyspace in [keyspace, WITNESS] {
        session
            .query_drop(format!("UPDATE {keyspace}.keyed SET n = n + 1000"))
            .await?;
        session
            .query_drop(format!(
                "UPDATE {keyspace}.sample SET c1 = IFNULL(c1, 0) + 1"
            ))
            .await?;
    }
    Ok(())
}

/// The statements of one random transaction, in which `$` stands for the keyspace.
fn change(dice: &mut StdRng, rows: u64) -> Vec<String> {
    let mut id = || match dice.random_range(0..4) {
        0 => dice.random_range(1..=HOT_ROWS),
        1 => rows - dice.random_range(0..HOT_ROWS),
        _ => dice.random_range(1..=rows + 500),
    };
    let (a, b, owner) = (id(), id(), dice.random_range(0..997));
    match dice.random_range(0..7) {
        0 => vec![format!("UPDATE $.item SET owner = {owner} WHERE id = {a}")],
        1 => vec![format!("UPDATE $.item SET id = {b} WHERE id = {a}")],
        2 => vec![format!("DELETE FROM $.item WHERE id = {a}")],
        3 => vec![
            format!("DELETE FROM $.item WHERE id = {a}"),
            format!(
                "INSERT INTO $.item (id, owner, token, note) VALUES ({a}, {owner}, {a}, 'new')"
            ),
        ],
        // Two rows exchange their unique values.
        4 => [(a, -1), (b, a.cast_signed())]
            .map(|(from, to)| format!("UPDATE $.item SET token = {to} WHERE token = {from}"))
            .into_iter()
            .chain([format!("UPDATE $.item SET token = {b} WHERE token = -1")])
            .collect(),
        _ => vec![format!(
            "UPDATE $.item SET n = n + 1 WHERE id IN ({a}, {b})"
        )],
    }
}

#[derive(Default)]
struct Shared {
    is_over: AtomicBool,
    /// Set while errors caused by a failover are expected.
    is_failing: AtomicBool,
    commits: AtomicU64,
    /// The owner and serial number of each acknowledged row of `ledger`, with its id.
    acknowledged: Mutex<Vec<(u64, u64, u64)>>,
    longest_gap_ms: AtomicU64,
}

pub struct Load {
    shared: Arc<Shared>,
    tasks: JoinSet<anyhow::Result<()>>,
}

impl Shared {
    fn is_expected(&self, error: &Error) -> bool {
        self.is_failing.load(Relaxed) && matches!(error, Error::Server(it) if it.code >= 9_000)
    }

    async fn run_transactions(
        &self,
        mut session: Conn,
        keyspace: &str,
        rows: u64,
    ) -> anyhow::Result<()> {
        let mut dice = StdRng::seed_from_u64(1);
        while !self.is_over.load(Relaxed) {
            let statements = change(&mut dice, rows);
            let mut all = vec!["BEGIN".to_owned()];
            for name in [WITNESS, keyspace] {
                all.extend(statements.iter().map(|it| it.replace('$', name)));
            }
            all.push("COMMIT".to_owned());
            for sql in all {
                match session.query_drop(&sql).await {
                    Ok(()) => continue,
                    Err(Error::Server(error))
                        if error.code == DEADLOCK
                            || error.code == DUPLICATE && sql.contains(WITNESS) => {}
                    Err(error) if self.is_expected(&error) => {}
                    Err(error) => return Err(error).context(sql),
                }
                session.query_drop("ROLLBACK").await?;
                break;
            }
            self.commits.fetch_add(1, Relaxed);
            sleep(TRANSACTION_PAUSE).await;
        }
        Ok(())
    }

    /// Writes and reads `ledger` outside transactions, with statements prepared once. No error at all is expected.
    async fn run_ledger(&self, mut session: Conn, writer: u64) -> anyhow::Result<()> {
        let insert = session
            .prep("INSERT INTO ledger (owner, serial) VALUES (?, ?)")
            .await?;
        let select = session
            .prep("SELECT COUNT(*) FROM ledger WHERE owner = ? AND serial = ?")
            .await?;
        for serial in (writer << 32..).take_while(|_| !self.is_over.load(Relaxed)) {
            let (owner, began) = (serial % 97, Instant::now());
            let written = async {
                session.exec_drop(&insert, (owner, serial)).await?;
                let id = session.last_insert_id().unwrap_or(0);
                Ok::<_, Error>((
                    id,
                    session
                        .exec_first::<u64, _, _>(&select, (owner, serial))
                        .await?,
                ))
            };
            match written.await {
                Ok((id, count)) => {
                    ensure!(
                        count == Some(1),
                        "row {serial} is found {count:?} times just after its insert"
                    );
                    self.acknowledged
                        .lock()
                        .expect("no panic")
                        .push((owner, serial, id));
                }
                Err(error) if self.is_expected(&error) => {}
                Err(error) => return Err(error).context("outside a transaction"),
            }
            self.longest_gap_ms
                .fetch_max(began.elapsed().as_millis() as u64, Relaxed);
            sleep(LEDGER_PAUSE).await;
        }
        Ok(())
    }
}

impl Load {
    pub async fn start(
        routers: &[Login],
        keyspace: &'static str,
        rows: u64,
    ) -> anyhow::Result<Self> {
        let (shared, mut tasks) = (Arc::new(Shared::default()), JoinSet::new());
        for (writer, router) in (1..).zip(routers) {
            let (session, shared) = (router.connect(Some(keyspace)).await?, shared.clone());
            tasks.spawn(async move { shared.run_ledger(session, writer).await });
        }
        let (session, own) = (routers[0].connect(Some(keyspace)).await?, shared.clone());
        tasks.spawn(async move { own.run_transactions(session, keyspace, rows).await });
        Ok(Self { shared, tasks })
    }

    pub fn expect_failover(&self, is_expected: bool) {
        self.shared.is_failing.store(is_expected, Relaxed);
    }

    /// Waits for more writes, and prints the longest that one has taken since the last call.
    pub async fn goes_on(&mut self, after: &str) -> anyhow::Result<()> {
        let (goal, began) = (self.shared.commits.load(Relaxed) + 30, Instant::now());
        while self.shared.commits.load(Relaxed) < goal {
            if let Some(ended) = self.tasks.try_join_next() {
                ended?.with_context(|| format!("a writer has failed after {after}"))?;
            }
            ensure!(
                began.elapsed() < PATIENCE,
                "writes do not go on after {after}"
            );
            sleep(Duration::from_millis(20)).await;
        }
        println!(
            "{after}: the longest write took {} ms",
            self.shared.longest_gap_ms.swap(0, Relaxed)
        );
        Ok(())
    }

    /// Stops writing, and checks that nothing was lost, doubled or changed.
    pub async fn finish(mut self, login: &Login, keyspace: &str) -> anyhow::Result<()> {
        self.shared.is_over.store(true, Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended??;
        }
        let mut session = login.connect(Some(keyspace)).await?;
        let stored: Vec<(u64, u64, u64)> = session
            .query("SELECT owner, serial, id FROM ledger")
            .await?;
        let (ids, serials): (BTreeSet<_>, BTreeSet<_>) =
            stored.iter().map(|it| (it.2, it.1)).unzip();
        ensure!(
            ids.len() == stored.len() && serials.len() == stored.len(),
            "rows or ids are doubled"
        );
        let (stored, acknowledged) = (
            BTreeSet::from_iter(stored),
            self.shared.acknowledged.lock().expect("no panic").clone(),
        );
        let lost = Vec::from_iter(acknowledged.iter().filter(|it| !stored.contains(it)));
        ensure!(
            lost.is_empty() && !acknowledged.is_empty(),
            "lost of {}: {lost:?}",
            acknowledged.len()
        );
        are_equal(login, keyspace, WITNESS).await
    }
}

pub async fn are_equal(login: &Login, keyspace: &str, other: &str) -> anyhow::Result<()> {
    let mut session = login.connect(Some(other)).await?;
    let queries = [
        "SELECT id, owner, token, n, note, twice FROM item".to_owned(),
        "SELECT HEX(a), HEX(b), c, d, e, f, g, h, i, j, n FROM keyed".to_owned(),
        format!(
            "SELECT id, {} FROM sample",
            samples(&mut session).await?.fingerprint()
        ),
    ];
    for sql in queries {
        let mut both = Vec::new();
        for name in [keyspace, other] {
            let mut session = login.connect(Some(name)).await?;
            session.query_drop(SESSION).await?;
            let rows: Vec<Row> = session.query(&sql).await?;
            let text = |row: Row| {
                Vec::from_iter(row.unwrap().iter().map(|it| it.as_sql(false))).join(", ")
            };
            let mut rows = Vec::from_iter(rows.into_iter().map(text));
            rows.sort();
            both.push(rows);
        }
        let first = both[0]
            .iter()
            .zip(&both[1])
            .find(|(one, other)| one != other);
        ensure!(
            both[0] == both[1] && !both[0].is_empty(),
            "{sql:.40}: {} rows in {keyspace} and {} in {other}; first difference: {first:?}",
            both[0].len(),
            both[1].len()
        );
    }
    Ok(())
}
