//! The operator's API for workflows. The core checks requests against the records; primaries check them against the
//! tables.

mod checks;
mod keys;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tonic::{Request, Response, Status};
use vt_coordinator_core::{
    Core,
    intent::{
        self,
        sql_users::SqlUser,
        workflows::{self as intents, check_start, draft},
    },
    log::{
        command::{Command, RecordKey},
        refusal::Refusal,
        state::State,
    },
    workflow::{self, Situation},
};
use vt_proto::{
    convert::parse,
    ids::KeyspaceName,
    wire::{
        self, WorkflowAction as Action, WorkflowCheckResult as Checked, agent_request::What,
        start_workflow_request, workflows_server,
    },
    workflow::{Kind, Phase, Workflow},
};

use self::checks::{Question, merge, questions, statements_of};
use super::{
    caller,
    definitions::{self, Change},
    error,
    large_vschemas::ahead,
    require_leader,
    routers::Routers,
    streams::Streams,
    write::write,
};
use crate::node::{Handle, NodeStatus};

/// The most attempts for a write that conflicts, as it may when the leader updates the same workflow records.
const CONFLICTS_MAX: usize = 8;
/// How long after the end of a workflow some routers may not know of it yet.
const JUST_FINISHED_MS: u64 = 5_000;
/// How long to wait for a workflow's running attempt to switch, which takes about a second.
const ATTEMPT_WAIT_MAX: Duration = Duration::from_secs(4);
const ATTEMPT_POLL: Duration = Duration::from_millis(20);

type Answer<T> = Result<Response<T>, Status>;

#[derive(Clone)]
pub struct Workflows {
    node: Handle,
    streams: Arc<Streams>,
    routers: Arc<Routers>,
    keys: Arc<keys::KeyChecks>,
}

fn keyspace_name(text: &str) -> Result<KeyspaceName, Status> {
    parse("keyspace", text).map_err(|error| error::of_conversion(&error))
}

fn kind_of(asked: Option<start_workflow_request::Kind>) -> Result<Kind, Status> {
    let missing = || Status::invalid_argument("the request names no kind of workflow");
    Kind::try_from(asked.ok_or_else(missing)?).map_err(|error| error::of_conversion(&error))
}

/// The highest id of the workflows that a command writes.
fn newest_id(command: &Command) -> Option<u64> {
    let ids = command.changes.iter().filter_map(|it| match it.key {
        RecordKey::Workflow(id) => Some(id),
        _ => None,
    });
    ids.max()
}

impl Workflows {
    pub(super) fn new(node: Handle, streams: Arc<Streams>, routers: Arc<Routers>) -> Self {
        Self {
            node,
            streams,
            routers,
            keys: Arc::default(),
        }
    }

    /// Answers a workflow request from a router's client, whose rights have already been checked.
    pub(super) async fn answer(
        &self,
        user: &SqlUser,
        question: wire::WorkflowQuestion,
    ) -> Result<wire::WorkflowAnswer, Status> {
        use wire::workflow_question::What as Asked;
        let mut answer = wire::WorkflowAnswer::default();
        match question
            .what
            .ok_or_else(|| Status::invalid_argument("the question is empty"))?
        {
            Asked::List(request) => {
                answer.workflows = self.list(request.name).await?;
                answer.workflows.retain(|it| {
                    it.workflow.as_ref().is_some_and(|it| {
                        matches!(it.kind, Some(wire::workflow::Kind::AlterTable(_)))
                            && user.may_alter_tables(&it.keyspace)
                    })
                });
            }
            Asked::Plan(request) => {
                answer.check = Some(
                    self.plan(&request.keyspace, request.statements.concat())
                        .await?,
                )
            }
            Asked::Start(request) => {
                let started = self.start(request).await?;
                (answer.id, answer.check) = (started.id, started.check);
            }
            Asked::Change(request) => drop(self.change(request).await?),
        }
        Ok(answer)
    }

