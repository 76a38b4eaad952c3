//! The backups page: the points in time to which each replica set can be restored now.

use std::cmp::Reverse;

use maud::{Markup, html};
use vt_coordinator_core::findings::{Finding, headline};
use vt_proto::{
    audit::FindingId,
    ids::ReplicaSetName,
    text::{bytes_text, duration_text},
};

use crate::api::backups::of_set;
use crate::console::{
    parts::{button, filter, link, notes, or_dash, sentence, table, time},
    view::{Page, View},
};

fn word(state: impl std::fmt::Debug) -> String {
    format!("{state:?}").to_lowercase()
}

pub fn page(view: &View<'_>) -> Page {
    use FindingId::{BackupOld, BackupTrouble, NotBackedUp, RestoreGap};
    let state = view.state();
    let is_own =
        |it: &Finding| [RestoreGap, BackupOld, BackupTrouble, NotBackedUp].contains(&it.id);
    let shows = |set: &ReplicaSetName| view.shows(|| set.to_string());
    let contexts = state
        .replica_sets
        .keys()
        .filter_map(|it| view.sight.core.backups(it, view.sight.status.now));
    let proven = contexts.filter(|it| it.newest_proven().is_some()).count();
    let mut backups: Vec<_> = state
        .backups
        .values()
        .map(|it| &it.value)
        .filter(|it| shows(&it.set))
        .collect();
    backups.sort_by_key(|it| Reverse(it.time_ms()));
    let restores = state
        .restores
        .values()
        .rev()
        .map(|it| &it.value)
        .filter(|it| shows(&it.set));
    let columns = "Replica set|Restorable from (UTC)|Until|Verified|Restore time|Next backup";
    Page {
        title: headline(view.found.findings.iter().find(|it| is_own(it))).unwrap_or_else(|| {
            format!(
                "{proven} of {} replica sets have a verified backup",
                state.replica_sets.len()
            )
        }),
        summary:
            "Restore with `vtctl restore`; its `--dry-run` shows the exact point in time first."
                .to_owned(),
        tools: filter(view),
        body: html! {
            (notes(view, is_own))
            (table("Replica sets", columns, state.replica_sets.keys().filter(|it| shows(it)), |it| row(view, it)))
            (table("Restores", "Requested (UTC)|Replica set|Into|State", restores, |it| html! {
                td.nw { (time(it.asked_ms)) }
                td { (it.set) }
                td { (it.side.as_ref().map_or_else(|| word(it.kind), |side| side.into.to_string())) }
                td { (word(it.state)) @if let Some(error) = &it.error { ": " (sentence(view.private(error))) } }
            }))
            (table("Backups", "Id|Replica set|State|Size|Stored", backups, |it| html! {
                td.mono.nw { (it.id) }
                td { (it.set) }
                td { (word(it.state)) @if it.pinned { ", pinned" } @if let Some(error) = &it.error { ": " (sentence(view.private(error))) } }
                td.nw { (or_dash(it.copy.as_ref().map(|it| bytes_text(it.bytes_data)))) }
                td.nw { (or_dash(it.copy.as_ref().map(|it| bytes_text(it.bytes_stored)))) }
            }))
        },
    }
}

fn row(view: &View<'_>, set: &ReplicaSetName) -> Markup {
    let context = view.sight.core.backups(set, view.sight.status.now);
    let known = context
        .map(|it| of_set(&it, &(view.scan)(set)))
        .unwrap_or_default();
    html! {
        th scope="row" { (link("replica-set", set)) }
        td.nw { (or_dash(known.from_ms.map(|ms| time(ms.next_multiple_of(1_000))))) }
        td.nw { (or_dash(known.until_ms.map(|ms| view.ago(ms)))) }
        td.nw { (or_dash(known.verified_ms.map(|ms| view.ago(ms)))) }
        td.nw { (or_dash(known.restore_ms.map(duration_text))) }
        td.nw {
            (or_dash(known.next_backup_ms.map(time))) " "
            @if !view.state().stores.is_empty() { (button(view, "backup", set, "Back up now")) }
        }
    }
}
