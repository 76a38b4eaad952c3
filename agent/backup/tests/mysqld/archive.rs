//! Tests archiving across lost connections, a store outage and a failover, and restores from that archive.

use std::{fs, time::Duration};

use tokio::time::{sleep, timeout};
use vt_backup::{Archive, Beside};
use vt_proto::atomic_commit::{CommitId, Xid};
use vt_store::{Moment, Progress};

use crate::testbed::{PATIENCE, Running, Testbed, mysqld};

const TABLES: &str = r#"CREATE DATABASE d; USE d; CREATE TABLE log (id INT AUTO_INCREMENT PRIMARY KEY, what VARCHAR(20), filler LONGBLOB); CREATE TABLE parent (id INT PRIMARY KEY); INSERT INTO parent VALUES (1); CREATE TABLE `ord``ers` (
    id INT AUTO_INCREMENT PRIMARY KEY, parent INT, f FLOAT, g DOUBLE, n DECIMAL(40, 10), b BIT(64), e ENUM('2', '1'), s SET('a', 'b'), y YEAR,
    t TIMESTAMP(6) NULL, day DATE, latin VARCHAR(9) CHARSET latin1, wide VARCHAR(9) CHARSET utf16, `é'` TEXT, raw BLOB, j JSON, p POINT SRID 4326,
    twice INT AS (parent * 2), hidden INT INVISIBLE DEFAULT (RAND() * 1000), CHECK (parent > 0), FOREIGN KEY (parent) REFERENCES parent (id)
    ); SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO', time_zone = '+05:00'; INSERT INTO `ord``ers` VALUES (0, 1, 1.2345678, 1e-300, 123456789012345678901234567890.5,
    X'FF00000000000001', '1', 'a,b', 0, NOW(6), '0000-00-00', 'é', '😀', 'it''s \\ 😀', X'00FF27E25C27F0275C', '{"a": ["é\\n", 1.5]}',
    ST_GeomFromText('POINT(1 2)', 4326), DEFAULT); INSERT INTO `ord``ers` (id) VALUES (7)"#;

fn write(what: &str) -> String {
    format!("INSERT INTO d.log (what) VALUES ('{what}')")
}

#[tokio::test]
#[ignore = "make long SUITE=restore"]
async fn point_in_time_restores_work_after_archiver_restarts_a_store_outage_and_a_failover() {
    let bed = Testbed::new().await;
    bed.live.sql("CREATE DATABASE first").await;
    bed.take(bed.order("base")).await.unwrap();
    bed.live.sql(TABLES).await;
    archivers_come_and_go(&bed).await;
    the_store_is_away(&bed).await;
    probes_that_wait_are_not_lost(&bed).await;
    a_dropped_table_comes_back_beside(&bed).await;
    a_branch_that_stayed_prepared_is_not_restored(&bed).await;
    let (next, order) = a_failover_takes_a_tail_back(&bed).await;
    gaps_and_contradictions_are_told(&bed, &next, order).await;
}

async fn archivers_come_and_go(bed: &Testbed) {
    if !bed.live.sql("SELECT @@version").await.starts_with("8.0.") {
        bed.live
            .sql(&format!(
                "SET gtid_next = 'AUTOMATIC:tag'; {}",
                write("tagged")
            ))
            .await;
    }
    bed.live
        .sql(&format!(
            "SET binlog_transaction_compression = ON; {}",
            write("compressed")
        ))
        .await;
    let writer = bed.live.repeat(2, |round| {
        if round % 100 == 99 {
            "FLUSH BINARY LOGS".into()
        } else {
            write("steady")
        }
    });
    for round in 0..12 {
        let mut archiver = bed.archive(bed.following(&bed.live));
        archiver.until(|status| status.connected).await;
        if round == 5 {
            // This transaction is larger than a MySQL packet, and larger than two segments.
            bed.live
                .sql("INSERT INTO d.log (filler) VALUES (REPEAT('a', 17e6)), (REPEAT('b', 9e6))")
                .await;
        }
        sleep(Duration::from_millis(round * 7)).await;
        archiver.stop().await;
    }
    writer.stop().await;
}

