//! The data from which a page is rendered, and the type of a rendered page.

use maud::Markup;
use vt_coordinator_core::{backup::Stocktaking, findings::Sight, log::state::State};
use vt_proto::{
    ids::ReplicaSetName,
    text::duration_text,
    wire::{ActivityView, PageRequest},
};
use vt_tls::role::{Identity, Role};

use crate::{
    api::table_sizes::Sizes,
    board::{Found, history::History},
};

#[derive(Clone, PartialEq, Eq)]
pub enum Visitor {
    /// Not signed in: sees the first page, as everybody who reaches the port does.
    Unknown,
    /// In a cluster without certificates, whoever is on the host may do everything.
    Local,
    Holder(Identity),
}

pub struct View<'a> {
    pub sight: Sight<'a>,
    pub found: &'a Found,
    pub history: &'a History,
    /// Empty on pages that do not show it.
    pub activity: &'a ActivityView,
    /// Empty except on the page of a keyspace.
    pub sizes: &'a Sizes,
    pub stock: &'a dyn Fn(&ReplicaSetName) -> Stocktaking,
    pub visitor: Visitor,
    pub request: &'a PageRequest,
    /// For the page's form, so that a second click does nothing.
    pub request_id: String,
    /// Why the form that was sent was not carried out.
    pub refusal: Option<String>,
}

/// The title is the answer; what to do and the tables follow.
#[derive(Default)]
pub struct Page {
    pub title: String,
    pub summary: String,
    /// Buttons, or a filter.
    pub tools: Markup,
    pub body: Markup,
}

pub fn field<'a>(request: &'a PageRequest, name: &str) -> &'a str {
    request.fields.get(name).map_or("", |it| it.trim())
}

impl<'a> View<'a> {
    pub fn state(&self) -> &'a State {
        self.sight.core.state()
    }

    pub fn field(&self, name: &str) -> &'a str {
        field(self.request, name)
    }

    pub fn may_act(&self) -> bool {
        let is_operator =
            matches!(&self.visitor, Visitor::Holder(it) if it.role == Some(Role::Operator));
        self.sight.status.is_leader && (is_operator || self.visitor == Visitor::Local)
    }

    /// Whether the filter lets a row with these words through.
    pub fn shows(&self, words: impl FnOnce() -> String) -> bool {
        let wanted = self.field("q");
        wanted.is_empty() || words().to_lowercase().contains(&wanted.to_lowercase())
    }

    pub fn ago(&self, unix_ms: u64) -> String {
        format!(
            "{} ago",
            duration_text(self.sight.status.now.unix_ms.saturating_sub(unix_ms))
        )
    }
}
