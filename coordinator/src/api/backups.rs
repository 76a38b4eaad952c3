//! The operator's API for stores, backups and restores. The core checks every request; `stores` does what needs the
//! store.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use vt_coordinator_core::{
    Core,
    backup::Commit,
    intent::backups::{BackupChange, LeaderView},
    log::{command::RecordKey, refusal::Refusal},
};
use vt_proto::{
    backups::{BackupRules, DAY_MS},
    convert::{ConvertError, parse, parse_unless_empty},
    wire::{self, backups_server, change_backup_request::Change},
};

use super::{
    caller, error,
    write::{Written, answer, write},
};
use crate::{
    node::{Handle, NodeStatus},
    stores::Stores,
};

mod restore;
mod side_vschema;
mod store;
mod view;

pub use view::of_set;

/// The most attempts for a write that conflicts. The leader updates the same records several times as a backup begins.
const CONFLICTS_MAX: usize = 8;

type Answer<T> = Result<Response<T>, Status>;

/// The gRPC service `Backups`.
pub struct Backups {
    node: Handle,
    stores: Arc<Stores>,
}

fn valid<T>(value: Result<T, ConvertError>) -> Result<T, Status> {
    value.map_err(|error| error::of_conversion(&error))
}

fn of_store(error: anyhow::Error) -> Status {
    Status::failed_precondition(error.to_string())
}

impl Backups {
    pub fn new(node: Handle, stores: Arc<Stores>) -> Self {
        Self { node, stores }
    }

    async fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(LeaderView<'_>) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Status> {
        let look = move |core: &Core, status: &NodeStatus| look(core.leader_view(status.now));
        let found = self.node.read(true, look).await.map_err(error::of_read)?;
        found.map_err(|refusal| error::of_refusal(&refusal))
    }

    async fn write(
        &self,
        request_id: String,
        make: impl Fn(LeaderView<'_>) -> Result<Commit, Refusal> + Clone + Send + 'static,
    ) -> Result<Written, Status> {
        let make =
            move |core: &Core, id: &str, now| Ok(make(core.leader_view(now))?.into_command(id));
        write(&self.node, request_id, CONFLICTS_MAX, make).await
    }

    /// Answers with the id of the backup or restore that the committed request started.
    fn begun(written: Written) -> Answer<wire::BegunResponse> {
        let id_of = |key: &RecordKey| match key {
            RecordKey::Backup(_, id) | RecordKey::Restore(_, id) => Some(id.clone()),
            _ => None,
        };
        let id = written
            .command
            .and_then(|it| it.changes.iter().find_map(|it| id_of(&it.key)));
        let id = id.ok_or_else(|| {
            Status::already_exists(
                "an earlier attempt of this request has already started the backup or restore: see `vtctl backup status`",
            )
        })?;
        Ok(Response::new(wire::BegunResponse { id }))
    }
}

fn change_rules(asked: &wire::SetBackupRulesRequest, rules: &mut BackupRules) {
    let unless_zero = |ms: u64| (ms > 0).then_some(ms);
    if rules.every_ms.is_none() && asked.every_ms != Some(0) {
        (rules.every_ms, rules.archive) = (Some(DAY_MS), true);
    }
    *rules = BackupRules {
        every_ms: asked.every_ms.map_or(rules.every_ms, unless_zero),
        at_ms: asked.at_ms.unwrap_or(rules.at_ms),
        archive: asked.archive.unwrap_or(rules.archive),
        keep_ms: asked.keep_ms.unwrap_or(rules.keep_ms),
        keep_weekly: asked.keep_weekly.unwrap_or(rules.keep_weekly),
        keep_monthly: asked.keep_monthly.unwrap_or(rules.keep_monthly),
        log_ms: asked.log_ms.unwrap_or(rules.log_ms),
        restore_ms_max: asked
            .restore_ms_max
            .map_or(rules.restore_ms_max, unless_zero),
    };
}

#[tonic::async_trait]
impl backups_server::Backups for Backups {
    async fn get_backups(
        &self,
        request: Request<wire::GetBackupsRequest>,
    ) -> Answer<wire::GetBackupsResponse> {
        let set = caller::take(request).replica_set;
        let stores = self.stores.clone();
        self.read(move |leader| view::all(leader, &stores, &set))
            .await
            .map(Response::new)
    }

    async fn add_store(
        &self,
        request: Request<wire::AddStoreRequest>,
    ) -> Answer<wire::WriteResponse> {
        answer(self.add(caller::take(request)).await?)
    }

    async fn remove_store(
        &self,
        request: Request<wire::RemoveStoreRequest>,
    ) -> Answer<wire::WriteResponse> {
        let request = caller::take(request);
        let name = valid(parse("name", &request.name))?;
        answer(
            self.write(request.request_id, move |leader| leader.remove_store(&name))
                .await?,
        )
    }

    async fn tend_store(
        &self,
        request: Request<wire::TendStoreRequest>,
    ) -> Answer<wire::TendStoreResponse> {
        self.tend(caller::take(request)).await.map(Response::new)
    }

    async fn set_backup_rules(
        &self,
        request: Request<wire::SetBackupRulesRequest>,
    ) -> Answer<wire::WriteResponse> {
        let request = caller::take(request);
        let set = valid(parse_unless_empty("replica_set", &request.replica_set))?;
        let keyspace = valid(parse_unless_empty("keyspace", &request.keyspace))?;
        let store = valid(parse_unless_empty("store", &request.store))?;
        let written = self.write(request.request_id.clone(), move |leader| {
            let sets = leader.sets(set.as_ref(), keyspace.as_ref())?;
            leader.set_rules(&sets, store.as_ref(), |rules| change_rules(&request, rules))
        });
        answer(written.await?)
    }

    async fn create_backup(
        &self,
        request: Request<wire::CreateBackupRequest>,
    ) -> Answer<wire::BegunResponse> {
        let request = caller::take(request);
        let tablet = valid(parse_unless_empty("tablet", &request.tablet))?;
        let written = self.write(request.request_id, move |leader| {
            leader.create_backup(&request.target, tablet.as_ref(), request.allow_primary)
        });
        Self::begun(written.await?)
    }

    async fn change_backup(
        &self,
        request: Request<wire::ChangeBackupRequest>,
    ) -> Answer<wire::WriteResponse> {
        let request = caller::take(request);
        let change = match request.change() {
            Change::Verify => BackupChange::Verify,
            Change::Pin => BackupChange::Pin(true),
            Change::Unpin => BackupChange::Pin(false),
            Change::Delete => BackupChange::Delete {
                force: request.force,
            },
            Change::Unspecified => return valid(Err(ConvertError::missing("change"))),
        };
        answer(
            self.write(request.request_id, move |leader| {
                leader.change_backup(&request.id, change)
            })
            .await?,
        )
    }

    async fn plan_restore(
        &self,
        request: Request<wire::PlanRestoreRequest>,
    ) -> Answer<wire::PlanRestoreResponse> {
        let plans = self.plan(caller::take(request)).await?;
        Ok(Response::new(wire::PlanRestoreResponse { plans }))
    }

    async fn start_restore(
        &self,
        request: Request<wire::StartRestoreRequest>,
    ) -> Answer<wire::BegunResponse> {
        Self::begun(self.start(caller::take(request)).await?)
    }

    async fn cancel_restore(
        &self,
        request: Request<wire::CancelRestoreRequest>,
    ) -> Answer<wire::WriteResponse> {
        let request = caller::take(request);
        answer(
            self.write(request.request_id, move |leader| {
                leader.cancel_restore(&request.id)
            })
            .await?,
        )
    }
}
