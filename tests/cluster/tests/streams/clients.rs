//! Third-party binary log readers, run as processes that end with the test.

use std::{
    env,
    fs::{self, File},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context, ensure};
use mysql_async::{Conn, Row, prelude::Queryable};
use tokio::process::{Child, Command};
use vt_kit::{Mysqld, eventually};
use vt_proto::gtid::GtidSet;
use vt_tests::cluster::{local::LocalCluster, login::Login};

use super::KEYSPACE;

pub fn write_secret(path: &Path, text: &str) -> std::io::Result<()> {
    fs::write(path, text)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))
}

fn mysql_program(name: &str) -> anyhow::Result<Command> {
    let mut command = Command::new(vt_kit::mysqld::program(name)?);
    command
        .arg("--no-defaults")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    Ok(command)
}

/// A client that prints what it reads.
pub struct StreamClient {
    child: Child,
    output: PathBuf,
}

impl StreamClient {
    fn start(cluster: &LocalCluster, mut command: Command) -> anyhow::Result<Self> {
        let output = cluster
            .dir()
            .join(format!("reader-{}", rand::random::<u32>()));
        let errors = File::create(output.with_extension("errors"))?;
        let child = command
            .stdout(File::create(&output)?)
            .stderr(errors)
            .spawn()?;
        Ok(Self { child, output })
    }

    fn dump(login: &Login, have: &str, more: &str) -> anyhow::Result<Command> {
        let mut command = mysql_program("mysqlbinlog")?;
        command
            .args([
                "--read-from-remote-source=BINLOG-DUMP-GTIDS",
                "--verbose",
                "--base64-output=DECODE-ROWS",
                more,
            ])
            .args([
                "--host",
                &login.host,
                "--port",
                &login.port.to_string(),
                "--user",
                &login.user,
            ])
            .args((!have.is_empty()).then(|| format!("--exclude-gtids={have}")))
            .arg("any")
            .env("MYSQL_PWD", &login.password);
        Ok(command)
    }

    pub fn mysqlbinlog(
        cluster: &LocalCluster,
        login: &Login,
        have: &str,
        more: &str,
    ) -> anyhow::Result<Self> {
        Self::start(cluster, Self::dump(login, have, more)?)
    }

    /// Starts a client whose output goes to a pipe that is never read, so that it stops reading the stream.
    pub fn stuck(login: &Login, have: &str) -> anyhow::Result<Child> {
        let mut command = Self::dump(login, have, "--stop-never")?;
        Ok(command
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?)
    }

    pub fn debezium(cluster: &LocalCluster, login: &Login, database: &str) -> anyhow::Result<Self> {
        let jars = env::var("VT_DEBEZIUM_JARS").context("run tests/scripts/streams-test")?;
        let mut command = Command::new("java");
        command
            .args(["-XX:TieredStopAtLevel=1", "-cp", &format!("{jars}/*")])
            .arg(vt_kit::root().join("tests/clients/Debezium.java"))
            .args([login.port.to_string(), format!("{}|{database}", login.user)])
            .env("MYSQL_PWD", &login.password)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        Self::start(cluster, command)
    }

    /// The client's stderr, once it has exited.
    pub fn ended(&mut self) -> anyhow::Result<Option<String>> {
        let errors = self.output.with_extension("errors");
        Ok(self
            .child
            .try_wait()?
            .map(|_| fs::read_to_string(errors))
            .transpose()?)
    }

    /// The client's output so far, without an incomplete last line.
    pub fn text(&self) -> anyhow::Result<String> {
        let mut text = String::from_utf8_lossy(&fs::read(&self.output)?).into_owned();
        text.truncate(text.rfind('\n').unwrap_or(0));
        Ok(text)
    }

    /// The ids of the writers' rows, in the order in which they arrived.
    pub fn ids(&self) -> anyhow::Result<Vec<u64>> {
        let text = self.text()?;
        let of_mysqlbinlog = text
            .split("`acknowledged_write`\n### SET\n###   @1=")
            .skip(1);
        let of_debezium = text.lines().filter_map(|line| line.strip_prefix("row "));
        let ids = of_mysqlbinlog
            .chain(of_debezium)
            .filter_map(|it| it.lines().next());
        Ok(ids.map(str::parse).collect::<Result<_, _>>()?)
    }

    pub fn newest_gtid(&self) -> anyhow::Result<GtidSet> {
        let text = self.text()?;
        let mut gtids = text
            .rsplit("GTID_NEXT= '")
            .filter_map(|it| it.split_once('\'')?.0.parse().ok());
        gtids.next().context("no transaction has come")
    }
}

/// A plain mysqld outside Vitrail that replicates from a router.
pub struct Plain {
    _server: Mysqld,
    session: Conn,
}

impl Plain {
    pub async fn follow(login: &Login, have: &str) -> anyhow::Result<Self> {
        let options = [
            "--gtid-mode=ON",
            "--enforce-gtid-consistency=ON",
            "--replicate-ignore-db=vitrail",
            "--replicate-wild-ignore-table=vitrail.%",
        ];
        let server = Mysqld::start(&options).await?;
        let mut plain = Self {
            session: server.root().await?,
            _server: server,
        };
        let (port, user, password) = (login.port, &login.user, login.password.replace('\'', "''"));
        plain.run(&format!(
            "CREATE DATABASE {KEYSPACE}; SET GLOBAL gtid_purged = '+{have}'; CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', \
             SOURCE_PORT = {port}, SOURCE_USER = '{user}', SOURCE_PASSWORD = '{password}', SOURCE_AUTO_POSITION = 1, SOURCE_SSL = 1, \
             SOURCE_CONNECT_RETRY = 1; START REPLICA"
        )).await?;
        Ok(plain)
    }

    pub async fn run(&mut self, sql: &str) -> anyhow::Result<()> {
        Ok(self.session.query_drop(sql).await?)
    }

    /// Waits until this replica has the same rows as the router returns.
    pub async fn equals(&mut self, login: &Login) -> anyhow::Result<()> {
        let sums = "SELECT COUNT(*), BIT_XOR(CRC32(CONCAT(id, payload))), (SELECT BIT_XOR(CRC32(filler)) FROM commerce.large) \
            FROM commerce.acknowledged_write";
        let wanted: Option<(u64, u64, u64)> = login.connect(None).await?.query_first(sums).await?;
        eventually("the plain mysqld has every row", async || {
            let status: Option<Row> = self.session.query_first("SHOW REPLICA STATUS").await?;
            let status = status.context("a channel")?;
            let stopped = |thread: &str| status.get::<String, _>(thread).as_deref() == Some("No");
            ensure!(
                !stopped("Replica_IO_Running") && !stopped("Replica_SQL_Running"),
                "{status:?}"
            );
            Ok(self.session.query_first(sums).await? == wanted)
        })
        .await
    }
}
