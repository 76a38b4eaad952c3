//! Takes a backup of a running server. It receives, packs and uploads pages concurrently, and writes the manifest last.
//! It changes nothing on the server.

mod assembly;
mod donor;
mod local;
mod page;

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use vt_client::{Connection, ConnectionError};
use vt_store::{Manifest, Object, Progress, Store, StoreError, StorePrefix, blocking, now_ms};

use self::assembly::{Assembly, Piece};
use crate::{
    error::{BackupError, Result},
    folder::in_folder,
    retries::patiently,
    scratch::INHERITED_SETTINGS,
    server::{Queries as _, SYSTEM_SCHEMAS, Server, release},
};

/// How many received pieces may queue for packing. A piece is at most 4 MiB, and a pack in the store 16 MiB.
const PIECES_WAITING_MAX: usize = 4;
const UPLOADS_AT_ONCE: usize = 4;
/// The newest MySQL series whose CLONE protocol was tested. Later ones are backed up with `CLONE LOCAL`.
const NEWEST_KNOWN_SERIES: [u32; 2] = [9, 7];
const ER_TOO_MANY_CONCURRENT_CLONES: u16 = 3634;

#[derive(Clone, Debug)]
pub struct Take {
    pub prefix: StorePrefix,
    pub id: String,
    pub tablet: String,
    pub epoch: u64,
    /// The server to back up, on this host. The account needs `BACKUP_ADMIN` and `PROCESS`, and must see all tables.
    pub server: Server,
    /// A temporary folder, which is created and later removed with its contents.
    pub work_dir: PathBuf,
    pub pace: Pace,
    /// Use `CLONE LOCAL` even if the server's CLONE protocol is known. This needs free disk space for all the data.
    pub local: bool,
}

/// A backup's read rate limit, in bytes per second. It may be changed while the backup runs.
#[derive(Clone, Debug, Default)]
pub struct Pace(Arc<AtomicU64>);

impl Pace {
    /// Sets the rate limit. 0 means no limit.
    pub fn set(&self, bytes_per_second: u64) {
        self.0.store(bytes_per_second, Ordering::Relaxed);
    }
}

/// Passes the data read from the server to the packer, within the rate limit.
struct Outlet {
    pieces: mpsc::Sender<Piece>,
    pace: Pace,
    progress: Progress,
    /// Bytes read in excess of the rate limit, as of `since`.
    ahead: f64,
    since: Instant,
}

