//! Answers the leader's requests, whichever stream brings them. `Dispatcher::dispatch` has one arm for each kind.
//!
//! Each request runs in a task of its own, so a handler that can be slow limits how many it accepts.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use vt_proto::wire::{AgentAnswer, AgentRequest, agent_request::What};
use vt_router::{RouterHandle, elsewhere::Checker};

use self::{
    binlogs::Binlogs, close_databases::DatabaseCloser, drop_schemas::SchemaDropper,
    inspection::Inspector, lost::LostFiles, prepared::PreparedTransactions,
    workflow_check::WorkflowChecker,
};
use crate::{
    config::Config,
    mysqld::{Layout, own_server},
    uplink::{RequestHandler, Stream, report::TaskChannels},
};

mod binlogs;
mod close_databases;
mod drop_schemas;
pub mod inspection;
mod lost;
mod prepared;
mod queue;
mod workflow_check;

const UNSUPPORTED: &str = "this agent does not support the request: upgrade it";

pub struct Dispatcher {
    inspector: Arc<Inspector>,
    router: Option<RouterHandlers>,
    tablet: Option<TabletHandlers>,
}

struct RouterHandlers {
    sessions: Box<dyn Fn(&AgentRequest) -> AgentAnswer + Send + Sync>,
    definitions: Checker,
}

struct TabletHandlers {
    binlogs: Binlogs,
    databases: DatabaseCloser,
    lost: LostFiles,
    prepared: PreparedTransactions,
    schemas: SchemaDropper,
    workflows: WorkflowChecker,
}

impl Dispatcher {
    pub fn new(
        config: &Config,
        inspector: Inspector,
        router: Option<&RouterHandle>,
        tasks: &TaskChannels,
    ) -> Arc<Self> {
        let (layout, credentials) = (Layout::new(&config.data_dir, None), &config.credentials);
        let orders = tasks.orders.subscribe();
        Arc::new(Self {
            inspector: Arc::new(inspector),
            router: router.map(|it| RouterHandlers {
                sessions: Box::new(it.answering()),
                definitions: it.checker(),
            }),
            tablet: config.tablet.as_ref().map(|(_, mysqld)| TabletHandlers {
                binlogs: Binlogs::new(Layout::new(&config.data_dir, Some(&mysqld.data_dir))),
                databases: DatabaseCloser::new(own_server(config)),
                lost: LostFiles::new(layout.lost_dir()),
                prepared: PreparedTransactions::new(layout.socket(), credentials.clone()),
                schemas: SchemaDropper::new(layout.socket(), credentials.clone(), orders),
                workflows: WorkflowChecker::new(own_server(config)),
            }),
        })
    }

    /// Runs the handler for a request. With `None` no answer is sent, and the leader lists this agent as silent.
    async fn dispatch(
        &self,
        request: &AgentRequest,
        stream: Stream,
    ) -> Result<Option<AgentAnswer>, String> {
        // Only requests on the tablet's gRPC stream may use the tablet: the router's stream also relays other routers'
        // requests.
        let tablet = self.tablet.as_ref().filter(|_| stream == Stream::Tablet);
        let tablet = tablet.ok_or(UNSUPPORTED);
        let mut answer = AgentAnswer::default();
        match request.what.as_ref().ok_or(UNSUPPORTED)? {
            What::List(_)
            | What::Find(_)
            | What::End(_)
            | What::DeadlockVictim(_)
            | What::TablesChanged(_) => {
                if let Some(router) = &self.router {
                    answer = (router.sessions)(request);
                }
            }
            What::Check(it) => {
                if let Some(router) = &self.router {
                    answer.verdict = router.definitions.clone().check(it.clone()).await;
                }
            }
            What::Inspect(it) => match self.inspector.answer(it).await {
                Some(inspection) => answer.inspection = Some(inspection),
                None => return Ok(None),
            },
            What::ReadLost(it) => {
                (answer.content, answer.total_bytes) = tablet?.lost.read(it).await?;
            }
            What::ForgetLost(it) => tablet?.lost.forget(it).await?,
            What::ListPrepared(_) => answer.prepared = tablet?.prepared.list().await?,
            What::EndPrepared(it) => tablet?.prepared.end(it).await?,
            What::CheckWorkflow(it) => {
                answer.workflow_check = Some(tablet?.workflows.check(it).await?);
            }
            What::DropSchemas(it) => {
                answer.dropped_schemas = Some(tablet?.schemas.drop_all(it).await?);
            }
            What::CloseDatabases(it) => {
                answer.closed_databases = Some(tablet?.databases.close(it).await?);
            }
            What::SaveLost(it) => answer.saved_gtids = tablet?.binlogs.save_lost(it).await?,
            What::FindKeptEnd(it) => answer.kept_end = Some(tablet?.binlogs.kept_end(it).await?),
            What::ReadCommitSteps(it) => {
                answer.commit_steps = Some(tablet?.binlogs.commit_steps(it).await?);
            }
            // The leading coordinator handles these requests itself, so an agent refuses them.
            What::AlterVschema(_)
            | What::ChangeKeyspace(_)
            | What::Workflow(_)
            | What::Overload(_)
            | What::FindDeadlocks(_) => return Err(UNSUPPORTED.to_owned()),
        }
        Ok(Some(answer))
    }
}

impl RequestHandler for Dispatcher {
    fn answer(
        self: Arc<Self>,
        request: AgentRequest,
        stream: Stream,
    ) -> BoxFuture<'static, Option<AgentAnswer>> {
        Box::pin(async move {
            let answer = match Box::pin(self.dispatch(&request, stream)).await {
                Ok(answer) => answer?,
                Err(error) => AgentAnswer {
                    error: Some(error),
                    ..AgentAnswer::default()
                },
            };
            Some(AgentAnswer {
                id: request.id,
                knows_workflows: vt_proto::FOR_PREVIOUS_RELEASE,
                ..answer
            })
        })
    }
}

#[cfg(test)]
mod tests;
