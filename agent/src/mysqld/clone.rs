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

use super::{
    CLONE_USER,
    admin_conn::{AdminConn, AdminError},
};

/// Between two looks at the progress.
const PROGRESS_PAUSE: Duration = Duration::from_millis(500);
/// Between two words in the log about it.
const TOLD_PAUSE: Duration = Duration::from_secs(10);
/// A copy of which nothing is seen to go on for so long is broken off. Dropping what was there and syncing what came show no bytes.
pub const STALLED_LIMIT: Duration = Duration::from_secs(3_600);
/// Above what any copy takes that goes on.
const STATEMENT_LIMIT: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Between two questions whether the donor is the same: CLONE waits for 5 s before it connects again.
const DONOR_PAUSE: Duration = Duration::from_millis(200);
/// How long a donor may be silent: a copy of terabytes is not to end for less.
const DONOR_ANSWER_LIMIT: Duration = Duration::from_secs(60);
/// mysqld's errors at the end of a clone that went well: it cannot restart by itself, or broke the connection for it.
const RESTART_FAILED: u16 = 3707;
/// It is still at another copy: one whose agent has ended.
const COPY_UNDER_WAY: u16 = 3634;
const CONNECTION_LOST_CODES: [u16; 2] = [2006, 2013];

/// How a clone ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cloned {
    /// The data is there and mysqld ends, to be started again by its guard; where the guard had adopted it, by the agent.
    Restarting,
}

/// Why there is no copy. The data that was there before may be gone.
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
    /// Whether mysqld may still be at it: then nothing but its own end is sure to end the copy.
    pub fn may_go_on(&self) -> bool {
        match self {
            Self::Stalled { .. } | Self::DonorLost { .. } => true,
            Self::Admin(error) => {
                matches!(error, AdminError::Late { .. }) || error.code() == Some(COPY_UNDER_WAY)
            }
        }
    }
}

/// Bytes copied so far and in all, as mysqld estimates, and how many of its stages are over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Progress {
    copied_bytes: u64,
    total_bytes: u64,
    stages: u64,
}

/// Copies the donor's data over ours: with a connection that is used up, one to the donor, and the login of those that ask for the progress.
///
/// A copy does not outlive its donor's mysqld. CLONE would connect again, and where the next life of the donor is copied by another server at
/// that moment, it takes that copy for its own, whose number is the same, and waits without end (MySQL 9.7.4).
pub async fn clone_from(
    (mut conn, donors): (AdminConn, Conn),
    login: (&Path, &str),
    donor: &Endpoint,
    password: &str,
    stalled_limit: Duration,
) -> Result<Cloned, CloneError> {
    end_prepared(&mut conn).await?;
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
                result = conn.execute_secret(&what, &statement, STATEMENT_LIMIT) => Ok(result),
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

/// Makes the next CLONE refuse a donor whose certificate no CA in this file has signed; without a file, it accepts any.
/// CLONE cannot check the certificate's host, so the caller must have logged in to the donor with that check.
pub async fn trust(conn: &mut AdminConn, ca: Option<&Path>) -> Result<(), AdminError> {
    let file = ca.map(|it| format!("'{}'", escaped(&it.to_string_lossy())));
    let file = file.as_deref().unwrap_or("DEFAULT");
    conn.execute(&format!("SET GLOBAL clone_ssl_ca = {file}"))
        .await
}

/// Copies an old server into a new folder. mysqld goes on with its own data.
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

/// Tells how far the copy is, and returns when nothing of it is seen to go on. An answer that is late ends its connection, and no copy.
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

/// Asks the donor again and again over the same connection, which ends with its mysqld, and once more when the copy is over.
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

/// Rolls back what is prepared by XA: its locks would keep the old tables from being dropped, without end. Past the binary log:
/// the copy has its own answer to whether they commit.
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

/// Whether the data that mysqld runs on came whole from a clone, asked after its restart; the text says why not.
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
    use super::*;
    use crate::mysqld::{
        rewind::forget_identity,
        testing::{PATIENCE, TestTablet, value},
    };
    use vt_kit::eventually;

    /// Transactions that are prepared and whose session is gone: they hold their locks for ever.
    async fn leave_prepared(tablet: &TestTablet) {
        let mut admin = tablet.admin().await;
        admin
            .carry_out(&[
                "SET GLOBAL super_read_only = OFF",
                "SET GLOBAL read_only = OFF",
                "CREATE DATABASE here",
                "CREATE TABLE here.t (i INT PRIMARY KEY)",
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

    /// The donor is open and has a table.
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
    async fn a_clone_replaces_the_data_and_starts_again_by_the_guard() {
        let (donor, recipient) = donor_and_recipient().await;
        let mut source = donor.admin().await;
        source.carry_out(&["INSERT INTO d.t VALUES (42)"]).await;
        leave_prepared(&recipient).await;
        let executed = value(&mut source, "SELECT @@GLOBAL.gtid_executed").await;
        let uuid = "SELECT @@server_uuid";
        let former = value(&mut recipient.admin().await, uuid).await;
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
        recipient.kill().await;
        forget_identity(recipient.layout()).unwrap();
        recipient.start().await;
        let mut copy = recipient.admin().await;
        assert_ne!(value(&mut copy, uuid).await, former);
        assert_eq!(verify(&mut copy).await.unwrap(), Ok(()), "still");
        assert_eq!(
            recipient.prepare().await.unwrap(),
            crate::mysqld::init::Prepared::Found
        );

        // A donor that refuses is told in its own words, without the password.
        let refused = copy_over(&donor, &recipient, "secret").await;
        let text = refused.unwrap_err().to_string();
        assert!(
            text.contains("CLONE INSTANCE FROM") && !text.contains("secret"),
            "{text}"
        );
    }

    #[tokio::test]
    #[ignore = "make long SUITE=servers"]
    async fn a_copy_that_does_not_go_on_is_broken_off() {
        let (donor, recipient) = donor_and_recipient().await;
        let insert = "INSERT INTO d.t VALUES (1)".to_owned();
        let writing = donor.write_unacknowledged(insert).await;
        let password = &recipient.passwords.replication;
        let limit = Duration::from_secs(5);
        let copied = copy_unless_stalled(&donor, &recipient, password, limit).await;
        let error = copied.unwrap_err();
        assert!(matches!(error, CloneError::Stalled { .. }), "{error}");
        assert!(error.may_go_on());

        // mysqld is still at it, as it is where an agent has ended beside a copy: no other begins before its end.
        let error = copy_over(&donor, &recipient, password).await.unwrap_err();
        assert!(error.to_string().contains("3634"), "{error}");
        assert!(error.may_go_on());
        // An agent that comes back closes the server before all else.
        let close = "SET GLOBAL super_read_only = ON";
        recipient.admin().await.carry_out(&[close]).await;
        donor.kill().await;
        writing.await.unwrap().unwrap_err();
    }

    /// It begins, because commits of the donor wait, and the copy for them.
    #[tokio::test]
    async fn a_copy_ends_with_the_mysqld_of_its_donor() {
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

        // The end of mysqld ends it for certain, and the next copy is whole.
        recipient.kill().await;
        recipient.start().await;
        let cloned = copy_over(&donor, &recipient, password).await;
        assert_eq!(cloned.unwrap(), Cloned::Restarting);
    }
}
