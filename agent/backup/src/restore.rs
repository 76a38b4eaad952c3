//! Runs a restore plan: downloads the backup, starts a scratch server on it and rolls it forward. It never writes to a
//! folder that contains data.

use std::{
    fmt,
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use vt_client::{ConnectionError, QUERY_TIME_MAX};
use vt_proto::{
    atomic_commit::{DECISION_SECONDS_MAX, Xid},
    gtid::GtidSet,
};
use vt_store::{Moment, Plan, Progress, Store, blocking, gtid_text};

use crate::{
    error::{BackupError, Result, at},
    feeder::roll_forward,
    folder::{in_folder, tree},
    scratch::{DATA, Mysqld, Scratch},
    server::Queries as _,
    switches,
    tables::Table,
    unpack::{room_runs_out, unpack},
};

#[derive(Clone)]
pub struct Restore {
    pub plan: Plan,
    pub mysqld: Mysqld,
    /// Must be absent or empty. Work is done in `<data_dir>.restoring`, so a failure leaves `data_dir` untouched.
    pub data_dir: PathBuf,
    /// Statements to run at the end, with all privileges and without a GTID. They may contain passwords.
    pub statements: Vec<String>,
}

impl fmt::Debug for Restore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Restore({} into {})",
            self.plan.base.id,
            self.data_dir.display()
        )
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The executed GTID set that the restored server reported.
    #[serde(with = "gtid_text")]
    pub gtid: GtidSet,
    pub tables: u64,
    /// The number of rows that were checked or copied. [`restore`] does not count rows.
    pub rows: u64,
    pub fetch_ms: u64,
    pub start_ms: u64,
    pub roll_ms: u64,
    pub check_ms: u64,
    /// Whether the restored rows were compared with those of a live server.
    pub compared: bool,
}

/// Milliseconds since `clock`, which is then set to now.
pub(crate) fn lap(clock: &mut Instant) -> u64 {
    std::mem::replace(clock, Instant::now())
        .elapsed()
        .as_millis() as u64
}

/// Restores the backup into `folder`, starts a scratch server on it, and rolls it forward to the plan's target.
pub(crate) async fn revive(
    store: &Store,
    plan: &Plan,
    mysqld: &Mysqld,
    folder: &Path,
    progress: &Progress,
) -> Result<(Scratch, Restored)> {
    let (base, mut restored, mut clock) = (&plan.base, Restored::default(), Instant::now());
    mysqld.require_fit(base).await?;
    Box::pin(unpack(store, base, &folder.join(DATA), progress)).await?;
    restored.fetch_ms = lap(&mut clock);
    progress.begin("starting mysqld", 0);
    let mut scratch = Scratch::start(mysqld, folder, base).await?;
    let found = scratch.connection.executed().await?;
    if !found.contains(&base.gtid_low) || !base.gtid_high.contains(&found) {
        return Err(BackupError::Position {
            found,
            expected: format!("at least {} and at most {}", base.gtid_low, base.gtid_high),
        });
    }
    restored.start_ms = lap(&mut clock);
    let rolled = tokio::select! {
        rolled = roll_forward(store, plan, &mut scratch.connection, progress) => rolled,
        error = room_runs_out(folder) => Err(error),
    };
    scratch.explain(rolled).await?;
    restored.gtid = scratch.connection.executed().await?;
    if plan.exact && restored.gtid != plan.target {
        return Err(BackupError::Position {
            found: restored.gtid,
            expected: plan.target.to_string(),
        });
    }
    restored.roll_ms = lap(&mut clock);
    Ok((scratch, restored))
}

