//! A sharded keyspace behaves as one database. `one_database.txt` has the statements and explains their format.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};

use mysql_async::{Conn, InfileData, Row, Value, prelude::Queryable as _};
use tokio::{sync::Barrier, task::JoinSet};
use vt_kit::root;
use vt_tests::cluster::{
    local::{LocalCluster, REPLICA_SET, SECOND_SET},
    login::Login,
};

use super::sharding::create;

const SHARDED: &str = "as_one";
const WHOLE: &str = "as_one_whole";
const SESSIONS: usize = 6;
const NAMES: usize = 20;
const VSCHEMA: &str = r#"{"sharded": true, "tables": {"coin": {"type": "reference"}}}"#;

/// What a client sees of one statement.
#[derive(Debug, PartialEq)]
struct StatementResult {
    rows: Vec<Vec<Value>>,
    affected_rows: u64,
    has_insert_id: bool,
}

pub async fn behaves_as_one_database(cluster: &LocalCluster) -> anyhow::Result<()> {
    create(cluster, SHARDED, &[REPLICA_SET, SECOND_SET], VSCHEMA).await?;
    let whole = ["keyspace", "create", WHOLE, "--replica-set", REPLICA_SET];
    cluster.vtctl(&whole).await?;
    let script = std::fs::read_to_string(root().join("tests/cluster/tests/one_database.txt"))?;
    let routers = cluster.routers().await?;
    for (part, router) in script.split("\nreconnect\n").zip(routers.iter().cycle()) {
        let mut sharded = router.connect(Some(SHARDED)).await?;
        let mut whole = router.connect(Some(WHOLE)).await?;
        for line in part
            .lines()
            .filter(|it| !it.is_empty() && !it.starts_with('#'))
        {
            let played = play(&mut sharded, &mut whole, line).await;
            played.with_context(|| line.to_owned())?;
        }
    }
    upserts_of_one_value_take_turns(&routers).await?;
    snapshots_find_rows_by_old_values(&routers).await?;
    locks_reach_the_same_tables(&routers).await?;
    upserts_of_new_values_do_not_deadlock(&routers).await
}

