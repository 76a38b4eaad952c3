//! Replaces this tablet's data with a CLONE of a donor. The caller has already decided that this is safe, that is, that
//! another good copy exists.

use std::{
    io,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use mysql_async::{Conn, prelude::Queryable};
use tokio::time::{Instant, sleep, timeout};
use vt_proto::{follow::Follow, topology::Endpoint};
use vt_sql::splice::quoted_name;

use super::{
    CLONE_USER,
    admin_conn::{AdminConn, AdminError},
};

/// The interval between two checks of CLONE's progress.
const PROGRESS_PAUSE: Duration = Duration::from_millis(500);
/// The interval between two progress messages in the log.
const TOLD_PAUSE: Duration = Duration::from_secs(10);
/// A clone without visible progress for this long is aborted. Long, because dropping and syncing data show no progress.
pub const STALLED_LIMIT: Duration = Duration::from_secs(3_600);
/// The timeout of the CLONE statement: longer than any clone that makes progress.
const STATEMENT_LIMIT: Duration = Duration::from_secs(30 * 24 * 3_600);
/// The interval between checks that the donor has not restarted. CLONE waits 5 s before it reconnects.
const DONOR_PAUSE: Duration = Duration::from_millis(200);
/// How long the donor may take to answer a check. A short stall must not abort a clone of terabytes.
const DONOR_ANSWER_LIMIT: Duration = Duration::from_secs(60);
/// The error after a successful clone when mysqld cannot restart itself. The connection may also just break.
const RESTART_FAILED: u16 = 3707;
/// The error when mysqld is still running another clone, started by an agent that has since exited.
const COPY_UNDER_WAY: u16 = 3634;
const SYNTAX_ERROR: u16 = 1064;
const CONNECTION_LOST_CODES: [u16; 2] = [2006, 2013];

/// How a clone ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cloned {
    /// The data is cloned and mysqld is exiting. The guard restarts it; the agent does if it is not the guard's child.
    Restarting,
}

/// Why a clone failed. The previous data may be gone.
#[derive(Debug, thiserror::Error)]
pub enum CloneError {
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error("the copy from {donor} made no progress for {limit_s} s and was aborted")]
    Stalled { donor: String, limit_s: u64 },
    #[error("the mysqld of {donor} stopped during the copy, or cannot be reached: {reason}")]
    DonorLost { donor: String, reason: String },
}

impl CloneError {
    /// Whether mysqld may still be cloning. If so, only stopping mysqld is certain to end the clone.
    pub fn may_go_on(&self) -> bool {
        match self {
            Self::Stalled { .. } | Self::DonorLost { .. } => true,
            Self::Admin(error) => {
                matches!(error, AdminError::Late { .. }) || error.code() == Some(COPY_UNDER_WAY)
            }
        }
    }
}

/// The bytes copied so far, mysqld's estimate of the total, and the number of completed stages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Progress {
    copied_bytes: u64,
    total_bytes: u64,
    stages: u64,
}

/// Replaces our data with the donor's. Takes a local connection, one to the donor, and a login for progress checks.
///
/// The clone is failed if the donor's mysqld exits. Otherwise CLONE would reconnect, and could hang by mistaking
/// another server's clone of the restarted donor, which has the same id, for its own (MySQL 9.7.4).
pub async fn clone_from(
    (mut conn, donors): (AdminConn, Conn),
    login: (&Path, &str),
    donor: &Endpoint,
    password: &str,
    stalled_limit: Duration,
) -> Result<Cloned, CloneError> {
    end_prepared(&mut conn).await?;
    open_schemas(&mut conn).await?;
    let address = format!("{}:{}", donor.host, donor.port);
    let allow = format!(
        "SET GLOBAL clone_valid_donor_list = '{}'",
        escaped(&address)
    );
    conn.execute(&allow).await?;
    let statement = format!(
        "CLONE INSTANCE FROM '{CLONE_USER}'@'{}':{} IDENTIFIED BY '{}' REQUIRE SSL",
        escaped(&donor.host),
        donor.port,
        escaped(password)
    );
    let what = format!("CLONE INSTANCE FROM {address}");
    let is_over = AtomicBool::new(false);
    let donor_lives = outlive(donors, &is_over);
    tokio::pin!(donor_lives);
    let lost = |reason: String| CloneError::DonorLost {
        donor: address.clone(),
        reason,
    };
    let result = {
        let copying = async {
            tokio::select! {
                result = replace_data(&mut conn, &what, &statement) => Ok(result),
                Err(error) = &mut donor_lives => Err(lost(error.to_string())),
            }
        };
        tokio::select! {
            ended = copying => ended?,
            () = stall(login, stalled_limit) => return Err(CloneError::Stalled {
                donor: address,
                limit_s: stalled_limit.as_secs(),
            }),
        }
    };
    let cloned = finish(result)?;
    is_over.store(true, Ordering::Relaxed);
    match timeout(DONOR_ANSWER_LIMIT, &mut donor_lives).await {
        Ok(Ok(())) => Ok(cloned),
        Ok(Err(error)) => Err(lost(error.to_string())),
        Err(_) => Err(lost("it does not answer".to_owned())),
    }
}

