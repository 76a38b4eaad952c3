//! A standalone MySQL server, such as users have before they migrate. It listens on loopback, and stops when its handle
//! is dropped.

use std::{
    env, fs,
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Child, Command},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use mysql_async::{Conn, OptsBuilder};
use tempfile::TempDir;

use super::local::PATIENCE;

pub struct PlainServer {
    process: Child,
    directory: TempDir,
    pub port: u16,
}

fn program(name: &str) -> anyhow::Result<Command> {
    let prefix = env::var_os("VT_MYSQL_PREFIX").context("VT_MYSQL_PREFIX is not set")?;
    let mut command = Command::new(Path::new(&prefix).join("bin").join(name));
    command.arg("--no-defaults");
    Ok(command)
}

impl PlainServer {
    /// An empty one, with these options.
    pub async fn start(options: &[&str]) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("vt-plain-")
            .tempdir_in("/tmp")?;
        let mysqld = || {
            let mut command = program("mysqld")?;
            for name in ["datadir", "socket", "log-error"] {
                command.arg(format!(
                    "--{name}={}",
                    directory.path().join(name).display()
                ));
            }
            command.args(nix::unistd::geteuid().is_root().then_some("--user=root"));
            command.arg("--secure-file-priv=NULL");
            anyhow::Ok(command)
        };
        let log = || fs::read_to_string(directory.path().join("log-error.err")).unwrap_or_default();
        ensure!(
            mysqld()?.arg("--initialize-insecure").status()?.success(),
            "{}",
            log()
        );
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let process = mysqld()?
            .args([
                "--bind-address=127.0.0.1",
                "--mysqlx=OFF",
                &format!("--port={port}"),
            ])
            .args(options)
            .spawn()?;
        let (server, deadline) = (
            Self {
                process,
                directory,
                port,
            },
            Instant::now() + PATIENCE,
        );
        while let Err(error) = server.root().await {
            ensure!(
                Instant::now() < deadline,
                "the plain server does not answer: {error}"
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        Ok(server)
    }

    fn socket(&self) -> PathBuf {
        self.directory.path().join("socket")
    }

    /// A session with all rights.
    pub async fn root(&self) -> anyhow::Result<Conn> {
        let options = OptsBuilder::default()
            .socket(self.socket().to_str())
            .user(Some("root"));
        Ok(Conn::new(options).await?)
    }

    /// A client program of MySQL that logs in there with all rights.
    pub fn client(&self, name: &str) -> anyhow::Result<Command> {
        let mut command = program(name)?;
        command
            .arg("--user=root")
            .arg("--socket")
            .arg(self.socket());
        Ok(command)
    }
}

impl Drop for PlainServer {
    fn drop(&mut self) {
        // Nothing of it is needed any more.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
