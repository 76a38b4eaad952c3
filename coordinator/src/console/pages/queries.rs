//! The queries page: the kinds of statements that cost most.

use std::cmp::Reverse;

use maud::{Markup, html};
use vt_proto::{
    inspection::ORDERS,
    text::{duration_text, microseconds_text, rate_text},
    wire::StatementKind,
};

use super::{fleet::load_graphs, sessions::left_out};
use crate::console::{
    parts::{button, encoded, statement, table},
    view::{Page, View},
};

pub fn page(view: &View<'_>) -> Page {
    let (all, since, filter) = (
        &view.activity.statements,
        view.field("since"),
        view.field("q"),
    );
    let order = ORDERS
        .into_iter()
        .find(|(name, _)| *name == view.field("by"));
    let (by, figure) = order.unwrap_or(ORDERS[0]);
    let words = |it: &StatementKind| format!("{} {} {} {}", it.text, it.database, it.user, it.id);
    let mut kinds = Vec::from_iter(all.iter().filter(|it| view.shows(|| words(it))));
    kinds.sort_by_key(|it| Reverse(figure(it)));
    let all_us = all.iter().map(StatementKind::cost_us).sum();
    let choice = |label: &str, by_now: &str, since_now: &str| {
        let address = format!(
            "/queries?by={by_now}&since={}&q={}",
            encoded(since_now),
            encoded(filter)
        );
        html! { " " @if (by_now, since_now) == (by, since) { strong { (label) } } @else { a href=(address) { (label) } } }
    };
    let shows_shards = kinds.iter().any(|it| it.asked_several_shards());
    let mut columns =
        "Share of time|Statement|User|Per second|Count|Errors|Rows|Average|p99".to_owned();
    if shows_shards {
        columns.push_str("|Shards per run|Rows shipped");
    }
    Page {
        title: match all.first() {
            Some(first) => format!("The most costly statement takes {} % of the time", first.share(all_us)),
            None => "No statement has run lately".to_owned(),
        },
        summary: "Statements are shown without their literals. The same in a terminal: `vtctl top`, `vtctl queries top`.".to_owned(),
        tools: html! {
            form role="search" {
                input type="hidden" name="by" value=(by);
                input type="hidden" name="since" value=(since);
                label { "Filter " input #filter type="search" name="q" value=(filter) aria-keyshortcuts="/"; }
            }
        },
        body: html! {
            (left_out(view))
            (rules(view))
            (load_graphs(view))
            p.choices { span.q { "Count" } (choice("the last minute or two", by, "")) (choice("since each router started", by, "start")) }
            p.choices { span.q { "Sort by" } @for (name, _) in ORDERS { (choice(name, name, since)) } }
            (table("Statements", &columns, kinds, |it| html! {
                td.nw.share {
                    svg width="50" height="10" aria-hidden="true" { rect.bar width=(it.share(all_us).div_ceil(2)) height="10" {} }
                    (it.share(all_us)) " %"
                }
                td.long {
                    (statement(it.shown()))
                    @if it.asked_several_shards() && !it.advice.is_empty() { div.q { "Advice: " (it.advice) } }
                    @if !it.id.is_empty() { (actions(view, it)) }
                }
                td.nw { (it.user) @if !it.database.is_empty() { span.q { " in " (it.database) } } }
                td { (rate_text(it.per_s)) }
                td { (it.count) }
                td.warn[it.errors > 0] { (it.errors) }
                td { (it.rows) }
                td.nw { (microseconds_text(it.average_us())) }
                td.nw { (microseconds_text(it.p99_us)) }
                @if shows_shards {
                    td { (rate_text(it.average_shards())) }
                    td { (it.rows_shipped) }
                }
            }))
        },
    }
}

fn actions(view: &View<'_>, kind: &StatementKind) -> Markup {
    let age_ms = view
        .sight
        .status
        .now
        .unix_ms
        .saturating_sub(kind.first_seen_unix_ms);
    html! {
        div {
            span.q { (kind.id) ", first seen " (duration_text(age_ms)) " ago, holds " (kind.connections) " connections " }
            (button(view, "block", &kind.id, "Block"))
            (button(view, "limit", &kind.id, "Limit"))
        }
    }
}

/// Only for operators, because rules may name users.
fn rules(view: &View<'_>) -> Markup {
    let now_ms = view.sight.status.now.unix_ms;
    let all = view.state().query_rules.values().map(|it| &it.value);
    let rules = Vec::from_iter(all.filter(|it| view.may_act() && !it.has_expired(now_ms)));
    html! {
        @if !rules.is_empty() {
            (table("Rules", "Rule|Applies to|Action|Ends|Reason|Remove", rules, |it| html! {
                td { (it.id) }
                td.long { (it.conditions()) }
                td.nw { (it.effect()) }
                td.nw { @if it.until_unix_ms == 0 { "never" } @else { "in " (duration_text(it.until_unix_ms - now_ms)) } }
                td.long { (it.reason) }
                td { (button(view, "unblock", it.id.to_string(), "Remove")) }
            }))
        }
    }
}
