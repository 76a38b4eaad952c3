//! Tests a consistent lookup vindex whose lookup table uses the same sharding function as the table that owns it: a
//! login's row is in the shard where a member with that id would be.

use mysql_async::Conn;
use mysql_async::prelude::Queryable;

use super::{Testbed, number, run};
use crate::server::code;

const LOGINS: &str = "SELECT login FROM by_login ORDER BY login";

async fn make(bed: &mut Testbed) {
    let member = "CREATE TABLE member (id BIGINT PRIMARY KEY, login BIGINT)";
    run(&mut bed.spread, member).await;
    run(&mut bed.whole, member).await;
    run(&mut bed.whole, "ALTER TABLE member ADD UNIQUE (login)").await;
    run(&mut bed.spread, "ALTER TABLE member ADD KEY (login)").await;
    let lookup = "CREATE TABLE by_login (login BIGINT PRIMARY KEY, place VARBINARY(8))";
    run(&mut bed.spread, lookup).await;
}

async fn logins(bed: &mut Testbed) -> Vec<u8> {
    bed.spread.query(LOGINS).await.unwrap()
}

pub async fn follow_their_rows(bed: &mut Testbed) {
    make(bed).await;
    for (begin, end) in [
        ("DO 0", "DO 0"),
        ("BEGIN", "COMMIT"),
        ("SET autocommit = 0", "SET autocommit = 1"),
    ] {
        bed.same(&[
            begin,
            "SELECT id FROM member WHERE login = 4 FOR UPDATE",
            "INSERT INTO member VALUES (1, 4), (4, 1), (2, 2)",
            "SELECT id FROM member WHERE login = 4",
            "UPDATE member SET login = 6 WHERE login = 4",
            "SELECT id FROM member WHERE login IN (4, 6)",
            "DELETE FROM member WHERE id = 4",
            "INSERT INTO member VALUES (4, 1)",
            "REPLACE INTO member VALUES (2, 2)",
            "DELETE FROM member WHERE login = 2",
        ])
        .await;
        bed.fails("INSERT INTO member VALUES (3, 1)", 1062).await;
        bed.same(&[end]).await;
        assert_eq!(logins(bed).await, [1, 6], "{begin}");
        bed.same(&["DELETE FROM member", "SELECT ROW_COUNT()"])
            .await;
        assert!(logins(bed).await.is_empty());
    }
    bed.same(&[
        "INSERT INTO member VALUES (1, 4)",
        "BEGIN",
        "SAVEPOINT first",
        "INSERT INTO member VALUES (2, 6)",
        "DELETE FROM member WHERE id = 1",
        "ROLLBACK TO first",
        "COMMIT",
        "BEGIN",
        "DELETE FROM member WHERE id = 1",
        "INSERT INTO member VALUES (6, 4)",
        "SELECT id FROM member WHERE login = 4",
        "ROLLBACK",
        "SELECT id FROM member WHERE login = 4",
    ])
    .await;
    assert_eq!(logins(bed).await, [4]);
}

/// Whichever connection of a transaction is lost before its commit, the lookup finds every existing row, and no
/// orphaned lookup row blocks a login name.
pub async fn outlast_half_a_commit(bed: &mut Testbed) {
    make(bed).await;
    let open = "SELECT trx_mysql_thread_id FROM information_schema.innodb_trx \
        WHERE trx_rows_modified > 0 AND trx_isolation_level = ?";
    let mut orphans = 0;
    for server in 0..2 {
        for level in ["READ COMMITTED", "REPEATABLE READ"] {
            let mut writer = Conn::new(bed.router.options("spread")).await.unwrap();
            run(&mut writer, "BEGIN").await;
            run(&mut writer, "INSERT INTO member VALUES (1, 4), (4, 1)").await;
            let mut admin = bed.servers[server].admin().await;
            // The server refreshes `innodb_trx` every 100 ms, but only if it is not read more often than that.
            let mut looks = 0..500;
            let thread: u64 = loop {
                assert!(
                    looks.next().is_some(),
                    "server {server} has no transaction at {level}"
                );
                tokio::time::sleep(std::time::Duration::from_millis(120)).await;
                if let Some(thread) = admin.exec_first(open, (level,)).await.unwrap() {
                    break thread;
                }
            };
            run(&mut admin, &format!("KILL {thread}")).await;
            assert_ne!(code(writer.query_drop("COMMIT").await), 0);
            drop(writer);
            let rows = number(&mut bed.spread, "SELECT COUNT(*) FROM member").await;
            let mut found = 0;
            for login in [1, 4] {
                let by_login = format!("SELECT COUNT(*) FROM member WHERE login = {login}");
                found += number(&mut bed.spread, &by_login).await;
            }
            assert_eq!(found, rows, "server {server}, {level}");
            orphans += logins(bed).await.len() - rows as usize;
            for sql in [
                "DELETE FROM member",
                "INSERT INTO member VALUES (2, 4), (6, 1)",
                "DELETE FROM member",
            ] {
                run(&mut bed.spread, sql).await;
            }
            assert!(logins(bed).await.is_empty());
        }
    }
    assert!(orphans > 0);
}
