//! Loads the foreign keys of a newly started mysqld, in the background because there may be thousands of tables.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use tokio::{
    sync::{Mutex, watch},
    time::sleep,
};
use tokio_util::task::AbortOnDropHandle;
use vt_backup::foreign_keys::{list_tables, open_table};
use vt_client::Connection;
use vt_proto::epoch::Incarnation;

use crate::{
    config::Config,
    mysqld::{Layout, own_server, table_caches},
};

const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long writes wait for the tables without foreign keys. The rest of them are opened beside the writes.
const OTHERS_WAIT_MAX: Duration = Duration::from_secs(10);
/// A table is left out after this many attempts in a row got no answer. Opening a damaged table can crash mysqld.
const ATTEMPTS_MAX: u32 = 2;

pub(super) struct ForeignKeys {
    loader: Arc<Loader>,
    run: Option<Run>,
}

/// The loading for one run of mysqld.
struct Run {
    incarnation: Incarnation,
    is_loaded: watch::Receiver<bool>,
    _task: Option<AbortOnDropHandle<()>>,
}

struct Loader {
    server: vt_backup::Server,
    socket: PathBuf,
    include: Option<PathBuf>,
    /// The number of unanswered attempts to open each table, over all runs of mysqld.
    unanswered: Mutex<BTreeMap<String, u32>>,
}

impl ForeignKeys {
    pub(super) fn new(config: &Config) -> Self {
        let loader = Arc::new(Loader {
            server: own_server(config),
            socket: Layout::new(&config.data_dir, None).socket(),
            include: config.tablet.as_ref().and_then(|it| it.1.include.clone()),
            unanswered: Mutex::default(),
        });
        Self { loader, run: None }
    }

    /// Whether this run of mysqld has loaded its foreign keys. Starts loading them at its first observation.
    pub(super) fn look(
        &mut self,
        incarnation: Incarnation,
        server: &vt_agent_core::Server,
    ) -> bool {
        self.run.take_if(|it| it.incarnation != incarnation);
        let run = self.run.get_or_insert_with(|| {
            // If rows change already, only the agent has restarted, and a failover should not have to wait.
            let (loaded, is_loaded) = watch::channel(server.changes_rows());
            let load = || tokio::spawn(self.loader.clone().load_until_done(loaded));
            Run {
                incarnation,
                is_loaded,
                _task: (!server.changes_rows())
                    .then(load)
                    .map(AbortOnDropHandle::new),
            }
        });
        *run.is_loaded.borrow()
    }

    /// Stops loading, because mysqld has exited.
    pub(super) fn forget(&mut self) {
        self.run = None;
    }
}

impl Loader {
    async fn load_until_done(self: Arc<Self>, loaded: watch::Sender<bool>) {
        while let Err(error) = self.load(&loaded).await {
            tracing::warn!(
                error = format!("{error:#}"),
                "cannot load mysqld's foreign keys"
            );
            sleep(RETRY_PAUSE).await;
        }
        loaded.send_replace(true);
    }

    async fn load(&self, loaded: &watch::Sender<bool>) -> anyhow::Result<()> {
        let (started, account) = (Instant::now(), &self.server.account);
        // With caches that are too small, InnoDB would close the tables without keys again.
        table_caches::enlarge(&self.socket, &account.password, self.include.as_deref()).await;
        let mut connection = Connection::open(&self.server.address, account).await?;
        let tables = list_tables(&mut connection).await?;
        for table in &tables.with_keys {
            self.open(&mut connection, table).await?;
        }
        let others_started = Instant::now();
        for table in &tables.others {
            if others_started.elapsed() > OTHERS_WAIT_MAX {
                loaded.send_replace(true);
            }
            self.open(&mut connection, table).await?;
        }
        tracing::info!(
            with_keys = tables.with_keys.len(),
            others = tables.others.len(),
            took_ms = started.elapsed().as_millis(),
            "opened mysqld's tables to load their foreign keys"
        );
        Ok(())
    }

    async fn open(&self, connection: &mut Connection, table: &str) -> anyhow::Result<()> {
        let mut unanswered = self.unanswered.lock().await;
        let attempts = unanswered.entry(table.to_owned()).or_default();
        if *attempts >= ATTEMPTS_MAX {
            tracing::error!(%table, "not opening a table at which mysqld has crashed or hung; if it is damaged, replace this tablet's data");
            return Ok(());
        }
        // Counted beforehand, because this task is dropped when mysqld exits.
        *attempts += 1;
        let opened = open_table(connection, table).await;
        opened.with_context(|| format!("opening {table}"))?;
        unanswered.remove(table);
        Ok(())
    }
}