    async fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Core, &NodeStatus) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Status> {
        require_leader(&self.node.status().borrow())?;
        let found = self.node.read(true, look).await.map_err(error::of_read)?;
        found.map_err(|refusal| error::of_refusal(&refusal))
    }

    /// Has all primaries check a workflow, and merges their answers. The most expensive schema change method is chosen.
    async fn check(&self, questions: Vec<Question>, needs_room: bool) -> Result<Checked, Status> {
        let mut all = Checked::default();
        for Question {
            set,
            primary,
            order,
        } in questions
        {
            let what = What::CheckWorkflow(wire::WorkflowCheck { order: Some(order) });
            let answer = self.streams.ask(&primary, what).await?;
            let mut checked = answer.workflow_check.unwrap_or_default();
            if needs_room {
                let bytes = checked.bytes;
                let look = move |core: &Core, _: &NodeStatus| {
                    Ok(workflow::lacks_room(
                        core.state(),
                        core.health(),
                        &set,
                        bytes,
                    ))
                };
                checked.problems.extend(self.read(look).await?);
            }
            merge(&mut all, checked);
        }
        Ok(all)
    }

    /// Has the source and target primaries check a move.
    async fn check_move(&self, questions: Vec<Question>, new: Workflow) -> Result<Checked, Status> {
        let mut both = <[Checked; 2]>::default();
        for Question {
            set,
            primary,
            order,
        } in questions
        {
            let what = What::CheckWorkflow(wire::WorkflowCheck { order: Some(order) });
            let answer = self.streams.ask(&primary, what).await?;
            let is_target = new.as_move().is_some_and(|it| it.to == set);
            both[usize::from(is_target)] = answer.workflow_check.unwrap_or_default();
        }
        self.read(move |core, _| Ok(workflow::judge(core.state(), core.health(), &new, both)))
            .await
    }

    /// Fails if a router does not answer: it would miss the workflow's switch.
    async fn check_routers(&self) -> Result<(), Status> {
        let answers = definitions::await_routers(&self.routers, 0).await;
        match answers.silent.first() {
            Some(router) => Err(Status::failed_precondition(format!(
                "router {router} does not answer: restart or stop it"
            ))),
            None => Ok(()),
        }
    }

    /// If the named workflow has just finished, this waits for the routers to learn that: until then they refuse DDL on
    /// its tables and accept the old names of moved tables, which a script does not expect after `complete`.
    async fn list(&self, name: String) -> Result<Vec<wire::WorkflowView>, Status> {
        let keys = self.keys.clone();
        let read = self.read(move |core, status| {
            let state = core.state();
            let chosen: Vec<_> = match name.as_str() {
                "" => state.workflows.values().map(|it| &it.value).collect(),
                name => vec![intents::known(state, name)?],
            };
            let view = |workflow| {
                let mut view = workflow::view(Situation {
                    state,
                    health: core.health(),
                    now: status.now,
                    workflow,
                });
                if keys.is_due(state, workflow) {
                    keys.show(&mut view);
                }
                view
            };
            let finished_at = chosen
                .first()
                .filter(|it| !name.is_empty() && it.is_finished())
                .filter(|it| status.now.unix_ms.abs_diff(it.changed_ms) < JUST_FINISHED_MS)
                .and_then(|it| state.workflows.get(&it.id))
                .map(|it| it.revision);
            Ok((chosen.into_iter().map(view).collect(), finished_at))
        });
        let (views, finished_at) = read.await?;
        if let Some(revision) = finished_at {
            definitions::await_routers(&self.routers, revision.0).await;
        }
        Ok(views)
    }

    async fn plan(&self, keyspace: &str, statement: String) -> Result<Checked, Status> {
        let keyspace = keyspace_name(keyspace)?;
        let kind = Kind::AlterTable(wire::AlterTable::of(statement));
        let asked = self.read(move |core, status| {
            intent::known_keyspace(core.state(), &keyspace)?;
            // A statement that cannot be a workflow, or that must wait for a first primary, runs unchanged.
            let drafted = draft(core.state(), &keyspace, kind, status.now);
            Ok(drafted
                .and_then(|it| questions(core, &it))
                .unwrap_or_default())
        });
        self.check(asked.await?, false).await
    }

    /// The id of the workflow that an earlier attempt of this request has started.
    async fn started(
        &self,
        request_id: &str,
        keyspace: &KeyspaceName,
    ) -> Result<Option<u64>, Status> {
        super::write::claim(&self.node, request_id).await?;
        let (request_id, keyspace) = (request_id.to_owned(), keyspace.clone());
        self.read(move |core, _| {
            let is_done = core
                .state()
                .requests
                .get(&request_id)
                .is_some_and(|it| it.is_ok());
            let mut all = core.state().workflows.values().filter(|_| is_done);
            Ok(all
                .rfind(|it| it.value.keyspace == keyspace)
                .map(|it| it.value.id))
        })
        .await
    }

    /// Adds a problem if the old server of a migration would get other tables from a schema change.
    async fn check_way_back(
        &self,
        keyspace: &KeyspaceName,
        checked: &mut Checked,
    ) -> Result<(), Status> {
        if checked.replica_problem.is_empty() {
            return Ok(());
        }
        let (keyspace, what) = (
            keyspace.clone(),
            format!("this change ({})", checked.replica_problem),
        );
        let refusal = self.read(move |core, _| {
            Ok(intent::ways_back::check_replicable(core.state(), &keyspace, &what).err())
        });
        checked
            .problems
            .extend(refusal.await?.map(|it| it.to_string()));
        Ok(())
    }

    /// Has routers and primaries check a new workflow. For a move, it also sets the method that they allow.
    async fn check_kind(
        &self,
        kind: &mut Kind,
        drafted: Workflow,
        asked: Vec<Question>,
    ) -> Result<Checked, Status> {
        if let Kind::AlterTable(alter) = kind {
            let mut checked = self.check(asked, true).await?;
            self.check_way_back(&drafted.keyspace, &mut checked).await?;
            let statement = std::mem::take(&mut alter.statement);
            *alter = checked.alter_table.take().unwrap_or_default();
            alter.statement = statement;
            let change = Change::Copy(statements_of(alter));
            let verdict =
                definitions::check(&self.node, &self.routers, &drafted.keyspace, change).await?;
            checked
                .warnings
                .extend(verdict.unwrap_or_default().warnings);
            return Ok(checked);
        }
        self.check_routers().await?;
        let (Kind::MoveShards(moved) | Kind::MoveTables(moved)) = kind else {
            let checked = self.check(asked, true).await?;
            definitions::check(&self.node, &self.routers, &drafted.keyspace, Change::Shards)
                .await?;
            return Ok(checked);
        };
        let checked = self.check_move(asked, drafted).await?;
        moved.method = checked.move_method();
        Ok(checked)
    }

    async fn start(
        &self,
        request: wire::StartWorkflowRequest,
    ) -> Result<wire::StartWorkflowResponse, Status> {
        let keyspace = keyspace_name(&request.keyspace)?;
        let mut kind = kind_of(request.kind)?;
        if let Some(id) = self.started(&request.request_id, &keyspace).await? {
            return Ok(wire::StartWorkflowResponse { id, check: None });
        }
        let (name, wanted, label) = (keyspace.clone(), kind.clone(), request.label.clone());
        let drafting = move |state: &State, now| draft(state, &name, wanted.clone(), now);
        // Only a sharding can be drafted outside the main loop: it reads only records whose changes `ahead` detects.
        let sharding = match &kind {
            Kind::ShardKeyspace(it) => {
                Some(ahead(&self.node, it.vschema.len(), drafting.clone()).await?)
            }
            _ => None,
        };
        let early = sharding.clone();
        let asked = self.read(move |core, status| {
            let drafted = match early {
                Some(early) => early(core.state(), status.now),
                None => drafting(core.state(), status.now),
            };
            let workflow = Workflow { label, ..drafted? };
            check_start(core.state(), core.health(), &workflow)?;
            Ok((questions(core, &workflow)?, workflow))
        });
        let (asked, drafted) = asked.await?;
        let checked = self.check_kind(&mut kind, drafted, asked).await?;
        let mut id = 0;
        if checked.problems.is_empty() && !request.dry_run {
            let (name, switch_wanted, label) =
                (keyspace.clone(), request.switch_wanted, request.label);
            let make = move |core: &Core, request_id: &str, now| {
                let drafted = match &sharding {
                    Some(early) => early(core.state(), now),
                    None => draft(core.state(), &name, kind.clone(), now),
                };
                let workflow = Workflow {
                    switch_wanted,
                    label: label.clone(),
                    ..drafted?
                };
                intents::start(core.state(), core.health(), workflow, request_id, now)
            };
            let written =
                write(&self.node, request.request_id.clone(), CONFLICTS_MAX, make).await?;
            id = match written.command.as_ref().and_then(newest_id) {
                Some(id) => id,
                None => self
                    .started(&request.request_id, &keyspace)
                    .await?
                    .unwrap_or(0),
            };
        }
        Ok(wire::StartWorkflowResponse {
            id,
            check: Some(checked),
        })
    }

    /// Fails unless all routers know where a move has put the shards, so that none still uses the old replica set.
    async fn check_routing(&self, name: String) -> Result<(), Status> {
        let revision = self.read(move |core, _| {
            let workflow = intents::known(core.state(), &name)?;
            let has_moved = workflow.as_move().is_some() && !workflow.switches.is_empty();
            Ok(has_moved.then(|| core.routed_revision()))
        });
        let Some(revision) = revision.await? else {
            return Ok(());
        };
        match definitions::await_routers(&self.routers, revision.0)
            .await
            .silent
            .first()
        {
            Some(router) => Err(Status::failed_precondition(format!(
                "router {router} has not confirmed that the shards have moved: try again, or stop it"
            ))),
            None => Ok(()),
        }
    }

    /// Fails while the unique keys of a workflow's last switch are being checked, which may need the other table.
    async fn await_keys(&self, name: &str) -> Result<(), Status> {
        let began = Instant::now();
        while began.elapsed() < ATTEMPT_WAIT_MAX {
            let (name, keys) = (name.to_owned(), self.keys.clone());
            let is_due = self.read(move |core, _| {
                Ok(keys.is_due(core.state(), intents::known(core.state(), &name)?))
            });
            if !is_due.await? {
                return Ok(());
            }
            self.keys.hurry();
            tokio::time::sleep(ATTEMPT_POLL).await;
        }
        Err(Status::failed_precondition(format!(
            "the unique keys of {name} are still being checked over all shards: try again later"
        )))
    }

    /// Waits for a workflow's running attempt to switch, during which requests are refused. A blocked switch retries.
    async fn await_attempt(&self, name: &str) -> Result<(), Status> {
        let began = Instant::now();
        while began.elapsed() < ATTEMPT_WAIT_MAX {
            let name = name.to_owned();
            let phase = self
                .read(move |core, _| Ok(workflow::find(core.state(), &name).map(|it| it.phase)));
            if phase.await? != Some(Phase::Switching) {
                break;
            }
            tokio::time::sleep(ATTEMPT_POLL).await;
        }
        Ok(())
    }

    async fn change(&self, request: wire::ChangeWorkflowRequest) -> Result<u64, Status> {
        let asked = intents::Request {
            action: request.action(),
            pace: request.pace(),
            name: request.name,
            force: request.force,
        };
        if matches!(asked.action, Action::Complete | Action::Cancel) && !asked.force {
            self.await_keys(&asked.name).await?;
        }
        if asked.action == Action::Switch {
            let name = asked.name.clone();
            if self
                .read(move |core, _| Ok(intents::known(core.state(), &name)?.table().is_none()))
                .await?
            {
                self.check_routers().await?;
            }
        }
        if [
            Action::Switch,
            Action::Back,
            Action::Complete,
            Action::Cancel,
        ]
        .contains(&asked.action)
        {
            self.check_routing(asked.name.clone()).await?;
        }
        self.await_attempt(&asked.name).await?;
        let make = move |core: &Core, id: &str, now| {
            intents::change(core.state(), core.health(), &asked, id, now)
        };
        Ok(write(&self.node, request.request_id, CONFLICTS_MAX, make)
            .await?
            .revision)
    }
}

