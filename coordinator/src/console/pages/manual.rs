//! Serves the manual's page on findings, for operators who have no other copy at hand.

use maud::html;
use vt_proto::audit::FindingId;

use crate::console::{parts::sentence, view::Page};

pub fn page() -> Page {
    Page {
        title: "What each finding means".to_owned(),
        summary: "From the manual, docs/findings.md.".to_owned(),
        body: html! {
            @for id in FindingId::ALL { h2 id=(id) { (id) } p.prose { (sentence(&vt_manual::explanation(*id))) } }
        },
        ..Page::default()
    }
}
