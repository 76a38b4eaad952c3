//! The workflows page: what is being copied, how far it is, and what it waits for.

use maud::html;
use vt_coordinator_core::workflow::{self, Situation};
use vt_proto::{
    text::duration_text,
    workflow::{Kind, Phase, Workflow, progress_text},
};

use crate::console::{
    parts::{filter, link, sentence, statement, table, time},
    view::{Page, View},
};

pub fn page(view: &View<'_>) -> Page {
    let all = || view.state().workflows.values().rev().map(|it| &it.value);
    let running = all().filter(|it| !it.is_finished());
    let title = match (
        running.clone().find(|it| it.error.is_some()),
        running.count(),
    ) {
        (Some(stopped), _) => format!("Workflow {} has stopped", stopped.name()),
        (None, 0) => "No workflow is running".to_owned(),
        (None, 1) => "1 workflow is running".to_owned(),
        (None, count) => format!("{count} workflows are running"),
    };
    let cells = |workflow: &Workflow| {
        let shown = workflow::view(Situation {
            state: view.state(),
            health: view.sight.core.health(),
            now: view.sight.status.now,
            workflow,
        });
        let report = shown.progress.clone().unwrap_or_default();
        let notes = [
            workflow.error.as_ref(),
            Some(&report.waits_for),
            Some(&workflow.switch_failure),
        ];
        let note = notes
            .into_iter()
            .flatten()
            .find(|it| !it.is_empty() && !workflow.is_finished());
        html! {
            td { (shown.name) }
            td { (link("keyspace", &workflow.keyspace)) }
            td { @match &workflow.kind {
                Kind::AlterTable(alter) => (statement(&view.sql(&alter.text()))),
                other => (other),
            } }
            td { (time(workflow.created_ms)) }
            td { (shown.state) }
            td { (progress_text(&shown)) }
            td { @if workflow.phase == Phase::Running && workflow.error.is_none() { @if shown.is_outdated { "unknown" } @else { (duration_text(report.lag_ms)) } } }
            td { @if let Some(note) = note { (sentence(view.private(note))) } }
        }
    };
    let columns = "Name|Keyspace|Change|Started (UTC)|State|Progress|Lag|Waits for";
    Page {
        title,
        summary: "`vtctl schema apply`, `vtctl keyspace shard` and `vtctl shard move` start workflows. Steer them with `vtctl workflow`.".to_owned(),
        tools: filter(view),
        body: table("Workflows", columns, all().filter(|it| view.shows(|| it.name())), cells),
    }
}
