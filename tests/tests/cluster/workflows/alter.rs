//! The scenarios of online schema changes.

use anyhow::{Context as _, ensure};
use mysql_async::prelude::Queryable as _;
use serde_json::Value;
use vt_kit::eventually;

use super::{KEYSPACE, Shop, WITNESS, ask, fails, load, position, user};
use crate::{on_call::until_doctor_says, streams::clients::StreamClient};

const ITEM: &str = "commerce.item";

async fn apply(shop: &Shop<'_>, flags: &str, sql: &str) -> anyhow::Result<Value> {
    ask(
        shop.cluster,
        format!("schema apply --keyspace {KEYSPACE} {flags}").trim(),
        &["--sql", sql],
    )
    .await
}

async fn definition(shop: &Shop<'_>) -> anyhow::Result<String> {
    let shown: Option<(String, String)> = shop
        .session()
        .await?
        .query_first("SHOW CREATE TABLE item")
        .await?;
    Ok(shown.unwrap_or_default().1)
}

pub async fn methods_are_chosen(shop: &Shop<'_>) -> anyhow::Result<()> {
    let cases = [
        ("ALTER TABLE item ALTER n SET DEFAULT 1", "instant"),
        ("DROP INDEX n ON item", "inplace"),
        ("CREATE INDEX by_note ON item (note)", "online"),
        ("ALTER TABLE item MODIFY owner BIGINT NOT NULL", "online"),
        ("ALTER TABLE item FORCE, RENAME TO other", "blocking"),
        ("ALTER TABLE item MODIFY nothing INT", "blocking"),
        ("ALTER TABLE keyed MODIFY n BIGINT", "direct"),
        ("CREATE TABLE other (id INT)", "direct"),
    ];
    let before = definition(shop).await?;
    let plans = apply(shop, "--dry-run", &cases.map(|it| it.0).join(";")).await?;
    for (number, (_, method)) in cases.iter().enumerate() {
        ensure!(plans[number]["method"] == *method, "{}", plans[number]);
    }
    fails(
        apply(shop, "--strategy online", cases[4].0).await,
        &["cannot run online", "renames"],
    )?;
    ensure!(definition(shop).await? == before);
    shop.has_schemas(1).await
}

pub async fn bad_rows_stop_the_copy(shop: &Shop<'_>) -> anyhow::Result<()> {
    let (before, mut session) = (definition(shop).await?, shop.session().await?);
    for (clause, words) in [
        (
            "MODIFY token SMALLINT NOT NULL, MODIFY note VARCHAR(8)",
            ["table item, row id = 1000", "too long"],
        ),
        (
            "ADD UNIQUE KEY (owner)",
            ["table item, row id = 998", "Duplicate entry '1'"],
        ),
    ] {
        fails(
            apply(shop, "", &format!("ALTER TABLE item {clause}")).await,
            &words,
        )?;
        fails(
            session.query_drop("TRUNCATE item").await,
            &["workflow commerce.item"],
        )?;
        fails(
            apply(shop, "--strategy direct", "DROP TABLE item").await,
            &["workflow commerce.item"],
        )?;
        fails(
            shop.vtctl(&format!("workflow switch {ITEM}")).await,
            &["has stopped"],
        )?;
        for _ in 0..2 {
            ensure!(shop.vtctl(&format!("workflow cancel {ITEM}")).await?["state"] == "cancelled");
        }
    }
    ensure!(definition(shop).await? == before);
    shop.has_schemas(1).await
}