async fn the_store_is_away(bed: &Testbed) {
    let mut archiver = bed.archive(Archive {
        spool_bytes_max: 5000,
        ..bed.following(&bed.live)
    });
    let before = archiver.catch_up(&bed.live).await;
    fs::rename(bed.path("store"), bed.path("unmounted")).unwrap();
    fs::create_dir(bed.path("store")).unwrap();
    let writer = bed.live.repeat(20, |_| write("spooled"));
    archiver
        .until(|status| !status.connected && status.problem.is_some() && status.spool_bytes > 5000)
        .await;
    writer.stop().await;
    assert_eq!(archiver.status.borrow().archived, before);
    // This fails if anything was written into the empty mount point.
    fs::rename(bed.path("unmounted"), bed.path("store")).unwrap();
    let (end, now) = (archiver.catch_up(&bed.live).await, vt_store::now_ms());
    archiver
        .until(|status| {
            status.problem.is_none() && status.spool_bytes == 0 && status.fresh_ms > now
        })
        .await;
    archiver.stop().await;
    assert_eq!(bed.store.coverage(&bed.prefix).await.unwrap().archived, end);
    assert_eq!(
        bed.store
            .check(&bed.prefix, true, &Progress::default())
            .await
            .unwrap()
            .problems,
        [""; 0]
    );
}

async fn probes_that_wait_are_not_lost(bed: &Testbed) {
    bed.live
        .sql("CREATE DATABASE vitrail; CREATE TABLE vitrail.write_probes (id INT PRIMARY KEY)")
        .await;
    let mut archiver = bed.archive(bed.following(&bed.live));
    archiver.catch_up(&bed.live).await;
    bed.live
        .sql("INSERT INTO vitrail.write_probes VALUES (1)")
        .await;
    let (end, now) = (bed.live.executed().await, vt_store::now_ms());
    // Wait for two replication heartbeats, so that at least the second was sent after the write above.
    archiver.until(|status| status.fresh_ms > now + 400).await;
    archiver.stop().await;
    let stored = Box::pin(async {
        while bed.store.coverage(&bed.prefix).await.unwrap().archived != end {
            sleep(Duration::from_millis(20)).await;
        }
    });
    timeout(PATIENCE, stored).await.unwrap();
}

fn beside(bed: &Testbed, plan: &vt_store::Plan, table: &str) -> Beside {
    Beside {
        plan: plan.clone(),
        mysqld: mysqld(),
        work_dir: bed.path("beside"),
        into: bed.live.server.clone(),
        schemas: vec![("d".into(), "side".into())],
        tables: vec![table.into()],
    }
}

async fn a_dropped_table_comes_back_beside(bed: &Testbed) {
    let content = |schema| {
        format!("SELECT *, hidden, f + 0e0, HEX(raw), HEX(b), HEX(p) FROM {schema}.`ord``ers`")
    };
    let (rows, before) = (bed.live.sql(&content("d")).await, bed.live.executed().await);
    bed.live
        .sql(&format!(
            "DROP TABLE IF EXISTS d.`ord``ers`; {}",
            write("later")
        ))
        .await;
    let mut archiver = bed.archive(bed.following(&bed.live));
    archiver.catch_up(&bed.live).await;
    archiver.stop().await;
    let found = bed
        .store
        .find_statement(&bed.prefix, "drop table d.ord`ers", &[], PATIENCE)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(found.tables, ["d."]);
    let plan = bed
        .store
        .plan(&bed.prefix, &Moment::Before(found.gtid.clone()), None)
        .await
        .unwrap();
    assert_eq!(
        bed.store
            .plan(
                &bed.prefix,
                &Moment::Time {
                    unix_us: found.time_us - 1
                },
                None
            )
            .await
            .unwrap(),
        plan
    );
    let run = |table: &str| {
        let (store, order) = (bed.store.clone(), beside(bed, &plan, table));
        tokio::spawn(async move {
            vt_backup::restore_beside(&store, &order, &Progress::default()).await
        })
    };
    bed.live
        .sql("CREATE DATABASE side; CREATE TABLE side._vt_restoring_left (i INT)")
        .await;
    let error = run("ord`ers").await.unwrap().unwrap_err().to_string();
    assert!(
        error.contains(
            "ALTER TABLE `ord``ers` ADD FOREIGN KEY (`parent`) REFERENCES `parent` (`id`)"
        ),
        "{error}"
    );
    assert_eq!(bed.live.sql(&content("side")).await, rows);
    assert_eq!(bed.live.sql("SHOW TABLES FROM side").await, "ord`ers");
    let restored = run("parent").await.unwrap().unwrap();
    let parents = bed.live.sql("SELECT COUNT(*) FROM side.parent").await;
    assert_eq!(
        (restored.gtid, restored.tables, restored.rows.to_string()),
        (before, 1, parents)
    );
    assert_eq!(
        run("parent").await.unwrap().unwrap_err().code(),
        "restore.copy"
    );
}

