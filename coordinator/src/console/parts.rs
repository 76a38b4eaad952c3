//! Components that several pages share: tables, links, findings, events.

use std::fmt::Display;

use chrono::DateTime;
use maud::{Markup, html};
use vt_coordinator_core::findings::Finding;
pub use vt_proto::text::or_dash;
use vt_proto::{audit::Severity, topology::AuditEvent};

use super::view::View;

/// The most rows that a table shows. The filter finds the others.
const ROWS_MAX: usize = 200;
const NOTES_MAX: usize = 12;
/// The length limit of a sentence in a list, since GTID sets can be long.
const TEXT_BYTES_MAX: usize = 400;
const STATEMENT_BYTES_MAX: usize = 300;

pub fn encoded(text: impl Display) -> String {
    form_urlencoded::byte_serialize(text.to_string().as_bytes()).collect()
}

pub fn link(kind: &str, name: impl Display) -> Markup {
    html! { a href={ "/" (kind) "/" (name) } { (name) } }
}

/// A button that links to an action's confirmation page. Empty if the visitor may not act.
pub fn button(view: &View<'_>, action: &str, of: impl Display, label: &str) -> Markup {
    html! { @if view.may_act() { a.button href={ "/do/" (action) "?of=" (encoded(of)) } { (label) "…" } " " } }
}

pub fn filter(view: &View<'_>) -> Markup {
    html! {
        form role="search" { label { "Filter " input #filter type="search" name="q" value=(view.field("q")) aria-keyshortcuts="/"; } }
    }
}

pub fn time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms)
        .ok()
        .and_then(DateTime::from_timestamp_millis);
    or_dash(time.map(|it| it.format("%Y-%m-%d %H:%M:%S")))
}

/// Renders a sentence, truncated, with text in backticks as code.
pub fn sentence(text: &str) -> Markup {
    let short = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
    html! {
        @for (index, part) in short.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
        @if short.len() < text.len() { "…" }
    }
}

/// Renders an SQL statement, truncated but otherwise unchanged.
pub fn statement(text: &str) -> Markup {
    let short = &text[..text.floor_char_boundary(STATEMENT_BYTES_MAX)];
    html! { code { (short) @if short.len() < text.len() { "…" } } }
}

/// Renders a table. `columns` has the headings, separated by `|`; `cells` is called only for the rows shown.
pub fn table<T>(
    title: &str,
    columns: &str,
    items: impl IntoIterator<Item = T>,
    cells: impl Fn(T) -> Markup,
) -> Markup {
    let mut items = items.into_iter().fuse();
    let rows: Vec<Markup> = items.by_ref().take(ROWS_MAX).map(cells).collect();
    let more = items.count();
    html! {
        h2 { (title) }
        @if rows.is_empty() { p.q { "None." } } @else {
            .wide tabindex="0" role="region" aria-label=(title) {
                table {
                    thead { tr { @for column in columns.split('|') { th scope="col" { (column) } } } }
                    tbody { @for row in rows { tr { (row) } } }
                }
            }
        }
        @if more > 0 { p.q { (more) " more: use the filter, or vtctl." } }
    }
}

pub fn facts(facts: &[(&str, String)]) -> Markup {
    html! { dl.facts { @for (name, value) in facts { div { dt { (name) } dd { (value) } } } } }
}

fn colour(finding: &Finding) -> &'static str {
    match finding.severity {
        Severity::Severe => "bad",
        Severity::Warning => "warn",
        Severity::Note => "q",
    }
}

/// The id of a table row's worst finding, or else "healthy" or "unknown".
pub fn condition(view: &View<'_>, worst: Option<&Finding>) -> Markup {
    match worst.filter(|it| it.severity < Severity::Note) {
        Some(worst) => html! { span class=(colour(worst)) { (worst.id) } },
        None => {
            html! { span.q { @if view.has_heard_all { "healthy" } @else { "unknown" } } }
        }
    }
}

pub fn notes(view: &View<'_>, wanted: impl Fn(&Finding) -> bool) -> Markup {
    let findings: Vec<&Finding> = view.found.findings.iter().filter(|it| wanted(it)).collect();
    html! {
        ul.notes {
            @for finding in findings.iter().take(NOTES_MAX) {
                li class={ "is-" (colour(finding)) } {
                    div {
                        strong class=(colour(finding)) { (finding.id) }
                        p.q { (finding.severity) }
                    }
                    div { p { (sentence(&finding.sentence)) "." } p { (sentence(&finding.next_step)) "." } }
                    span.nw {
                        a href={ "/findings#" (finding.id) } { "Explain" } " · "
                        a href={ "/" (finding.subject) } { (finding.subject.name()) }
                    }
                }
            }
        }
        @if findings.len() > NOTES_MAX { p.q { (findings.len() - NOTES_MAX) " more: " code { "vtctl doctor" } } }
    }
}

/// Renders the newest `count` events that `wanted` accepts.
pub fn events(
    view: &View<'_>,
    title: &str,
    count: usize,
    wanted: impl Fn(&AuditEvent) -> bool,
) -> Markup {
    let newest = view
        .state()
        .events
        .iter()
        .rev()
        .map(|(number, event)| (number, view.event(event)))
        .filter(|(_, event)| wanted(event))
        .take(count);
    table(
        title,
        "Time (UTC)|Subject|Kind|Message",
        newest,
        |(number, event)| {
            html! {
                td.nw { a href={ "/event/" (number) } { (time(event.time_unix_ms)) } }
                td.nw { (event.subject) }
                td.nw.q { (event.kind) }
                td.long { (sentence(&event.message)) }
            }
        },
    )
}