pub async fn the_way_back_rounds_nothing(shop: &Shop<'_>) -> anyhow::Result<()> {
    let mut session = shop.session().await?;
    session
        .query_drop("CREATE TABLE price (id INT PRIMARY KEY, p DECIMAL(10, 2), t DATETIME)")
        .await?;
    apply(
        shop,
        "--postpone",
        "ALTER TABLE price MODIFY p DECIMAL(12, 4), MODIFY t DATETIME(6)",
    )
    .await?;
    shop.vtctl("workflow switch commerce.price").await?;
    for values in ["1.2345, NULL", "NULL, '2026-01-01 00:00:00.5'"] {
        session
            .query_drop(format!("INSERT INTO price VALUES (7, {values})"))
            .await?;
        let stopped = shop.wait_for("commerce.price", "stopped").await?;
        let error = stopped["error"].to_string();
        ensure!(
            error.contains("row id = 7") && error.contains("rounded"),
            "{error}"
        );
        until_doctor_says(shop.cluster, "-ojson", "workflow-stopped").await?;
        session.query_drop("DELETE FROM price").await?;
        shop.vtctl("workflow resume commerce.price").await?;
    }
    session
        .query_drop("INSERT INTO price VALUES (8, 1.25, '2026-01-01 00:00:01')")
        .await?;
    shop.vtctl("workflow back commerce.price").await?;
    let row: Option<String> = session
        .query_first("SELECT CONCAT(p, ' ', t) FROM price")
        .await?;
    ensure!(
        row.as_deref() == Some("1.25 2026-01-01 00:00:01"),
        "{row:?}"
    );
    shop.vtctl("workflow cancel commerce.price").await?;
    shop.has_schemas(1).await
}

pub async fn dates_are_checked_as_by_alter_table(shop: &Shop<'_>) -> anyhow::Result<()> {
    let mut session = shop.session().await?;
    let create = "CREATE TABLE day (id INT PRIMARY KEY, d VARCHAR(10)); INSERT INTO day VALUES (1, '2020-02-29'), (2, '2020-02-31')";
    session.query_drop(create).await?;
    for (clause, row) in [
        ("MODIFY d DATE", "row id = 2"),
        ("ADD e DATE NOT NULL", "row id = 1"),
    ] {
        let sql = format!("ALTER TABLE day {clause}");
        fails(
            apply(shop, "--postpone", &sql).await,
            &[row, "Incorrect date value"],
        )?;
        shop.vtctl("workflow cancel commerce.day").await?;
    }
    shop.has_schemas(1).await
}

pub async fn no_snapshot_sees_half_a_copy(shop: &Shop<'_>) -> anyhow::Result<()> {
    // This idle session must not block the cut-over, although MySQL still lists its transaction as active after XA
    // COMMIT. GET_LOCK pins its connection.
    let mut idle = shop.session().await?;
    let xa = "DO GET_LOCK('idle', 0); XA START 'i'; DELETE FROM day WHERE id = 2; XA END 'i'; XA PREPARE 'i'; XA COMMIT 'i'";
    idle.query_drop(xa).await?;
    let mut older = shop.session().await?;
    older
        .query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        .await?;
    apply(shop, "--postpone", "ALTER TABLE day FORCE").await?;
    shop.vtctl("workflow switch commerce.day --no-wait").await?;
    eventually("the switch names the snapshot", async || {
        let shown = shop.vtctl("workflow show commerce.day").await?;
        ensure!(shown["switched"] == false, "{shown}");
        Ok(shown["switch_failure"]
            .to_string()
            .contains("before the copy was complete"))
    })
    .await?;
    older.query_drop("COMMIT").await?;
    shop.wait_for("commerce.day", "switched").await?;
    idle.disconnect().await?;
    shop.vtctl("workflow complete commerce.day").await?;
    older.query_drop("DROP TABLE day").await?;
    shop.has_schemas(1).await
}

