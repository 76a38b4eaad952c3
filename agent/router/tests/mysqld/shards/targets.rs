//! Sessions and table names that target shards, and sessions without a database.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::{Testbed, number, run};
use crate::server::code;

async fn ids(session: &mut Conn, sql: &str) -> Vec<u8> {
    let mut found: Vec<u8> = session.query(sql).await.unwrap();
    let mut prepared: Vec<u8> = session.exec(sql, ()).await.unwrap();
    found.sort_unstable();
    prepared.sort_unstable();
    assert_eq!(found, prepared, "{sql}");
    found
}

pub async fn choose_shards(bed: &mut Testbed) {
    // Rows 1 and 2 are in shard `-40`, row 3 in `40-80`, and rows 4 and 6 in `c0-`.
    let mut range = Conn::new(bed.router.options("spread[40-]")).await.unwrap();
    assert_eq!(ids(&mut range, "SELECT id FROM product").await, [3, 4, 6]);
    assert_eq!(
        ids(&mut range, "SELECT COUNT(*) FROM spread.product").await,
        [0, 1, 2]
    );
    assert_eq!(ids(&mut range, "SELECT 1").await, [1]);
    run(&mut range, "BEGIN").await;
    run(&mut range, "DELETE FROM product").await;
    assert_eq!(range.affected_rows(), 3);
    run(&mut range, "ROLLBACK").await;
    run(&mut range, "CREATE TABLE note (id INT PRIMARY KEY)").await;
    assert!(
        run(&mut bed.spread, "SHOW TABLES LIKE 'note'")
            .await
            .is_empty()
    );
    run(&mut range, "DROP TABLE note").await;
    run(&mut range, "SET vitrail_targeted_writes = 1").await;
    let insert = "INSERT INTO product (id) VALUES (5)";
    assert_eq!(code(range.query_drop(insert).await), 1235);
    assert_eq!(code(range.query_drop("USE `spread[40-50]`").await), 1049);

    let mut shard = Conn::new(bed.router.options("spread:40-80")).await.unwrap();
    assert_eq!(code(shard.query_drop(insert).await), 1235);
    run(
        &mut shard,
        "SET vitrail_targeted_writes = 1, workload = 'olap'",
    )
    .await;
    run(&mut shard, insert).await;
    assert_eq!(
        ids(&mut shard, "SELECT id FROM spread.product").await,
        [3, 5]
    );
    assert_eq!(
        run(&mut shard, "SELECT @@workload").await,
        [["OLAP".into()]]
    );

    let session = &mut bed.spread;
    for (id, expected) in [(3, &[3][..]), (4, &[])] {
        let sql = format!("SELECT id FROM `spread[-80]`.product WHERE id = {id}");
        assert_eq!(ids(session, &sql).await, expected);
    }
    run(session, "DELETE FROM `spread:40-80`.product WHERE id > 3").await;
    assert_eq!(
        ids(session, "SELECT id FROM product USE VINDEX (hash)").await,
        [1, 2, 3, 4, 6]
    );
    assert_eq!(run(session, "SHOW GLOBAL GTID_EXECUTED").await.len(), 4);
    bed.fails("DELETE FROM `spread[40-50]`.product", 1146).await;
}

pub async fn do_without_a_database(bed: &mut Testbed) {
    let mut nowhere = Conn::new(bed.router.options("")).await.unwrap();
    run(&mut nowhere, "ALTER TABLE product ADD note INT DEFAULT 1").await;
    assert_eq!(
        number(&mut nowhere, "SELECT SUM(note) FROM product").await,
        5
    );
    run(&mut nowhere, "ALTER TABLE product DROP note").await;
    let unknown = nowhere.query_drop("CREATE TABLE note (id INT)").await;
    assert_eq!(code(unknown), 1046);
}
