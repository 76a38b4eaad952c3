//! Held statements and cached plans when routing changes.

use std::sync::Arc;

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::{Testbed, metric, number, run};

/// A write and a prepared read wait for a shard's primary, while the shard moves to the other replica set.
#[tokio::test]
async fn a_statement_waiting_while_its_shard_moves_runs_on_the_new_replica_set() {
    let mut bed = Testbed::start().await;
    let mut reader = Conn::new(bed.router.options("spread")).await.unwrap();
    let read = reader
        .prep("SELECT name FROM product WHERE id = ?")
        .await
        .unwrap();
    let mut snapshot = (*bed.router.topology.load()).clone();
    let spread = snapshot.keyspaces.len() - 1;
    let mut admin = bed.servers[0].admin().await;
    for shard in &snapshot.keyspaces[spread].shards[2..] {
        let schema = &shard.schema;
        let copy = format!(
            "CREATE DATABASE `{schema}`; CREATE TABLE `{schema}`.product LIKE shop.product; \
             INSERT INTO `{schema}`.product VALUES (4, 'moved', 4)"
        );
        admin.query_drop(copy).await.unwrap();
    }
    Arc::make_mut(&mut snapshot.replica_sets[1]).primary = None;
    assert!(bed.router.topology.publish(snapshot.clone()));
    let router = &bed.router;
    let moves = async {
        while !metric(router, "held_statements ").ends_with(" 2") {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        for shard in &mut Arc::make_mut(&mut snapshot.keyspaces[spread]).shards {
            shard.replica_set = "rs0".parse().unwrap();
        }
        assert!(router.topology.publish(snapshot));
    };
    let (written, name, ()) = tokio::join!(
        bed.spread
            .query_drop("UPDATE product SET amount = 40 WHERE id = 4"),
        reader.exec_first::<String, _, _>(&read, (4,)),
        moves
    );
    written.unwrap();
    assert_eq!(name.unwrap().as_deref(), Some("moved"));
    let amount = "SELECT amount FROM product WHERE id = 4 AND name = 'moved'";
    assert_eq!(number(&mut bed.spread, amount).await, 40);
}

/// After a routing change, one statement is planned again to reload the table's columns. The other cached plans are
/// kept unless the columns changed.
pub async fn cached_plans_outlive_a_revision(bed: &mut Testbed) {
    let all = ["name", "amount", "id"].map(|it| format!("SELECT {it} FROM product WHERE id = 1"));
    let plans_for_all = async |bed: &mut Testbed| {
        let mut snapshot = (*bed.router.topology.load()).clone();
        snapshot.version.revision.0 += 1;
        assert!(bed.router.topology.publish(snapshot));
        let made = |bed: &Testbed| {
            bed.plans_made()
                .rsplit(' ')
                .next()
                .unwrap()
                .parse::<u64>()
                .unwrap()
        };
        let before = made(bed);
        for sql in &all {
            run(&mut bed.spread, sql).await;
        }
        made(bed) - before
    };
    plans_for_all(bed).await;
    assert_eq!(plans_for_all(bed).await, 1);
    let widen = "ALTER TABLE `spread$_40`.product ADD more INT INVISIBLE";
    bed.servers[0]
        .admin()
        .await
        .query_drop(widen)
        .await
        .unwrap();
    assert_eq!(plans_for_all(bed).await, 3);
}
