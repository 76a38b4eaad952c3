//! The sessions page: lock waits as a tree, and the open transactions.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use vt_proto::{text::duration_text, wire::BusySession};

use crate::console::{
    parts::{button, filter, or_dash, sentence, statement, table},
    view::{Page, View},
};

/// The deepest indentation in the tree of lock waits.
const DEPTH_MAX: usize = 3;
const COLUMNS: &str = "User|Client|Router|Transaction|Keeps a connection for|Activity|Change";

/// The id by which a form refers to a session.
pub fn key(session: &BusySession) -> String {
    format!("{}-{}", session.link, session.id)
}

pub fn left_out(view: &View<'_>) -> Markup {
    let (silent, slow) = (&view.activity.silent, &view.activity.unknown_lock_waits);
    html! {
        @if !silent.is_empty() { p.warn { "Not shown, because these routers did not answer: " (sentence(&silent.join(", "))) } }
        @if !slow.is_empty() { p.warn { "Lock waits are unknown where mysqld did not list them in time: " (sentence(&slow.join(", "))) } }
    }
}

fn is_in_tree(session: &BusySession) -> bool {
    session.blocks > 0 || !session.waits_for.is_empty()
}

/// The sessions that block or wait, each with its depth, and followed by those that wait for it.
fn wait_tree(sessions: &[BusySession]) -> Vec<(usize, &BusySession)> {
    let mut waiters = BTreeMap::<_, Vec<_>>::new();
    for session in sessions {
        let before = session.blocked_by.map(|it| (it.link, it.id));
        waiters.entry(before).or_default().push(session);
    }
    let (roots, others): (Vec<_>, Vec<_>) = sessions
        .iter()
        .filter(|it| is_in_tree(it))
        .partition(|it| it.blocked_by.is_none());
    let (mut tree, mut seen) = (Vec::new(), BTreeSet::new());
    // Sessions that are not below a root blocker wait in a cycle, or for a session that is not listed.
    let mut open = Vec::from_iter(roots.into_iter().chain(others).rev().map(|it| (0, it)));
    while let Some((depth, session)) = open.pop() {
        if seen.insert((session.link, session.id)) {
            tree.push((depth, session));
            let behind = waiters.get(&Some((session.link, session.id)));
            open.extend(
                behind
                    .into_iter()
                    .flatten()
                    .rev()
                    .map(|it| (depth + 1, *it)),
            );
        }
    }
    tree
}

fn row(view: &View<'_>, (depth, it): (usize, &BusySession)) -> Markup {
    html! {
        th class={ "nw d" (depth.min(DEPTH_MAX)) } scope="row" {
            @if depth > 0 { span.q aria-hidden="true" { "↳ " } }
            (it.user) @if !it.database.is_empty() { span.q { " in " (it.database) } }
        }
        td.nw { (it.client) }
        td.nw { (it.router) }
        td.nw { (or_dash(it.transaction_ms.map(duration_text))) }
        td { (or_dash(Some(&it.kept_for))) }
        td.long {
            (it.doing())
            @if !it.text.is_empty() { div { (statement(&it.text)) } }
            @if !it.last_text.is_empty() { div { span.q { "last: " } (statement(&it.last_text)) } }
        }
        td { (button(view, "end-session", key(it), "End")) }
    }
}

pub fn page(view: &View<'_>) -> Page {
    let (activity, load) = (view.activity, view.activity.load.unwrap_or_default());
    let is_shown = |it: &BusySession| {
        view.shows(|| {
            [
                &it.user,
                &it.client,
                &it.router,
                &it.database,
                &it.text,
                &it.last_text,
            ]
            .map(String::as_str)
            .join(" ")
        })
    };
    let tree = wait_tree(&activity.sessions);
    let others = activity
        .sessions
        .iter()
        .filter(|it| !is_in_tree(it) && is_shown(it));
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
            (None, None) if activity.routers == 0 => "No router has answered".to_owned(),
            (None, None) if !activity.silent.is_empty() => {
                "No transaction is known to be open".to_owned()
            }
            (None, None) => "No transaction is open".to_owned(),
        },
        summary: format!(
            "Clients: {}. Routers: {}. Statements that wait for a primary: {}. The same in a terminal: `vtctl top`, `vtctl session list`.",
            load.clients, activity.routers, load.held
        ),
        tools: filter(view),
        body: html! {
            (left_out(view))
            @if !tree.is_empty() {
                (table("Lock waits: below each session are those that wait for it", COLUMNS, tree.into_iter().filter(|it| is_shown(it.1)), |it| row(view, it)))
            }
            @if activity.routers == 0 && activity.sessions.is_empty() { p.warn { "The sessions are unknown." } } @else {
                (table("Other sessions, the oldest transaction first", COLUMNS, others, |it| row(view, (0, it))))
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use vt_proto::wire::SessionId;

    use super::*;

    #[test]
    fn waiting_sessions_are_listed_below_their_blocker_and_a_deadlock_causes_no_endless_loop() {
        let session = |(id, before): (u32, Option<u32>)| BusySession {
            id,
            blocks: u32::from(id == 1),
            waits_for: before.iter().map(u32::to_string).collect(),
            blocked_by: before.map(|id| SessionId { link: 0, id }),
            ..BusySession::default()
        };
        let all = [
            (3, Some(2)),
            (1, None),
            (2, Some(1)),
            (4, Some(1)),
            (5, None),
            (6, Some(7)),
            (7, Some(6)),
        ]
        .map(session);
        let tree = Vec::from_iter(
            wait_tree(&all)
                .into_iter()
                .map(|(depth, it)| (depth, it.id)),
        );
        assert_eq!(tree, [(0, 1), (1, 2), (2, 3), (1, 4), (0, 6), (1, 7)]);
    }
}
