//! Tests the aspects of writes that generated statements cannot check: the rows that they lock, the snapshot that they
//! read, and their plan.

use anyhow::{Context, Result};
use mysql_async::prelude::Queryable;
use vt_judge::one_server::OneServer;
use vt_judge::server::Server;
use vt_judge::statement_result::StatementResult;
use vt_judge::world::World;

const VSCHEMA: &str = r#"{"sharded": true, "vindexes": {"hash": {"type": "hash"}, "xxhash": {"type": "xxhash"}}, "tables": {
    "job": {"column_vindexes": [{"column": "owner", "name": "hash"}]},
    "archive": {"column_vindexes": [{"column": "id", "name": "hash"}]},
    "tag": {"column_vindexes": [{"column": "name", "name": "xxhash"}]}}}"#;
const TABLES: [&str; 3] = [
    "job (id INT PRIMARY KEY, owner INT NOT NULL, state INT NOT NULL DEFAULT 0, KEY (state, id))",
    "archive (id INT PRIMARY KEY, owner INT)",
    "tag (name VARCHAR(9) COLLATE utf8mb4_unicode_ci PRIMARY KEY, owner INT, jobs INT)",
];
const JOBS: usize = 100;

/// A session on a keyspace with four shards on two replica sets.
async fn session(server: &Server) -> Result<OneServer> {
    let parsed = vt_vschema::Keyspace::parse(VSCHEMA).ok();
    let compiled = parsed.and_then(|it| it.document.compile().ok());
    let mut world = World::default();
    world.add("work", Some(compiled.context("vschema")?), 4);
    world.spread(2);
    world.default = Some("work".to_owned());
    let mut conn = server.connect("").await?;
    conn.query_drop("SET innodb_lock_wait_timeout = 1").await?;
    Ok(OneServer::new(world, conn))
}

async fn start() -> Result<(Server, OneServer)> {
    let server = Server::start().await?;
    let mut first = session(&server).await?;
    for shard in &first.world.places[0].shards {
        let schema = &shard.schema;
        first
            .conn
            .query_drop(format!("CREATE DATABASE `{schema}`"))
            .await?;
        for table in TABLES {
            first
                .conn
                .query_drop(format!("CREATE TABLE `{schema}`.{table}"))
                .await?;
        }
    }
    let jobs: Vec<_> = (1..=JOBS)
        .map(|it| format!("({it}, {})", it % 10))
        .collect();
    run(
        &mut first,
        &format!("INSERT INTO job (id, owner) VALUES {}", jobs.join(", ")),
    )
    .await?;
    Ok((server, first))
}

/// Runs `sql` and returns all values of the result, separated by commas.
async fn run(session: &mut OneServer, sql: &str) -> Result<String> {
    let outcome = session.run(sql.as_bytes()).await?;
    if let StatementResult::Failed { code, message } = &outcome {
        anyhow::bail!("{sql}: {code} {message}");
    }
    let values = outcome.into_rows().into_iter().flatten().flatten();
    let values: Vec<_> = values.map(String::from_utf8).collect::<Result<_, _>>()?;
    Ok(values.join(","))
}

#[tokio::test]
async fn skip_locked_gives_each_worker_the_next_unlocked_jobs() -> Result<()> {
    let (server, _) = start().await?;
    let mut workers = Vec::new();
    for number in 0..12 {
        let mut worker = session(&server).await?;
        worker.conn.query_drop("BEGIN").await?;
        let sql = "SELECT id FROM job WHERE state = 0 ORDER BY id LIMIT 3 FOR UPDATE SKIP LOCKED";
        let first = 3 * number + 1;
        assert_eq!(
            run(&mut worker, sql).await?,
            format!("{first},{},{}", first + 1, first + 2)
        );
        workers.push(worker);
    }
    // SKIP LOCKED also works after many locked rows, and at the end of the queue.
    let mut last = session(&server).await?;
    last.conn.query_drop("BEGIN").await?;
    let sql = "SELECT id FROM job ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
    assert_eq!(run(&mut last, sql).await?, "37");
    let sql = "SELECT id FROM job WHERE id < 30 LIMIT 5 FOR UPDATE SKIP LOCKED";
    assert_eq!(run(&mut last, sql).await?, "");
    drop((workers, last));
    a_byte_that_is_no_character_is_not_stored_as_a_question_mark(&mut session(&server).await?).await
}

async fn a_byte_that_is_no_character_is_not_stored_as_a_question_mark(
    writer: &mut OneServer,
) -> Result<()> {
    let insert = |byte| {
        format!(
            "INSERT INTO tag (name) SELECT CONCAT(_cp1251 x'{byte}3f', id - 99) FROM job WHERE id = 100"
        )
    };
    run(writer, &insert("e0")).await?;
    assert!(run(writer, &insert("98")).await.is_err());
    assert_eq!(run(writer, "SELECT HEX(name) FROM tag").await?, "D0B03F31");
    Ok(())
}

