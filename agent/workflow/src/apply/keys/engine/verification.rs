//! The engine's steps that verify a switch, from the switch until the result is stored.

use std::time::Duration;

use vt_proto::wire::{SwitchVerification as Verification, WorkflowStep as Step};

use super::Engine;
use crate::apply::keys::{
    job::{CopyKind, Job},
    state::State,
    ties,
};
use crate::error::{Error, Result};
use crate::frame::session::Session;
use crate::frame::verifier::{Verifier, log_interruption};
use crate::plan::{
    places::Side,
    table::quoted,
    verification::{Duty, Verdict, duty, status},
};

impl<K: CopyKind> Engine<'_, K> {
    pub(super) fn duty(&self, job: &Job) -> Duty {
        let report = &self.process.report;
        duty(
            report.verification(),
            &job.workflow,
            report.switched == Some(true),
        )
    }

    /// Reads the stored verification result at the start of a session. Fails if it lists differences.
    pub(super) async fn verification_duty(
        &mut self,
        session: &mut Session,
        job: &Job,
        state: &State,
    ) -> Result<Duty> {
        let stored = State::verdict(session, &job.places).await?;
        if stored.is_none() {
            let verdict = Verdict::new(&state.switch_gtid, Verification::None);
            state.commit_verdict(session, &job.places, &verdict).await?;
        }
        session.run("COMMIT").await?;
        if self.duty(job) == Duty::CloseSnapshot {
            self.process.verifier = None;
        }
        self.process.report.set_verification(status(
            stored.as_ref(),
            &state.switch_gtid,
            self.process.verifier.is_some(),
        ));
        match stored.filter(|_| self.duty(job) == Duty::ReportDifferences) {
            Some(verdict) => Err(Error::Different(verdict.differences)),
            None => Ok(self.duty(job)),
        }
    }

    /// Verifies the switch in its snapshot, and closes the snapshot whether or not a result was reached.
    pub(super) async fn verify(
        &mut self,
        mut session: Session,
        job: &Job,
        (side, state): (Side, &State),
    ) -> Result<()> {
        let Some(mut verifier) = self.process.verifier.take() else {
            return Ok(());
        };
        match self
            .read_snapshot(&mut session, job, (side, state), &mut verifier)
            .await
        {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(error) => {
                log_interruption(job.workflow.id, &error);
                return Ok(());
            }
        }
        let unused = match side {
            Side::New => job.places.parked_old(),
            _ => job.places.parked_new(),
        };
        let kept_in = match &unused[..] {
            [first, .., last] => format!("the schemas {} to {}", quoted(first), quoted(last)),
            _ => format!("the schema {}", quoted(&unused.concat())),
        };
        let verdict = verifier.differences.verdict(&state.switch_gtid, &kept_in);
        state
            .commit_verdict(&mut session, &job.places, &verdict)
            .await
    }

    /// Compares the tables in the snapshot. Returns false if a new order has cancelled the verification.
    async fn read_snapshot(
        &mut self,
        session: &mut Session,
        job: &Job,
        (side, state): (Side, &State),
        verifier: &mut Verifier,
    ) -> Result<bool> {
        let ties = ties::read(session, &job.places, state).await?;
        let mut plan = job.plan(self.kind, session, side, ties).await?;
        verifier.cursor.skip_links(&plan.opposite);
        for flow in &mut plan.opposite {
            flow.keeps_extra = verifier.is_return;
        }
        session.run("COMMIT").await?;
        // The switch has reversed the direction, so `opposite` has the flows that were copied before it.
        while let Some(flow) = plan.opposite.get(verifier.cursor.flow) {
            let job = self.job()?;
            if self.duty(&job) != Duty::ReadSnapshot {
                return Ok(false);
            }
            // Reports no lag until the switch is recorded, so that replica sets that have yet to switch do not wait.
            let is_recorded = self.process.report.switched == Some(job.workflow.switched);
            let lag = if is_recorded {
                verifier.began.elapsed()
            } else {
                Duration::ZERO
            };
            (
                self.process.report.lag_ms,
                self.process.report.rows_verified,
            ) = (lag.as_millis() as u64, verifier.cursor.rows);
            self.process.begin(Step::Following);
            verifier.snapshot.adapt_to(flow).await?;
            if let Some((range, mut reading)) = verifier.read(flow, job.workflow.pace).await? {
                let opposite = verifier
                    .is_return
                    .then(|| &plan.flows[verifier.cursor.flow]);
                reading
                    .check_conversions(session, &job.places, (flow, opposite), &range)
                    .await?;
                verifier.record(flow, &range, &reading);
            }
        }
        Ok(true)
    }
}
