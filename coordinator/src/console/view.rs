//! The data from which a page is rendered, and the type of a rendered page.

use std::borrow::Cow;

use maud::Markup;
use vt_coordinator_core::{backup::Stocktaking, findings::ClusterView, log::state::State};
use vt_proto::{
    ids::ReplicaSetName,
    text::duration_text,
    topology::AuditEvent,
    wire::{ActivityView, PageRequest},
};
use vt_tls::role::{Identity, Role};

use crate::{
    api::{table_sizes::Sizes, viewers},
    monitor::{CurrentFindings, history::History},
};

#[derive(Clone, PartialEq, Eq)]
pub enum Visitor {
    /// Not signed in: sees the first page, as everybody who reaches the port does.
    Unknown,
    /// In a cluster without certificates, whoever is on the host may do everything.
    Local,
    Holder(Identity),
}

impl Visitor {
    /// Others see no values of rows and no names of SQL users.
    pub fn sees_all(&self) -> bool {
        match self {
            Self::Unknown => false,
            Self::Local => true,
            Self::Holder(holder) => holder.role == Some(Role::Operator),
        }
    }
}

/// `found` and `activity` have only what the visitor may see. Text from the state passes through [`View::private`],
/// [`View::sql`] or [`View::event`].
pub struct View<'a> {
    pub sight: ClusterView<'a>,
    pub found: &'a CurrentFindings,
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
        self.sight.status.is_leader && self.visitor.sees_all()
    }

    /// For text that may have a value of a row or the name of an SQL user, such as an error of MySQL.
    pub fn private<'t>(&self, text: &'t str) -> &'t str {
        match self.visitor.sees_all() {
            true => text,
            false => viewers::HIDDEN,
        }
    }

    pub fn sql(&self, text: &str) -> String {
        match self.visitor.sees_all() {
            true => text.to_owned(),
            false => viewers::statement(text),
        }
    }

    pub fn event(&self, event: &'a AuditEvent) -> Cow<'a, AuditEvent> {
        match self.visitor.sees_all() {
            true => Cow::Borrowed(event),
            false => Cow::Owned(viewers::event(event)),
        }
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