/// Tests starting workflows with the SQL that migration tools and Vitess users send.
pub async fn sql_starts_workflows(shop: &Shop<'_>) -> anyhow::Result<()> {
    shop.vtctl("keyspace set commerce --ddl-strategy online")
        .await?;
    let mut session = shop.session().await?;
    fails(
        session
            .query_drop("ALTER TABLE item ADD UNIQUE KEY (owner)")
            .await,
        &["ERROR 1062", "row id = 998"],
    )?;
    session
        .query_drop("BEGIN; SELECT 1 FROM item LIMIT 1")
        .await?;
    session
        .query_drop("CREATE INDEX by_note ON item (note)")
        .await?;
    ensure!(definition(shop).await?.contains("by_note"));
    shop.wait_for(ITEM, "switched").await?;
    session.query_drop("DROP INDEX by_note ON item").await?;
    shop.wait_for(ITEM, "completed").await?;

    session
        .query_drop("SET @@ddl_strategy = 'vitess --postpone-completion'")
        .await?;
    let uuid: Option<String> = session
        .query_first("ALTER TABLE ledger ADD extra INT")
        .await?;
    let uuid = uuid.unwrap_or_default();
    for (state, status, next) in [
        (
            "ready",
            "running",
            format!("ALTER VITESS_MIGRATION '{uuid}' COMPLETE"),
        ),
        (
            "switched",
            "complete",
            format!("REVERT VITESS_MIGRATION '{uuid}'"),
        ),
        (
            "ready",
            "cancelled",
            format!("ALTER VITESS_MIGRATION '{uuid}' CANCEL"),
        ),
    ] {
        shop.wait_for("commerce.ledger", state).await?;
        if status == "complete" {
            eventually("the switch is verified", async || {
                let shown = shop.vtctl("workflow show commerce.ledger").await?;
                anyhow::Ok(shown["verification"] == "passed")
            })
            .await?;
        }
        let rows: Vec<mysql_async::Row> = session
            .query(format!("SHOW VITESS_MIGRATIONS LIKE '{uuid}'"))
            .await?;
        ensure!(
            rows.len() == 1
                && rows[0].get::<String, _>("migration_status").as_deref() == Some(status),
            "{rows:?}"
        );
        session.query_drop(next).await?;
    }
    shop.vtctl("keyspace set commerce --ddl-strategy direct")
        .await?;
    shop.has_schemas(1).await
}

/// Tests that an online ALTER replays changes of all key and value types, including XA transactions, and that a diff
/// finds changes that bypassed the binary log.
pub async fn what_the_log_shows_is_followed(shop: &Shop<'_>) -> anyhow::Result<()> {
    let login = &shop.routers[0];
    apply(shop, "--postpone", "ALTER TABLE keyed MODIFY n BIGINT").await?;
    apply(
        shop,
        "--postpone",
        "ALTER TABLE sample MODIFY id INT, ADD extra JSON NOT NULL",
    )
    .await?;
    load::touch_all(login, KEYSPACE).await?;
    let mut xa = shop.session().await?;
    xa.query_drop(vt_judge::samples::SESSION).await?;
    let change = |keyspace| format!("UPDATE {keyspace}.keyed SET n = -n WHERE g < 0");
    for sql in [
        "XA START 'x'",
        &change(KEYSPACE),
        &change(WITNESS),
        "XA END 'x'",
        "XA PREPARE 'x'",
    ] {
        xa.query_drop(sql).await?;
    }
    fails(
        shop.vtctl("workflow switch commerce.keyed --timeout 2s")
            .await,
        &["timed out"],
    )?;
    shop.vtctl("workflow switch commerce.sample").await?;
    shop.vtctl("workflow complete commerce.sample").await?;
    shop.kill_engine().await?;
    xa.query_drop("XA COMMIT 'x'").await?;
    shop.vtctl("workflow switch commerce.keyed").await?;
    load::are_equal(login, KEYSPACE, WITNESS).await?;

    let id = &shop.vtctl("workflow show commerce.keyed").await?["id"];
    let mut admin = shop.admin().await?;
    let damage = format!(
        "SET sql_mode = '', sql_log_bin = 0; UPDATE `vitrail$w{id}$old0`.keyed SET n = 0 WHERE g = 7"
    );
    admin.query_drop(damage).await?;
    fails(
        shop.vtctl("workflow diff commerce.keyed").await,
        &["table keyed, row a = ", "g = 7", "as do 0 more"],
    )?;
    shop.vtctl("workflow complete commerce.keyed").await?;

    apply(
        shop,
        "--postpone",
        "ALTER TABLE ledger MODIFY owner BIGINT NOT NULL",
    )
    .await?;
    shop.admin()
        .await?
        .query_drop("TRUNCATE commerce.ledger")
        .await?;
    let stopped = shop.wait_for("commerce.ledger", "stopped").await?;
    ensure!(
        stopped["error"]
            .to_string()
            .contains("changed table ledger"),
        "{stopped}"
    );
    shop.vtctl("workflow cancel commerce.ledger").await?;
    shop.has_schemas(1).await
}