/// Tests concurrent upserts of one value in the script's table `person`, whose `name` has a consistent lookup vindex.
async fn upserts_of_one_value_take_turns(routers: &[Login]) -> anyhow::Result<()> {
    let mut session = routers[0].connect(Some(SHARDED)).await?;
    let (barrier, mut tasks) = (Arc::new(Barrier::new(SESSIONS)), JoinSet::new());
    for (number, router) in routers.iter().cycle().take(SESSIONS).enumerate() {
        let (mut session, barrier) = (router.connect(Some(SHARDED)).await?, Arc::clone(&barrier));
        tasks.spawn(async move {
            for name in 0..NAMES {
                barrier.wait().await;
                let id = 100 * (number + 1) + name;
                let sql = format!("INSERT INTO person VALUES ({id}, 'n{name}', 1) ON DUPLICATE KEY UPDATE visits = visits + 1");
                session.query_drop(sql).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    let counts = "SELECT COUNT(*), SUM(visits), (SELECT COUNT(*) - 1 FROM by_name_vitrail_lookup) FROM person WHERE id >= 100";
    let found: Option<(usize, usize, usize)> = session.query_first(counts).await?;
    ensure!(found == Some((NAMES, NAMES * SESSIONS, NAMES)), "{found:?}");
    Ok(())
}

async fn snapshots_find_rows_by_old_values(routers: &[Login]) -> anyhow::Result<()> {
    let (mut reader, mut writer) = (
        routers[0].connect(Some(SHARDED)).await?,
        routers[1].connect(Some(SHARDED)).await?,
    );
    writer
        .query_drop("INSERT INTO person VALUES (4, 'old', 0)")
        .await?;
    reader
        .query_drop("BEGIN; SELECT COUNT(*) FROM person")
        .await?;
    writer
        .query_drop("UPDATE person SET name = 'new' WHERE id = 4")
        .await?;
    for sql in [
        "SELECT id FROM person WHERE name = 'old'",
        "SELECT p.id FROM person p JOIN pair q USING (id) WHERE name = 'old' FOR UPDATE OF q",
        "SELECT id FROM person WHERE name = 'old' UNION SELECT id FROM pair WHERE id = 99 FOR UPDATE",
        "SELECT id FROM person WHERE name = 'new' FOR UPDATE",
    ] {
        let found: Vec<u32> = reader.query(sql).await?;
        ensure!(found == [4], "{sql}: {found:?}");
    }
    Ok(reader.query_drop("COMMIT").await?)
}

/// Checks which tables FOR UPDATE applies to: a locked table returns its newest rows, any other its snapshot.
async fn locks_reach_the_same_tables(routers: &[Login]) -> anyhow::Result<()> {
    const FORMS: [&str; 12] = [
        "{a} UNION {b} FOR UPDATE",
        "{a} UNION ALL {b} ORDER BY 1 LIMIT 9 FOR SHARE",
        "{a} UNION {b} FOR UPDATE OF b SKIP LOCKED",
        "{a} UNION ({b}) FOR UPDATE",
        "({a} UNION {b}) FOR UPDATE",
        "({a} FOR UPDATE) UNION {b}",
        "({a}) FOR UPDATE",
        "({a}) FOR UPDATE OF a",
        "({a} LIMIT 4) LIMIT 5 LOCK IN SHARE MODE",
        "SELECT * FROM ({a} FOR UPDATE) AS x",
        "SELECT * FROM ({a} UNION {b} FOR UPDATE) AS x",
        "SELECT x.* FROM ({a}) AS x JOIN person USING (id) FOR UPDATE",
    ];
    let mut readers = Vec::new();
    for keyspace in [SHARDED, WHOLE] {
        let mut reader = routers[0].connect(Some(keyspace)).await?;
        let mut writer = routers[1].connect(Some(keyspace)).await?;
        let rows = "DELETE FROM person; INSERT INTO person VALUES (1, 'old1', 0), (4, 'old4', 0)";
        writer.query_drop(rows).await?;
        reader
            .query_drop("BEGIN; SELECT COUNT(*) FROM person")
            .await?;
        writer
            .query_drop("UPDATE person SET name = CONCAT('new', id)")
            .await?;
        readers.push(reader);
    }
    for condition in ["id > 0", "id = 4", "name = 'old4'", "name = 'new4'"] {
        let select = |alias: &str| {
            format!("SELECT '{alias}', id, name FROM person {alias} WHERE {condition}")
        };
        for form in FORMS {
            let sql = form
                .replace("{a}", &select("a"))
                .replace("{b}", &select("b"));
            let mut answers = Vec::new();
            for reader in &mut readers {
                let rows = reader.query::<(String, u32, String), _>(&sql).await;
                let mut rows = rows.with_context(|| sql.clone())?;
                rows.sort();
                answers.push(rows);
            }
            ensure!(answers[0] == answers[1], "{sql}: {answers:?}");
        }
    }
    let explained: Vec<(String, String)> =
        readers[0].query("VEXPLAIN SELECT id FROM person").await?;
    ensure!(explained.iter().all(|it| it.0 != "server"), "{explained:?}");
    for reader in &mut readers {
        reader.query_drop("COMMIT").await?;
    }
    Ok(())
}

/// Checks that concurrent upserts of new values cause no gap lock deadlock. Pairs of sessions use the same id.
async fn upserts_of_new_values_do_not_deadlock(routers: &[Login]) -> anyhow::Result<()> {
    let (barrier, mut tasks) = (Arc::new(Barrier::new(SESSIONS)), JoinSet::new());
    for (number, router) in routers.iter().cycle().take(SESSIONS).enumerate() {
        let (mut session, barrier) = (router.connect(Some(SHARDED)).await?, Arc::clone(&barrier));
        tasks.spawn(async move {
            for round in 0..NAMES {
                barrier.wait().await;
                let id = 10_000 + SESSIONS * round + number / 2;
                let sql = format!("INSERT INTO person VALUES ({id}, 'z{round:02}{number}', 1) ON DUPLICATE KEY UPDATE visits = visits + 1");
                session.query_drop(sql).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    let counts = "SELECT COUNT(*), SUM(visits), (SELECT COUNT(*) FROM by_name_vitrail_lookup WHERE name LIKE 'z%') FROM person WHERE id >= 10000";
    let found: Option<(usize, usize, usize)> = routers[0]
        .connect(Some(SHARDED))
        .await?
        .query_first(counts)
        .await?;
    let rows = NAMES * SESSIONS / 2;
    ensure!(found == Some((rows, 2 * rows, rows)), "{found:?}");
    Ok(())
}

async fn play(sharded: &mut Conn, whole: &mut Conn, line: &str) -> anyhow::Result<()> {
    let is_directive = line.starts_with(char::is_lowercase);
    let (directive, sql) = line
        .split_once(": ")
        .filter(|_| is_directive)
        .unwrap_or(("", line));
    let found = outcomes(sharded, sql).await?;
    match directive.split_once(' ').unwrap_or((directive, "")) {
        ("", _) => {
            let expected = outcomes(whole, sql).await?;
            let codes = |it: &Outcomes| it.as_ref().err().map(|it| it.code);
            let is_same =
                codes(&found) == codes(&expected) && found.as_ref().ok() == expected.as_ref().ok();
            ensure!(is_same, "{found:?}, not {expected:?}");
        }
        ("shards", _) => ensure!(found.is_ok(), "{found:?}"),
        ("error", code) => ensure!(
            found.as_ref().is_err_and(|it| it.code.to_string() == code),
            "{found:?}"
        ),
        ("warns", text) => {
            whole.query_drop(sql).await?;
            let warnings: Vec<(String, u16, String)> = sharded.query("SHOW WARNINGS").await?;
            ensure!(
                found.is_ok() && warnings.iter().any(|it| it.2.contains(text)),
                "{found:?} {warnings:?}"
            );
        }
        _ => bail!("unknown directive {directive}"),
    }
    Ok(())
}

type Outcomes = Result<Vec<StatementResult>, mysql_async::ServerError>;

async fn outcomes(session: &mut Conn, sql: &str) -> anyhow::Result<Outcomes> {
    if let Some(name) = sql
        .strip_prefix("LOAD DATA LOCAL INFILE '")
        .and_then(|it| it.split('\'').next())
    {
        let content = name.replace(r"\\", r"\");
        session.set_infile_handler(async move {
            Ok(Box::pin(tokio_stream::iter([Ok(content.into())])) as InfileData)
        });
    }
    let read = async {
        let mut result = session.query_iter(sql).await?;
        let mut all = Vec::new();
        loop {
            // Skip the row count for ALTER (it varies by algorithm) and SET (with a subquery it is a SELECT ... INTO).
            let has_count = result.columns_ref().is_empty()
                && !sql.starts_with("ALTER")
                && !sql.starts_with("SET");
            let (affected_rows, has_insert_id) = if has_count {
                (result.affected_rows(), result.last_insert_id().is_some())
            } else {
                (0, false)
            };
            let rows = result
                .collect::<Row>()
                .await?
                .into_iter()
                .map(Row::unwrap)
                .collect();
            all.push(StatementResult {
                rows,
                affected_rows,
                has_insert_id,
            });
            if result.is_empty() {
                return Ok(all);
            }
        }
    };
    match read.await {
        Ok(all) => Ok(Ok(all)),
        Err(mysql_async::Error::Server(error)) => Ok(Err(error)),
        Err(error) => Err(error.into()),
    }
}
