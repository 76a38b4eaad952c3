//! What is wrong, whether a host may stop, and holds.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

use tonic::{Request, Response, Status};
use vt_coordinator_core::{
    Core,
    command::RecordKey,
    findings::{self, Finding, Sight},
    intent,
};
use vt_proto::{convert::parse, wire};

use super::{
    admin::answer,
    caller, error,
    write::{CONFLICTS_MAX, write},
};
use crate::{
    board::{Board, Found},
    node::{Handle, NodeStatus},
};

/// The service.
#[derive(Clone)]
pub struct OnCall {
    pub node: Handle,
    pub board: Arc<Board>,
    pub http_listen: SocketAddr,
}

fn count(well: usize, all: usize) -> Option<wire::Count> {
    Some(wire::Count {
        well: well.try_into().ok()?,
        all: all.try_into().ok()?,
    })
}

/// The cluster in figures.
pub fn overview(sight: Sight<'_>, found: &Found) -> wire::StatusView {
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
        ..Default::default()
    }
}

impl OnCall {
    fn status(&self, sight: Sight<'_>, about: &str) -> Result<wire::StatusView, Status> {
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
        let found = self.board.look(sight);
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
        let well = || format!("{} is well", if about.is_empty() { "all" } else { about });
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
        let (this, about) = (self.clone(), request.into_inner().about);
        let look =
            move |core: &Core, status: &NodeStatus| this.status(Sight { core, status }, &about);
        self.node
            .read(true, look)
            .await
            .map_err(error::of_read)?
            .map(Response::new)
    }

    async fn may_stop(
        &self,
        request: Request<wire::MayStopRequest>,
    ) -> Result<Response<wire::MayStopResponse>, Status> {
        let host = request.into_inner().host;
        let unknown = Status::not_found(format!("no tablet and no coordinator is on host {host}"));
        let look = move |core: &Core, status: &NodeStatus| {
            findings::objections_to_stop(Sight { core, status }, &host)
        };
        let objections = self
            .node
            .read(true, look)
            .await
            .map_err(error::of_read)?
            .ok_or(unknown)?;
        Ok(Response::new(wire::MayStopResponse { objections }))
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
        let set =
            parse("replica_set", &replica_set).map_err(|error| error::of_conversion(&error))?;
        let make = move |core: &Core, id: &str, now| {
            intent::set_hold(core.state(), &set, (duration_ms, &reason), id, now)
        };
        answer(write(&self.node, request_id, CONFLICTS_MAX, make).await?)
    }
}
