//! The overview page: current findings with their next steps, load, and all replica sets.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use vt_coordinator_core::findings::{Finding, headline};
use vt_proto::{
    audit::Severity,
    text::{bytes_text, duration_text},
    topology::ReplicaSet,
    wire::Count,
};

use crate::api::oncall::overview;
use crate::console::{
    graph::{MICROSECONDS, NUMBER, graphs},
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
    Page {
        title: headline(findings.first()).unwrap_or_else(|| "All is well".to_owned()),
        summary: match view.state().replica_sets.is_empty() {
            true => "No agent has reported yet. Start `vt-agent` on the hosts of a replica set."
                .to_owned(),
            false => format!("{} replica sets are healthy.", of(counts.replica_sets)),
        },
        tools: filter(view),
        body: html! {
            (notes(view, |_| true))
            (facts(&[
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

/// Of all routers together.
pub fn load_graphs(view: &View<'_>) -> Markup {
    let history = view.history;
    graphs(&[
        ("Statements/s", &history.statements_per_s, NUMBER),
        ("p99 of the slowest router", &history.p99_us, MICROSECONDS),
        ("Errors/s", &history.errors_per_s, NUMBER),
        ("Clients", &history.clients, NUMBER),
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
        td { (reports.len()) " of " (sight.tablets(&set.name).count()) }
        td { (or_dash(rate.map(NUMBER))) }
        td.nw { (or_dash(sight.lag_ms(&set.name).map(duration_text))) }
        td.nw { (or_dash(free.map(bytes_text))) }
        td.nw { (or_dash(backup.map(|it| view.ago(it.time_ms())))) }
    }
}