async fn a_branch_that_stayed_prepared_is_not_restored(bed: &Testbed) {
    let xid = Xid {
        id: CommitId::new(vt_store::now_ms() - 120_000, 0),
        number: 1,
        decider: "other".parse().unwrap(),
    };
    let mut archiver = bed.archive(bed.following(&bed.live));
    let half = write("half");
    let prepare = format!("XA START {xid}; {half}; XA END {xid}; XA PREPARE {xid}");
    bed.live.sql(&prepare).await;
    let amid = Moment::Set(bed.live.executed().await);
    bed.live.sql(&format!("XA COMMIT {xid}")).await;
    archiver.catch_up(&bed.live).await;
    archiver.stop().await;
    let error = bed.restore(amid, "base", "half").await.unwrap_err();
    assert_eq!(error.code(), "restore.partial_commit", "{error}");
}

/// Simulates a failover that loses transactions: the new primary is restored from the old one, up to the kept GTIDs.
async fn a_failover_takes_a_tail_back(bed: &Testbed) -> (Running, Archive) {
    let mut old = bed.archive(bed.following(&bed.live));
    let sums =
        "CHECKSUM TABLE d.log; SELECT what FROM d.log WHERE what IN ('prepared', 'tail', 'next')";
    bed.live
        .sql(&format!(
            "XA START 'x'; {}; XA END 'x'; XA PREPARE 'x'",
            write("prepared")
        ))
        .await;
    let (kept, rows) = (bed.live.executed().await, bed.live.sql(sums).await);
    bed.live.sql(&write("tail")).await;
    old.catch_up(&bed.live).await;
    old.stop().await;
    bed.restore(Moment::Set(kept.clone()), "base", "next")
        .await
        .unwrap();
    let next = Running::start(&bed.path("next")).await;
    assert_eq!(
        (next.executed().await, next.sql(sums).await),
        (kept.clone(), rows)
    );
    next.sql(&format!(
        "DROP USER IF EXISTS closing; XA COMMIT 'x'; {}",
        write("next")
    ))
    .await;
    let order = Archive {
        epoch: 2,
        ended: vec![(1, kept)],
        ..bed.following(&next)
    };
    let mut archiver = bed.archive(order.clone());
    let end = archiver.catch_up(&next).await;
    archiver.stop().await;
    assert_eq!(
        bed.restore(Moment::Latest, "base", "latest")
            .await
            .unwrap()
            .gtid,
        end
    );
    let rows = Running::start(&bed.path("latest")).await.sql(sums).await;
    assert!(
        rows == next.sql(sums).await && rows.ends_with(" prepared next"),
        "{rows}"
    );
    (next, order)
}

async fn gaps_and_contradictions_are_told(bed: &Testbed, next: &Running, order: Archive) {
    let before = next.executed().await;
    next.sql(&format!("{}; FLUSH BINARY LOGS", write("purged")))
        .await;
    let purged = next.executed().await;
    // PURGE skips the file until the previous archiver's dump thread notices that its client is gone.
    while next
        .sql("PURGE BINARY LOGS TO 'binlog.000002'; SHOW BINARY LOGS")
        .await
        .contains("binlog.000001")
    {
        sleep(Duration::from_millis(50)).await;
    }
    next.sql(&write("behind the gap")).await;
    let mut archiver = bed.archive(order.clone());
    archiver.catch_up(next).await;
    let gap = purged.subtract(&before);
    assert_eq!(archiver.status.borrow().gap, gap);
    archiver.stop().await;
    let refused = bed
        .restore(Moment::Latest, "base", "never")
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains(&format!("not in the archive: {gap}")),
        "{refused}"
    );

    let reset = if next.sql("SELECT @@version").await.starts_with("8.0.") {
        "MASTER"
    } else {
        "BINARY LOGS AND GTIDS"
    };
    next.sql(&format!(
        "RESET {reset}; SET GLOBAL gtid_purged = '{purged}'; {}",
        write("same number")
    ))
    .await;
    assert_eq!(
        timeout(PATIENCE, bed.archive(order.clone()).task)
            .await
            .unwrap()
            .unwrap()
            .code(),
        "archive.diverged"
    );
    next.sql(&write("behind the break")).await;
    let mut archiver = bed.archive(order);
    archiver.catch_up(next).await;
    archiver.stop().await;
}
