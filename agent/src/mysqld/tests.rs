//! Tests of the life cycle of a real mysqld: initialise, start, query, restart, kill.

use std::{fs, path::Path, process::Command, time::Instant};

use mysql_async::{Conn, OptsBuilder, prelude::Queryable};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use vt_kit::eventually;
use vt_proto::gtid::GtidSet;

use super::{
    admin_conn::AdminConn,
    error_log,
    init::Prepared,
    probe::{Liveness, probe},
    rewind::binlog_files,
    testing::{PATIENCE, TestTablet, value},
};
use crate::guard::protocol::Server;

#[tokio::test]
async fn mysqld_can_be_initialised_adopted_by_a_new_guard_process_killed_restarted_and_stopped() {
    let mut tablet = TestTablet::up("zone1-100").await;
    let mut admin = tablet.admin().await;
    the_settings_hold(&mut admin).await;
    accounts_have_the_rights_they_need(&tablet, &mut admin).await;
    assert_eq!(tablet.prepare().await.unwrap(), Prepared::Found);
    assert!(!tablet.dir().join("accounts.sql").exists());
    let marker = tablet.layout().mysql_dir.join(".vitrail-initialising");
    assert!(!marker.exists());

    the_error_log_stays_bounded(&tablet).await;

    // A new guard adopts mysqld, and still reports its exit.
    let before = tablet.service.status().await.unwrap();
    tablet.kill_guard();
    tablet.start_guard().await;
    let mut watch = tablet.service.watch();
    let adopted = watch
        .wait_for(Option::is_some)
        .await
        .unwrap()
        .clone()
        .unwrap();
    assert_eq!(adopted.pid(), before.pid());
    assert!(matches!(
        adopted.server,
        Server::Running { adopted: true, .. }
    ));
    assert_eq!(value(&mut admin, "SELECT 'still'").await, "still");

    let socket = tablet.layout().socket();
    let mut held = Some(admin);
    let found = probe(&mut held, &socket, &tablet.passwords.admin).await;
    assert!(matches!(found, Liveness::Alive { .. }), "{found:?}");
    tablet.service.kill().await.unwrap();
    let is_down = |status: &Option<_>| {
        status
            .as_ref()
            .is_some_and(|status: &crate::guard::protocol::Status| status.server == Server::Down)
    };
    watch.wait_for(is_down).await.unwrap();
    let found = probe(&mut held, &socket, &tablet.passwords.admin).await;
    assert!(matches!(found, Liveness::Absent { .. }), "{found:?}");

    // A killed server starts again at once, and a clean stop ends it.
    assert_eq!(tablet.start().await.incarnation, before.incarnation + 1);
    let mut admin = tablet.admin().await;
    assert_eq!(value(&mut admin, "SELECT @@GLOBAL.gtid_executed").await, "");
    tablet.service.stop(super::testing::PATIENCE).await.unwrap();
    watch.wait_for(is_down).await.unwrap();
    let exit = tablet.service.status().await.unwrap().last_exit.unwrap();
    assert_eq!(exit.code, Some(0), "{exit:?}");
}

async fn the_error_log_stays_bounded(tablet: &TestTablet) {
    let path = tablet.layout().error_log();
    let keep = || error_log::keep_bounded(tablet.layout(), &tablet.passwords.admin);
    assert!(!keep().await.unwrap());
    let log = fs::File::options().append(true).open(&path).unwrap();
    log.set_len(crate::guard::process::LOG_LENGTH_MAX + 1)
        .unwrap();
    assert!(keep().await.unwrap());
    assert!(fs::metadata(&path).unwrap().len() < 4096);
    // The log was renamed, but mysqld was not told to reopen it.
    fs::rename(&path, tablet.dir().join("mysqld.log.1")).unwrap();
    assert!(keep().await.unwrap());
    assert!(path.exists());
    fs::remove_file(tablet.dir().join("mysqld.log.1")).unwrap();
}