#[tonic::async_trait]
impl workflows_server::Workflows for Workflows {
    async fn list_workflows(
        &self,
        request: Request<wire::ListWorkflowsRequest>,
    ) -> Answer<wire::ListWorkflowsResponse> {
        let workflows = self.list(caller::take(request).name).await?;
        Ok(Response::new(wire::ListWorkflowsResponse { workflows }))
    }

    async fn plan_schema_change(
        &self,
        request: Request<wire::PlanSchemaChangeRequest>,
    ) -> Answer<wire::PlanSchemaChangeResponse> {
        let (request, mut plans) = (caller::take(request), Vec::new());
        for statement in request.statements {
            plans.push(self.plan(&request.keyspace, statement).await?);
        }
        Ok(Response::new(wire::PlanSchemaChangeResponse { plans }))
    }

    async fn start_workflow(
        &self,
        request: Request<wire::StartWorkflowRequest>,
    ) -> Answer<wire::StartWorkflowResponse> {
        self.start(caller::take(request)).await.map(Response::new)
    }

    async fn change_workflow(
        &self,
        request: Request<wire::ChangeWorkflowRequest>,
    ) -> Answer<wire::ChangeWorkflowResponse> {
        let revision = self.change(caller::take(request)).await?;
        Ok(Response::new(wire::ChangeWorkflowResponse { revision }))
    }

