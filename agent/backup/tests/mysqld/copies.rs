//! Takes backups during writes and DDL, restores and compares them, and tests the cases that must be refused.

use std::{fs, os::unix::fs::FileExt, time::Duration};

use tokio::time::sleep;
use vt_backup::{BackupError, Prove, Restore, Restored, Take};
use vt_kit::eventually;
use vt_store::{Map, MappedFile, Moment, Progress};

use crate::testbed::{Running, Session, Testbed, mysqld};

const TABLES: &str = "CREATE DATABASE d; CREATE DATABASE `no tables`; USE d; \
    CREATE TABLE accounts (id INT PRIMARY KEY, balance INT, filler VARBINARY(900), KEY (balance)); \
    INSERT INTO accounts WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 999) SELECT i, 0, RANDOM_BYTES(900) FROM n; \
    CREATE TABLE zipped (id INT PRIMARY KEY, filler BLOB) KEY_BLOCK_SIZE = 4; \
    CREATE TABLE holes (id INT PRIMARY KEY, filler BLOB) COMPRESSION = 'zlib'; \
    CREATE TABLE parts (id INT PRIMARY KEY) PARTITION BY HASH (id) PARTITIONS 1; CREATE TABLE part (id INT PRIMARY KEY); INSERT INTO part VALUES (1); \
    CREATE TABLE still LIKE accounts; INSERT INTO still SELECT * FROM accounts; CREATE TABLE made0 LIKE zipped; \
    CREATE UNDO TABLESPACE more ADD DATAFILE 'more.ibu'";

fn transfer(round: u64) -> String {
    format!(
        "BEGIN; UPDATE d.accounts SET balance = balance + 1 WHERE id = {}; UPDATE d.accounts SET balance = balance - 1 WHERE id = {}; \
        INSERT INTO d.zipped VALUES ({round}, RANDOM_BYTES(200)); INSERT INTO d.holes VALUES ({round}, REPEAT('x', 3000)); COMMIT",
        round * 7 % 1000,
        round * 131 % 1000
    )
}

fn alter(round: u64) -> String {
    let (next, form) = (round + 1, ["", "KEY_BLOCK_SIZE = 8"][round as usize % 2]);
    let more = match round % 5 {
        0 => "ALTER TABLE accounts ENGINE = InnoDB".into(),
        1 => format!("TRUNCATE made{round}"),
        2 => format!("ALTER TABLE made{next} ADD COLUMN c INT DEFAULT 7"),
        3 => format!(
            "ALTER TABLE parts EXCHANGE PARTITION p0 WITH TABLE part; DROP TABLE made{round}"
        ),
        _ if round == 4 => "ALTER UNDO TABLESPACE more SET INACTIVE".into(),
        _ => format!("DROP TABLE made{round}"),
    };
    format!(
        "USE d; CREATE TABLE fresh (id INT PRIMARY KEY) {form}; INSERT INTO fresh VALUES ({round}); RENAME TABLE fresh TO made{next}; {more}"
    )
}

async fn prove(bed: &Testbed, backup: &str) -> Result<Restored, BackupError> {
    let order = Prove {
        prefix: bed.prefix.clone(),
        backup: backup.into(),
        mysqld: mysqld(),
        work_dir: bed.path("proof"),
        live: Some(bed.live.server.clone()),
        is_short_of_space: |free, _| free == 0,
    };
    let store = bed.store.clone();
    tokio::spawn(async move { vt_backup::prove(&store, &order, &Progress::default()).await })
        .await
        .unwrap()
}

