//! The ids of revoked certificates and console links, shared by a daemon's verifiers and its open connections.

use std::{collections::BTreeSet, sync::Arc};

use rustls::{
    CertificateError, DistinguishedName, Error,
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use tokio::sync::watch;

use crate::role::Leaf;

/// The revoked ids; `None` until the daemon has read its list.
type Ids = Option<BTreeSet<String>>;

/// The revocation list. Clones share the same list.
#[derive(Clone, Debug, Default)]
pub struct Revoked(watch::Sender<Ids>);

fn has(ids: &Ids, id: &str) -> bool {
    ids.as_ref().is_some_and(|ids| ids.contains(id))
}

impl Revoked {
    pub fn replace(&self, ids: BTreeSet<String>) {
        let ids = Some(ids);
        self.0.send_if_modified(|known| {
            let is_news = *known != ids;
            *known = ids;
            is_news
        });
    }

    pub fn contains(&self, id: &str) -> bool {
        has(&self.0.borrow(), id)
    }

    /// Whether the list has been set since the daemon started.
    pub fn is_known(&self) -> bool {
        self.0.borrow().is_some()
    }

    /// Waits until the revocation list has been set.
    pub async fn known(&self) {
        // The wait cannot fail, because the channel's sender lives as long as `self`.
        drop(self.0.subscribe().wait_for(Option::is_some).await);
    }

    /// Waits until this id is in the revocation list or, if `is_revoked` is false, until it is not.
    pub async fn wait_until(&self, id: &str, is_revoked: bool) {
        let mut ids = self.0.subscribe();
        drop(ids.wait_for(|ids| has(ids, id) == is_revoked).await);
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Ids> {
        self.0.subscribe()
    }

    /// Reads a peer's certificate, and fails if it is revoked.
    pub(super) fn check(&self, certificate: &CertificateDer<'_>) -> Result<Leaf, Error> {
        let leaf = Leaf::read(certificate).map_err(|_| CertificateError::BadEncoding)?;
        if self.contains(&leaf.identity.id) {
            Err(CertificateError::Revoked.into())
        } else {
            Ok(leaf)
        }
    }
}

/// A client verifier that also checks the revocation list. Refusing during the handshake tells the client the reason.
#[derive(Debug)]
pub(crate) struct UnrevokedClients(pub Arc<dyn ClientCertVerifier>, pub Revoked);

impl ClientCertVerifier for UnrevokedClients {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.0.verify_client_cert(end_entity, intermediates, now)?;
        self.1.check(end_entity).map(|_| verified)
    }

    standard_signature_checks!();
}