    async fn list_shards(
        &self,
        request: Request<wire::ListShardsRequest>,
    ) -> Answer<wire::ListShardsResponse> {
        let name = Some(caller::take(request).keyspace).filter(|it| !it.is_empty());
        let keyspace = name.as_deref().map(keyspace_name).transpose()?;
        let list = self.read(move |core, _| {
            let state = core.state();
            if let Some(keyspace) = &keyspace {
                intent::known_keyspace(state, keyspace)?;
            }
            let all = state.shards.values().map(|it| &it.value);
            let chosen = all.filter(|it| keyspace.as_ref().is_none_or(|name| it.keyspace == *name));
            let shards = chosen.map(|it| wire::ShardView {
                keyspace: it.keyspace.to_string(),
                range: it.range.to_string(),
                replica_set: it.replica_set.to_string(),
                usage: workflow::shard_usage(state, core.health(), it).cloned(),
            });
            Ok(wire::ListShardsResponse {
                shards: shards.collect(),
                replica_sets: state.replica_sets.keys().map(ToString::to_string).collect(),
            })
        });
        list.await.map(Response::new)
    }

    async fn set_online_ddl(
        &self,
        request: Request<wire::SetOnlineDdlRequest>,
    ) -> Answer<wire::ChangeWorkflowResponse> {
        let request = caller::take(request);
        let (keyspace, online) = (keyspace_name(&request.keyspace)?, request.online);
        let make = move |core: &Core, id: &str, now| {
            intents::set_online_ddl(core.state(), &keyspace, online, id, now)
        };
        let revision = write(&self.node, request.request_id, CONFLICTS_MAX, make)
            .await?
            .revision;
        definitions::await_routers(&self.routers, revision).await;
        Ok(Response::new(wire::ChangeWorkflowResponse { revision }))
    }
}
