//! Carries out what one router asks on behalf of its SQL users: finds the user, has the core check its rights, and
//! writes the audit log.

use std::str::FromStr;

use tokio::{sync::Mutex, time::timeout};
use tonic::Status;
use vt_coordinator_core::{
    Core,
    intent::{
        self,
        sql_users::{SqlUser, check},
    },
    log::{refusal::Refusal, state::State},
};
use vt_proto::{
    ids::UserName,
    wire::{
        AgentAnswers, AgentRequest, AlterVschema, ChangeKeyspace, Inspect, agent_request::What,
        workflow_question::What as Workflow,
    },
};
use vt_tls::listen::Peer;

use crate::api::{
    AgentServices,
    caller::{Call, Subject as _},
    definitions::await_routers,
    error,
    guard::audited,
    large_vschemas::write_ahead,
    outgoing::TAKE_TIME_MAX,
    routers::ANSWER_TIME_MAX,
    write::{CONFLICTS_MAX, write},
};

/// Handles the SQL users' requests of one router.
pub(super) struct SqlUserRequests {
    pub service: AgentServices,
    pub peer: Peer,
    /// The id of this router's stream among the connected routers.
    pub link: u64,
    /// The cached names from the router's users file.
    pub file_users: Mutex<Vec<String>>,
}

/// The method and the subject in the audit log. None: the request changes nothing.
fn audit_of(what: &What) -> Option<(&'static str, String)> {
    Some(match what {
        What::AlterVschema(it) => (
            "vitrail.v1.RouterLink/AlterVschema",
            format!("keyspace/{}", it.keyspace),
        ),
        What::ChangeKeyspace(it) => {
            let method = match it.replica_set.as_str() {
                "" => "vitrail.v1.RouterLink/DeleteKeyspace",
                _ => "vitrail.v1.RouterLink/CreateKeyspace",
            };
            (method, format!("keyspace/{}", it.keyspace))
        }
        What::End(it) => (
            "vitrail.v1.RouterLink/KillSession",
            format!("session/{}", it.session),
        ),
        What::Workflow(question) => match question.what.as_ref()? {
            Workflow::Start(it) => ("vitrail.v1.RouterLink/StartWorkflow", it.subject()),
            Workflow::Change(it) => ("vitrail.v1.RouterLink/ChangeWorkflow", it.subject()),
            Workflow::List(_) | Workflow::Plan(_) => return None,
        },
        _ => return None,
    })
}

fn name<T: FromStr<Err: ToString>>(text: &str) -> Result<T, Refusal> {
    text.parse().map_err(|error: T::Err| Refusal::Invalid {
        reason: error.to_string(),
    })
}

impl SqlUserRequests {
    pub(super) async fn answer(&self, question: AgentRequest) -> Result<AgentAnswers, Status> {
        let what = match question.what {
            // A notice of changed tables only clears the other routers' caches, so it needs no user.
            Some(What::TablesChanged(_)) => {
                return Ok(self.service.routers.relay(self.link, question).await);
            }
            Some(what) => what,
            // An unknown request from a newer router. The empty answer tells it that nothing was done.
            None => return Ok(AgentAnswers::default()),
        };
        let (user, audit) = (question.user.parse::<UserName>().ok(), audit_of(&what));
        let serving = self.serve(user.clone(), question.is_administrator, what);
        let Some((method, subject)) = audit else {
            return serving.await;
        };
        let mut call = Call::new(self.peer.clone(), method);
        call.user = user;
        call.note(String::new(), format!("{subject:.200}"));
        Box::pin(audited(call, serving)).await
    }