#[tokio::test]
async fn backups_taken_during_writes_and_ddl_restore_correctly() {
    let bed = Testbed::new().await;
    bed.live.sql(TABLES).await;
    let mut archiver = bed.archive(bed.following(&bed.live));
    let writers = [bed.live.repeat(3, transfer), bed.live.repeat(30, alter)];
    let order = bed.order("hot");
    order.pace.set(50 << 20);
    let hot = bed.take(order).await.unwrap();
    // mysqld may count the finished CLONE as running until the DDL that overlapped it has ended.
    bed.live
        .sql("LOCK INSTANCE FOR BACKUP; UNLOCK INSTANCE")
        .await;
    let local = bed
        .take(Take {
            local: true,
            ..bed.order("local")
        })
        .await
        .unwrap();
    assert_eq!((&*hot.method, &*local.method), ("clone", "clone-local"));
    for writer in writers {
        writer.stop().await;
    }
    let end = archiver.catch_up(&bed.live).await;
    for backup in ["hot", "local"] {
        let proof = prove(&bed, backup).await.unwrap();
        assert!(
            proof.compared && proof.gtid == end && proof.rows > 2000,
            "{proof:?}"
        );
    }
    the_copy_alone_is_a_whole_server(&bed).await;
    a_second_copy_stores_what_changed(&bed).await;
    bed.live
        .sql("SET sql_log_bin = 0; UPDATE d.still SET balance = 1 WHERE id = 5")
        .await;
    let differs = prove(&bed, "second").await.unwrap_err();
    assert!(
        differs.code() == "verify.content" && differs.to_string().contains("`still`"),
        "{differs}"
    );
    a_cancelled_copy_frees_the_donor(&bed).await;
    a_restore_that_fails_leaves_nothing(&bed).await;
    a_copy_releases_no_commit_that_waits(&bed).await;
    what_cannot_be_copied_is_named(&bed).await;
    archiver.stop().await;
    assert!(!bed.path("work").exists() && !bed.path("proof").exists());
}

async fn the_copy_alone_is_a_whole_server(bed: &Testbed) {
    // This folder name exceeds the length limit for Unix socket paths.
    let long = "long".repeat(30);
    let restored = bed.restore(Moment::Backup, "hot", &long).await.unwrap();
    fs::rename(bed.path(&long), bed.path("alone")).unwrap();
    let alone = Running::start(&bed.path("alone")).await;
    assert_eq!(alone.executed().await, restored.gtid);
    let facts = "SELECT SUM(balance), COUNT(*), (SELECT COUNT(*) FROM d.zipped) - (SELECT COUNT(*) FROM d.holes) FROM d.accounts; \
        SELECT user FROM mysql.user WHERE user IN ('closing', 'vt_restore'); CREATE TABLE `no tables`.t (i INT); SELECT * FROM mysql.slow_log";
    assert_eq!(alone.sql(facts).await, "0 1000 0 closing");
    assert_ne!(
        alone.sql("SELECT @@server_uuid").await,
        bed.live.sql("SELECT @@server_uuid").await
    );
    assert_eq!(
        bed.restore(Moment::Backup, "hot", "alone")
            .await
            .unwrap_err()
            .code(),
        "restore.not_empty"
    );
}

async fn a_second_copy_stores_what_changed(bed: &Testbed) {
    let dirty = "SET GLOBAL innodb_max_dirty_pages_pct = 0; SHOW STATUS LIKE 'Innodb_buffer_pool_pages_dirty'";
    let mut copies = Vec::new();
    // Try several backups: even an idle server purges and truncates undo logs for a while, at unpredictable times.
    for id in ["first", "second", "third", "fourth", "fifth", "sixth"] {
        eventually("no dirty pages", async || {
            bed.live.sql(dirty).await.ends_with(" 0")
        })
        .await
        .unwrap();
        let copy = bed.take(bed.order(id)).await.unwrap();
        assert_eq!(copy.gtid_low, copy.gtid_high);
        if id != "first" && copy.bytes_new < copy.bytes_data / 10 {
            assert_eq!(bed.take(bed.order(id)).await.unwrap(), copy);
            return;
        }
        copies.push(copy);
    }
    panic!("each copy stored much anew: {copies:?}");
}

async fn a_cancelled_copy_frees_the_donor(bed: &Testbed) {
    let (order, progress) = (
        Take {
            work_dir: bed.path("slow"),
            ..bed.order("slow")
        },
        Progress::default(),
    );
    order.pace.set(1000);
    let meanwhile = async {
        eventually("the backup has begun", async || progress.now().done > 0)
            .await
            .unwrap();
        bed.take(bed.order("beside")).await
    };
    tokio::select! {
        ended = vt_backup::take(&bed.store, &order, &progress) => panic!("{ended:?}"),
        refused = meanwhile => assert_eq!(refused.unwrap_err().code(), "backup.busy"),
    }
    let copies = "SELECT COUNT(*) FROM information_schema.processlist WHERE command = 'clone'";
    eventually("the cancelled backup is gone", async || {
        bed.live.sql(copies).await == "0" && !bed.path("slow").exists()
    })
    .await
    .unwrap();
    assert_eq!(
        bed.store
            .manifest(&bed.prefix, "slow")
            .await
            .unwrap_err()
            .code(),
        "store.missing"
    );
}

