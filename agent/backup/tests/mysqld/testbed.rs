//! Test fixture: a mysqld without a TCP port and a store, both in a temporary folder that is removed afterwards.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tempfile::TempDir;
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{sleep, timeout},
};
use vt_backup::{
    Archive, ArchiveStatus, BackupError, Mysqld, Pace, Restore, Restored, SPOOL_BYTES_MAX, Server,
    Take,
};
use vt_client::{Account, Address, Connection};
pub use vt_kit::PATIENCE;
use vt_proto::gtid::GtidSet;
use vt_store::{Key, Manifest, Moment, Progress, Store, StoreConfig, StorePrefix};

pub fn mysqld() -> Mysqld {
    let user = nix::unistd::Uid::effective()
        .is_root()
        .then(|| "root".into());
    Mysqld {
        program: vt_kit::mysqld::program("mysqld").unwrap(),
        user,
        options: Vec::new(),
    }
}

pub struct Session(pub Connection);

impl Session {
    pub async fn open(server: &Server) -> Self {
        Self(
            Connection::open(&server.address, &server.account)
                .await
                .unwrap(),
        )
    }

    /// Runs statements separated by `; `. Returns all result values, joined by spaces.
    pub async fn sql(&mut self, text: &str) -> String {
        let mut values = Vec::new();
        for sql in text.split("; ") {
            let rows = self
                .0
                .query(sql, PATIENCE)
                .await
                .unwrap_or_else(|error| panic!("{sql}: {error}"));
            values.extend(
                rows.concat()
                    .into_iter()
                    .map(|value| String::from_utf8_lossy(&value.unwrap_or_default()).into_owned()),
            );
        }
        values.join(" ")
    }
}

pub struct Running {
    _process: vt_kit::Mysqld,
    pub server: Server,
}

impl Running {
    pub async fn start(data: &Path) -> Self {
        let options = [
            "--gtid-mode=ON",
            "--enforce-gtid-consistency=ON",
            "--plugin-load-add=mysql_clone.so",
            "--innodb-buffer-pool-size=128M",
            "--loose-innodb-redo-log-capacity=32M",
        ];
        let process = vt_kit::Mysqld::start_on(data, &options).await.unwrap();
        let server = Server {
            address: Address::Socket(process.socket()),
            account: Account {
                user: "root".into(),
                password: "".into(),
            },
        };
        Self {
            _process: process,
            server,
        }
    }

    pub async fn sql(&self, text: &str) -> String {
        Session::open(&self.server).await.sql(text).await
    }

    pub async fn executed(&self) -> GtidSet {
        self.sql("SELECT @@gtid_executed").await.parse().unwrap()
    }

    /// Runs the statements of round 0, 1 and so on, with a pause after each, until it is stopped.
    pub fn repeat(&self, pause_ms: u64, round: fn(u64) -> String) -> Writer {
        let (server, stop) = (self.server.clone(), Arc::new(AtomicBool::new(false)));
        Writer(
            Arc::clone(&stop),
            tokio::spawn(async move {
                let mut session = Session::open(&server).await;
                for number in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                    session.sql(&round(number)).await;
                    sleep(Duration::from_millis(pause_ms)).await;
                }
            }),
        )
    }
}

pub struct Writer(Arc<AtomicBool>, JoinHandle<()>);

impl Writer {
    pub async fn stop(self) {
        self.0.store(true, Ordering::Relaxed);
        self.1.await.unwrap();
    }
}

pub struct Archiver {
    pub task: JoinHandle<BackupError>,
    pub status: watch::Receiver<ArchiveStatus>,
}

impl Archiver {
    pub async fn until(&mut self, reached: impl FnMut(&ArchiveStatus) -> bool) {
        let reached = matches!(
            timeout(PATIENCE, self.status.wait_for(reached)).await,
            Ok(Ok(_))
        );
        assert!(reached, "{:?}", *self.status.borrow());
    }

    pub async fn catch_up(&mut self, source: &Running) -> GtidSet {
        let executed = source.executed().await;
        self.until(|status| status.archived.contains(&executed))
            .await;
        executed
    }

    pub async fn stop(self) {
        self.task.abort();
        assert!(self.task.await.unwrap_err().is_cancelled());
    }
}

pub struct Testbed {
    pub live: Running,
    pub store: Store,
    pub prefix: StorePrefix,
    config: StoreConfig,
    folder: TempDir,
}

impl Testbed {
    pub async fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let [data, key, store] = ["live", "key", "store"].map(|name| folder.path().join(name));
        vt_kit::mysqld::create_data(&data).unwrap();
        Key::create(&key).unwrap();
        let config = StoreConfig {
            url: store.display().to_string(),
            credentials_file: None,
            key_file: Some(key),
        };
        let store = Store::create(&config, "test-1").await.unwrap();
        Self {
            live: Running::start(&data).await,
            store,
            prefix: StorePrefix {
                set: "main".into(),
                lineage: 0,
            },
            config,
            folder,
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn order(&self, id: &str) -> Take {
        Take {
            prefix: self.prefix.clone(),
            id: id.into(),
            tablet: "zone1-100".into(),
            epoch: 1,
            server: self.live.server.clone(),
            work_dir: self.path("work"),
            pace: Pace::default(),
            local: false,
        }
    }

    pub async fn take(&self, order: Take) -> Result<Manifest, BackupError> {
        let store = self.store.clone();
        tokio::spawn(async move { vt_backup::take(&store, &order, &Progress::default()).await })
            .await
            .unwrap()
    }

    pub fn following(&self, source: &Running) -> Archive {
        Archive {
            cluster_id: "test-1".into(),
            prefix: self.prefix.clone(),
            epoch: 1,
            ended: Vec::new(),
            source: source.server.clone(),
            spool_dir: self.path("spool"),
            spool_bytes_max: SPOOL_BYTES_MAX,
        }
    }

    pub fn archive(&self, order: Archive) -> Archiver {
        let (config, (sender, status)) = (
            self.config.clone(),
            watch::channel(ArchiveStatus::default()),
        );
        Archiver {
            task: tokio::spawn(async move { vt_backup::archive(&config, &order, &sender).await }),
            status,
        }
    }

    pub async fn restore(
        &self,
        moment: Moment,
        backup: &str,
        into: &str,
    ) -> Result<Restored, BackupError> {
        let plan = self.store.plan(&self.prefix, &moment, Some(backup)).await?;
        let order = Restore {
            plan,
            mysqld: mysqld(),
            data_dir: self.path(into),
            statements: vec!["CREATE USER closing".into()],
        };
        let store = self.store.clone();
        tokio::spawn(async move { vt_backup::restore(&store, &order, &Progress::default()).await })
            .await
            .unwrap()
    }
}