    async fn serve(
        &self,
        name: Option<UserName>,
        is_administrator: bool,
        what: What,
    ) -> Result<AgentAnswers, Status> {
        let name =
            name.ok_or_else(|| Status::permission_denied("the request names no SQL user"))?;
        let user = self.find(&name).await?;
        let look =
            move |core: &Core, _: &_| check(core.state(), &user, &what).map(|()| (user, what));
        let checked = self
            .service
            .node
            .read(false, look)
            .await
            .map_err(error::of_read)?;
        let (user, what) = checked.map_err(|refusal| match refusal {
            Refusal::Invalid { reason } => Status::permission_denied(reason),
            other => error::of_refusal(&other),
        })?;
        let done = |()| AgentAnswers {
            is_done: vt_proto::FOR_PREVIOUS_RELEASE,
            ..AgentAnswers::default()
        };
        match what {
            What::AlterVschema(change) => self.alter_vschema(change, name).await.map(done),
            What::ChangeKeyspace(change) => self.change_keyspace(change, name).await.map(done),
            What::Workflow(question) => Ok(AgentAnswers {
                workflow: Some(self.service.workflows.answer(&user, question).await?),
                ..AgentAnswers::default()
            }),
            what => {
                let question = AgentRequest {
                    id: 0,
                    user: name.to_string(),
                    is_administrator: is_administrator && user.is_administrator(),
                    what: Some(what),
                };
                Ok(self.service.routers.relay(self.link, question).await)
            }
        }
    }

    /// Looks up a user. As in the routers, a topology record overrides an entry of the same name in the users file.
    async fn find(&self, name: &UserName) -> Result<SqlUser, Status> {
        let wanted = name.clone();
        let look = move |core: &Core, _: &_| Some(core.state().users.get(&wanted)?.value.clone());
        if let Some(user) = self
            .service
            .node
            .read(false, look)
            .await
            .map_err(error::of_read)?
        {
            return Ok(SqlUser::Recorded(user));
        }
        let mut known = self.file_users.lock().await;
        let is_in = |names: &[String]| names.iter().any(|it| it == name.as_str());
        if !is_in(&known) {
            *known = self.ask_for_file_users().await?;
        }
        if is_in(&known) {
            Ok(SqlUser::Administrator)
        } else {
            Err(Status::permission_denied(format!(
                "there is no user {name}, neither in the topology nor in this router's users file"
            )))
        }
    }

    /// Asks the router for the names in its users file.
    async fn ask_for_file_users(&self) -> Result<Vec<String>, Status> {
        let what = What::Inspect(Inspect::default());
        let answer = self
            .service
            .routers
            .ask_one(self.link, what, TAKE_TIME_MAX)
            .await;
        match answer.and_then(|it| it.inspection) {
            Some(inspection) => Ok(inspection.file_users),
            None => Err(Status::unavailable(
                "this router did not tell the coordinator who is in its users file: try again",
            )),
        }
    }

    async fn alter_vschema(&self, change: AlterVschema, user: UserName) -> Result<(), Status> {
        let build = move |state: &State, now| {
            let asked = (change.statement.as_str(), user.as_str());
            intent::alter_vschema(state, &name(&change.keyspace)?, asked, "", now)
        };
        let written = write_ahead(&self.service.node, String::new(), 0, build).await?;
        // Waits only briefly for routers to get the change, because the change is stored in any case.
        let _ = timeout(
            ANSWER_TIME_MAX / 2,
            await_routers(&self.service.routers, written.revision),
        )
        .await;
        Ok(())
    }

    async fn change_keyspace(&self, change: ChangeKeyspace, user: UserName) -> Result<(), Status> {
        let make = move |core: &Core, id: &str, now| {
            let home = Some(&change.replica_set).filter(|it| !it.is_empty());
            let home = home.map(|it| name(it)).transpose()?;
            let asked = (home.as_ref(), user.as_str());
            intent::keyspace_by_sql(core.state(), &name(&change.keyspace)?, asked, id, now)
        };
        let service = &self.service;
        crate::api::leftover_tables::check(&service.node, &service.routers, make.clone()).await?;
        write(&service.node, String::new(), CONFLICTS_MAX, make)
            .await
            .map(drop)
    }
}
