//! The sessions page: open transactions, and the sessions that block others.

use maud::{Markup, html};
use vt_proto::{text::duration_text, wire::BusySession};

use crate::console::{
    parts::{button, filter, or_dash, sentence, statement, table},
    view::{Page, View},
};

/// How a form names a session.
pub fn key(session: &BusySession) -> String {
    format!("{}-{}", session.link, session.id)
}

pub fn left_out(view: &View<'_>) -> Markup {
    let silent = &view.activity.silent;
    html! { @if !silent.is_empty() { p.warn { "Not shown, because these routers did not answer: " (sentence(&silent.join(", "))) } } }
}

pub fn page(view: &View<'_>) -> Page {
    let (activity, load) = (view.activity, view.activity.load.unwrap_or_default());
    let words = |it: &BusySession| {
        format!(
            "{} {} {} {} {}",
            it.user, it.client, it.router, it.database, it.text
        )
    };
    let sessions = activity
        .sessions
        .iter()
        .filter(|it| view.shows(|| words(it)));
    let columns = "User|Client|Router|Transaction|Keeps a connection for|Activity|Change";
    let blocker = activity.sessions.first().filter(|it| it.blocks > 0);
    let oldest = activity
        .sessions
        .iter()
        .filter_map(|it| it.transaction_ms)
        .max();
    Page {
        title: match (blocker, oldest) {
            (Some(it), _) => format!(
                "{} from {} holds a lock that blocks {} sessions",
                it.user, it.client, it.blocks
            ),
            (None, Some(ms)) => format!(
                "The oldest transaction has been open for {}",
                duration_text(ms)
            ),
            (None, None) => "No transaction is open".to_owned(),
        },
        summary: format!(
            "Clients: {}. Routers: {}. Statements that wait for a primary: {}. The same in a terminal: `vtctl top`, `vtctl session list`.",
            load.clients, activity.routers, load.held
        ),
        tools: filter(view),
        body: html! {
            (left_out(view))
            (table("Sessions: those that block others, then the oldest transactions", columns, sessions, |it| html! {
                th.nw scope="row" { (it.user) @if !it.database.is_empty() { span.q { " in " (it.database) } } }
                td.nw { (it.client) }
                td.nw { (it.router) }
                td.nw { (or_dash(it.transaction_ms.map(duration_text))) }
                td { (or_dash(Some(&it.kept_for))) }
                td.long { (it.doing()) " " (statement(&it.text)) }
                td { (button(view, "end-session", key(it), "End")) }
            }))
        },
    }
}
