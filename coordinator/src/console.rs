//! The web console. Any coordinator accepts a browser's request, and the leader answers it from one read of its
//! in-memory state. Pages are pure functions; a form calls the admin API with the role of the signed-in user.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::Mutex,
    time::{sleep, timeout},
};
use tonic::{Request, Response, Status, service::Routes};
use vt_coordinator_core::findings::ClusterView;
use vt_proto::wire::{
    ActivityView, GetActivityRequest, PageRequest, PageResponse,
    on_call_server::{OnCall as _, OnCallServer},
    pages_client::PagesClient,
    pages_server::{Pages, PagesServer},
};
use vt_tls::role::Role;

use crate::{
    api::{
        error,
        guard::on_behalf,
        oncall::OnCall,
        table_sizes::{self, Sizes},
        viewers,
    },
    dial::Dialer,
};

mod act;
mod ask;
mod browser;
mod discovery;
mod graph;
mod impact;
mod pages;
mod parts;
mod tables;
#[cfg(test)]
mod tests;
mod view;

use view::{View, Visitor, field};

/// How long a page request may wait for the leader, and behind other page requests.
const PAGE_TIMEOUT: Duration = Duration::from_secs(3);
const FORM_TIMEOUT: Duration = Duration::from_secs(15);
/// The pause after each page. Pages are rendered in the loop that decides failovers, which needs time for its own work.
const PAUSE: Duration = Duration::from_millis(20);

pub struct Console {
    api: OnCall,
    dialer: Dialer,
    turn: Mutex<()>,
}

impl Console {
    pub fn new(api: OnCall, dialer: Dialer) -> Arc<Self> {
        Arc::new(Self {
            api,
            dialer,
            turn: Mutex::default(),
        })
    }

    /// Adds the services for `vtctl` and for the other coordinators' consoles.
    pub fn add_services(self: &Arc<Self>, routes: Routes) -> Routes {
        routes
            .add_service(OnCallServer::new(self.api.clone()))
            .add_service(PagesServer::from_arc(self.clone()))
    }

    /// Gets a page from the leader. Without a leader, this member renders it from its own state.
    async fn answer(&self, request: PageRequest) -> Result<PageResponse, Status> {
        let status = self.api.node.status().borrow().clone();
        if let Some(leader) = status
            .leader_address
            .filter(|_| status.leader_id != Some(status.id))
        {
            let passed = async {
                // One connection at a time: the leader limits connections per address, and Raft needs its own.
                let _turn = self.turn.lock().await;
                let mut client = PagesClient::new(self.dialer.dial(&leader).await.ok()?);
                client.get_page(request.clone()).await.ok()
            };
            match timeout(
                if request.is_post {
                    FORM_TIMEOUT
                } else {
                    PAGE_TIMEOUT
                },
                passed,
            )
            .await
            {
                Ok(Some(answer)) => return Ok(answer.into_inner()),
                _ if request.is_post => {
                    return Err(Status::unavailable(format!(
                        "The leader at {leader} did not answer. Send the form again: it is carried out only once"
                    )));
                }
                _ => {}
            }
        }
        self.answer_here(request).await
    }

    fn visitor(&self, ticket: &str) -> Visitor {
        let Some(tls) = &self.api.monitor.tls else {
            return Visitor::Local;
        };
        let holder = tls.current().holder_of(ticket);
        holder
            .filter(|_| tls.revoked().is_known())
            .filter(|it| matches!(it.role, Some(Role::Operator | Role::Viewer)))
            .map_or(Visitor::Unknown, Visitor::Holder)
    }

    /// The routers' statements and sessions, for the pages that show them.
    async fn activity(&self, visitor: &Visitor, request: &PageRequest) -> ActivityView {
        let (mut view, path) = (ActivityView::default(), request.path.as_str());
        if path == "/" {
            view = self.api.survey.load().await;
        } else if matches!(
            path,
            "/queries" | "/sessions" | "/do/end-session" | "/do/block" | "/do/limit"
        ) || path.starts_with("/keyspace/")
        {
            let asked = Request::new(GetActivityRequest {
                since_start: field(request, "since") == "start",
                only_previous: false,
            });
            let call = async {
                view = self.api.get_activity(asked).await?.into_inner();
                Ok(())
            };
            // Errors are ignored: the page layout asks a visitor to sign in, and shows when there is no leader.
            if let Ok(peer) = act::peer(visitor, request) {
                drop(on_behalf(peer, "vitrail.v1.OnCall/GetActivity", "console", call).await);
            }
        }
        if visitor.sees_all() {
            view
        } else {
            viewers::message("ActivityView", &view)
        }
    }

    /// The table sizes for a keyspace's page. Empty for other pages.
    async fn sizes(&self, visitor: &Visitor, request: &PageRequest) -> Sizes {
        match request.path.strip_prefix("/keyspace/").map(str::parse) {
            Some(Ok(name)) if *visitor != Visitor::Unknown => {
                table_sizes::of_keyspace(&self.api.node, &self.api.survey.routers, name).await
            }
            _ => Sizes::default(),
        }
    }

    async fn answer_here(&self, request: PageRequest) -> Result<PageResponse, Status> {
        if request.path == discovery::AGENTS {
            return self.list_agents().await;
        }
        let (visitor, mut refusal) = (self.visitor(&request.ticket), None);
        if request.is_post {
            match act::carry_out(&self.api, &visitor, &request).await {
                Ok(location) => {
                    return Ok(PageResponse {
                        status: 303,
                        location,
                        html: String::new(),
                    });
                }
                Err(status) => refusal = Some(status.message().to_owned()),
            }
        }
        let (activity, sizes) = tokio::join!(
            self.activity(&visitor, &request),
            self.sizes(&visitor, &request)
        );
        let turn = timeout(PAGE_TIMEOUT, self.turn.lock()).await;
        let _turn = turn.map_err(|_| Status::unavailable("The console is busy. Try again"))?;
        sleep(PAUSE).await;
        let (api, request_id) = (
            self.api.clone(),
            format!("console-{:032x}", rand::random::<u128>()),
        );
        let page = self
            .api
            .monitor
            .read_aside(&self.api.node, false, move |core, status| {
                pages::render(&View {
                    sight: ClusterView { core, status },
                    has_heard_all: ClusterView { core, status }.has_heard_all(),
                    // The findings are computed now, so that they agree with the figures in the tables.
                    found: &api.findings(ClusterView { core, status }, !visitor.sees_all()),
                    sizes: &sizes,
                    history: &api.monitor.history(),
                    activity: &activity,
                    scan: &|set| api.monitor.stores.scan(set),
                    visitor,
                    request: &request,
                    request_id,
                    refusal,
                })
            });
        page.await.map_err(error::of_read)
    }
}

#[tonic::async_trait]
impl Pages for Console {
    async fn get_page(
        &self,
        request: Request<PageRequest>,
    ) -> Result<Response<PageResponse>, Status> {
        self.answer_here(request.into_inner())
            .await
            .map(Response::new)
    }
}