async fn the_settings_hold(admin: &mut AdminConn) {
    let expected = [
        ("gtid_executed", ""),
        ("super_read_only", "1"),
        ("relay_log_recovery", "0"),
        ("rpl_semi_sync_source_enabled", "0"),
        ("rpl_semi_sync_source_timeout", "1000000000000000000"),
        ("rpl_semi_sync_source_wait_no_replica", "1"),
        ("persisted_globals_load", "0"),
        ("partial_revokes", "1"),
        ("sync_binlog", "1"),
        ("performance_schema", "1"),
    ];
    for (name, wanted) in expected {
        let query = format!("SELECT CAST(@@GLOBAL.{name} AS CHAR)");
        assert_eq!(value(admin, &query).await, wanted, "{name}");
    }
}

async fn accounts_have_the_rights_they_need(tablet: &TestTablet, admin: &mut AdminConn) {
    let statements = [
        "SET GLOBAL super_read_only = OFF",
        "SET GLOBAL read_only = OFF",
        "SET GLOBAL rpl_semi_sync_source_wait_for_replica_count = 1",
        "SET GLOBAL offline_mode = OFF",
        "SET SESSION sql_log_bin = 0",
        "CREATE DATABASE vitrail",
        "CREATE TABLE vitrail.t (i INT PRIMARY KEY)",
        "CREATE DATABASE commerce",
        "STOP REPLICA",
        "RESET REPLICA ALL",
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 1, SOURCE_AUTO_POSITION = 1",
        "RESET REPLICA ALL",
        "SET GLOBAL clone_valid_donor_list = '127.0.0.1:1'",
        "FLUSH ERROR LOGS",
    ];
    admin.carry_out(&statements).await;
    the_application_sees_no_internals(tablet).await;
    let mut clone = tablet
        .login(super::CLONE_USER, &tablet.passwords.replication)
        .await;
    assert!(
        clone
            .query_drop("SELECT * FROM commerce.product")
            .await
            .is_err()
    );
    // Over the socket, root is authenticated by its operating system user.
    let socket = tablet.layout().socket();
    let root = OptsBuilder::default()
        .socket(socket.to_str())
        .user(Some("root"));
    let is_root = nix::unistd::Uid::effective().is_root();
    assert_eq!(Conn::new(root).await.is_ok(), is_root);
    // Reset the binary logs, so that the server has no transactions of its own again.
    let reset = match tablet.settings.version.show_binary_log_status() {
        "SHOW MASTER STATUS" => "RESET MASTER",
        _ => "RESET BINARY LOGS AND GTIDS",
    };
    admin.carry_out(&[reset]).await;
}

async fn the_application_sees_no_internals(tablet: &TestTablet) {
    let mut app = tablet.login(super::APP_USER, &tablet.passwords.app).await;
    for (statement, is_allowed) in [
        (
            "CREATE TABLE commerce.product (id INT PRIMARY KEY, name VARCHAR(20))",
            true,
        ),
        ("INSERT INTO commerce.product VALUES (1, 'one')", true),
        (
            "CREATE TRIGGER commerce.t BEFORE INSERT ON commerce.product FOR EACH ROW SET NEW.name = 'x'",
            true,
        ),
        (
            "CREATE VIEW commerce.v AS SELECT * FROM commerce.product",
            true,
        ),
        ("CREATE DATABASE other", true),
        ("DROP DATABASE other", true),
        ("SELECT * FROM vitrail.t", false),
        ("INSERT INTO vitrail.t VALUES (1)", false),
        ("DROP DATABASE vitrail", false),
        ("SELECT * FROM mysql.user", false),
        ("SET SESSION sql_log_bin = 0", false),
        ("SET GLOBAL super_read_only = OFF", false),
        ("SHUTDOWN", false),
        ("CREATE USER x", false),
    ] {
        let result = app.query_drop(statement).await;
        assert_eq!(result.is_ok(), is_allowed, "{statement}: {result:?}");
    }
}

/// Makes `replica` replicate from `source`, with the account `copy` that the test has created.
async fn follow(replica: &mut AdminConn, source: &TestTablet) {
    let change = format!(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST='127.0.0.1', SOURCE_PORT={}, SOURCE_USER='copy', SOURCE_PASSWORD='copy', \
         SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1",
        source.settings.port
    );
    replica
        .carry_out(&["STOP REPLICA", &change, "START REPLICA"])
        .await;
}

