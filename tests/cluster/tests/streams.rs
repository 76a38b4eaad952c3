//! Tests the manual's change streams on a real cluster: third-party clients get each acknowledged write once, and
//! nothing else.

pub mod clients;

use anyhow::{Context, bail, ensure};
use mysql_async::{Conn, prelude::Queryable};
use vt_kit::eventually;
use vt_kit::faults::signal;
use vt_tests::cluster::{
    local::{LocalCluster, PATIENCE, REPLICA_SET},
    login::Login,
    writer::{Ledger, Writers},
};

use self::clients::{Plain, StreamClient};
use super::{
    ASK_AGAIN, KEYSPACE,
    backups::{ask, back_up, kill_primary, sql},
    more_writes, on_a_cluster, primary, writers,
};

const PASSWORD: &str = "a stream's secret";
const SWITCHOVERS: usize = 18;

/// Creates a user, and returns its login at the first router.
pub async fn user(cluster: &LocalCluster, name: &str, grant: &str) -> anyhow::Result<Login> {
    let file = cluster.dir().join("password");
    clients::write_secret(&file, PASSWORD)?;
    let create = format!(
        "user create {name} --grant {grant} --password-file {}",
        file.display()
    );
    ask(cluster, &create, &[]).await?;
    let login = Login {
        user: name.to_owned(),
        password: PASSWORD.to_owned(),
        ..cluster.routers().await?.remove(0)
    };
    eventually("the router knows the user", async || {
        Ok(login.connect_once(None).await.is_ok())
    })
    .await?;
    Ok(login)
}

pub async fn position(login: &Login) -> anyhow::Result<String> {
    let mut session = login.connect(None).await?;
    let status: Option<(String, u64, String, String, String)> =
        session.query_first("SHOW MASTER STATUS").await?;
    Ok(status.context("a row")?.4.replace('\n', ""))
}

/// Starts mysqlbinlog against a router, streaming from the current position.
pub async fn follow(cluster: &LocalCluster) -> anyhow::Result<StreamClient> {
    let login = user(cluster, "cdc", "read,stream:*").await?;
    StreamClient::mysqlbinlog(cluster, &login, &position(&login).await?, "--stop-never")
}

impl StreamClient {
    /// Waits until the reader has every acknowledged write. Each must arrive once, and no refused write may arrive.
    pub async fn gets(&mut self, ledger: &Ledger) -> anyhow::Result<()> {
        eventually("the reader has every write", async || {
            let ended = self.ended()?;
            let ids = self.ids()?;
            let distinct: std::collections::BTreeSet<u64> = ids.iter().copied().collect();
            ensure!(distinct.len() == ids.len(), "a write came twice");
            ensure!(
                distinct.is_disjoint(&ledger.refused_ids),
                "a refused write came"
            );
            match (distinct.is_superset(&ledger.acknowledged), ended) {
                (false, Some(words)) => bail!("it has ended with {} writes: {words}", ids.len()),
                (has_all, _) => Ok(has_all),
            }
        })
        .await
    }

    async fn fails_with(mut self, hint: &str) -> anyhow::Result<Vec<u64>> {
        eventually("the reader ends", async || Ok(self.ended()?.is_some())).await?;
        let words = self.ended()?.unwrap_or_default();
        ensure!(words.contains(hint), "not '{hint}': {words}");
        self.ids()
    }
}

