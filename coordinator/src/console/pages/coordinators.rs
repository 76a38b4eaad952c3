//! The coordinators page: the members, and how many of them can fail.

use maud::html;
use vt_coordinator_core::{consensus::member::Part, log::command::RecordKey};
use vt_proto::text::duration_text;

use crate::console::{
    parts::{events, facts, notes, or_dash, table},
    view::{Page, View},
};

pub fn page(view: &View<'_>) -> Page {
    let (sight, status) = (view.sight, view.sight.status);
    let heard = status.members.iter().filter(|it| sight.hears(it)).count();
    Page {
        title: format!(
            "{heard} of {} coordinators answer; {} can fail without stopping failovers",
            status.members.len(),
            sight.spare_coordinators()
        ),
        summary: "Add, replace and back them up with `vtctl coordinator`.".to_owned(),
        body: html! {
            (notes(view, |it| matches!(it.subject, RecordKey::Coordinator(_))))
            (facts(&[
                ("Cluster", status.cluster_id.clone()),
                ("Term", status.term.to_string()),
                ("Applied", format!("{} of {}", status.applied, status.commit)),
                ("Format", view.state().format.to_string()),
                ("Version", env!("CARGO_PKG_VERSION").to_owned()),
            ]))
            @if let Some(waits) = &status.membership_waits { p { (waits) } }
            (table("Members", "Id|Address|Role|Last contact|Log index", &status.members, |member| html! {
                th scope="row" { (member.id) }
                td { (member.address) }
                td {
                    (match member.part {
                        _ if status.leader_id == Some(member.id) => "leader",
                        Part::Voter => "voter",
                        Part::NonVoter => "non-voter",
                        Part::Joining => "joining",
                        Part::Learner => "catching up",
                        Part::Leaving => "leaving",
                    })
                }
                td.nw { (or_dash(member.last_heard_ms.map(|ms| format!("{} ago", duration_text(ms))))) }
                td { (member.matched) }
            }))
            (events(view, "What happened", 10, |it| it.kind.starts_with("coordinator.")))
        },
        ..Page::default()
    }
}