/// Runs the CLONE statement. MySQL first drops the old tables and schemas, by statements in which it does not escape a
/// backtick. Those are dropped here, but only after that failure: until then a refused clone leaves the data whole.
async fn replace_data(conn: &mut AdminConn, what: &str, statement: &str) -> Result<(), AdminError> {
    match conn.execute_secret(what, statement, STATEMENT_LIMIT).await {
        Err(error) if error.code() == Some(SYNTAX_ERROR) => {}
        other => return other,
    }
    conn.execute("SET SESSION sql_log_bin = OFF, foreign_key_checks = OFF")
        .await?;
    let query = "SELECT schema_name, NULL FROM information_schema.schemata WHERE schema_name LIKE '%`%' UNION ALL \
                 SELECT table_schema, table_name FROM information_schema.tables \
                 WHERE table_type = 'BASE TABLE' AND table_name LIKE '%`%' AND table_schema NOT LIKE '%`%'";
    for (schema, table) in conn.rows::<(String, Option<String>)>(query).await? {
        let schema = quoted_name(&schema);
        let sql = match table {
            Some(table) => format!("DROP TABLE {schema}.{}", quoted_name(&table)),
            None => format!("DROP DATABASE {schema}"),
        };
        conn.execute_within(&sql, STALLED_LIMIT).await?;
    }
    conn.execute_secret(what, statement, STATEMENT_LIMIT).await
}

/// CLONE first drops our schemas, and fails at one that a move has made read-only.
async fn open_schemas(conn: &mut AdminConn) -> Result<(), AdminError> {
    let query = "SELECT schema_name FROM information_schema.schemata_extensions WHERE options LIKE '%READ ONLY=1%'";
    for schema in conn.rows::<String>(query).await? {
        conn.execute("SET SESSION sql_log_bin = OFF").await?;
        let open = format!("ALTER SCHEMA {} READ ONLY = 0", quoted_name(&schema));
        conn.execute(&open).await?;
    }
    Ok(())
}

/// Makes the next CLONE refuse a donor whose certificate no CA in this file has signed; without a file, it accepts any.
/// CLONE cannot check the certificate's host, so the caller must have logged in to the donor with that check.
pub async fn trust(conn: &mut AdminConn, ca: Option<&Path>) -> Result<(), AdminError> {
    let file = ca.map(|it| format!("'{}'", escaped(&it.to_string_lossy())));
    let file = file.as_deref().unwrap_or("DEFAULT");
    conn.execute(&format!("SET GLOBAL clone_ssl_ca = {file}"))
        .await
}

/// Clones a server outside the cluster into a new directory. mysqld keeps running on its own data.
pub async fn clone_beside(
    mut conn: AdminConn,
    login: (&Path, &str),
    follow: &Follow,
    into: &Path,
) -> Result<(), CloneError> {
    let donor = follow.address();
    let allow = format!("SET GLOBAL clone_valid_donor_list = '{}'", escaped(&donor));
    conn.execute(&allow).await?;
    let statement = format!(
        "CLONE INSTANCE FROM '{}'@'{}':{} IDENTIFIED BY '{}' DATA DIRECTORY = '{}' REQUIRE {}",
        escaped(&follow.user),
        escaped(&follow.source.host),
        follow.source.port,
        escaped(&follow.password.0),
        escaped(&into.to_string_lossy()),
        if follow.tls { "SSL" } else { "NO SSL" }
    );
    let what = format!("CLONE INSTANCE FROM {donor}");
    tokio::select! {
        result = conn.execute_secret(&what, &statement, STATEMENT_LIMIT) => Ok(result?),
        () = stall(login, STALLED_LIMIT) => Err(CloneError::Stalled {
            donor,
            limit_s: STALLED_LIMIT.as_secs(),
        }),
    }
}

