//! The data from which a page is rendered, and the type of a rendered page.

use std::borrow::Cow;

use maud::Markup;
use vt_coordinator_core::{backup::StoreScan, findings::ClusterView, log::state::State};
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
    /// Not signed in. Sees only the first page, which is public.
    Unknown,
    /// A visitor on this host, in a cluster without TLS. May do everything.
    Local,
    Holder(Identity),
}

impl Visitor {
    /// Whether the visitor may see the values of rows and the names of SQL users.
    pub fn sees_all(&self) -> bool {
        match self {
            Self::Unknown => false,
            Self::Local => true,
            Self::Holder(holder) => holder.role == Some(Role::Operator),
        }
    }
}

/// The data for rendering a page. `found` and `activity` are already redacted for the visitor; text from the topology
/// must pass through [`View::private`], [`View::sql`] or [`View::event`].
pub struct View<'a> {
    pub sight: ClusterView<'a>,
    /// [`ClusterView::has_heard_all`], which is too slow to be asked for each row.
    pub has_heard_all: bool,
    pub found: &'a CurrentFindings,
    pub history: &'a History,
    /// The routers' activity. Empty on pages that do not show it.
    pub activity: &'a ActivityView,
    /// The table sizes. Empty except on the page of a keyspace.
    pub sizes: &'a Sizes,
    pub scan: &'a dyn Fn(&ReplicaSetName) -> StoreScan,
    pub visitor: Visitor,
    pub request: &'a PageRequest,
    /// The request id for the page's form, so that a second click has no effect.
    pub request_id: String,
    /// The reason why the submitted form was refused.
    pub refusal: Option<String>,
}

/// A rendered page. Its title states the main result; the next steps and tables follow.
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

    /// Hides text from non-operators. Use it for text that may hold row values or SQL user names, such as MySQL errors.
    pub fn private<'t>(&self, text: &'t str) -> &'t str {
        if self.visitor.sees_all() {
            text
        } else {
            viewers::HIDDEN
        }
    }

    pub fn sql(&self, text: &str) -> String {
        if self.visitor.sees_all() {
            text.to_owned()
        } else {
            viewers::statement(text)
        }
    }

    pub fn event(&self, event: &'a AuditEvent) -> Cow<'a, AuditEvent> {
        if self.visitor.sees_all() {
            Cow::Borrowed(event)
        } else {
            Cow::Owned(viewers::event(event))
        }
    }

    /// Whether a table row with these words matches the page's filter.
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
