//! Verifies the switch of a move. The primary that has taken the shards compares its snapshot from the switch with the old
//! copy, and stores the verdict. The other primary reads it before it drops that copy.

use std::time::{Duration, Instant};

use tokio::time::timeout;
use vt_proto::wire::{SwitchVerification as Verification, WorkflowInput, WorkflowStep as Step};

use super::{
    control::{Control, read_values},
    copy::{copy_of, open_source},
    follower::position_name,
    job::Job,
};
use crate::error::{Error, Result};
use crate::frame::process::Process;
use crate::frame::{
    session::Session,
    verifier::{Verifier, log_interruption},
};
use crate::plan::{
    flow::Flow,
    table::Name,
    verification::{Duty, Verdict, duty, status},
};

/// The control table key for the result of the verification.
const VERDICT: &str = "verdict";
const PEER_POLL: Duration = Duration::from_millis(300);
/// The wait for one schema to be parked. After it, the old copy is compared under the names that it has.
const PARKING_TIME_MAX: Duration = Duration::from_secs(5);
const PARKING_TIME_PER_TABLE: Duration = Duration::from_millis(50);
const PARKING_POLL: Duration = Duration::from_millis(50);

impl Control {
    fn verdict(&self) -> Option<Verdict> {
        Verdict::parse(self.get(VERDICT)?)
    }

    pub async fn set_verdict(&mut self, job: &Job, outcome: Verification) -> Result<()> {
        let verdict = Verdict::new(&job.round(), outcome);
        if self.verdict().as_ref() == Some(&verdict) {
            Ok(())
        } else {
            self.set(VERDICT, &verdict).await
        }
    }
}

/// Verifies a move on the primary that gave up the shards. Returns true to continue, false if a new order arrived.
pub async fn verify(process: &mut Process, job: &Job, control: &mut Control) -> Result<bool> {
    while !process.has_new_order() {
        let stored = control.verdict();
        let status = status(stored.as_ref(), &job.round(), process.verifier.is_some());
        process.report.set_verification(status);
        match duty(status, &job.workflow, job.workflow.switched) {
            Duty::None => return Ok(true),
            Duty::CloseSnapshot => process.verifier = None,
            Duty::ReadSnapshot => read_snapshot(process, job, control).await?,
            Duty::ReportDifferences => {
                return Err(Error::Different(
                    stored.map(|it| it.differences).unwrap_or_default(),
                ));
            }
            Duty::CompareAgain => {
                control.set_verdict(job, Verification::Interrupted).await?;
                // The primary that took the shards compares before it cleans up, and needs the verdict until then.
                if !job.is_cleaning()
                    || read_values(&mut open_source(process, job).await?, job)
                        .await?
                        .is_none()
                {
                    return Ok(true);
                }
                process.begin(Step::Following);
                let _ = timeout(PEER_POLL, process.wait_for_order()).await;
            }
        }
    }
    Ok(false)
}

async fn status_at_giver(process: &Process, job: &Job) -> Result<Verification> {
    let values = read_values(&mut open_source(process, job).await?, job).await?;
    let stored = values.and_then(|it| Verdict::parse(it.get(VERDICT)?));
    Ok(status(stored.as_ref(), &job.round(), true))
}

/// Whether the primary that took the shards must update the old copy and compare it again before it is dropped.
pub async fn must_compare_again(
    process: &mut Process,
    job: &Job,
    control: &Control,
) -> Result<bool> {
    let is_rechecked =
        status(control.verdict().as_ref(), &job.round(), false) == Verification::Rechecked;
    if job.round() == 0 || job.workflow.force || control.is_removed() || is_rechecked {
        return Ok(false);
    }
    match status_at_giver(process, job).await? {
        Verification::Running | Verification::Failed => Err(Error::Temporary(
            "the old copy is kept until the switch is verified".to_owned(),
        )),
        status => {
            process.report.set_verification(status);
            Ok(status == Verification::Interrupted)
        }
    }
}

