//! The page of a tablet: its current and desired state, findings and events.

use maud::{Markup, html};
use vt_coordinator_core::{findings::headline, log::command::RecordKey};
use vt_proto::{
    desired::Goal,
    ids::TabletAlias,
    text::{bytes_text, duration_text, version_text},
    topology::{ReplicaSet, Tablet, TabletKind},
};

use crate::console::{
    graph::{BYTES, MILLISECONDS, graphs},
    parts::{button, condition, events, facts, link, notes, or_dash, sentence, table},
    view::{Page, View},
};

pub const COLUMNS: &str = "Tablet|Host|Role|State|MySQL|Lag|Acknowledges|Disk left|Last report";

pub fn row(view: &View<'_>, set: &ReplicaSet, tablet: &Tablet) -> Markup {
    let (sight, alias) = (view.sight, &tablet.alias);
    let (report, key) = (sight.report(alias), RecordKey::Tablet(alias.clone()));
    let age = sight.core.health().age_ms(alias, sight.status.now);
    html! {
        th.nw scope="row" { (link("tablet", alias)) }
        td { (tablet.mysql.host) ":" (tablet.mysql.port) }
        td {
            @if set.primary.as_ref() == Some(alias) { strong { "primary" } }
            @else if tablet.kind == TabletKind::Rdonly { "rdonly" }
            @else { "replica" }
        }
        td.nw { (condition(view, view.found.findings.iter().find(|it| it.subject == key))) }
        td { (or_dash(report.and_then(|it| it.mysql_version).map(version_text))) }
        td.nw { (or_dash(report.and_then(|it| it.replication.as_ref()?.lag_ms).map(duration_text))) }
        td { @if sight.acknowledging(set).any(|it| it == alias) { "yes" } @else { "-" } }
        td.nw { (or_dash(report.and_then(|it| it.disk_free_bytes).map(bytes_text))) }
        td.nw { (or_dash(age.map(|ms| format!("{} ago", duration_text(ms))))) }
    }
}

fn wanted(goal: &Goal) -> String {
    match goal {
        Goal::Replica { source_alias, .. } => return format!("replica of {source_alias}"),
        Goal::Standby => "waiting for a first primary",
        Goal::Primary { .. } => "primary",
        Goal::Demote { .. } => "switching over",
        Goal::Revoke => "detached from the old primary",
        Goal::Fence | Goal::Reveal { .. } => "closed",
    }
    .to_owned()
}

pub fn page(view: &View<'_>, alias: &TabletAlias) -> Option<Page> {
    let tablet = &view.state().tablets.get(alias)?.value;
    let set = &view.state().replica_sets.get(&tablet.replica_set)?.value;
    let (report, key, name) = (
        view.sight.report(alias),
        RecordKey::Tablet(alias.clone()),
        alias.to_string(),
    );
    let lost = report.into_iter().flat_map(|it| &it.lost);
    Some(Page {
        title: headline(view.found.findings.iter().find(|it| it.subject == key))
            .unwrap_or_else(|| format!("{alias} is healthy")),
        summary: format!("The same in a terminal: `vtctl tablet show {alias}`."),
        tools: if view.state().drains.contains_key(alias) {
            button(view, "undrain", alias, "Undrain")
        } else {
            button(view, "drain", alias, "Drain")
        },
        body: html! {
            p { "In replica set " (link("replica-set", &set.name)) }
            (notes(view, |it| it.subject == key))
            (facts(&[
                ("Desired state", or_dash(view.sight.core.desired(alias).map(|it| wanted(&it.goal)))),
                ("Promised epoch", or_dash(report.map(|it| it.promised))),
                ("Starts of mysqld", or_dash(report.map(|it| it.incarnation))),
                ("Router", or_dash(tablet.router.as_ref().map(|it| format!("{}:{}", it.host, it.port)))),
            ]))
            (table("Now", COLUMNS, [tablet], |it| row(view, set, it)))
            @if let Some(it) = view.history.tablets.get(alias) {
                (graphs(&[
                    ("Lag", &it.lag_ms, report.and_then(|it| Some(it.replication.as_ref()?.lag_ms? as f64)), MILLISECONDS),
                    ("Disk left", &it.disk_free_bytes, report.and_then(|it| Some(it.disk_free_bytes? as f64)), BYTES),
                ]))
            }
            h2 { "Executed transactions" }
            p.mono { (sentence(&or_dash(report.and_then(|it| Some(&it.gtid.as_ref()?.executed))))) }
            (table("Lost transactions", "Cut at|Epoch|Transactions|Saved in", lost, |it| html! {
                td { (it.cut_at) } td { (it.epoch) } td { (it.transactions) } td.mono { (it.directory) }
            }))
            (events(view, "What happened", 20, |it| it.subject.ends_with(&name) || it.message.contains(&name)))
        },
    })
}
