//! Middleware in front of every service: checks the caller's role against the table of roles, logs operators'
//! calls, and hides from viewers what they may not see.

use std::{sync::Arc, time::Instant};

use axum::{
    body::Body,
    extract::State,
    http::{Request, Response},
    middleware::{Next, from_fn_with_state},
};
use tonic::{Code, Status, service::Routes};
use tracing::{info, warn};
use vt_tls::{listen::Peer, role::Role};

use super::{
    admission::{Admission, admit},
    caller::{self, Call},
    roles::{Right, right},
    viewers,
};

/// The log target of audit lines, so that a filter can redirect or drop them.
const AUDIT: &str = "vt_coordinator::audit";

/// Wraps all services in this middleware.
pub fn guarded(routes: Routes) -> Routes {
    // All checks are in one middleware layer, because each layer costs every call an allocation or two.
    let guard = from_fn_with_state(Admission::default(), guard);
    Routes::from(routes.into_axum_router().layer(guard))
}

async fn guard(
    admission: State<Admission>,
    mut request: Request<Body>,
    next: Next,
) -> Response<Body> {
    let method = request.uri().path().trim_start_matches('/');
    let Some(peer) = request.extensions().get::<Peer>().cloned() else {
        return Status::unauthenticated("the caller could not be identified").into_http();
    };
    let Some((method, right)) = right(method) else {
        let message = format!("this coordinator does not know the call {method}");
        return Status::unimplemented(message).into_http();
    };
    // tonic reads the peer's address from this extension.
    request.extensions_mut().insert(peer.tcp());
    let refused = refusal(&peer, right, method);
    let call = Arc::new(Call::new(peer, method));
    if let Some(refused) = refused {
        warn!(caller = %call.who(), method = call.method(), reason = refused.message(), "a call was refused");
        return refused.into_http();
    }
    if !right.audited() {
        return next.run(request).await;
    }
    let began = Instant::now();
    let serving = admit(admission, request, next);
    let response = caller::within(call.clone(), serving).await;
    write_down(&call, code(&response), began);
    if call.is_operator() {
        response
    } else {
        response.map(|body| viewers::body(method, body))
    }
}

/// Runs a change that a router requests for an SQL user, and audits it like an operator's call.
pub(super) async fn audited<T>(
    call: Call,
    serving: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let (call, began) = (Arc::new(call), Instant::now());
    let outcome = caller::within(call.clone(), serving).await;
    let code = outcome.as_ref().map_or_else(Status::code, |_| Code::Ok);
    write_down(&call, code, began);
    outcome
}

/// Runs a call for a console user, with the same role check and audit as a gRPC call.
pub async fn on_behalf(
    peer: Peer,
    method: &str,
    reason: &str,
    serving: impl Future<Output = Result<(), Status>>,
) -> Result<(), Status> {
    let (method, right) = right(method).ok_or_else(|| Status::unimplemented(method))?;
    let refused = refusal(&peer, right, method);
    let mut call = Call::new(peer, method);
    call.reason = Some(reason.to_owned());
    match refused {
        Some(refused) => audited(call, async { Err(refused) }).await,
        None => audited(call, serving).await,
    }
}

/// The error to return if this caller's role may not call the method.
fn refusal(peer: &Peer, right: Right, method: &str) -> Option<Status> {
    // Without TLS there is no identity and every call is allowed. Plaintext is only permitted on loopback.
    let identity = peer.identity.as_ref()?;
    let allowed = right.roles();
    if identity.role.is_some_and(|role| allowed.contains(&role)) {
        return None;
    }
    let needed: Vec<_> = allowed.iter().map(|role| role.as_str()).collect();
    Some(Status::permission_denied(format!(
        "{method} needs a certificate with the role {}; this one belongs to '{}' ({}): use another certificate, or issue one with `vtctl pki issue {}`",
        needed.join(" or "),
        identity.unit,
        identity.name,
        allowed
            .first()
            .map_or("operator", |role: &Role| role.as_str()),
    )))
}

/// The gRPC code of a response. An error is in the headers; success is only in the trailers, which come later.
fn code(response: &Response<Body>) -> Code {
    let header = response.headers().get("grpc-status");
    header.map_or(Code::Ok, |value| Code::from_bytes(value.as_bytes()))
}

fn write_down(call: &Call, code: Code, began: Instant) {
    let (request_id, subject) = call.noted();
    let duration_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    info!(
        target: AUDIT,
        role = call.role(),
        name = call.name(),
        user = call.user.as_ref().map(|it| it.as_str()),
        peer = %call.address(),
        method = call.method(),
        request_id,
        subject,
        reason = call.reason.as_deref(),
        code = ?code,
        duration_ms,
        certificate = call.identity().map(|it| &*it.id),
        link = call.identity().and_then(|it| it.link.as_deref()),
        "admin call"
    );
}

#[cfg(test)]
mod tests {
    use vt_tls::role::Identity;

    use super::*;

    fn peer(role: Option<Role>) -> Peer {
        Peer {
            address: "127.0.0.1:1".parse().unwrap(),
            identity: Some(Identity {
                role,
                unit: role.map_or("clown", Role::as_str).into(),
                name: "bo".into(),
                id: "".into(),
                link: None,
            }),
        }
    }

    #[test]
    fn each_right_is_granted_only_to_its_roles() {
        let rights = [
            (Right::Read, "operator viewer"),
            (Right::Write, "operator"),
            (Right::Member, "coordinator"),
            (Right::Agent, "agent"),
            (Right::Routing, "agent coordinator"),
            (Right::Anybody, "agent coordinator operator viewer"),
        ];
        for (right, expected) in rights {
            let may = |role: &Role| refusal(&peer(Some(*role)), right, "m").is_none();
            let roles: Vec<_> = Role::ALL
                .into_iter()
                .filter(may)
                .map(Role::as_str)
                .collect();
            assert_eq!(roles.join(" "), expected, "{right:?}");
            assert!(refusal(&peer(None), right, "m").is_some());
        }
        let refused = refusal(&peer(Some(Role::Viewer)), Right::Write, "m").unwrap();
        assert_eq!(refused.code(), Code::PermissionDenied);
        for words in ["role operator", "'viewer' (bo)"] {
            assert!(refused.message().contains(words), "{refused}");
        }
    }
}
