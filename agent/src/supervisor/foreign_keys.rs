//! Loads the foreign keys of a newly started mysqld, in the background because there may be thousands of tables.

use std::time::{Duration, Instant};

use tokio::{task::JoinSet, time::sleep};
use vt_backup::foreign_keys::load;
use vt_client::Connection;
use vt_proto::epoch::Incarnation;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct ForeignKeys {
    server: vt_backup::Server,
    /// The run of mysqld that the other fields are about.
    run: Option<Incarnation>,
    is_loaded: bool,
    /// Dropping this stops the task.
    loading: JoinSet<()>,
}

impl ForeignKeys {
    pub(super) fn new(server: vt_backup::Server) -> Self {
        Self {
            server,
            run: None,
            is_loaded: false,
            loading: JoinSet::new(),
        }
    }

    /// Whether this run of mysqld has loaded its foreign keys. Starts loading them at its first observation.
    pub(super) fn look(&mut self, run: Incarnation, observed: &vt_agent_core::Server) -> bool {
        if self.run != Some(run) {
            self.run = Some(run);
            self.loading = JoinSet::new();
            // Then only the agent has restarted, and a failover should not have to wait.
            self.is_loaded = observed.changes_rows();
            if !self.is_loaded {
                self.loading.spawn(load_until_done(self.server.clone()));
            }
        }
        self.is_loaded |= matches!(self.loading.try_join_next(), Some(Ok(())));
        self.is_loaded
    }

    /// Stops loading, because mysqld has exited.
    pub(super) fn forget(&mut self) {
        self.run = None;
        self.loading = JoinSet::new();
    }
}

async fn load_until_done(server: vt_backup::Server) {
    let started = Instant::now();
    loop {
        let attempt = async {
            let mut connection = Connection::open(&server.address, &server.account).await?;
            load(&mut connection).await
        };
        match attempt.await {
            Ok(tables) => {
                let took_ms = started.elapsed().as_millis();
                return tracing::info!(tables, took_ms, "opened the tables with foreign keys");
            }
            Err(error) => tracing::warn!(%error, "cannot open the tables with foreign keys"),
        }
        sleep(RETRY_PAUSE).await;
    }
}