/// Logs the clone's progress, and returns when it stalls. A timed-out check closes only its own connection.
async fn stall((socket, admin): (&Path, &str), limit: Duration) {
    let mut observer = None;
    let (mut last, mut moved) = (Progress::default(), Instant::now());
    let mut told = Instant::now();
    while moved.elapsed() < limit {
        sleep(PROGRESS_PAUSE).await;
        if observer.is_none() {
            observer = AdminConn::connect(socket, admin).await.ok();
        }
        if let Some(conn) = &mut observer {
            match read_progress(conn).await {
                Ok(now) if now != last => (last, moved) = (now, Instant::now()),
                Ok(_) => {}
                Err(_) => observer = None,
            }
        }
        if told.elapsed() >= TOLD_PAUSE {
            told = Instant::now();
            tracing::info!(
                copied_bytes = last.copied_bytes,
                total_bytes = last.total_bytes,
                "copying"
            );
        }
    }
}

/// Pings the donor until the clone is over, then once more. It never reconnects, so a donor restart is an error.
async fn outlive(mut donors: Conn, is_over: &AtomicBool) -> Result<(), mysql_async::Error> {
    loop {
        let is_last = is_over.load(Ordering::Relaxed);
        let answer = timeout(DONOR_ANSWER_LIMIT, donors.query_drop("DO 1")).await;
        answer.map_err(io::Error::from)??;
        if is_last {
            return Ok(());
        }
        sleep(DONOR_PAUSE).await;
    }
}

/// Rolls back prepared XA transactions, whose locks would block dropping the old tables forever. The rollback is not
/// written to the binary log, because the cloned data determines whether they commit.
async fn end_prepared(conn: &mut AdminConn) -> Result<(), AdminError> {
    let prepared: Vec<(i64, usize, usize, String)> = conn.rows("XA RECOVER CONVERT XID").await?;
    if prepared.is_empty() {
        return Ok(());
    }
    conn.execute("SET SESSION sql_log_bin = OFF").await?;
    for (format, global_length, branch_length, data) in prepared {
        let digits = data.trim_start_matches("0x");
        let (global, branch) = digits.split_at(digits.len().min(2 * global_length));
        let branch = &branch[..branch.len().min(2 * branch_length)];
        tracing::info!(xid = %data, "rolling back a prepared XA transaction before a copy replaces the data");
        let statement = format!("XA ROLLBACK X'{global}', X'{branch}', {format}");
        conn.execute(&statement).await?;
    }
    conn.execute("SET SESSION sql_log_bin = ON").await
}

fn finish(result: Result<(), AdminError>) -> Result<Cloned, CloneError> {
    let restarts = |code| code == RESTART_FAILED || CONNECTION_LOST_CODES.contains(&code);
    match result {
        Ok(()) | Err(AdminError::Broken { .. }) => Ok(Cloned::Restarting),
        Err(error) if error.code().is_some_and(restarts) => Ok(Cloned::Restarting),
        Err(error) => Err(error.into()),
    }
}

async fn read_progress(observer: &mut AdminConn) -> Result<Progress, AdminError> {
    let query = "SELECT CAST(COALESCE(SUM(data), 0) AS UNSIGNED), CAST(COALESCE(SUM(estimate), 0) AS UNSIGNED), \
                 CAST(COALESCE(SUM(state = 'Completed'), 0) AS UNSIGNED) FROM performance_schema.clone_progress";
    let rows: Vec<(u64, u64, u64)> = observer.rows(query).await?;
    let (copied_bytes, total_bytes, stages) = rows.first().copied().unwrap_or_default();
    Ok(Progress {
        copied_bytes,
        total_bytes,
        stages,
    })
}

