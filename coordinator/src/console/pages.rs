//! Maps URLs to pages, and renders the layout around them.

use maud::{DOCTYPE, Markup, html};
use vt_proto::{text::duration_text, wire::PageResponse};

use super::{
    act, ask,
    parts::sentence,
    view::{Page, View, Visitor},
};

mod backups;
mod coordinators;
mod events;
mod fleet;
mod keyspaces;
mod manual;
mod queries;
mod replica_set;
pub mod sessions;
mod tablet;
mod users;
mod workflows;

const MENU: [(&str, &str); 9] = [
    ("/", "Fleet"),
    ("/keyspaces", "Keyspaces"),
    ("/queries", "Queries"),
    ("/sessions", "Sessions"),
    ("/backups", "Backups"),
    ("/workflows", "Workflows"),
    ("/events", "Events"),
    ("/users", "Users"),
    ("/coordinators", "Coordinators"),
];

pub fn render(view: &View<'_>) -> PageResponse {
    let path = view.request.path.trim_start_matches('/');
    let (kind, name) = path.split_once('/').unwrap_or((path, ""));
    let notice = |title: &str, summary: &str| Page {
        title: title.to_owned(),
        summary: summary.to_owned(),
        ..Page::default()
    };
    let is_public = matches!(kind, "" | "findings");
    let (status, page) = if kind == "sign-in" || (view.visitor == Visitor::Unknown && !is_public) {
        (
            403,
            notice(
                "Sign in first",
                "Run `vtctl console` and open the link that it prints. A link lasts 12 hours.",
            ),
        )
    } else if kind == "do" && !view.may_act() {
        (
            403,
            notice(
                "You cannot change anything now",
                "Changes need the role operator, and the coordinators must have a leader.",
            ),
        )
    } else {
        match find(view, kind, name) {
            Some(page) => (if view.refusal.is_some() { 409 } else { 200 }, page),
            None => (
                404,
                notice(
                    "There is no such page",
                    "It may have been deleted: see Events.",
                ),
            ),
        }
    };
    PageResponse {
        status,
        // A refusal stays live too: a coordinator that has just started cannot check a cookie yet.
        html: frame(view, &page, !matches!(kind, "do" | "sign-in")).into_string(),
        location: String::new(),
    }
}

fn find(view: &View<'_>, kind: &str, name: &str) -> Option<Page> {
    match kind {
        "" | "cell" => Some(fleet::page(view)),
        "replica-set" => replica_set::page(view, &name.parse().ok()?),
        "tablet" => tablet::page(view, &name.parse().ok()?),
        "keyspaces" => Some(keyspaces::all(view)),
        "keyspace" => keyspaces::one(view, &name.parse().ok()?),
        "queries" | "query-rule" => Some(queries::page(view)),
        "sessions" => Some(sessions::page(view)),
        "backups" => Some(backups::page(view)),
        "workflows" | "workflow" => Some(workflows::page(view)),
        "events" => Some(events::all(view)),
        "event" => events::one(view, name.parse().ok()?),
        "users" => Some(users::page(view)),
        "coordinators" | "coordinator" => Some(coordinators::page(view)),
        "findings" => Some(manual::page()),
        "do" => ask::page(view, name),
        _ => None,
    }
}

fn frame(view: &View<'_>, page: &Page, is_live: bool) -> Markup {
    let status = view.sight.status;
    let cluster = status
        .cluster_id
        .rsplit_once('-')
        .map_or("Vitrail", |(name, _)| name);
    let title = if status.is_leader {
        &page.title
    } else {
        "No leading coordinator answers"
    };
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width";
                title { (cluster) ": " (title) }
                link rel="stylesheet" href="/console.css";
                script src="/console.js" {}
            }
            body {
                a.skip href="#main" { "Skip to content" }
                header.top {
                    strong { (cluster) }
                    nav aria-label="Pages" {
                        @for (path, name) in MENU {
                            a href=(path) aria-current=[(view.request.path == path).then_some("page")] { (name) }
                        }
                    }
                    span #age.q role="status" {}
                    @match &view.visitor {
                        Visitor::Unknown => a href="/sign-in" { "Sign in" },
                        Visitor::Local => {},
                        Visitor::Holder(holder) => {
                            span.who { (holder) }
                            form method="post" action="/sign-out" { button.plain { "Sign out" } }
                        },
                    }
                    button #theme.plain type="button" hidden { "Light or dark" }
                }
                main #main data-live[is_live] {
                    .head {
                        div {
                            h1 { (title) }
                            @if status.is_leader { p.sub { (sentence(&page.summary)) } } @else {
                                p.bad { "Start a majority of the coordinators. Until then queries continue, but nothing fails over." }
                                p.sub {
                                    "This page shows the last known state of coordinator " (status.id) ", which gets no reports from tablets. "
                                    @match view.found.without_leader_ms() {
                                        Some(age_ms) => { "It last had a leader " (duration_text(age_ms)) " ago." },
                                        None => { "It has had no leader since it started." },
                                    }
                                }
                            }
                        }
                        div { (page.tools) }
                    }
                    @if let Some(outcome) = act::outcome(view.field("done")) { p role="status" { (outcome) } }
                    (page.body)
                }
            }
        }
    }
}
