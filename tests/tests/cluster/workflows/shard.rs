//! The scenarios of sharding a running keyspace.

use anyhow::ensure;
use mysql_async::prelude::Queryable as _;
use serde_json::{Value, json};
use vt_kit::eventually;

use super::{KEYSPACE, Shop, ask, fails, load, position, user};
use crate::streams::clients::StreamClient;

const SHARDS: usize = 4;

fn by(column: &str, vindex: &str) -> Value {
    json!({"column": column, "name": vindex})
}

fn vschema() -> Value {
    let lookup = |kind: &str, table: &str, from: &str| json!({"type": kind, "owner": "item", "params": {"table": table, "from": from, "to": "place"}});
    json!({
        "sharded": true,
        "vindexes": {
            "hash": {"type": "hash"},
            "loose": {"type": "unicode_loose_xxhash"},
            "by_id": lookup("consistent_lookup_unique", "item_ids", "id"),
            "by_token": lookup("lookup_unique", "item_tokens", "token"),
        },
        "tables": {
            "item": {"column_vindexes": [by("owner", "hash"), by("id", "by_id"), by("token", "by_token")]},
            "item_ids": {"column_vindexes": [by("id", "hash")]},
            "ledger": {"column_vindexes": [by("owner", "hash")]},
            "keyed": {"column_vindexes": [by("a", "loose")]},
            "sample": {"type": "reference"},
        },
    })
}

async fn shard(shop: &Shop<'_>, vschema: &Value, flags: &str) -> anyhow::Result<Value> {
    let file = shop.cluster.dir().join("vschema.json");
    std::fs::write(&file, vschema.to_string())?;
    let line = format!(
        "keyspace shard {KEYSPACE} --shards {SHARDS} --vschema {} {flags}",
        file.display()
    );
    shop.vtctl(line.trim()).await
}

/// Checks that a query recording contains no literal values, and leads to a vschema that a workflow accepts.
pub async fn keys_are_suggested(shop: &Shop<'_>) -> anyhow::Result<()> {
    let (load, file) = (
        shop.cluster.dir().join("shop.load"),
        shop.cluster.dir().join("suggested.json"),
    );
    let (line, mut session) = (
        format!("queries record {KEYSPACE} {} --for 3s", load.display()),
        shop.session().await?,
    );
    let is_over = std::cell::Cell::new(false);
    let record = async {
        let recorded = shop.vtctl(&line).await;
        is_over.set(true);
        recorded
    };
    let work = async {
        while !is_over.get() {
            session
                .exec_drop(
                    "SELECT id FROM item WHERE owner = ? AND note LIKE 'private'",
                    (987_654_321,),
                )
                .await?;
            session
                .query_drop("DO (SELECT COUNT(*) FROM item WHERE note = 'private')")
                .await?;
        }
        Ok(())
    };
    tokio::try_join!(record, work)?;
    let text = std::fs::read_to_string(&load)?;
    ensure!(
        text.contains("WHERE owner =") && !text.contains("private") && !text.contains("987654321"),
        "{text}"
    );
    let best = shop
        .vtctl(&format!(
            "vschema suggest {KEYSPACE} --load {}",
            load.display()
        ))
        .await?[0]
        .take();
    ensure!(
        best["tables"]["item"]
            .as_str()
            .is_some_and(|it| it.starts_with("by owner")),
        "{best}"
    );
    ensure!(
        best["report"]["refused"][0]["text"] == "DO(SELECT COUNT(*)FROM item WHERE note=?)",
        "{best}"
    );
    shard(shop, &best["vschema"], "--dry-run").await?;
    std::fs::write(&file, best["vschema"].to_string())?;
    let check = format!(
        "vschema check {KEYSPACE} {} --load {}",
        file.display(),
        load.display()
    );
    fails(
        shop.vtctl(&check).await,
        &["refused statements: 1, problems of the vschema: 0"],
    )
}