async fn a_restore_that_fails_leaves_nothing(bed: &Testbed) {
    let plan = bed
        .store
        .plan(&bed.prefix, &Moment::Backup, Some("second"))
        .await
        .unwrap();
    let (order, progress) = (
        Restore {
            plan,
            mysqld: mysqld(),
            data_dir: bed.path("never"),
            statements: Vec::new(),
        },
        Progress::default(),
    );
    let runs = || {
        let mut lines = fs::read_dir("/proc")
            .unwrap()
            .filter_map(|entry| fs::read_to_string(entry.ok()?.path().join("cmdline")).ok());
        lines.any(|line| line.contains(bed.path("never").to_str().unwrap()))
    };
    tokio::select! {
        ended = vt_backup::restore(&bed.store, &order, &progress) => panic!("{ended:?}"),
        ran = eventually("the scratch server runs", async || runs()) => ran.unwrap(),
    }
    eventually("the cancelled restore is gone", async || {
        !runs() && !bed.path("never.restoring").exists()
    })
    .await
    .unwrap();
    let mut too_large = order.clone();
    too_large.plan.base.id = "large".into();
    let map = Map {
        packs: Vec::new(),
        files: vec![MappedFile::new("large.ibd".into(), 1 << 62, 16384, &[])],
    };
    bed.store
        .finish_backup(&too_large.plan.base, map)
        .await
        .unwrap();
    let (mut other_series, mut bad_option) = (order.clone(), order);
    other_series.plan.base.server_version = "5.7.44".into();
    bad_option
        .mysqld
        .options
        .push("--innodb-page-size=4k".into());
    for (order, code) in [
        (too_large, "restore.room"),
        (other_series, "restore.version"),
        (bad_option, "verify.start"),
    ] {
        assert_eq!(
            vt_backup::restore(&bed.store, &order, &progress)
                .await
                .unwrap_err()
                .code(),
            code
        );
        assert!(!bed.path("never").exists() && !bed.path("never.restoring").exists());
    }
}

async fn a_copy_releases_no_commit_that_waits(bed: &Testbed) {
    let mut admin = Session::open(&bed.live.server).await;
    admin.sql("INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'; \
        SET GLOBAL rpl_semi_sync_source_timeout = 1000000000, GLOBAL rpl_semi_sync_source_enabled = ON").await;
    let mut writer = Session::open(&bed.live.server).await;
    let write = tokio::spawn(async move { writer.sql("INSERT INTO d.part VALUES (99)").await });
    let waits = async || {
        let waiting = "SHOW STATUS LIKE 'Rpl_semi_sync_source_wait_sessions'";
        bed.live.sql(waiting).await.ends_with(" 1")
    };
    eventually("the statement waits", waits).await.unwrap();
    let meanwhile = async {
        sleep(Duration::from_secs(1)).await;
        assert!(waits().await && !write.is_finished());
        admin
            .sql("SET GLOBAL rpl_semi_sync_source_enabled = OFF")
            .await;
    };
    tokio::join!(bed.take(bed.order("waited")), meanwhile)
        .0
        .unwrap();
    write.await.unwrap();
}

async fn what_cannot_be_copied_is_named(bed: &Testbed) {
    let mut session = Session::open(&bed.live.server).await;
    session
        .sql("CREATE TABLE d.old (i INT) ENGINE = MyISAM")
        .await;
    let refused = bed.take(bed.order("engine")).await.unwrap_err().to_string();
    assert!(refused.contains("d.old (MyISAM)"), "{refused}");
    session
        .sql("DROP TABLE d.old; FLUSH TABLES d.still FOR EXPORT; UNLOCK TABLES")
        .await;
    let file = fs::File::options()
        .write(true)
        .open(bed.path("live/d/still.ibd"))
        .unwrap();
    file.write_all_at(b"rotten", 20 * 16384 + 5000).unwrap();
    let refused = bed.take(bed.order("rot")).await.unwrap_err().to_string();
    assert!(refused.starts_with("page 20 of d/still.ibd"), "{refused}");
}