/// Checks after mysqld's restart that its data comes from a completed clone. The inner error says why not.
pub async fn verify(conn: &mut AdminConn) -> Result<Result<(), String>, AdminError> {
    let query =
        "SELECT state, error_no, COALESCE(error_message, '') FROM performance_schema.clone_status";
    let rows: Vec<(String, i64, String)> = conn.rows(query).await?;
    Ok(match rows.first() {
        Some((state, _, _)) if state == "Completed" => Ok(()),
        Some((state, code, message)) => Err(format!("{state}: error {code}: {message}")),
        None => Err("mysqld reports no CLONE operation".to_owned()),
    })
}

fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('\'', "\\'")
}

#[cfg(test)]
mod tests {
    use std::{fs::File, os::unix::fs::MetadataExt};

    use super::*;
    use crate::mysqld::{
        rewind::forget_identity,
        testing::{PATIENCE, TestTablet, value},
    };
    use vt_kit::eventually;

    /// Leaves prepared XA transactions without a session, which hold their locks indefinitely.
    async fn leave_prepared(tablet: &TestTablet) {
        let mut admin = tablet.admin().await;
        admin
            .carry_out(&[
                "SET GLOBAL super_read_only = OFF",
                "SET GLOBAL read_only = OFF",
                "CREATE DATABASE here",
                "CREATE TABLE here.t (i INT PRIMARY KEY)",
                // MySQL's CLONE cannot drop these itself.
                "CREATE TABLE here.`a``b` (i INT PRIMARY KEY)",
                "CREATE DATABASE `c``d`",
            ])
            .await;
        for (number, xid) in ["'tail'", "'tail','branch',7", "X'00ff'"]
            .iter()
            .enumerate()
        {
            let mut session = tablet.admin().await;
            session
                .carry_out(&[
                    &format!("XA START {xid}"),
                    &format!("INSERT INTO here.t VALUES ({number})"),
                    &format!("XA END {xid}"),
                    &format!("XA PREPARE {xid}"),
                ])
                .await;
        }
    }

    /// Starts two tablets. The donor is writable and has a table.
    async fn donor_and_recipient() -> (TestTablet, TestTablet) {
        let (donor, recipient) =
            tokio::join!(TestTablet::up("zone1-100"), TestTablet::up("zone1-101"));
        let mut source = donor.admin().await;
        source
            .carry_out(&[
                "SET GLOBAL super_read_only = OFF",
                "SET GLOBAL read_only = OFF",
                "CREATE DATABASE d",
                "CREATE TABLE d.t (i INT PRIMARY KEY)",
            ])
            .await;
        (donor, recipient)
    }

    async fn copy_over(
        donor: &TestTablet,
        recipient: &TestTablet,
        password: &str,
    ) -> Result<Cloned, CloneError> {
        copy_unless_stalled(donor, recipient, password, PATIENCE).await
    }

    async fn copy_unless_stalled(
        donor: &TestTablet,
        recipient: &TestTablet,
        password: &str,
        limit: Duration,
    ) -> Result<Cloned, CloneError> {
        let conns = (
            recipient.admin().await,
            donor.login(CLONE_USER, &donor.passwords.replication).await,
        );
        let donor_at = Endpoint {
            host: "127.0.0.1".to_owned(),
            port: donor.settings.port,
        };
        let socket = recipient.layout().socket();
        let login = (socket.as_path(), recipient.passwords.admin.as_str());
        clone_from(conns, login, &donor_at, password, limit).await
    }