/// Fails if a branch of an atomic commit has been prepared for so long that the coordinator, which reads the archives only
/// around the restore's end, may have missed it.
pub(crate) async fn require_whole_commits(scratch: &mut Scratch, plan: &Plan) -> Result<()> {
    let rows = scratch
        .connection
        .query("XA RECOVER", QUERY_TIME_MAX)
        .await?;
    let branches = rows.iter().filter_map(|it| Xid::of_row(it));
    match branches.map(|it| it.id.unix_ms()).min() {
        Some(ms) if ms + DECISION_SECONDS_MAX * 1000 < plan.end_us() / 1000 => {
            Err(BackupError::PartialCommit(vt_store::time(ms)))
        }
        _ => Ok(()),
    }
}

async fn ends_with_archive(store: &Store, plan: &Plan) -> Result<bool> {
    let latest = store.plan(&plan.prefix, &Moment::Latest, Some(&plan.base.id));
    Ok(Box::pin(latest).await?.end_us() <= plan.end_us())
}

/// Restores a data directory: cleanly shut down, without a server uuid, replication channel or binary log.
pub async fn restore(store: &Store, order: &Restore, progress: &Progress) -> Result<Restored> {
    let wanted = order.data_dir.clone();
    let data_dir = blocking(move || vacant(&wanted)).await?;
    in_folder(
        &data_dir.with_added_extension("restoring"),
        |folder| async move {
            let (mut scratch, mut restored) =
                revive(store, &order.plan, &order.mysqld, &folder, progress).await?;
            let (mut clock, plan) = (Instant::now(), &order.plan);
            // At the end of the archive, the other replica sets still have the decisions, and the agent asks them.
            if let Err(error) = require_whole_commits(&mut scratch, plan).await
                && !ends_with_archive(store, plan).await?
            {
                return Err(error);
            }
            switches::repair_all(&mut scratch.connection).await?;
            let tables = Table::all(&mut scratch.connection).await?;
            restored.tables = tables.len() as u64;
            progress.begin("opening tables", restored.tables);
            for table in tables {
                table.require_readable(&mut scratch.connection).await?;
                progress.advance(1);
            }
            for (number, statement) in (1..).zip(&order.statements) {
                scratch
                    .connection
                    .run(statement)
                    .await
                    .map_err(|error| match error {
                        // Omit MySQL's error message, which may quote a password.
                        BackupError::Server(ConnectionError::Refused { code, .. }) => {
                            BackupError::Start(format!(
                                "statement {number} of the restore's final setup failed with error {code}"
                            ))
                        }
                        other => other,
                    })?;
            }
            progress.begin("stopping mysqld", 0);
            scratch.stop().await?;
            let data = folder.join(DATA);
            let data = blocking(move || settle(&data).map(|()| data))
                .await
                .map_err(at(&folder))?;
            // The rename fails if files have been put into `data_dir` in the meantime.
            blocking(move || {
                fs::rename(data, &data_dir)
                    .and_then(|()| File::open(data_dir.join(".."))?.sync_all())
            })
            .await
            .map_err(at(&order.data_dir))?;
            restored.check_ms = lap(&mut clock);
            Ok(restored)
        },
    )
    .await
}

/// Resolves `path`, and checks that a rename can put the restored data directory there.
fn vacant(path: &Path) -> Result<PathBuf> {
    let real = match path.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(path.to_owned()),
        other => other.map_err(at(path))?,
    };
    let device = |path: &Path| path.metadata().map(|found| found.dev()).map_err(at(path));
    if device(&real)? != device(&real.join(".."))? {
        return Err(at(path)(io::Error::other(
            "a restore cannot replace a mount point: use a folder below it as the data directory",
        )));
    }
    match fs::read_dir(&real).map_err(at(path))?.next() {
        Some(_) => Err(BackupError::NotEmpty(path.to_owned())),
        None => Ok(real),
    }
}

/// Removes the scratch server's `auto.cnf` and fsyncs all files: mysqld has synced only those that it changed.
fn settle(data: &Path) -> io::Result<()> {
    fs::remove_file(data.join("auto.cnf"))?;
    tree(data)?
        .iter()
        .try_for_each(|path| File::open(path)?.sync_all())
}
