//! Keeps a session's account up to date: users and their certificates may change while a client is connected.

use std::net::SocketAddr;

use rustls::pki_types::UnixTime;
use vt_proto::user::User;

use super::Shared;
use super::backend::Worker;
use super::error::RouterError;
use super::net::socket::Channel;
use super::net::tls;
use super::state::State;

/// Applies changes made to the user since the session's last command. Fails if the user has been dropped, or now
/// requires a certificate that the client did not present.
pub fn renew_account(
    worker: &Worker,
    shared: &Shared,
    client: &Channel,
    state: &mut State,
) -> Result<(), RouterError> {
    let Some(account) = &mut state.common.account else {
        return Ok(());
    };
    if worker.topology.is_current(&account.snapshot) {
        return Ok(());
    }
    let snapshot = worker.topology.load();
    let renewed = shared
        .directory
        .renew(&state.user, &account.snapshot, &snapshot);
    let Some(user) = renewed else {
        return Err(RouterError::UserDropped(state.user.clone()));
    };
    let peer = state.process.peer;
    if user.certificate != account.user.certificate
        && !shows_certificate(shared, client, peer, &user)
    {
        return Err(RouterError::AccessDenied {
            user: state.user.clone(),
            host: peer.ip().to_string(),
            using_password: true,
        });
    }
    account.user = user;
    account.snapshot = snapshot;
    Ok(())
}

/// Whether the client presents the certificate that the user requires. If not, the reason is logged, and the client
/// should get the same error as for a wrong password.
pub fn shows_certificate(shared: &Shared, client: &Channel, peer: SocketAddr, user: &User) -> bool {
    let Some(needed) = &user.certificate else {
        return true;
    };
    let (tls, shown) = (shared.tls.as_ref(), client.certificates());
    let Err(reason) = tls::check(needed, tls, shown, UnixTime::now()) else {
        return true;
    };
    tracing::info!(user = %user.name, %peer, %reason, "a client did not present the certificate that its user requires");
    false
}