pub async fn survives_faults_and_reverts(shop: &Shop<'_>) -> anyhow::Result<()> {
    let streamer = user(shop.cluster, "cdc", "read,stream:*").await?;
    let have = position(&streamer).await?;
    let (before, mut load) = (definition(shop).await?, shop.load().await?);
    let sql = "ALTER TABLE item MODIFY n BIGINT NOT NULL DEFAULT 0, CONVERT TO CHARACTER SET utf8mb4, ADD fresh INT NOT NULL DEFAULT 7";
    apply(shop, "--no-wait --strategy online", sql).await?;
    shop.vtctl(&format!("workflow pace {ITEM} paused")).await?;
    load.goes_on("the start").await?;
    shop.kill_engine().await?;
    shop.vtctl(&format!("workflow pace {ITEM} fast")).await?;
    shop.fail_over(&mut load, "the copy").await?;
    shop.wait_for(ITEM, "switched").await?;
    load.goes_on("the switch").await?;
    let after = definition(shop).await?;
    ensure!(
        after.contains("`n` bigint")
            && after.contains("CONSTRAINT `small`")
            && !after.contains("latin1"),
        "{after}"
    );

    let mut reader = StreamClient::mysqlbinlog(shop.cluster, &streamer, &have, "--to-last-log")?;
    eventually("the reader ends", async || Ok(reader.ended()?.is_some())).await?;
    let text = reader.text()?;
    ensure!(
        text.contains("ALTER TABLE `item` MODIFY n BIGINT") && !text.contains("vitrail$"),
        "{:?}",
        reader.ended()?
    );

    let mut blocker = shop.session().await?;
    blocker
        .query_drop("UPDATE item SET fresh = 8; BEGIN; SELECT COUNT(*) FROM item")
        .await?;
    shop.vtctl(&format!("workflow back {ITEM} --no-wait"))
        .await?;
    let mut shown = Value::Null;
    let named = eventually("the blocker is named", async || {
        shown = shop.vtctl(&format!("workflow show {ITEM}")).await?;
        Ok(shown.to_string().contains("of user shop"))
    });
    named.await.with_context(|| shown.to_string())?;
    shop.vtctl(&format!("workflow back {ITEM} --force")).await?;
    load.goes_on("the way back").await?;
    let without_counter = |text: &str| {
        Vec::from_iter(
            text.split(' ')
                .filter(|it| !it.starts_with("AUTO_INCREMENT=")),
        )
        .join(" ")
    };
    ensure!(without_counter(&definition(shop).await?) == without_counter(&before));

    shop.vtctl(&format!("workflow switch {ITEM} --no-wait"))
        .await?;
    shop.fail_over(&mut load, "the switch").await?;
    shop.wait_for(ITEM, "switched").await?;
    shop.vtctl(&format!("workflow diff {ITEM}")).await?;
    let kept: Option<u64> = shop
        .session()
        .await?
        .query_first("SELECT COUNT(*) FROM item WHERE n > 0 AND note <> 'new' AND fresh = 8")
        .await?;
    ensure!(
        kept > Some(0),
        "a column that only one side has was not kept"
    );
    // After a further schema change, the previous one can no longer be switched back.
    apply(shop, "", "ALTER TABLE item ALTER fresh SET DEFAULT 9").await?;
    shop.wait_for(ITEM, "completed").await?;
    load.finish(&shop.routers[0], KEYSPACE).await?;
    shop.has_schemas(1).await
}
