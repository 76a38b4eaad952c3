//! Checks the unique keys that span shards after an online change has switched, in either direction. The copy finds only
//! the duplicates within a shard, and routers enforce a key only once the table has it. A switch that fails is taken back.
//!
//! Nothing of this is stored. A new leader checks again.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use tonic::Status;
use vt_coordinator_core::{
    Core,
    intent::{self, workflows as intents},
    log::state::State,
};
use vt_proto::{
    wire::{
        self, DefinitionCheck, SwitchVerification, WorkflowAction as Action, agent_request::What,
    },
    workflow::{DUPLICATE_MARK, Phase, Workflow},
};

use super::{ATTEMPT_POLL, CONFLICTS_MAX, Workflows, checks::statements_of};
use crate::api::{definitions, write::write};

/// The pause between two searches for such switches, unless somebody waits for one.
const INTERVAL: Duration = Duration::from_secs(2);
/// The router reads every value of the keys.
const CHECK_TIME_MAX: Duration = Duration::from_secs(24 * 3_600);
const RETURN_TIME_MAX: Duration = Duration::from_secs(600);

/// A workflow's id, and the time of its last switch.
type Switch = (u64, u64);

#[derive(Default)]
pub(super) struct KeyChecks {
    running: Mutex<BTreeSet<u64>>,
    done: Mutex<BTreeSet<Switch>>,
    is_awaited: Notify,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn last_switch(workflow: &Workflow) -> Option<Switch> {
    Some((workflow.id, workflow.switches.last()?.time_ms))
}

impl KeyChecks {
    /// Whether the workflow's last switch has yet to pass the check, or is being taken back.
    pub(super) fn is_due(&self, state: &State, workflow: &Workflow) -> bool {
        let may_fail = workflow.as_alter().is_some()
            && workflow.phase == Phase::Running
            && workflow.error.is_none()
            && state.shards_in(&workflow.keyspace).nth(1).is_some();
        let is_new = || last_switch(workflow).is_some_and(|it| !lock(&self.done).contains(&it));
        may_fail && is_new() || lock(&self.running).contains(&workflow.id)
    }

    /// Starts the checks that are due at once.
    pub(super) fn hurry(&self) {
        self.is_awaited.notify_one();
    }

    /// Shows the check as a part of the switch's verification, for which clients wait.
    pub(super) fn show(&self, view: &mut wire::WorkflowView) {
        self.hurry();
        let report = view.progress.get_or_insert_default();
        if report.verification() < SwitchVerification::Running {
            report.set_verification(SwitchVerification::Running);
            "unique keys are being checked over all shards".clone_into(&mut report.waits_for);
        }
    }
}

impl Workflows {
    /// Starts the checks that are due, while this member is the leader.
    pub async fn keep_checking_keys(self) {
        loop {
            let _ = timeout(INTERVAL, self.keys.is_awaited.notified()).await;
            let keys = self.keys.clone();
            let look = move |core: &Core, _: &_| {
                let state = core.state();
                lock(&keys.done).retain(|it| state.workflows.contains_key(&it.0));
                let all = state.workflows.values().map(|it| &it.value);
                Vec::from_iter(
                    all.filter(|it| core.leading() && keys.is_due(state, it))
                        .cloned(),
                )
            };
            for workflow in self.node.read(false, look).await.unwrap_or_default() {
                if lock(&self.keys.running).insert(workflow.id) {
                    tokio::spawn(self.clone().check_keys(workflow));
                }
            }
        }
    }

    async fn check_keys(self, workflow: Workflow) {
        let checked = match self.duplicate(&workflow).await {
            Ok(None) => Ok(workflow.clone()),
            Ok(Some(duplicate)) => self.take_back(&workflow, duplicate).await,
            Err(status) => Err(status),
        };
        match checked {
            Ok(workflow) => lock(&self.keys.done).extend(last_switch(&workflow)),
            Err(status) => {
                tracing::warn!(
                    workflow = workflow.id,
                    reason = status.message(),
                    "cannot check unique keys yet"
                );
                sleep(INTERVAL).await;
            }
        }
        lock(&self.keys.running).remove(&workflow.id);
    }

    /// The error for two rows that break a key.
    async fn duplicate(&self, workflow: &Workflow) -> Result<Option<String>, Status> {
        let name = workflow.keyspace.clone();
        let found = self.read(move |core, _| {
            let vschema = intent::vschema_change(core.state(), &name, &[], false);
            Ok(vschema.map(|it| (it.0, core.routed_revision().0)))
        });
        let Some((vschema, revision)) = found.await? else {
            return Ok(None);
        };
        let answers = definitions::await_routers(&self.routers, revision).await;
        let unchecked = |reason: &str| Status::unavailable(reason.to_owned());
        let (router, _) = definitions::verdicts(answers)
            .next()
            .ok_or(unchecked("no router answers"))?;
        let check = DefinitionCheck {
            keyspace: workflow.keyspace.to_string(),
            vschema,
            revision,
            switched_statements: workflow.as_alter().map(statements_of).unwrap_or_default(),
            ..DefinitionCheck::default()
        };
        let asking = self
            .routers
            .ask_within(What::Check(check), |it| it == router, CHECK_TIME_MAX);
        let (_, verdict) = definitions::verdicts(asking.await)
            .next()
            .ok_or(unchecked("the router has gone"))?;
        match verdict.refusal {
            Some(reason) if !reason.contains(DUPLICATE_MARK) => Err(unchecked(&reason)),
            duplicate => Ok(duplicate),
        }
    }

    /// Switches to the other table again, and stops the workflow. Returns it as it then is.
    async fn take_back(&self, workflow: &Workflow, duplicate: String) -> Result<Workflow, Status> {
        let name = format!("#{}", workflow.id);
        let action = if workflow.switched {
            Action::Back
        } else {
            Action::Switch
        };
        let returning = async {
            let request = wire::ChangeWorkflowRequest {
                name: name.clone(),
                action: action.into(),
                ..Default::default()
            };
            self.change(request).await?;
            loop {
                let name = name.clone();
                let now = self
                    .read(move |core, _| intents::known(core.state(), &name).cloned())
                    .await?;
                if now.switched != workflow.switched && now.phase == Phase::Running {
                    return Ok::<_, Status>(now);
                }
                sleep(ATTEMPT_POLL).await;
            }
        };
        let (now, error) = match timeout(RETURN_TIME_MAX, returning).await {
            Ok(Ok(now)) => (now, format!("{duplicate}; the switch was taken back")),
            _ => (
                workflow.clone(),
                format!(
                    "{duplicate}; the switch could not be taken back, so the table has both rows"
                ),
            ),
        };
        let make =
            move |core: &Core, id: &str, now| intents::stop(core.state(), &name, &error, id, now);
        write(&self.node, String::new(), CONFLICTS_MAX, make).await?;
        Ok(now)
    }
}