/// Tests that streams are refused to users without the privilege, and that unsupported requests are refused to all.
pub async fn refusals(cluster: &LocalCluster) -> anyhow::Result<()> {
    let reader = user(cluster, "report", "read:*").await?;
    let lacks = StreamClient::mysqlbinlog(cluster, &reader, "", "--stop-never")?;
    lacks.fails_with("lacks the right read,stream").await?;
    let administrator = cluster.routers().await?.remove(0);
    let by_file = StreamClient::mysqlbinlog(
        cluster,
        &administrator,
        "",
        "--read-from-remote-source=BINLOG-DUMP-NON-GTIDS",
    )?;
    by_file.fails_with("use GTIDs").await?;
    let mut session = administrator.connect(None).await?;
    for text in [
        "SET @rpl_semi_sync_replica = 1",
        "SET @a = 1, @`RPL_SEMI_SYNC_SLAVE` := 1",
        "SELECT 1 INTO @'rpl_semi_sync_replica'",
        "PREPARE p FROM 'DO @rpl_semi_sync_slave := 1'",
    ] {
        let (sent, prepared) = (
            session.query_drop(text).await,
            session.prep(text).await.map(drop),
        );
        for outcome in [sent, prepared] {
            ensure!(
                outcome.is_err_and(|it| it.to_string().contains("acknowledge")),
                "{text}"
            );
        }
    }
    let half = ask(cluster, "user grant report stream", &[KEYSPACE]).await;
    ensure!(half.is_err_and(|it| it.to_string().contains("needs read")));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=streams"]
async fn binlog_stream_clients_get_each_write_once_across_failovers_and_a_binlog_purge()
-> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        back_up(cluster).await?;
        let mut live = follow(cluster).await?;
        let login = user(cluster, "shop", &format!("read,stream:{KEYSPACE}")).await?;
        let start = position(&login).await?;
        let at = |target: &str| Login {
            user: format!("shop|{KEYSPACE}{target}"),
            ..login.clone()
        };
        let mut from_replica =
            StreamClient::mysqlbinlog(cluster, &at("@replica"), &start, "--stop-never")?;
        let mut plain = Plain::follow(&at(""), &start).await?;
        let _stuck = StreamClient::stuck(&user(cluster, "stuck", "read,stream:*").await?, &start)?;
        let writing = writers(cluster).await?;
        writing.slow_down();
        sql(
            cluster,
            KEYSPACE,
            "CREATE TABLE large (id INT PRIMARY KEY, filler LONGBLOB)",
        )
        .await?;
        // The stalled client stops reading at the first row, and the second is too large for its socket buffers.
        for (id, bytes) in [(3, 200_000), (1, 17_000_000)] {
            let insert = format!("INSERT INTO large VALUES ({id}, REPEAT('a', {bytes}))");
            sql(cluster, KEYSPACE, &insert).await?;
        }
        for reader in [&mut live, &mut from_replica] {
            reader.gets(&writing.so_far()).await?;
        }
        nothing_comes_before_it_is_acknowledged(cluster, &mut live).await?;
        fail_over(cluster, &writing).await?;
        plain.run("STOP REPLICA").await?;
        more_writes(&writing).await?;
        purge(cluster).await?;
        plain.run("START REPLICA").await?;
        let mut late = StreamClient::mysqlbinlog(cluster, &login, &start, "--stop-never")?;
        more_writes(&writing).await?;
        let ledger = writing.finish().await;
        for reader in [&mut live, &mut from_replica, &mut late] {
            reader.gets(&ledger).await?;
        }
        ensure!(
            late.ids()? == live.ids()? && live.ids()? == from_replica.ids()?,
            "the orders differ"
        );
        plain.equals(&login).await?;
        eventually("the client that reads nothing is gone", async || {
            Ok(!sql(cluster, KEYSPACE, "SHOW PROCESSLIST")
                .await?
                .contains("stuck"))
        })
        .await?;
        let ahead = position(&login).await?.replace(":1-", ":1-9");
        let ahead = StreamClient::mysqlbinlog(cluster, &login, &ahead, "--stop-never")?;
        ahead.fails_with("lacks transactions that you have").await?;
        ask(
            cluster,
            "keyspace create bank --replica-set",
            &[REPLICA_SET],
        )
        .await?;
        sql(cluster, "bank", "CREATE TABLE secret (id INT PRIMARY KEY)").await?;
        late.fails_with("lacks the right read,stream").await?;
        ask(cluster, "user revoke cdc stream *", &[]).await?;
        live.fails_with("lacks the right read,stream")
            .await
            .map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=streams"]
async fn debezium_takes_its_snapshot_and_follows_through_a_failover() -> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        let login = user(cluster, "cdc", &format!("read,stream:{KEYSPACE}")).await?;
        // Stop writing first: Debezium takes no lock, so rows written during its snapshot could arrive twice.
        let before = writers(cluster).await?.finish().await;
        let mut debezium = StreamClient::debezium(cluster, &login, KEYSPACE)?;
        debezium.gets(&before).await?;
        let writing = writers(cluster).await?;
        writing.slow_down();
        debezium.gets(&writing.so_far()).await?;
        kill_primary(cluster).await?;
        more_writes(&writing).await?;
        let mut ledger = writing.finish().await;
        write_with_xa(cluster, &mut ledger).await?;
        debezium.gets(&ledger).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=streams"]
async fn debezium_keeps_streaming_a_keyspace_while_it_is_sharded_and_moved() -> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        let (mut debezium, writing) = debezium_at_shards(cluster).await?;
        let workflow =
            async |verb: &str| ask(cluster, &format!("workflow {verb} {KEYSPACE}"), &[]).await;
        // The first shard moves by a clone, and the remaining one by a copy.
        for (shards, verbs) in [
            ("80-", &["back", "switch", "complete"][..]),
            ("-80", &["complete"]),
        ] {
            let moving = [
                "shard",
                "move",
                &format!("{KEYSPACE}/{shards}"),
                "--to",
                "second",
            ];
            cluster.vtctl_within(&moving, 4 * PATIENCE).await?;
            for verb in verbs {
                more_writes(&writing).await?;
                workflow(verb).await?;
            }
            debezium.gets(&writing.so_far()).await?;
        }
        more_writes(&writing).await?;
        debezium.gets(&writing.finish().await).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make long SUITE=streams"]
async fn debezium_gets_each_change_once_through_a_split_and_an_alter_on_two_replica_sets()
-> anyhow::Result<()> {
    on_a_cluster(async |cluster| {
        let (mut debezium, writing) = debezium_at_shards(cluster).await?;
        let vtctl = async |command: &str, rest: &[&str]| {
            let words = [&Vec::from_iter(command.split(' ')), rest].concat();
            cluster.vtctl_within(&words, 4 * PATIENCE).await?;
            more_writes(&writing).await
        };
        vtctl(&format!("shard move {KEYSPACE}/80- --to second"), &[]).await?;
        vtctl("workflow complete", &[KEYSPACE]).await?;
        vtctl(&format!("shard split {KEYSPACE}/-40 --parts 2"), &[]).await?;
        vtctl("workflow complete", &[KEYSPACE]).await?;
        debezium.gets(&writing.so_far()).await?;
        let alter = "ALTER TABLE acknowledged_write ADD note INT NOT NULL DEFAULT 7 AFTER id";
        // A second switch of one workflow would end the stream, because the new column keeps its values through `back`.
        for verbs in [&["switch", "back", "cancel"][..], &["switch", "complete"]] {
            let arguments = [alter, "--keyspace", KEYSPACE];
            vtctl("schema apply --postpone --sql", &arguments).await?;
            for verb in verbs {
                let name = format!("{KEYSPACE}.acknowledged_write");
                vtctl("workflow", &[verb, &name]).await?;
            }
        }
        debezium.gets(&writing.finish().await).await?;
        let text = debezium.text()?;
        let mut columns = Vec::from_iter(text.lines().filter_map(|it| it.strip_prefix("then ")));
        columns.dedup();
        let expected = ["payload", "note", "payload", "note"];
        ensure!(columns == expected, "the second column was {columns:?}");
        Ok(())
    })
    .await
}

/// Gives the keyspace four shards and the cluster a second replica set, and starts Debezium and writers.
async fn debezium_at_shards(cluster: &LocalCluster) -> anyhow::Result<(StreamClient, Writers)> {
    let login = user(cluster, "cdc", &format!("read,stream:{KEYSPACE}")).await?;
    let before = writers(cluster).await?.finish().await;
    let file = cluster.dir().join("vschema.json");
    let by_id = serde_json::json!({"column_vindexes": [{"column": "id", "name": "hash"}]});
    let vschema = serde_json::json!({
        "sharded": true,
        "vindexes": {"hash": {"type": "hash"}},
        "tables": {"acknowledged_write": by_id},
    });
    std::fs::write(&file, vschema.to_string())?;
    let shard = format!(
        "keyspace shard {KEYSPACE} --shards 4 --switch --vschema {}",
        file.display()
    );
    ask(cluster, &shard, &[]).await?;
    ask(cluster, "workflow complete", &[KEYSPACE]).await?;
    cluster
        .vtctl_within(&["local", "up", "--replica-sets", "2"], 4 * PATIENCE)
        .await?;

    let mut debezium = StreamClient::debezium(cluster, &login, &format!("{KEYSPACE}@keyspace"))?;
    debezium.gets(&before).await?;
    let writing = writers(cluster).await?;
    writing.slow_down();
    Ok((debezium, writing))
}

/// Writes with XA transactions, as the participants of atomic commits do.
async fn write_with_xa(cluster: &LocalCluster, ledger: &mut Ledger) -> anyhow::Result<()> {
    let mut admin = Conn::new(cluster.admin(&primary(&cluster.heal().await?).0, KEYSPACE)?).await?;
    let branch = |end: &str| format!("XA START 'x'; ROW; XA END 'x'; {end}");
    let decision =
        "INSERT INTO vitrail.commit_decisions (id, participants) VALUES (REPEAT('1', 32), 'main')";
    let transactions = [
        (branch("XA PREPARE 'x'; XA ROLLBACK 'x'"), false),
        (branch("XA PREPARE 'x'; XA COMMIT 'x'"), true),
        (format!("BEGIN; ROW; {decision}; COMMIT"), true),
        (branch("XA COMMIT 'x' ONE PHASE"), true),
    ];
    for (id, (statements, commits)) in (1_u64 << 60..).zip(transactions) {
        let row = format!("INSERT INTO acknowledged_write (id, payload) VALUES ({id}, 'xa')");
        for statement in statements.replace("ROW", &row).split("; ") {
            admin.query_drop(statement).await?;
        }
        if commits {
            ledger.acknowledged.insert(id)
        } else {
            ledger.refused_ids.insert(id)
        };
    }
    Ok(())
}

/// Checks that a write is not streamed while it is in the primary's binary log but no replica has acknowledged it.
async fn nothing_comes_before_it_is_acknowledged(
    cluster: &LocalCluster,
    reader: &mut StreamClient,
) -> anyhow::Result<()> {
    let overview = cluster.heal().await?;
    let (alias, _) = primary(&overview);
    let replicas = || {
        overview
            .agents()
            .filter(|it| it.tablet.as_ref() != Some(&alias))
    };
    let mut admin = Conn::new(cluster.admin(&alias, KEYSPACE)?).await?;
    let mut session = cluster
        .mysqld(&alias)
        .await?
        .connect(Some(KEYSPACE))
        .await?;
    replicas().try_for_each(|it| signal(it.mysqld_pid, "STOP"))?;
    let write = tokio::spawn(async move {
        session
            .query_drop("INSERT INTO large VALUES (2, 'waits for its acknowledgement')")
            .await
    });
    let waits = "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE '%semi-sync ACK%' AND user NOT LIKE 'vtr%'";
    let waited = eventually("a commit waits", async || {
        Ok(admin.query_first(waits).await? > Some(0_u64))
    })
    .await;
    tokio::time::sleep(5 * ASK_AGAIN).await;
    let (seen, committed) = (
        reader.newest_gtid()?,
        admin
            .query_first::<String, _>("SELECT @@gtid_executed")
            .await,
    );
    replicas().try_for_each(|it| signal(it.mysqld_pid, "CONT"))?;
    waited?;
    let committed: vt_proto::gtid::GtidSet = committed?.unwrap_or_default().parse()?;
    ensure!(
        committed.contains(&seen),
        "{seen} came while only {committed} was acknowledged"
    );
    Ok(write.await??)
}

async fn fail_over(cluster: &LocalCluster, writing: &Writers) -> anyhow::Result<()> {
    for _ in 0..2 {
        cluster.heal().await?;
        kill_primary(cluster).await?;
        more_writes(writing).await?;
    }
    cluster.heal().await?;
    for _ in 0..SWITCHOVERS {
        let switch = ["replica-set", "switchover", REPLICA_SET];
        eventually("a switchover is taken", async || {
            Ok(cluster.vtctl(&switch).await.is_ok())
        })
        .await?;
        more_writes(writing).await?;
    }
    Ok(())
}

/// Purges the primary's binary logs, so that only the archive has the earlier writes.
async fn purge(cluster: &LocalCluster) -> anyhow::Result<()> {
    let overview = cluster.heal().await?;
    let mut admin = Conn::new(cluster.admin(&primary(&overview).0, KEYSPACE)?).await?;
    admin.query_drop("FLUSH LOCAL BINARY LOGS").await?;
    // Run a restore as a dry run, only because that waits until the binlog archive has all transactions.
    ask(
        cluster,
        "restore keyspace commerce --as none --dry-run",
        &[],
    )
    .await?;
    eventually("the primary has purged", async || {
        let logs: Vec<(String, u64, String)> = admin.query("SHOW BINARY LOGS").await?;
        let newest = &logs.last().context("a binary log")?.0;
        admin
            .query_drop(format!("PURGE BINARY LOGS TO '{newest}'"))
            .await?;
        Ok(logs.len() == 1)
    })
    .await
}