pub async fn problems_are_listed(shop: &Shop<'_>) -> anyhow::Result<()> {
    let mut session = shop.session().await?;
    let create = "CREATE TABLE keyless (a INT); CREATE TABLE holey (id INT PRIMARY KEY, a INT); INSERT INTO holey VALUES (5, NULL); \
        CREATE TABLE child (id INT PRIMARY KEY, item BIGINT, FOREIGN KEY (item) REFERENCES item (id)); CREATE PROCEDURE few() DELETE FROM holey";
    session.query_drop(create).await?;
    let mut vschema = vschema();
    vschema["tables"]["keyless"] = json!({"column_vindexes": [by("a", "hash")]});
    vschema["tables"]["holey"] = json!({"column_vindexes": [by("a", "hash")]});
    let problems = [
        "table keyless has no primary",
        "table holey, row id = 5",
        "procedure few",
    ];
    fails(shard(shop, &vschema, "").await, &problems)?;
    session
        .query_drop("DROP PROCEDURE few; DROP TABLE keyless, child; UPDATE holey SET a = 1")
        .await?;
    shard(shop, &vschema, "--dry-run").await?;
    shop.has_schemas(1).await?;

    shard(shop, &vschema, "").await?;
    session
        .query_drop("INSERT INTO holey VALUES (6, NULL)")
        .await?;
    let stopped = shop.wait_for(KEYSPACE, "stopped").await?;
    ensure!(
        stopped["error"]
            .to_string()
            .contains("table holey, row id = 6"),
        "{stopped}"
    );
    session.query_drop("DELETE FROM holey WHERE id = 6").await?;
    shop.vtctl("workflow resume commerce").await?;
    shop.wait_for(KEYSPACE, "ready").await?;
    fails(
        session.query_drop("DROP TABLE holey").await,
        &["workflow commerce"],
    )?;
    fails(
        shop.vtctl("keyspace delete commerce").await,
        &["workflow commerce"],
    )?;
    shop.vtctl("workflow cancel commerce").await?;
    shop.has_schemas(1).await
}

/// Checks that FOUND_ROWS() still works if a workflow command runs after SQL_CALC_FOUND_ROWS, as used by WordPress.
async fn found_rows_survive(shop: &Shop<'_>, command: &str) -> anyhow::Result<()> {
    let mut session = shop.session().await?;
    let all: Option<u64> = session.query_first("SELECT COUNT(*) FROM sample").await?;
    session
        .query_drop("SELECT SQL_CALC_FOUND_ROWS 1 FROM sample LIMIT 1")
        .await?;
    shop.vtctl(&format!("workflow {command} {KEYSPACE}"))
        .await?;
    let found: Option<u64> = session.query_first("SELECT FOUND_ROWS()").await?;
    ensure!(found == all, "{found:?} of {all:?} rows after {command}");
    Ok(())
}

/// Reshards with another vindex: most rows and every lookup entry change, but the number of shards does not.
pub async fn keys_change(shop: &Shop<'_>, load: &mut load::Load) -> anyhow::Result<()> {
    let mut vschema = vschema();
    vschema["vindexes"]["other"] = json!({"type": "xxhash"});
    vschema["tables"]["item"]["column_vindexes"][0] = by("owner", "other");
    vschema["tables"]["ledger"]["column_vindexes"][0] = by("owner", "other");
    shard(shop, &vschema, "--no-wait").await?;
    for command in [
        "pace commerce fast",
        "switch commerce",
        "back commerce",
        "switch commerce",
        "complete commerce",
    ] {
        shop.vtctl(&format!("workflow {command}")).await?;
        load.goes_on(command).await?;
    }
    Ok(())
}

