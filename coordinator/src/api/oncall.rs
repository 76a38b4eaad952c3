//! The admin API for on-call work: findings, current activity, whether a host may stop, holds, and logs.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

use tokio::task::JoinSet;
use tonic::{Request, Response, Status};
use vt_coordinator_core::{
    Core,
    findings::{self, ClusterView, Finding},
    intent,
    log::command::RecordKey,
};
use vt_proto::wire;

use super::{
    caller, cells, error, query_rules, require_leader,
    survey::Survey,
    table_audit::TableAudit,
    viewers,
    write::{CONFLICTS_MAX, answer, write},
};
use crate::{
    metrics::Metrics,
    monitor::{CurrentFindings, Monitor},
    node::{Handle, NodeStatus},
};

/// The gRPC service `OnCall`.
#[derive(Clone)]
pub struct OnCall {
    pub node: Handle,
    pub monitor: Arc<Monitor>,
    pub survey: Arc<Survey>,
    audit: Arc<TableAudit>,
    pub metrics: Arc<Metrics>,
    pub http_listen: SocketAddr,
}

fn count(well: usize, all: usize) -> Option<wire::Count> {
    Some(wire::Count {
        well: well.try_into().ok()?,
        all: all.try_into().ok()?,
    })
}

/// A summary of the cluster in numbers.
pub fn overview(sight: ClusterView<'_>, found: &CurrentFindings) -> wire::StatusView {
    let (state, members) = (sight.core.state(), &sight.status.members);
    let sets = state.replica_sets.len();
    let heard = state
        .tablets
        .keys()
        .filter(|alias| sight.report(alias).is_some())
        .count();
    wire::StatusView {
        cluster_id: state.cluster_id.clone(),
        replica_sets: count(
            sets.saturating_sub(findings::troubled(&found.findings).len()),
            sets,
        ),
        tablets: count(heard, state.tablets.len()),
        coordinators: count(
            members.iter().filter(|it| sight.hears(it)).count(),
            members.len(),
        ),
        leader_id: sight.status.id,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    }
}

fn set_loads(sight: ClusterView<'_>, monitor: &Monitor) -> Vec<wire::ReplicaSetLoad> {
    let history = monitor.history();
    let sets = sight.core.state().replica_sets.iter();
    sets.map(|(name, set)| wire::ReplicaSetLoad {
        name: name.to_string(),
        primary: set.value.primary.iter().map(ToString::to_string).collect(),
        transactions_per_s: history
            .sets
            .get(name)
            .and_then(|it| it.transactions_per_s.last()),
        lag_ms: sight.lag_ms(name),
    })
    .collect()
}

impl OnCall {
    /// Creates the service and its background refresh tasks, which stop when dropped.
    pub fn start(
        node: Handle,
        mut monitor: Monitor,
        metrics: Arc<Metrics>,
        http_listen: SocketAddr,
    ) -> (Self, JoinSet<()>) {
        let survey = Arc::<Survey>::default();
        monitor.overloads = survey.routers.overloads.clone();
        let monitor = Arc::new(monitor);
        let mut keepers = JoinSet::new();
        keepers.spawn(monitor.clone().keep(node.clone(), metrics.clone()));
        keepers.spawn(survey.clone().keep(node.clone(), monitor.clone()));
        let audit = TableAudit::new(node.clone(), survey.routers.clone(), monitor.clone());
        keepers.spawn(audit.clone().keep());
        let service = Self {
            audit,
            node,
            monitor,
            survey,
            metrics,
            http_listen,
        };
        (service, keepers)
    }

    /// The current findings, redacted if the caller is a viewer.
    pub fn findings(&self, sight: ClusterView<'_>, is_viewer: bool) -> Arc<CurrentFindings> {
        let found = self.monitor.look(sight);
        if is_viewer {
            Arc::new(found.reworded(viewers::finding))
        } else {
            found
        }
    }

