//! Query rules and the restart of agents, under sessions that stay open. `tests/cluster/scenarios/overload/run` has the floods.

use anyhow::{Context as _, bail, ensure};
use mysql_async::{Conn, Statement, prelude::Queryable as _};
use serde_json::Value;
use vt_kit::eventually_ok;
use vt_tests::cluster::local::LocalCluster;

use super::{KEYSPACE, finish, more_writes, primary, writers};

const QUERY_RULE: u16 = 9015;

async fn connect(cluster: &LocalCluster) -> anyhow::Result<Vec<Conn>> {
    let mut sessions = Vec::new();
    for router in cluster.routers().await? {
        sessions.push(Conn::new(router.options(Some(KEYSPACE))).await?);
    }
    Ok(sessions)
}

/// Waits until the prepared statement gets this error, or none.
async fn comes_to(
    session: &mut Conn,
    statement: &Statement,
    wanted: Option<u16>,
) -> anyhow::Result<()> {
    eventually_ok("the router has the rules", async || {
        let found = match session.exec_drop(statement, (1,)).await {
            Ok(()) => None,
            Err(mysql_async::Error::Server(error)) => Some(error.code),
            Err(error) => bail!(error),
        };
        ensure!(found == wanted, "{found:?}");
        Ok(())
    })
    .await
}

pub async fn block_a_prepared_statement(cluster: &LocalCluster) -> anyhow::Result<()> {
    let mut sessions = connect(cluster).await?;
    let table = "CREATE TABLE searched (id INT PRIMARY KEY)";
    sessions[0].query_drop(table).await?;
    let mut prepared = Vec::new();
    for mut session in sessions {
        let statement = session.prep("SELECT id FROM searched WHERE id = ?").await?;
        comes_to(&mut session, &statement, None).await?;
        prepared.push((session, statement));
    }
    let top: Value = cluster.json(&["queries", "top", "--limit=10000"]).await?;
    let is_ours = |it: &&Value| it["query"].to_string().contains("FROM searched");
    let listed = top["queries"]
        .as_array()
        .into_iter()
        .flatten()
        .find(is_ours);
    let id = listed.and_then(|it| it["id"].as_str()).context("its id")?;

    cluster.vtctl(&["queries", "block", id]).await?;
    for (session, statement) in &mut prepared {
        comes_to(session, statement, Some(QUERY_RULE)).await?;
        let as_text = session.query_drop("SELECT id FROM searched WHERE id = 7");
        ensure!(as_text.await.is_err(), "the same statement runs as text");
        session.query_drop("SELECT COUNT(*) FROM searched").await?;
    }
    cluster.vtctl(&["queries", "unblock", id]).await?;
    for (session, statement) in &mut prepared {
        comes_to(session, statement, None).await?;
    }
    Ok(())
}

pub async fn restart_agents(cluster: &LocalCluster) -> anyhow::Result<()> {
    let (before, writers) = (primary(&cluster.overview().await?), writers(cluster).await?);
    let mut sessions = connect(cluster).await?;
    let table = "CREATE TABLE kept (id INT PRIMARY KEY AUTO_INCREMENT)";
    sessions[0].query_drop(table).await?;
    for session in &mut sessions {
        let begin = "SET @kept = 5; BEGIN; INSERT INTO kept VALUES ()";
        session.query_drop(begin).await?;
    }
    cluster.vtctl(&["local", "restart"]).await?;
    more_writes(&writers).await?;
    for (number, session) in sessions.iter_mut().enumerate() {
        session.query_drop("COMMIT").await?;
        let found = session.query_first("SELECT @kept, COUNT(*) FROM kept");
        ensure!(found.await? == Some((5, number + 1)));
    }
    ensure!(primary(&cluster.overview().await?) == before, "a failover");
    finish(cluster, writers).await
}
