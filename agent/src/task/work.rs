//! Runs each kind of task by calling `vt_backup` with this host's paths and accounts.

use std::{path::PathBuf, time::Duration};

use anyhow::Context as _;
use tokio::{sync::watch, time::sleep};
use vt_agent_core::tasks::is_short_of_space;
use vt_backup::{
    Archive, ArchiveStatus, BackupError, Beside, Mysqld, Pace, Prove, Restore, Restored,
    SPOOL_BYTES_MAX, Server, Take,
};
use vt_client::{Account, Address};
use vt_proto::{
    backups::{self, CopyFacts, RestoreFacts},
    task::{Job, JobKind, JobReport, OpenEpoch, TaskProblem, Tasks},
    topology::{Endpoint, replication_user},
};
use vt_store::{Moment, Plan, Progress, Store, StoreConfig, StoreError, StorePrefix};

use super::options;
use crate::{
    config::{Config, MysqldConfig, Secret, TabletConfig},
    mysqld::{
        ADMIN_USER, APP_USER, Layout, after_restore, binaries::Binaries, my_cnf::default_user,
        staged::Staged,
    },
};

/// The maximum length of an error message in a job's report, which the coordinators store.
const MESSAGE_LENGTH_MAX: usize = 1_000;
const RETRY: Duration = Duration::from_secs(2);

/// One task, with the configuration of its host.
pub(super) struct Work {
    pub cluster_id: String,
    pub tasks: Tasks,
    pub config: Config,
    pub tablet: TabletConfig,
    pub mysqld: MysqldConfig,
    pub pace: Pace,
    pub progress: Progress,
}

fn account(user: &str, password: &Secret) -> Account {
    Account {
        user: user.to_owned(),
        password: password.clone(),
    }
}

fn config_of(store: backups::Store) -> StoreConfig {
    StoreConfig {
        url: store.url,
        credentials_file: store.credentials_file.map(PathBuf::from),
        key_file: store.key_file.map(PathBuf::from),
    }
}

fn facts(it: Restored) -> RestoreFacts {
    RestoreFacts {
        gtid: it.gtid,
        tables: it.tables,
        rows: it.rows,
        took_ms: it.fetch_ms + it.start_ms + it.roll_ms,
        compared: it.compared,
    }
}

impl Work {
    fn layout(&self) -> Layout {
        Layout::new(&self.config.data_dir, Some(&self.mysqld.data_dir))
    }

    fn prefix(&self, lineage: u64) -> StorePrefix {
        StorePrefix {
            set: self.tablet.replica_set.to_string(),
            lineage,
        }
    }

    pub(super) fn store_config(&self) -> StoreConfig {
        config_of(self.tasks.store.clone())
    }

    async fn open(&self) -> Result<Store, StoreError> {
        let store = Store::open(&self.store_config(), Some(&self.cluster_id)).await?;
        if let Some(origin) = &self.tasks.origin {
            store
                .begin_lineage(
                    &self.prefix(self.tasks.lineage),
                    &self.prefix(origin.lineage),
                    &origin.gtid,
                )
                .await?;
        }
        Ok(store)
    }

    fn own_server(&self) -> Server {
        Server {
            address: Address::Socket(self.layout().socket()),
            account: account(ADMIN_USER, &self.config.credentials.admin),
        }
    }

    fn reign(&self) -> anyhow::Result<&OpenEpoch> {
        self.tasks
            .reign
            .as_ref()
            .context("the replica set has no open primary")
    }

    fn primary(&self, account: Account) -> anyhow::Result<Server> {
        let tls = self.config.peer_tls()?;
        Ok(Server {
            address: Address::Tcp(self.reign()?.mysql.clone(), tls),
            account,
        })
    }

    async fn scratch(&self) -> anyhow::Result<Mysqld> {
        let binaries = Binaries::find(self.mysqld.prefix.as_deref()).await?;
        let series = format!("{}.{}", binaries.version.major, binaries.version.minor);
        let options = match &self.mysqld.include {
            Some(path) => std::fs::read_to_string(path)
                .map_err(anyhow::Error::from)
                .and_then(|text| options::of_include(&text, &series))
                .map_err(|error| anyhow::anyhow!("{}: {error}", path.display()))?,
            None => Vec::new(),
        };
        Ok(Mysqld {
            program: binaries.mysqld,
            user: default_user(&self.config.data_dir),
            options,
        })
    }

    /// Archives the primary's binary log. Returns only when the archive has diverged from the primary.
    pub(super) async fn archive(&self, status: &watch::Sender<ArchiveStatus>) {
        let archive = loop {
            match self.archive_order().await {
                Ok(archive) => break archive,
                Err(error) => status.send_modify(|it| it.problem = Some(error.to_string())),
            }
            sleep(RETRY).await;
        };
        let error = Box::pin(vt_backup::archive(&self.store_config(), &archive, status)).await;
        tracing::error!(%error, "archiving of the binary log has stopped");
        status.send_modify(|it| it.problem = Some(error.to_string()));
    }

