//! The first page: whether applications are affected, the current findings with their next steps, load, and all replica sets.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use vt_coordinator_core::findings::{Finding, headline};
use vt_proto::{
    audit::Severity,
    text::{bytes_text, duration_text},
    topology::ReplicaSet,
    wire::Count,
};

use super::sessions::left_out;
use crate::api::oncall::overview;
use crate::console::{
    graph::{MICROSECONDS, NUMBER, graphs},
    impact::{Effect, Impact, impacts, verdict},
    parts::{condition, events, facts, filter, link, notes, or_dash, sentence, table},
    view::{Page, View},
};

pub fn page(view: &View<'_>) -> Page {
    let (sight, findings) = (view.sight, &view.found.findings);
    let mut worst = BTreeMap::new();
    for finding in findings
        .iter()
        .take_while(|it| it.severity < Severity::Note)
    {
        worst.entry(finding.set.as_ref()).or_insert(finding);
    }
    let sets = view
        .state()
        .replica_sets
        .values()
        .map(|it| (&it.value, worst.get(&Some(&it.value.name)).copied()));
    let mut sets: Vec<_> = sets
        .filter(|(set, worst)| view.shows(|| words(view, set, *worst)))
        .collect();
    sets.sort_by_key(|(_, worst)| worst.map_or(Severity::Note, |it| it.severity));
    let counts = overview(sight, view.found);
    let of = |count: Option<Count>| {
        or_dash(
            count
                .filter(|_| sight.status.is_leader)
                .map(|it| format!("{} of {}", it.well, it.all)),
        )
    };
    let columns =
        "Name|State|Serves|Primary|Tablets up|Transactions/s|Lag|Disk left|Verified backup";
    let impacts = impacts(view);
    let (title, summary) = answer(view, &impacts);
    Page {
        title,
        summary,
        tools: filter(view),
        body: html! {
            (notes(view, |_| true))
            (left_out(view))
            @if !impacts.is_empty() { (applications(view, &impacts)) }
            (facts(&[
                ("Healthy replica sets", of(counts.replica_sets)),
                ("Tablets reporting", of(counts.tablets)),
                ("Coordinators", of(counts.coordinators)),
                ("Keyspaces", view.state().keyspaces.len().to_string()),
                ("Shards", view.state().shards.len().to_string()),
                ("Cells", view.state().cells.len().to_string()),
            ]))
            (load_graphs(view))
            (table("Replica sets", columns, sets, |(set, worst)| row(view, set, worst)))
            (events(view, "What changed", 8, |_| true))
        },
    }
}

/// The page's title, which says whether applications are affected, and the summary line below it.
fn answer(view: &View<'_>, impacts: &[Impact<'_>]) -> (String, String) {
    let (problem, activity) = (headline(view.found.findings.first()), view.activity);
    let mut tablets = view.state().tablets.values().map(|it| &it.value);
    let hears_all = activity.silent.is_empty()
        && activity.routers > 0
        && tablets.all(|it| it.router.is_none() || view.sight.report(&it.alias).is_some());
    let unaffected = if !hears_all {
        "Some routers do not answer. At the others, no statement fails or waits."
    } else if !activity.unknown_lock_waits.is_empty() {
        "No statement fails, but some are slow, and may wait for a lock."
    } else {
        "No statement fails or waits."
    };
    let knows_all = hears_all && activity.unknown_lock_waits.is_empty() && view.has_heard_all;
    let (title, summary) = match (verdict(impacts), problem) {
        _ if view.state().replica_sets.is_empty() => (
            "No agent has reported yet".to_owned(),
            "Start `vt-agent` on the hosts of a replica set.",
        ),
        (Some(verdict), _) => (verdict, "The table of keyspaces below names the cause."),
        (None, Some(problem)) => (problem, unaffected),
        (None, None) if knows_all => ("All is well".to_owned(), unaffected),
        (None, None) => (
            "No problem is known, but some answers are missing".to_owned(),
            unaffected,
        ),
    };
    (title, summary.to_owned())
}

