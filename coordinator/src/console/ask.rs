//! The confirmation page of an action: it shows what will happen and the equivalent `vtctl` command, and asks for a
//! reason.

use maud::{Markup, html};
use vt_coordinator_core::findings::objections_to_stop;
use vt_proto::{text::duration_text, topology::ReplicaSet, wire::HostPart};

use super::{
    act::REASON_BYTES_MAX,
    pages::sessions,
    parts::{or_dash, sentence},
    view::{Page, View},
};

/// A confirmation page's title, the equivalent `vtctl` command, and the form's contents.
type Question = (String, String, Markup);

pub fn page(view: &View<'_>, action: &str) -> Option<Page> {
    let of = view.field("of");
    let (title, command, form) = match action {
        "drain" | "undrain" => of_tablet(view, action, of)?,
        "drop-user" => of_user(view, of)?,
        "end-session" => of_session(view, of)?,
        "block" | "limit" => of_statement(view, action, of)?,
        "unblock" => of_rule(view, of)?,
        _ => of_set(
            view,
            action,
            &view.state().replica_sets.get(&of.parse().ok()?)?.value,
        )?,
    };
    let body = html! {
        @if let Some(refusal) = &view.refusal { p.bad role="alert" { (sentence(refusal)) } }
        form.ask method="post" {
            input type="hidden" name="of" value=(of);
            input type="hidden" name="request_id" value=(view.request_id);
            (form)
            label { "Reason, for the audit log " input name="reason" value=(view.field("reason")) size="40" maxlength=(REASON_BYTES_MAX) required; }
            p { button.go { (title) } " " a.button href="/" { "Cancel" } }
        }
    };
    Some(Page {
        title: format!("{title}?"),
        summary: format!("The same in a terminal: `vtctl {command}`."),
        body,
        ..Page::default()
    })
}

fn of_set(view: &View<'_>, action: &str, set: &ReplicaSet) -> Option<Question> {
    let (sight, name) = (view.sight, &set.name);
    let lag = |alias| {
        or_dash(
            sight
                .report(alias)
                .and_then(|it| it.replication.as_ref()?.lag_ms)
                .map(duration_text),
        )
    };
    Some(match action {
        "switchover" => (
            format!("Move the primary of {name}"),
            format!("replica-set switchover {name} --to ALIAS"),
            html! {
                p { "Writes pause for a moment, and none is lost. Transactions that stay open are rolled back. "
                    (or_dash(set.primary.as_ref())) " continues as a replica." }
                label { "To " select name="to" {
                    option value="" { "the best replica" }
                    @for alias in sight.acknowledging(set) { option value=(alias) { (alias) ", " (lag(alias)) " behind" } }
                } }
            },
        ),
        "durability" => (
            format!("Change the durability of {name}"),
            format!("replica-set durability {name} --acks N"),
            html! {
                p { "Now each write needs " (set.durability.acks()) " of the " (sight.acknowledging(set).count())
                    " replicas that can acknowledge it. Writes wait whenever too few replicas are left." }
                label { "Acknowledgements " input type="number" name="number" min="1" value=(set.durability.acks()) required; }
            },
        ),
        "hold" => (
            format!("Hold failovers of {name}"),
            format!("hold {name} --for 1h --reason TEXT"),
            html! {
                p { "If the primary's host fails in this time, writes stop until the hold ends." }
                label { "Minutes " input type="number" name="number" min="1" max="1440" value="60" required; }
            },
        ),
        "release" => (
            format!("End the hold of {name}"),
            format!("hold {name} --end"),
            html! { p { "A primary that is dead now is replaced at once." } },
        ),
        "backup" => (
            format!("Back up {name}"),
            format!("backup create {name}"),
            html! { p { "A replica copies its data into the store, and a test restore follows. Writes continue." } },
        ),
        _ => return None,
    })
}

fn of_tablet(view: &View<'_>, action: &str, alias: &str) -> Option<Question> {
    let objections = objections_to_stop(view.sight, alias, HostPart::All)?;
    let (verb, form) = match action {
        "drain" => (
            "Drain",
            html! {
                p { "If it is the primary, it switches over as soon as another tablet can take over. It keeps replicating." }
                @for objection in objections { p { "It is not safe to stop yet: " (sentence(&objection)) "." } }
            },
        ),
        _ => ("Undrain", html! { p { "It may become primary again." } }),
    };
    Some((
        format!("{verb} {alias}"),
        format!("host {action} {alias}"),
        form,
    ))
}

fn of_user(view: &View<'_>, name: &str) -> Option<Question> {
    view.state().users.get(&name.parse().ok()?)?;
    let form = html! {
        p { "Its sessions end at once, and their transactions are rolled back. This cannot be undone." }
        label { "Type its name " input name="name" autocomplete="off" required; }
    };
    Some((
        format!("Drop the user {name}"),
        "user drop NAME".to_owned(),
        form,
    ))
}

fn of_session(view: &View<'_>, key: &str) -> Option<Question> {
    let session = view
        .activity
        .sessions
        .iter()
        .find(|it| sessions::key(it) == key)?;
    let tablet = session
        .router
        .parse()
        .ok()
        .and_then(|it| view.state().tablets.get(&it));
    let router = tablet.and_then(|it| it.value.router.as_ref());
    let router = router.map_or_else(
        || session.router.clone(),
        |it| format!("{}:{}", it.host, it.port),
    );
    let form = html! {
        p { (session.user) " from " (session.client) ", " (session.doing()) "." }
        @if !session.text.is_empty() { p.mono { (session.text) } }
        @if !session.last_text.is_empty() { p { "Its last statement: " code { (session.last_text) } } }
        @if let Some(ms) = session.transaction_ms { p { "Its transaction has been open for " (duration_text(ms)) ". Ending the session rolls it back." } }
        label { "End " select name="what" {
            option value="session" { "the session" }
            option value="statement" { "only its statement" }
        } }
    };
    Some((
        format!("End session {}", session.id),
        format!("session kill {router} {}", session.id),
        form,
    ))
}

fn of_statement(view: &View<'_>, action: &str, id: &str) -> Option<Question> {
    let kind = view.activity.statements.iter().find(|it| it.id == id)?;
    let blocks = action == "block";
    let form = html! {
        p.mono { (kind.shown()) }
        @if blocks {
            p { "Every user who sends it gets error 9015, and those that are running are stopped." }
        } @else {
            p { "Further statements wait for their turn, and get error 9015 if that takes too long." }
            label { "At a time, on each router " input type="number" name="concurrency" min="1" value="1" required; }
        }
        label { "Minutes " input type="number" name="number" min="1" value="60" required; }
    };
    let (verb, options) = if blocks {
        ("Block", "")
    } else {
        ("Limit", " --concurrency 1")
    };
    Some((
        format!("{verb} statement {id}"),
        format!("queries {action} {id}{options} --for 1h"),
        form,
    ))
}

fn of_rule(view: &View<'_>, id: &str) -> Option<Question> {
    let rule = &view.state().query_rules.get(&id.parse().ok()?)?.value;
    let form = html! { p { "It says: " (rule.effect()) " for " (rule.conditions()) "." } };
    Some((
        format!("Remove query rule {id}"),
        format!("queries unblock {id}"),
        form,
    ))
}
