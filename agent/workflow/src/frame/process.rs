//! The main loop of a workflow's process: runs the coordinator's newest order and reports. It has no durable state.

use std::{path::PathBuf, time::Duration};

use tokio::{sync::watch, time::sleep};
use vt_backup::Server;
use vt_client::{Account, Address, ClientTls};
use vt_proto::{
    topology::Endpoint,
    wire::{WorkflowInput, WorkflowOrder, WorkflowReport, WorkflowStep as Step},
    workflow::{Kind, Workflow},
};

use super::verifier::Verifier;
use crate::error::{Error, Result};

const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The credentials for other tablets: the source primary of a move, and this primary's replicas.
pub struct Peer {
    pub tls: ClientTls,
    /// The account that reads and locks tables.
    pub reader: Account,
    /// The account that reads the binary log.
    pub streamer: Account,
}

pub struct Process {
    pub(crate) server: Server,
    pub(crate) peer: Peer,
    /// The directory for temporary files with the changed keys of huge transactions.
    pub(crate) directory: PathBuf,
    pub(crate) inputs: watch::Receiver<WorkflowInput>,
    reports: watch::Sender<WorkflowReport>,
    pub(crate) report: WorkflowReport,
    /// The pause before a retry after a temporary error.
    pub(crate) retry_pause: Duration,
    /// The number of the last coordinator order for which a switch was attempted. Each order gets one attempt.
    pub(crate) attempted: u64,
    /// Compares the old and new tables after the workflow's last switch. None once that verification has ended.
    pub(crate) verifier: Option<Box<Verifier>>,
}

pub fn workflow_of(order: &WorkflowOrder) -> Result<Workflow> {
    vt_proto::convert::required("workflow", order.workflow.clone())
        .map_err(|error| Error::Stop(format!("{error}: upgrade this agent")))
}

/// The workflow's id, and the number of its order.
fn number_of(input: &WorkflowInput) -> (u64, u64) {
    let workflow = input.order.as_ref().and_then(|it| it.workflow.as_ref());
    workflow.map_or((0, 0), |it| (it.id, it.order))
}

/// For a move: the primary of the other replica set.
pub fn peer_address(input: &WorkflowInput) -> Option<Endpoint> {
    let (host, port) = (input.peer_host.clone(), input.peer_port.try_into().ok()?);
    (!host.is_empty()).then_some(Endpoint { host, port })
}

impl Process {
    pub fn new(
        server: Server,
        peer: Peer,
        directory: PathBuf,
        inputs: watch::Receiver<WorkflowInput>,
        reports: watch::Sender<WorkflowReport>,
    ) -> Self {
        Self {
            server,
            peer,
            directory,
            inputs,
            reports,
            report: WorkflowReport::default(),
            retry_pause: RETRY_PAUSE,
            attempted: 0,
            verifier: None,
        }
    }

    /// Calls `work` in a loop. Each call resumes from the state on the server, and returns when it needs new sessions.
    pub(crate) async fn run(mut self, work: impl AsyncFn(&mut Self) -> Result<()>) {
        while self.inputs.has_changed().is_ok() {
            let Err(error) = Box::pin(work(&mut self)).await else {
                continue;
            };
            let workflow = self.report.id;
            let message = error.message(&self.report, &self.inputs.borrow());
            if error.is_temporary() {
                if self.report.waits_for != message {
                    tracing::info!(workflow, error = message, "the workflow waits");
                }
                self.report.waits_for = message;
                self.publish();
                sleep(self.retry_pause).await;
            } else {
                // The error message may quote a row, so it is sent to the coordinator but not logged here.
                tracing::warn!(
                    workflow,
                    "the workflow has stopped: see `vtctl workflow show`"
                );
                self.report.table_changed = matches!(error, Error::TableChanged(_));
                (self.report.error, self.verifier) = (message, None);
                self.wait_for_order().await;
            }
        }
    }

    /// The newest order's workflow kind. An unreadable order is marked as taken, so the error is reported for it.
    pub(crate) fn kind(&mut self) -> Result<Kind> {
        let order = self.inputs.borrow().order.clone().unwrap_or_default();
        let workflow = workflow_of(&order).inspect_err(|_| drop(self.take_order()));
        Ok(workflow?.kind)
    }

    /// Returns the coordinator's newest order, and whether it is new. Later status reports refer to that order.
    pub(crate) fn take_order(&mut self) -> (WorkflowOrder, bool) {
        let (input, report) = (self.inputs.borrow_and_update(), &mut self.report);
        let is_new = number_of(&input).1 != report.order;
        if is_new {
            (report.id, report.order) = number_of(&input);
            (report.error, report.table_changed) = Default::default();
            (report.switch_failure, report.closed_at, report.applied) = Default::default();
        }
        (input.order.clone().unwrap_or_default(), is_new)
    }

    pub(crate) fn has_new_order(&self) -> bool {
        number_of(&self.inputs.borrow()).1 != self.report.order
    }

    pub(crate) async fn wait_for_order(&mut self) {
        self.publish();
        let known = self.report.order;
        // A closed channel ends the loop.
        let _ = self.inputs.wait_for(|it| number_of(it).1 != known).await;
    }

    pub(crate) fn publish(&self) {
        self.reports
            .send_if_modified(|it| std::mem::replace(it, self.report.clone()) != *it);
    }

    pub(crate) fn begin(&mut self, step: Step) {
        self.report.set_step(step);
        self.report.waits_for.clear();
        self.publish();
    }

    /// Another tablet's server, with the account that reads tables.
    pub(crate) fn tablet(&self, host: &str, port: u32) -> Server {
        let (host, port) = (host.to_owned(), port.try_into().unwrap_or(0));
        Server {
            address: Address::Tcp(Endpoint { host, port }, self.peer.tls.clone()),
            account: self.peer.reader.clone(),
        }
    }

    /// The address of the other primary in a move between replica sets, with `account` to log in there.
    pub(crate) fn peer_server(&self, account: &Account) -> Result<Server> {
        let missing = || Error::Temporary("the other replica set has no primary".to_owned());
        let endpoint = peer_address(&self.inputs.borrow()).ok_or_else(missing)?;
        Ok(Server {
            address: Address::Tcp(endpoint, self.peer.tls.clone()),
            account: account.clone(),
        })
    }
}
