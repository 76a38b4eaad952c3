//! The events page: what happened, who requested it, and the evidence.

use maud::html;
use vt_proto::topology::AuditEvent;

use crate::console::{
    parts::{events, filter, table, time},
    view::{Page, View},
};

pub fn all(view: &View<'_>) -> Page {
    let words = |it: &AuditEvent| {
        let mut words = format!("{} {} {}", it.subject, it.kind, it.message);
        words.extend(it.evidence.iter().flat_map(|(_, value)| [" ", value]));
        words
    };
    let newest = view.state().events.back();
    Page {
        title: newest.map_or_else(
            || "Nothing has happened yet".to_owned(),
            |(_, it)| format!("The last event was {}", view.ago(it.time_unix_ms)),
        ),
        summary:
            "Filter by subject, kind or requester. Click the time of an event to see its evidence."
                .to_owned(),
        tools: filter(view),
        body: events(view, "Newest first", usize::MAX, |it| {
            view.shows(|| words(it))
        }),
    }
}

pub fn one(view: &View<'_>, number: u64) -> Option<Page> {
    let (_, event) = view.state().events.iter().find(|(it, _)| *it == number)?;
    let event = view.event(event);
    Some(Page {
        title: format!("{}: {}", event.subject, event.kind),
        summary: format!("Event {number}, {} UTC.", time(event.time_unix_ms)),
        body: html! {
            p { (event.message) }
            (table("Evidence", "What|Value", &event.evidence, |(name, value)| html! {
                th scope="row" { (name) } td.long { (value) }
            }))
        },
        ..Page::default()
    })
}
