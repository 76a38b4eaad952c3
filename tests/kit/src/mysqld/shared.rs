//! Passes a server on from one test to the next, because its start takes longer than most tests. Under nextest each test
//! is a process, so idle servers wait in the folder `VT_SHARED_SERVERS`. `tests/scripts/run-tests` ends them.

use std::{
    env,
    fs::{self, File},
    path::Path,
    sync::atomic::Ordering::Relaxed,
};

use anyhow::ensure;
use mysql_async::{Conn, Row, prelude::Queryable as _};

use super::Mysqld;
use crate::eventually;

/// Exists while a server is idle. Its lines are the pid, the port, and mysqld's options.
const IDLE: &str = "idle";
/// The settings of the new server.
const FRESH: &str = "fresh";

impl Mysqld {
    /// An empty server with these options, which an earlier test may have used. The test has it for itself, and may
    /// change or kill it.
    pub async fn shared(options: &[&str]) -> anyhow::Result<Self> {
        let Some(all) =
            env::var_os("VT_SHARED_SERVERS").filter(|_| env::var_os("NEXTEST").is_some())
        else {
            return Self::start(options).await;
        };
        for place in (0..).map(|it| Path::new(&all).join(it.to_string())) {
            fs::create_dir_all(&all)?;
            let lock = File::create(place.with_extension("lock"))?;
            if lock.try_lock().is_err() {
                continue;
            }
            // Until this process ends, because a router of this test may outlive the handle.
            std::mem::forget(lock);
            let server = match Self::idle_in(&place)? {
                Some(server) if server.empty(options).await.is_ok() => server,
                spoilt => {
                    drop(spoilt);
                    Self::start_shared(&place, options).await?
                }
            };
            server.is_shared.store(true, Relaxed);
            return Ok(server);
        }
        unreachable!("there is no last place")
    }

    async fn start_shared(place: &Path, options: &[&str]) -> anyhow::Result<Self> {
        // It holds the data of a server that was killed, if anything.
        let _ = fs::remove_dir_all(place);
        fs::create_dir(place)?;
        let server = Self::start_new(place.to_owned(), options).await?;
        let fresh = settings(&mut server.root().await?, options).await?;
        fs::write(place.join(FRESH), fresh)?;
        Ok(server)
    }

    fn idle_in(place: &Path) -> anyhow::Result<Option<Self>> {
        let Ok(text) = fs::read_to_string(place.join(IDLE)) else {
            return Ok(None);
        };
        fs::remove_file(place.join(IDLE))?;
        let lines = Vec::from_iter(text.lines());
        Ok(Some(Self {
            process: None,
            pid: lines[0].parse()?,
            port: lines[1].parse()?,
            options: lines[2..].iter().map(|it| (*it).to_owned()).collect(),
            data: place.join("data"),
            folder: place.to_owned(),
            temporary: None,
            is_shared: false.into(),
        }))
    }

    pub(super) fn pass_on(&self) -> std::io::Result<()> {
        let text = format!("{}\n{}\n{}", self.pid, self.port, self.options.join("\n"));
        fs::write(self.folder.join(IDLE), text)
    }

    /// Removes what the last test has left. Fails if that has changed more than connections, schemas and accounts.
    async fn empty(&self, options: &[&str]) -> anyhow::Result<()> {
        let mut root = self.root().await?;
        let others = "SELECT id FROM information_schema.processlist WHERE id <> CONNECTION_ID() AND user <> 'event_scheduler'";
        eventually("the last test's connections have ended", async || {
            let ids: Vec<u64> = root.query(others).await?;
            for id in &ids {
                // It may have ended by itself.
                let _ = root.query_drop(format!("KILL {id}")).await;
            }
            anyhow::Ok(ids.is_empty())
        })
        .await?;
        ensure!(root.query::<Row, _>("XA RECOVER").await?.is_empty());
        let drops = "SELECT CONCAT('DROP DATABASE ', sys.quote_identifier(schema_name)) FROM information_schema.schemata \
            WHERE schema_name NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema') \
            UNION ALL SELECT CONCAT('DROP USER ', QUOTE(user), '@', QUOTE(host)) FROM mysql.user WHERE user NOT REGEXP '^(root$|mysql[.])'";
        let drops: Vec<String> = root.query(drops).await?;
        let rest =
            "TRUNCATE mysql.general_log; TRUNCATE mysql.slow_log; FLUSH PRIVILEGES; FLUSH STATUS";
        root.query_drop(format!(
            "SET foreign_key_checks = 0; {}",
            [&drops[..], &[rest.to_owned()]].concat().join("; ")
        ))
        .await?;
        ensure!(
            settings(&mut root, options).await? == fs::read_to_string(self.folder.join(FRESH))?
        );
        Ok(root.disconnect().await?)
    }
}

async fn settings(root: &mut Conn, options: &[&str]) -> anyhow::Result<String> {
    let variables: Vec<(String, Option<String>)> = root.query("SHOW GLOBAL VARIABLES").await?;
    let zones: Option<u64> = root
        .query_first("SELECT COUNT(*) FROM mysql.time_zone")
        .await?;
    Ok(format!("{options:?} {variables:?} {zones:?}"))
}