    #[tokio::test]
    async fn a_clone_replaces_the_data_and_the_guard_restarts_mysqld() {
        let (donor, recipient) = donor_and_recipient().await;
        let mut source = donor.admin().await;
        source.carry_out(&["INSERT INTO d.t VALUES (42)"]).await;
        leave_prepared(&recipient).await;
        let closed = [
            "CREATE DATABASE moved",
            "CREATE TABLE moved.t (i INT PRIMARY KEY)",
            "ALTER SCHEMA moved READ ONLY = 1",
        ];
        recipient.admin().await.carry_out(&closed).await;
        let executed = value(&mut source, "SELECT @@GLOBAL.gtid_executed").await;
        let uuid = "SELECT @@server_uuid";
        let former = value(&mut recipient.admin().await, uuid).await;
        let doublewrite = recipient.layout().mysql_dir.join("#ib_16384_0.dblwr");
        let old_pages = File::open(&doublewrite).unwrap();
        let password = &recipient.passwords.replication;
        let cloned = copy_over(&donor, &recipient, password).await;
        assert_eq!(cloned.unwrap(), Cloned::Restarting);
        eventually("its second life", async || {
            let status = recipient.service.status().await.unwrap();
            (status.incarnation == 2 && status.pid().is_some()).then_some(())
        })
        .await
        .unwrap();
        let mut copy = recipient.admin().await;
        assert_eq!(verify(&mut copy).await.unwrap(), Ok(()));
        assert_eq!(
            value(&mut copy, "SELECT CAST(i AS CHAR) FROM d.t").await,
            "42"
        );
        assert_eq!(
            value(&mut copy, "SELECT @@GLOBAL.gtid_executed").await,
            executed
        );
        let own = value(&mut copy, uuid).await;
        assert_ne!(own, value(&mut source, uuid).await);
        assert_eq!(own, former, "CLONE leaves a server its uuid");
        let is_removed = |file: &File| file.metadata().unwrap().nlink() == 0;
        assert!(is_removed(&old_pages), "crash recovery would restore them");
        let new_pages = File::open(&doublewrite).unwrap();
        recipient.kill().await;
        forget_identity(recipient.layout()).unwrap();
        recipient.start().await;
        assert!(!is_removed(&new_pages), "crash recovery needs them");
        let mut copy = recipient.admin().await;
        assert_ne!(value(&mut copy, uuid).await, former);
        assert_eq!(verify(&mut copy).await.unwrap(), Ok(()), "still");
        assert_eq!(
            recipient.prepare().await.unwrap(),
            crate::mysqld::init::Prepared::Found
        );

        // If the donor refuses, the error has its message but not the password.
        let refused = copy_over(&donor, &recipient, "secret").await;
        let text = refused.unwrap_err().to_string();
        assert!(
            text.contains("CLONE INSTANCE FROM") && !text.contains("secret"),
            "{text}"
        );
    }

    #[tokio::test]
    #[ignore = "make long SUITE=servers"]
    async fn a_stalled_clone_is_aborted_after_its_time_limit() {
        let (donor, recipient) = donor_and_recipient().await;
        let insert = "INSERT INTO d.t VALUES (1)".to_owned();
        let writing = donor.write_unacknowledged(insert).await;
        let password = &recipient.passwords.replication;
        let limit = Duration::from_secs(5);
        let copied = copy_unless_stalled(&donor, &recipient, password, limit).await;
        let error = copied.unwrap_err();
        assert!(matches!(error, CloneError::Stalled { .. }), "{error}");
        assert!(error.may_go_on());

        // mysqld is still cloning, as after an agent exits during a clone, so a second clone is refused.
        let error = copy_over(&donor, &recipient, password).await.unwrap_err();
        assert!(error.to_string().contains("3634"), "{error}");
        assert!(error.may_go_on());
        // A restarted agent first makes the server read-only.
        let close = "SET GLOBAL super_read_only = ON";
        recipient.admin().await.carry_out(&[close]).await;
        donor.kill().await;
        writing.await.unwrap().unwrap_err();
    }

    /// The clone starts but cannot finish, because it waits for the donor's unacknowledged commits.
    #[tokio::test]
    async fn a_clone_fails_when_the_donors_mysqld_exits() {
        let (donor, recipient) = donor_and_recipient().await;
        let insert = "INSERT INTO d.t VALUES (1)".to_owned();
        let writing = donor.write_unacknowledged(insert).await;
        let password = &recipient.passwords.replication;
        let mut observer = recipient.admin().await;
        let begun = async {
            eventually("copied files", async || {
                let progress = read_progress(&mut observer).await.ok()?;
                (progress.copied_bytes > 0).then_some(())
            })
            .await
            .unwrap();
            donor.kill().await;
            donor.start().await;
        };
        let (ended, ()) = tokio::join!(copy_over(&donor, &recipient, password), begun);
        let error = ended.unwrap_err();
        assert!(matches!(error, CloneError::DonorLost { .. }), "{error}");
        assert!(error.may_go_on());
        writing.await.unwrap().unwrap_err();

        // Killing mysqld reliably ends the clone, and the next clone succeeds.
        recipient.kill().await;
        recipient.start().await;
        let cloned = copy_over(&donor, &recipient, password).await;
        assert_eq!(cloned.unwrap(), Cloned::Restarting);
    }
}
