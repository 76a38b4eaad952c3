//! The keyspace pages: their tables, where each shard is stored, and the progress of schema changes.

use std::collections::BTreeSet;

use maud::html;
use vt_coordinator_core::{
    findings::Finding,
    log::{command::RecordKey, vschema},
    workflow::shard_usage,
};
use vt_proto::{
    ids::{KeyspaceName, ReplicaSetName},
    text::{bytes_text, or_dash},
    topology::SchemaChangeStatus,
};

use crate::console::{
    parts::{condition, filter, link, notes, sentence, table},
    tables,
    view::{Page, View},
};

fn homes<'a>(view: &View<'a>, name: &'a KeyspaceName) -> BTreeSet<&'a ReplicaSetName> {
    view.state()
        .shards_in(name)
        .map(|it| &it.value.replica_set)
        .collect()
}

fn is_of(
    view: &View<'_>,
    finding: &Finding,
    name: &KeyspaceName,
    homes: &BTreeSet<&ReplicaSetName>,
) -> bool {
    match &finding.subject {
        RecordKey::Keyspace(it) => it == name,
        RecordKey::Workflow(id) => view
            .state()
            .workflows
            .get(id)
            .is_some_and(|it| it.value.involves(name)),
        _ => finding.set.as_ref().is_some_and(|set| homes.contains(set)),
    }
}

pub fn all(view: &View<'_>) -> Page {
    let state = view.state();
    let names = state
        .keyspaces
        .keys()
        .filter(|it| view.shows(|| it.to_string()));
    Page {
        title: format!(
            "Keyspaces: {}, shards: {}",
            state.keyspaces.len(),
            state.shards.len()
        ),
        summary:
            "Create one with `vtctl keyspace create`, or from a dump with `vtctl keyspace import`."
                .to_owned(),
        tools: filter(view),
        body: html! {
            (table("Keyspaces", "Name|State|Shards|Replica sets", names, |name| html! {
                @let homes = homes(view, name);
                th scope="row" { (link("keyspace", name)) }
                td { (condition(view, view.found.findings.iter().find(|it| is_of(view, it, name, &homes)))) }
                td { (state.shards_in(name).count()) }
                td { (sentence(&Vec::from_iter(homes.iter().map(|it| it.as_str())).join(", "))) }
            }))
            (table("Routing rules", "Table|Routed to", vschema::rules(state), |rule| html! {
                td { (rule.from_table) } td { (rule.to_tables.first().map_or("disabled", String::as_str)) }
            }))
        },
    }
}

pub fn one(view: &View<'_>, name: &KeyspaceName) -> Option<Page> {
    let state = view.state();
    state.keyspaces.get(name)?;
    let (homes, shards) = (homes(view, name), state.shards_in(name).map(|it| &it.value));
    let changes = state
        .schema_changes
        .values()
        .rev()
        .map(|it| &it.value)
        .filter(|it| it.keyspace == *name);
    Some(Page {
        title: match (homes.first(), homes.len()) {
            (Some(home), 1) => format!("{name} is on {home}"),
            (_, count) => format!("{name} is on {count} replica sets"),
        },
        summary: format!(
            "The same in a terminal: `vtctl shard list {name}`, `vtctl vschema show {name}`."
        ),
        body: html! {
            (notes(view, |it| is_of(view, it, name, &homes)))
            (tables::of_keyspace(view, name))
            (table("Schema changes", "Number|State|Statements", changes.take(10), |change| html! {
                td { (change.id) }
                td {
                    @match &change.status {
                        SchemaChangeStatus::Pending => span.warn { "under way" },
                        SchemaChangeStatus::Done => "done on all shards",
                        SchemaChangeStatus::Failed { error } => { span.bad { "failed: " } (sentence(view.private(error))) },
                    }
                }
                td.mono.long { (sentence(&Vec::from_iter(change.statements.iter().map(|it| view.sql(it))).join("; "))) }
            }))
            (table("Shards", "Range|Replica set|Schema|Size|Rows read/s|Rows written/s", shards, |shard| html! {
                @let usage = shard_usage(state, view.sight.core.health(), shard);
                td { (shard.range) } td { (link("replica-set", &shard.replica_set)) } td.mono { (shard.schema_name()) }
                td { (or_dash(usage.map(|it| bytes_text(it.bytes)))) }
                td { (or_dash(usage.map(|it| it.rows_read_per_s))) }
                td { (or_dash(usage.map(|it| it.rows_written_per_s))) }
            }))
        },
        tools: filter(view),
    })
}
