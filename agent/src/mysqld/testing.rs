//! Test fixture: a real mysqld under a real guard, in its own directory and on a free port, removed afterwards.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Child,
};

use mysql_async::{Conn, OptsBuilder};
use tempfile::TempDir;
use tokio::task::JoinHandle;
pub use vt_kit::PATIENCE;
use vt_kit::{eventually, ports};
use vt_proto::ids::TabletAlias;

use super::{
    Layout,
    admin_conn::{AdminConn, AdminError},
    binaries::Binaries,
    init::{Init, InitError, Passwords, Prepared},
    my_cnf::{Settings, default_user},
    service::Service,
};
use crate::guard::{process, protocol::Status, tests::start_guard_process};

/// Opens a new server for writes and makes a table.
pub const OPEN_WITH_TABLE: [&str; 4] = [
    "SET GLOBAL super_read_only = OFF",
    "SET GLOBAL read_only = OFF",
    "CREATE DATABASE d",
    "CREATE TABLE d.t (i INT PRIMARY KEY)",
];

pub struct TestTablet {
    directory: TempDir,
    guard: Option<Child>,
    pub alias: String,
    pub settings: Settings,
    pub binaries: Binaries,
    pub passwords: Passwords,
    /// Where the pre-initialised data directory is kept: next to the MySQL installation that the tests use.
    pub template: Option<PathBuf>,
    pub service: Service,
}

impl TestTablet {
    /// A tablet without data and without guard.
    pub async fn new(alias: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path(), None);
        let binaries = Binaries::find(None).await.unwrap();
        let settings = Settings {
            layout: layout.clone(),
            version: binaries.version,
            server_id: alias.parse::<TabletAlias>().unwrap().server_id(),
            host: "127.0.0.1".to_owned(),
            port: ports::address().port(),
            innodb_buffer_pool_size: Some("32M".to_owned()),
            tls: None,
            include: None,
            user: default_user(directory.path()),
        };
        Self {
            directory,
            guard: None,
            alias: alias.to_owned(),
            settings,
            binaries,
            passwords: Passwords {
                admin: "admin's password".to_owned(),
                replication: "replication's password".to_owned(),
                app: "app's password".to_owned(),
            },
            template: vt_kit::mysqld::template_dir(),
            service: Service::new(&layout),
        }
    }

    pub fn dir(&self) -> &Path {
        self.directory.path()
    }

    pub fn layout(&self) -> &Layout {
        &self.settings.layout
    }

    pub async fn prepare(&self) -> Result<Prepared, InitError> {
        let init = Init {
            settings: &self.settings,
            binaries: &self.binaries,
            passwords: &self.passwords,
            owner: &self.alias,
            template: self.template.as_deref(),
        };
        init.prepare().await
    }

    pub async fn start_guard(&mut self) {
        self.guard = Some(start_guard_process(self.dir()));
        eventually("a guard that answers", async || {
            self.service.status().await.ok()
        })
        .await
        .unwrap();
    }

    pub fn kill_guard(&mut self) {
        let mut guard = self.guard.take().unwrap();
        guard.kill().unwrap();
        guard.wait().unwrap();
    }

    /// Creates a tablet's data directory, and starts its guard and mysqld.
    pub async fn up(alias: &str) -> Self {
        let mut tablet = Self::new(alias).await;
        tablet.prepare().await.unwrap();
        tablet.start_guard().await;
        tablet.start().await;
        tablet
    }

    pub async fn start(&self) -> Status {
        self.service.start(&self.binaries).await.unwrap()
    }

    /// A credentials file with this tablet's passwords.
    pub fn password_file(&self) -> crate::config::PasswordFile {
        let one = |used: &String| crate::config::Password {
            used: used.clone(),
            second: None,
        };
        crate::config::PasswordFile {
            admin: one(&self.passwords.admin),
            replication: one(&self.passwords.replication),
            app: one(&self.passwords.app),
            has_surplus: false,
        }
    }

    pub async fn admin(&self) -> AdminConn {
        let (socket, password) = (self.layout().socket(), &self.passwords.admin);
        eventually("a login", async || {
            let connect = AdminConn::connect_within(&socket, password, PATIENCE);
            connect.await.ok()
        })
        .await
        .unwrap()
    }

    /// Logs in over TCP, as a remote client would.
    pub async fn login(&self, user: &str, password: &str) -> Conn {
        let options = OptsBuilder::default()
            .ip_or_hostname("127.0.0.1")
            .tcp_port(self.settings.port)
            .user(Some(user))
            .pass(Some(password))
            .prefer_socket(false);
        eventually("a login over TCP", async || {
            Conn::new(options.clone()).await.ok()
        })
        .await
        .unwrap()
    }

    /// Runs a statement in a new session, and returns once its commit waits for an acknowledgement that never comes.
    pub async fn write_unacknowledged(
        &self,
        statement: String,
    ) -> JoinHandle<Result<(), AdminError>> {
        let mut admin = self.admin().await;
        admin
            .carry_out(&[
                "SET GLOBAL super_read_only = OFF",
                "SET GLOBAL rpl_semi_sync_source_enabled = ON",
            ])
            .await;
        let mut writer = self.admin().await;
        let writing = tokio::spawn(async move { writer.execute(&statement).await });
        eventually("a transaction that waits", async || {
            let asked = "SELECT VARIABLE_VALUE FROM performance_schema.global_status \
                         WHERE VARIABLE_NAME = 'Rpl_semi_sync_source_wait_sessions'";
            (value(&mut admin, asked).await == "1").then_some(())
        })
        .await
        .unwrap();
        writing
    }

    /// Kills mysqld and waits until the guard has seen it.
    pub async fn kill(&self) {
        self.service.kill().await.unwrap();
        eventually("the exit", async || {
            let status = self.service.status().await.unwrap();
            status.pid().is_none().then_some(())
        })
        .await
        .unwrap();
    }
}

impl Drop for TestTablet {
    fn drop(&mut self) {
        if let Some(guard) = &mut self.guard {
            let _ = guard.kill();
            let _ = guard.wait();
        }
        while let Some(left) = process::find_in(&self.layout().mysql_dir) {
            process::kill(left).unwrap();
        }
        if std::thread::panicking() {
            let log = fs::read_to_string(self.layout().error_log()).unwrap_or_default();
            eprintln!("{log}");
        }
    }
}

impl AdminConn {
    /// Executes statements in order, with a long timeout because the test machine may be busy.
    pub async fn carry_out(&mut self, statements: &[&str]) {
        for statement in statements {
            let done = self.execute_within(statement, PATIENCE).await;
            done.unwrap_or_else(|error| panic!("{error}"));
        }
    }
}

/// Runs a query and returns the first column of its first row.
pub async fn value(conn: &mut AdminConn, query: &str) -> String {
    let row = conn.row_within(query, PATIENCE).await.unwrap();
    row.and_then(|row| row.get(0)).unwrap_or_default()
}