    async fn archive_order(&self) -> anyhow::Result<Archive> {
        if self.tasks.origin.is_some() {
            self.open().await?;
        }
        let reign = self.reign()?;
        // Use the tablet's own account, so that a primary that locks the tablet out also kills this connection.
        let user = replication_user(
            &self.tablet.alias,
            &Endpoint {
                host: self.tablet.host.clone(),
                port: self.mysqld.port,
            },
        );
        let source = if reign.primary == self.tablet.alias {
            self.own_server()
        } else {
            self.primary(account(&user, &self.config.credentials.replication))?
        };
        Ok(Archive {
            cluster_id: self.cluster_id.clone(),
            prefix: self.prefix(self.tasks.lineage),
            epoch: reign.epoch.0,
            ended: reign.ended().into_iter().collect(),
            source,
            spool_dir: self
                .layout()
                .spool_dir()
                .join(self.tasks.store.name.as_str()),
            spool_bytes_max: SPOOL_BYTES_MAX,
        })
    }

    /// Runs the job and returns its final report.
    pub(super) async fn job(&self, job: &Job) -> JobReport {
        let mut report = JobReport::begun(job.id.clone());
        if let Err(error) = self.carry_out(job, &mut report).await {
            let code = error
                .downcast_ref()
                .map(BackupError::code)
                .or(error.downcast_ref().map(StoreError::code));
            let message = error.to_string().chars().take(MESSAGE_LENGTH_MAX).collect();
            report.problem = Some(TaskProblem {
                code: code.unwrap_or("task.failed").to_owned(),
                message,
            });
        }
        report
    }

    async fn carry_out(&self, job: &Job, report: &mut JobReport) -> anyhow::Result<()> {
        let store = match &job.source {
            Some(it) => Store::open(&config_of(it.store.clone()), Some(&self.cluster_id)).await?,
            None => self.open().await?,
        };
        let work_dir = self.layout().jobs_dir().join(format!(
            "{}.{}",
            job.id.name.replace('/', "_"),
            job.id.attempt
        ));
        match job.id.kind {
            JobKind::Copy => report.copy = Some(self.copy(&store, job, work_dir).await?),
            JobKind::Verify => {
                // Compare with the live tablet only if no restore has happened since the backup.
                let live = (job.lineage == self.tasks.lineage && self.tasks.archived.is_some())
                    .then(|| self.own_server());
                let prove = Prove {
                    prefix: self.prefix(job.lineage),
                    backup: job.id.name.clone(),
                    mysqld: self.scratch().await?,
                    work_dir,
                    live,
                    is_short_of_space,
                };
                report.restored = Some(facts(
                    Box::pin(vt_backup::prove(&store, &prove, &self.progress)).await?,
                ));
            }
            JobKind::Beside => {
                let beside = Beside {
                    plan: self.plan(&store, job).await?,
                    mysqld: self.scratch().await?,
                    work_dir,
                    // The routers' account, which can write only while the primary is open.
                    into: self.primary(account(APP_USER, &self.config.credentials.app))?,
                    schemas: job
                        .schemas
                        .iter()
                        .map(|it| (it.from.clone(), it.to.clone()))
                        .collect(),
                    tables: job.tables.clone(),
                };
                report.restored = Some(facts(
                    Box::pin(vt_backup::restore_beside(&store, &beside, &self.progress)).await?,
                ));
            }
            JobKind::Stage => report.restored = Some(self.stage(&store, job).await?),
            JobKind::Install => anyhow::bail!("only the supervisor can replace a tablet's data"),
        }
        Ok(())
    }

    async fn copy(&self, store: &Store, job: &Job, work_dir: PathBuf) -> anyhow::Result<CopyFacts> {
        let take = Take {
            prefix: self.prefix(job.lineage),
            id: job.id.name.clone(),
            tablet: self.tablet.alias.to_string(),
            epoch: job.epoch.0,
            server: self.own_server(),
            work_dir,
            pace: self.pace.clone(),
            local: false,
        };
        let it = Box::pin(vt_backup::take(store, &take, &self.progress)).await?;
        Ok(CopyFacts {
            tablet: it.tablet,
            server_version: it.server_version,
            gtid: it.gtid_low,
            begin_ms: it.begin_ms,
            end_ms: it.end_ms,
            bytes_data: it.bytes_data,
            bytes_stored: it.bytes_stored,
        })
    }

    async fn plan(&self, store: &Store, job: &Job) -> anyhow::Result<Plan> {
        let point = job.point.as_ref().context("the job names no position")?;
        let moment = if point.with_log {
            Moment::Set(point.gtid.clone())
        } else {
            Moment::Backup
        };
        let mut prefix = self.prefix(point.lineage);
        if let Some(source) = &job.source {
            prefix.set = source.set.to_string();
        }
        Ok(store.plan(&prefix, &moment, Some(&point.backup)).await?)
    }

    async fn stage(&self, store: &Store, job: &Job) -> anyhow::Result<RestoreFacts> {
        let staged = Staged::new(&self.layout(), &job.id.name);
        if let Some(facts) = staged.sealed() {
            return Ok(facts);
        }
        staged.require_whole(self.mysqld.include.as_deref())?;
        staged.prepare()?;
        let restore = Restore {
            plan: self.plan(store, job).await?,
            mysqld: self.scratch().await?,
            data_dir: staged.dir(),
            statements: after_restore(&self.config.credentials.file())?,
        };
        let facts = facts(Box::pin(vt_backup::restore(store, &restore, &self.progress)).await?);
        staged.seal(&self.tablet.alias.to_string(), &facts)?;
        Ok(facts)
    }
}