/// Waits until the table has these rows.
async fn has_rows(conn: &mut AdminConn, rows: &str) {
    eventually(rows, async || {
        let query = "SELECT COALESCE((SELECT GROUP_CONCAT(i ORDER BY i) FROM d.t), '')";
        let found: Vec<(String,)> = conn.rows(query).await.ok()?;
        (found[0].0 == rows).then_some(())
    })
    .await
    .unwrap();
}

/// A server may lose its own transactions through a disk that drops synced writes, or through a restore. It must
/// receive them from other servers, although they carry its own server id.
#[tokio::test]
async fn a_server_that_lost_its_own_transactions_replicates_them_back() {
    let first = TestTablet::up("zone1-100").await;
    let second = TestTablet::up("zone1-101").await;
    let mut admin = first.admin().await;
    admin
        .carry_out(&[
            "SET GLOBAL super_read_only = OFF",
            "CREATE USER copy@'%' IDENTIFIED BY 'copy'",
            "GRANT REPLICATION SLAVE ON *.* TO copy@'%'",
            "CREATE DATABASE d",
            "CREATE TABLE d.t (i INT PRIMARY KEY)",
            "INSERT INTO d.t VALUES (1)",
        ])
        .await;
    drop(admin);
    first.kill().await;
    let (data, older) = (&first.layout().mysql_dir, first.dir().join("older"));
    let copy = |from: &Path, to: &Path| {
        let done = Command::new("cp").arg("-a").args([from, to]).status();
        assert!(done.unwrap().success());
    };
    copy(data, &older);
    first.start().await;
    let mut admin = first.admin().await;
    admin
        .carry_out(&[
            "SET GLOBAL super_read_only = OFF",
            "INSERT INTO d.t VALUES (2)",
        ])
        .await;
    let mut other = second.admin().await;
    follow(&mut other, &first).await;
    has_rows(&mut other, "1,2").await;
    drop(admin);
    first.kill().await;
    fs::remove_dir_all(data).unwrap();
    copy(&older, data);

    first.start().await;
    other
        .carry_out(&[
            "STOP REPLICA",
            "SET GLOBAL super_read_only = OFF",
            "INSERT INTO d.t VALUES (3)",
        ])
        .await;
    let mut admin = first.admin().await;
    follow(&mut admin, &second).await;
    has_rows(&mut admin, "1,2,3").await;
}

/// mysqld is killed after creating a binary log but before writing its header. Recovered GTIDs must survive.
#[tokio::test]
#[ignore = "make long SUITE=servers"]
async fn a_kill_early_in_startup_loses_no_gtid() {
    let tablet = TestTablet::up("zone1-100").await;
    let mut admin = tablet.admin().await;
    admin
        .carry_out(&[
            "SET GLOBAL super_read_only = OFF",
            "CREATE DATABASE d",
            "CREATE TABLE d.t (i INT PRIMARY KEY)",
        ])
        .await;
    drop(admin);
    let (mut written, mut was_early) = (0, false);
    while !was_early {
        written += 1;
        assert!(written < 20, "no start was killed early enough");
        kill_over_waiting_row(&tablet, written).await;
        was_early = kill_start_early(&tablet).await;
        tablet.start().await;
    }
    let mut admin = tablet.admin().await;
    let rows: Vec<String> = (1..=written).map(|row| row.to_string()).collect();
    has_rows(&mut admin, &rows.join(",")).await;
    let purged = value(&mut admin, "SELECT @@GLOBAL.gtid_purged").await;
    assert_eq!(purged, "", "all are in the binary log");
    let executed = value(&mut admin, "SELECT @@GLOBAL.gtid_executed").await;
    let executed: GtidSet = executed.parse().unwrap();
    assert_eq!(executed.count(), 2 + written, "{executed}");
}

/// Kills mysqld while an unacknowledged row is in the binary log but not yet committed.
async fn kill_over_waiting_row(tablet: &TestTablet, row: u64) {
    let insert = format!("INSERT INTO d.t VALUES ({row})");
    let writing = tablet.write_unacknowledged(insert).await;
    tablet.kill().await;
    writing.await.unwrap().unwrap_err();
}

