//! The admin API for revoking certificates and console links, and the task that keeps this member's TLS up to date
//! with the revocations.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::{
    sync::Mutex,
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::{Request, Response, Status};
use vt_coordinator_core::{
    Core,
    consensus::member::Part,
    event::Now,
    intent::revocations::{self, Member},
};
use vt_proto::{
    revocation::{Revocation, RevokedId},
    wire::{self, certificates_server},
};
use vt_tls::{
    dial::presented_id, listen::Holders, live::Live, ticket::LASTS_S_MAX, trust::Revoked,
};

use super::{
    caller, error, require_leader,
    write::{CONFLICTS_MAX, write},
};
use crate::node::{Handle, NodeStatus};

/// The minimum pause between reads of the revocation list, which run in the loop that decides failovers.
const FOLLOW_PAUSE: Duration = Duration::from_millis(50);
/// The timeout for another member's TLS handshake, and for this member's revocation list to update.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// A console link's revocation is kept this long after the link expires, because coordinators' clocks may differ.
const LINK_MARGIN_MS: u64 = 3_600_000;

type Answer<T> = Result<Response<T>, Status>;

/// Keeps `revoked` up to date while the coordinator runs. The list is known once the member has applied its stored log.
pub async fn follow_revocations(node: Handle, revoked: Revoked) {
    let mut newest = node.changes().newest();
    loop {
        newest.mark_unchanged();
        let is_known = revoked.is_known();
        let look = move |core: &Core, status: &NodeStatus| {
            let ids = core.state().revocations.keys().map(ToString::to_string);
            (is_known || status.applied >= status.commit).then(|| ids.collect())
        };
        if let Ok(Some(ids)) = node.read(false, look).await {
            revoked.replace(ids);
            if newest.changed().await.is_err() {
                return;
            }
        }
        sleep(FOLLOW_PAUSE).await;
    }
}

pub struct Certificates {
    node: Handle,
    /// This member's current certificate, CAs and revocation list. None without TLS.
    tls: Option<Live>,
    holders: Holders,
    /// Serializes revocations. They write different records, so they would not conflict in the log, and two together
    /// could lock out both operators or a majority.
    turn: Mutex<()>,
}

impl Certificates {
    pub fn service(
        node: Handle,
        tls: Option<Live>,
        holders: Holders,
    ) -> certificates_server::CertificatesServer<Self> {
        certificates_server::CertificatesServer::new(Self {
            node,
            tls,
            holders,
            turn: Mutex::default(),
        })
    }

    fn connected(&self) -> Vec<wire::ConnectedCertificate> {
        let mut all = BTreeMap::<_, BTreeSet<String>>::new();
        for (holder, address) in self.holders.all() {
            let key = (holder.to_string(), holder.id.to_string());
            all.entry(key).or_default().insert(address.to_string());
        }
        let view = |((holder, id), addresses)| wire::ConnectedCertificate {
            id,
            holder,
            addresses: Vec::from_iter(addresses),
        };
        all.into_iter().map(view).collect()
    }

    /// The members and their certificates. It connects anew, because an open connection may use a replaced certificate.
    async fn members(&self, tls: &Live) -> Vec<Member> {
        let status = self.node.status().borrow().clone();
        let mut asked = JoinSet::new();
        for member in status.members {
            let (tls, own_id) = (tls.clone(), status.id);
            asked.spawn(async move {
                let certificate = if member.id == own_id {
                    Some(tls.current().leaf.identity.id.clone())
                } else {
                    presented_id(&member.address, &tls, WAIT_MAX).await
                };
                Member {
                    id: member.id,
                    is_voter: member.part == Part::Voter,
                    certificate: certificate.and_then(|it| it.parse().ok()),
                }
            });
        }
        asked.join_all().await
    }

    async fn await_own_list(&self, id: &RevokedId, is_revoked: bool) {
        if let Some(tls) = &self.tls {
            // Waits for this member's TLS to see the change. A timeout is no failure, as the change is committed.
            let _ = timeout(WAIT_MAX, tls.revoked().wait_until(id.as_str(), is_revoked)).await;
        }
    }
}

#[tonic::async_trait]
impl certificates_server::Certificates for Certificates {
    async fn list_certificates(
        &self,
        request: Request<wire::ListCertificatesRequest>,
    ) -> Answer<wire::ListCertificatesResponse> {
        caller::take(request);
        let look = |core: &Core, _: &NodeStatus| {
            let all = core.state().revocations.values();
            all.map(|it| it.value.clone().into()).collect()
        };
        let revoked = self.node.read(true, look).await.map_err(error::of_read)?;
        Ok(Response::new(wire::ListCertificatesResponse {
            connected: self.connected(),
            revoked,
        }))
    }

    async fn revoke(&self, request: Request<wire::RevokeRequest>) -> Answer<wire::RevokeResponse> {
        let request = caller::take(request);
        let id: RevokedId = error::field("id", &request.id)?;
        let own = caller::current().and_then(|it| Some(it.identity()?.id.clone()));
        let (Some(tls), Some(own)) = (&self.tls, own) else {
            return Err(Status::failed_precondition(
                "this cluster runs in plaintext, so it has no certificates and no console links",
            ));
        };
        require_leader(&self.node.status().borrow())?;
        let _turn = self.turn.lock().await;
        let connected = self.connected().into_iter().find(|it| it.id == id.as_str());
        let mut warnings = Vec::new();
        match &connected {
            Some(it) => warnings.push(format!(
                "{} was connected with it from {}, and can only come back with another certificate",
                it.holder,
                it.addresses.join(", ")
            )),
            None if request.holder.is_empty() && !request.is_link => warnings.push(
                "nobody is connected to the leader with this ID, so check that it is the right one"
                    .to_owned(),
            ),
            None => {}
        }
        let asked = revocations::Request {
            revocation: Revocation {
                id: id.clone(),
                link_ends_unix_ms: None,
                holder: connected.map_or(request.holder, |it| it.holder),
                reason: request.reason,
                revoked_unix_ms: 0,
            },
            force: request.force,
            caller: error::field("id", &own)?,
            members: self.members(tls).await,
        };
        let is_link = request.is_link;
        let make = move |core: &Core, request_id: &str, now: Now| {
            let mut asked = asked.clone();
            let ends_ms = now.unix_ms + LASTS_S_MAX.unsigned_abs() * 1_000 + LINK_MARGIN_MS;
            asked.revocation.link_ends_unix_ms = is_link.then_some(ends_ms);
            revocations::revoke(core.state(), &asked, request_id, now)
        };
        let revision = write(&self.node, request.request_id, CONFLICTS_MAX, make)
            .await?
            .revision;
        self.await_own_list(&id, true).await;
        Ok(Response::new(wire::RevokeResponse { revision, warnings }))
    }

    async fn reinstate(
        &self,
        request: Request<wire::ReinstateRequest>,
    ) -> Answer<wire::RevokeResponse> {
        let request = caller::take(request);
        let id: RevokedId = error::field("id", &request.id)?;
        let wanted = id.clone();
        let make = move |core: &Core, request_id: &str, now| {
            revocations::reinstate(core.state(), &wanted, request_id, now)
        };
        let revision = write(&self.node, request.request_id, CONFLICTS_MAX, make)
            .await?
            .revision;
        self.await_own_list(&id, false).await;
        Ok(Response::new(wire::RevokeResponse {
            revision,
            warnings: Vec::new(),
        }))
    }
}
