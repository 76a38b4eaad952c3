//! The page of a replica set: its primary, how it was chosen, and how many replicas can fail.

use maud::{Markup, html};
use vt_coordinator_core::{
    failover::{table::PhaseName, timeline::PHASES_MS},
    findings::{Finding, headline},
    log::command::RecordKey,
};
use vt_proto::{
    audit::{EventKind, EvidenceName},
    ids::ReplicaSetName,
    text::duration_text,
    topology::{AuditEvent, Phase, ReplicaSet},
};

use super::{fleet::serves, tablet};
use crate::console::{
    graph::{MILLISECONDS, NUMBER, graphs},
    parts::{button, events, facts, link, notes, or_dash, sentence, table},
    view::{Page, View},
};

/// The width of the bar that shows the phases of a change of primary.
const BAR_WIDTH: u64 = 240;
const FAILURE_SHOWN_MS: u64 = 600_000;

pub fn page(view: &View<'_>, name: &ReplicaSetName) -> Option<Page> {
    let set = &view.state().replica_sets.get(name)?.value;
    let is_own = |it: &Finding| it.set.as_ref() == Some(name);
    let subject = RecordKey::ReplicaSet(name.clone()).to_string();
    let acks = set.durability.acks() as usize;
    let is_held = view
        .state()
        .hold(name, view.sight.status.now.unix_ms)
        .is_some();
    let well = || {
        if view.has_heard_all {
            format!("{name} is healthy")
        } else {
            format!("No problem of {name} is known yet")
        }
    };
    Some(Page {
        title: headline(view.found.findings.iter().find(|it| is_own(it))).unwrap_or_else(well),
        summary: format!("The same in a terminal: `vtctl status {name}`, `vtctl why {name}`."),
        tools: html! {
            (button(view, "switchover", name, "Move the primary"))
            (button(view, "durability", name, "Durability"))
            @if is_held { (button(view, "release", name, "End the hold")) } @else { (button(view, "hold", name, "Hold failovers")) }
        },
        body: html! {
            (switchover(view, set, &subject))
            (notes(view, is_own))
            (facts(&[
                ("Primary", or_dash(set.primary.as_ref())),
                ("Phase", PhaseName::of(&set.phase).to_string()),
                ("Epoch", set.epoch.to_string()),
                ("Each write is on", format!("{} hosts", acks + 1)),
                ("Replicas to spare", view.sight.acknowledging(set).count().saturating_sub(acks).to_string()),
                ("Serves", serves(view, set)),
            ]))
            (table("Tablets", tablet::COLUMNS, view.sight.tablets(name), |it| tablet::row(view, set, it)))
            @if let Some(it) = view.history.sets.get(name) {
                (graphs(&[
                    ("Transactions/s", &it.transactions_per_s, it.transactions_per_s.last(), NUMBER),
                    ("Lag of the slowest replica", &it.lag_ms, view.sight.lag_ms(name).map(|it| it as f64), MILLISECONDS),
                ]))
            }
            .two {
                section { (last_change(view, set, &subject)) }
                section {
                    (table("Previous primaries", "Epoch|Primary", set.history.iter().rev().take(5), |it| html! {
                        td { (it.epoch) } td { (link("tablet", &it.primary)) }
                    }))
                }
            }
            (events(view, "What was decided, and why", 20, |it| it.subject == subject))
        },
    })
}

/// Says that a switchover is under way, or that the last one has failed lately.
fn switchover(view: &View<'_>, set: &ReplicaSet, subject: &str) -> Markup {
    let events = view.state().events.iter().rev().map(|(_, event)| event);
    let now_ms = view.sight.status.now.unix_ms;
    let mut recent =
        events.take_while(|it| now_ms.saturating_sub(it.time_unix_ms) <= FAILURE_SHOWN_MS);
    let last = recent.find(|it| it.subject == subject && it.kind.starts_with("switchover."));
    html! {
        @if let Phase::Switching { candidate, .. } = &set.phase {
            p.warn { "A switchover to " (candidate) " is under way." }
        } @else if let Some(event) = last.filter(|it| it.kind == EventKind::SwitchoverTakenBack) {
            p.bad { "The primary has not moved, " (view.ago(event.time_unix_ms)) ": " (sentence(&view.event(event).message)) "." }
        }
    }
}

fn said(event: &AuditEvent, name: EvidenceName) -> Option<u64> {
    event
        .evidence
        .iter()
        .find(|(it, _)| *it == name)?
        .1
        .parse()
        .ok()
}

/// How long each phase of the last change of primary took.
fn last_change(view: &View<'_>, set: &ReplicaSet, subject: &str) -> Markup {
    let own = view
        .state()
        .events
        .iter()
        .map(|(_, event)| event)
        .filter(|it| it.subject == subject);
    let (mut phases, mut total) = (Vec::new(), 0);
    for event in own.filter(|it| said(it, EvidenceName::Epoch) == Some(set.epoch.0)) {
        for (name, ms) in PHASES_MS
            .into_iter()
            .filter_map(|name| Some((name, said(event, name)?)))
        {
            phases.push((name, total, ms));
            total += ms;
        }
        if said(event, EvidenceName::EstablishingMs).is_some() {
            break;
        }
    }
    let scaled = |ms: u64| ms * BAR_WIDTH / total.max(1);
    table(
        &format!("How epoch {} began", set.epoch),
        "Phase|Took|Share",
        phases,
        |(name, start, ms)| {
            html! {
                td { (name.word().trim_end_matches("_ms")) }
                td.nw { (duration_text(ms)) }
                td {
                    svg width=(BAR_WIDTH + 1) height="18" aria-hidden="true" {
                        rect.bar x=(scaled(start)) y="4" width=(scaled(ms).max(1)) height="10" {}
                    }
                }
            }
        },
    )
}