fn applications(view: &View<'_>, impacts: &[Impact<'_>]) -> Markup {
    let columns = "Keyspace|Statements|Per second|Failures/s|Held by routers|Wait for a lock|Others over 1 s|Cause";
    let shown = impacts
        .iter()
        .filter(|it| view.shows(|| it.load.keyspace.clone()));
    table("Applications", columns, shown, |impact| {
        let load = &impact.load;
        html! {
            th scope="row" { @if load.keyspace.is_empty() { "(no database)" } @else { (link("keyspace", &load.keyspace)) } }
            td { @match impact.effect() {
                Effect::Fail => span.bad { "fail" },
                Effect::Wait => span.bad { "wait" },
                Effect::None => span.q { "run" },
            } }
            td { (NUMBER.text(Some(load.statements_per_s))) }
            td { (NUMBER.text(Some((load.failures_per_s * 10.0).ceil() / 10.0))) }
            td { (load.held) }
            td { (load.lock_waits) }
            td { (load.slow - load.lock_waits) }
            td { @match impact.cause {
                Some(cause) => a href={ "/" (cause.subject) } { (cause.id) " in " (cause.subject.name()) },
                None if load.lock_waits > 0 => a href="/sessions" { "a session that holds a lock" },
                None if load.held > 0 => a href="/events" { "a change of primary, or the switch of a workflow" },
                None if load.failures_per_s > 0.0 => a href="/events" { "a fault in the last 30 s, a query rule, or a router's limit" },
                None => "-",
            } }
        }
    })
}

/// The load graphs for all routers together.
pub fn load_graphs(view: &View<'_>) -> Markup {
    let (history, load) = (view.history, view.activity.load);
    graphs(&[
        (
            "Statements/s",
            &history.statements_per_s,
            load.map(|it| it.statements_per_s),
            NUMBER,
        ),
        (
            "p99 of the slowest router",
            &history.p99_us,
            load.map(|it| it.p99_us as f64),
            MICROSECONDS,
        ),
        (
            "Errors/s, including SQL errors",
            &history.errors_per_s,
            load.map(|it| it.errors_per_s),
            NUMBER,
        ),
        (
            "Clients",
            &history.clients,
            load.map(|it| it.clients as f64),
            NUMBER,
        ),
    ])
}

/// The keyspaces of a replica set.
pub fn serves(view: &View<'_>, set: &ReplicaSet) -> String {
    let shards = view.sight.core.members().shards_of(view.state(), &set.name);
    let names: BTreeSet<&str> = shards.map(|it| it.value.keyspace.as_str()).collect();
    or_dash((!names.is_empty()).then(|| Vec::from_iter(names).join(", ")))
}

fn words(view: &View<'_>, set: &ReplicaSet, worst: Option<&Finding>) -> String {
    let mut words = format!(
        "{} {} {}",
        set.name,
        serves(view, set),
        or_dash(worst.map(|it| it.id))
    );
    words.extend(
        view.sight
            .tablets(&set.name)
            .map(|it| format!(" {} {}", it.alias, it.mysql.host)),
    );
    words
}

fn row(view: &View<'_>, set: &ReplicaSet, worst: Option<&Finding>) -> Markup {
    let sight = view.sight;
    let reports: Vec<_> = sight
        .tablets(&set.name)
        .filter_map(|it| sight.report(&it.alias))
        .collect();
    let history = view.history.sets.get(&set.name);
    let rate = history.and_then(|it| it.transactions_per_s.last());
    let free = reports.iter().filter_map(|it| it.disk_free_bytes).min();
    let backup = sight
        .core
        .backups(&set.name, sight.status.now)
        .and_then(|it| it.newest_proven());
    html! {
        th scope="row" { (link("replica-set", &set.name)) }
        td.nw { (condition(view, worst)) }
        td { (sentence(&serves(view, set))) }
        td.nw { @if let Some(primary) = &set.primary { (link("tablet", primary)) } @else { "-" } }
        td { @if sight.status.is_leader { (reports.len()) } @else { "?" } " of " (sight.tablets(&set.name).count()) }
        td { (NUMBER.text(rate)) }
        td.nw { (or_dash(sight.lag_ms(&set.name).map(duration_text))) }
        td.nw { (or_dash(free.map(bytes_text))) }
        td.nw { (or_dash(backup.map(|it| view.ago(it.time_ms())))) }
    }
}