/// Shards the keyspace under faults and switches back. Returns the load, which is still writing.
pub async fn survives_faults_and_returns(shop: &Shop<'_>) -> anyhow::Result<load::Load> {
    let (login, mut load) = (&shop.routers[0], shop.load().await?);
    shard(shop, &vschema(), "--no-wait").await?;
    shop.vtctl("workflow pace commerce paused").await?;
    shop.wait_for(KEYSPACE, "copying").await?;
    shop.vtctl("workflow pace commerce fast").await?;
    shop.fail_over(&mut load, "the copy").await?;
    shop.wait_for(KEYSPACE, "ready").await?;
    load::touch_all(login, KEYSPACE).await?;

    let streamer = user(shop.cluster, "cdc", "read,stream:*").await?;
    let mut reader = StreamClient::mysqlbinlog(
        shop.cluster,
        &streamer,
        &position(&streamer).await?,
        "--stop-never",
    )?;
    let mut older = shop.session().await?;
    older
        .query_drop("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        .await?;
    load.goes_on("the copy").await?;
    found_rows_survive(shop, "switch").await?;
    load.goes_on("the switch").await?;
    fails(
        older.query_drop("SELECT COUNT(*) FROM item").await,
        &["ERROR 1213"],
    )?;
    let shards: Vec<String> = older.query("SHOW VITESS_SHARDS LIKE 'commerce/%'").await?;
    ensure!(shards.len() == SHARDS, "{shards:?}");
    eventually("the stream ends", async || Ok(reader.ended()?.is_some())).await?;
    ensure!(
        reader
            .ended()?
            .is_some_and(|it| it.contains("a workflow switched"))
            && !reader.text()?.contains("commerce$")
    );
    // A write to the old unsharded table, as a router with stale routing would send it, must fail.
    fails(
        shop.admin()
            .await?
            .query_drop("DELETE FROM commerce.item")
            .await,
        &["ERROR 1146"],
    )?;

    load::touch_all(login, KEYSPACE).await?;
    shop.vtctl("workflow diff commerce").await?;
    found_rows_survive(shop, "back").await?;
    load.goes_on("the way back").await?;
    shop.vtctl("workflow switch commerce --no-wait").await?;
    shop.fail_over(&mut load, "the switch").await?;
    shop.wait_for(KEYSPACE, "switched").await?;
    shop.vtctl("workflow complete commerce").await?;
    load.goes_on("the completion").await?;
    Ok(load)
}

/// Stops the application, and checks its rows and their lookup entries.
pub async fn nothing_is_lost(shop: &Shop<'_>, load: load::Load) -> anyhow::Result<()> {
    load.finish(&shop.routers[0], KEYSPACE).await?;
    let mut session = shop.session().await?;
    for (lookup, column) in [("item_ids", "id"), ("item_tokens", "token")] {
        let sum = |table: &str| format!("SELECT COUNT(*), SUM({column}) FROM {table}");
        let entries: Option<(u64, i64)> = session.query_first(sum(lookup)).await?;
        ensure!(
            entries == session.query_first(sum("item")).await?,
            "{lookup} has other values than its owner"
        );
    }
    shop.has_schemas(SHARDS).await
}

/// Restores the keyspace to `unsharded`, a position from before it was sharded, and to the present; checks both.
pub async fn the_past_is_restored(shop: &Shop<'_>, unsharded: &str) -> anyhow::Result<()> {
    let admin = &shop.cluster.routers().await?[0];
    for (keyspace, name) in [(KEYSPACE, "past"), (load::WITNESS, "past_witness")] {
        ask(
            shop.cluster,
            &format!("restore keyspace {keyspace} --as {name} --to"),
            &[unsharded],
        )
        .await?;
    }
    load::are_equal(admin, "past", "past_witness").await?;
    shop.vtctl("restore keyspace commerce --as present").await?;
    load::are_equal(admin, "present", load::WITNESS).await?;
    let whole = ask(
        shop.cluster,
        "restore replica-set main --replace --to",
        &[unsharded],
    )
    .await;
    fails(whole, &["had other shards"])
}
