//! The orders that a move's process gets, and the reports that it gives.

use tokio::sync::watch;
use vt_backup::Server;
use vt_proto::{
    topology::Endpoint,
    wire::{WorkflowInput, WorkflowReport, WorkflowStep as Step},
};
use vt_sql::ddl::NameCase;

use super::job::{Job, Peer};
use crate::error::Result;
use crate::run::verifier::Verifier;

pub struct Mover<'a> {
    pub server: &'a Server,
    pub peer: &'a Peer,
    pub case: NameCase,
    pub inputs: watch::Receiver<WorkflowInput>,
    reports: &'a watch::Sender<WorkflowReport>,
    pub report: WorkflowReport,
    /// Opened by the taker during a switch, and read once it has become the giver.
    pub verifier: Option<Verifier>,
}

fn number_of(input: &WorkflowInput) -> (u64, u64) {
    let workflow = input.order.as_ref().and_then(|it| it.workflow.as_ref());
    workflow.map_or((0, 0), |it| (it.id, it.order))
}

impl<'a> Mover<'a> {
    pub fn new(
        server: &'a Server,
        peer: &'a Peer,
        inputs: watch::Receiver<WorkflowInput>,
        reports: &'a watch::Sender<WorkflowReport>,
    ) -> Self {
        Self {
            server,
            peer,
            case: NameCase::default(),
            inputs,
            reports,
            report: WorkflowReport::default(),
            verifier: None,
        }
    }

    pub fn publish(&self) {
        self.reports
            .send_if_modified(|it| std::mem::replace(it, self.report.clone()) != *it);
    }

    pub fn begin(&mut self, step: Step) {
        self.report.set_step(step);
        self.report.waits_for.clear();
        self.publish();
    }

    pub fn peer_address(&self) -> Option<Endpoint> {
        Peer::address(&self.inputs.borrow())
    }

    /// The newest order. From now on the report is about it, and says nothing that was found under another.
    pub fn job(&mut self) -> Result<Job> {
        let input = self.inputs.borrow_and_update().clone();
        let (id, order) = number_of(&input);
        if order != self.report.order {
            let WorkflowReport {
                rows_done,
                rows_total,
                bytes_total,
                locked_ms,
                ..
            } = self.report;
            self.report = WorkflowReport {
                id,
                order,
                rows_done,
                rows_total,
                bytes_total,
                locked_ms,
                ..WorkflowReport::default()
            };
        }
        Job::of(&input.order.unwrap_or_default(), self.case)
    }

    pub fn has_new_order(&self) -> bool {
        number_of(&self.inputs.borrow()).1 != self.report.order
    }

    /// Takes over a newer order. False: the present work must end for it.
    pub fn renew(&mut self, job: &mut Job) -> Result<bool> {
        if number_of(&self.inputs.borrow()).1 == job.workflow.order {
            return Ok(true);
        }
        let before = std::mem::replace(job, self.job()?);
        Ok(job.continues(&before))
    }

    pub async fn wait_for_order(&mut self) {
        self.publish();
        let known = self.report.order;
        // A closed channel ends the loop.
        let _ = self.inputs.wait_for(|it| number_of(it).1 != known).await;
    }
}
