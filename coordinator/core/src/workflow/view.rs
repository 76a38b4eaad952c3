//! A workflow as operators see it: one word for its state, its progress over all replica sets, and what it waits for.

use vt_proto::{
    topology::Shard,
    wire::{ShardUsage, SwitchVerification, WorkflowReport, WorkflowStep as Step, WorkflowView},
    workflow::{Phase, Workflow, WorkflowState},
};

use super::{
    kinds,
    situation::{Situation, sets},
};
use crate::{health::Health, log::state::State};

/// A new workflow counts as preparing for this long without any report.
const FIRST_REPORT_MS: u64 = 5_000;

/// The newest workflow of this name, or else the one with this id.
pub fn find<'a>(state: &'a State, name: &str) -> Option<&'a Workflow> {
    let mut all = state.workflows.values().map(|it| &it.value);
    let id = name.trim_start_matches('#').parse().ok();
    let by_id = || Some(&state.workflows.get(&id?)?.value);
    all.rfind(|it| it.name() == name || it.table().is_none() && it.keyspace.as_str() == name)
        .or_else(by_id)
}

fn sum(reports: &[&WorkflowReport]) -> WorkflowReport {
    let total = |of: fn(&WorkflowReport) -> u64| reports.iter().map(|it| of(it)).sum();
    let largest =
        |of: fn(&WorkflowReport) -> u64| reports.iter().map(|it| of(it)).max().unwrap_or(0);
    let first = |of: fn(&WorkflowReport) -> &String| {
        let mut texts = reports.iter().map(|it| of(it));
        texts.find(|it| !it.is_empty()).cloned().unwrap_or_default()
    };
    WorkflowReport {
        order: largest(|it| it.order),
        step: reports.iter().map(|it| it.step).min().unwrap_or_default(),
        error: first(|it| &it.error),
        waits_for: first(|it| &it.waits_for),
        rows_done: total(|it| it.rows_done),
        rows_total: total(|it| it.rows_total),
        bytes_total: total(|it| it.bytes_total),
        remaining_ms: reports.iter().filter_map(|it| it.remaining_ms).max(),
        lag_ms: largest(|it| it.lag_ms),
        diff: reports.iter().map(|it| it.diff).min().unwrap_or(0),
        locked_ms: largest(|it| it.locked_ms),
        verification: reports
            .iter()
            .map(|it| it.verification)
            .max()
            .unwrap_or_default(),
        rows_verified: total(|it| it.rows_verified),
        ..WorkflowReport::default()
    }
}

/// The progress that the primaries have last reported, while one has not answered the newest order. A busy copy takes a while
/// to answer, and the operator needs to know what it is busy with.
fn last_progress(situation: Situation<'_>) -> Option<WorkflowReport> {
    let workflow = situation.workflow;
    if workflow.phase != Phase::Running {
        return None;
    }
    let sets = sets(situation.state, workflow);
    let reports = sets.iter().map(|set| situation.last_report(set));
    let reports: Vec<_> = reports.collect::<Option<_>>()?;
    let last = sum(&reports);
    let waits_for = situation.obstacle(&reports);
    Some(WorkflowReport {
        step: last.step,
        waits_for: waits_for.unwrap_or("a primary has not answered the request yet".to_owned()),
        rows_done: last.rows_done,
        rows_total: last.rows_total,
        bytes_total: last.bytes_total,
        remaining_ms: last.remaining_ms,
        lag_ms: last.lag_ms,
        ..WorkflowReport::default()
    })
}

pub fn view(situation: Situation<'_>) -> WorkflowView {
    let workflow = situation.workflow;
    let reports = situation.reports().unwrap_or_default();
    let (mut progress, mut is_unknown) = (sum(&reports), false);
    let is_copied = !reports.is_empty() && situation.is_copied(&reports);
    if is_copied && workflow.phase == Phase::Running {
        progress.waits_for = situation.obstacle(&reports).unwrap_or_default();
    } else if reports.is_empty() && !workflow.is_finished() {
        progress.waits_for = "a primary has not reported yet".to_owned();
        let last = last_progress(situation);
        is_unknown = last.is_none()
            && situation.now.unix_ms.saturating_sub(workflow.created_ms) > FIRST_REPORT_MS;
        progress = last.unwrap_or(progress);
    }
    let status = kinds::of(&workflow.kind).status(situation);
    if let Some((_, waits_for)) = &status {
        progress.waits_for.clone_from(waits_for);
    }
    if progress.verification() == SwitchVerification::Running {
        progress.waits_for = format!(
            "the switch is being verified ({} rows so far)",
            progress.rows_verified
        );
    }
    let state = match (workflow.phase, workflow.switched) {
        (Phase::Finished, true) => WorkflowState::Completed,
        (Phase::Finished, false) => WorkflowState::Cancelled,
        _ if workflow.is_unverified() => WorkflowState::Stopped,
        (Phase::Cleaning, true) => WorkflowState::Completing,
        (Phase::Cleaning, false) => WorkflowState::Cancelling,
        (Phase::Switching, _) => WorkflowState::Switching,
        _ if workflow.error.is_some() => WorkflowState::Stopped,
        _ if progress.step() == Step::Comparing => WorkflowState::Comparing,
        _ if let Some((state, _)) = status => state,
        (_, true) => WorkflowState::Switched,
        _ if is_unknown => WorkflowState::Unknown("unknown".to_owned()),
        _ if progress.step() == Step::Copying => WorkflowState::Copying,
        _ if progress.step() == Step::Preparing => WorkflowState::Preparing,
        _ if is_copied && progress.waits_for.is_empty() => WorkflowState::Ready,
        _ => WorkflowState::CatchingUp,
    };
    WorkflowView {
        name: workflow.name(),
        workflow: Some(workflow.clone().into()),
        state: state.to_string(),
        progress: Some(progress),
        is_outdated: reports.is_empty() && !workflow.is_finished(),
    }
}

/// A shard's size and load, as its primary has last reported them.
pub fn shard_usage<'a>(state: &State, health: &'a Health, shard: &Shard) -> Option<&'a ShardUsage> {
    let set = &state.replica_sets.get(&shard.replica_set)?.value;
    let reports = health
        .get(set.primary.as_ref()?)?
        .report
        .workflows
        .as_ref()?;
    let schema = shard.schema_name();
    reports.shards.iter().find(|it| it.schema == schema)
}
