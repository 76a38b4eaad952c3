//! Compares this tablet's rows with its primary's, on request and about once a week.
//!
//! The result is kept on this host, with the data that it describes, and reaches every leader with the reports.

mod schedule;

use std::{
    collections::VecDeque,
    fs,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::Context as _;
use prost::Message as _;
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use vt_backup::Server;
use vt_client::{Account, Address, ClientTls};
use vt_proto::wire::{RowCheck, RowCheckOrder};
use vt_store::now_ms;
use vt_workflow::replicas::{Pace, compare};

use crate::{
    config::Config,
    guard::write_durably,
    mysqld::{APP_USER, own_server},
    uplink::report::Outgoing,
};

const FILE: &str = "row-check";
const PERIOD: Duration = Duration::from_millis(250);
const SAVE_PAUSE: Duration = Duration::from_secs(5);
const REQUESTS_KEPT: usize = 64;

pub struct RowChecker {
    path: PathBuf,
    own: Server,
    /// The account for connecting to the primary.
    account: Account,
    tls: ClientTls,
    reports: watch::Receiver<Option<Arc<Outgoing>>>,
    state: watch::Sender<RowCheck>,
    /// The latest requests to start or cancel a row check, which the checker's loop carries out.
    orders: Mutex<Orders>,
}

#[derive(Default)]
struct Orders {
    waiting: Option<RowCheckOrder>,
    /// The ids of recent requests. Requests get resent, and two operators must not keep restarting each other's check.
    seen: VecDeque<String>,
}

impl RowChecker {
    /// Loads the last row check's saved result into `state`. Call it before the agent sends its first report.
    pub fn new(
        config: &Config,
        tls: ClientTls,
        reports: watch::Receiver<Option<Arc<Outgoing>>>,
        state: watch::Sender<RowCheck>,
    ) -> Arc<Self> {
        let path = config.data_dir.join(FILE);
        let stored = RowCheck::decode(fs::read(&path).unwrap_or_default().as_slice());
        let mut check = stored.unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), %error, "the result of the last check of rows is lost");
            RowCheck::default()
        });
        if check.is_running {
            schedule::end(
                &mut check,
                Some("its agent was restarted".to_owned()),
                now_ms(),
            );
        }
        state.send_replace(check);
        Arc::new(Self {
            path,
            own: own_server(config),
            account: Account {
                user: APP_USER.to_owned(),
                password: config.credentials.app.clone(),
            },
            tls,
            reports,
            state,
            orders: Mutex::default(),
        })
    }

    /// Queues a request to start or cancel a row check, and returns its state. A queued start counts as running.
    pub fn answer(&self, order: &RowCheckOrder) -> RowCheck {
        let mut orders = self.orders.lock().unwrap_or_else(PoisonError::into_inner);
        let mut check = self.state.borrow().clone();
        if order.cancel && (check.is_running || orders.waiting.is_some()) {
            orders.waiting = Some(order.clone());
        } else if !order.start.is_empty() && !orders.seen.contains(&order.start) {
            orders.seen.push_front(order.start.clone());
            orders.seen.truncate(REQUESTS_KEPT);
            orders.waiting = Some(order.clone());
        }
        check.is_running |= orders.waiting.is_some();
        check
    }

    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        cancel
            .run_until_cancelled(async { tokio::join!(self.work(), self.save()) })
            .await;
    }

    async fn work(&self) {
        loop {
            if !self.state.borrow().is_running {
                self.next_change().await;
                continue;
            }
            tokio::select! {
                () = self.next_change() => {}
                outcome = Box::pin(self.compare()) => self.state.send_modify(|it| {
                    schedule::end(it, outcome.err().map(|error| format!("{error:#}")), now_ms());
                    let (differing, unchecked) = (it.differences.len(), it.unchecked.len());
                    tracing::info!(rows = it.rows, differing, unchecked, error = it.error, "the check of rows has ended");
                }),
            }
        }
    }

    /// Returns when a check has been started or stopped.
    async fn next_change(&self) {
        loop {
            sleep(PERIOD).await;
            let newest = self.reports.borrow().clone();
            let report = newest.as_ref().map(|it| &it.report);
            let facts = schedule::Facts {
                server_uuid: report.and_then(|it| it.server_uuid.as_deref()),
                is_primary: report.is_some_and(|it| it.serving.is_some() || it.followed.is_some()),
                now_ms: now_ms(),
                random: rand::random(),
            };
            let mut orders = self.orders.lock().unwrap_or_else(PoisonError::into_inner);
            if self
                .state
                .send_if_modified(|it| schedule::step(it, orders.waiting.take(), &facts))
            {
                return;
            }
        }
    }

    async fn compare(&self) -> anyhow::Result<()> {
        let newest = self.reports.borrow().clone();
        let replication = newest
            .as_ref()
            .and_then(|it| it.report.replication.as_ref());
        let source = replication.context("it is not replicating")?.source.clone();
        let primary = Server {
            address: Address::Tcp(source, self.tls.clone()),
            account: self.account.clone(),
        };
        let pace = if self.state.borrow().id.is_empty() {
            Pace::Slow
        } else {
            Pace::Fast
        };
        Ok(Box::pin(compare(&primary, &self.own, pace, &self.state)).await?)
    }

    async fn save(&self) {
        let mut changes = self.state.subscribe();
        while changes.changed().await.is_ok() {
            let check = changes.borrow_and_update().clone();
            let (path, bytes) = (self.path.clone(), check.encode_to_vec());
            if let Ok(Err(error)) = spawn_blocking(move || write_durably(&path, &bytes)).await {
                tracing::debug!(%error, "cannot save the result of the check of rows");
                changes.mark_changed();
            }
            // Progress is saved periodically, but a result is saved at once.
            let mut state = self.state.subscribe();
            drop(
                timeout(
                    SAVE_PAUSE,
                    state.wait_for(|it| {
                        (it.is_running, it.ended_unix_ms) != (check.is_running, check.ended_unix_ms)
                    }),
                )
                .await,
            );
        }
    }
}