#[tokio::test]
async fn an_update_reads_the_latest_rows_in_its_subqueries() -> Result<()> {
    let (server, mut writer) = start().await?;
    let tags: Vec<_> = (0..10).map(|it| format!("('é{it}', {it}, 0)")).collect();
    run(
        &mut writer,
        &format!("INSERT INTO tag VALUES {}", tags.join(", ")),
    )
    .await?;
    writer.conn.query_drop("BEGIN").await?;
    run(&mut writer, "SELECT COUNT(*) FROM job").await?;
    run(
        &mut session(&server).await?,
        "DELETE FROM job WHERE id > 20",
    )
    .await?;
    for (sql, sum) in [
        (
            "UPDATE tag t SET jobs = (SELECT COUNT(*) FROM job j WHERE j.owner = t.owner)",
            "20",
        ),
        (
            "UPDATE tag t JOIN job j ON j.id = 10 * t.owner SET t.jobs = t.jobs + j.id",
            "50",
        ),
        (
            "DELETE FROM tag WHERE owner IN (SELECT id - 20 FROM job UNION SELECT id FROM archive)",
            "48",
        ),
    ] {
        run(&mut writer, sql).await?;
        let sent = writer.sent();
        let mut writes = sent
            .lines()
            .filter(|it| it.contains(": UPDATE") || it.contains(": DELETE"));
        assert!(writes.all(|it| !it.contains("`job`")), "{sent}");
        assert_eq!(
            run(&mut writer, "SELECT SUM(jobs) FROM tag").await?,
            sum,
            "{sql}"
        );
    }
    // In strict mode, division by zero is an error in an UPDATE, although only a warning in a SELECT.
    let sql = b"UPDATE tag SET jobs = 1 / (SELECT MAX(state) FROM job)";
    assert_eq!(writer.run(sql).await?.code(), Some(1365));
    Ok(())
}

#[tokio::test]
async fn a_large_insert_select_runs_in_batches() -> Result<()> {
    let (_server, mut writer) = start().await?;
    for (query, expected) in [
        ("SELECT id, owner FROM job", "100,5050"),
        ("SELECT DISTINCT id, 1 FROM job ORDER BY 1 DESC", "100,5050"),
        (
            "SELECT a.id, COUNT(*) FROM job a JOIN job b ON b.id = a.owner GROUP BY a.id",
            "90,4500",
        ),
    ] {
        writer.conn.query_drop("BEGIN").await?;
        run(&mut writer, &format!("INSERT INTO archive {query}")).await?;
        assert!(writer.sent().matches(": INSERT").count() > 10, "{query}");
        assert_eq!(
            run(&mut writer, "SELECT COUNT(*), SUM(id) FROM archive").await?,
            expected
        );
        writer.conn.query_drop("ROLLBACK").await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_write_reads_the_latest_rows_whichever_query_plan_it_uses() -> Result<()> {
    let (server, mut writer) = start().await?;
    let mut other = session(&server).await?;
    let tags: Vec<_> = (0..10).map(|it| format!("('t{it}', {it}, 0)")).collect();
    run(
        &mut other,
        &format!("INSERT INTO tag VALUES {}", tags.join(", ")),
    )
    .await?;
    let tagged = "owner IN (SELECT owner FROM tag WHERE jobs = 5) /*!50000 AND id > 0 */";
    for (sql, count) in [
        (
            format!("INSERT INTO archive SELECT id, 0 FROM job WHERE {tagged}"),
            "archive",
        ),
        (
            format!("UPDATE job SET state = 1 WHERE {tagged}"),
            "job WHERE state = 1",
        ),
        // With a variable in the condition, the `tag` rows are fetched first and written into the UPDATE.
        (
            format!("UPDATE job SET state = 1 WHERE @@autocommit AND {tagged}"),
            "job WHERE state = 1",
        ),
    ] {
        run(&mut other, "UPDATE tag SET jobs = 0").await?;
        writer.conn.query_drop("BEGIN").await?;
        run(&mut writer, "SELECT COUNT(*) FROM tag").await?;
        run(&mut other, "UPDATE tag SET jobs = 5").await?;
        run(&mut writer, &sql).await?;
        let count = run(&mut writer, &format!("SELECT COUNT(*) FROM {count}")).await?;
        assert_eq!(count, "100", "{sql}");
        writer.conn.query_drop("ROLLBACK").await?;
    }
    Ok(())
}
