//! Takes over the purging of binary logs from mysqld while the replica set has an archive, so that no file expires
//! before it is archived.

use std::{path::PathBuf, time::Duration};

use anyhow::Context as _;
use mysql_async::Row;
use tokio::{sync::watch, task::spawn_blocking, time::sleep};
use vt_agent_core::tasks::{OldestLog, Purge, is_short_of_space, purge};
use vt_proto::gtid::GtidSet;

use crate::{
    config::Secret,
    mysqld::{Layout, admin_conn::AdminConn, my_cnf::binlog_expire_s, quoted},
};

const PERIOD: Duration = Duration::from_secs(10);
/// The timeout of a purge. Removing a 1 GiB file takes seconds on some file systems.
const PURGE_LIMIT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct Purger {
    pub layout: Layout,
    pub password: Secret,
    pub include: Option<PathBuf>,
    /// The GTIDs that are archived in the store, or `None` while there is no archive.
    pub archived: watch::Sender<Option<GtidSet>>,
}

impl Purger {
    /// Purges periodically, and reports through `says` whether the disk is short of space.
    pub(super) async fn run(self, says: watch::Sender<bool>) {
        loop {
            sleep(PERIOD).await;
            let archived = self.archived.borrow().clone();
            // A failed purge is just retried: mysqld may be down, or a clone may hold the backup lock.
            if let Err(error) = self.round(archived.as_ref(), &says).await {
                tracing::debug!(%error, "cannot purge binary logs now; will retry");
            }
        }
    }

    /// Purges once. Without an archive, it turns on mysqld's own expiry.
    async fn round(
        &self,
        archived: Option<&GtidSet>,
        says: &watch::Sender<bool>,
    ) -> anyhow::Result<()> {
        let mut conn = AdminConn::connect(&self.layout.socket(), self.password.expose()).await?;
        let expire_s = binlog_expire_s(self.include.as_deref());
        let own_s = if archived.is_some() { 0 } else { expire_s };
        conn.execute(&format!("SET GLOBAL binlog_expire_logs_seconds = {own_s}"))
            .await?;
        let Some(archived) = archived else {
            says.send_replace(false);
            return Ok(());
        };
        let logs: Vec<Row> = conn.rows("SHOW BINARY LOGS").await?;
        let names: Vec<String> = logs.iter().filter_map(|row| row.get_opt(0)?.ok()).collect();
        for (number, name) in names.iter().enumerate() {
            let path = self.layout.mysql_dir.join(name);
            let look = move || {
                anyhow::Ok((
                    nix::sys::statvfs::statvfs(&path)?,
                    path.metadata()?.modified()?,
                ))
            };
            let (disk, written) = spawn_blocking(look).await??;
            let is_short = is_short_of_space(
                disk.blocks_available() * disk.fragment_size(),
                disk.blocks() * disk.fragment_size(),
            );
            says.send_replace(is_short);
            // Keep the two newest files, which may contain unacknowledged transactions that have to be truncated.
            let [_, next, _, ..] = &names[number..] else {
                break;
            };
            let oldest = OldestLog {
                age_s: written.elapsed().unwrap_or_default().as_secs(),
                through: previous_gtids(&mut conn, next).await?,
            };
            let Some(why) = purge(&oldest, archived, expire_s, is_short) else {
                break;
            };
            conn.execute_within(
                &format!("PURGE BINARY LOGS TO '{}'", quoted(next)),
                PURGE_LIMIT,
            )
            .await?;
            match why {
                Purge::Expired => tracing::info!(file = name, "purging an archived binary log"),
                _ => tracing::warn!(
                    file = name,
                    ?why,
                    "purging a binary log because the disk is almost full"
                ),
            }
        }
        Ok(())
    }
}

/// Returns the GTIDs of all transactions before a binary log file, from its Previous_gtids event.
async fn previous_gtids(conn: &mut AdminConn, file: &str) -> anyhow::Result<GtidSet> {
    let event = conn
        .row(&format!(
            "SHOW BINLOG EVENTS IN '{}' LIMIT 1, 1",
            quoted(file)
        ))
        .await?;
    let text = |column: &str| event.as_ref()?.get_opt::<String, _>(column)?.ok();
    let gtids = text("Info").filter(|_| text("Event_type").as_deref() == Some("Previous_gtids"));
    Ok(gtids
        .with_context(|| format!("{file} has no Previous_gtids event"))?
        .parse()?)
}