/// Starts mysqld and kills it once it creates a binary log file. Returns whether the header was incomplete.
async fn kill_start_early(tablet: &TestTablet) -> bool {
    let newest = || {
        let files = binlog_files::list(&tablet.layout().mysql_dir).unwrap();
        // `None` while mysqld is replacing its binary log index.
        files.last().cloned()
    };
    let (last, deadline) = (newest(), Instant::now() + PATIENCE);
    let pid = tablet.start().await.pid().unwrap();
    // Busy-wait, because the window to hit may last less than a millisecond.
    while newest().is_none_or(|newest| Some(newest) == last) {
        assert!(Instant::now() < deadline, "no binary log file was made");
    }
    kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL).unwrap();
    tablet.kill().await;
    // 140 bytes cover the magic number and the format description of MySQL 8.0 and later.
    fs::metadata(newest().unwrap()).unwrap().len() < 140
}

#[tokio::test]
async fn an_unusable_data_directory_is_refused_and_left_unchanged() {
    let tablet = TestTablet::new("zone1-100").await;
    let dir = tablet.layout().mysql_dir.clone();
    let refused = async || match tablet.prepare().await {
        Err(error) => error.to_string(),
        Ok(prepared) => panic!("{prepared:?}"),
    };
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("ibdata1"), "somebody's").unwrap();
    assert!(refused().await.contains("not created by Vitrail"));
    fs::write(dir.join("vitrail-tablet"), "zone1-101").unwrap();
    assert!(refused().await.contains("zone1-101"));
    assert_eq!(
        fs::read_to_string(dir.join("ibdata1")).unwrap(),
        "somebody's"
    );
    assert_eq!(fs::read_dir(tablet.dir()).unwrap().count(), 1);

    fs::remove_dir_all(&dir).unwrap();
    fs::write(&dir, "a file").unwrap();
    assert!(refused().await.contains("not a directory"));
}

#[tokio::test]
async fn an_incomplete_data_directory_is_initialised_again() {
    let tablet = TestTablet::new("zone1-100").await;
    let dir = tablet.layout().mysql_dir.clone();
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("ibdata1"), "half a page").unwrap();
    let marker = dir.join(".vitrail-initialising");
    fs::write(&marker, "").unwrap();
    assert_eq!(tablet.prepare().await.unwrap(), Prepared::Made);
    assert!(!marker.exists());
    assert_eq!(
        fs::read_to_string(dir.join("vitrail-tablet")).unwrap(),
        "zone1-100"
    );
}

#[tokio::test]
#[ignore = "make long SUITE=servers"]
async fn a_template_data_directory_on_which_mysqld_cannot_start_is_recreated() {
    let host = tempfile::tempdir().unwrap();
    let mut tablet = TestTablet::new("zone1-100").await;
    tablet.template = Some(host.path().to_owned());
    let name = format!(
        "{}-{}-00000000",
        tablet.binaries.version,
        env!("CARGO_PKG_VERSION")
    )
    .replace('.', "_");
    let template = host.path().join(name);
    fs::create_dir(&template).unwrap();
    fs::write(template.join("ibdata1"), "half a page").unwrap();
    tablet.prepare().await.unwrap_err();
    assert_eq!(tablet.prepare().await.unwrap(), Prepared::Made);
    let mut other = TestTablet::new("zone1-101").await;
    other.template = Some(template.join("ibdata1").join("no-directory"));
    assert_eq!(other.prepare().await.unwrap(), Prepared::Made);
    let is_there = |dir: &Path, name: &str| dir.join(name).exists();
    for own in ["auto.cnf", "server-key.pem"] {
        assert!(!is_there(&template, own), "{own}");
        assert!(is_there(&tablet.layout().mysql_dir, own), "{own}");
    }
}

/// The initialisation marker file was left by an agent that was killed before it could remove it.
#[tokio::test]
async fn a_complete_data_directory_is_kept_despite_a_leftover_initialising_marker() {
    let tablet = TestTablet::new("zone1-100").await;
    let dir = tablet.layout().mysql_dir.clone();
    fs::create_dir(&dir).unwrap();
    for (name, text) in [
        ("ibdata1", "data"),
        ("vitrail-tablet", "zone1-100"),
        (".vitrail-initialising", ""),
    ] {
        fs::write(dir.join(name), text).unwrap();
    }
    assert_eq!(tablet.prepare().await.unwrap(), Prepared::Found);
    assert_eq!(fs::read_to_string(dir.join("ibdata1")).unwrap(), "data");
}