    fn status(
        &self,
        sight: ClusterView<'_>,
        about: &str,
        is_viewer: bool,
    ) -> Result<wire::StatusView, Status> {
        let set = about
            .parse()
            .ok()
            .filter(|it| sight.core.state().replica_sets.contains_key(it));
        let tablets: BTreeSet<_> = sight
            .tablets_on(about)
            .map(|it| RecordKey::Tablet(it.alias.clone()))
            .collect();
        if !about.is_empty() && set.is_none() && tablets.is_empty() {
            return Err(Status::not_found(format!(
                "there is no replica set, tablet or host {about}"
            )));
        }
        let found = self.findings(sight, is_viewer);
        let is_wanted = |it: &&Finding| {
            about.is_empty() || (set.is_some() && it.set == set) || tablets.contains(&it.subject)
        };
        let view = |it: &Finding| wire::Finding {
            id: it.id.to_string(),
            severity: it.severity.to_string(),
            subject: it.subject.to_string(),
            replica_set: it.set.as_ref().map(ToString::to_string).unwrap_or_default(),
            sentence: it.sentence.clone(),
            next_step: it.next_step.clone(),
            age_ms: found.age_ms(it),
        };
        // Scripts match the wording of this headline, so it must not change.
        let well = || match about {
            _ if !sight.has_heard_all() => {
                "no problem is known, but some tablets have yet to report".to_owned()
            }
            "" => "all is well".to_owned(),
            _ => format!("{about} is well"),
        };
        Ok(wire::StatusView {
            headline: findings::headline(found.findings.iter().find(is_wanted))
                .unwrap_or_else(well),
            findings: found.findings.iter().filter(is_wanted).map(view).collect(),
            console_url: self.console_url(sight.status),
            ..overview(sight, &found)
        })
    }

    fn console_url(&self, status: &NodeStatus) -> String {
        let own = status.members.iter().find(|it| it.id == status.id);
        match own.and_then(|it| it.address.rsplit_once(':')) {
            _ if self.http_listen.ip().is_loopback() => format!("http://{}/", self.http_listen),
            Some((host, _)) if self.http_listen.ip().is_unspecified() => {
                format!("https://{host}:{}/", self.http_listen.port())
            }
            _ => format!("https://{}/", self.http_listen),
        }
    }
}

#[tonic::async_trait]
impl wire::on_call_server::OnCall for OnCall {
    async fn get_status(
        &self,
        request: Request<wire::GetStatusRequest>,
    ) -> Result<Response<wire::StatusView>, Status> {
        let (this, request) = (self.clone(), request.into_inner());
        let about = request.about;
        if request.ask_hosts {
            tokio::join!(self.survey.ask_hosts(&self.monitor), self.audit.refresh());
        }
        let is_viewer = caller::is_viewer();
        let look = move |core: &Core, status: &NodeStatus| {
            this.status(ClusterView { core, status }, &about, is_viewer)
        };
        self.monitor
            .read_aside(&self.node, !request.stale, look)
            .await
            .map_err(error::of_read)?
            .map(Response::new)
    }

    async fn may_stop(
        &self,
        request: Request<wire::MayStopRequest>,
    ) -> Result<Response<wire::MayStopResponse>, Status> {
        let (part, host) = (request.get_ref().part(), request.into_inner().host);
        let unknown = Status::not_found(format!("no tablet and no coordinator is on host {host}"));
        let look = move |core: &Core, status: &NodeStatus| {
            findings::objections_to_stop(ClusterView { core, status }, &host, part)
        };
        let objections = self
            .node
            .read(true, look)
            .await
            .map_err(error::of_read)?
            .ok_or(unknown)?;
        Ok(Response::new(wire::MayStopResponse { objections }))
    }

    async fn get_activity(
        &self,
        request: Request<wire::GetActivityRequest>,
    ) -> Result<Response<wire::ActivityView>, Status> {
        let monitor = self.monitor.clone();
        let look = move |core: &Core, status: &NodeStatus| {
            set_loads(ClusterView { core, status }, &monitor)
        };
        let replica_sets = self.node.read(true, look).await.map_err(error::of_read)?;
        let asked = request.into_inner();
        let activity = if asked.only_previous {
            Arc::new(self.survey.previous(asked.since_start).await)
        } else {
            self.survey.activity(asked.since_start).await
        };
        let mut view = wire::ActivityView {
            replica_sets,
            ..Arc::unwrap_or_clone(activity)
        };
        if !caller::current().is_some_and(|it| it.is_operator()) {
            for session in &mut view.sessions {
                session.text.clear();
                session.last_text.clear();
            }
        }
        Ok(Response::new(view))
    }