/// Compares the snapshot with the old copy until the verdict is stored, the snapshot is lost, or a new order arrives.
async fn read_snapshot(process: &mut Process, job: &Job, control: &mut Control) -> Result<()> {
    process.begin(Step::Following);
    let (mut peer, mut remote) = (
        open_source(process, job).await?,
        open_source(process, job).await?,
    );
    if !await_parking(process, job, &mut peer).await? {
        return Ok(());
    }
    let flows = flows(job, &mut control.session, &mut peer).await?;
    remote.open_long_snapshot().await?;
    let values = read_values(&mut remote, job).await?;
    let is_unchanged = values.is_some_and(|it| !it.contains_key(&position_name(job)));
    let Some(mut verifier) = process.verifier.take().filter(|_| is_unchanged) else {
        return Ok(());
    };
    let connections = [&verifier.snapshot, &remote].map(|it| it.connection.number);
    verifier.remote = Some(remote);
    let (mut inputs, case) = (process.inputs.clone(), job.case);
    let is_called_off = |input: &WorkflowInput| {
        let job = input.order.as_ref().and_then(|it| Job::of(it, case).ok());
        job.is_none_or(|it| {
            duty(Verification::Running, &it.workflow, it.workflow.switched) != Duty::ReadSnapshot
        })
    };
    let outcome = tokio::select! {
        outcome = read_ranges(process, job, &mut verifier, &flows) => Some(outcome),
        _ = async { inputs.wait_for(is_called_off).await.is_ok() } => None,
    };
    match outcome {
        Some(Ok(true)) => {
            let (_, old_set) = job.moved.sides(job.workflow.switched);
            let verdict = verifier
                .differences
                .verdict(&job.round(), &format!("replica set {old_set}"));
            control.set(VERDICT, &verdict).await?;
        }
        Some(Ok(false)) => process.verifier = Some(verifier),
        Some(Err(error)) => log_interruption(job.workflow.id, &error),
        None => {
            // Kill both comparison sessions: a long scan of a keyless table would block switching back. Errors are
            // ignored, because the sessions may be gone.
            let [own, other] = connections.map(|it| format!("KILL {it}"));
            let _ = control.session.run(&own).await;
            let _ = peer.run(&other).await;
        }
    }
    Ok(())
}

/// Lets the old copy be parked first, because the comparison would keep it readable under its own names until its end.
/// Returns false if a new order arrived.
async fn await_parking(process: &mut Process, job: &Job, peer: &mut Session) -> Result<bool> {
    for schema in job.peer_schemas.iter().filter(|_| job.tables().is_none()) {
        let began = Instant::now();
        while let count @ 1.. = peer.unparked_tables(schema).await?.len() as u32 {
            if began.elapsed() > PARKING_TIME_MAX + PARKING_TIME_PER_TABLE * count {
                return Ok(true);
            }
            if timeout(PARKING_POLL, process.wait_for_order())
                .await
                .is_ok()
            {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Compares the tables range by range. Returns false if a new order arrived.
async fn read_ranges(
    process: &mut Process,
    job: &Job,
    verifier: &mut Verifier,
    flows: &[Flow],
) -> Result<bool> {
    while let Some(flow) = flows.get(verifier.cursor.flow) {
        if process.has_new_order() {
            return Ok(false);
        }
        if let Some((range, reading)) = verifier.read(flow, job.workflow.pace).await? {
            verifier.record(flow, &range, &reading);
        }
        process.report.rows_verified = verifier.cursor.rows;
        process.publish();
    }
    Ok(true)
}

/// Builds the copy plans (flows) from each table of the old copy to the table that is in use.
async fn flows(job: &Job, own: &mut Session, remote: &mut Session) -> Result<Vec<Flow>> {
    let mut flows = Vec::new();
    for (schema, old_schema) in job.pairs() {
        let old_tables = remote.all_tables(&old_schema).await?;
        for table in own.moving_tables(job, &schema).await? {
            let is_parked = old_tables.contains(&copy_of(&table, &old_schema, true));
            let source = Name::new(&old_schema, &copy_of(&table, &old_schema, is_parked).name);
            let target = Name::new(&schema, &table.name);
            let label = format!("{} (old copy {source})", table.name);
            let mut flow = own
                .identical_copy(&target, [source, target.clone()])
                .await?;
            flow.table = label;
            flows.push(flow);
        }
    }
    Ok(flows)
}