impl Outlet {
    async fn send(&mut self, piece: Piece) {
        if let Piece::Data(_, bytes) = &piece {
            self.progress.advance(bytes.len() as u64);
            self.ahead += bytes.len() as f64;
        }
        if self.pieces.send(piece).await.is_err() {
            // The packing thread has failed. Wait here until its error cancels the backup.
            std::future::pending::<()>().await;
        }
        loop {
            let rate = self.pace.0.load(Ordering::Relaxed) as f64;
            let passed = std::mem::replace(&mut self.since, Instant::now()).elapsed();
            self.ahead = if rate > 0.0 {
                (self.ahead - rate * passed.as_secs_f64()).max(0.0)
            } else {
                0.0
            };
            if self.ahead <= rate / 10.0 {
                return;
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Kills the clone on the server if dropped early. Otherwise the donor would wait five minutes for a reconnect.
struct Abort(Option<(Server, u32)>);

impl Abort {
    fn of(server: &Server, connection: &Connection) -> Self {
        Self(Some((server.clone(), connection.number)))
    }

    fn dismiss(mut self) {
        self.0 = None;
    }
}

impl Drop for Abort {
    fn drop(&mut self) {
        if let (Some((server, number)), Ok(runtime)) =
            (self.0.take(), tokio::runtime::Handle::try_current())
        {
            runtime.spawn(async move {
                let mut connection = server.connect().await?;
                // After a server restart, the connection id may belong to another session.
                let sql = format!("SELECT id FROM information_schema.processlist WHERE id = {number} AND (command = 'clone' OR info LIKE 'CLONE LOCAL%')");
                if connection.column(&sql).await?.is_empty() { Ok(()) } else { connection.run(&format!("KILL {number}")).await }
            });
        }
    }
}

/// Takes a backup. If the store already has one with this id, returns that one instead.
pub async fn take(store: &Store, order: &Take, progress: &Progress) -> Result<Manifest> {
    progress.begin("preparing", 0);
    match store.manifest(&order.prefix, &order.id).await {
        Err(StoreError::Missing(_)) => {}
        found => return Ok(found?),
    }
    let manifest = &describe(order).await?;
    let attempt = |local| {
        in_folder(&order.work_dir, move |folder| async move {
            copy(store, order, manifest.clone(), &folder, local, progress).await
        })
    };
    let local = order.local || release(&manifest.server_version)[..2] > NEWEST_KNOWN_SERIES[..];
    let outcome = match attempt(local).await {
        Err(BackupError::Server(ConnectionError::Protocol(what))) if !local => {
            tracing::warn!(
                what,
                "unexpected CLONE protocol from the server; using CLONE LOCAL into a folder instead"
            );
            attempt(true).await
        }
        outcome => outcome,
    };
    outcome.map_err(|error| match error {
        BackupError::Server(ConnectionError::Refused {
            code: ER_TOO_MANY_CONCURRENT_CLONES,
            ..
        }) => BackupError::Busy,
        other => other,
    })
}

async fn describe(order: &Take) -> Result<Manifest> {
    let mut connection = order.server.connect().await?;
    refuse_what_is_not_copied(&mut connection).await?;
    let mut manifest = Manifest {
        id: order.id.clone(),
        prefix: order.prefix.clone(),
        tablet: order.tablet.clone(),
        epoch: order.epoch,
        server_version: connection.version.clone(),
        begin_ms: now_ms(),
        ..Manifest::default()
    };
    for name in INHERITED_SETTINGS {
        manifest
            .settings
            .insert(name.to_owned(), connection.global(name).await?);
    }
    let schemas = format!(
        "SELECT schema_name FROM information_schema.schemata WHERE schema_name NOT IN {SYSTEM_SCHEMAS} ORDER BY 1"
    );
    manifest.schemas = connection.column(&schemas).await?;
    Ok(manifest)
}

async fn refuse_what_is_not_copied(connection: &mut Connection) -> Result<()> {
    let others = connection.column(&format!(
        "SELECT CONCAT(table_schema, '.', table_name, ' (', engine, ')') FROM information_schema.tables \
         WHERE engine <> 'InnoDB' AND table_schema NOT IN {SYSTEM_SCHEMAS} ORDER BY 1 LIMIT 10")).await?;
    if !others.is_empty() {
        return Err(BackupError::Engine(others.join(", ")));
    }
    for name in ["innodb_redo_log_encrypt", "innodb_undo_log_encrypt"] {
        if connection.global(name).await? != "0" {
            return Err(BackupError::Encrypted(name.into()));
        }
    }
    let encrypted = format!(
        "SELECT name FROM information_schema.innodb_tablespaces_brief WHERE flag & {} LIMIT 10",
        page::SPACE_ENCRYPTED
    );
    let encrypted = connection.column(&encrypted).await?;
    if encrypted.is_empty() {
        Ok(())
    } else {
        Err(BackupError::Encrypted(encrypted.join(", ")))
    }
}

async fn copy(
    store: &Store,
    order: &Take,
    mut manifest: Manifest,
    folder: &Path,
    local: bool,
    progress: &Progress,
) -> Result<Manifest> {
    let (pieces, received) = mpsc::channel(PIECES_WAITING_MAX);
    let (packs, mut full) = mpsc::channel(1);
    let assembly = Assembly::new(
        store.packer(&order.prefix, &order.tablet).await?,
        &manifest,
        folder,
    );
    let mut outlet = Outlet {
        pieces,
        pace: order.pace.clone(),
        progress: progress.clone(),
        ahead: 0.0,
        since: Instant::now(),
    };
    let receiving = async {
        let bounds = if local {
            local::copy(&order.server, folder, &mut outlet).await?
        } else {
            donor::receive(&order.server, &mut outlet).await?
        };
        progress.begin("storing", 0);
        outlet.send(Piece::End).await;
        Ok(bounds)
    };
    let packing = blocking(move || assembly.run(received, &packs));
    let uploads =
        stream::poll_fn(|context| full.poll_recv(context)).map(|pack| upload(store, pack));
    let uploading = uploads
        .buffer_unordered(UPLOADS_AT_ONCE)
        .try_collect::<()>();
    let (bounds, (map, packer), ()) = tokio::try_join!(receiving, packing, uploading)?;
    // Check again: an unsupported table may have been created during the backup.
    refuse_what_is_not_copied(&mut order.server.connect().await?).await?;
    (manifest.gtid_low, manifest.gtid_high) = bounds;
    (manifest.bytes_new, manifest.bytes_stored) = (packer.bytes_new, packer.bytes_stored);
    manifest.bytes_data = map.files.iter().map(|file| file.size).sum();
    manifest.method = if local { "clone-local" } else { "clone" }.into();
    manifest.end_ms = now_ms();
    store.finish_backup(&manifest, map).await?;
    Ok(manifest)
}

async fn upload(store: &Store, pack: Object) -> Result<()> {
    Ok(patiently(|| store.put(&pack)).await?)
}