    async fn kill_session(
        &self,
        request: Request<wire::KillSessionRequest>,
    ) -> Result<Response<wire::KillSessionResponse>, Status> {
        require_leader(&self.node.status().borrow())?;
        self.survey.kill(caller::take(request)).await?;
        Ok(Response::new(wire::KillSessionResponse {}))
    }

    async fn change_query_rules(
        &self,
        request: Request<wire::ChangeQueryRulesRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        query_rules::change(&self.node, caller::take(request)).await
    }

    async fn list_query_rules(
        &self,
        _: Request<wire::ListQueryRulesRequest>,
    ) -> Result<Response<wire::ListQueryRulesResponse>, Status> {
        let listed = query_rules::list(&self.node, &self.survey.routers).await?;
        Ok(Response::new(listed))
    }

    async fn list_cells(
        &self,
        _: Request<wire::ListCellsRequest>,
    ) -> Result<Response<wire::ListCellsResponse>, Status> {
        cells::list(&self.node).await
    }

    async fn change_cell(
        &self,
        request: Request<wire::ChangeCellRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        cells::change(&self.node, caller::take(request)).await
    }

    async fn set_preferred_cell(
        &self,
        request: Request<wire::SetPreferredCellRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        cells::prefer(&self.node, caller::take(request)).await
    }

    async fn get_logs(
        &self,
        request: Request<wire::GetLogsRequest>,
    ) -> Result<Response<wire::GetLogsResponse>, Status> {
        let tablet = caller::take(request).tablet;
        let log = |name: &str, text| wire::LogFile {
            name: name.to_owned(),
            text,
        };
        let logs = if tablet.is_empty() {
            vec![
                log("coordinator.log", vt_process::logging::TAIL.text()),
                log("metrics.txt", self.metrics.text().into_bytes()),
            ]
        } else {
            require_leader(&self.node.status().borrow())?;
            self.survey.logs(&tablet).await?
        };
        Ok(Response::new(wire::GetLogsResponse { logs }))
    }

    async fn check_replicas(
        &self,
        request: Request<wire::CheckReplicasRequest>,
    ) -> Result<Response<wire::CheckReplicasResponse>, Status> {
        let wire::CheckReplicasRequest { replica_set, order } = caller::take(request);
        let name = error::field("replica_set", &replica_set)?;
        let look = move |core: &Core, _: &NodeStatus| {
            let tablets = core.state().tablets_of(&name);
            let primary = core.state().replica_sets.get(&name)?.value.primary.as_ref();
            Some(Vec::from_iter(tablets.map(|it| wire::TabletCheck {
                tablet: it.value.alias.to_string(),
                is_primary: primary == Some(&it.value.alias),
                check: None,
            })))
        };
        let found = self.node.read(true, look).await.map_err(error::of_read)?;
        let mut tablets = found
            .ok_or_else(|| Status::not_found(format!("there is no replica set {replica_set}")))?;
        let question = wire::agent_request::What::Inspect(wire::Inspect {
            row_check: Some(order.unwrap_or_default()),
            ..wire::Inspect::default()
        });
        let is_member = |name: &str| tablets.iter().any(|it| it.tablet == name);
        let answers = self.survey.routers.ask(question, is_member).await.answers;
        for told in answers {
            if let Some(tablet) = tablets.iter_mut().find(|it| it.tablet == told.router) {
                tablet.check = told.answer.and_then(|it| it.inspection?.row_check);
            }
        }
        Ok(Response::new(wire::CheckReplicasResponse { tablets }))
    }

    async fn set_hold(
        &self,
        request: Request<wire::SetHoldRequest>,
    ) -> Result<Response<wire::WriteResponse>, Status> {
        let wire::SetHoldRequest {
            replica_set,
            duration_ms,
            reason,
            request_id,
        } = caller::take(request);
        let set = error::field("replica_set", &replica_set)?;
        let make = move |core: &Core, id: &str, now| {
            intent::set_hold(core.state(), &set, (duration_ms, &reason), id, now)
        };
        answer(write(&self.node, request_id, CONFLICTS_MAX, make).await?)
    }
}
